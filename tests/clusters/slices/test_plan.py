"""Planning the agent's slices (rules M1-M4, M7-M9)."""

import copy
import json
from collections.abc import Callable

import pytest

from clusters.model import ChangeOp, Endpoint, Manifest, Port, ServiceKey
from clusters.names import SliceOwner
from clusters.slices.plan import Plan, Refused, full_plan
from tests.clusters.makers import CART
from tests.clusters.slices.slice_store import HTTP, SliceStore, endpoint, no, yes


@pytest.mark.covers("EC24")
def test_a_new_slice_has_its_labels_ports_and_explicit_conditions() -> None:
    (change,) = SliceStore().plan(
        {"mesa": [endpoint(0, ready=False, serving=True, terminating=True)]}
    )
    assert change.op is ChangeOp.CREATE
    manifest = change.manifest
    assert manifest["metadata"]["labels"] == {
        "endpointslice.kubernetes.io/managed-by": "crdt-replicator",
        "kubernetes.io/service-name": "derived-bsqa4s8pq5",
        "multicluster.kubernetes.io/service-name": "cart",
        "multicluster.kubernetes.io/source-cluster": "mesa",
    }
    assert change.namespace == "shop"
    assert manifest["addressType"] == "IPv4"
    assert manifest["ports"] == [{"name": "http", "port": 8080, "protocol": "TCP"}]
    assert manifest["endpoints"] == [
        {
            "addresses": ["10.21.0.1"],
            "conditions": {"ready": False, "serving": True, "terminating": True},
        }
    ]
    assert "ownerReferences" not in manifest["metadata"]


@pytest.mark.covers("EC28")
def test_source_clusters_families_and_port_sets_are_never_mixed() -> None:
    server = SliceStore()
    remote = {
        "mesa": [
            endpoint(0),
            endpoint(0, ports=(Port("http", 9090),)),
            endpoint(1, ports=None),
            Endpoint("fd00:db8::1", HTTP),
        ],
        "tundra": [endpoint(0)],
    }
    assert server.sync(remote) == ["create"] * 5
    assert server.sync(remote) == []
    null = [item for item in server.objects.values() if item["ports"] is None]
    assert len(null) == 1


@pytest.mark.covers("M2")
def test_slice_names_are_stable_bounded_and_unique_per_key() -> None:
    long = ServiceKey("n" * 63, "s" * 62 + "." + "t" * 190)
    names = set()
    for key in (CART, ServiceKey("shop", "till"), ServiceKey("pos", "cart"), long):
        for cluster in ("mesa", "m" * 63):
            server = SliceStore(key=key)
            server.sync({cluster: [endpoint(0), endpoint(0, ports=None)]})
            names |= set(server.objects)
    assert len(names) == 16
    (change,) = SliceStore().plan({"mesa": [endpoint(0)]})
    assert change.name == "crdt-replicator.cart.mesa-g1f32k79341umtnb"


@pytest.mark.covers("EC68")
def test_converged_slices_need_no_further_writes() -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(number, hostname="db-0") for number in range(5)]}
    server.sync(remote)
    assert [server.sync(remote) for _ in range(100)] == [[]] * 100


@pytest.mark.covers("EC68")
@pytest.mark.parametrize(
    "edit",
    [
        lambda item: item["ports"][0].pop("protocol"),
        lambda item: item["ports"][0].update(future=1),
        lambda item: item["endpoints"].reverse(),
        lambda item: item["endpoints"][0]["conditions"].pop("terminating"),
        lambda item: item["endpoints"][0].update(hostname=None, zone=None, nodeName=None),
        lambda item: item["endpoints"][0].update(hostname=""),
        lambda item: item["metadata"].update(generation=7, managedFields=[{}], resourceVersion="9"),
        lambda item: item["metadata"]["labels"].update(team="blue"),
        lambda item: item["metadata"]["annotations"].update(note="x"),
        lambda item: item.update(futureTop=1),
    ],
)
def test_server_defaults_and_foreign_metadata_cause_no_writes(
    edit: Callable[[Manifest], object],
) -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(0), endpoint(1)]}
    server.sync(remote)
    edit(server.only())
    assert server.sync(remote) == []


