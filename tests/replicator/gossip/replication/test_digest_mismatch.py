"""A delta that does not match the signed root is repaired with a snapshot."""

from itertools import pairwise

import pytest

from crdt.digest import key_hash
from crdt.entries import stored_digest
from replicator.gossip.replication.receiving import mismatch_problems
from tests.support.replica_mesh import ReplicaMesh


def linked(*names: str) -> ReplicaMesh:
    """Return a converged line of nodes."""
    mesh = ReplicaMesh(*names)
    for node in mesh.nodes.values():
        node.publish("10.20.1.4", "10.20.1.5")
    for one, other in pairwise(names):
        mesh.connect(one, other)
    mesh.run(10.0)
    return mesh


def corrupt_digest(mesh: ReplicaMesh, name: str, cluster: str) -> None:
    """Make a node's digest of an origin disagree with one of its entries."""
    elements = mesh[name].remote(cluster).elements
    element, stored = min(elements._entries.items())
    digest = stored_digest(element, stored)
    elements._digest.replace(key_hash(element), lambda: digest, bytes(len(digest)))


@pytest.mark.covers("P38")
def test_corrupt_digest_is_detected_and_repaired_by_one_snapshot() -> None:
    mesh = linked("fjord", "mesa")
    corrupt_digest(mesh, "mesa", "fjord")
    mesh.sent.clear()
    mesh["fjord"].publish("10.20.1.6")
    mesh.run(1.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.6"]
    assert mesh["mesa"].events() == ["mismatch"]
    assert [one.receiver for one in mesh.snapshots()] == ["mesa"]
    assert mismatch_problems(mesh["mesa"].replica.remotes) == []
    assert len(mesh.digests()) == 1
