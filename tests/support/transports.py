"""A common interface to the in-memory and TLS transports, for the contract tests."""

import asyncio
import socket
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import pytest
from cryptography import x509

from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import Admit, Dialer, Link, LinkClosed, Listener
from replicator.gossip.transport.certificate_authority import Authority, Issued
from replicator.gossip.transport.credentials import Tls
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.listener import TlsListener
from replicator.gossip.transport.overload.link_limiter import Bounds
from replicator.gossip.transport.overload.load import Load
from replicator.gossip.transport.tls import LiveTls
from testbed.virtual.memory_transport import MemoryNetwork, admit_all
from tests.support import certificates
from tests.support.certificates import CLUSTERSET, now

FRAME_LIMIT = 256 << 10
DIAL_SECONDS = 10.0


def identity(cluster: str) -> PeerIdentity:
    return PeerIdentity(CLUSTERSET, cluster)


def tls_files(folder: Path) -> Tls:
    return Tls(folder / "tls.crt", folder / "tls.key", folder / "ca.crt")


def live_tls(
    folder: Path,
    issuer: Authority,
    cluster: str,
    *,
    trust: tuple[x509.Certificate, ...] | None = None,
    issued: Issued | None = None,
    refused: Sequence[str] = (),
) -> LiveTls:
    """Write and load a cluster's certificate. The caller may modify ``refused`` later."""
    roots = (issuer.certificate,) if trust is None else trust
    certificates.write(folder, issued or certificates.pair(issuer, cluster), roots)
    files = tls_files(folder)
    settings = partial(_refusing, files, refused)
    return LiveTls(files, identity(cluster), now, settings=settings)


def _refusing(files: Tls, refused: Sequence[str]) -> Tls:
    return replace(files, refused=tuple(refused))


def loopback_listener(
    tls: LiveTls, admit: Admit = admit_all, load: Load | None = None, **limits: Any
) -> TlsListener:
    """Return a listener on a free port. By default it is idle and admits every peer."""
    return TlsListener("127.0.0.1", 0, tls, admit=admit, load=load or Load(), **limits)


class Transport(Protocol):
    """A transport under test."""

    def listener(
        self, cluster: str, admit: Admit = admit_all, bounds: Bounds | None = None
    ) -> Listener: ...

    def dialer(self, cluster: str) -> Dialer: ...


class MemoryTransport:
    """The in-memory transport."""

    def __init__(self) -> None:
        self.network = MemoryNetwork(max_frame=FRAME_LIMIT)

    def listener(
        self, cluster: str, admit: Admit = admit_all, bounds: Bounds | None = None
    ) -> Listener:
        return self.network.listener(identity(cluster), admit, bounds)

    def dialer(self, cluster: str) -> Dialer:
        return self.network.dialer(identity(cluster))


class TlsTransport:
    """Mutual TLS on loopback."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._issuer = certificates.authority()
        self._live: dict[str, LiveTls] = {}
        self.load = Load()

    def _tls(self, cluster: str) -> LiveTls:
        if cluster not in self._live:
            self._live[cluster] = live_tls(self._folder / cluster, self._issuer, cluster)
        return self._live[cluster]

    def listener(
        self, cluster: str, admit: Admit = admit_all, bounds: Bounds | None = None
    ) -> Listener:
        tls = self._tls(cluster)
        return loopback_listener(tls, admit, self.load, bounds=bounds, max_frame=FRAME_LIMIT)

    def dialer(self, cluster: str) -> Dialer:
        return TlsDialer(self._tls(cluster), now, max_frame=FRAME_LIMIT)


def url_of(listener: Listener) -> str:
    """Return the URL of a started listener."""
    host, port = listener.address
    return f"https://{host}:{port}"


class LinkCollector:
    """A link handler that passes each link to the test and keeps it open until :meth:`end`."""

    def __init__(self) -> None:
        self._links: asyncio.Queue[Link] = asyncio.Queue()
        self._over = asyncio.Event()
        self.ended = 0

    async def __call__(self, link: Link) -> None:
        self._links.put_nowait(link)
        try:
            await self._over.wait()
        finally:
            self.ended += 1

    async def link(self) -> Link:
        """Wait for the next link."""
        async with asyncio.timeout(DIAL_SECONDS):
            return await self._links.get()

    def end(self) -> None:
        """Let all handlers return."""
        self._over.set()


async def echo(link: Link) -> None:
    """A link handler that echoes each frame."""
    while True:
        await link.send(await link.receive())


def fail_dns_lookups(monkeypatch) -> list[str]:
    """Make every host name unknown without a DNS query, and return the names that are looked up."""
    names: list[str] = []

    def getaddrinfo(host, *_args, **_options):
        names.append(host)
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return names


async def closed(link):
    """Wait for the link to close, and return the exception."""
    with pytest.raises(LinkClosed) as caught:
        async with asyncio.timeout(DIAL_SECONDS):
            await link.receive()
    return caught.value
