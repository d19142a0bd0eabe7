"""Peer connection success during a bounded loopback burst.

The benchmark starts its own listener and fixes the load score, once low and once high. Clients
without a certificate connect from other loopback addresses (Linux only) while a peer reconnects.
Clients and listener share one event loop, so latency and CPU time include both sides.
"""

from __future__ import annotations

import asyncio
import ssl
import sys
import tempfile
import time
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import structlog

from bench.sightings import spread
from replicator.errors import ReplicatorError
from replicator.protocol.identity import PeerIdentity
from replicator.transport.base import NORMAL, Link
from replicator.transport.certificate_authority import Authority, create_ca, issue, save_pair
from replicator.transport.credentials import Tls
from replicator.transport.dialer import TlsDialer
from replicator.transport.listener import TlsListener
from replicator.transport.overload.load import Load
from replicator.transport.tls import LiveTls

_HOST = "127.0.0.1"
_ROUNDS, _BURST, _DIALS, _ADDRESSES = 250, 20, 4, 32
_TIMEOUT = 3.0
_now = partial(datetime.now, UTC)


def _tls(directory: Path, ca: Authority, cluster: str) -> LiveTls:
    home = directory / cluster
    save_pair(issue(ca, cluster, [_HOST], _now()), ca, home)
    files = Tls(home / "tls.crt", home / "tls.key", home / "ca.crt")
    return LiveTls(files, PeerIdentity(ca.trust_domain, cluster), _now)


async def _hold(link: Link) -> None:
    await link.receive()


def _client_hello() -> bytes:
    context, outgoing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    client = context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=_HOST)
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()


async def _anonymous(port: int, hello: bytes, number: int) -> None:
    """Start a handshake and abandon it, which costs the listener much more than the client."""
    source = f"127.0.1.{1 + number % _ADDRESSES}", 0
    with suppress(OSError):
        async with asyncio.timeout(_TIMEOUT):
            reader, writer = await asyncio.open_connection(_HOST, port, local_addr=source)
            try:
                writer.write(hello)
                await reader.read(1)
            finally:
                writer.transport.abort()


async def _dial(dialer: TlsDialer, port: int, latencies: list[float]) -> None:
    start = time.monotonic()
    with suppress(ReplicatorError):
        link = await dialer.dial(f"https://{_HOST}:{port}", "server", _TIMEOUT)
        latencies.append(1e3 * (time.monotonic() - start))
        await link.close(NORMAL, "")


async def _burst(busy: float) -> dict[str, Any]:
    """Run the burst at a fixed reading of CPU use. A failed dial is not retried."""
    load = Load()
    load.cpu = busy
    with tempfile.TemporaryDirectory(prefix="replicator-bench-") as name:
        directory, ca = Path(name), create_ca("bench", _now())
        tls = _tls(directory, ca, "server")
        listener = TlsListener(_HOST, 0, tls, admit=lambda _: None, load=load)
        dialer = TlsDialer(_tls(directory, ca, "peer"), _now)
    latencies, hello = list[float](), _client_hello()
    await listener.start(_hold)
    port, cpu = listener.address[1], time.process_time()
    try:
        for first in range(0, _ROUNDS * _BURST, _BURST):
            await asyncio.gather(
                *(_anonymous(port, hello, first + offset) for offset in range(_BURST)),
                *(_dial(dialer, port, latencies) for _ in range(_DIALS)),
            )
    finally:
        await listener.stop(1.0)
    return {
        "burst_connections": _ROUNDS * _BURST,
        "shed": load.connections_shed,
        "peer_success_percent": 100 * len(latencies) / (_ROUNDS * _DIALS),
        "peer_connect_ms": spread(latencies),
        "cpu_seconds": round(time.process_time() - cpu, 2),
    }


def measure() -> dict[str, Any]:
    """Run the burst at a low and at a high reading of CPU use."""
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    return {"low_load": asyncio.run(_burst(0.0)), "high_load": asyncio.run(_burst(1.0))}
