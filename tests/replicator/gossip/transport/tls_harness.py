"""A peer listener and its clients, with real TLS on loopback."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from cryptography import x509

from replicator.gossip.transport.base import Admit, Link
from replicator.gossip.transport.certificate_authority import Issued
from replicator.gossip.transport.contexts import client_context
from replicator.gossip.transport.credentials import Credentials
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.listener import HANDSHAKES, TlsListener
from replicator.gossip.transport.tls import LiveTls
from testbed.virtual.memory_transport import admit_all
from tests.support.certificates import authority, now, pair
from tests.support.transports import (
    DIAL_SECONDS,
    echo,
    identity,
    live_tls,
    loopback_listener,
    url_of,
)


@dataclass
class HttpResponse:
    """An HTTP response, read until the connection closes."""

    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    @property
    def code(self) -> str:
        found: str = json.loads(self.body)["error"]["code"]
        return found


def parse(raw: bytes) -> HttpResponse:
    head, _, body = raw.partition(b"\r\n\r\n")
    status, *lines = head.decode().split("\r\n")
    headers = dict(line.lower().split(": ", 1) for line in lines)
    return HttpResponse(int(status.split()[1]), headers, body)


class TlsHarness:
    """A CA, listeners for mesa, and dialers that connect to them."""

    def __init__(self, folder: Path, stack: AsyncExitStack) -> None:
        self.folder = folder
        self.ca = authority()
        self.stack = stack
        self.links: list[Link] = []
        self.mesa = live_tls(folder / "mesa", self.ca, "mesa")

    async def listen(
        self,
        admit: Admit = admit_all,
        tls: LiveTls | None = None,
        handshake_seconds: float = 5.0,
        max_frame: int = 1 << 20,
        on_link: Callable[[Link], Awaitable[None]] = echo,
        handshakes: tuple[int, int] = HANDSHAKES,
    ) -> TlsListener:
        async def keep(link: Link) -> None:
            self.links.append(link)
            await on_link(link)

        listener = loopback_listener(
            tls or self.mesa,
            admit=admit,
            handshake_seconds=handshake_seconds,
            max_frame=max_frame,
            handshakes=handshakes,
        )
        await listener.start(keep)
        self.stack.push_async_callback(listener.stop, 1.0)
        return listener

    def live(self, cluster: str, **options: object) -> LiveTls:
        return live_tls(self.folder / cluster, self.ca, cluster, **options)  # type: ignore[arg-type]

    async def dial(self, listener: TlsListener, tls: LiveTls, expecting: str = "mesa") -> Link:
        link = await TlsDialer(tls, now).dial(url_of(listener), expecting, DIAL_SECONDS)
        self.stack.push_async_callback(link.close)
        return link

    def unchecked(self, issued: Issued, roots: tuple[x509.Certificate, ...] = ()) -> Credentials:
        """Return credentials without validating them first."""
        trusted = roots or (self.ca.certificate,)
        return Credentials(identity("fjord"), (issued.certificate,), issued.key, trusted)

    async def ask(
        self, listener: TlsListener, raw: bytes, issued: Issued | None = None
    ) -> HttpResponse:
        """Send ``raw`` over TLS as fjord and read until the listener closes."""
        context = client_context(self.unchecked(issued or pair(self.ca, "fjord")))
        return parse(await exchange(listener, raw, context))


async def exchange(
    listener: TlsListener, raw: bytes, context: ssl.SSLContext | None, *, until_end: bool = True
) -> bytes:
    host, port = listener.address
    reader, writer = await asyncio.open_connection(host, port, ssl=context)
    try:
        async with asyncio.timeout(DIAL_SECONDS):
            with suppress(ConnectionError):
                writer.write(raw)
                await writer.drain()
            return await (reader.read() if until_end else reader.readuntil(b"\r\n\r\n"))
    finally:
        writer.transport.abort()
        with suppress(OSError, ssl.SSLError):
            await writer.wait_closed()


@pytest.fixture
async def harness(tmp_path: Path) -> AsyncIterator[TlsHarness]:
    async with AsyncExitStack() as stack:
        yield TlsHarness(tmp_path, stack)
