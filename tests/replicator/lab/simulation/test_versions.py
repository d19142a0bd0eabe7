"""Agents of three minor versions side by side, upgraded and rolled back (properties 4 and 47)."""

from collections import Counter

import pytest

from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.schema import unpack
from replicator.gossip.replication.session import Self
from replicator.lab.simulation.faults import turn
from replicator.lab.simulation.invariants import Violation
from replicator.lab.simulation.plan import READY_BIT, Plan, Shape, Step, make_plan
from replicator.lab.simulation.run import Cut, command_of, rested, run, shrunk
from replicator.lab.simulation.versions import UNKNOWN_KIND, Release, me_of
from replicator.lab.simulation.world import World

NAMES = ("r1", "r2", "r3")


def churning_plan(*steps: Step) -> Plan:
    """Return a plan in which three regions change every second, plus ``steps``."""
    changes = tuple(
        Step(0.5 + second, "change", name, "cart", 0.0, READY_BIT * (second % 3 > 0) | second % 64)
        for second in range(20)
        for name in NAMES
    )
    everything = tuple(sorted((*changes, *steps)))
    return Plan(7, NAMES, 20.0, steps=everything)


def world_of(**releases: Release) -> World:
    """Return converged agents that run the given releases."""
    newer = tuple(name for name in NAMES if releases.get(name) is Release.NEWER)
    older = tuple(name for name in NAMES if releases.get(name) is Release.OLDER)
    world = World(Plan(1, NAMES, 60.0, newer=newer, older=older))
    for name in NAMES:
        world.sites[name].set("cart", READY_BIT | 0b111)
    world.run(5.0)
    return world


def own(world: World, name: str) -> OwnOrigin:
    return world.processes[name].replica.own


def test_simulated_releases_have_consecutive_minor_versions() -> None:
    selves = [me_of("r1", "r1.1", release) for release in Release]
    assert [me.minor - selves[0].minor for me in selves] == [0, 1, 2]
    assert all(isinstance(me, Self) for me in selves)


@pytest.mark.covers("P47")
@pytest.mark.parametrize("release", [Release.OLDER, Release.NEWER])
def test_rolling_upgrade_and_rollback_satisfy_all_properties(release: Release) -> None:
    there = [Step(2.0 + 2 * n, "version", name, amount=release) for n, name in enumerate(NAMES)]
    back = [Step(10.0 + 2 * n, "version", name, amount=1) for n, name in enumerate(NAMES)]
    report = run(churning_plan(*there, *back))
    assert report.found is None, report.found
    assert report.starts == 9
    assert "peer_rejected" not in report.notices


@pytest.mark.covers("P47")
def test_upgrade_and_rollback_do_not_restamp_elements() -> None:
    world = world_of()
    before = {name: dict(_stamps(world, name)) for name in NAMES}
    for release in (Release.NEWER, Release.PRESENT, Release.OLDER, Release.PRESENT):
        for name in NAMES:
            turn(world, name, release)
            world.run(world.now + 3.0)
        assert rested(world)
        for name in NAMES:
            now = dict(_stamps(world, name))
            assert {element: now[element] for element in before[name]} == before[name]


def _stamps(world: World, name: str) -> list[tuple[bytes, int]]:
    """Return the stamps of a region's endpoints and export."""
    live = own(world, name).elements.live()
    return [(element, stamp) for element, stamp, _ in live if unpack(element)[0] in {1, 2}]


@pytest.mark.covers("P4", "P47")
def test_rollback_keeps_appended_fields_and_removes_unknown_kinds() -> None:
    world = world_of(r1=Release.NEWER)
    appended = {element: value for element, _, value in own(world, "r1").elements.live()}
    assert [unpack(value)[-1] for value in appended.values()].count("later") == 4
    assert UNKNOWN_KIND in {unpack(element)[0] for element in appended}
    turn(world, "r1", Release.PRESENT)
    world.run(world.now + 5.0)
    assert rested(world)
    for name in ("r2", "r3"):
        remote = world.processes[name].replica.remotes["r1"]
        shown = {element: value for element, _, value in remote.elements.live()}
        assert UNKNOWN_KIND not in {unpack(element)[0] for element in shown}
        assert [unpack(value)[-1] for value in shown.values()].count("later") == 4


@pytest.mark.covers("P47")
def test_incompatible_versions_replicate_through_a_compatible_relay() -> None:
    world = world_of(r1=Release.OLDER, r3=Release.NEWER)
    r1 = world.processes["r1"]
    assert not r1.connected("r3")
    assert r1.notices["peer_rejected"] > 0
    world.run(35.0)  # An agent without state waits 30 s for a peer that never answers.
    assert rested(world), "r2 must relay between r1 and r3"


@pytest.mark.covers("P47")
def test_simulator_upgrades_incompatible_agents_before_checking_convergence() -> None:
    plan = Plan(1, ("r1", "r2"), 3.0, newer=("r1",), older=("r2",))
    report = run(plan)
    assert report.found is None, report.found
    assert report.starts == 3


@pytest.mark.covers("P47")
def test_monitor_detects_a_restamped_unchanged_element() -> None:
    world = world_of()
    r1 = world.processes["r1"]
    element, _, value = min(r1.replica.own.elements.live())
    stamp = r1.replica.own._clock.next(r1.wall_ns(world.now))
    r1.replica.own._pending[element] = (element, stamp, 0, value)
    world.settle(r1)
    with pytest.raises(Violation, match="restamped") as caught:
        world.run(world.now + 1.0)
    assert caught.value.rule == "47"


def test_removing_a_region_from_a_plan_removes_it_from_the_list_of_older_versions() -> None:
    plan = Plan(1, NAMES, 2.0, older=("r2",))
    assert plan.without(["r2"]).older == ()


@pytest.mark.extended
@pytest.mark.covers("P47")
@pytest.mark.parametrize("seeds", [12, pytest.param(40, marks=pytest.mark.slow)])
@pytest.mark.parametrize("part", range(2))
def test_random_upgrades_and_rollbacks_satisfy_all_properties(part: int, seeds: int) -> None:
    faults = ("version", "crash", "break", "stop", "disk", "floor", "bulk", "twin")
    shape = Shape(3 + part, 6.0, 40, 0.0, faults if part else (*faults, "forget", "admit"))
    seen = Counter[int]()
    for seed in range(seeds):
        plan = make_plan(seed, shape)
        report = run(plan)
        if report.found is not None:
            cut, found = shrunk(seed, shape, Cut(), report.found)
            pytest.fail(f"property {found.rule}: {found.detail}\n{command_of(seed, shape, cut)}")
        seen.update(step.amount for step in plan.steps if step.kind == "version")
    assert all(seen[release] > seeds // 8 for release in Release)
