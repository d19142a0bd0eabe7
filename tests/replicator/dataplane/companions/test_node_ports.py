"""What another cluster receives from an agent that advertises nodes."""

from copy import deepcopy
from pathlib import Path

import pytest
import pytest_asyncio

from clusters.companion_marks import companion_of, node_companion_name
from clusters.errors import ClusterError, WriteError
from clusters.model import ServiceKey
from replicator.config import parse_config
from replicator.errors import ConfigError
from replicator.failover.controllers.probe_source import ProbeSource
from testbed.virtual.object_store import content_of
from tests.support.companion_harness import COMPANION, HTTP, node, running_clusters
from tests.support.replica_mesh import CART

pytestmark = pytest.mark.asyncio
N1, N2 = "172.18.1.1", "172.18.1.2"
QUOTA = WriteError("exceeded quota", code="write_denied", retryable=True)
FIREWALL = "kubernetes.digitalocean.com/firewall-managed"
ADMIN = {"name": "admin", "port": 90, "targetPort": 9090, "protocol": "TCP"}


@pytest_asyncio.fixture
async def harness():
    async with running_clusters("east", "west") as made:
        made.sites["west"].start()
        yield made


@pytest.fixture
def west(harness):
    return harness.sites["west"]


@pytest_asyncio.fixture
async def east(harness):
    site = harness.sites["east"].start(advertise="nodes")
    await harness.run(0.5)
    return site


@pytest_asyncio.fixture
async def port(harness, east, west):
    """Export shop/cart, and return its node port."""
    east.api.service()
    await harness.run()
    number = east.api.node_ports()["http"]
    assert west.visible_addresses(east) == {N1: [number]}
    return number


@pytest.mark.parametrize(
    ("source", "cure"),
    [("export: all", "set source.export"), ("kind: simulated", "kind kubernetes")],
)
async def test_advertising_nodes_with_incompatible_source_settings_is_a_config_error(source, cure):
    text = f"{{clusterset: a, cluster: b, source: {{advertise: nodes, {source}}}}}"
    with pytest.raises(ConfigError, match=cure):
        parse_config(text.encode(), Path("agent.yaml"), {})


async def test_companion_names_are_stable_distinct_and_at_most_63_characters():
    assert node_companion_name("cart") == "cart-nodes-3h1drg18be"
    long = {node_companion_name("a" * 45 + "-" + "b" * 16 + end) for end in "xy"}
    assert len(long) == 2
    assert all(len(name) <= 63 and "--" not in name for name in long)


async def test_a_renamed_copy_of_a_companion_is_not_treated_as_managed(east, port):
    copy = deepcopy(east.api.get(COMPANION))
    copy["metadata"]["name"] = "mine"
    assert companion_of(copy) is None


async def test_a_new_node_is_published_only_after_a_delay_for_kube_proxy(harness, east, west, port):
    east.api.running["10.1.0.2"] = "n2", "ready"
    assert await harness.run(1.25, lambda: west.visible_addresses(east)) == [{N1: [port]}]
    await harness.run(1)
    assert west.visible_addresses(east) == {N1: [port], N2: [port]}
    assert f"{COMPANION}: http {port}/TCP" in east.notes()


async def test_a_cluster_that_advertises_nodes_routes_local_clients_to_its_pods(
    harness, east, port
):
    east.api.running |= {"10.1.0.2": ("n1", "ready"), "10.1.0.3": ("n1", "ready")}
    await harness.run()
    view = east.imports.router.read(CART)
    assert east.imports.router.route(CART, view.outputs[0]).clusters["east"].endpoints.ready == 3
    assert east.node.visible_addresses("east") == [N1]


async def test_a_replaced_agent_writes_nothing_and_publishes_no_change(harness, east, west, port):
    version = west.node.version("east")
    east.start(advertise="nodes")
    assert await harness.run(5, lambda: west.visible_addresses(east)) == [{N1: [port]}]
    assert (east.api.writes, west.node.version("east")) == ([], version)


@pytest.mark.parametrize("agent", ["running", "stopped"])
async def test_a_deleted_companion_is_recreated_with_the_same_node_port(
    harness, east, west, port, agent
):
    if agent == "stopped":
        east.stop()
    east.api.remove(COMPANION)
    if agent == "stopped":
        east.start(advertise="nodes")
    await harness.run()
    assert west.visible_addresses(east) == {N1: [port]}


