"""Liveness tests on a real kernel, through a strict firewall and a round trip of 150 ms."""

import asyncio
import socket
import time
from contextlib import ExitStack, suppress
from random import Random

import pytest

from replicator.dataplane.node_agent import netlink, tap
from replicator.dataplane.node_agent.flows import UNTRACKED
from replicator.dataplane.node_agent.host import Host, HostError
from replicator.dataplane.node_agent.liveness import Liveness
from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.result import Result
from testbed.distant_node import DistantNode
from testbed.lone_node import IPV4, IPV6, PORT, missing

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]

ANSWERS, SILENT, UNKNOWN = Liveness
TCP_REPAIR = 19
DEAF, MUTE = "tcp dport {} drop", "tcp sport {} drop"
families = pytest.mark.parametrize("ips", [IPV4, IPV6], ids=["ipv4", "ipv6"])


@pytest.fixture(params=["open", pytest.param("gke", marks=pytest.mark.slow)])
async def start(request):
    """Return a function that makes a node, moves the test into it and returns it with its Host."""
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as stack:
        host = Host(None)

        def make(ips=IPV4, **options):
            net = DistantNode(stack, ips, **options)
            if request.param == "gke":
                net.firewall_like_gke()
            stack.enter_context(net.node.entered())
            return net, host

        yield make
        await host.tidy(now=True)


class Stream:
    """One direction of a connection, with the random bytes that were sent."""

    def __init__(self, sender, receiver):
        self.sender, self.receiver, self.sent, self.rng = sender, receiver, b"", Random(1)
        sender.settimeout(0)
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)

    def send(self, size):
        data = self.rng.randbytes(size)
        with suppress(BlockingIOError):
            self.sent += data[: self.sender.send(data)]

    def end(self):
        self.sender.shutdown(socket.SHUT_WR)
        self.sender = None

    async def is_intact(self):
        if self.sender:
            self.send(1000)
            self.end()
        received = b""
        async with asyncio.timeout(60):
            while chunk := await asyncio.get_running_loop().sock_recv(self.receiver, 1 << 16):
                received += chunk
        return received == self.sent


async def all_intact(pairs):
    streams = [Stream(*ends) for pair in pairs for ends in (pair, pair[::-1])]
    return all(await asyncio.gather(*(stream.is_intact() for stream in streams)))


async def by_port(host, chances=4):
    results = await host.test(await host.flows(lambda _: True), chances)
    return {flow.backend[1]: result for flow, result in results.items()}


def count_own_packets(net):
    """Return a function that tells how many packets the node agent has sent."""
    rule = f"type filter hook output priority 0; meta priority {UNTRACKED} counter"
    net.node.nft(f"table inet count {{ chain out {{ {rule}\n}}\n}}")
    return lambda: int(net.node.run("nft", "list table inet count").split("packets")[1].split()[0])


TABLE = {
    "busy": ANSWERS,
    "idle": ANSWERS,
    "server's window full": ANSWERS,
    "client's window full": ANSWERS,
    "client sent FIN": ANSWERS,
    "server sent FIN": ANSWERS,
    "SYNs dropped": ANSWERS,
    "SYNs rejected": ANSWERS,
    "healed with 10 bytes lost": ANSWERS,
    "healed with 100 kB lost": ANSWERS,
    "dark": SILENT,
    "dark and busy": SILENT,
    "mute": SILENT,
    "deaf": SILENT,
    "deaf server retransmits": SILENT,
    "deaf server sends keepalives": SILENT,
    "server socket gone": SILENT,
}
"""Every listener is closed, no server reads, and the firewall admits no new connection."""
PORTS = {name: 9000 + number for number, name in enumerate(TABLE)}


def rules_for(rule, *prefixes):
    return [rule.format(port) for name, port in PORTS.items() if name.startswith(prefixes)]