def test_a_slice_whose_null_ports_read_back_as_an_empty_list_is_not_rewritten() -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(0, ports=None)]}
    server.sync(remote)
    server.only()["ports"] = []
    assert server.sync(remote) == []


@pytest.mark.covers("EC76")
@pytest.mark.parametrize(
    "edit",
    [
        lambda item: item["ports"][0].update(port=1),
        lambda item: item["ports"][0].update(port="x"),
        lambda item: item.update(ports="x"),
        lambda item: item.update(endpoints="x"),
        lambda item: item.update(endpoints=None),
        lambda item: item["endpoints"].pop(),
        lambda item: item["endpoints"].append(item["endpoints"][0]),
        lambda item: item["endpoints"].append("x"),
        lambda item: item["endpoints"].append({"addresses": []}),
        lambda item: item["endpoints"].append({"addresses": ["10.99.0.1"]}),
        lambda item: item["endpoints"].append({"addresses": [5]}),
        lambda item: item["endpoints"][0].update(addresses=["evil"]),
        lambda item: item["endpoints"][0].update(nodeName="n-1"),
        lambda item: item["endpoints"][0].update(zone="zone-a"),
        lambda item: item["endpoints"][0].update(hostname="db-0"),
        lambda item: item["endpoints"][0].update(hostname=5),
        lambda item: item["endpoints"][0].update(conditions="x"),
        lambda item: item["endpoints"][0]["conditions"].update(ready=False),
        lambda item: item["metadata"].pop("labels"),
        lambda item: item["metadata"]["labels"].pop("endpointslice.kubernetes.io/managed-by"),
        lambda item: item["metadata"]["labels"].update(
            {"multicluster.kubernetes.io/source-cluster": "tundra"}
        ),
        lambda item: item["metadata"].pop("annotations"),
        lambda item: item["metadata"]["annotations"].update({"replicator.dev/slice-key": "[1]"}),
        lambda item: item["metadata"]["annotations"].update({"replicator.dev/slice-key": "["}),
        lambda item: item["metadata"]["annotations"].update({"replicator.dev/origin-pods": "{"}),
        lambda item: item["metadata"]["annotations"].update({"replicator.dev/origin-pods": "[]"}),
        lambda item: item["metadata"].update(labels=None, annotations=7),
    ],
)
def test_an_external_edit_of_a_slice_is_reverted_by_one_update(
    edit: Callable[[Manifest], object],
) -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(0, pod="cart-0"), endpoint(1)]}
    server.sync(remote)
    before = copy.deepcopy(server.only())
    edit(server.only())
    assert server.sync(remote) == ["update"]
    after = server.only()
    for manifest in (before, after):
        manifest["endpoints"].sort(key=str)
        del manifest["metadata"]["resourceVersion"]
    assert after == before


def test_an_update_keeps_foreign_labels_annotations_and_owners() -> None:
    server = SliceStore()
    server.sync({"mesa": [endpoint(0)]})
    found = server.only()
    found["metadata"]["labels"]["team"] = "blue"
    found["metadata"]["annotations"]["note"] = "x"
    found["metadata"]["ownerReferences"] = [{"name": "x"}]
    found["metadata"]["managedFields"] = [{}]
    (change,) = server.plan({"mesa": [endpoint(0, ready=False)]})
    metadata = change.manifest["metadata"]
    assert change.op is ChangeOp.UPDATE
    assert metadata["labels"]["team"] == "blue"
    assert metadata["annotations"]["note"] == "x"
    assert metadata["ownerReferences"] == [{"name": "x"}]
    assert all(metadata[name] == found["metadata"][name] for name in ("uid", "resourceVersion"))
    assert "managedFields" not in metadata