@pytest.mark.parametrize("agent", ["running", "restarted"])
async def test_a_node_port_taken_by_another_service_is_reallocated_without_an_event(
    harness, east, west, port, agent
):
    east.api.remove(COMPANION)
    east.api.service("rival", {"ports": [HTTP | {"nodePort": port}]}, **{"global": ""})
    if agent == "restarted":
        east.start(advertise="nodes")
    await harness.run(10)
    assert west.visible_addresses(east) == {N1: [east.api.node_ports()["http"]]} != {N1: [port]}
    assert "CompanionRefused" not in east.api.events


@pytest.mark.parametrize("content", [b"{", b"[[1]]", b"7"])
async def test_a_corrupt_record_of_allocated_node_ports_is_rewritten(harness, east, port, content):
    east.store.entries = dict.fromkeys(east.store.entries, content)
    east.start(advertise="nodes")
    await harness.run()
    assert str(port).encode() in b"".join(east.store.entries.values())


async def test_a_failure_to_save_node_ports_is_reported_and_does_not_block_the_export(
    harness, east, west
):
    east.store.read_error = ClusterError("forbidden")
    east.start(advertise="nodes").api.service()
    await harness.run(4)
    assert list(west.visible_addresses(east)) == [N1]
    assert "forbidden" in east.problems()["node_ports_not_saved"]
    east.store.read_error = None
    await harness.run(11)
    assert not east.problems()


@pytest.mark.parametrize("edit", [{"port": 81}, {"name": "web"}, {"targetPort": 8081}])
async def test_editing_a_service_updates_its_companion_and_keeps_the_node_port(
    harness, east, port, edit
):
    east.api.service(spec={"ports": [ADMIN, HTTP | edit], "sessionAffinity": "ClientIP"})
    await harness.run()
    spec = east.api.get(COMPANION)["spec"]
    assert spec["ports"][1] == HTTP | edit | {"nodePort": port}
    assert spec["sessionAffinityConfig"] == {"clientIP": {"timeoutSeconds": 10800}}


async def test_a_new_primary_ip_family_is_added_to_the_companion_without_recreating_it(
    harness, east, port
):
    east.api.service(spec={"ipFamilies": ["IPv6", "IPv4"], "publishNotReadyAddresses": True})
    await harness.run()
    assert ("delete", COMPANION) not in east.api.writes
    assert east.api.get(COMPANION)["spec"]["ipFamilies"] == ["IPv4", "IPv6"]
    assert east.api.node_ports() == {"http": port}
    assert east.api.get(COMPANION)["spec"]["publishNotReadyAddresses"]


async def test_repairing_a_companion_keeps_its_cluster_ip_and_third_party_labels(
    harness, east, port
):
    edited = deepcopy(east.api.get(COMPANION))
    edited["metadata"]["labels"]["team"] = "shop"
    edited["spec"] |= {"externalIPs": ["192.0.2.1"]}
    east.api.put(edited)
    await harness.run()
    found = east.api.get(COMPANION)
    assert content_of(found)["metadata"] == content_of(edited)["metadata"]
    assert found["spec"]["clusterIP"] == edited["spec"]["clusterIP"]
    assert "externalIPs" not in found["spec"]


async def test_a_rejected_companion_write_publishes_no_endpoints_and_does_not_delay_startup(
    harness, east, west
):
    east.api.refuse = lambda change: QUOTA if change.name == COMPANION else None
    east.api.service()
    east.start(advertise="nodes")
    assert await harness.run(3, lambda: west.visible_addresses(east)) == [{}]
    assert east.local.exporter.synced.is_set()
    assert east.api.events.count("CompanionRefused") == 1
    assert "quota" in east.imports.writer.problems()[0].message
    east.api.refuse = lambda _: None
    await harness.run(8)
    assert list(west.visible_addresses(east)) == [N1]
    assert CART not in east.imports.planner.warnings


async def test_a_companion_name_in_use_emits_an_event_and_blocks_the_export_until_it_is_free(
    harness, east, west
):
    east.api.service(COMPANION, **{"global": ""})
    east.api.service()
    await harness.run()
    assert (east.api.writes, east.api.events) == ([], ["CompanionNameTaken"])
    east.api.remove(COMPANION)
    await harness.run()
    assert list(west.visible_addresses(east)) == [N1]


async def test_a_node_with_a_public_ip_blocks_new_node_ports_until_it_is_deleted(
    harness, east, west, port
):
    public = node("edge", "8.8.4.4")
    east.api.put_node(public)
    east.api.service(spec={"ports": [HTTP, ADMIN]})
    await harness.run()
    assert west.visible_addresses(east) == {N1: [port]}
    assert "edge (8.8.4.4)" in east.problems()["public_nodes"]
    assert "PublicNodes" in east.api.events
    east.companions.node_changed(public, deleted=True)
    await harness.run()
    assert len(west.visible_addresses(east)[N1]) == 2


