"""The predicted effect of an outage on services with several ports or address families."""

import pytest

from clusters.model import Endpoint, Port
from replicator.failover.routing.decide import route
from replicator.failover.routing.impact import Effect, effect_of, without
from replicator.failover.routing.model import Output
from replicator.gossip.origins.decisions import UNTOUCHED
from tests.clusters.makers import CART
from tests.support.routing_harness import WEB, RoutingHarness

TWO_PORTS = [{"name": "http", "port": 80}, {"name": "grpc", "port": 90}]


@pytest.mark.parametrize(
    ("spec", "effect"),
    [
        ({"ipFamilies": ["IPv4"]}, Effect.MOVED),
        ({"ipFamilies": ["IPv4", "IPv6"]}, Effect.LOST),
        ({"ipFamilies": ["IPv4"], "ports": TWO_PORTS}, Effect.LOST),
    ],
)
def test_impact_is_lost_if_an_outage_removes_a_port_or_family_that_clients_use(spec, effect):
    east = RoutingHarness()
    east.service(spec)
    east.remote["west"] += [Endpoint("fd00::1", WEB), Endpoint("10.2.1.1", (Port("grpc", 90),))]
    inputs, _ = east.router.inputs.of(east.router.read(CART), Output.GLOBAL)
    assert effect_of("west", inputs, route(inputs), route(without(inputs, "west"))) is effect


def test_impact_of_draining_the_local_cluster_below_min_ready_is_immovable():
    east = RoutingHarness()
    east.service(min_ready="4")
    east.pods(2)
    view, drained = east.router.read(CART), UNTOUCHED._replace(drained=True, evacuated=True)
    before, _ = east.router.inputs.of(view, Output.GLOBAL)
    after, _ = east.router.inputs.of(view, Output.GLOBAL, {"east": drained})
    assert effect_of("east", before, route(before), route(after)) is Effect.IMMOVABLE


@pytest.mark.parametrize("rest", ["terminating", "unreachable zone"])
def test_impact_is_lost_if_the_remaining_endpoints_are_terminating_or_unreachable(rest):
    east = RoutingHarness()
    east.service(affinity="none")
    leaving = rest == "terminating"
    east.remote["north"] = [Endpoint("10.3.0.1", WEB, not leaving, terminating=leaving, zone="a")]
    east.set_unreachable_zones(north="" if leaving else "a")
    inputs, _ = east.router.inputs.of(east.router.read(CART), Output.GLOBAL)
    after = route(without(inputs, "west"))
    assert effect_of("west", inputs, route(inputs), after) is Effect.LOST
