"""A node agent counts connections only while it has evidence that conntrack shows them."""

import asyncio
import os
import select
import shutil
import socket
from contextlib import AsyncExitStack
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import aiohttp
import pytest
from aiohttp import web

from clusters.runtime.clock import SystemClock
from replicator.dataplane.node_agent import data_plane, run
from replicator.dataplane.node_agent.host import Host
from replicator.dataplane.node_agent.kube_proxy import KubeProxy
from replicator.dataplane.node_agent.metrics import NodeMetrics
from testbed.kube.build import selected_version
from testbed.kube.control_plane import ControlPlane
from testbed.kube.processes import Program
from testbed.lone_node import (
    BACKEND_PORT,
    IPV4,
    IPV6,
    OTHER_PORT,
    PORT,
    LoneNode,
    kube_proxy_chain,
    missing,
)
from testbed.nodes.programs import kubernetes
from testbed.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]

HEALTH_ADDRESS = "127.0.0.1", 10256
families = pytest.mark.parametrize("ips", [IPV4, IPV6], ids=["ipv4", "ipv6"])


@pytest.fixture
async def stack():
    if reason := missing():
        pytest.skip(reason)
    async with AsyncExitStack() as made:
        yield made


def enter_node(stack, ips=IPV4):
    net = LoneNode(stack, ips)
    stack.enter_context(net.node.entered())
    return net


def program(name):
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


def is_health_port_free():
    """Whether the port can be bound. A killed kube-proxy's sockets can outlast its process."""
    try:
        socket.create_server(HEALTH_ADDRESS).close()
    except OSError:
        return False
    return True


async def serve_health(stack):
    """Answer on the health port, as both kube-proxy and Felix do."""

    async def livez(_):
        return web.json_response({})

    app = web.Application()
    app.router.add_get("/livez", livez)
    runner = web.AppRunner(app)
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await eventually(is_health_port_free)
    await web.TCPSite(runner, *HEALTH_ADDRESS).start()
    return runner


async def start_agent(stack, service=None):
    http = await stack.enter_async_context(aiohttp.ClientSession())
    idle = SimpleNamespace(run=AsyncMock(), kept=tuple, obstacle="")
    agent = run.NodeAgent(Host(KubeProxy(http), service), idle, idle, SystemClock(), NodeMetrics())
    stack.callback(asyncio.create_task(agent.run()).cancel)
    await eventually(partial(agent.report, count=False), lambda one: "starting" not in one.obstacle)
    return agent


async def count(agent):
    """Return the number of connections to Services, or the reason why it is unknown."""
    report = await agent.report(count=True)
    return report.obstacle or sum(one.connections for one in report.open if one.port == PORT)


async def covered_node(stack, ips=IPV4):
    net = enter_node(stack, ips)
    net.node.nft(kube_proxy_chain(ips))
    health = await serve_health(stack)
    net.connect(net.pod, (ips.service, PORT))
    agent = await start_agent(stack, (ips.service, OTHER_PORT))
    assert await count(agent) == 1
    return net, agent, health


@families
@pytest.mark.parametrize("leftovers", [False, True])
async def test_the_count_is_unknown_if_another_proxy_serves_the_health_port(stack, ips, leftovers):
    net = enter_node(stack, ips)
    if leftovers:
        net.node.nft(kube_proxy_chain(ips))
    net.bypass_conntrack(ips.service)
    await serve_health(stack)
    net.connect(net.pod, (ips.service, PORT))
    agent = await start_agent(stack, (ips.service, PORT))
    assert ("conntrack missed" if leftovers else "rules are missing") in str(await count(agent))


async def test_the_next_count_is_unknown_once_another_proxy_starts_and_known_once_it_ends(stack):
    net, agent, _ = await covered_node(stack)
    net.node.ip("link add bpfin.cali type bridge")
    assert "Calico's eBPF mode" in str(await count(agent))
    net.node.ip("link delete bpfin.cali")
    assert await count(agent) == 1


async def test_a_node_agent_notices_another_proxy_without_a_count(stack, monkeypatch):
    monkeypatch.setattr(run, "_RECHECK_SECONDS", 0.05)
    net, agent, _ = await covered_node(stack)
    stack.callback(asyncio.create_task(agent.monitor()).cancel)
    net.node.nft("delete table ip kube-proxy")
    await eventually(partial(agent.report, count=False), lambda one: "missing" in one.obstacle)


async def test_rules_without_kube_proxy_count_only_for_the_time_of_a_restart(stack, monkeypatch):
    _, agent, health = await covered_node(stack)
    await health.cleanup()
    assert await count(agent) == 1
    monkeypatch.setattr(data_plane, "_RESTART_SECONDS", 0)
    assert "kube-proxy is not healthy" in str(await count(agent))


