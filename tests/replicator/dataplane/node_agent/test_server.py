"""The node agent's listener, on loopback."""

import asyncio
import socket
from contextlib import ExitStack

import aiohttp
import pytest

from replicator.dataplane.node_agent import server
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.errors import ConfigError


def serving(port=0):
    return server.serving(server.application(NodeMetrics(), bytes, None, None), "127.0.0.1", port)


@pytest.mark.parametrize("sent", [b"", b"GET /hea", b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n"])
async def test_idle_connections_over_the_limit_are_closed_and_requests_succeed(monkeypatch, sent):
    monkeypatch.setattr(server, "_MAX_CONNECTIONS", 4)
    monkeypatch.setattr(server, "_REQUEST_SECONDS", 3600)
    async with serving() as port, aiohttp.ClientSession() as http, asyncio.timeout(30):
        with ExitStack() as stack:
            readers = []
            for _ in range(20):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                stack.callback(writer.close)
                writer.write(sent)
                readers.append(reader)
            await asyncio.gather(*(one.read() for one in readers[:-4]), return_exceptions=True)
            async with http.get(f"http://127.0.0.1:{port}/healthz") as response:
                assert (response.status, response.headers["Connection"]) == (200, "close")


async def test_a_port_in_use_is_a_configuration_error():
    taken = socket.create_server(("127.0.0.1", 0))
    with taken, pytest.raises(ConfigError, match="cannot listen on port"):
        async with serving(taken.getsockname()[1]):
            pass
