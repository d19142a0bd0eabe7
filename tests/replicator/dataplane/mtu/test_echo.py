"""The sockets of MTU tests on loopback. ``tests/e2e/test_mtu.py`` tests paths that drop packets."""

import socket

import pytest

from replicator.dataplane.mtu.echo import Method, Reply, known_mtu, negotiate, send

pytestmark = pytest.mark.linux("TCP_INFO")
HOST = "127.0.0.1"


async def test_negotiation_returns_the_packet_size_that_the_server_allows():
    with socket.socket() as server:
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1300)
        server.bind((HOST, 0))
        assert await negotiate(*server.getsockname(), 5.0) is None
        server.listen()
        assert (await negotiate(*server.getsockname(), 5.0)).size == 1340


async def test_a_closed_udp_port_answers_and_a_listening_one_does_not(monkeypatch):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((HOST, 0))
        monkeypatch.setattr("replicator.dataplane.mtu.echo._DISCARD_PORT", server.getsockname()[1])
        assert await send(Method.UDP, HOST, 1500, 0.01) is Reply.LOST
        assert len(server.recv(2000)) == 1472
        server.connect(server.getsockname())  # It keeps the port, but closes it to others.
        assert await send(Method.UDP, HOST, 1500, 5.0) is Reply.ANSWERED
        assert await send(Method.UDP, HOST, known_mtu(HOST) + 1, 5.0) is Reply.TOO_BIG