@pytest.mark.covers("EC34")
def test_one_changed_endpoint_in_thirteen_slices_costs_one_write() -> None:
    server = SliceStore()
    many_endpoints = [endpoint(number) for number in range(1237)]
    assert server.sync({"mesa": many_endpoints}) == ["create"] * 13
    assert sorted(len(item["endpoints"]) for item in server.objects.values()) == [37] + [100] * 12
    many_endpoints[500] = endpoint(500, ready=False)
    assert server.sync({"mesa": many_endpoints}) == ["update"]
    many_endpoints[600] = endpoint(5000)
    assert server.sync({"mesa": many_endpoints}) == ["update"]
    assert server.sync({"mesa": many_endpoints[:-1]}) == ["update"]
    assert server.sync({"mesa": many_endpoints}) == ["update"]
    assert server.sync({"mesa": many_endpoints}) == []


@pytest.mark.slow
@pytest.mark.covers("EC34")
def test_a_rolling_restart_never_repacks_unrelated_slices() -> None:
    server = SliceStore()
    many_endpoints = {number: endpoint(number) for number in range(1237)}
    server.sync({"mesa": list(many_endpoints.values())})
    fresh = 2000
    for step in range(50):
        outgoing = sorted(many_endpoints)[:25]
        homes = {
            name
            for name, item in server.objects.items()
            if _holds(item, [many_endpoints[n] for n in outgoing])
        }
        for number in outgoing:
            del many_endpoints[number]
            many_endpoints[fresh] = endpoint(fresh)
            fresh += 1
        changes = server.plan({"mesa": list(many_endpoints.values())})
        assert {change.name for change in changes} == homes, step
        for change in changes:
            server.apply(change)
        assert len(server.objects) == 13


def _holds(manifest: Manifest, endpoints: list[Endpoint]) -> bool:
    held = {item for entry in manifest["endpoints"] for item in entry["addresses"]}
    return not held.isdisjoint(item.address for item in endpoints)


def test_new_endpoints_fill_existing_slices_and_empty_slices_are_deleted() -> None:
    server = SliceStore(limit=2)
    four = [endpoint(number) for number in range(4)]
    assert server.sync({"mesa": four}) == ["create", "create"]
    assert server.sync({"mesa": [four[0], *four[2:]]}) == ["update"]
    assert server.sync({"mesa": [four[0], *four[2:], endpoint(9)]}) == ["update"]
    assert server.sync({"mesa": [four[0], endpoint(9)]}) == ["delete"]
    assert server.sync({"mesa": [four[0], endpoint(9), endpoint(10)]}) == ["create"]
    assert server.sync({}) == ["delete", "delete"]


@pytest.mark.covers("EC68")
def test_a_cluster_without_endpoints_gets_no_slice() -> None:
    assert SliceStore().plan({"mesa": []}) == []


def test_lowering_the_slice_size_limit_moves_only_the_endpoints_that_do_not_fit() -> None:
    server = SliceStore(limit=4)
    six = [endpoint(number) for number in range(6)]
    server.sync({"mesa": six})
    server.limit = 3
    assert sorted(server.sync({"mesa": six})) == ["update", "update"]
    assert [len(item["endpoints"]) for item in server.objects.values()] == [3, 3]


@pytest.mark.covers("EC78")
def test_node_and_zone_are_omitted_and_the_pod_goes_to_an_annotation() -> None:
    remote = {"mesa": [endpoint(0, node="n-1", zone="zone-a", pod="cart-0")]}
    (change,) = SliceStore().plan(remote)
    assert set(change.manifest["endpoints"][0]) == {"addresses", "conditions"}
    annotations = change.manifest["metadata"]["annotations"]
    assert json.loads(annotations["replicator.dev/origin-pods"]) == {"10.21.0.1": "cart-0"}


def test_an_oversized_pod_name_annotation_is_omitted() -> None:
    server = SliceStore(limit=1000)
    remote = {"mesa": [endpoint(number, pod=f"{number}-" + "p" * 200) for number in range(1000)]}
    assert server.sync(remote) == ["create"]
    assert "replicator.dev/origin-pods" not in server.only()["metadata"]["annotations"]
    assert server.sync(remote) == []


