"""Annotations and Service fields: the slices and Events that they lead to."""

import pytest

from clusters.model import Endpoint, Port
from clusters.names import LABEL_MANAGED_BY
from replicator.failover.routing.model import Output
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART, object_of, slice_of
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import WEB, RoutingHarness

BOTH = {"west", "north"}
DRAIN_EAST = "drain", Subject("east"), "drained"
EVACUATE_EAST = "evacuate", Subject("east"), "evacuated"


@pytest.fixture
def east():
    return RoutingHarness()


def test_a_service_below_min_ready_fails_over_to_the_nearest_reachable_cluster_and_back(east):
    east.service(min_ready="4", failover="nearest")
    east.set_unreachable()
    east.pods(6)
    assert east.active_clusters() == set()
    east.pods(2)
    assert east.active_clusters() == {"west"}
    east.set_unreachable("west")
    assert east.active_clusters() == {"north"}
    east.set_unreachable()
    assert (east.active_clusters(), east.active_clusters(10)) == (BOTH, {"west"})
    east.pods(6)
    assert (east.active_clusters(), east.active_clusters(9), east.active_clusters(1)) == (
        {"west"},
        {"west"},
        set(),
    )
    because = "because east has fewer ready endpoints than min-ready"
    assert east.events[:2] == [
        ("Failover", f"New connections go to east, west {because}."),
        ("Failover", f"New connections go to east, north {because} and west is unreachable."),
    ]
    assert east.events[-1] == ("Recovered", "New connections go to east.")


@pytest.mark.parametrize(
    ("failover", "first", "north_dark"),
    [
        ("all", BOTH, {"west"}),
        ("north, west", {"north"}, {"west"}),
        ("east,north,*", {"north"}, {"west"}),
        ("*,north", {"west"}, {"west"}),
        ("north", {"north"}, {"north"}),
        ("east", set(), set()),
    ],
)
def test_a_failover_list_orders_clusters_and_is_strict_without_a_star(
    east, failover, first, north_dark
):
    east.service(failover=failover)
    assert east.active_clusters() == first
    east.set_unreachable("north")
    assert east.active_clusters() == north_dark


@pytest.mark.parametrize(
    ("invalid", "reason"),
    [
        *(({"min_ready": text}, "InvalidMinReady") for text in ("0", "50%", "", "-1", "9" * 5000)),
        *(({"failover": t}, "InvalidFailover") for t in ("", "a b", "west,west", "neareset", "A")),
        ({"affinity": "far"}, "UnknownAffinity"),
        ({"minready": "3"}, "UnknownAnnotation"),
        ({"probe": "no"}, "InvalidProbe"),
        ({"failover": "north,moon"}, "UnknownCluster"),
        ({"affinity": "remote"}, "AffinityNeedsBackend"),
        ({"affinity": "none"}, "PolicyHasNoEffect"),
        ({"backend": "pods"}, "InvalidBackend"),
    ],
)
def test_a_bad_annotation_warns_once_and_moves_no_traffic(east, invalid, reason):
    valid = {"min_ready": "2", "failover": "north"}
    east.pods(1)
    east.service(**valid)
    assert east.active_clusters() == {"north"}
    east.service(**valid | invalid)
    assert east.active_clusters() == {"north"}
    assert east.settle(60) == []
    assert east.reasons().count(reason) == 1
    assert [one.reason for one in east.planner.warnings[CART]] == [reason]
    east.service(**valid)
    east.settle()
    assert east.planner.warnings == {}


def test_an_invalid_failover_list_with_no_earlier_valid_one_allows_no_remote_cluster(east):
    east.service(failover="west north")
    assert east.active_clusters() == set()
    assert "Using no remote cluster" in east.events[0][1]


