"""The priority with which a probe verdict queues a service, before the service is planned."""

import pytest

from clusters.model import Priority, ServiceKey
from replicator.failover.routing.model import Output
from replicator.failover.routing.staleness import Policy, Rule
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness


def priority_after(east, *unreachable):
    east.settle()
    queue = east.planner._queue
    queue.clear()
    east.set_unreachable(*unreachable)
    return queue._dirty[CART]


def region(local_pods=0, **annotations):
    east = RoutingHarness()
    east.service(**annotations)
    east.pods(local_pods)
    east.set_unreachable()
    return east


@pytest.mark.parametrize("local_pods", [0, 2])
def test_a_service_with_another_cluster_in_use_waits_for_those_without_one(local_pods):
    east = region(local_pods, affinity="none")
    assert priority_after(east, "north") is Priority.REROUTE


def test_a_service_that_loses_its_only_cluster_in_use_goes_first():
    assert priority_after(region(failover="west,north"), "west") is Priority.RESTORE


def test_a_service_that_loses_all_its_clusters_at_once_goes_first():
    assert priority_after(region(affinity="none"), "west", "north") is Priority.RESTORE


def test_a_service_on_its_last_resorts_goes_first_when_one_recovers():
    east = region(affinity="none")
    east.set_unreachable("west", "north")
    assert priority_after(east, "north") is Priority.RESTORE


def test_a_service_that_only_loses_a_standby_waits_for_the_failover():
    assert priority_after(region(2, affinity="local"), "west") is Priority.LIVE


def test_a_service_that_left_a_cluster_is_urgent_when_that_cluster_recovers():
    east = region(failover="west,north")
    east.set_unreachable("west")
    assert priority_after(east) is Priority.REROUTE


@pytest.mark.parametrize(
    ("policy", "silent", "priority"),
    [
        ({"failover": "west,north"}, ["north"], Priority.LIVE),
        ({"failover": "west,north"}, ["west"], Priority.RESTORE),
        ({"affinity": "none"}, ["west"], Priority.REROUTE),
        ({"affinity": "none"}, ["west", "north"], Priority.RESTORE),
    ],
)
def test_stale_clusters_queue_a_service_by_how_much_it_depends_on_them(policy, silent, priority):
    east = RoutingHarness(stale=Rule(Policy.NOT_READY))
    east.service(**policy)
    east.settle()
    east.planner._queue.clear()
    east.heard = dict.fromkeys(silent, east.clock.monotonic())
    east.clock.advance(60)
    east.router.review_clusters()
    assert east.planner._queue._dirty[CART] is priority


@pytest.mark.parametrize("requested_again", [False, True])
def test_an_xds_route_fails_over_once_and_without_any_write(requested_again, monkeypatch):
    east = region(failover="west,north")
    east.settle()
    router, routed, preview = east.router, [], east.router.preview
    router.route(CART, Output.XDS)
    monkeypatch.setattr(router, "preview", lambda *given: routed.append(given) or preview(*given))
    east.set_unreachable("west")
    if requested_again:
        router.route(CART, Output.XDS)
    east.planner.review()
    assert (router.summaries[CART][Output.XDS].active, len(routed)) == (("north",), 1)


def test_a_failover_of_many_xds_routes_is_spread_over_several_reviews():
    """One long step would look like a stall to the leader election, which then suspends writes."""
    east, keys = region(), {ServiceKey("shop", f"cart-{number}") for number in range(100)}
    east.others.services = east.others.services_of = lambda *_: set(keys)
    for key in keys:
        east.router.route(key, Output.XDS)
    east.set_unreachable("west")
    in_west = []
    for _ in range(5):
        east.router.review()
        in_west.append(sum("west" in east.router.summaries[key][Output.XDS].active for key in keys))
    assert in_west[0] >= 75
    assert in_west[-1] == 0