@pytest.mark.covers("EC32")
def test_addresses_under_one_host_name_stay_one_endpoint() -> None:
    server = SliceStore()
    remote = {
        "mesa": [
            endpoint(1, hostname="db-0"),
            endpoint(2),
            endpoint(3, hostname="db-2"),
            endpoint(4, hostname="db-2"),
            endpoint(5, hostname="db-2", ready=False),
        ],
        "tundra": [endpoint(1, hostname="db-0")],
    }
    assert server.sync(remote) == ["create", "create"]
    (mesa,) = [item for item in server.objects.values() if "mesa" in item["metadata"]["name"]]
    found = {tuple(item["addresses"]): item.get("hostname") for item in mesa["endpoints"]}
    assert found == {
        ("10.21.0.2",): "db-0",
        ("10.21.0.3",): None,
        ("10.21.0.4", "10.21.0.5"): "db-2",
        ("10.21.0.6",): "db-2",
    }
    assert server.sync(remote) == []
    many = {"mesa": [endpoint(number, hostname="db-0") for number in range(230)]}
    server = SliceStore()
    server.sync(many)
    assert sorted(len(item["addresses"]) for item in server.only()["endpoints"]) == [30, 100, 100]
    assert server.sync(many) == []


@pytest.mark.covers("M7")
@pytest.mark.parametrize("hostname", ["Db-0", "db_0", "a.b", "-x", "x" * 64, "ä"])
def test_an_invalid_hostname_is_omitted(hostname: str) -> None:
    server = SliceStore()
    assert server.sync({"mesa": [endpoint(0, hostname=hostname)]}) == ["create"]
    assert "hostname" not in server.only()["endpoints"][0]


@pytest.mark.covers("M7")
@pytest.mark.parametrize(
    ("ports", "reason"),
    [
        (tuple(Port(f"p{number}", number) for number in range(1, 102)), "too_many_ports"),
        ((), "no_ports"),
        ((Port("", 53, "TCP"), Port("", 53, "UDP")), "duplicate_port_name"),
        ((Port("Not_A_Label", 80),), "bad_port_name"),
        ((Port("a", 0),), "bad_port"),
        ((Port("a", 65536),), "bad_port"),
        ((Port("a", 80, "QUIC"),), "bad_protocol"),
        ((Port("a", 80, "TCP", "two words"),), "bad_app_protocol"),
        ((Port("a", 80, "TCP", "UPPER/h2c"),), "bad_app_protocol"),
        ((Port("a", 80, "TCP", "/h2c"),), "bad_app_protocol"),
    ],
)
def test_invalid_ports_are_reported_and_other_endpoints_are_written(
    ports: tuple[Port, ...], reason: str
) -> None:
    remote = {"mesa": [endpoint(0, ports=ports), endpoint(1, ports=ports), endpoint(0)]}
    found = full_plan(CART, remote, [], deletable=yes)
    assert found.refused == (Refused(reason, "mesa", 2),)
    assert [change.op for change in found.changes] == [ChangeOp.CREATE]


def test_application_protocols_that_are_qualified_names_are_written() -> None:
    remote = {"mesa": [endpoint(0, ports=(Port("a", None, "TCP", "kubernetes.io/h2c"),))]}
    (change,) = SliceStore().plan(remote)
    assert change.manifest["ports"] == [
        {"name": "a", "protocol": "TCP", "appProtocol": "kubernetes.io/h2c"}
    ]


@pytest.mark.covers("M7")
@pytest.mark.parametrize(
    ("key", "cluster", "reason"),
    [
        (ServiceKey("shop!", "cart"), "mesa", "bad_service_name"),
        (ServiceKey("shop", "Cart"), "mesa", "bad_service_name"),
        (CART, "Mesa!", "bad_cluster_name"),
    ],
)
def test_invalid_service_and_cluster_names_are_reported(
    key: ServiceKey, cluster: str, reason: str
) -> None:
    found = full_plan(key, {cluster: [endpoint(0)]}, [], deletable=yes)
    assert found == Plan((), (Refused(reason, cluster, 1),))


def test_a_slice_whose_ports_became_invalid_is_deleted() -> None:
    server = SliceStore()
    server.sync({"mesa": [endpoint(0)]})
    assert server.sync({"mesa": [endpoint(0, ports=(Port("a", 0),))]}) == ["delete"]


