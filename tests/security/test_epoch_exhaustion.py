"""A stolen cluster key can sign any epoch, but cannot lock the real cluster out permanently."""

from __future__ import annotations

import pytest

from replicator.origins.decisions import (
    ADMITTED,
    FORGOTTEN,
    MEMBER,
    MOST_NUMBER,
    Subject,
    last_epoch,
)
from tests.support.decisions import bring
from tests.support.puppets import Author, Puppet
from tests.support.replicas import World

LEASE_LIMIT = 2**31
"""Epochs follow a Lease's transition count, which is a signed 32-bit integer."""


def settle(world: World, seconds: float = 5.0) -> None:
    """Advance the time, publishing pending changes."""
    end = world.now + seconds
    while world.now < end:
        for node in world.nodes.values():
            if node.replica.own.dirty and not node.replica.own.sealing:
                node.publish()
        world.run(0.25)


def connected_clusters() -> World:
    """Return three clusters in a full mesh."""
    world = World("fjord", "mesa", "tundra", tick=0.25)
    for at, node in enumerate(world.nodes.values()):
        node.publish(f"10.{at}.0.1")
    world.mesh()
    settle(world)
    return world


def publish_with_stolen_key(world: World, epoch: int) -> Author:
    """Disconnect mesa, and commit a state that its stolen key signed in ``epoch``."""
    world.cut("mesa")
    thief = Author(world, "mesa", epoch=epoch)
    thief.publish("10.66.6.6")
    link = Puppet(world["fjord"], "mesa")
    link.hello(uid=world["mesa"].replica.me.uid)
    link.serve(thief)
    settle(world)
    link.gone()
    assert views_of_mesa(world) == [["10.66.6.6"]] * 2
    return thief


def views_of_mesa(world: World) -> list[list[str]]:
    """Return the addresses of mesa that each other cluster sees."""
    return [world[name].sees("mesa") for name in ("fjord", "tundra")]


def decide(world: World, *settings: str) -> None:
    """Submit membership decisions about mesa to fjord."""
    for setting in settings:
        bring(world["fjord"], MEMBER, Subject("mesa"), setting)


def problems(world: World) -> list[str]:
    """Return the problem codes in which mesa reports another writer."""
    return [found["code"] for found in world["mesa"].replica.writers.problems(world.now)]


LAST = last_epoch(0)


@pytest.mark.parametrize(
    "epoch", [2, LAST - 1, LAST, LAST + 1, last_epoch(LAST) + 1, MOST_NUMBER + 1, 2**63 - 1]
)
def test_forget_and_admit_restores_a_cluster_after_any_forged_epoch(epoch: int) -> None:
    world = connected_clusters()
    thief = publish_with_stolen_key(world, epoch)
    # mesa learns of the forged head, and opens a higher epoch if one is available.
    world.connect("mesa", "fjord")
    settle(world)
    reached = epoch < LAST
    assert world["fjord"].sees("mesa") == ["10.1.0.1" if reached else "10.66.6.6"]
    assert problems(world) == ([] if reached else ["epoch_out_of_reach"])
    world.cut("mesa")
    # tundra receives both decisions together, so it never sees mesa as forgotten.
    world.cut("tundra")
    decide(world, FORGOTTEN, ADMITTED)
    world.connect("fjord", "tundra")
    settle(world)
    assert views_of_mesa(world) == [[], []]
    relay = Puppet(world["fjord"], "steppe")
    relay.hello()
    relay.serve(thief)
    assert views_of_mesa(world) == [[], []]
    assert_mesa_recovers(world)


def assert_mesa_recovers(world: World) -> None:
    """Reconnect mesa and check that its real state is visible, also after all agents restart."""
    world.mesh()
    settle(world)
    assert views_of_mesa(world) == [["10.1.0.1"]] * 2
    assert problems(world) == []
    assert world["mesa"].replica.own.epoch < LEASE_LIMIT
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
    world.mesh()
    settle(world)
    assert views_of_mesa(world) == [["10.1.0.1"]] * 2
    assert len(world.digests()) == 1


def test_forget_and_admit_works_after_repeated_forgeries_of_the_last_epoch() -> None:
    world = connected_clusters()
    after = 0
    for _ in range(3):
        publish_with_stolen_key(world, last_epoch(after))
        decide(world, FORGOTTEN, ADMITTED)
        settle(world)
        assert_mesa_recovers(world)
        after = world["fjord"].replica.decisions.table[MEMBER, Subject("mesa")].epoch
    assert after == last_epoch(last_epoch(LAST))