@pytest.mark.parametrize(
    ("spec", "extra", "word"),
    [
        ({"externalTrafficPolicy": "Local"}, {}, "externalTrafficPolicy"),
        ({"publishNotReadyAddresses": True}, {}, "publishNotReadyAddresses"),
        ({"loadBalancerClass": "eks.amazonaws.com/nlb"}, {}, "targets local pods"),
        ({}, {"cloud.google.com/neg": '{"exposed_ports": {"80": {}}}'}, "targets local pods"),
        ({}, {"cloud.google.com/neg-status": '{"network_endpoint_groups":{"80":"a"}}'}, "NEG"),
        ({}, {"alb.ingress.kubernetes.io/target-type": "ip"}, "targets local pods"),
    ],
)
def test_a_service_that_cannot_fail_over_gets_an_event_with_the_reason(east, spec, extra, word):
    east.service(spec, extra)
    east.settle()
    ((_, message),) = east.events
    assert word in message


def test_gke_defaults_and_negs_of_nodes_cause_no_warning(east):
    annotations = {
        "cloud.google.com/neg": '{"ingress":true}',
        "cloud.google.com/neg-status": '{"network_endpoint_groups":{"0":"a"},"zones":["b"]}',
    }
    east.service({}, annotations)
    east.settle()
    assert not east.events


def test_rejected_local_and_remote_addresses_are_each_named_in_an_event(east):
    east.service()
    east.pods(1, network="169.254.0")
    east.others.rejected = lambda _: ["240.0.0.1 of west"]
    east.settle()
    assert "169.254.0.1" in dict(east.events)["AddressesRejected"]
    assert "240.0.0.1" in dict(east.events)["RemoteAddressesRejected"]


@pytest.mark.parametrize("namespace", ["shop", "kube-system"])
def test_a_remote_address_is_dropped_while_a_local_pod_has_it(east, namespace):
    east.service()
    assert east.active_clusters() == BOTH
    assert CART in east.pods(2, "ledger", "10.2.0", namespace).owned
    assert east.active_clusters() == {"north"}
    assert (
        f"10.2.0.1 of west is pod {namespace}/ledger-0" in dict(east.events)["OverlappingAddresses"]
    )
    assert not east.probe_source.probeable("west", CART)
    east.pods(0, "ledger", namespace=namespace)
    east.router.subscribe((touched := []).extend)
    assert (east.active_clusters(), set(touched)) == (BOTH, {CART})


@pytest.mark.parametrize("manager", [None, "endpointslicemirroring-controller.k8s.io"])
def test_a_teams_own_slice_takes_no_remote_address_from_another_namespace(east, manager):
    east.service()
    assert east.active_clusters() == BOTH
    pod = {"kind": "Pod", "name": "cart-0"}
    listed = [{"addresses": [f"10.2.0.{n}"], "targetRef": pod} for n in (1, 2)]
    manifest = slice_of("forged", *listed, service="forged")
    manifest["metadata"]["namespace"] = "other"
    manifest["metadata"]["labels"] |= {LABEL_MANAGED_BY: manager} if manager else {}
    east.store.put(manifest)
    assert (east.active_clusters(), east.events) == (BOTH, [])


@pytest.mark.parametrize("left", [0, 1])
def test_slices_left_by_a_removed_selector_emit_an_event_and_do_not_prevent_failover(east, left):
    east.pods(left)
    east.service({"selector": None})
    assert east.active_clusters() == BOTH
    assert east.reasons() == ["LeftoverEndpoints"] * left


def test_only_an_evacuation_moves_the_local_clients_of_a_backend(east):
    east.service({"selector": None}, backend="pods")
    east.settle()
    assert east.reasons() == ["BackendNotFound"]
    east.store.put(object_of("Service", "pods", spec={"selector": {"app": "cart"}}))
    assert CART in east.pods(2, "pods").local
    assert len(east.catalog.local(CART).endpoints) == 2, "they are exported under the global name"
    east.settle()
    east.decide(DRAIN_EAST)
    assert east.active_clusters(10) == {"east"}
    assert east.router.route(CART, Output.XDS).active == ("east",)
    east.decide(DRAIN_EAST, EVACUATE_EAST)
    assert [".east-" in change.name for change in east.settle()] == [False, False, True]
    assert east.active_clusters() == set(east.router.route(CART, Output.XDS).active) == BOTH
    east.set_unreachable("west", "north")
    assert east.active_clusters() == {"east"}
    east.service({"selector": None}, backend="Pods!")
    assert east.active_clusters() == {"east"}
    assert "InvalidBackend" in east.reasons()


