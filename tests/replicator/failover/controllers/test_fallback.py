"""Fallback endpoints: the addresses that kube-proxy uses by itself when the local pods die."""

import json
from copy import deepcopy

import pytest

from clusters.model import ChangeOp, Endpoint, Priority
from clusters.names import source_cluster_of
from clusters.slices.observed import observe
from replicator.failover.controllers.gap_guard import GRACE_SECONDS, guarded
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART, object_of
from tests.support.routing_harness import WEB, RoutingHarness
from tests.support.slice_format_1_0 import in_format_1_0

LOCAL = {"10.1.0.1"}
WEST, NORTH = {"10.2.0.1", "10.2.0.2"}, {"10.3.0.1", "10.3.0.2"}
DRAIN_WEST = "drain", Subject("west"), "drained"


@pytest.fixture
def east():
    region = RoutingHarness(fallback=True)
    region.service()
    region.pods(1)
    return region


def without_local_pods(region):
    """Return the addresses that kube-proxy uses if the pods die and the agent writes nothing."""
    region.settle()
    region.pods(0)
    found = region.proxied()
    region.pods(1)
    return found


def slice_writes(region):
    return [one for one in region.planner.plan(CART) if one.kind == "EndpointSlice"]


def test_kube_proxy_fails_over_and_back_without_a_write(east):
    assert without_local_pods(east) == WEST | NORTH
    assert east.proxied() == LOCAL
    assert east.settle() == []


def test_the_agent_promotes_the_fallback_and_demotes_it_after_the_failback_delay(east):
    east.settle()
    east.pods(0)
    assert east.active_clusters() == {"west", "north"}
    east.pods(1)
    east.settle()
    east.settle(10)
    assert east.proxied() == LOCAL
    assert without_local_pods(east) == WEST | NORTH


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ({"failover": "north,west"}, NORTH),
        ({"failover": "nearest"}, WEST),
        ({"failover": "east"}, set()),
    ],
)
def test_the_fallback_follows_the_failover_order(east, policy, expected):
    east.set_unreachable()
    east.service(**policy)
    assert without_local_pods(east) == expected


def test_the_fallback_has_enough_clusters_for_min_ready(east):
    east.service(failover="north,west", min_ready="3")
    east.pods(3)
    assert without_local_pods(east) == WEST | NORTH


def test_a_weight_limits_the_fallback_to_the_endpoints_that_a_failover_uses(east):
    east.decide(("weight", Subject("west"), 50))
    fallback = without_local_pods(east)
    assert len(fallback & WEST) == 1
    east.pods(0)
    east.settle()
    assert east.proxied() == fallback


def test_drained_and_unreachable_clusters_are_never_a_fallback(east):
    east.decide(DRAIN_WEST)
    assert without_local_pods(east) == NORTH
    east.set_unreachable("north")
    assert without_local_pods(east) == set()


def test_the_fallback_excludes_unreachable_zones_and_unready_endpoints(east):
    east.publish_zones("west", "a", "b")
    east.set_unreachable_zones(west=["b"])
    east.remote["north"] = [
        Endpoint("10.3.0.1", WEB),
        Endpoint("10.3.0.2", WEB, ready=False, serving=False),
        Endpoint("10.3.0.3", WEB, ready=False, terminating=True),
    ]
    assert without_local_pods(east) == {"10.2.0.1", "10.3.0.1"}


@pytest.mark.parametrize("kind", ["setting off", "headless", "backend"])
def test_no_fallback_is_written_if_disabled_or_for_a_headless_or_backend_service(kind):
    east = RoutingHarness(fallback=kind != "setting off")
    if kind == "backend":
        spec = {"selector": {"app": "cart"}, "ports": [{"name": "http", "port": 80}]}
        east.store.put(object_of("Service", "pods", spec=spec))
        east.service({"selector": None}, backend="pods")
        east.pods(1, "pods")
    else:
        east.service({"clusterIP": "None"} if kind == "headless" else {})
        east.pods(1)
    assert east.active_clusters() <= {"east"}
    assert {"west", "north"} <= {source_cluster_of(one) for one in east.slices()}


