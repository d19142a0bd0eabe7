"""A remote origin stages, commits or rejects transfers, and exposes only signed states."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crdt import Base, Change, Entry, Head, OriginSet, Version, pack
from replicator.errors import ProtocolError
from replicator.gossip.origins.remote_origin import SLICE, ChunkOutcome, RemoteOrigin, Taken
from replicator.gossip.protocol import messages as m
from testbed.signers import FakeVerifier
from tests.support.replica_mesh import CART, ReplicaMesh, live
from tests.support.scripted_peers import ScriptedOrigin


class OriginAndReplica:
    """The writer of an origin and one replica of it."""

    def __init__(self) -> None:
        self.author = ScriptedOrigin(ReplicaMesh(), "fjord")
        self.remote = RemoteOrigin(self.author.own.origin)
        self.verifier = FakeVerifier()

    def take(self, chunk: m.Transfer, record: m.Record | None = None) -> Taken:
        """Apply a chunk, by default with the writer's certificate record."""
        return self.remote.take(chunk, self.verifier, record or self.author.record)

    def committed(self) -> Taken:
        """Commit a snapshot of the writer's current state."""
        taken = self.take(self.author.transfer())
        assert taken.outcome is ChunkOutcome.COMMITTED
        return taken

    def in_sync(self) -> bool:
        """Return whether the replica equals the writer's current state."""
        return (self.remote.head, live(self.remote.elements)) == (
            self.author.head,
            live(self.author.own.elements),
        )


def pieces(chunk: m.Transfer, size: int = 1) -> list[m.Transfer]:
    """Split a transfer into chunks of ``size`` entries."""
    cuts = range(0, len(chunk.entries), size)
    start, found = chunk.start, []
    for at in cuts:
        some = chunk.entries[at : at + size]
        last = at + size >= len(chunk.entries)
        to = chunk.to if last else some[-1][1]
        head = chunk.head if last else None
        found.append(replace(chunk, start=start, to=to, entries=some, head=head))
        start = to
    return found


def test_a_snapshot_is_committed_with_its_head() -> None:
    pair = OriginAndReplica()
    assert not pair.remote.known
    pair.author.publish("10.20.1.4", "10.20.1.5")
    taken = pair.committed()
    assert taken.replaced
    assert pair.remote.known
    assert pair.in_sync()
    assert sorted(taken.entries) == sorted(pair.author.own.elements.entries())
    assert taken.services == {CART}
    assert [row.address for _, row in pair.remote.index.visible(CART)] == [
        "10.20.1.4",
        "10.20.1.5",
    ]
    assert pair.remote.record == pair.author.record


def test_committed_delta_returns_its_entries_for_the_journal() -> None:
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4", "10.20.1.5")
    pair.committed()
    pair.author.publish("10.20.1.4", ready=False)
    chunk = pair.author.transfer(first.stamp, snapshot=False)
    taken = pair.take(chunk)
    assert (taken.outcome, taken.replaced) == (ChunkOutcome.COMMITTED, False)
    assert sorted(taken.entries) == sorted(chunk.entries)
    assert [type(change) for change in taken.changes] == [Change, Change]
    assert pair.in_sync()


@pytest.mark.covers("P20")
def test_staged_chunks_are_invisible_until_the_head_arrives() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4", "10.20.1.5", "10.20.1.6")
    parts = pieces(pair.author.transfer())
    assert len(parts) == 4
    for part in parts[:-1]:
        assert pair.take(part) == Taken(ChunkOutcome.STAGED)
        assert not pair.remote.known
    assert pair.take(parts[-1]).outcome is ChunkOutcome.COMMITTED
    assert pair.in_sync()


@pytest.mark.extended
@pytest.mark.covers("P15")
@settings(max_examples=60)
@given(st.data())
def test_reordered_repeated_or_lost_chunks_never_commit_a_partial_state(
    data: st.DataObject,
) -> None:
    pair = OriginAndReplica()
    first = pair.author.publish(*(f"10.20.1.{n}" for n in range(4)))
    if data.draw(st.booleans()):
        pair.committed()
    before = live(pair.remote.elements)
    pair.author.publish(*(f"10.20.1.{n}" for n in range(2, 8)), ready=False)
    delta = pair.author.transfer(first.stamp, snapshot=False)
    parts = pieces(pair.author.transfer(), 2) + pieces(delta, 2)
    for part in data.draw(st.lists(st.sampled_from(parts), max_size=20)):
        pair.take(part)
        assert live(pair.remote.elements) in (before, live(pair.author.own.elements))
        assert pair.in_sync() == (pair.remote.version == pair.author.head.version)