async def arrange(net, up, down):
    """Bring each connection into the state that its name gives."""
    net.apply(
        "admit",
        *rules_for("tcp dport {} tcp flags syn drop", "SYNs dropped"),
        *rules_for("tcp dport {} tcp flags syn reject with tcp reset", "SYNs rejected"),
        "ct state new drop",
    )
    lasting = rules_for(DEAF, "dark", "deaf") + rules_for(MUTE, "dark", "mute")
    net.apply("path", *lasting, *rules_for(DEAF, "healed"))
    up["server's window full"].send(1 << 20)
    down["client's window full"].send(1 << 20)
    up["client sent FIN"].end()
    down["server sent FIN"].end()
    up["healed with 10 bytes lost"].send(10)
    up["healed with 100 kB lost"].send(100_000)
    down["deaf server retransmits"].send(100)
    prober = down["deaf server sends keepalives"].sender
    prober.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
        prober.setsockopt(socket.IPPROTO_TCP, option, 1)
    prober.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 100)
    del up["server socket gone"]
    with down.pop("server socket gone").sender as gone:
        gone.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # It closes without a packet.
    await asyncio.sleep(1)
    net.apply("path", *lasting)


async def while_sending(streams, testing):
    task = asyncio.create_task(testing)
    while not task.done():
        for stream in streams:
            stream.send(10)
        await asyncio.sleep(0.02)
    return task.result()


@pytest.mark.parametrize(
    ("ips", "masquerade", "origin"),
    [
        (IPV4, False, "pod"),
        (IPV6, True, "pod"),
        pytest.param(IPV4, True, "pod", marks=pytest.mark.slow),
        pytest.param(IPV6, False, "pod", marks=pytest.mark.slow),
        pytest.param(IPV4, True, "node", marks=pytest.mark.slow),
        pytest.param(IPV6, False, "node", marks=pytest.mark.slow),
    ],
)
async def test_only_dead_connections_are_silent_and_no_byte_changes(start, ips, masquerade, origin):
    net, host = start(ips, masquerade=masquerade)
    pairs = net.connect_all(list(PORTS.values()), getattr(net, origin))
    up = {name: Stream(*pair) for name, pair in zip(TABLE, pairs, strict=True)}
    down = {name: Stream(*pair[::-1]) for name, pair in zip(TABLE, pairs, strict=True)}
    await arrange(net, up, down)

    found = await while_sending([up["busy"], down["busy"], up["dark and busy"]], by_port(host))

    assert {name: found[port] for name, port in PORTS.items()} == TABLE
    for tracker in (net.node, net.firewall):
        entry = tracker.run("conntrack", "--dump", "--proto=tcp", f"--dport={PORTS['idle']}")
        assert (int(entry.split()[2]) > 3600, entry.split()[3]) == (True, "ESTABLISHED")
    net.apply("path")
    assert all(await asyncio.gather(*(one.is_intact() for one in [*up.values(), *down.values()])))


async def test_a_deaf_server_that_sends_new_data_is_silent_once_it_stalls(start):
    net, host = start()
    [(client, server)] = net.connect_all([9000])
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    net.apply("path", DEAF.format(9000))
    streams = [Stream(server, client)]
    for _ in range(5):
        if (found := await while_sending(streams, by_port(host, 2))) != {9000: ANSWERS}:
            break
    assert found == {9000: SILENT}


async def test_a_backend_with_fresh_data_is_sent_nothing(start, monkeypatch):
    monkeypatch.setattr("replicator.dataplane.node_agent.liveness._WATCH_SECONDS", 1)
    net, host = start()
    sent, streams = count_own_packets(net), [Stream(*net.connect_all([9000])[0])]
    assert (await while_sending(streams, by_port(host)), sent()) == ({9000: ANSWERS}, 0)
    await asyncio.sleep(0.5)
    assert (await by_port(host), sent() > 0) == ({9000: ANSWERS}, True)


