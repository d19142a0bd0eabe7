"""Test connects through the real server and the agent's client, on loopback."""

import asyncio
import select
import socket
from base64 import b64encode
from contextlib import AsyncExitStack
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web

from clusters.runtime.clock import SystemClock
from replicator.dataplane.connections.nodes import NodeAgents
from replicator.dataplane.node_agent import connects, server
from replicator.dataplane.node_agent.api import OrderWatch
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.dataplane.node_agent.report import Report
from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.result import Result
from tests.support.clock import FakeClock
from tests.support.listed_nodes import ListedNodes

TOKEN = b"secret"


class Node:
    """A node agent whose ConfigMap lists ``listed``, but not ``unlisted``."""

    def __init__(self, stack, dial=None):
        self.clock, self.dials, self.documents = FakeClock(), [], []
        self.listed, self.unlisted = (
            stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
            for _ in range(2)
        )
        self.watch = OrderWatch("ns", "orders", self.documents.append, self.clock)
        connecting = connects.Connects(lambda: self.watch.permitted, dial or self._dial, self.clock)
        self.app = server.application(
            NodeMetrics(), lambda: self.watch.token, self._report, connecting.connect
        )

    async def _report(self, _):
        return Report(SystemClock().wall_ns(), "")

    async def _dial(self, address, port, seconds):
        self.dials.append((address, port))
        return await dial_tcp(address, port, seconds)

    async def store(self, entry):
        entries = {"token": TOKEN, connects.KEY: entry}
        data = {key: b64encode(value).decode() for key, value in entries.items()}
        await self.watch.listed(None, SimpleNamespace(items=[{"binaryData": data}]))

    async def post(self, endpoint, token=TOKEN):
        url, query = f"http://127.0.0.1:{self.port}/v1/connect", {"to": connects.name(endpoint)}
        headers = {"Authorization": f"Bearer {token.decode()}"} if token else {}
        async with aiohttp.request("POST", url, params=query, headers=headers) as response:
            return response.status


@pytest.fixture
async def node():
    async with AsyncExitStack() as stack:
        made = Node(stack)
        await made.store(connects.encode([made.listed]))
        made.port = await stack.enter_async_context(server.serving(made.app, "127.0.0.1", 0))
        yield made


@pytest.mark.parametrize("token", [b"", b"wrong"])
async def test_a_request_without_the_token_dials_nothing(node, token):
    assert (await node.post(node.listed, token), node.dials) == (401, [])


async def test_a_request_for_an_unlisted_endpoint_dials_nothing(node):
    assert (await node.post(node.unlisted), node.dials) == (403, [])


async def test_requests_in_quick_succession_dial_once(node):
    statuses = await asyncio.gather(*(node.post(node.listed) for _ in range(3)))
    assert (sorted(statuses), node.dials) == ([200, 403, 403], [node.listed])
    node.clock.advance(5)
    assert await node.post(node.listed) == 200


@pytest.mark.parametrize("entry", [b"", b"localhost 80\n", b"127.0.0.1 0\n", b"127.0.0.1", b"\xff"])
async def test_an_empty_or_invalid_list_permits_nothing_and_leaves_the_orders_readable(node, entry):
    await node.store(entry)
    assert (node.watch.permitted, node.watch.obstacle, len(node.documents)) == ({}, "", 2)


async def test_the_agent_gets_a_result_only_from_node_agents_that_connect(node):
    async with server.serving(web.Application(), "127.0.0.1", 0) as without_route:
        ports = {"new": node.port, "release 1.4": without_route}
        listed = ListedNodes({name: ("127.0.0.1", port) for name, port in ports.items()})
        agents = NodeAgents(listed, "ns", "orders", SystemClock())
        await agents.ask(TOKEN, lambda *_: None, count=False)
        results = await agents.connect(TOKEN, node.listed)
    assert results == {"new": Result.ACCEPTED, "release 1.4": None}


@pytest.mark.linux("withholding the last ACK")
@pytest.mark.parametrize("full", [False, True])
async def test_the_server_gets_a_connection_only_if_the_agent_asks_for_the_full_handshake(full):
    async with AsyncExitStack() as stack:
        node, pod = (
            Node(stack, dial_tcp),
            stack.enter_context(socket.create_server(("127.0.0.1", 0))),
        )
        await node.store(connects.encode([pod.getsockname()]))
        port = await stack.enter_async_context(server.serving(node.app, "127.0.0.1", 0))
        agents = NodeAgents(
            ListedNodes({"node": ("127.0.0.1", port)}), "ns", "orders", SystemClock()
        )
        await agents.ask(TOKEN, lambda *_: None, count=False)
        results = await agents.connect(TOKEN, pod.getsockname(), full_handshake=full)
        assert results == {"node": Result.ACCEPTED}
        assert bool(select.select([pod], [], [], 5 * full)[0]) is full
