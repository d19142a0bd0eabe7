"""Large commits are told in slices, one origin after the other."""

from __future__ import annotations

from crdt import Origin
from replicator.origins.remote_origin import SLICE, ChunkOutcome, RemoteOrigin
from replicator.replication.effects import Changed
from replicator.replication.receiving import PendingChanges
from testbed.signers import FakeVerifier
from tests.support.puppets import Author
from tests.support.replicas import CART, World

Remotes = dict[Origin, RemoteOrigin]


class Large:
    """An origin of many endpoints, as a replica takes it."""

    def __init__(self, cluster: str, remotes: Remotes, pending_changes: PendingChanges) -> None:
        self.author = Author(World(), cluster)
        self.remote = remotes[cluster] = RemoteOrigin(cluster)
        self.pending_changes = pending_changes

    def take(self, *addresses: str) -> int:
        """Commit a snapshot of these; returns how many changes were told at once."""
        self.author.publish(*addresses)
        taken = self.remote.take(self.author.transfer(), FakeVerifier(), self.author.record)
        assert taken.outcome is ChunkOutcome.COMMITTED
        self.pending_changes.committed(self.remote)
        return len(taken.changes)


def addresses(count: int) -> list[str]:
    """So many."""
    return [f"10.20.{at >> 8}.{at & 255}" for at in range(count)]


def test_large_commits_are_told_to_the_end_in_slices() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    assert (pending_changes.has_more, pending_changes.more()) == (False, [])
    first, second = (
        Large("mesa", remotes, pending_changes),
        Large("fjord", remotes, pending_changes),
    )
    assert first.take(*addresses(SLICE + 50)) == SLICE
    assert second.take(*addresses(2 * SLICE + 50)) == SLICE
    told = []
    while pending_changes.has_more:
        (effect,) = pending_changes.more()
        assert isinstance(effect, Changed)
        assert (effect.services, effect.seconds) == ({CART}, None)
        told.append((effect.origin, len(effect.changes)))
    assert told == [("mesa", 51), ("fjord", SLICE), ("fjord", 51)]
    assert (first.remote.changes, second.remote.changes) == (51, SLICE + 51)


def test_a_slice_in_which_nothing_changed_has_no_effects() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    large = Large("mesa", remotes, pending_changes)
    large.take(*addresses(3 * SLICE))
    while pending_changes.has_more:
        pending_changes.more()
    assert large.take(*addresses(3 * SLICE), "10.99.0.1") == 0
    told = []
    while pending_changes.has_more:
        told.append(len(pending_changes.more()))
    assert told == [0, 0, 1]


def test_a_small_commit_leaves_nothing_to_tell() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    assert Large("mesa", remotes, pending_changes).take("10.20.1.4") == 2
    assert not pending_changes.has_more


def test_nothing_is_told_of_an_origin_that_was_forgotten() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    Large("mesa", remotes, pending_changes).take(*addresses(2 * SLICE))
    assert pending_changes.has_more
    remotes.clear()
    assert pending_changes.more() == []
    assert not pending_changes.has_more
