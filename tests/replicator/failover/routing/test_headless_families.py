"""An IPv4 Service uses the IPv6 addresses of remote pods only as a last resort."""

from dataclasses import replace

import pytest

from clusters.model import Endpoint, Endpoints, Port, ServiceKey
from clusters.policy import IMPORT_DEFAULT
from replicator.failover.routing.closing import Backend, Closing, Stay
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import Inputs
from tests.replicator.failover.routing.closings import decide
from tests.support.conditions import condition_with

HTTP = Port("http", 80)
WEST = ("10.2.0.1", "fd10:2::1")
DOWN, DRAINED = condition_with(unreachable=True), condition_with(drained=True)


def service(north_addresses, **conditions):
    endpoints = {
        name: Endpoints(Endpoint(address, (HTTP,)) for address in addresses)
        for name, addresses in {"west": WEST, "north": north_addresses}.items()
    }
    key, policy = ServiceKey("shop", "cart"), replace(IMPORT_DEFAULT, close_after=30)
    return Inputs(key, "east", policy, endpoints, conditions, ("IPv4",), headless=True)


def ready_ipv6(inputs):
    parts = route(inputs).clusters.items()
    return {name for name, part in parts for e in part.endpoints if e.ready and ":" in e.address}


@pytest.mark.parametrize(
    ("conditions", "expected"),
    [
        ({}, set()),
        ({"west": DRAINED}, set()),
        ({"west": condition_with(lossy=True)}, set()),
        ({"west": condition_with(stale=True)}, {"north"}),
        ({"west": condition_with(drained=True, drain_last=True)}, {"north"}),
        ({"west": condition_with(unreachable_addresses=frozenset(WEST[:1]))}, {"north"}),
        ({"west": DOWN}, {"north"}),
        ({"west": DOWN, "north": DOWN}, {"west"}),
    ],
)
def test_ipv6_is_ready_only_if_no_ipv4_endpoint_is_expected_to_answer(conditions, expected):
    assert ready_ipv6(service(["fd10:3::1"], **conditions)) == expected


def test_a_service_with_a_cluster_ip_uses_the_other_family_only_as_a_last_resort():
    assert ready_ipv6(replace(service(["fd10:3::1"]), headless=False)) == set()
    assert ready_ipv6(replace(service(["fd10:3::1"], west=DOWN), headless=False)) == {"north"}


@pytest.mark.parametrize(
    ("west", "expected"),
    [
        (condition_with(), Stay.NO_ALTERNATIVE),
        (DOWN, Closing(0, outage=True)),
        (DRAINED, Closing(30)),
    ],
)
def test_an_ipv6_connection_is_closed_in_an_outage_or_drain_and_not_otherwise(west, expected):
    verdicts = decide(service(["10.3.0.1", "fd10:3::1"], west=west))
    assert verdicts["west"][Backend(WEST[1], HTTP)] == expected


@pytest.mark.parametrize(
    ("west", "expected"),
    [
        (condition_with(), Stay.NO_ALTERNATIVE),
        (DOWN, Closing(0, outage=True)),
        (DRAINED, Closing(30)),
    ],
)
def test_a_gateways_ipv6_connection_is_closed_as_that_of_a_headless_client(west, expected):
    verdicts = decide(replace(service(["10.3.0.1", "fd10:3::1"], west=west), headless=False))
    assert verdicts["west"][Backend(WEST[1], HTTP)] == expected
