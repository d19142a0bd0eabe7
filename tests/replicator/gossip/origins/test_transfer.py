"""The cursor that decides whether a peer gets a delta, a snapshot or nothing."""

from dataclasses import replace

import pytest

from crdt import ZERO, Base, Head, Version
from replicator.gossip.origins.transfer import Cursor

ROOT = b"r" * 32


def head(
    stamp: int, *, epoch: int = 1, floor: int = 0, base: Base | None = None, issued: int = 0
) -> Head:
    """A head of fjord."""
    return Head("fjord", epoch, base, stamp, floor, 1, ROOT, issued or stamp, 0, b"k")


def next_chunk(cursor: Cursor, at: Head) -> tuple[bool, int, int]:
    """(snapshot, position, epoch) of the next chunk."""
    cursor.aim(at)
    return (cursor.snapshot, cursor.position, cursor.epoch)


def test_peer_without_state_gets_a_snapshot() -> None:
    cursor = Cursor(ZERO)
    assert cursor.has_work(head(9))
    assert next_chunk(cursor, head(9)) == (True, 0, 1)


def test_peer_that_is_behind_gets_a_delta() -> None:
    assert next_chunk(Cursor(Version(1, 5)), head(9)) == (False, 5, 1)


def test_a_peer_that_asks_for_a_snapshot_gets_one() -> None:
    assert next_chunk(Cursor(Version(1, 5), snapshot=True), head(9)) == (True, 0, 1)
    assert Cursor(Version(1, 9), snapshot=True).has_work(head(9))


@pytest.mark.covers("P16")
@pytest.mark.parametrize(("floor", "snapshot"), [(4, False), (5, False), (6, True)])
def test_peer_below_the_floor_gets_a_snapshot(floor: int, *, snapshot: bool) -> None:
    assert next_chunk(Cursor(Version(1, 5)), head(9, floor=floor))[0] is snapshot


@pytest.mark.parametrize(
    ("base", "snapshot"),
    [
        (None, True),
        (Base(1, 5, ROOT), False),
        (Base(1, 7, ROOT), False),
        (Base(1, 4, ROOT), True),
        (Base(2, 7, ROOT), True),
        (Base(1, 10, ROOT), True),
    ],
)
def test_new_epoch_is_sent_as_a_delta_only_if_its_base_covers_the_peer(
    base: Base | None, *, snapshot: bool
) -> None:
    # A base beyond its own head is invalid, and must not produce a chunk that runs backwards.
    cursor = Cursor(Version(1, 5))
    assert next_chunk(cursor, head(9, epoch=3, base=base)) == (snapshot, 0 if snapshot else 5, 3)


def test_peer_that_is_ahead_gets_nothing() -> None:
    assert not Cursor(Version(1, 10)).has_work(head(9))
    assert not Cursor(Version(2, 1)).has_work(head(9))


def test_delta_in_progress_continues_to_a_newer_head() -> None:
    cursor = Cursor(Version(1, 5))
    cursor.aim(head(9))
    cursor.sent(7, None)
    assert next_chunk(cursor, head(12)) == (False, 7, 1)
    cursor.sent(12, head(12))
    assert not cursor.has_work(head(12))
    assert next_chunk(cursor, head(15)) == (False, 12, 1)


def test_delta_in_progress_restarts_when_the_epoch_changes() -> None:
    cursor = Cursor(Version(1, 5))
    cursor.aim(head(9))
    cursor.sent(7, None)
    assert next_chunk(cursor, head(9, epoch=2, base=Base(1, 6, ROOT))) == (False, 5, 2)


@pytest.mark.covers("P16")
def test_snapshot_in_progress_restarts_only_if_the_floor_passes_its_head() -> None:
    cursor = Cursor(ZERO)
    cursor.aim(head(9))
    cursor.sent(4, None)
    assert next_chunk(cursor, head(12, floor=9)) == (True, 4, 1)
    assert next_chunk(cursor, head(13, floor=10)) == (True, 0, 1)
    assert cursor.first == 13


def test_snapshot_in_progress_restarts_when_the_epoch_changes() -> None:
    cursor = Cursor(ZERO)
    cursor.aim(head(9))
    cursor.sent(4, None)
    assert next_chunk(cursor, head(9, epoch=2)) == (True, 0, 2)


def test_reissued_head_is_sent_once() -> None:
    cursor = Cursor(Version(1, 9))
    assert cursor.has_work(head(9))
    cursor.aim(head(9))
    cursor.sent(9, head(9))
    assert not cursor.has_work(head(9))
    assert cursor.has_work(head(9, issued=20))


def test_different_state_of_the_same_version_is_sent_even_if_issued_earlier() -> None:
    cursor = Cursor(Version(1, 9))
    cursor.aim(head(9))
    cursor.sent(9, head(9))
    assert cursor.has_work(replace(head(9, issued=1), root=b"s" * 32))
