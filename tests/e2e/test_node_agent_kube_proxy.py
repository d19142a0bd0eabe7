"""A node agent beside the real kube-proxy and API server, in namespaces without a route out."""

import asyncio
import select
import shutil
import socket
import time
from base64 import b64encode
from contextlib import AsyncExitStack, suppress
from itertools import count

import aiohttp
import pytest

from replicator.dataplane.node_agent import orders
from replicator.dataplane.node_agent.kube_proxy import METRICS_URL, KubeProxy, _gauge
from testbed.kube.control_plane import ControlPlane
from testbed.lone_node import BACKEND_PORT, IPV4, PORT, LoneNode, missing
from testbed.nodes.programs import kubernetes
from testbed.waiting import eventually
from tests.e2e.node_programs import (
    CORE,
    SLICES,
    USER,
    VERSION,
    add_node,
    kube_proxy,
    node_agent,
)

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.slow, pytest.mark.timeout(300)]

KEEPS_UDP_FLOWS = VERSION < (1, 30, 6) or (1, 31) <= VERSION < (1, 31, 2)
"""These releases lack the fix kubernetes/kubernetes#127780."""
SERVICES = {f"s{number}": f"10.200.0.{number}" for number in range(10, 30)}
UNUSED_PORTS = count(20000)
"""Below the ephemeral range. A connection that reuses a port just after its reset is reset too."""


def endpoints(ready):
    return [
        {"addresses": [one], "conditions": {"ready": one == ready, "serving": one == ready}}
        for one in (IPV4.backend, IPV4.spare)
    ]


def ports(number):
    return [{"name": one.lower(), "protocol": one, "port": number} for one in ("TCP", "UDP")]


async def populate(plane):
    create = plane.admin.create
    await add_node(plane, IPV4.node)
    for name, address in SERVICES.items():
        metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
        spec = {"clusterIP": address, "ports": ports(PORT)}
        await create(f"{CORE}/services", {"metadata": metadata, "spec": spec})
        fields = {"endpoints": endpoints(IPV4.backend), "ports": ports(BACKEND_PORT)}
        await create(SLICES, {"metadata": metadata, "addressType": "IPv4", **fields})


@pytest.fixture(params=["iptables", "nftables"])
async def node(request, programs, tmp_path):
    if reason := missing() or (None if shutil.which("iptables") else "iptables is not installed"):
        pytest.skip(reason)
    kubernetes()  # A download needs the machine's network.
    async with AsyncExitStack() as stack:
        net = LoneNode(stack, IPV4)
        net.node.nft("delete table ip proxy")
        net.firewall_like_gke()
        stack.enter_context(net.node.entered())
        http = await stack.enter_async_context(aiohttp.ClientSession())
        plane = await stack.enter_async_context(ControlPlane("lone", 0, programs, tmp_path))
        await populate(plane)
        for program in (kube_proxy(plane, http, request.param), await node_agent(plane, http)):
            stack.push_async_callback(program.kill)
            await program.start()
        yield net, plane, http


async def resets_until_moved(net, client):
    """Reconnect after each reset, until the connection leads to the spare backend."""
    frontend, resets = client.getpeername(), 0
    while True:
        client.settimeout(0)
        with suppress(ConnectionResetError):
            await asyncio.get_running_loop().sock_recv(client, 1)
        resets += 1
        client, server = net.connect(net.pod, frontend, next(UNUSED_PORTS))
        if server.getsockname()[0] == IPV4.spare:
            return resets


async def order_closing(plane):
    target = orders.Target(
        "shop", "", "west", "tcp", "TCP", BACKEND_PORT, outage=False, probe=True, since_ns=1
    )
    due = tuple(
        orders.Order(target._replace(service=name), ((address, PORT),), frozenset([IPV4.backend]))
        for name, address in SERVICES.items()
    )
    entries = orders.encode(orders.Document(time.time_ns(), due))
    data = {key: b64encode(value).decode() for key, value in entries.items()}
    body = {"metadata": {"name": "orders"}, "binaryData": data}
    await plane.admin.create(f"{CORE}/configmaps", body)


async def test_a_slow_kube_proxy_costs_one_reset_per_client_and_one_read_per_service(node):
    net, plane, http = node
    frontends = [(address, PORT) for address in SERVICES.values()]
    clients = [net.connect(net.pod, frontend)[0] for frontend in frontends * 10]
    net.node.set("netfilter/nf_conntrack_udp_timeout", 3600)
    net.pod.socket(IPV4.service, socket.SOCK_DGRAM).sendto(b"", frontends[0])
    assert IPV4.backend in net.node.run("conntrack", "--dump", "--proto=udp")
    mark = await plane.mark()
    for name in SERVICES:
        await plane.admin.patch(f"{SLICES}/{name}", {"endpoints": endpoints(IPV4.spare)})
    without_metrics = KubeProxy(http, metrics="http://127.0.0.1:1/")
    before = await without_metrics.sync()

    await order_closing(plane)
    async with asyncio.timeout(orders.VALID_SECONDS):
        resets = await asyncio.gather(*(resets_until_moved(net, one) for one in clients))

    assert set(resets) == {1}
    await asyncio.sleep(4)  # The next sweeps must not read again.
    reads = [call for call in await plane.calls_since(mark, USER) if SLICES in call.path]
    assert len(reads) == len(SERVICES)
    assert (await without_metrics.sync()).mark != before.mark
    async with http.get(METRICS_URL) as response:
        text = await response.text()
    families = _gauge(text, "last_timestamp_seconds").keys()
    assert set() < families <= _gauge(text, "duration_seconds_count").keys()
    # An outage order relies on kube-proxy to end UDP flows.
    flows = net.node.run("conntrack", "--dump", "--proto=udp")
    assert (IPV4.backend in flows) == KEEPS_UDP_FLOWS


@pytest.mark.covers("PM40")
@pytest.mark.skipif(KEEPS_UDP_FLOWS, reason="this kube-proxy is too old for UDP services")
async def test_a_udp_flow_moves_without_an_order_when_its_endpoint_is_turned_off(node):
    net, plane, _ = node
    servers = {}
    for address in (IPV4.backend, IPV4.spare):
        server = net.backends.socket(address, socket.SOCK_DGRAM)
        server.bind((address, BACKEND_PORT))
        servers[server] = address
    client = net.pod.socket(IPV4.service, socket.SOCK_DGRAM)
    client.connect((SERVICES["s10"], PORT))

    def answered_by():
        client.send(b"?")
        [server] = select.select(servers, [], [], 20)[0]
        server.sendto(*server.recvfrom(1))
        try:
            assert client.recv(1) == b"?"
        except TimeoutError:  # kube-proxy deleted the flow between the request and the reply.
            return None
        return servers[server]

    assert answered_by() == IPV4.backend
    await plane.admin.patch(f"{SLICES}/s10", {"endpoints": endpoints(IPV4.spare)})
    await eventually(lambda: answered_by() == IPV4.spare, seconds=40)
