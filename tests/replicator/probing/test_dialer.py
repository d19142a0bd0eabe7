"""Real connects to loopback sockets."""

import errno
import socket
import sys
from unittest.mock import patch

import pytest

from replicator.probing.dialer import dial_tcp
from replicator.probing.reachability import Result


@pytest.fixture
def server():
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock


@pytest.mark.parametrize("seconds", [5, 0], ids=["in time", "noticed after the deadline"])
async def test_successful_probe_closes_its_connection_without_sending_data(server, seconds):
    server.listen()
    result, rtt = await dial_tcp(*server.getsockname(), seconds)
    assert (result, rtt > 0) == (Result.ACCEPTED, True)
    with server.accept()[0] as connection:
        assert connection.recv(1) == b""


async def test_closed_port_is_reported_as_refused(server):
    assert (await dial_tcp(*server.getsockname(), 5))[0] is Result.REFUSED


@pytest.mark.skipif(sys.platform != "linux", reason="Linux drops SYNs when the backlog is full")
async def test_dropped_syn_is_reported_as_a_timeout(server):
    server.listen(0)
    results = [(await dial_tcp(*server.getsockname(), 0.02))[0] for _ in range(4)]
    assert results[-1] is Result.TIMEOUT


async def test_file_descriptor_exhaustion_is_reported_as_a_local_error(server):
    with patch("socket.socket", side_effect=OSError(errno.EMFILE, "Too many open files")):
        assert (await dial_tcp(*server.getsockname(), 5))[0] is Result.LOCAL_ERROR
