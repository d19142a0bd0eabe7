"""A stolen cluster key can sign any epoch, but cannot lock the real cluster out permanently."""

import pytest

from replicator.gossip.origins.decisions import (
    ADMITTED,
    FORGOTTEN,
    MEMBER,
    MOST_NUMBER,
    Subject,
    last_epoch,
)
from tests.support.decisions import submit_decision
from tests.support.replica_mesh import ReplicaMesh, settle
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

LEASE_LIMIT = 2**31
"""Epochs follow a Lease's transition count, which is a signed 32-bit integer."""


def connected_clusters() -> ReplicaMesh:
    """Return three clusters in a full mesh."""
    mesh = ReplicaMesh("fjord", "mesa", "tundra", tick=0.25)
    for at, node in enumerate(mesh.nodes.values()):
        node.publish(f"10.{at}.0.1")
    mesh.connect_all()
    settle(mesh)
    return mesh


def publish_with_stolen_key(mesh: ReplicaMesh, epoch: int) -> ScriptedOrigin:
    """Disconnect mesa, and commit a state that its stolen key signed in ``epoch``."""
    mesh.cut("mesa")
    thief = ScriptedOrigin(mesh, "mesa", epoch=epoch)
    thief.publish("10.66.6.6")
    link = ScriptedPeer(mesh["fjord"], "mesa")
    link.hello(uid=mesh["mesa"].replica.me.uid)
    link.serve(thief)
    settle(mesh)
    link.disconnect()
    assert views_of_mesa(mesh) == [["10.66.6.6"]] * 2
    return thief


def views_of_mesa(mesh: ReplicaMesh) -> list[list[str]]:
    """Return the addresses of mesa that each other cluster sees."""
    return [mesh[name].visible_addresses("mesa") for name in ("fjord", "tundra")]


def decide(mesh: ReplicaMesh, *settings: str) -> None:
    """Submit membership decisions about mesa to fjord."""
    for setting in settings:
        submit_decision(mesh["fjord"], MEMBER, Subject("mesa"), setting)


def problems(mesh: ReplicaMesh) -> list[str]:
    """Return the problem codes in which mesa reports another writer."""
    return [found.code for found in mesh["mesa"].replica.writers.problems(mesh.now)]


LAST = last_epoch(0)


@pytest.mark.parametrize(
    "epoch", [2, LAST - 1, LAST, LAST + 1, last_epoch(LAST) + 1, MOST_NUMBER + 1, 2**63 - 1]
)
def test_forget_and_admit_restores_a_cluster_after_any_forged_epoch(epoch: int) -> None:
    mesh = connected_clusters()
    thief = publish_with_stolen_key(mesh, epoch)
    # mesa learns of the forged head, and opens a higher epoch if one is available.
    mesh.connect("mesa", "fjord")
    settle(mesh)
    reached = epoch < LAST
    assert mesh["fjord"].visible_addresses("mesa") == ["10.1.0.1" if reached else "10.66.6.6"]
    assert problems(mesh) == ([] if reached else ["epoch_out_of_reach"])
    mesh.cut("mesa")
    # tundra receives both decisions together, so it never sees mesa as forgotten.
    mesh.cut("tundra")
    decide(mesh, FORGOTTEN, ADMITTED)
    mesh.connect("fjord", "tundra")
    settle(mesh)
    assert views_of_mesa(mesh) == [[], []]
    relay = ScriptedPeer(mesh["fjord"], "steppe")
    relay.hello()
    relay.serve(thief)
    assert views_of_mesa(mesh) == [[], []]
    assert_mesa_recovers(mesh)


def assert_mesa_recovers(mesh: ReplicaMesh) -> None:
    """Reconnect mesa and check that its real state is visible, also after all agents restart."""
    mesh.connect_all()
    settle(mesh)
    assert views_of_mesa(mesh) == [["10.1.0.1"]] * 2
    assert problems(mesh) == []
    assert mesh["mesa"].replica.own.epoch < LEASE_LIMIT
    for node in mesh.nodes.values():
        node.save()
        mesh.crash(node.name)
    mesh.connect_all()
    settle(mesh)
    assert views_of_mesa(mesh) == [["10.1.0.1"]] * 2
    assert len(mesh.digests()) == 1


def test_forget_and_admit_restores_a_cluster_after_repeated_forgeries_of_the_last_epoch() -> None:
    mesh = connected_clusters()
    after = 0
    for _ in range(3):
        publish_with_stolen_key(mesh, last_epoch(after))
        decide(mesh, FORGOTTEN, ADMITTED)
        settle(mesh)
        assert_mesa_recovers(mesh)
        after = mesh["fjord"].replica.decisions.table[MEMBER, Subject("mesa")].epoch
    assert after == last_epoch(last_epoch(LAST))