def test_a_new_agent_without_peers_keeps_the_fallback_and_can_promote_it(east):
    east.remote["north"] = [Endpoint("10.3.0.1", WEB, terminating=True)]
    east.settle()
    published = [one for name in ("north", "west") for one in east.remote[name]]
    recovered = [one for found in east.slices() for one in observe(found).published_endpoints()]
    assert sorted(recovered, key=repr) == sorted(published, key=repr)
    east.replace_agent()
    assert east.settle() == []
    east.pods(0)
    assert east.active_clusters() == {"west", "north"}


def test_a_fallback_slice_has_format_1_2_and_records_its_entries_for_version_1_1(east):
    east.settle()
    for manifest in east.slices():
        annotations = manifest["metadata"]["annotations"]
        assert annotations["replicator.dev/format"] == "1.2"
        recorded = json.loads(annotations["replicator.dev/omitted"])
        assert [e["addresses"] for e in recorded] == [e["addresses"] for e in manifest["endpoints"]]
        assert not any(any(entry["conditions"].values()) for entry in recorded)


def test_converting_to_format_1_0_turns_fallback_endpoints_into_standby_ones(east):
    east.settle()
    entries = [entry for one in east.slices() for entry in in_format_1_0(one)["endpoints"]]
    standby = {"ready": False, "serving": True, "terminating": False}
    assert [entry["conditions"] for entry in entries] == [standby] * 4


def test_an_edited_fallback_entry_is_repaired(east):
    east.settle()
    manifest = deepcopy(east.slices()[0])
    manifest["endpoints"][0]["conditions"] = {"ready": True}
    del manifest["endpoints"][1]
    east.store.put(manifest)
    assert len(east.settle()) == 1
    assert east.proxied() == LOCAL
    assert without_local_pods(east) == WEST | NORTH


def test_a_drain_replaces_the_fallback_without_a_gap_and_stays_pending_meanwhile(east):
    east.service(failover="west,north")
    east.settle()
    east.decide(DRAIN_WEST)
    east.planner.reroute([CART])
    writes = slice_writes(east)
    assert [source_cluster_of(one.manifest) for one in writes] == ["north", "west"]
    assert {one.priority for one in writes} == {Priority.LIVE}
    assert CART in east.planner.rerouting
    east.settle()
    assert CART not in east.planner.rerouting


def test_removing_an_unreachable_fallback_that_is_in_use_has_reroute_priority(east):
    east.publish(north=0)
    east.settle()
    east.pods(1, conditions={"ready": False, "serving": True, "terminating": True})
    east.set_unreachable("west")
    assert [one.priority for one in slice_writes(east)] == [Priority.REROUTE]


def test_the_old_fallback_stays_while_its_replacement_is_rejected(east):
    east.service(failover="west,north")
    east.settle()
    east.decide(DRAIN_WEST)
    gain, loss = slice_writes(east)
    assert guarded(loss, [gain], east.slices(), 0.0) is None
    assert guarded(loss, [gain], east.slices(), GRACE_SECONDS) is loss


def test_an_address_shared_by_the_fallback_and_a_standby_is_listed_only_as_fallback(east):
    east.service(failover="west,north")
    east.remote["north"] = east.remote["west"]
    east.settle()
    listed = {source_cluster_of(one): len(one["endpoints"]) for one in east.slices()}
    assert listed == {"west": 2, "north": 0}
    east.replace_agent()
    east.decide(DRAIN_WEST)
    assert without_local_pods(east) == WEST


def test_one_changed_endpoint_of_a_large_fallback_costs_one_write(east):
    east.publish(west=250)
    east.settle()
    east.remote["west"] = east.remote["west"][1:]
    assert [one.op for one in east.settle()] == [ChangeOp.UPDATE]


@pytest.mark.parametrize(("value", "reasons"), [("false", []), ("no", ["InvalidFallback"])])
def test_a_service_that_opts_out_has_no_fallback_but_still_fails_over(east, value, reasons):
    east.settle()
    east.service(fallback=value)
    assert without_local_pods(east) == set()
    assert east.reasons() == reasons
    east.pods(0)
    assert east.active_clusters() == {"west", "north"}
