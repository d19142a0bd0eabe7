"""The real Closer on the real Host, behind a firewall like GKE's."""

import asyncio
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
from replicator.dataplane.node_agent.orders import Document, Order, Target
from testbed.lone_node import BACKEND_PORT, IPV4, PORT, LoneNode, missing
from testbed.waiting import eventually
from tests.e2e.node_connections import is_reset, synced, works

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]

FRONTEND = IPV4.service, PORT


async def ready(*_):
    return {("http", "TCP"): {(IPV4.spare, BACKEND_PORT)}}


@pytest.fixture
async def node():
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as stack:
        net, host = LoneNode(stack, IPV4), Host(SimpleNamespace(sync=synced))
        net.firewall_like_gke()
        stack.enter_context(net.node.entered())
        closer = Closer(host, ready, SystemClock(), Random(1), NodeMetrics())
        task = asyncio.create_task(closer.run())
        yield net, closer
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await host.tidy(now=True)


def order(closer, *, outage):
    target = Target(
        "shop", "cart", "west", "http", "TCP", BACKEND_PORT, outage, probe=True, since_ns=1
    )
    due = Order(target, (FRONTEND,), frozenset([IPV4.backend]))
    closer.update(Document(time.time_ns(), (due,)))


@pytest.mark.slow
async def test_an_outage_spares_a_connection_until_its_backend_goes_dark(node):
    net, closer = node
    client, server = net.connect(net.pod, FRONTEND)
    order(closer, outage=True)
    [kept] = await eventually(closer.kept, seconds=40)
    assert (kept.reason, works(client, server)) == ("backend_answers", True)
    net.darken()
    order(closer, outage=True)
    await eventually(lambda: is_reset(client), seconds=40)


async def test_a_planned_closing_resets_both_ends(node):
    net, closer = node
    ends = net.connect(net.pod, FRONTEND)
    order(closer, outage=False)
    await eventually(lambda: all(map(is_reset, ends)), seconds=40)


async def test_the_entry_of_a_client_that_timed_out_is_removed_and_not_reported(node):
    net, closer = node
    client, _ = net.connect(net.pod, FRONTEND)
    net.darken()
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 100)
    client.send(b"?")
    with pytest.raises(TimeoutError, match="Connection timed out"):
        client.recv(1)
    assert "ESTABLISHED" in net.node.run("conntrack", "--dump")
    order(closer, outage=True)
    await eventually(lambda: "ESTABLISHED" not in net.node.run("conntrack", "--dump"), seconds=40)
    assert closer.kept() == ()