def test_remote_affinity_uses_local_pods_last(east):
    east.service({"selector": None}, backend="pods", affinity="remote")
    east.pods(1, "pods")
    assert east.active_clusters() == BOTH
    east.publish(west=0, north=0)
    assert east.active_clusters() == {"east"}


def test_an_import_follows_its_own_annotations_and_an_evacuation(east):
    east.service(**{"global": "false"})
    east.store.put(object_of("ServiceExport", "cart"))
    east.pods(1)
    east.exports = {"west": export(1), "north": export(2)}
    assert east.active_clusters() == {"east", *BOTH}
    east.annotate_import(affinity="local", failover="north,*")
    east.settle()
    assert east.active_clusters(10) == {"east"}
    east.decide(DRAIN_EAST, EVACUATE_EAST)
    assert east.active_clusters() == {"north"}
    assert east.events[-1] == ("Failover", "New connections go to north because east is drained.")


def test_an_import_gets_an_event_when_it_loses_its_endpoints_but_not_when_it_is_removed(east):
    east.exports = {"west": export(1)}
    assert east.active_clusters() == {"west"}
    east.publish(west=0)
    assert (east.active_clusters(), east.reasons()) == (set(), ["NoEndpoints"])
    east.publish(west=2)
    east.settle(60)
    east.exports = {}
    east.settle(60)
    east.settle(10)
    assert east.catalog.owned(CART) == ()
    assert east.reasons() == ["NoEndpoints", "Recovered"]


def test_a_headless_import_ignores_affinity_and_emits_an_event(east):
    east.exports = {name: export(1, type="Headless") for name in BOTH}
    east.settle()
    east.annotate_import(affinity="local", failover="nearest")
    east.set_unreachable()
    assert east.active_clusters() == east.active_clusters(10) == BOTH
    assert east.reasons() == ["PolicyHasNoEffect"]


@pytest.mark.parametrize(("families", "on"), [(["IPv4"], set()), (["IPv4", "IPv6"], {"west"})])
def test_each_ip_family_of_a_service_fails_over_separately(east, families, on):
    east.service({"ipFamilies": families})
    east.pods(1)
    east.remote["west"].append(Endpoint("fd00::1", WEB))
    assert east.active_clusters() == on
    assert {one.family for one in east.probe_source.probeable("west", CART)} == set(families)
    assert east.router.route(CART, Output.GLOBAL).clusters["west"].endpoints.ready == len(on)


def test_a_port_without_local_endpoints_fails_over_alone(east):
    east.service({"ports": [{"name": "http", "port": 80}, {"name": "grpc", "port": 90}]})
    east.pods(1)
    east.remote["west"].append(Endpoint("10.2.1.1", (Port("grpc", 90),)))
    routed = east.router.route(CART, Output.GLOBAL).clusters["west"].endpoints
    assert [one.address for one in routed if one.ready] == ["10.2.1.1"]


def test_the_owner_and_the_importer_can_each_opt_out_of_probes(east):
    assert not east.probe_source.probeable("west", CART), "it is not imported"
    east.service(probe="false")
    assert not east.probe_source.probeable("west", CART)
    east.exports["north"] = east.catalog.local(CART).export
    east.service()
    assert [len(east.probe_source.probeable(name, CART)) for name in ("west", "north")] == [2, 0]


def test_failover_nearest_uses_peer_link_latency_until_probes_have_measured_it(east):
    east.service(failover="nearest")
    assert east.active_clusters() == BOTH
    east.router.subscribe((touched := []).extend)
    east.router.set_link_bands({"west": 3, "north": 1})
    assert touched == [CART]
    assert (east.active_clusters(), east.active_clusters(10)) == (BOTH, {"north"})
    east.set_unreachable()
    assert (east.active_clusters(), east.active_clusters(10)) == (BOTH, {"west"})