def addresses(count: int) -> list[str]:
    return [f"10.{at >> 16}.{at >> 8 & 255}.{at & 255}" for at in range(count)]


@pytest.mark.extended
@pytest.mark.covers("P44")
def test_large_snapshot_is_visible_at_once_and_reported_in_batches() -> None:
    pair, count = OriginAndReplica(), 2 * SLICE + 100
    pair.author.publish(*addresses(count))
    for part in pieces(pair.author.transfer(), 500):
        taken = pair.take(part)
    assert taken.outcome is ChunkOutcome.COMMITTED
    assert pair.in_sync()
    assert len(pair.remote.index.visible(CART)) == count
    assert (taken.entries, taken.replaced, taken.services) == (None, True, {CART})
    told = [taken.changes]
    while pair.remote.unreported:
        told.append(pair.remote.next_unreported())
    assert [len(some) for some in told] == [SLICE, SLICE, 101]
    assert {c.element: c.after for some in told for c in some} == live(pair.remote.elements)
    assert pair.remote.next_unreported() == []


@pytest.mark.extended
def test_second_large_snapshot_reports_only_the_differences() -> None:
    pair = OriginAndReplica()
    pair.author.publish(*addresses(SLICE + 300))
    pair.committed()
    while pair.remote.unreported:
        pair.remote.next_unreported()
    pair.author.publish(*addresses(SLICE), "10.99.0.1")
    taken = pair.committed()
    told = [*taken.changes]
    while pair.remote.unreported:
        told += pair.remote.next_unreported()
    assert sum(change.before is None for change in told) == 1
    assert sum(change.after is None for change in told) == 300
    assert len(told) == 301
    assert len(pair.remote.index.visible(CART)) == SLICE + 1


def test_multi_chunk_delta_returns_all_its_entries_for_the_journal() -> None:
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4", "10.20.1.5")
    pair.committed()
    pair.author.publish("10.20.1.5", "10.20.1.6", ready=False)
    chunk = pair.author.transfer(first.stamp, snapshot=False)
    for part in pieces(chunk):
        taken = pair.take(part)
    assert (taken.outcome, taken.replaced, taken.services) == (
        ChunkOutcome.COMMITTED,
        False,
        {CART},
    )
    assert taken.entries == chunk.entries
    assert [row.address for _, row in pair.remote.index.visible(CART)] == ["10.20.1.5", "10.20.1.6"]
    assert pair.in_sync()


def test_delta_with_repeated_chunks_journals_each_entry_once() -> None:
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4", "10.20.1.5")
    pair.committed()
    pair.author.publish("10.20.1.5", "10.20.1.6", ready=False)
    chunk = pair.author.transfer(first.stamp, snapshot=False)
    *parts, last = pieces(chunk)
    out_of_order = replace(parts[0], entries=(*last.entries, *parts[0].entries))
    for part in [out_of_order, parts[0], *parts[1:]]:
        assert pair.take(part).outcome is ChunkOutcome.STAGED
    taken = pair.take(last)
    assert taken.outcome is ChunkOutcome.COMMITTED
    assert sorted(taken.entries or ()) == sorted(chunk.entries)
    assert [row.address for _, row in pair.remote.index.visible(CART)] == ["10.20.1.5", "10.20.1.6"]
    assert pair.in_sync()


@pytest.mark.covers("P16")
def test_restarted_snapshot_discards_its_earlier_chunks() -> None:
    # The floor moved during the snapshot, so an endpoint that was sent is gone, and so is its
    # tombstone. Keeping the first chunks would make the count permanently wrong.
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4", "10.20.1.5")
    for part in pieces(pair.author.transfer())[:-1]:
        pair.take(part)
    pair.author.publish("10.20.1.5")
    own = pair.author.own
    own.move_floor(own.elements.version.stamp, pair.author.wall_ns)
    pair.author.publish("10.20.1.5")
    for part in pieces(pair.author.transfer()):
        taken = pair.take(part)
    assert taken.outcome is ChunkOutcome.COMMITTED
    assert pair.in_sync()


