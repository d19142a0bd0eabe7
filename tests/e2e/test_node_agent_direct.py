"""The real Closer and Host with direct connections, in network namespaces."""

import asyncio
import errno
import select
import socket
import time
from contextlib import ExitStack
from random import Random
from types import SimpleNamespace

import pytest

from clusters.runtime.clock import SystemClock
from replicator.dataplane.node_agent.closer import Closer
from replicator.dataplane.node_agent.host import Host
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.dataplane.node_agent.orders import Document, Order, Target, decode, encode
from replicator.dataplane.node_agent.refusals import Refused
from replicator.dataplane.node_agent.report import count_open
from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.result import Result
from testbed.lone_node import BACKEND_PORT, IPV4, IPV6, PORT, LoneNode, missing
from testbed.waiting import eventually
from tests.e2e.node_connections import is_reset, synced, works

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]

NETWORKS = [
    pytest.param((IPV4, False), id="ipv4"),
    pytest.param((IPV6, False), id="ipv6", marks=pytest.mark.slow),
    pytest.param((IPV4, True), id="ipv4-bridge-masquerade", marks=pytest.mark.slow),
    pytest.param((IPV6, True), id="ipv6-bridge-masquerade", marks=pytest.mark.slow),
]


@pytest.fixture(params=NETWORKS)
async def net(request):
    if reason := missing():
        pytest.skip(reason)
    ips, like_k3s = request.param
    with ExitStack() as stack:
        made = LoneNode(stack, ips, bridged=like_k3s)
        if like_k3s:
            made.node.nft(f"add rule {ips.nft} proxy post oif backends masquerade fully-random")
        stack.enter_context(made.node.entered())
        made.host, made.backend = Host(SimpleNamespace(sync=synced)), (ips.backend, BACKEND_PORT)
        yield made
        await made.host.tidy(now=True)


@pytest.fixture
async def closer(net):
    async def ready(*_):
        return {("http", "TCP"): {(net.ips.spare, BACKEND_PORT)}}

    made = Closer(net.host, ready, SystemClock(), Random(1), NodeMetrics())
    task = asyncio.create_task(made.run())
    yield made
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def order(net, closer, *, outage, also=()):
    target = Target(
        "shop", "cart", "west", "http", "TCP", BACKEND_PORT, outage, probe=True, since_ns=1
    )
    addresses = frozenset([net.ips.backend, *also])
    entries = encode(Document(time.time_ns(), (Order(target, (), addresses, addresses),)))
    closer.update(decode(entries))


def handshake(origin, to):
    client = origin.socket(to[0])
    client.settimeout(0)
    client.connect_ex(to)
    return client


async def test_a_count_has_pods_and_the_host_but_no_agent_and_no_forwarded_client(net):
    for origin in (net.pod, net.pod, net.node, *[net.outside] * 4):
        net.connect(origin, net.backend)
    for agents, expected in (((), 3), ((net.ips.at(1, 2),), 1)):
        [row], complete = await count_open(net.host, agents)
        assert (row.backend, row.connections, complete) == (net.ips.backend, expected, True)
    assert await count_open(net.host) == ((), False)


async def test_a_planned_closing_resets_local_clients_but_no_forwarded_one_or_other_port(
    net, closer
):
    ends = [*net.connect(net.pod, net.backend), *net.connect(net.node, net.backend)]
    forwarded = net.connect(net.outside, net.backend)
    net.listener = net.backends.socket(net.ips.backend)
    net.listener.listen()
    unlisted = net.connect(net.pod, (net.ips.backend, net.listener.getsockname()[1]))
    order(net, closer, outage=False)
    await eventually(lambda: all(map(is_reset, ends)), seconds=40)
    assert (works(*forwarded), works(*unlisted)) == (True, True)


async def test_an_outage_resets_clients_and_refuses_their_stuck_handshakes_but_no_probe(
    net, closer
):
    clients = [net.connect(origin, net.backend)[0] for origin in (net.pod, net.node)]
    net.darken()
    order(net, closer, outage=True)
    await eventually(lambda: all(map(is_reset, clients)), seconds=40)
    await eventually(lambda: "replicator-refuse" in net.node.run("nft", "list", "tables"))
    other, *again = (handshake(one, net.backend) for one in (net.outside, net.pod, net.node))
    assert (await dial_tcp(*net.backend, 4))[0] is Result.TIMEOUT
    await eventually(lambda: all(map(is_reset, again)), seconds=40)
    errors = [one.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for one in (other, *again)]
    assert errors == [0, errno.ECONNREFUSED, errno.ECONNREFUSED]
    closer.update(Document())
    await eventually(lambda: "replicator" not in net.node.run("nft", "list", "tables"), seconds=40)


@pytest.mark.covers("PM38")
@pytest.mark.slow
@pytest.mark.parametrize("net", [(IPV4, False), (IPV6, False)], ids=["ipv4", "ipv6"], indirect=True)
async def test_an_order_with_firewall_rules_in_an_address_adds_none_and_redirects_no_client(
    net, closer
):
    ips, ip = net.ips, net.ips.nft
    elsewhere = ips.at(2, 4)
    net.backends.ip(f"address add {elsewhere}/{ips.prefix} dev eth0")
    net.route_to(ips.spare)
    with_rules = f"""{elsewhere} . 1 }}
        add table {ip} foreign
        add chain {ip} foreign pre {{ type nat hook prerouting priority -110; }}
        add rule {ip} foreign pre tcp dport {PORT} dnat to {elsewhere}
        add element inet replicator-refuse endpoints_{ip} {{ {elsewhere}"""
    redirected = net.backends.socket(elsewhere)
    redirected.bind((elsewhere, PORT))
    redirected.listen()
    client, _ = net.connect(net.pod, net.backend)
    net.darken()
    order(net, closer, outage=True, also=[with_rules])
    await eventually(lambda: is_reset(client), seconds=40)
    await eventually(lambda: "replicator-refuse" in net.node.run("nft", "list", "tables"))

    client = net.pod.socket(ips.service)
    client.connect((ips.service, PORT))
    assert select.select([net.listener, redirected], [], [], 20)[0] == [net.listener]
    assert "foreign" not in net.node.run("nft", "list", "tables")


@pytest.mark.parametrize(("lost", "error"), [(0, 0), (1, 0), (2, errno.ECONNREFUSED)])
async def test_a_handshake_is_refused_only_after_it_lost_two_packets(net, lost, error):
    rule = f"tcp flags == syn numgen inc mod 100 < {lost} drop"
    net.backends.nft(
        f"table inet loss {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}"
    )
    client = net.ips.at(1, 2), BACKEND_PORT
    await net.host.refuse(Refused(frozenset([client]), frozenset([net.backend])))
    assert net.pod.socket(net.ips.backend).connect_ex(net.backend) == error
