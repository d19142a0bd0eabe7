"""Routing around a remote zone that probes found unreachable."""

from copy import deepcopy

import pytest

from clusters.model import Priority
from replicator.failover.routing.model import Output
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness

ZONE_A, ZONE_B, NORTH = {"10.2.0.1"}, {"10.2.0.2"}, {"10.3.0.1", "10.3.0.2"}


@pytest.fixture
def east():
    region = RoutingHarness()
    region.service(failover="west,north")
    region.publish_zones("west", "a", "b")
    region.settle()
    return region


def proxied(region, seconds=0.0):
    region.settle(seconds)
    return region.proxied()


def test_traffic_leaves_an_unreachable_zone_at_reroute_priority_and_returns_on_recovery(east):
    east.set_unreachable_zones(west=["b"])
    writes = [one for one in east.planner.plan(CART) if one.kind == "EndpointSlice"]
    assert [one.priority for one in writes] == [Priority.REROUTE]
    assert proxied(east) == ZONE_A
    east.set_unreachable_zones()
    assert proxied(east) == ZONE_A | ZONE_B


def test_the_failover_event_names_the_unreachable_zone(east):
    east.pods(1)
    east.service(affinity="none")
    east.settle(60)
    east.set_unreachable_zones(west=["b"])
    east.settle()
    message = "New connections go to east, north, west because zone b of west is unreachable."
    assert east.events[-1] == ("Failover", message)


def test_an_unreachable_zone_that_leaves_fewer_than_min_ready_adds_the_next_cluster(east):
    east.service(failover="west,north", min_ready="2")
    east.set_unreachable_zones(west=["b"])
    assert proxied(east) == ZONE_A | NORTH


def test_a_zone_of_the_same_name_in_another_cluster_stays_in_use(east):
    east.service(affinity="none")
    east.publish_zones("north", "a", "b")
    east.set_unreachable_zones(west=["b"])
    assert proxied(east) == ZONE_A | NORTH


def test_a_cluster_with_pods_only_in_an_unreachable_zone_is_the_last_resort(east):
    east.publish_zones("west", "b")
    east.set_unreachable_zones(west=["b"])
    assert proxied(east) == NORTH
    east.decide(("drain", Subject("north"), "drained"))
    assert proxied(east) == NORTH
    east.publish(north=0)
    assert proxied(east) == {"10.2.0.1"}
    assert east.events[-1][0] == "LastResort"
    assert "zone b of west is unreachable" in east.events[-1][1]


def test_xds_clients_leave_an_unreachable_zone(east):
    east.set_unreachable_zones(west=["b"])
    part = east.router.route(CART, Output.XDS).clusters["west"]
    assert {one.address for one in part.endpoints if one.ready} == ZONE_A
    assert (part.published.ready, part.unreachable_zones) == (2, ("b",))


def test_a_new_leader_keeps_an_unreachable_zone_of_a_silent_cluster_turned_off(east):
    east.set_unreachable_zones(west=["b"])
    east.settle()
    east.replace_agent()
    assert east.settle() == []
    assert {one.zone for one in east.probe_source.probeable("west", CART)} == {"a", "b"}
    east.set_unreachable_zones(west=["a"])
    assert proxied(east) == ZONE_B


def test_a_slice_of_version_1_1_records_zones_only_with_its_next_write(east):
    (manifest,) = (deepcopy(m) for m in east.slices() if m["endpoints"][0]["conditions"]["ready"])
    annotations = manifest["metadata"]["annotations"]
    assert annotations["replicator.dev/format"] == "1.2"
    assert annotations.pop("replicator.dev/zones") == '{"a":["10.2.0.1"],"b":["10.2.0.2"]}'
    annotations["replicator.dev/format"] = "1.1"
    east.store.put(manifest)
    assert east.settle() == []
    east.set_unreachable_zones(west=["b"])
    (write,) = east.settle()
    assert "replicator.dev/zones" in write.manifest["metadata"]["annotations"]
