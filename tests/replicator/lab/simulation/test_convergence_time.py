"""Property 45: how soon simulated agents converge after faults end."""

from statistics import median

import pytest

from replicator.gossip.replication.session import BEAT_IDLE_SECONDS
from replicator.lab.simulation.faults import perform
from replicator.lab.simulation.plan import Shape, make_plan
from replicator.lab.simulation.run import rested
from replicator.lab.simulation.world import World

PERIOD = BEAT_IDLE_SECONDS
"""The anti-entropy period: each heartbeat advertises the sender's versions."""
NETWORK = ("break", "partition", "oneway", "slow", "dial")


def healed_after_faults(seed: int, faults: tuple[str, ...]) -> World:
    """Run five agents through twenty seconds of changes and faults, and end the faults."""
    plan = make_plan(seed, Shape(regions=5, seconds=20.0, steps=40, faults=faults))
    world = World(plan)
    for step in plan.steps:
        world.at(step.at, lambda step=step: perform(world, step))  # type: ignore[misc]
    world.run(plan.seconds)
    world.mend()
    return world


def links_up_at(world: World) -> float:
    """Return the time at which the newest link was established."""
    return max(
        session.opened_at - process.site.base
        for process in world.running()
        for session in process.replica.sessions.values()
    )


def seconds_to_converge(world: World) -> float:
    """Measure from the end of the faults or from the last reconnection, whichever is later."""
    healed = world.now
    while not rested(world):
        assert world.now < healed + 60.0
        world.run(world.now + 0.05)
    return world.now - max(healed, links_up_at(world))


@pytest.mark.extended
@pytest.mark.covers("P45")
@pytest.mark.parametrize(
    "seeds",
    [
        range(60, 70),
        *(pytest.param(r, marks=pytest.mark.slow) for r in (range(40), range(160, 170))),
    ],
)
def test_agents_converge_within_three_heartbeats_after_network_faults(seeds: range) -> None:
    taken = [seconds_to_converge(healed_after_faults(seed, NETWORK)) for seed in seeds]
    assert max(taken) <= 3 * PERIOD
    assert median(taken) <= PERIOD / 2


@pytest.mark.covers("P45")
@pytest.mark.slow
def test_agents_converge_within_three_heartbeats_after_crashes() -> None:
    taken = [
        seconds_to_converge(healed_after_faults(seed, (*NETWORK, "crash", "stop")))
        for seed in range(250, 270)
    ]
    assert max(taken) <= 3 * PERIOD