async def test_one_working_connection_outside_the_sample_keeps_its_backend(start):
    net, host = start()
    for _ in range(6):
        net.connect(net.pod, (IPV4.service, PORT))
    flows = await host.flows(lambda _: True)
    net.apply("path", *(MUTE.format(flow.source[1]) for flow in flows[:-1]))
    assert await host.test(flows, 4) == dict.fromkeys(flows, ANSWERS)


async def test_idle_connections_answer_although_every_second_packet_is_lost(start):
    net, host = start()
    ports = list(range(9000, 9010))
    pairs = net.connect_all(ports)
    loss = "tcp {} {} numgen inc mod 2 == 0 drop"
    net.apply("path", *(loss.format(end, port) for end in ("sport", "dport") for port in ports))
    assert await by_port(host) == dict.fromkeys(ports, ANSWERS)
    net.apply("path")
    assert await all_intact(pairs)


async def test_a_firewall_that_rejects_keepalives_does_not_reset_the_client(start):
    net, host = start()
    pairs = net.connect_all([9000])
    net.apply("path", "tcp dport 9000 tcp doff 5 reject with tcp reset")
    await by_port(host, 2)
    assert await all_intact(pairs)


async def test_a_starved_node_agent_decides_the_same(start):
    net, host = start()
    net.connect_all([9000, 9001])
    net.apply("path", DEAF.format(9001))
    task = asyncio.create_task(by_port(host, 2))
    await asyncio.sleep(0.15)
    time.sleep(1.5)  # noqa: ASYNC251 - the starvation
    assert await task == {9000: ANSWERS, 9001: SILENT}


@pytest.mark.parametrize("fault", ["client gone", "node refuses", "overflow", "too late"])
async def test_an_incomplete_test_of_a_dark_backend_is_unknown(start, monkeypatch, fault):
    net, host = start()
    net.connect_all(list(range(9000, 9020)))
    net.darken()
    if fault == "client gone":
        net.pod.ip("address flush dev eth0")
    elif fault == "node refuses":
        net.node.nft("table ip f { chain c { type filter hook output priority 0; oif wan drop;};}")
    elif fault == "overflow":
        monkeypatch.setattr(netlink, "_LOG_BYTES", 1)
    else:
        monkeypatch.setattr(tap, "_LONGEST_SECONDS", 1)
    assert set((await by_port(host)).values()) == {UNKNOWN}


async def test_a_test_whose_rules_were_flushed_fails_and_the_next_one_works(start):
    net, host = start()
    net.connect_all([9000])
    await by_port(host)
    net.node.nft("delete table inet replicator-test")
    with pytest.raises(HostError, match="nft failed"):
        await by_port(host)
    await host.tidy()
    assert await asyncio.gather(by_port(host), by_port(host)) == [{9000: ANSWERS}] * 2
    await host.tidy()
    assert "replicator" not in net.node.run("nft", "list", "tables")


@families
async def test_a_blackhole_route_is_no_route_for_probes_and_silence_for_connections(start, ips):
    net, host = start(ips)
    net.connect_all([9000])
    net.node.ip(f"route add blackhole {ips.backend}")
    assert (await dial_tcp(ips.backend, 9000, 5))[0] is Result.NO_ROUTE
    assert await by_port(host, 1) == {9000: SILENT}


@families
async def test_keepalives_and_resets_follow_a_route_for_the_clients_address(start, ips):
    net, host = start(ips)
    net.node.ip(
        f"route add {ips.backend} dev wan table 2", f"route add {ips.backend} via {ips.at(3, 2)}"
    )
    version = "-4" if ips is IPV4 else "-6"
    net.node.run("ip", version, "rule", "add", "from", ips.at(1, 2), "lookup", "2")
    [ends] = net.connect_all([9000])
    assert await by_port(host) == {9000: ANSWERS}
    await host.reset(await host.flows(lambda _: True))
    await asyncio.sleep(0.7)
    await host.tidy()
    for end in ends:
        with pytest.raises(ConnectionResetError):
            end.recv(1)
