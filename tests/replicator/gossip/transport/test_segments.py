"""Segment sizes, padding and the phases of a dial, on loopback."""

import asyncio
import socket
from urllib.parse import urlsplit

import pytest

from replicator.errors import TransportError
from replicator.gossip.transport import segments
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.segments import Exchange
from tests.replicator.gossip.transport.tls_harness import (
    harness,  # noqa: F401 - a fixture
)
from tests.support.certificates import now
from tests.support.transports import url_of

pytestmark = pytest.mark.linux("TCP_INFO")


@pytest.fixture
def dialer(harness):  # noqa: F811 - the fixture
    return TlsDialer(harness.live("fjord"), now)


@pytest.fixture
def frozen():
    """A socket whose kernel accepts connections that nothing serves, and its URL."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server, f"https://127.0.0.1:{server.getsockname()[1]}"


async def test_stalled_dials_alternate_between_small_segments_and_do_not_blame_the_url(
    dialer, frozen
):
    server, url = frozen
    for most, least in ((1140, 1000), (536, 516), (1140, 1000)):
        with pytest.raises(TransportError, match="accepted the connection, but") as caught:
            await dialer.dial(url, "mesa", 0.2)
        assert "URL" not in caught.value.cure
        with server.accept()[0] as connection:
            assert least < connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= most


async def test_an_agent_returns_padding_without_opening_a_link(harness, dialer, monkeypatch):  # noqa: F811 - the fixture
    url, sizes, read = url_of(await harness.listen()), [], asyncio.StreamReader.readexactly
    monkeypatch.setattr(
        asyncio.StreamReader, "readexactly", lambda self, n: sizes.append(n) or read(self, n)
    )
    assert await dialer.exchange_padding(url, 1.0, None) is Exchange.COMPLETED
    assert (sizes, harness.links) == ([9216], [])


async def test_padding_stalls_at_a_frozen_peer_and_fails_at_a_closed_port(
    dialer, frozen, monkeypatch
):
    monkeypatch.setattr(segments, "_STALL_SECONDS", 0.3)
    server, url = frozen
    assert await dialer.exchange_padding(url, 0.0, None) is Exchange.STALLED
    server.shutdown(socket.SHUT_RDWR)
    assert await dialer.exchange_padding(url, 0.0, None) is Exchange.FAILED
    assert await dialer.exchange_padding("https://[", 0.0, None) is Exchange.FAILED


async def test_a_dial_that_does_not_connect_ends_the_smallest_segments(dialer, frozen):
    """A firewall may drop every SYN that announces them."""
    server, url = frozen
    server.shutdown(socket.SHUT_RDWR)
    dialer.narrow.add("mesa")
    for _ in range(2):
        with pytest.raises(TransportError):
            await dialer.dial(url, "mesa", 0.2)
        assert dialer.narrow == set()


@pytest.mark.parametrize(("host", "sent"), [("localhost", "localhost"), ("127.0.0.1", None)])
async def test_padding_names_the_host_for_gateways_that_route_by_sni(harness, dialer, host, sent):  # noqa: F811 - the fixture
    listener, names = await harness.listen(), []
    listener._tls.state.server.sni_callback = lambda _, name, __: names.append(name)
    url = url_of(listener).replace("127.0.0.1", host)
    assert await dialer.exchange_padding(url, 1.0, None) is Exchange.COMPLETED
    assert names == [sent]


async def test_an_address_that_accepts_and_hangs_does_not_hide_the_next(
    harness,  # noqa: F811 - the fixture
    dialer,
    monkeypatch,
):
    server = await harness.listen()
    port = urlsplit(url_of(server)).port
    look_up = socket.getaddrinfo

    def two_addresses(host, *arguments, **options):
        hosts = ["127.0.0.2", "127.0.0.1"] if host == "mesa.test" else [host]
        return [answer for one in hosts for answer in look_up(one, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", two_addresses)
    url = f"https://mesa.test:{port}"
    with socket.create_server(("127.0.0.2", port)):
        for _ in range(2):
            with pytest.raises(TransportError, match="accepted the connection, but"):
                await dialer.dial(url, "mesa", 0.5)
        link = await dialer.dial(url, "mesa", 10)
    assert link.identity.cluster == "mesa"
    await link.close("done")
