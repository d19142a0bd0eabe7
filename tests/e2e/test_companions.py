"""``source.advertise: nodes`` against real API servers and controllers, with the chart's RBAC."""

import asyncio
from base64 import b64decode

import pytest
import pytest_asyncio

from clusters.companion_marks import node_companion_name
from testbed.objects import (
    IMPORTED_SERVICE_LABEL,
    NAMESPACE,
    NODES,
    PODS,
    SERVICES,
    SLICES,
    join,
    service,
)
from testbed.waiting import eventually

from .chart import objects, only, render
from .node_port_clusters import (
    NODE_ADDRESSES,
    SYSTEM,
    entries,
    hub_and_edge,
    node_ports,
    node_status,
)

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
N1, N2 = "172.18.0.1", "172.18.0.2"
HTTP = {"name": "http", "port": 80, "targetPort": 8080}
DNS = {"name": "dns", "port": 53, "protocol": "UDP"}
QUOTAS = f"/api/v1/namespaces/{NAMESPACE}/resourcequotas"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def members(programs, crds, run_folder):
    async with hub_and_edge(programs, crds, run_folder) as made:
        yield made


@pytest_asyncio.fixture(loop_scope="session")
async def hub(members):
    await asyncio.gather(members[0].use(advertise="nodes"), members[1].use())
    return members[0]


@pytest.fixture
def edge(members, hub):
    return members[1]


async def deploy_with_pod(hub, name, **spec):
    """Create a Service, and start its pod on n1 once the Service has an EndpointSlice.

    Otherwise the Endpoints object could list the pod first, and the empty slice briefly hide it.
    """
    await hub.deploy(name, **spec)
    query = {"labelSelector": f"kubernetes.io/service-name={name}"}
    await hub.api.wait_for(SLICES, bool, what=f"{name} has a slice", query=query)
    await hub.run_pod(f"{name}-0", name, "n1", "10.244.1.1")


async def offer(hub, edge, name, **spec):
    """Export a global Service with one pod on n1, and wait until edge has its node port."""
    await join(edge.api, name)
    await deploy_with_pod(hub, name, **spec)
    companion = await hub.companion(name)
    await edge.imports(name, {N1: "rs"}, {"http": node_ports(companion)["http"]})
    return companion


async def test_a_service_export_is_published_per_node_for_tcp_udp_ipv4_and_ipv6(hub, edge, name):
    await hub.export(name, ports=[HTTP, DNS], ipFamilyPolicy="RequireDualStack")
    for number, node in enumerate(("n1", "n1", "n2")):
        await hub.run_pod(f"{name}-{number}", name, node, f"10.244.9.{number}", f"fd44::a{number}")
    companion = await hub.companion(name)
    assert (companion["spec"]["type"], companion["spec"]["externalTrafficPolicy"]) == (
        "NodePort",
        "Local",
    )
    wanted = {address: "rs" for pair in NODE_ADDRESSES.values() for address in pair}
    slices = await edge.imports(name, wanted, node_ports(companion), IMPORTED_SERVICE_LABEL)
    _, text = await edge._cli("explain", f"{NAMESPACE}/{name}/{N2}")
    assert "zone-2" in text
    assert {port["protocol"] for one in slices for port in one["ports"]} == {"TCP", "UDP"}
    pods = {f"10.244.9.{n}": "rs" for n in range(3)} | {f"fd44::a{n}": "rs" for n in range(3)}
    await hub.imports(name, pods, {"http": 8080, "dns": 53}, IMPORTED_SERVICE_LABEL)
    _, text = await hub._cli("explain", f"{NAMESPACE}/{name}")
    assert node_companion_name(name) in text
    await hub.api.delete(f"{SERVICES}/{name}")
    await hub.no_companion(name)


@pytest.mark.slow
async def test_the_companion_of_a_service_with_a_backend_uses_the_backends_selector(
    hub, edge, name
):
    await join(edge.api, name)
    await hub.deploy(name, annotations={"replicator.dev/backend": f"{name}-pods"}, selector=None)
    await hub.deploy(f"{name}-pods", affinity="")
    await hub.run_pod(f"{name}-0", f"{name}-pods", "n2", "10.244.2.1")
    ports = node_ports(await hub.companion(name))
    await edge.imports(name, {N2: "rs"}, ports)
    await hub.routes(name, "10.244.2.1")
    await hub.api.delete(f"{SERVICES}/{name}-pods")
    await edge.imports(name, {})
    await hub.deploy(f"{name}-pods", affinity="", selector={"app": "green"})
    await hub.run_pod(f"{name}-1", "green", "n1", "10.244.1.2")
    await edge.imports(name, {N1: "rs"}, ports)


