"""Under one or two faults, ``doctor`` shows the unserved services and blames nothing healthy."""

from random import Random

import pytest

from replicator.reports.diagnosis import cluster_causes
from replicator.reports.diagnosis.attribution import Suspect
from replicator.reports.views import traces
from replicator.reports.views.service_facts import FactReader
from testbed.world.schedule import CLUSTERS, Schedule, Step
from tests.explorer.single_faults import FAULTS, draw, play
from tests.support.slow_cases import slow_after_first, slow_except_every

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (1, 2, 3))]
MAY_GO_UNREPORTED = ("leader", "api", "slow")
"""A takeover is quick, an idle agent writes nothing, and a slow path still works."""
OUTAGES = {
    "unready": ["unready west service={} 40"],
    "scaled-to-zero": ["scale west {} none"],
    "misspelled-list": ["annotate east {} failover=wets"],
    "deleted": ["recreate west pay 40"],
    "not-written": ["reject east {} west 403 45", "rollout west {} recreate"],
    "outdated": ["api east slices 403 45", "rollout west {} recreate"],
    "not-heard": ["silence west 45", "rollout west {} recreate"],
    "dropped": ["drop west service={} 40"],
    "dark": ["cut west 40"],
}
"""Each leaves east without the service whose pods are all in west."""
SECOND_FAULTS = (
    "drop north pod=web 40",
    "drop north zone=a 40",
    "cut north 40",
    "silence north 40",
    "api north writes 500 40",
    "unready east service=web 40",
)
OVERLAPS = {
    "third-choice": ("a/ab/ab", "refuse east pod=api", "cut west"),
    "last-resort": ("/aabb/aabb", "drop west service=api", "cut north"),
    "zone-and-pod": ("/abbb/ab", "drop west zone=a", "drop west node=b1"),
    "third-choice-for-one-service": ("a/ab/ab", "refuse east pod=api", "drop west service=api"),
    "zone-and-node": ("/aabb/ab", "drop west zone=a", "drop west node=b1"),
    "node-and-zone": ("/aab/ab", "drop west node=a1", "drop west zone=b"),
    "zone-of-the-backup": ("/aabb/aabb", "cut west", "drop north zone=a"),
}
"""The pods of a service, and two faults that move its clients in east one after the other."""


def draw_outage(outage, second):
    """Return a schedule with an outage and perhaps another fault, and the unserved service."""
    rng = Random(f"{outage}/{second}")
    service = "pay" if outage == "deleted" else rng.choice(["pay", "api", "db"])
    steps = [f"{at} annotate east web affinity=none" for at in (1, 48)]
    steps += [f"14 {step.format(service)}" for step in OUTAGES[outage]]
    steps += [f"{rng.randint(12, 20)} {second}"] if second else []
    schedule = Schedule(
        services={"web": "ab/aabb/aabb", service: "/ab/"},
        steps=tuple(sorted(map(Step.parse, steps))),
        seed=rng.randrange(1000),
        clients=rng.choice([("east",), CLUSTERS]),
    )
    return schedule, service


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    "fault", slow_except_every(2, FAULTS), ids=lambda fault: fault.replace(" {}", "")
)
def test_the_first_entry_reports_a_single_fault_and_blames_nothing_healthy(fault, seed):
    schedule = draw(fault, seed)
    violations, named = play(schedule)
    assert violations == {}, str(schedule)
    assert named or fault.startswith(MAY_GO_UNREPORTED), str(schedule)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("overlap", slow_after_first(OVERLAPS))
def test_each_of_two_overlapping_faults_is_named_with_the_service_that_it_moved(overlap, seed):
    pods, first, second = OVERLAPS[overlap]
    steps = "1 annotate east api failover=west,north", f"12 {first} 28", f"26 {second} 14"
    others = "ab/aabb/ab" if overlap == "zone-and-node" else "ab/a/ab"
    schedule = Schedule({"web": others, "api": pods}, tuple(map(Step.parse, steps)), seed)
    violations, named = play(schedule)
    assert violations == {}, str(schedule)
    assert sum(isinstance(one, tuple) for one in named) == 2, "a fault moved no client"


def test_the_oracle_notices_when_each_observer_is_believed(monkeypatch):
    def believe(faulty, _):
        return [Suspect(frozenset([path]), blamed=path[1]) for path in sorted(faulty)]

    monkeypatch.setattr(cluster_causes, "attribute", believe)
    violations, _ = play(draw("cut {} 20", 0))
    assert "blame/healthy-cluster" in violations


@pytest.mark.slow
@pytest.mark.parametrize("second", ["", *SECOND_FAULTS])
@pytest.mark.parametrize("outage", OUTAGES)
def test_an_unserved_service_is_shown_beside_another_fault(outage, second):
    schedule, service = draw_outage(outage, second)
    violations, named = play(schedule)
    assert violations == {}, str(schedule)
    assert service in named, str(schedule)


def test_unready_pods_are_shown_beside_a_harmless_failover():
    schedule, service = draw_outage("unready", SECOND_FAULTS[0])
    violations, named = play(schedule)
    assert (violations, service in named) == ({}, True)


@pytest.mark.slow
def test_the_oracle_notices_when_only_faults_are_traced(monkeypatch):
    monkeypatch.setattr(traces.Survey, "is_reportable", lambda _, __, found: found.fault)
    violations, _ = play(draw_outage("unready", "")[0])
    assert "blame/not-shown" in violations


def test_the_oracle_notices_when_each_failed_write_counts_as_an_outage(monkeypatch):
    monkeypatch.setattr(FactReader, "_served_as_written", lambda *_: set())
    steps = "12 reject east web west 403 6", "12 scale west web aab"
    violations, _ = play(Schedule({"web": "a/a/a"}, tuple(map(Step.parse, steps))))
    assert "blame/healthy-service" in violations
