"""The ``targetRef`` of local endpoints, and the ``targetPort`` of derived Services."""

from copy import deepcopy

import pytest

from clusters.model import Endpoint, Port
from clusters.names import source_cluster_of
from tests.clusters.makers import CART, entry, object_of, slice_of
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import NETWORKS, RoutingHarness

POD = {"kind": "Pod", "namespace": "shop", "name": "cart-0", "uid": "first"}


def run_pod(east, reference):
    pod = entry("10.1.0.1") | {"targetRef": reference}
    east.store.put(slice_of("pods-abc", pod, service="pods"))


def references(east, cluster):
    east.settle()
    slices = (one for one in east.slices() if source_cluster_of(one) == cluster)
    return [item.get("targetRef") for one in slices for item in one["endpoints"]]


@pytest.mark.parametrize("affinity", ["local", "remote"])
@pytest.mark.parametrize(
    "change", [{"uid": "second"}, {"kind": "Machine", "apiVersion": "example.com/v1"}]
)
def test_a_local_endpoint_follows_its_target_ref_in_a_global_service_and_an_import(
    affinity, change
):
    east = RoutingHarness()
    east.service({"selector": None}, backend="pods", affinity=affinity)
    east.store.put(object_of("ServiceExport", "cart"))
    for reference in (POD, POD | change):
        run_pod(east, reference)
        assert references(east, "east") == [reference, reference]
    east.replace_agent()
    assert east.settle() == []


def test_a_target_ref_on_a_remote_endpoint_is_removed_even_while_its_cluster_is_unknown():
    east = RoutingHarness()
    east.service()
    east.settle()
    east.replace_agent()
    for manifest in deepcopy(east.slices()):
        manifest["endpoints"][0]["targetRef"] = POD
        east.store.put(manifest)
    assert references(east, "west") == [None, None]


def offer(east, cluster, targets):
    """Export the ports 80, 81 and so on, with one pod that listens on ``targets``."""
    ports = [{"name": name, "port": number} for number, name in enumerate(targets, 80)]
    east.exports[cluster] = export(ports=ports)
    listening = tuple(sorted(Port(*item) for item in targets.items()))
    east.remote[cluster] = [Endpoint(f"10.{NETWORKS[cluster]}.0.1", listening)]


def target_ports(east):
    east.settle()
    (service,) = (one for one in east.catalog.owned(CART) if one["kind"] == "Service")
    return {port["port"]: port["targetPort"] for port in service["spec"]["ports"]}


@pytest.mark.parametrize(
    ("name", "target"),
    [("a" * 15, "a" * 15), ("a" * 16, "port-80"), ("80", "port-80"), ("a--b", "port-80")],
)
def test_a_target_port_is_a_valid_name_while_the_endpoints_disagree(name, target):
    east = RoutingHarness()
    offer(east, "west", {name: 8080, "metrics": 9090})
    assert target_ports(east) == {80: 8080, 81: 9090}
    offer(east, "north", {name: 8081, "metrics": 9090})
    assert target_ports(east) == {80: target, 81: 9090}
    east.set_unreachable("west")
    assert target_ports(east) == {80: target, 81: 9090}
    east.publish(west=0)
    assert target_ports(east) == {80: 8081, 81: 9090}


def test_a_single_port_keeps_its_number_until_only_other_numbers_are_listed():
    east = RoutingHarness()
    offer(east, "west", {"": 8080})
    assert target_ports(east) == {80: 8080}
    offer(east, "north", {"": 30080})
    assert target_ports(east) == {80: 8080}
    east.publish(west=0)
    assert target_ports(east) == {80: 30080}
    east.publish(north=0)
    assert target_ports(east) == {80: 30080}


def test_a_target_port_follows_the_endpoints_while_another_exporter_is_unknown():
    east = RoutingHarness()
    for cluster in ("west", "north"):
        offer(east, cluster, {"http": 8080, "metrics": 9090})
    east.settle()
    east.replace_agent()
    assert target_ports(east) == {80: 8080, 81: 9090}
    offer(east, "north", {"http": 8081, "metrics": 9090})
    assert target_ports(east) == {80: "http", 81: 9090}


def test_a_failover_does_not_wait_for_a_change_of_the_target_port():
    east = RoutingHarness()
    for cluster in ("west", "north"):
        offer(east, cluster, {"http": 8080, "metrics": 9090})
    east.settle()
    offer(east, "north", {"http": 8081, "metrics": 9090})
    east.set_unreachable("west")
    kinds = [one.kind for one in east.planner.plan(CART) if one.kind != "Event"]
    assert kinds == ["EndpointSlice"] * 3 + ["Service"]