async def test_firewalled_public_nodes_are_published_at_their_external_address(harness, east, west):
    east.api.put_node(node("n1", "203.0.113.1", kind="ExternalIP"))
    east.start(advertise="nodes-external", public_nodes="firewalled").api.service()
    east.api.running["10.1.0.2"] = "n2", "ready"
    await harness.run(4)
    assert list(west.visible_addresses(east)) == ["203.0.113.1"]
    assert list(east.problems()) == ["node_without_address"]
    assert "n2 are not exported: it has no usable ExternalIP" in str(east.problems())


@pytest.mark.parametrize(
    ("spec", "reason"),
    [({"clusterIP": "None"}, "HeadlessNotExported"), ({"ports": []}, "BackendWithoutPorts")],
)
async def test_a_service_that_cannot_have_node_ports_exports_nothing(
    harness, east, west, spec, reason
):
    east.api.service(spec=spec)
    await harness.run()
    assert (west.visible_addresses(east), east.api.writes) == ({}, [])
    assert reason in east.api.events


async def test_a_service_without_selector_or_backend_exports_its_own_endpoints_not_nodes(
    harness, east, west
):
    east.api.service()
    east.api.write_slices()
    east.api.service(spec={"selector": None})
    await harness.run()
    assert (west.visible_addresses(east), east.api.writes) == ({"10.1.0.1": [8080]}, [])


async def test_the_slices_of_a_deleted_service_are_never_published(harness, east, west, port):
    metadata = {"namespace": "shop", "name": "cart"}
    export = {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport"}
    east.api.put(export | {"metadata": metadata})
    east.api.controller_runs = False
    east.api.remove("cart")
    await harness.run()
    assert west.visible_addresses(east) == {}


@pytest.mark.extended
async def test_deleting_the_backend_service_withdraws_the_nodes_but_keeps_the_companion(
    harness, east, west
):
    east.api.service(spec={"selector": None}, backend="pods")
    east.api.service("pods", **{"global": ""})
    await harness.run()
    before = west.visible_addresses(east)
    east.api.remove("pods")
    await harness.run(25)
    assert west.visible_addresses(east) == {}
    east.api.service("pods", **{"global": ""})
    await harness.run()
    assert west.visible_addresses(east) == before != {}
    assert east.api.writes == [("create", COMPANION)]


@pytest.mark.parametrize(("target", "opts_out"), [(3306, True), (22, True), (8080, False)])
async def test_a_target_port_that_is_exempt_from_probes_disables_node_port_probes(
    harness, east, west, target, opts_out
):
    east.api.service(spec={"ports": [HTTP | {"targetPort": target}]})
    await harness.run()
    properties = west.node.remote("east").index.export(CART).properties
    assert (("probe", False) in properties) == opts_out


async def test_switching_to_nodes_keeps_pods_published_until_the_companion_has_slices(
    harness, west
):
    east = harness.sites["east"].start()
    east.api.service()
    await harness.run()
    east.api.controller_runs = False
    east.api.nodes = {"n1": node("n1", N1)}
    east.start(advertise="nodes")
    seen = await harness.run(10, lambda: west.visible_addresses(east))
    east.api.controller_runs = True
    seen += await harness.run(3, lambda: west.visible_addresses(east))
    assert [list(state) for state in seen] == [["10.1.0.1"], ["10.1.0.1"], [N1]]


async def test_a_stalled_slice_controller_delays_the_initial_export_only_until_a_timeout(
    harness, east
):
    east.stop()
    east.api.service()
    east.api.write_slices()
    east.api.controller_runs = False
    east.start(advertise="nodes")
    assert await harness.run(22, east.local.exporter.synced.is_set) == [False, True]


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["mcs", "shadow", "none"])
async def test_switching_back_to_pods_deletes_companions_only_after_peers_acknowledge(
    harness, east, west, port, mode
):
    harness.mesh.cut("west")
    east.start(mode, export="all")
    await harness.run(25)
    assert east.node.replica.own.stated_services == {CART}
    assert "until west has acknowledged" in east.problems()["companions_retained"]
    assert [problem.clusters for problem in east.companions.problems()] == [("west",)]
    assert "is deleted once" in east.notes()
    harness.mesh.connect_all()
    await harness.run(15)
    assert west.visible_addresses(east) == {"10.1.0.1": [8080]}
    assert east.api.get(COMPANION)
    await harness.run(10)
    assert east.api.writes == [("delete", COMPANION)]
    assert not east.problems()


