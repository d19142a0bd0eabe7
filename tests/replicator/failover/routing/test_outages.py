"""The order of last resorts, for clients in east that prefer west to north."""

from dataclasses import replace
from itertools import product

import pytest

from clusters.model import Endpoint, Endpoints, Port
from clusters.policy import Affinity, FailoverOrder, ServicePolicy
from replicator.failover.routing.closing import Closing, Stay
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import HEALTHY, Inputs, VerdictScope
from tests.replicator.failover.routing.closings import decide
from tests.support.conditions import condition_with
from tests.support.probing import CART

WEST = Endpoint("10.2.0.1", (Port("http", 80),), zone="a")
NORTH = replace(WEST, address="10.3.0.1")
SIBLING = replace(WEST, address="10.2.0.2", zone="b")
LOSSY = condition_with(lossy=True)
OUTAGES = {
    VerdictScope(): condition_with(unreachable=True),
    VerdictScope("a"): condition_with(unreachable_zones=frozenset("a")),
    VerdictScope(service=CART): condition_with(service_unreachable=True),
    VerdictScope(service=CART, address=NORTH.address): condition_with(
        unreachable_addresses=frozenset({WEST.address, NORTH.address})
    ),
}
SILENT = list(OUTAGES.values())
PARTIAL = SILENT[1::2]
RECOVERING = [condition_with(one, recovering=frozenset({scope})) for scope, one in OUTAGES.items()]


def case(west, north, *more_in_west, min_ready=1):
    policy = ServicePolicy(Affinity.LOCAL, min_ready, FailoverOrder(("west", "north")))
    endpoints = {"west": Endpoints([WEST, *more_in_west]), "north": Endpoints([NORTH])}
    conditions = {"west": west, "north": north}
    return Inputs(CART, "east", replace(policy, close_after=0), endpoints, conditions)


def serving(inputs):
    return {
        one for part in route(inputs).clusters.values() for one in part.endpoints if one.serving
    }


def test_last_resort_that_answers_beats_a_preferred_one_that_does_not_at_every_scope():
    for west, north in product(SILENT, [*RECOVERING, LOSSY, condition_with(drained=True)]):
        assert serving(case(west, north)) == {NORTH}, (west, north)


def test_recovering_cluster_does_not_vouch_for_its_dark_zone():
    west = condition_with(RECOVERING[0], unreachable_zones=frozenset("a"))
    assert serving(case(west, RECOVERING[0])) == {NORTH}
    assert serving(case(west, RECOVERING[0], SIBLING)) == {SIBLING}


def test_drained_cluster_beats_a_recovering_one_unless_it_fails_probes():
    assert serving(case(condition_with(drained=True), RECOVERING[0])) == {WEST}
    assert serving(case(condition_with(drained=True, doubted=True), RECOVERING[0])) == {NORTH}


@pytest.mark.parametrize("decided", [condition_with(drained=True), condition_with(weight=0)])
@pytest.mark.parametrize("recovering", RECOVERING)
def test_service_that_blocks_probes_everywhere_prefers_a_decision_to_a_recent_outage(
    decided, recovering
):
    west, north = (condition_with(one, doubted=True) for one in (recovering, decided))
    assert serving(case(west, north)) == {NORTH}


@pytest.mark.parametrize("west", PARTIAL)
def test_terminating_pod_that_serves_beats_a_dead_one_in_its_cluster(west):
    leaving = replace(SIBLING, ready=False, terminating=True)
    inputs = case(west, condition_with(drained=True, drain_last=True), leaving)
    assert serving(inputs) == {leaving}
    assert serving(replace(inputs, ready_only=True)) == {replace(leaving, ready=True)}


@pytest.mark.parametrize(
    ("north", "min_ready", "expected"),
    [
        (HEALTHY, 1, {NORTH}),
        (HEALTHY, 2, {WEST, NORTH}),
        (LOSSY, 1, {WEST}),
        (condition_with(doubted=True), 1, {WEST}),
        (condition_with(weight=0), 1, {WEST}),
    ],
)
def test_lossy_cluster_is_set_aside_only_if_clean_ones_reach_min_ready(north, min_ready, expected):
    assert serving(case(LOSSY, north, min_ready=min_ready)) == expected


@pytest.mark.parametrize(
    ("west", "north", "expected"),
    [
        (LOSSY, HEALTHY, Stay.UNCERTAIN),
        (PARTIAL[1], HEALTHY, Closing(0, outage=True, narrow=True)),
        (condition_with(SILENT[0], responsive=True), HEALTHY, Closing(0, outage=True, narrow=True)),
        (condition_with(SILENT[0], lossy=True), HEALTHY, Closing(0, outage=True, narrow=True)),
        (SILENT[0], LOSSY, Closing(0, outage=True)),
        (condition_with(drained=True), LOSSY, Stay.NO_ALTERNATIVE),
        (condition_with(drained=True), condition_with(doubted=True), Stay.NO_ALTERNATIVE),
    ],
)
def test_only_dead_connections_move_for_a_verdict_or_to_a_doubtful_cluster(west, north, expected):
    assert list(decide(case(west, north))["west"].values()) == [expected]
