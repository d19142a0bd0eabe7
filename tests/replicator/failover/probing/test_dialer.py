"""Real connects to loopback sockets."""

import asyncio
import errno
import select
import socket
from unittest.mock import patch

import pytest

from clusters.model import Endpoint, Port
from clusters.runtime.clock import SystemClock
from replicator.dataplane.mtu.echo import SOCKETS, packets_with_handshake
from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.reachability import Result
from tests.support.probing import CART, FakeProbeTargets


@pytest.fixture
def server():
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock


@pytest.mark.parametrize("seconds", [5, 0], ids=["in time", "noticed after the deadline"])
async def test_full_handshake_closes_its_connection_without_sending_data(server, seconds):
    server.listen()
    result, rtt = await dial_tcp(*server.getsockname(), seconds, full_handshake=True)
    assert (result, rtt > 0) == (Result.ACCEPTED, True)
    with server.accept()[0] as connection:
        assert connection.recv(1) == b""


async def test_closed_port_is_reported_as_refused(server):
    assert (await dial_tcp(*server.getsockname(), 5))[0] is Result.REFUSED


@pytest.mark.linux("dropping SYNs when the backlog is full")
async def test_dropped_syn_is_reported_as_a_timeout(server):
    server.listen(0)
    with socket.create_connection(server.getsockname()):
        assert (await dial_tcp(*server.getsockname(), 0.02))[0] is Result.TIMEOUT


async def test_file_descriptor_exhaustion_is_reported_as_a_local_error(server):
    with patch("socket.socket", side_effect=OSError(errno.EMFILE, "Too many open files")):
        assert (await dial_tcp(*server.getsockname(), 5))[0] is Result.LOCAL_ERROR


async def probe_as_leader(address, port, full):
    source, results = (
        FakeProbeTargets(west={CART: [Endpoint(address, (Port("", port),))]}),
        asyncio.Queue(),
    )
    scope = Scope(full_handshake=full)
    prober = Prober(
        source,
        SystemClock(),
        dial_tcp,
        lambda: scope,
        count=lambda _, result: results.put_nowait(result),
    )
    task = asyncio.create_task(prober.run())
    assert await results.get() is Result.ACCEPTED
    task.cancel()


async def probe_for_mtu(address, port, full):
    assert await packets_with_handshake(SOCKETS, full=full).negotiate(address, port, 5)


@pytest.mark.linux("withholding the last ACK")
@pytest.mark.parametrize("probe", [probe_as_leader, probe_for_mtu])
@pytest.mark.parametrize("full", [False, True])
async def test_the_server_gets_a_connection_only_with_the_full_handshake(server, probe, full):
    server.listen()
    await probe(*server.getsockname(), full)
    assert bool(select.select([server], [], [], 5 * full)[0]) is full
