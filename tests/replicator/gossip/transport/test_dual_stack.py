"""The chart's default address, ``[::]``, works with and without IPv6."""

import socket

import pytest

from replicator.gossip.transport.overload.connection_limiter import listen


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="the kernel has no IPv6")
async def test_the_ipv6_wildcard_accepts_both_families():
    with await listen("::", 0) as server:
        assert server.family == socket.AF_INET6
        socket.create_connection(("127.0.0.1", server.getsockname()[1])).close()


async def test_the_ipv6_wildcard_falls_back_to_ipv4(monkeypatch):
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: False)
    with await listen("::", 0) as server:
        assert server.family == socket.AF_INET