def test_chunk_beyond_a_gap_requests_the_transfer_again() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4", "10.20.1.5", "10.20.1.6")
    parts = pieces(pair.author.transfer())
    assert pair.take(parts[1]).outcome is ChunkOutcome.AGAIN
    assert pair.take(parts[0]).outcome is ChunkOutcome.STAGED
    assert pair.take(parts[2]).outcome is ChunkOutcome.AGAIN
    assert pair.remote.intake.staging is None
    for part in parts:
        pair.take(part)
    assert pair.in_sync()


def test_outdated_transfer_is_ignored() -> None:
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4")
    old = pair.author.transfer()
    pair.author.publish("10.20.1.5")
    pair.committed()
    assert pair.take(replace(old, snapshot=False)).outcome is ChunkOutcome.IGNORED
    assert pair.take(old).outcome is ChunkOutcome.IGNORED
    assert (
        pair.take(pair.author.transfer(first.stamp, snapshot=False)).outcome is ChunkOutcome.IGNORED
    )
    assert pair.in_sync()


def test_outdated_transfer_does_not_disturb_one_in_progress() -> None:
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4")
    old = replace(pair.author.transfer(), snapshot=False)
    pair.author.own.open_epoch(4)
    second = pair.author.publish("10.20.1.4", "10.20.1.5")
    pair.committed()
    pair.author.publish("10.20.1.6", "10.20.1.7")
    parts = pieces(pair.author.transfer(second.stamp, snapshot=False), 2)
    assert len(parts) == 2
    assert pair.take(parts[0]).outcome is ChunkOutcome.STAGED
    assert pair.take(old).outcome is ChunkOutcome.IGNORED
    assert pair.take(parts[1]).outcome is ChunkOutcome.COMMITTED
    assert pair.in_sync()
    assert first.version < second.version


@pytest.mark.covers("P32")
def test_transfer_from_an_older_epoch_is_ignored() -> None:
    pair = OriginAndReplica()
    zombie = ScriptedOrigin(pair.author.mesh, "fjord")
    pair.author.publish("10.20.1.4")
    pair.author.own.open_epoch(4)
    pair.author.publish("10.20.1.4")
    pair.committed()
    pair.author.mesh.now = 500.0
    zombie.publish("10.66.6.6")
    for snapshot in (True, False):
        assert pair.take(zombie.transfer(snapshot=snapshot)).outcome is ChunkOutcome.IGNORED
    assert pair.in_sync()


def test_reissued_head_renews_the_origin_once_without_changing_state() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4")
    pair.committed()
    pair.author.own.reissue(pair.author.wall_ns + 5)
    head = pair.author.head
    chunk = pair.author.transfer(head.stamp, snapshot=False)
    assert chunk.entries == ()
    assert pair.take(chunk) == Taken(ChunkOutcome.RENEWED)
    assert pair.take(chunk) == Taken(ChunkOutcome.IGNORED)
    assert pair.in_sync()


def test_reissued_head_with_a_bad_signature_is_rejected() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4")
    pair.committed()
    later = replace(pair.author.head, issued_at=pair.author.head.issued_at + 5)
    chunk = replace(pair.author.transfer(later.stamp, snapshot=False), head=later)
    with pytest.raises(ProtocolError) as caught:
        pair.take(chunk)
    assert caught.value.code == "bad_signature"
    assert pair.in_sync()


@pytest.mark.covers("P39")
def test_head_signed_with_a_new_key_needs_the_new_certificate_record() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4")
    pair.committed()
    old = pair.author.record
    pair.author.own.signer = pair.author.signer = ScriptedOrigin(
        pair.author.mesh, "fjord", key="2"
    ).signer
    pair.author.own.reissue(pair.author.wall_ns + 5)
    chunk = pair.author.transfer(pair.author.head.stamp, snapshot=False)
    with pytest.raises(ProtocolError) as caught:
        pair.take(chunk, old)
    assert caught.value.code == "unknown_key"
    assert pair.take(chunk).outcome is ChunkOutcome.RENEWED
    assert pair.remote.record == pair.author.record


def test_head_without_a_certificate_record_is_rejected() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4")
    with pytest.raises(ProtocolError) as caught:
        pair.remote.take(pair.author.transfer(), pair.verifier, None)
    assert caught.value.code == "unknown_key"


