"""A delta that does not match the signed root is repaired with a snapshot."""

from __future__ import annotations

from itertools import pairwise

import pytest

from crdt.digest import key_hash
from crdt.entries import stored_digest
from replicator.replication.receiving import mismatch_problems
from tests.support.replicas import World


def linked(*names: str) -> World:
    """Return a converged line of nodes."""
    world = World(*names)
    for node in world.nodes.values():
        node.publish("10.20.1.4", "10.20.1.5")
    for one, other in pairwise(names):
        world.connect(one, other)
    world.run(10.0)
    return world


def corrupt_digest(world: World, name: str, cluster: str) -> None:
    """Make a node's digest of an origin disagree with one of its entries."""
    elements = world[name].remote(cluster).elements
    element, stored = min(elements._entries.items())
    digest = stored_digest(element, stored)
    elements._digest.replace(key_hash(element), lambda: digest, bytes(len(digest)))


@pytest.mark.covers("P38")
def test_corrupt_digest_is_detected_and_repaired_by_one_snapshot() -> None:
    world = linked("fjord", "mesa")
    corrupt_digest(world, "mesa", "fjord")
    world.sent.clear()
    world["fjord"].publish("10.20.1.6")
    world.run(1.0)
    assert world["mesa"].sees("fjord") == ["10.20.1.6"]
    assert world["mesa"].events() == ["mismatch"]
    assert [one.receiver for one in world.snapshots()] == ["mesa"]
    assert mismatch_problems(world["mesa"].replica.remotes) == []
    assert len(world.digests()) == 1
