"""An IPv6-only cluster in namespaces: the real API server, kube-proxy, agents and a node agent."""

import asyncio
import json
import sys
from contextlib import AsyncExitStack
from datetime import UTC, datetime

import aiohttp
import pytest

from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.result import Result
from replicator.gossip.transport.certificate_authority import create_ca, issue, save_pair
from testbed import logging_servers
from testbed.kube.control_plane import ControlPlane
from testbed.kube.processes import Program
from testbed.lone_node import BACKEND_PORT, IPV6, NODE_PORT, PORT, LoneNode, missing
from testbed.nodes.programs import kubernetes
from testbed.objects import service
from tests.e2e.node_programs import CORE, SLICES, add_node, kube_proxy, node_agent

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.slow, pytest.mark.timeout(400)]
CLUSTER_IP = "fd00:200::10"


@pytest.fixture
async def stack():
    if reason := missing():
        pytest.skip(reason)
    kubernetes()  # A download needs the machine's network.
    async with AsyncExitStack() as made:
        yield made


async def start(stack, program):
    stack.push_async_callback(program.kill)
    await program.start()


async def start_cluster(stack, net, programs, folder):
    """Move the test to the node, and start its control plane and kube-proxy as kubeadm would."""
    net.node.nft("delete table ip6 proxy")
    stack.enter_context(net.node.entered())
    http = await stack.enter_async_context(aiohttp.ClientSession())
    plane = await stack.enter_async_context(
        ControlPlane("east", 0, programs, folder, ipv6_only=True)
    )
    await add_node(plane, IPV6.node)
    addresses = (
        "--bind-address=::",
        "--healthz-bind-address=[::]:10256",
        "--metrics-bind-address=[::1]:10249",
    )
    await start(
        stack, kube_proxy(plane, http, "nftables", *addresses, "--iptables-min-sync-period=1s")
    )
    return plane, http


async def create_cart(plane):
    port = {"name": "http", "port": PORT, "nodePort": NODE_PORT}
    spec = {"type": "NodePort", "clusterIP": CLUSTER_IP, "ports": [port]}
    await plane.admin.create(f"{CORE}/services", {**service("cart", affinity="none"), "spec": spec})


def slice_of(*addresses):
    labels = {"kubernetes.io/service-name": "cart"}
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "cart", "namespace": "shop", "labels": labels},
        "addressType": "IPv6",
        "ports": [{"name": "http", "port": BACKEND_PORT, "protocol": "TCP"}],
        "endpoints": [{"addresses": [address]} for address in addresses],
    }


def agent(folder, authority, ready_event, **settings):
    folder.mkdir(exist_ok=True)
    save_pair(issue(authority, folder.name, [], datetime.now(UTC)), authority, folder)
    config = {
        "clusterset": "prod",
        "cluster": folder.name,
        "listen": "[::]:7443",
        "health": None,
        "state": "state",
        "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
    }
    (folder / "agent.yaml").write_text(json.dumps(config | settings))

    async def is_ready():
        return ready_event in (folder / "log").read_text()

    command = [sys.executable, "-m", "replicator", "agent", f"--config={folder}/agent.yaml"]
    return Program(folder.name, command, log=folder / "log", ready=is_ready)


async def until_routed(net, *backends):
    """Wait until kube-proxy's rules lead to exactly these backends."""
    async with asyncio.timeout(90):
        while True:
            rules = net.node.run("nft", "list ruleset ip6").splitlines()
            dnat = "".join(rule for rule in rules if "dnat" in rule)
            if tuple(pod for pod in (IPV6.backend, IPV6.spare) if pod in dnat) == backends:
                return
            await asyncio.sleep(0.3)


async def test_new_and_open_connections_leave_a_dead_remote_pod(stack, programs, tmp_path):
    net, authority = LoneNode(stack, IPV6), create_ca("prod", datetime.now(UTC))
    plane, http = await start_cluster(stack, net, programs, tmp_path)
    await create_cart(plane)
    await plane.admin.create(f"{CORE}/configmaps", {"metadata": {"name": "orders"}})
    await start(stack, await node_agent(plane, http))
    source = tmp_path / "west" / "source"
    source.mkdir(parents=True)
    (source / "cart.yaml").write_text(json.dumps(slice_of(IPV6.backend, IPV6.spare)))
    west = agent(
        source.parent,
        authority,
        "agent_started",
        source={"kind": "directory", "path": "source", "export": "all"},
        target={"mode": "none"},
    )
    net.outside.ip("link set lo up")
    with net.outside.entered():
        await start(stack, west)
    east = agent(
        tmp_path / "east",
        authority,
        "data_path_changed",
        peers=[{"cluster": "west", "url": f"https://[{IPV6.at(3, 2)}]:7443"}],
        source={"kind": "kubernetes", "kubeconfig": str(plane.admin_kubeconfig)},
        target={"mode": "mcs", "node_agents": "orders"},
        lease={"enabled": False, "namespace": "shop"},
        probes={"enabled": True},
    )
    await start(stack, east)
    await until_routed(net, IPV6.backend, IPV6.spare)

    def clients_by_backend():
        ends = [net.connect(net.pod, (CLUSTER_IP, PORT)) for _ in range(40)]
        return {server.getsockname()[0]: client for client, server in ends}

    stranded = clients_by_backend()[IPV6.backend]
    net.darken()
    await until_routed(net, IPV6.spare)
    assert clients_by_backend().keys() == {IPV6.spare}
    with pytest.raises(ConnectionResetError):
        stranded.recv(1)


async def test_a_server_behind_a_node_port_of_kube_proxy_logs_no_probes(stack, programs, tmp_path):
    net = LoneNode(stack, IPV6)
    net.listener.close()
    server = await stack.enter_async_context(
        logging_servers.running("redis", net.backends, tmp_path)
    )
    plane, _ = await start_cluster(stack, net, programs, tmp_path)
    await create_cart(plane)
    await plane.admin.create(SLICES, slice_of(IPV6.backend))
    await until_routed(net, IPV6.backend)
    before = await server.count_lines()
    with net.outside.entered():
        results = {(await dial_tcp(IPV6.node, NODE_PORT, 0.95))[0] for _ in range(1000)}
    assert results == {Result.ACCEPTED}
    assert await server.lines_since(before) <= 1