FORGERIES = {
    "count": {"count": 99},
    "root": {"root": b"x" * 32},
    "floor": {"floor": 1},
    "issue time": {"issued_at": 5},
    "base": {"base": Base(0, 0, b"")},
    "signature": {"signature": b"x" * 32},
}


@pytest.mark.covers("P34")
@pytest.mark.parametrize("name", FORGERIES)
def test_a_head_with_any_changed_field_is_not_committed(name: str) -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4")
    real = pair.author.transfer()
    assert real.head is not None
    forged = replace(real.head, **FORGERIES[name])  # type: ignore[arg-type]
    with pytest.raises(ProtocolError):
        pair.take(replace(real, head=forged))
    assert not pair.remote.known
    assert pair.remote.intake.staging is None
    assert pair.committed().outcome is ChunkOutcome.COMMITTED


def altered(entries: tuple[Entry, ...], how: str) -> tuple[Entry, ...]:
    """Return the entries with one kind of tampering."""
    element, stamp, op, value = entries[-1]
    return {
        "dropped": entries[:-1],
        "value": (*entries[:-1], (element, stamp, op, b"\xc0")),
        "op": (*entries[:-1], (element, stamp, 1 - op, value)),
        "stamp": (*entries[:-1], (element, stamp - 1, op, value)),
        "added": (*entries, (element + b"!", stamp, op, value)),
    }[how]


@pytest.mark.covers("P34")
@pytest.mark.parametrize("how", ["dropped", "value", "op", "stamp", "added"])
@pytest.mark.parametrize("snapshot", [True, False])
def test_forged_entries_under_a_valid_head_are_never_visible(how: str, *, snapshot: bool) -> None:
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4")
    pair.committed()
    before = pair.remote.head
    pair.author.publish("10.20.1.4", "10.20.1.5")
    real = pair.author.transfer(0 if snapshot else first.stamp, snapshot=snapshot)
    forged = replace(real, entries=altered(real.entries, how))
    assert pair.take(forged) == Taken(ChunkOutcome.MISMATCH)
    assert pair.remote.head == before
    assert pair.take(real).outcome is ChunkOutcome.COMMITTED
    assert pair.in_sync()


@pytest.mark.covers("P35")
def test_transfer_whose_entries_belong_to_another_head_is_a_digest_mismatch() -> None:
    pair, other = OriginAndReplica(), OriginAndReplica()
    pair.author.publish("10.20.1.4")
    other.author.publish("10.66.6.6")
    mixed = replace(pair.author.transfer(), entries=other.author.transfer().entries)
    assert pair.take(mixed).outcome is ChunkOutcome.MISMATCH


def test_delta_that_cannot_be_applied_requests_a_snapshot() -> None:
    # Only the receiver can detect a floor above its version, or a base with a different root.
    # Requesting another delta would get the same answer forever.
    pair = OriginAndReplica()
    first = pair.author.publish("10.20.1.4", "10.20.1.5")
    pair.committed()
    pair.author.publish("10.20.1.4")
    chunk = pair.author.transfer(first.stamp, snapshot=False)
    assert chunk.head is not None
    high = pair.author.signed(replace(chunk.head, floor=first.stamp + 1))
    assert pair.take(replace(chunk, head=high)).outcome is ChunkOutcome.AGAIN
    assert pair.remote.needs_snapshot
    pair.remote.needs_snapshot = False
    base = Base(1, first.stamp, b"other root")
    moved = pair.author.signed(replace(chunk.head, epoch=2, base=base))
    assert pair.take(replace(chunk, epoch=2, head=moved)).outcome is ChunkOutcome.AGAIN
    assert pair.remote.needs_snapshot
    assert pair.take(pair.author.transfer()).outcome is ChunkOutcome.COMMITTED
    assert not pair.remote.needs_snapshot


def forks(pair: OriginAndReplica) -> tuple[m.Transfer, m.Transfer]:
    """Return snapshots of two states signed for one version, smaller root first."""
    twin = ScriptedOrigin(pair.author.mesh, "fjord")
    pair.author.publish("10.20.1.4")
    twin.publish("10.66.6.6")
    first, second = sorted([pair.author, twin], key=lambda author: author.head.root)
    assert first.head.version == second.head.version
    return first.transfer(), second.transfer()