async def test_moving_the_only_pod_to_another_node_always_leaves_a_ready_endpoint(hub, edge, name):
    await offer(hub, edge, name)
    async with edge.recording(name) as seen:
        await hub.run_pod(f"{name}-1", name, "n2", "10.244.2.1")
        await hub.api.delete(f"{PODS}/{name}-0")
        await edge.imports(name, {N1: "st", N2: "rs"})
        await hub.api.patch(f"{PODS}/{name}-0/status", {"status": {"phase": "Succeeded"}})
        await edge.imports(name, {N2: "rs"})
    assert all("rs" in state.values() for state in seen), seen


@pytest.mark.slow
async def test_a_selector_switch_beside_a_refused_port_keeps_the_old_node_forwarding(
    hub, edge, name
):
    ports = node_ports(await offer(hub, edge, name))
    await hub.run_pod(f"{name}-green", f"{name}-green", "n2", "10.244.2.1")
    quota = {"metadata": {"name": name}, "spec": {"hard": {"services.nodeports": "1"}}}
    await hub.api.create(QUOTAS, quota)
    await hub.api.wait_for(QUOTAS, lambda found: "used" in found[0]["status"], what="it counts")
    edit = {"selector": {"app": f"{name}-green"}, "ports": [HTTP, DNS]}
    query = {"labelSelector": f"kubernetes.io/service-name={node_companion_name(name)}"}
    try:
        async with edge.recording(name) as seen:
            await hub.api.patch(f"{SERVICES}/{name}", {"spec": edit})
            await edge.imports(name, {N2: "rs"}, ports)
            found = (await hub.api.get(SLICES, query))["items"]
        assert entries(found) == {"10.244.1.1": "st", "10.244.2.1": "rs"}
        assert all("rs" in state.values() for state in seen), seen
        await hub.event(name, "CompanionRefused", "cannot use port dns")
    finally:
        await hub.api.delete(f"{QUOTAS}/{name}")
    await hub.api.wait_for(
        SLICES, lambda found: entries(found) == {"10.244.2.1": "rs"}, what="it ends", query=query
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "port",
    [{"port": 80, "targetPort": 8080}, HTTP | {"protocol": "UDP"}],
    ids=["unnamed", "protocol"],
)
async def test_removed_ports_stay_open_beside_their_replacement_and_then_close(hub, name, port):
    await hub.deploy(name, ports=[HTTP, DNS])
    before = node_ports(await hub.companion(name))
    await hub.api.patch(f"{SERVICES}/{name}", {"spec": {"ports": [port]}})
    during = await hub.companion(name, lambda one: node_ports(one) != before)
    assert set(before.values()) <= set(node_ports(during).values())
    after = await hub.companion(name, lambda one: len(one["spec"]["ports"]) == 1)
    assert port.items() <= after["spec"]["ports"][0].items()


async def test_a_companion_keeps_its_node_ports_through_edits_tampering_and_deletion(
    hub, edge, name
):
    path, first = f"{SERVICES}/{node_companion_name(name)}", await offer(hub, edge, name)
    edit = {"ports": [DNS, HTTP | {"port": 81}], "sessionAffinity": "ClientIP"}
    await hub.api.patch(f"{SERVICES}/{name}", {"spec": edit})
    edited = await hub.companion(name, lambda one: len(one["spec"]["ports"]) == 2)
    ports = node_ports(edited)
    assert ports["http"] == node_ports(first)["http"]
    assert edited["spec"]["sessionAffinity"] == "ClientIP"
    for tampering in (
        {"spec": {"externalTrafficPolicy": "Cluster"}},
        {"spec": {"type": "ClusterIP"}},
        {"metadata": {"labels": None, "annotations": None}},
    ):
        version = (await hub.api.patch(path, tampering))["metadata"]["resourceVersion"]
        repaired = await hub.companion(
            name, lambda o, v=version: o["metadata"]["resourceVersion"] != v
        )
        assert repaired["spec"] == edited["spec"]
        assert repaired["metadata"]["labels"] == edited["metadata"]["labels"]
    await hub.api.delete(path)
    again = await hub.companion(
        name, lambda one: one["metadata"]["uid"] != first["metadata"]["uid"]
    )
    assert node_ports(again) == ports
    await edge.imports(name, {N1: "rs"}, {"http": ports["http"]})


@pytest.mark.slow
async def test_a_service_that_is_recreated_while_a_peer_has_no_agent_keeps_its_node_ports(
    hub, edge, name
):
    ports = node_ports(await offer(hub, edge, name))
    await edge.agent.stop()
    await hub.api.delete(f"{SERVICES}/{name}")
    await hub.no_companion(name)
    await hub.deploy(f"{name}-2")
    await hub.companion(f"{name}-2")  # The agent has now seen the deletion.
    await hub.deploy(name)
    assert node_ports(await hub.companion(name)) == ports