@families
async def test_a_node_stays_covered_with_conntrack_zones_and_without_its_api_server(stack, ips):
    net, agent, _ = await covered_node(stack, ips)
    net.node.nft("""
        table inet zones {
          chain pre { type filter hook prerouting priority raw; ct zone set 7; }
          chain out { type filter hook output priority raw; ct zone set 7; }
        }""")
    assert await count(agent) == 1
    net.listener.close()
    assert await count(agent) == 1
    net.darken()
    assert await count(agent) == 1


async def test_the_server_accepts_no_test_connection(stack):
    net, _, _ = await covered_node(stack)
    assert not select.select([net.listener], [], [], 0)[0]


@pytest.mark.parametrize("name", ["iptables-legacy", "ip6tables-legacy", "ip6tables-nft"])
async def test_the_chains_of_the_kubelet_and_of_ipvs_mode_are_no_evidence(stack, name):
    net = enter_node(stack)
    await serve_health(stack)
    net.node.run(program(name), "-N", "KUBE-FIREWALL")
    net.node.run(name, "-t", "nat", "-N", "KUBE-SERVICES")
    assert "rules are missing" in str(await count(await start_agent(stack)))
    net.node.run(name, "-N", "KUBE-SERVICES")
    assert await count(await start_agent(stack)) == 0


@pytest.mark.parametrize(
    ("host", "expected"),
    [("fd00::1", ("fd00::1", 443)), ("127.0.0.1", None), ("api.example", None)],
)
def test_only_an_address_that_can_be_a_cluster_ip_gets_test_connections(host, expected):
    environ = {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": "443"}
    assert data_plane.api_service(environ) == expected


async def add_service(plane, address):
    create = plane.admin.create
    await plane.create_namespace("shop")
    status = {"addresses": [{"type": "InternalIP", "address": IPV4.node}]}
    await create("/api/v1/nodes", {"metadata": {"name": "lone"}, "status": status})
    metadata = {"name": "far", "labels": {"kubernetes.io/service-name": "far"}}
    spec = {"clusterIP": address, "ports": [{"port": PORT}]}
    await create("/api/v1/namespaces/shop/services", {"metadata": metadata, "spec": spec})
    fields = {"endpoints": [{"addresses": [IPV4.backend]}], "ports": [{"port": BACKEND_PORT}]}
    slices = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
    await create(slices, {"metadata": metadata, "addressType": "IPv4", **fields})


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("mode", "backend"), [("iptables", "nft"), ("iptables", "legacy"), ("nftables", "nft")]
)
async def test_the_real_kube_proxy_is_recognized_until_connections_bypass_it(
    stack, programs, tmp_path, mode, backend
):
    binary, service = kubernetes() / "kube-proxy", ("10.200.0.10", PORT)
    for name in ("iptables", "ip6tables"):
        for suffix in ("", "-save", "-restore"):
            (tmp_path / f"{name}{suffix}").symlink_to(program(f"xtables-{backend}-multi"))
    net = enter_node(stack)
    net.node.nft("delete table ip proxy")
    net.node.ip(f"route add {service[0]} via {IPV4.backend}")
    plane = await stack.enter_async_context(ControlPlane("lone", 0, programs, tmp_path))
    await add_service(plane, service[0])
    proxy = KubeProxy(await stack.enter_async_context(aiohttp.ClientSession()))

    async def is_ready():
        rules = net.node.run("nft", "list ruleset") + net.node.run(f"{tmp_path}/iptables-save")
        return IPV4.backend in rules and await proxy.sync() is not None

    async def start_kube_proxy(*options):
        command = ["env", f"PATH={tmp_path}:{os.environ['PATH']}", str(binary), *options]
        command += [f"--kubeconfig={plane.admin_kubeconfig}", f"--proxy-mode={mode}"]
        command += ["--hostname-override=lone", "--conntrack-max-per-core=0"]
        if tuple(map(int, selected_version().split("."))) < (1, 31):
            command.append("--feature-gates=NFTablesProxyMode=true")
        started = Program("kube-proxy", command, log=tmp_path / "proxy.log", ready=is_ready)
        stack.push_async_callback(started.kill)
        await started.start()
        return started

    running = await start_kube_proxy("--metrics-bind-address=127.0.0.1:1")
    net.connect(net.pod, service)
    agent = await start_agent(stack, service)
    assert await count(agent) == 1
    await running.kill()
    assert await count(agent) == 1
    running = await start_kube_proxy()
    assert (await count(agent), await proxy.mode()) == (1, mode)

    net.bypass_conntrack(service[0])
    net.connect(net.pod, service)
    assert "conntrack missed" in str(await count(agent))
    await running.kill()
    await serve_health(stack)
    assert "conntrack missed" in str(await count(await start_agent(stack, service)))
