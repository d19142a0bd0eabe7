"""Predictions name the clients that would not follow a route, and the cause."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from clusters.names import derived_name
from replicator.failover.routing.model import Cause, DataPath
from replicator.formats.impact import WhatIf
from replicator.gossip.origins.decisions import Subject
from replicator.reports.views import probed_ports
from replicator.reports.views.drains import DrainViews
from tests.clusters.makers import CART, entry, object_of, slice_of
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import RoutingHarness, unreachable_in


@pytest.fixture
def east():
    region = RoutingHarness()
    region.blocked, region.waiting, region.shadow = None, {}, None
    return region


def predicted_rows(east, cluster, scenario):
    east.settle(31)
    inventory = east.planner.inventory
    inventory.target = SimpleNamespace(unmanaged=east.catalog.unmanaged.of)
    writer = SimpleNamespace(waiting=east.waiting, blocked=lambda _: east.blocked)
    imports = SimpleNamespace(
        router=east.router, inventory=inventory, writer=writer, shadow=east.shadow
    )
    imports.companions = None
    decisions = SimpleNamespace(check_known=str, check_service=str, services_of=lambda _: {CART})
    rows = DrainViews(imports, decisions).impact(WhatIf(cluster, scenario), "")["items"]
    inventory.target = east.catalog
    return rows


def predict(east, cluster, scenario):
    rows = predicted_rows(east, cluster, scenario)
    return [": ".join(filter(None, (row["effect"], row.get("cause")))) for row in rows]


def with_backend(east, annotations=None):
    east.service({"selector": None}, annotations, backend="cart-local")
    east.store.put(object_of("Service", "cart-local", spec={"selector": {"app": "cart"}}))
    east.pods(1, service="cart-local")


def attach(east, address, service="cart", **labels):
    manifest = slice_of("theirs", entry(address), service=service)
    manifest["metadata"]["labels"] |= labels
    east.store.put(manifest)
    return manifest


IP_TARGETS = {"alb.ingress.kubernetes.io/target-type": "ip"}
IMPORTED = {"multicluster.kubernetes.io/source-cluster": "elsewhere"}


def test_slices_left_by_a_removed_selector_block_an_evacuation(east):
    with_backend(east)
    assert predict(east, "east", "evacuate") == ["moved"]
    east.pods(1)
    (row,) = predict(east, "east", "evacuate")
    assert row.startswith("immovable: Kubernetes stopped updating EndpointSlice/shop/cart-abc")
    assert predict(east, "east", "drain") == [], "a plain drain does not concern local clients"


@pytest.mark.parametrize("affinity", ["local", "remote"])
def test_an_evacuation_leaves_the_clients_of_a_load_balancer_on_its_pod_targets(east, affinity):
    with_backend(east, IP_TARGETS | {"replicator.dev/affinity": affinity})
    row = predicted_rows(east, "east", "evacuate")[-1]
    assert (row["output"], row["effect"]) == ("load-balancer", "immovable")
    assert (row["after"], row["ready"]) == (["east"], 1)
    assert "instance targets" in row["cause"]
    assert predict(east, "east", "drain") == []


def test_the_warning_about_pod_targets_says_that_they_stay_in_an_evacuation(east):
    with_backend(east, IP_TARGETS)
    east.settle()
    assert any("keeps using them" in message for _, message in east.events)


def test_a_leftover_endpoints_object_blocks_an_evacuation(east):
    with_backend(east)
    subsets = [{"addresses": [{"ip": "10.1.0.1"}], "ports": [{"name": "http", "port": 8080}]}]
    east.store.put(object_of("Endpoints", "cart", subsets=subsets))
    assert predict(east, "east", "evacuate")[0].startswith("immovable")


@pytest.mark.parametrize("backend", [True, False])
def test_slices_of_another_controller_keep_local_clients(east, backend):
    east.service({"selector": None})
    if backend:
        with_backend(east)
    attach(east, "10.1.0.1")
    (row,) = predict(east, "east", "evacuate")
    assert row.startswith("immovable: This Service has no selector and another controller")


@pytest.mark.parametrize("scenario", ["drain", "outage"])
@pytest.mark.parametrize("labels", [{}, IMPORTED], ids=["manual", "imported"])
def test_an_unmanaged_slice_with_a_remote_pod_keeps_clients_on_its_cluster(east, scenario, labels):
    east.service(affinity="none")
    theirs = attach(east, "10.2.0.1", **labels)
    assert predict(east, "west", scenario) == [
        "immovable: EndpointSlices that Replicator does not manage list its pods: theirs"
    ]
    assert predict(east, "north", scenario) == ["moved"]
    east.delete(theirs)
    assert predict(east, "west", scenario) == ["moved"]


def test_an_unmanaged_slice_of_a_derived_service_keeps_the_clients_of_the_import(east):
    east.exports = {"west": export(1), "north": export(2)}
    attach(east, "10.2.0.1", derived_name(CART), **IMPORTED)
    assert predict(east, "west", "drain")[0].startswith("immovable")


def test_a_failing_write_matters_only_while_the_slices_use_the_cluster(east):
    east.service(affinity="none")
    east.blocked = "denied by policy"
    assert predict(east, "west", "drain") == [
        "immovable: the EndpointSlices cannot be written: denied by policy"
    ]
    east.decide(("drain", Subject("west"), "drained"))
    assert predict(east, "west", "drain") == []


def test_shadow_mode_predicts_that_a_drain_moves_no_traffic(east):
    east.service(affinity="none")
    east.shadow = SimpleNamespace(writes=lambda _: False)
    east.decide(("drain", Subject("west"), "drained"))
    assert predict(east, "west", "drain")[0].startswith("immovable: the agent is in shadow mode")


def test_an_import_without_a_namespace_has_no_clients(east):
    east.exports = {"west": export()}
    assert predict(east, "west", "drain") == ["stranded"]
    east.waiting[CART] = "no_namespace"
    assert predict(east, "west", "drain") == []


def test_a_headless_import_without_members_follows_a_drain_and_an_outage(east):
    east.exports = {name: export(type="Headless") for name in ("west", "north")}
    assert predict(east, "west", "drain") == ["moved"]
    assert predict(east, "west", "outage") == ["moved"]


@pytest.mark.parametrize(
    ("percent", "north", "expected"),
    [
        (50, 2, ["moved"]),
        (0, 2, ["moved"]),
        (75, 2, ["rounded"]),
        (50, 0, ["stranded"]),
        (0, 0, ["stranded"]),
        (100, 2, []),
    ],
)
def test_a_weight_reports_whether_it_moves_traffic(east, percent, north, expected):
    east.service(affinity="none")
    east.publish(north=north)
    east.decide(("weight", Subject("west"), percent))
    assert predict(east, "west", "weight") == expected


@pytest.mark.parametrize(
    ("cause", "is_probed", "failing"),
    [
        (Cause.NO_ANSWER, True, ["north"]),
        (Cause.NO_ANSWER, False, None),
        (Cause.NO_TARGETS, False, None),
    ],
)
def test_a_prediction_names_a_destination_that_never_accepted_a_probe(
    east, monkeypatch, cause, is_probed, failing
):
    monkeypatch.setattr(probed_ports._ProbedPorts, "is_probed", lambda *_: is_probed)
    east.service(affinity="none")
    east.router.set_paths({"north": DataPath(cause=cause)})
    [row] = predicted_rows(east, "west", "outage")
    assert row.get("failing_probes") == failing


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [("c", ("moved", 2, None)), ("a", ("moved", 1, ["north"])), ("ab", ("lost", 0, ["north"]))],
)
def test_a_prediction_does_not_count_on_dead_nodes(east, nodes, expected):
    east.publish_nodes("north", "a", "b")
    east.service(affinity="none")
    east.router.set_paths({"north": unreachable_in(nodes=nodes)})
    [row] = predicted_rows(east, "west", "outage")
    assert (row["effect"], row["ready"], row.get("failing_probes")) == expected


@pytest.mark.parametrize(("north", "expected"), [(0, ["stranded"]), (2, [])])
def test_a_drain_strands_clients_on_terminating_pods_if_none_is_ready(east, north, expected):
    east.service()
    east.publish(west=1, north=north)
    [pod] = east.remote["west"]
    east.remote["west"] = [replace(pod, ready=False, serving=True, terminating=True)]
    assert predict(east, "west", "drain") == expected
