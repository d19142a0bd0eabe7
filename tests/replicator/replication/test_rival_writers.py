"""Two agents that write as the same cluster: which one wins, and how that is reported."""

from __future__ import annotations

import pytest

from replicator.protocol import messages as m
from tests.support.puppets import Author, Puppet
from tests.support.replicas import World


def problems(world: World) -> list[str]:
    found = world["fjord"].replica.writers.problems(world.now)
    return [problem["code"] for problem in found]


def overtake(world: World, puppet: Puppet) -> None:
    """Send the node a head of its own origin with a higher epoch."""
    author = Author(world, "fjord", epoch=world["fjord"].replica.own.epoch + 1)
    author.publish("10.20.1.4")
    head = author.transfer(author.head.stamp, snapshot=False)
    puppet.say(m.Heads((author.advert,)), author.record, head)


def test_agent_overtaken_three_times_reports_a_rival_writer() -> None:
    world = World("fjord")
    puppet = Puppet(world["fjord"], "mesa")
    puppet.hello()
    world["fjord"].publish("10.20.1.5")
    for _ in range(2):
        overtake(world, puppet)
        assert problems(world) == [], "a lost or copied disk explains two overtakes"
    overtake(world, puppet)
    assert problems(world) == ["rival_writer"]


@pytest.mark.parametrize(("pause", "shown"), [(29.0, True), (31.0, False)])
def test_rival_writer_is_reported_only_for_three_overtakes_within_a_minute(
    pause: float, *, shown: bool
) -> None:
    world = World("fjord")
    puppet = Puppet(world["fjord"], "mesa")
    puppet.hello()
    world["fjord"].publish("10.20.1.5")
    for _ in range(3):
        overtake(world, puppet)
        world.now += pause
    world.now -= pause
    assert bool(problems(world)) is shown
    world.now += 61.0
    assert problems(world) == []


@pytest.mark.covers("P32")
def test_new_leaders_state_replaces_that_of_a_deposed_leader_everywhere() -> None:
    world = World("mesa", "tundra")
    former, leader = Author(world, "fjord"), Author(world, "fjord", epoch=2)
    leader.publish("10.1.0.3")
    former.publish("10.6.6.6")
    for name, writer in (("mesa", former), ("tundra", leader)):
        puppet = Puppet(world[name], "fjord")
        puppet.hello()
        puppet.serve(writer)
        puppet.gone()
    assert world["mesa"].sees("fjord") == ["10.6.6.6"]
    world.connect("tundra", "mesa")
    world.run(4.0)
    assert world["mesa"].sees("fjord") == world["tundra"].sees("fjord") == ["10.1.0.3"]