@pytest.mark.slow
async def test_a_companion_takes_its_services_new_ip_families_and_keeps_its_node_ports(hub, name):
    await hub.deploy(name)
    ports = node_ports(await hub.companion(name))
    for policy, families in ("RequireDualStack", ["IPv4", "IPv6"]), ("SingleStack", ["IPv4"]):
        await hub.api.patch(f"{SERVICES}/{name}", {"spec": {"ipFamilyPolicy": policy}})
        found = await hub.companion(name, lambda o, f=families: o["spec"]["ipFamilies"] == f)
        assert node_ports(found) == ports


@pytest.mark.slow
async def test_a_foreign_service_with_the_companions_name_is_left_alone(hub, edge, name):
    name = f"{name}-{'x' * 63}"[:63]
    foreign = await hub.api.create(SERVICES, service(node_companion_name(name)))
    await join(edge.api, name)
    await hub.deploy(name)
    await hub.run_pod("squatted", name, "n1", "10.244.1.1")
    await hub.event(name, "CompanionNameTaken", foreign["metadata"]["name"])
    assert await hub.companion(name) == foreign
    await hub.api.delete(f"{SERVICES}/{foreign['metadata']['name']}")
    await edge.imports(name, {N1: "rs"})


@pytest.mark.slow
async def test_a_refused_companion_gives_an_event_and_never_pod_addresses(hub, edge, name):
    quota = {"metadata": {"name": name}, "spec": {"hard": {"services.nodeports": "0"}}}
    await hub.api.create(QUOTAS, quota)
    await hub.api.wait_for(QUOTAS, lambda found: "used" in found[0]["status"], what="it counts")
    await join(edge.api, name)
    async with edge.recording(name) as seen:
        try:
            await hub.deploy(name)
            await hub.run_pod(f"{name}-0", name, "n1", "10.244.1.1")
            await hub.event(name, "CompanionRefused", "exceeded quota")
            await hub.doctor("exceeded quota")
        finally:
            await hub.api.delete(f"{QUOTAS}/{name}")
        await edge.imports(name, {N1: "rs"})
    assert all(state.keys() <= {N1} for state in seen)


@pytest.mark.slow
async def test_a_public_node_keeps_existing_companions_and_blocks_new_ones(hub, edge, name):
    before = await offer(hub, edge, name)
    await hub.api.create(NODES, {"metadata": {"name": "public"}})
    try:
        await hub.api.patch(f"{NODES}/public/status", node_status("203.0.113.7", kind="ExternalIP"))
        await hub.doctor("203.0.113.7", "source.public_nodes")
        await hub.deploy(f"{name}-2")
        await hub.event(f"{name}-2", "PublicNodes", "203.0.113.7")
        await hub.no_companion(f"{name}-2")
        assert await hub.companion(name) == before
    finally:
        await hub.api.delete(f"{NODES}/public")
    await hub.companion(f"{name}-2")


@pytest.mark.slow
async def test_a_nodes_address_annotation_replaces_its_exported_address(hub, edge, name):
    async def annotate(value):
        metadata = {"annotations": {"replicator.dev/address": value}}
        await hub.api.patch(f"{NODES}/n1", {"metadata": metadata})

    await offer(hub, edge, name)
    try:
        await annotate("100.64.0.1")
        await edge.imports(name, {"100.64.0.1": "rs"})
        await annotate("vpn.example")
        await edge.imports(name, {})
        await hub.doctor("Node n1", "vpn.example")
    finally:
        await annotate(None)
    await edge.imports(name, {N1: "rs"})


@pytest.mark.slow
async def test_a_headless_service_is_not_exported_through_node_ports_and_gets_an_event(
    hub, edge, name
):
    await join(edge.api, name)
    await hub.deploy(name, clusterIP="None")
    await hub.run_pod(f"{name}-0", name, "n1", "10.244.1.1")
    await hub.event(name, "HeadlessNotExported")
    await offer(hub, edge, f"{name}-2")
    await hub.no_companion(name)
    await edge.imports(name, {})


@pytest.mark.slow
async def test_a_new_agent_keeps_all_ports_and_restores_a_companion_deleted_meanwhile(
    hub, edge, name
):
    kept, lost = await offer(hub, edge, name), await offer(hub, edge, f"{name}-2")

    async def stored():
        found = await hub.api.get(
            f"/api/v1/namespaces/{SYSTEM}/configmaps/replicator-hub-node-ports"
        )
        return b64decode(found["binaryData"]["node-ports.v1.json"]).decode()

    await eventually(stored, lambda text: f"{name}-2" in text)
    async with edge.recording(name) as seen, edge.recording(f"{name}-2") as seen_too:
        await hub.agent.stop()
        await hub.api.delete(f"{SERVICES}/{lost['metadata']['name']}")
        await hub.restart(advertise="nodes")
        assert node_ports(await hub.companion(f"{name}-2")) == node_ports(lost)
        await offer(hub, edge, f"{name}-3")
    assert await hub.companion(name) == kept
    assert seen == seen_too == [{N1: "rs"}]


