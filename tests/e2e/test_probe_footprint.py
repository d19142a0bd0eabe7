"""What real servers and the kernel see of probes, in network namespaces."""

import asyncio
import os
import select
import signal
import socket
import struct
import time
from contextlib import ExitStack

import pytest

from clusters.model import Endpoint, Port
from clusters.runtime.clock import SystemClock
from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.result import Result
from testbed import logging_servers
from testbed.lone_node import BACKEND_PORT, IPV4, IPV6, NODE_PORT, LoneNode, missing
from testbed.tunnel import Tunnel
from tests.support.probing import CART, FakeProbeTargets

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]
families = pytest.mark.parametrize("ips", [IPV4, IPV6], ids=["ipv4", "ipv6"])
SERVERS = ["redis", *(pytest.param(name, marks=pytest.mark.slow) for name in ("postgresql", "web"))]
ROUTINE_SECONDS = 0.95


@pytest.fixture
def stack():
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as made:
        yield made


async def probe(host, address, port, count=1, seconds=ROUTINE_SECONDS, **options):
    with host.entered():
        return {(await dial_tcp(address, port, seconds, **options))[0] for _ in range(count)}


@pytest.mark.timeout(600)
@families
@pytest.mark.parametrize("name", SERVERS)
async def test_a_server_logs_probes_only_with_the_full_handshake(stack, tmp_path, name, ips):
    net = LoneNode(stack, ips, masquerade=True)
    net.listener.close()
    async with logging_servers.running(name, net.backends, tmp_path) as server:
        before = await server.count_lines()
        await probe(net.outside, ips.backend, 1, seconds=20)  # Neighbor discovery can take seconds.
        assert await probe(net.outside, ips.backend, BACKEND_PORT, 500) == {Result.ACCEPTED}
        assert await probe(net.outside, ips.node, NODE_PORT, 500) == {Result.ACCEPTED}
        assert await server.lines_since(before) <= 1

        before = await server.count_lines()
        await probe(net.outside, ips.node, NODE_PORT, 20, full_handshake=True)
        assert await server.lines_since(before) > 1


async def test_a_probe_holds_a_conntrack_entry_for_ten_seconds_and_no_socket(stack):
    net = LoneNode(stack, IPV4, masquerade=True)
    assert await probe(net.outside, IPV4.node, NODE_PORT) == {Result.ACCEPTED}
    _, _, seconds, state, *_ = net.node.run("conntrack", "--dump", "--proto=tcp").split()
    assert (state, int(seconds) <= 10) == ("CLOSE", True)
    for host in (net.outside, net.backends):
        assert host.run("ss", "--tcp", "--no-header", "state", "connected") == ""


@families
@pytest.mark.parametrize("answers", [True, False], ids=["answered", "dropped"])
async def test_a_stall_neither_shows_a_probe_to_the_server_nor_changes_its_result(
    stack, ips, answers
):
    net = Tunnel(stack, ips)
    listener = net.far.socket(net.far_address)
    listener.bind(("", BACKEND_PORT))
    listener.listen()
    assert await probe(net.near, net.far_address, 1, seconds=20) == {Result.REFUSED}
    net.drops = lambda *_: not answers
    # The stall outlasts the delay of the ACK, and that of a resent SYN or SYN-ACK.
    asyncio.get_running_loop().call_soon(time.sleep, 1.3)
    results = await probe(net.near, net.far_address, BACKEND_PORT)
    assert results == {Result.ACCEPTED if answers else Result.TIMEOUT}
    assert select.select([listener], [], [], 0)[0] == []


@families
@pytest.mark.parametrize("icmp", ["accept", "drop"])
async def test_a_probe_succeeds_from_a_port_that_the_server_still_holds(stack, ips, icmp):
    """A NAT that reuses ports early has this effect. The server answers with a bare ACK."""
    net = Tunnel(stack, ips)
    listener = net.far.socket(net.far_address)
    listener.bind(("", BACKEND_PORT))
    listener.listen()
    assert await probe(net.near, net.far_address, 1, seconds=20) == {Result.REFUSED}
    net.filter("output", f"icmp type time-exceeded {icmp}; icmpv6 type time-exceeded {icmp}")
    net.near.set("ipv4/ip_local_port_range", "40000 40001")
    clients = [net.near.socket(net.far_address) for _ in range(2)]
    for client in clients:
        client.connect((net.far_address, BACKEND_PORT))
        stack.enter_context(listener.accept()[0])
    net.near.nft("table inet lost { chain out { type filter hook output priority 0; drop; }; }")
    for client in clients:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
    net.near.nft("delete table inet lost")
    assert await probe(net.near, net.far_address, BACKEND_PORT, seconds=0.5) == {Result.ACCEPTED}
    assert select.select([listener], [], [], 0)[0] == []


@pytest.mark.parametrize("syncookies", [0, 1, 2])
async def test_probes_time_out_exactly_while_the_accept_queue_is_full(stack, syncookies):
    net = LoneNode(stack, IPV4)
    net.backends.set("ipv4/tcp_syncookies", syncookies)
    net.listener.listen(4)
    for _ in range(5):
        assert await probe(net.outside, IPV4.node, NODE_PORT, 10) == {Result.ACCEPTED}
        net.pod.socket(IPV4.backend).connect((IPV4.backend, BACKEND_PORT))
    assert await probe(net.outside, IPV4.node, NODE_PORT, 3, 0.05) == {Result.TIMEOUT}
    net.listener.accept()[0].close()
    assert await probe(net.outside, IPV4.node, NODE_PORT) == {Result.ACCEPTED}


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_a_frozen_server_is_left_once_clients_fill_its_queue_and_used_again_later(
    stack, tmp_path
):
    net, clock = LoneNode(stack, IPV4), SystemClock()
    net.listener.close()
    source = FakeProbeTargets(west={CART: [Endpoint(IPV4.backend, (Port("", BACKEND_PORT),))]})
    source.last_heard = lambda _: clock.monotonic()
    prober = Prober(source, clock, dial_tcp, Scope)

    async def until(state):
        async with asyncio.timeout(60):
            while "west" not in prober.paths or prober.paths["west"].state != state:
                await clock.sleep(0.1)

    async with logging_servers.running("redis", net.backends, tmp_path) as server:
        stack.enter_context(net.outside.entered())
        task = asyncio.create_task(prober.run())
        await until("reachable")
        os.kill(server.program.pid, signal.SIGSTOP)
        for _ in range(512):  # Redis's default queue. Clients that give up keep their place in it.
            with net.pod.socket(IPV4.backend) as client:
                client.connect((IPV4.backend, BACKEND_PORT))
        await until("unreachable")
        os.kill(server.program.pid, signal.SIGCONT)
        await until("reachable")
        assert task.cancel()