async def test_exporting_a_service_again_cancels_the_pending_deletion_of_its_companion(
    harness, east, west, port
):
    east.api.service(**{"global": ""})
    await harness.run(10)
    assert west.visible_addresses(east) == {}
    east.api.service()
    await harness.run(25)
    assert west.visible_addresses(east) == {N1: [port]}
    assert east.api.writes == [("create", COMPANION)]


async def test_a_shadow_agent_does_not_change_or_delete_the_companions_of_another_agent(
    harness, east, port
):
    foreign = deepcopy(east.api.get(COMPANION))
    foreign["metadata"]["annotations"]["replicator.dev/companion-writer"] = "prod/east"
    east.start("shadow").api.put(foreign)
    await harness.run(25)
    assert east.api.writes == []


async def test_a_shadow_agent_publishes_the_companion_of_another_agent_without_claiming_it(
    harness, east, west, port
):
    east.stop()
    foreign = deepcopy(east.api.get(COMPANION))
    foreign["metadata"]["annotations"]["replicator.dev/companion-writer"] = "prod/east"
    east.api.put(foreign)
    east.start("shadow", advertise="nodes")
    await harness.run(25)
    assert east.api.writes == []
    assert west.visible_addresses(east) == {N1: [port]}


async def test_a_companion_without_its_label_is_still_not_exported(harness, east, port):
    east.stop()
    stripped = deepcopy(east.api.get(COMPANION))
    stripped["metadata"] |= {"labels": {}, "annotations": {"replicator.dev/global": "true"}}
    east.api.put(stripped)
    east.start(export="all")
    await harness.run()
    assert ServiceKey("shop", COMPANION) not in east.node.replica.own.stated_services


async def test_a_remote_address_in_a_local_pod_cidr_is_used_but_not_probed(
    harness, east, west, port
):
    west.api.running["10.9.0.1"] = "n1", "ready"
    west.api.service()
    await harness.run()
    east.api.put_node(node("n2", N2, cidr="10.2.0.0/24"))
    await harness.run()
    router = east.imports.router
    assert [one.address for one in ProbeSource(router).probeable("west", CART)] == ["10.9.0.1"]
    assert len(router.route(CART, router.read(CART).outputs[0]).clusters["west"].endpoints) == 2
    assert "RemoteAddressesInPodCIDR" in east.api.events


@pytest.mark.parametrize("former", [{}, {FIREWALL: "true"}])
async def test_new_and_existing_companions_opt_out_of_digitaloceans_public_firewall_rule(
    harness, east, west, port, former
):
    east.stop()
    old = deepcopy(east.api.get(COMPANION))
    assert old["metadata"]["annotations"].pop(FIREWALL) == "false"
    old["metadata"]["annotations"] |= former
    east.api.put(old)
    east.api.nodes["edge"] = node("edge", "8.8.4.4")
    east.start(advertise="nodes")
    assert await harness.run(3, lambda: west.visible_addresses(east)) == [{N1: [port]}]
    assert east.api.get(COMPANION)["metadata"]["annotations"][FIREWALL] == "false"


@pytest.mark.parametrize("listed", [[HTTP], [HTTP, ADMIN | {"protocol": "UDP"}]])
async def test_a_backend_port_that_the_global_service_omits_gets_no_node_port(
    harness, east, west, listed
):
    east.api.service(spec={"selector": None, "ports": listed}, backend="pods")
    east.api.service("pods", {"ports": [HTTP, ADMIN]}, **{"global": ""})
    await harness.run()
    assert list(east.api.node_ports()) == ["http"]
    assert west.visible_addresses(east) == {N1: [east.api.node_ports()["http"]]}


@pytest.mark.parametrize(
    ("cut_off", "seconds", "restarts"), [(False, 1, False), (True, 60, False), (True, 30, True)]
)
async def test_a_recreated_service_gets_the_node_ports_that_a_peer_may_still_use(
    harness, east, port, cut_off, seconds, restarts
):
    if cut_off:
        harness.mesh.cut("west")
    east.api.remove("cart")
    east.api.remove(COMPANION)
    await harness.run(seconds)
    if restarts:
        east.start(advertise="nodes")
        await harness.run(seconds)
    assert not east.problems()
    east.api.service()
    await harness.run()
    assert east.api.node_ports() == {"http": port}


async def test_a_deleted_services_node_ports_are_forgotten_after_peers_acknowledge(
    harness, east, port
):
    east.api.remove("cart")
    east.api.remove(COMPANION)
    await harness.run(30)
    assert east.store.entries == {"node-ports.v1.json": b"[]"}
