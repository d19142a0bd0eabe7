"""WebSocket links on real sockets whose peer reads slowly or not at all."""

import asyncio
import socket
from contextlib import suppress
from typing import Self

import pytest
from aiohttp import web

from replicator.gossip.transport.base import HIGH_WATER, Link, LinkClosed
from replicator.gossip.transport.websocket import (
    Peer,
    WebSocketLink,
    traffic,
    tune,
)
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.certificates import now
from tests.support.transports import identity

UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: mesa\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


class PlainConnection:
    """A listener without TLS and one raw client socket."""

    def __init__(self, write_seconds: float) -> None:
        self._write_seconds = write_seconds
        self._link: asyncio.Future[WebSocketLink] = asyncio.get_running_loop().create_future()
        self._over = asyncio.Event()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        websocket = web.WebSocketResponse(compress=False, autoping=False, timeout=0.5)
        await websocket.prepare(request)
        assert request.transport is not None
        link = WebSocketLink(
            websocket,
            request.transport,
            peer=Peer(identity("fjord"), b"", now(), lambda: True),
            dialled=False,
            max_frame=1 << 20,
            write_seconds=self._write_seconds,
        )
        self._link.set_result(link)
        await self._over.wait()
        await link.close()
        return websocket

    async def __aenter__(self) -> Self:
        loop = asyncio.get_running_loop()
        self._server = web.Server(self._handle, access_log=None)
        self._listener = await loop.create_server(self._server, "127.0.0.1", 0)
        self.client = socket.socket()
        self.client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
        self.client.setblocking(False)  # noqa: FBT003
        await loop.sock_connect(self.client, self._listener.sockets[0].getsockname())
        await loop.sock_sendall(self.client, UPGRADE)
        return self

    async def link(self) -> WebSocketLink:
        async with asyncio.timeout(5):
            return await asyncio.shield(self._link)

    async def __aexit__(self, *_: object) -> None:
        self._over.set()
        self.client.close()
        self._listener.close()
        await self._server.shutdown(1.0)


async def flood(link: Link) -> None:
    while True:
        await link.send(b"x" * HIGH_WATER)


async def read_until(client: socket.socket, end: bytes) -> bytes:
    """Read until the data ends with ``end`` or the connection closes."""
    data = bytearray()
    while not data.endswith(end):
        if not (part := await asyncio.get_running_loop().sock_recv(client, 1 << 20)):
            break
        data += part
    return bytes(data)


async def test_peer_that_stops_reading_loses_the_link_after_the_deadline() -> None:
    async with PlainConnection(write_seconds=0.3) as plain:
        link = await plain.link()
        with pytest.raises(LinkClosed, match="stopped reading"):
            async with asyncio.timeout(10):
                await flood(link)
        with pytest.raises(LinkClosed, match="stopped reading"):
            await link.receive()


@in_virtual_time
@pytest.mark.linux("TCP_INFO")
async def test_slow_reader_keeps_the_link_while_it_makes_progress() -> None:
    """Each send waits longer than the deadline, which only applies while nothing is read."""
    loop = asyncio.get_running_loop()
    async with PlainConnection(write_seconds=0.2) as plain:
        with loop.paused():
            link = await plain.link()
        sending = asyncio.create_task(flood(link))
        for _ in range(60):
            await asyncio.sleep(0.02)
            assert not sending.done()
            with loop.paused():
                await loop.sock_recv(plain.client, 16 << 10)
        sending.cancel()
        with pytest.raises(asyncio.CancelledError):
            await sending


@in_virtual_time
async def test_closing_does_not_wait_for_a_peer_that_stopped_reading() -> None:
    loop = asyncio.get_running_loop()
    async with PlainConnection(write_seconds=60) as plain:
        with loop.paused():
            link = await plain.link()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(flood(link), 0.3)
        began = loop.time()
        await link.close(1001, "away")
        assert loop.time() - began < 2.001


async def test_cancelled_send_does_not_break_later_sends() -> None:
    async with PlainConnection(write_seconds=60) as plain:
        link = await plain.link()
        with suppress(TimeoutError):
            async with asyncio.timeout(0.2):
                await flood(link)
        reading = asyncio.create_task(read_until(plain.client, b"three"))
        async with asyncio.timeout(60):
            for frame in (b"one", b"two", b"three"):
                await link.send(frame)
            assert (await reading).endswith(b"x\x82\x03one\x82\x03two\x82\x05three")


async def test_a_cancelled_close_still_ends_the_link() -> None:
    async with PlainConnection(write_seconds=60) as plain:
        link = await plain.link()
        closing = asyncio.create_task(link.close(1001, "away"))
        await asyncio.sleep(0)
        closing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await closing
        with pytest.raises(LinkClosed):
            await link.send(b"late")


@pytest.mark.linux("TCP_USER_TIMEOUT")
def test_link_sockets_set_tcp_nodelay_and_a_ten_second_user_timeout() -> None:
    with socket.socket() as plain:
        tune(plain)
        assert plain.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        assert plain.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 10_000


def test_traffic_statistics_are_none_for_a_closed_or_missing_socket() -> None:
    closed = socket.socket()
    closed.close()
    assert traffic(closed) is traffic(None) is None
