from dataclasses import replace

import pytest

from clusters.model import Endpoint, Endpoints, Port, ServiceKey
from clusters.policy import GLOBAL_DEFAULT
from replicator.failover.routing.decide import route
from replicator.failover.routing.describe import zone_states
from replicator.failover.routing.model import Inputs
from tests.support.conditions import condition_with

READY = Endpoint("10.0.0.1", (Port("http", 80),))
UNREADY = replace(READY, ready=False, serving=False)
TERMINATING = replace(READY, ready=False, terminating=True)
ZONE_DOWN = condition_with(unreachable_zones=frozenset("b"))
ONLY_POD_DOWN = condition_with(unreachable_addresses=frozenset({"10.1.0.3"}))


@pytest.mark.parametrize(
    ("local", "condition", "fallback", "expected"),
    [
        (READY, condition_with(), False, ("active", "standby standby standby")),
        (READY, condition_with(), True, ("active", "fallback fallback standby")),
        (READY, ZONE_DOWN, True, ("active", "fallback excluded standby")),
        (READY, ONLY_POD_DOWN, True, ("active", "fallback excluded standby")),
        (READY, condition_with(drained=True), True, ("active", "excluded excluded excluded")),
        (UNREADY, condition_with(), True, ("standby", "active active standby")),
        (UNREADY, ZONE_DOWN, True, ("standby", "active excluded standby")),
        (UNREADY, condition_with(unreachable=True), True, ("standby", "active active standby")),
        (
            TERMINATING,
            condition_with(unreachable=True),
            True,
            ("active", "excluded excluded excluded"),
        ),
    ],
)
def test_each_zones_reported_state_matches_how_its_endpoints_are_routed(
    local, condition, fallback, expected
):
    remote = [(UNREADY, "c"), (READY, "a"), (UNREADY, "a"), (READY, "b"), (READY, None)]
    endpoints = {
        "east": Endpoints([replace(local, zone="a")]),
        "west": Endpoints(
            replace(one, zone=zone, address=f"10.1.0.{at}") for at, (one, zone) in enumerate(remote)
        ),
    }
    key, conditions = ServiceKey("shop", "cart"), {"west": condition}
    found = route(Inputs(key, "east", GLOBAL_DEFAULT, endpoints, conditions, fallback=fallback))
    states = tuple(" ".join(zone_states(one).values()) for one in found.clusters.values())
    assert states == expected