@pytest.mark.covers("M7")
def test_a_slice_of_the_wrong_family_is_replaced_under_another_name() -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(0)]}
    server.sync(remote)
    found = server.only()
    found.update(addressType="IPv6", endpoints=[{"addresses": ["fd00:db8::9"]}])
    assert server.sync(remote) == ["create", "delete"]
    assert server.only()["addressType"] == "IPv4"
    assert server.sync(remote) == []
    server.only()["addressType"] = 5
    assert server.sync(remote, no) == ["create"]


@pytest.mark.covers("EC72")
def test_copies_of_a_slice_are_deleted_once_and_the_original_stays() -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(0)]}
    server.sync(remote)
    original = server.only()
    copied = copy.deepcopy(original)
    copied["metadata"].update(name="cart-copy", uid="other")
    unlabelled = copy.deepcopy(copied)
    unlabelled["metadata"].update(name="cart-copy2", labels={})
    keyless = copy.deepcopy(copied)
    keyless["metadata"].update(name="cart-copy3", annotations={})
    for manifest in (copied, unlabelled, keyless):
        server.store.put(manifest)
    assert server.sync(remote, no) == []
    assert server.sync(remote) == ["delete"] * 3
    assert server.only() is original


def test_a_managed_slice_without_a_source_cluster_is_left_alone() -> None:
    server = SliceStore()
    stray = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "crdt-replicator.x", "namespace": "shop"},
    }
    server.store.put(stray)
    assert server.sync({}) == []


@pytest.mark.covers("EC79")
def test_no_endpoint_is_removed_while_its_cluster_is_incompletely_known() -> None:
    server = SliceStore(limit=2)
    remote = {"mesa": [endpoint(n, pod=f"p-{n}") for n in range(3)], "tundra": [endpoint(7)]}
    server.sync(remote)
    before = server.holds()
    assert server.sync({}, no) == []
    assert server.sync({"mesa": [endpoint(0, pod="p-0")]}, no) == []
    assert server.holds() == before
    assert server.sync({"mesa": [endpoint(0, ready=False, pod="p-0")]}, no) == ["update"]
    assert len(server.holds()["mesa"]) == 3
    assert server.sync({"mesa": [endpoint(8)]}, no) == ["update"]
    assert len(server.holds()["mesa"]) == 4
    assert server.sync({}, lambda cluster: cluster == "tundra") == ["delete"]
    assert set(server.holds()) == {"mesa"}
    assert server.sync({}) == ["delete", "delete"]


@pytest.mark.covers("EC79")
def test_an_incompletely_known_cluster_keeps_addresses_sharing_a_hostname() -> None:
    server = SliceStore()
    one, other = (endpoint(number, hostname="db-2") for number in (3, 4))
    server.sync({"mesa": [one, other]})
    server.sync({"mesa": [one]}, no)
    held = {address.partition(" ")[0] for address in server.holds()["mesa"]}
    assert held == {one.address, other.address}
    assert server.sync({"mesa": [one]}, no) == []


@pytest.mark.covers("EC32")
def test_slices_for_kube_proxy_have_one_address_per_endpoint() -> None:
    """kube-proxy uses only the first address of an endpoint."""
    remote = {"mesa": [endpoint(number, hostname="web") for number in (3, 4)]}
    belonging = SliceOwner(proxied="derived-cart")
    (change,) = full_plan(CART, remote, [], deletable=yes, belonging=belonging).changes
    found = [(item["addresses"], item["hostname"]) for item in change.manifest["endpoints"]]
    assert found == [(["10.21.0.4"], "web"), (["10.21.0.5"], "web")]


def test_changes_are_ordered_create_update_delete_then_by_name() -> None:
    server = SliceStore()
    server.sync({"b": [endpoint(0)], "c": [endpoint(0)], "d": [endpoint(0)]})
    changes = server.plan({"a": [endpoint(0)], "b": [endpoint(1)], "aa": [endpoint(0)]})
    assert [(change.op.value, change.name.split(".")[2].split("-")[0]) for change in changes] == [
        ("create", "a"),
        ("create", "aa"),
        ("update", "b"),
        ("delete", "c"),
        ("delete", "d"),
    ]
