"""A request for a route changes nothing about which services are written next."""

import pytest

from replicator.failover.routing.model import Output
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness, unreachable_in

pytestmark = pytest.mark.parametrize("output", [Output.DISCOVERY, Output.XDS])


@pytest.fixture
def east():
    region = RoutingHarness()
    region.publish_nodes("west", "a", "b")
    region.service(affinity="none")
    region.settle()
    return region


def rerouted(region):
    keys = set()
    region.router.subscribe(keys.update)
    return keys


def test_node_verdict_after_the_first_request_reroutes_the_service(east, output):
    east.router.route(CART, output)
    keys = rerouted(east)
    east.router.set_paths({"west": unreachable_in(nodes="a")})
    assert keys == {CART}


def test_subscriber_that_hears_of_the_first_request_sees_all_routes(east, output):
    seen = []
    east.router.subscribe_to_outputs(lambda _: seen.append({*east.router.summaries.get(CART, ())}))
    east.router.route(CART, output)
    assert seen == [{Output.GLOBAL, output}]


def test_deferred_removal_that_ends_just_before_a_request_reroutes_the_service(east, output):
    east.heard["west"] = east.clock.monotonic()
    east.settle(600)
    del east.heard["west"]
    east.settle(1)
    east.publish(west=0)
    east.settle(14)
    assert east.planner.withdrawals.held
    keys = rerouted(east)
    east.clock.advance(1)
    east.router.review_clusters()  # A commit does this while any cluster is unconfirmed.
    east.router.route(CART, output)
    east.planner.review()
    assert not east.planner.withdrawals.held
    assert keys == {CART}