def head_only(chunk: m.Transfer) -> m.Transfer:
    return replace(chunk, snapshot=False, start=chunk.to, entries=())


def test_equivocation_is_resolved_by_a_snapshot_of_the_larger_root() -> None:
    pair = OriginAndReplica()
    smaller, larger = forks(pair)
    pair.take(smaller)
    assert pair.take(head_only(larger)) == Taken(ChunkOutcome.EQUIVOCATION)
    assert pair.remote.needs_snapshot
    assert pair.remote.head == smaller.head
    assert pair.take(larger).outcome is ChunkOutcome.COMMITTED
    assert pair.remote.head == larger.head
    assert not pair.remote.needs_snapshot
    for chunk in (smaller, head_only(smaller)):
        assert pair.take(chunk) == Taken(ChunkOutcome.EQUIVOCATION)
        assert not pair.remote.needs_snapshot
    assert pair.remote.head == larger.head


def test_conflicting_head_with_a_bad_signature_is_not_an_equivocation() -> None:
    pair = OriginAndReplica()
    smaller, larger = forks(pair)
    pair.take(smaller)
    assert larger.head is not None
    unsigned = replace(head_only(larger), head=larger.head.signed(b"x" * 32))
    with pytest.raises(ProtocolError):
        pair.take(unsigned)
    assert not pair.remote.needs_snapshot


def test_transfer_over_the_size_limit_is_rejected() -> None:
    pair = OriginAndReplica()
    kibibyte, step = b"x" * (1 << 10), 4
    pair.remote.intake.limit = 4 * step << 10
    chunks = []
    for start in range(0, 4 * step, step):
        keys = ((pack([77, "fjord", number]), number) for number in range(start + 1, start + 5))
        entries = tuple((key, number, 0, kibibyte) for key, number in keys)
        chunk = m.Transfer(
            pair.author.own.origin,
            epoch=1,
            snapshot=True,
            start=start,
            to=start + step,
            entries=entries,
            head=None,
        )
        chunks.append(chunk)
    *fitting, chunk = chunks
    for part in fitting:
        assert pair.take(part).outcome is ChunkOutcome.STAGED
    with pytest.raises(ProtocolError) as caught:
        pair.take(chunk)
    assert caught.value.code == "too_large"
    assert pair.remote.intake.staging is None


@pytest.mark.covers("P29")
def test_stored_origin_is_restored_only_if_it_matches_its_head() -> None:
    pair = OriginAndReplica()
    pair.author.publish("10.20.1.4")
    pair.committed()
    head = pair.remote.head
    assert head is not None
    assert pair.remote.record is not None

    def restored(elements: OriginSet, stored: Head) -> RemoteOrigin | None:
        fresh = RemoteOrigin(head.origin)
        assert pair.remote.record is not None
        return fresh if fresh.restore(elements, stored, pair.remote.record) else None

    fresh = restored(pair.remote.elements, head)
    assert fresh is not None
    assert fresh.version == head.version
    assert fresh.fresh_at is None
    assert [row.address for _, row in fresh.index.visible(CART)] == ["10.20.1.4"]
    torn = OriginSet.restored(head.version, head.floor, list(pair.remote.elements.entries())[:-1])
    assert restored(torn, head) is None
    assert restored(pair.remote.elements, replace(head, root=b"x" * 32)) is None
    assert Version(1, 1) < head.version


def test_delta_after_a_partial_snapshot_discards_the_snapshot() -> None:
    author = ScriptedOrigin(ReplicaMesh(), "fjord")
    first = author.publish("10.20.1.4", "10.20.1.5")
    remote, verifier = RemoteOrigin(author.own.origin), FakeVerifier()
    assert remote.take(author.transfer(), verifier, author.record).outcome is ChunkOutcome.COMMITTED
    author.publish("10.20.1.4", "10.20.1.6")
    whole, delta = author.transfer(), author.transfer(first.stamp, snapshot=False)
    half = replace(whole, to=whole.entries[0][1], entries=whole.entries[:1], head=None)
    assert remote.take(half, verifier, author.record).outcome is ChunkOutcome.STAGED
    taken = remote.take(delta, verifier, author.record)
    assert (taken.outcome, taken.replaced) == (ChunkOutcome.COMMITTED, False)
    assert remote.head == author.head