@pytest.mark.slow
async def test_a_companion_whose_node_port_was_taken_gets_another(hub, edge, name):
    lost = await offer(hub, edge, name)
    await hub.agent.stop()
    await hub.api.delete(f"{SERVICES}/{lost['metadata']['name']}")
    rival = service(f"{name}-rival")
    rival["spec"] |= {"type": "NodePort", "ports": [HTTP | {"nodePort": node_ports(lost)["http"]}]}
    await hub.api.create(SERVICES, rival)
    await hub.restart(advertise="nodes")
    await edge.imports(name, {N1: "rs"}, node_ports(await hub.companion(name)))


@pytest.mark.slow
async def test_a_companion_from_a_backup_is_adopted(hub, edge, name):
    backup = await offer(hub, edge, name)
    await hub.agent.stop()
    await hub.api.delete(f"{SERVICES}/{name}")
    await hub.no_companion(name)
    metadata = {key: backup["metadata"][key] for key in ("name", "labels", "annotations")}
    spec = backup["spec"] | {"ports": [HTTP], "clusterIP": None, "clusterIPs": None}
    restored = await hub.api.create(SERVICES, {"metadata": metadata, "spec": spec})
    await hub.deploy(name)
    await hub.restart(advertise="nodes")
    adopted = await hub.companion(name, lambda one: "ownerReferences" in one["metadata"])
    assert adopted["metadata"]["uid"] == restored["metadata"]["uid"]
    await edge.imports(name, {N1: "rs"}, node_ports(restored))


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["shadow", "none"])
async def test_node_ports_are_published_in_target_modes_that_import_nothing(hub, edge, name, mode):
    await hub.restart(mode=mode, advertise="nodes")
    await offer(hub, edge, name)
    await hub.deploy(f"{name}-2", clusterIP="None")
    await hub.event(f"{name}-2", "HeadlessNotExported")
    assert not (await hub.api.get(SLICES, hub.from_hub(name)))["items"]


@pytest.mark.parametrize(
    ("values", "granted"),
    [
        ("config.target.mode=mcs", {"services"}),
        ("config.target.mode=shadow", set()),
        ("config.target.mode=none,healthServices=true", {"services"}),
        ("config.target.mode=shadow,config.source.advertise=nodes", {"nodes", "services"}),
    ],
)
async def test_the_chart_grants_nodes_and_service_writes_only_where_needed(values, granted):
    rules = only("ClusterRole", objects(render(values)))["rules"]
    verbs = {resource: rule["verbs"] for rule in rules for resource in rule["resources"]}
    assert ("nodes" in verbs, "create" in verbs["services"]) == (
        "nodes" in granted,
        "services" in granted,
    )


@pytest.mark.parametrize("mode", ["none", "directory", "shadow"])
@pytest.mark.parametrize("values", ["config.source.advertise=nodes", "healthServices=true"])
async def test_the_chart_grants_no_slice_writes_in_modes_that_import_nothing(mode, values):
    target = f"config.target.mode={mode}" + ",config.target.path=/out" * (mode == "directory")
    rules = only("ClusterRole", objects(render(f"{target},{values}")))["rules"]
    verbs = {resource: set(rule["verbs"]) for rule in rules for resource in rule["resources"]}
    assert verbs["endpointslices"] == {"get", "list", "watch"}
    assert "endpointslices/restricted" not in verbs


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_switching_between_pod_and_node_addresses_always_leaves_a_ready_endpoint(
    hub, edge, name
):
    await hub.restart(advertise="pods")
    await join(edge.api, name)
    await join(edge.api, node_companion_name(name))
    await deploy_with_pod(hub, name)
    await edge.imports(name, {"10.244.1.1": "rs"})
    async with edge.recording(name) as seen:
        await hub.restart(advertise="nodes")
        await edge.imports(name, {N1: "rs"}, node_ports(await hub.companion(name)))
        await edge.agent.stop()
        await hub.restart(advertise="pods", export="all")
        await eventually(
            lambda: hub._cli("doctor", "-o", "wide"), lambda result: "stay open" in result[1]
        )
        await hub.companion(name)
        await edge.agent.start()
        await edge.imports(name, {"10.244.1.1": "rs"})
        await hub.companion(name)
        await edge.imports(node_companion_name(name), {})
        await hub.no_companion(name)
    assert all("rs" in state.values() for state in seen), seen