def test_reading_a_route_does_not_suppress_its_failback_notification(east):
    east.service()
    east.settle()
    east.pods(1)
    assert east.active_clusters() == BOTH
    east.clock.advance(10)
    assert east.router.route(CART, Output.GLOBAL).active == ("east",)
    east.router.subscribe((touched := []).extend)
    east.planner.review()
    assert touched == [CART]


def test_an_import_whose_traffic_policy_excludes_remote_endpoints_gets_an_event(east):
    east.exports = {"west": export(1, internalTrafficPolicy="Local")}
    east.settle()
    assert east.reasons() == ["RemoteEndpointsExcluded"]


def test_an_endpoint_shared_by_an_active_and_a_standby_cluster_is_written_once_as_ready(east):
    def conditions():
        east.settle()
        entries = (one for manifest in east.slices() for one in manifest["endpoints"])
        return [one["conditions"]["ready"] for one in entries if one["addresses"] == ["10.9.0.1"]]

    for name in BOTH:
        east.remote[name].append(Endpoint("10.9.0.1", WEB))
    east.service(failover="west,north")
    assert conditions() == [True]
    east.set_unreachable("west")
    assert conditions() == [True]
    east.replace_agent()
    assert east.settle() == []
    east.remote["west"] = [Endpoint("10.9.0.1", (Port("http", 9090),))]
    assert sorted(conditions()) == [False, True], "another port is another endpoint"


def test_a_backend_whose_port_names_differ_is_reported(east):
    east.service({"selector": None, "ports": [{"name": "web", "port": 80}]}, backend="pods")
    east.publish(west=0, north=0)
    east.pods(1, "pods")
    assert east.active_clusters() == set()
    assert "http of backend pods" in dict(east.events)["PortsLeftOut"]


@pytest.mark.parametrize("place", ["Service", "ServiceExport", "exportedAnnotations"])
def test_an_import_takes_its_list_from_the_service_or_service_export(east, place):
    policy = {"replicator.dev/failover": "west"}
    east.exports = {name: export(1) for name in BOTH}
    east.service(extra=policy if place == "Service" else None, **{"global": "false"})
    metadata = {"annotations": policy if place == "ServiceExport" else {}}
    east.store.put(object_of("ServiceExport", "cart", metadata=metadata, spec={place: policy}))
    east.settle()
    assert east.active_clusters() == {"west"}
    assert east.reasons() == []


def served(east, output):
    parts = east.router.route(CART, output).clusters.values()
    return {one.address for part in parts for one in part.endpoints if one.ready}


@pytest.mark.parametrize("output", [Output.XDS, Output.DISCOVERY])
def test_xds_and_discovery_clients_do_not_fail_over_by_ip_family(east, output):
    east.publish(west=1, north=1)
    east.remote["west"].append(Endpoint("fd00::1", WEB))
    east.set_unreachable("west")
    assert served(east, output) == {"10.3.0.1"}
    east.set_unreachable()
    east.decide(("drain", Subject("west"), "drained"))
    assert served(east, output) == {"10.3.0.1"}
    east.decide()
    east.service({"ipFamilies": ["IPv4"]})
    assert served(east, output) == {"10.2.0.1", "10.3.0.1"}
    east.service({"ipFamilies": ["IPv4", "IPv6"]}, min_ready="2", failover="west,north")
    east.clock.advance(10)
    assert served(east, output) == {"10.2.0.1", "fd00::1", "10.3.0.1"}, "a pod counts once"


def test_a_drained_unreachable_cluster_is_explained_as_drained_unless_it_is_the_last_resort(east):
    east.service()
    east.decide(("drain", Subject("west"), "drained"))
    east.set_unreachable("west")
    assert east.router.route(CART, Output.GLOBAL).summary.causes["west"] == "drained"
    east.publish(north=0)
    assert east.router.route(CART, Output.GLOBAL).summary.causes["west"] == "unreachable"
