"""Whoever has a cluster's key can sign any epoch, and cannot take its name away by that."""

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
"""Kubernetes counts the holders of a Lease, which are the epochs, in 32 bits with a sign."""


def settle(world: World, seconds: float = 5.0) -> None:
    """Let time pass; whoever has something to publish does so."""
    end = world.now + seconds
    while world.now < end:
        for node in world.nodes.values():
            if node.replica.own.dirty and not node.replica.own.sealing:
                node.publish()
        world.run(0.25)


def started() -> World:
    """Three clusters that know one another."""
    world = World("fjord", "mesa", "tundra", tick=0.25)
    for at, node in enumerate(world.nodes.values()):
        node.publish(f"10.{at}.0.1")
    world.mesh()
    settle(world)
    return world


def stolen(world: World, epoch: int) -> Author:
    """While mesa is away a thief with its key signs a state in ``epoch``, and all take it."""
    world.cut("mesa")
    thief = Author(world, "mesa", epoch=epoch)
    thief.publish("10.66.6.6")
    link = Puppet(world["fjord"], "mesa")
    link.hello(uid=world["mesa"].replica.me.uid)
    link.serve(thief)
    settle(world)
    link.gone()
    assert shown(world) == [["10.66.6.6"]] * 2
    return thief


def shown(world: World) -> list[list[str]]:
    """What the others show of mesa."""
    return [world[name].sees("mesa") for name in ("fjord", "tundra")]


def decide(world: World, *settings: str) -> None:
    """An operator decides about mesa at fjord."""
    for setting in settings:
        bring(world["fjord"], MEMBER, Subject("mesa"), setting)


def problems(world: World) -> list[str]:
    """Codes of what mesa's status says of who else writes as mesa."""
    return [found["code"] for found in world["mesa"].replica.writers.problems(world.now)]


LAST = last_epoch(0)


@pytest.mark.parametrize(
    "epoch", [2, LAST - 1, LAST, LAST + 1, last_epoch(LAST) + 1, MOST_NUMBER + 1, 2**63 - 1]
)
def test_a_cluster_is_itself_again_once_it_was_forgotten_and_admitted(epoch: int) -> None:
    # Decisions once named no epoch above 2^62, so that there always was one to go on in.  What was
    # signed above that counted on after the admission, and below it no Lease could follow.
    world = started()
    thief = stolen(world, epoch)
    # mesa meets what was signed in its name, and goes above it if it can.
    world.connect("mesa", "fjord")
    settle(world)
    reached = epoch < LAST
    assert world["fjord"].sees("mesa") == ["10.1.0.1" if reached else "10.66.6.6"]
    assert problems(world) == ([] if reached else ["epoch_out_of_reach"])
    world.cut("mesa")
    # tundra learns of both decisions at once: it never was without a state of mesa.
    world.cut("tundra")
    decide(world, FORGOTTEN, ADMITTED)
    world.connect("fjord", "tundra")
    settle(world)
    assert shown(world) == [[], []]
    relay = Puppet(world["fjord"], "steppe")
    relay.hello()
    relay.serve(thief)
    assert shown(world) == [[], []]
    returned(world)


def returned(world: World) -> None:
    """Have mesa back: all show what it says, also after a restart of everybody."""
    world.mesh()
    settle(world)
    assert shown(world) == [["10.1.0.1"]] * 2
    assert problems(world) == []
    assert world["mesa"].replica.own.epoch < LEASE_LIMIT
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
    world.mesh()
    settle(world)
    assert shown(world) == [["10.1.0.1"]] * 2
    assert len(world.digests()) == 1


def test_a_thief_who_signs_the_last_epoch_each_time_is_ended_each_time() -> None:
    world = started()
    after = 0
    for _ in range(3):
        stolen(world, last_epoch(after))
        decide(world, FORGOTTEN, ADMITTED)
        settle(world)
        returned(world)
        after = world["fjord"].replica.decisions.table[MEMBER, Subject("mesa")].epoch
    assert after == last_epoch(last_epoch(LAST))
