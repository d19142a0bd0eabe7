"""The changes of a large commit are reported in batches, one origin at a time."""

import pytest

from crdt import Origin
from replicator.gossip.origins.remote_origin import SLICE, ChunkOutcome, RemoteOrigin
from replicator.gossip.replication.effects import Changed
from replicator.gossip.replication.receiving import PendingChanges
from testbed.signers import FakeVerifier
from tests.support.replica_mesh import CART, ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin

Remotes = dict[Origin, RemoteOrigin]


class LargeOrigin:
    """An origin with many endpoints, and its replica."""

    def __init__(self, cluster: str, remotes: Remotes, pending_changes: PendingChanges) -> None:
        self.author = ScriptedOrigin(ReplicaMesh(), cluster)
        self.remote = remotes[cluster] = RemoteOrigin(cluster)
        self.pending_changes = pending_changes

    def take(self, *addresses: str) -> int:
        """Commit a snapshot, and return how many changes were reported immediately."""
        self.author.publish(*addresses)
        taken = self.remote.take(self.author.transfer(), FakeVerifier(), self.author.record)
        assert taken.outcome is ChunkOutcome.COMMITTED
        self.pending_changes.committed(self.remote)
        return len(taken.changes)


def addresses(count: int) -> list[str]:
    return [f"10.20.{at >> 8}.{at & 255}" for at in range(count)]


@pytest.mark.extended
def test_large_commits_are_reported_completely_in_batches() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    assert (pending_changes.has_more, pending_changes.more()) == (False, [])
    first, second = (
        LargeOrigin("mesa", remotes, pending_changes),
        LargeOrigin("fjord", remotes, pending_changes),
    )
    assert first.take(*addresses(SLICE + 50)) == SLICE
    assert second.take(*addresses(2 * SLICE + 50)) == SLICE
    reported = []
    while pending_changes.has_more:
        (effect,) = pending_changes.more()
        assert isinstance(effect, Changed)
        assert (effect.services, effect.seconds) == ({CART}, None)
        reported.append((effect.origin, len(effect.changes)))
    assert reported == [("mesa", 51), ("fjord", SLICE), ("fjord", 51)]
    assert (first.remote.changes, second.remote.changes) == (51, SLICE + 51)


@pytest.mark.extended
def test_unchanged_parts_of_a_large_commit_produce_no_change_notifications() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    large = LargeOrigin("mesa", remotes, pending_changes)
    large.take(*addresses(3 * SLICE))
    while pending_changes.has_more:
        pending_changes.more()
    assert large.take(*addresses(3 * SLICE), "10.99.0.1") == 0
    reported = []
    while pending_changes.has_more:
        reported.append(len(pending_changes.more()))
    assert reported == [0, 0, 1]


def test_small_commit_leaves_no_pending_changes() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    assert LargeOrigin("mesa", remotes, pending_changes).take("10.20.1.4") == 2
    assert not pending_changes.has_more


@pytest.mark.extended
def test_pending_changes_of_a_forgotten_origin_are_dropped() -> None:
    remotes: Remotes = {}
    pending_changes = PendingChanges(remotes)
    LargeOrigin("mesa", remotes, pending_changes).take(*addresses(2 * SLICE))
    assert pending_changes.has_more
    remotes.clear()
    assert pending_changes.more() == []
    assert not pending_changes.has_more
