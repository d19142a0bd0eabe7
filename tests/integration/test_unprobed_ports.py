"""Failover and reports for services with a UDP or MySQL port, which probes cannot test."""

import pytest

from replicator.failover.probing.result import Result
from testbed.virtual.modelled_clusters import GLOBAL, LISTENING
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import clusters_in_use, on_api_servers
from tests.support.slow_cases import slow_after_first

STALE = 70
IMPORTED = {"annotations": {}, "export": True}
PORTS = {
    "DNS": [("http", "TCP", LISTENING), ("dns", "UDP", LISTENING)],
    "MySQL and metrics": [("http", "TCP", 3306), ("metrics", "TCP", LISTENING)],
    "MySQL": [("http", "TCP", 3306)],
}


def deploy(agents, cluster, kind, nodes=("n1",), **options):
    """Run cart with one pod on each node, and return their addresses."""
    agents.deploy(
        cluster, ports=[f"{name}/{protocol}" for name, protocol, _ in PORTS[kind]], **options
    )
    store = agents.stores[cluster]
    if not (manifest := store.get("EndpointSlice", "shop", "cart-ipv4")):
        return []
    subnet = f"10.{agents.names.index(cluster) + 1}.9"
    endpoints = [
        {"addresses": [f"{subnet}.{host}"], "conditions": {"ready": True}, "nodeName": node}
        for host, node in enumerate(nodes, 1)
    ]
    ports = [
        {"name": name, "protocol": protocol, "port": number}
        for name, protocol, number in PORTS[kind]
    ]
    store.put(manifest | {"endpoints": endpoints, "ports": ports})
    return [endpoint["addresses"][0] for endpoint in endpoints]


def refuse(agents, *addresses):
    agents.surroundings.dial.fail(lambda probe: probe.address in addresses, Result.REFUSED)


@pytest.mark.parametrize("new_leader", [False, True])
@in_virtual_time
async def test_clients_leave_a_dead_region_whose_metrics_port_was_always_blocked(
    tmp_path, capsys, new_leader
):
    async with on_api_servers(tmp_path, capsys, ("fjord", "west")) as agents:
        deploy(agents, "fjord", "MySQL and metrics", **IMPORTED)
        agents.dropped.update(deploy(agents, "west", "MySQL and metrics", **IMPORTED))
        await agents.settle(30)
        assert clusters_in_use(agents, imported=True) == {"fjord", "west"}
        assert (await agents.command("doctor")).status == 0
        await agents.kill("west")
        if new_leader:
            await agents.stop("fjord")
            await agents.start("fjord")
        await agents.clock.sleep(STALE)
        assert clusters_in_use(agents, imported=True) == {"fjord"}


@in_virtual_time
async def test_a_failover_list_moves_on_from_a_dead_region_that_always_blocked_probes(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        policy = GLOBAL | {"replicator.dev/failover": "west,north"}
        deploy(agents, "fjord", "MySQL and metrics", pod=None, annotations=policy)
        agents.dropped.update(deploy(agents, "west", "MySQL and metrics"))
        deploy(agents, "north", "MySQL and metrics")
        await agents.settle(30)
        assert clusters_in_use(agents) == {"west"}
        await agents.kill("west")
        await agents.clock.sleep(STALE)
        assert clusters_in_use(agents) == {"north"}


@pytest.mark.parametrize("kind", slow_after_first(["DNS", "MySQL and metrics"]))
@pytest.mark.parametrize(("refuses", "expected"), [(True, set()), (False, {"west"})])
@in_virtual_time
async def test_clients_leave_a_silent_cluster_only_if_its_host_refuses(
    tmp_path, kind, refuses, expected
):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:
        deploy(agents, "fjord", kind, **IMPORTED)
        addresses = deploy(agents, "west", kind, **IMPORTED)
        await agents.settle(15)
        await agents.kill("west")
        if refuses:
            refuse(agents, *addresses)
        await agents.clock.sleep(STALE)
        assert clusters_in_use(agents, imported=True) == {"fjord"} | expected


@pytest.mark.slow
@pytest.mark.parametrize(("dead", "expected"), [("n1", set()), ("n3", set()), ("n4", {"west"})])
@in_virtual_time
async def test_clients_leave_a_silent_cluster_if_a_neighbour_of_any_of_their_pods_dies(
    tmp_path, dead, expected
):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:
        nodes = "n1", "n2", "n3"
        for cluster in agents.names:
            deploy(agents, cluster, "MySQL", nodes, **IMPORTED)
            agents.deploy(cluster, "web", node=dead, **IMPORTED)
            agents.deploy(cluster, "pay", node="n5", **IMPORTED)
        await agents.settle(15)
        await agents.kill("west")
        agents.dropped.add(agents.addresses("west", "web")[0])
        await agents.clock.sleep(STALE)
        assert clusters_in_use(agents, imported=True) == {"fjord"} | expected


@in_virtual_time
async def test_doctor_fails_while_a_udp_port_keeps_clients_in_an_unrouted_cluster(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        for cluster in ("fjord", "north"):
            deploy(agents, cluster, "DNS", **IMPORTED)
        agents.dropped.update(deploy(agents, "west", "DNS", **IMPORTED))
        await agents.settle(30)
        doctor = await agents.command("doctor")
        assert (doctor.status, "shop/cart" in doctor.out, "west" in doctor.out) == (1, True, True)
        await agents.decide("fjord", "drain", "west", "drained")
        await agents.clock.sleep(2)
        assert (await agents.command("doctor")).status == 0
        await agents.decide("fjord", "drain", "west", "undrained")
        agents.dropped.clear()
        await agents.clock.sleep(30)
        assert (await agents.command("doctor")).status == 0
