"""The order in which routing fails open."""

import pytest

from clusters.model import Endpoint
from replicator.dataplane.eds import weighted_hosts
from replicator.failover.routing.model import Output
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.support.routing_harness import WEB, RoutingHarness

TERMINATING = {"ready": False, "serving": True, "terminating": True}
WEST, NORTH = {"10.2.0.1", "10.2.0.2"}, {"10.3.0.1", "10.3.0.2"}


@pytest.fixture(params=[False, True], ids=["no-fallback", "fallback"])
def east(request):
    region = RoutingHarness(fallback=request.param)
    region.service()
    return region


def proxied(region):
    region.settle()
    return region.proxied()


def xds_hosts(region):
    return {host.endpoint.address for host in weighted_hosts(region.router.route(CART, Output.XDS))}


def test_a_terminating_local_pod_serves_until_it_stops_if_all_clusters_are_unreachable(east):
    east.pods(1)
    east.set_unreachable("west", "north")
    east.settle()
    east.pods(1, conditions=TERMINATING)
    assert proxied(east) == xds_hosts(east) == {"10.1.0.1"}
    assert east.events[-1][0] == "LastResort"
    assert "east has only terminating endpoints" in east.events[-1][1]
    east.pods(1, conditions=TERMINATING | {"serving": False})
    assert proxied(east) == xds_hosts(east) == WEST | NORTH


def test_a_terminating_remote_pod_is_preferred_to_an_unreachable_cluster(east):
    east.remote["north"] = [Endpoint("10.3.0.1", WEB, ready=False, terminating=True)]
    east.set_unreachable("west")
    assert proxied(east) == xds_hosts(east) == {"10.3.0.1"}


def test_a_terminating_pod_is_preferred_to_an_unreachable_zone(east):
    east.publish(north=0)
    east.publish_zones("west", "b")
    east.set_unreachable_zones(west=["b"])
    east.pods(1, conditions=TERMINATING)
    assert proxied(east) == {"10.1.0.1"}


def test_terminating_pods_of_an_unreachable_cluster_do_not_share_the_traffic(east):
    east.publish(north=0)
    east.remote["west"] = [Endpoint("10.2.0.1", WEB, ready=False, terminating=True)]
    east.set_unreachable("west")
    east.pods(1, conditions=TERMINATING)
    assert proxied(east) == {"10.1.0.1"}


def test_a_ready_endpoint_of_a_drained_cluster_is_preferred_to_a_terminating_pod(east):
    east.set_unreachable("north")
    east.decide(("drain", Subject("west"), "drained"))
    east.pods(1, conditions=TERMINATING)
    assert proxied(east) == WEST


@pytest.mark.parametrize(("kind", "setting"), [("drain", "drained"), ("weight", 0)])
def test_a_drained_or_zero_weight_cluster_stays_last_when_all_clusters_are_unreachable(
    east, kind, setting
):
    east.decide((kind, Subject("west"), setting))
    east.set_unreachable("west", "north")
    assert proxied(east) == NORTH
    east.publish(north=0)
    assert proxied(east) == WEST
