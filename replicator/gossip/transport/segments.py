"""Keeps links out of MTU black holes, and tests a peer's path for one.

A link always uses small TCP segments. The dialer announces the limit in its SYN, so it applies in
both directions, whatever the peer's release. A link therefore never notices a black hole, and a
separate connection exchanges padding in full-size segments to find it.
"""

import asyncio
import re
import socket
import ssl
import struct
from contextlib import ExitStack, suppress
from datetime import datetime
from email.utils import formatdate
from enum import Enum, auto
from typing import Any
from urllib.parse import urlsplit

from aiohttp import web

from clusters.runtime.lookups import socket_addresses
from replicator.gossip.transport.websocket import clear_tracebacks

LINK_SEGMENT = 1140
"""Fits an MTU of 1,200 bytes with IPv6, which leaves room for a tunnel inside the minimum MTU."""
SMALLEST_SEGMENT = 536
"""Fits an MTU of 576 bytes with IPv4. A common firewall rule drops SYNs that announce less."""
PADDING_PATH = "/v1/padding"
_PADDING_HEADER = "Replicator-Padding"
_HEADER_BYTES = 3000
_MOST_PADDING = 9216
"""The largest common jumbo frame."""
_STALL_SECONDS = 3.0
_STALL_ROUND_TRIPS = 8
_TCP_INFO = struct.Struct("=68xI12xI")
"""``tcpi_rtt`` and ``tcpi_advmss`` of Linux's ``struct tcp_info``."""
_ETHERNET_SEGMENT = 1460
_LENGTH = re.compile(rb"\r\ncontent-length: (\d{1,9})\r\n", re.IGNORECASE)


class Sockets:
    """The socket factory of one connection attempt, which may try several addresses."""

    def __init__(self, segment: int | None) -> None:
        """``segment`` limits the TCP payload of a packet in both directions."""
        self._segment = segment
        self._made: list[socket.socket] = []
        self.started = asyncio.Event()
        """Set once the host name is resolved."""

    def __call__(self, address: tuple[Any, ...]) -> socket.socket:
        """Create the socket for one result of ``getaddrinfo``."""
        made = socket.socket(*address[:3])
        if self._segment is not None:
            with suppress(OSError):  # macOS accepts the option only after connecting.
                made.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, self._segment)
        self._made.append(made)
        self.started.set()
        return made

    def connected(self) -> socket.socket | None:
        """Return the socket that has completed the TCP handshake, if one has."""
        for candidate in self._made:
            with suppress(OSError):
                candidate.getpeername()
                return candidate
        return None


def _info(connection: socket.socket) -> tuple[int, int]:
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        rtt, segment = _TCP_INFO.unpack(info)
    except OSError, AttributeError, struct.error:  # Only Linux has TCP_INFO.
        return 0, 0
    return rtt, segment


def round_trip(connection: socket.socket) -> float:
    """Return a connection's round-trip time in seconds, or 0 if it is unavailable."""
    return _info(connection)[0] * 1e-6


class Exchange(Enum):
    """The outcome of one exchange of padding."""

    COMPLETED = auto()
    STALLED = auto()
    """TCP connected, and then the peer's data did not arrive in time."""
    FAILED = auto()
    """Anything else, which says nothing about packet sizes."""


def padding_response(request: web.BaseRequest, now: datetime) -> web.Response:
    """Return as much padding as a request has, and the time by which certificates are judged."""
    size = sum(map(len, request.headers.getall(_PADDING_HEADER, ())))
    headers = {"Server": "replicator", "Date": formatdate(now.timestamp(), usegmt=True)}
    response = web.Response(body=bytes(min(size, _MOST_PADDING)), headers=headers)
    response.force_close()
    return response


async def exchange_padding(
    url: str, context: ssl.SSLContext, rtt: float, segment: int | None
) -> Exchange:
    """Send at least one full segment to the agent at ``url``, and receive one."""
    connection = await connect(url, segment, _STALL_SECONDS + rtt)
    if connection is None:
        return Exchange.FAILED
    request = padding_request(_info(connection)[1] or _ETHERNET_SEGMENT)
    writer = None
    try:
        async with asyncio.timeout(_STALL_SECONDS + _STALL_ROUND_TRIPS * rtt):
            reader, writer = await asyncio.open_connection(
                sock=connection, ssl=context, server_hostname=server_name(url)
            )
            writer.write(request)
            length = _LENGTH.search(await reader.readuntil(b"\r\n\r\n"))
            await reader.readexactly(min(int(length[1]), _MOST_PADDING) if length else 0)
    except (OSError, EOFError, asyncio.LimitOverrunError) as error:
        clear_tracebacks(error)
        return Exchange.STALLED if isinstance(error, TimeoutError) else Exchange.FAILED
    finally:
        if writer is not None:
            writer.transport.abort()
    return Exchange.COMPLETED


def server_name(url: str) -> str:
    """Return the name that a link sends as SNI, by which a passthrough gateway routes."""
    return (urlsplit(url).hostname or "").rstrip(".")


async def connect(url: str, segment: int | None, seconds: float) -> socket.socket | None:
    """Connect to the first address of a URL's host that accepts within ``seconds``."""
    loop = asyncio.get_running_loop()
    try:
        parts = urlsplit(url)
        resolved = await socket_addresses(parts.hostname or "", parts.port or 443)
    except OSError, ValueError:
        return None
    for address in resolved:
        with suppress(OSError), ExitStack() as stack:
            connection = stack.enter_context(Sockets(segment)(address))
            connection.setblocking(False)  # noqa: FBT003 - positional only
            async with asyncio.timeout(seconds):
                await loop.sock_connect(connection, address[4])
            stack.pop_all()
            return connection
    return None


def padding_request(size: int) -> bytes:
    """Return a request with ``size`` bytes of padding. The listener accepts no bodies."""
    padding = "0" * min(size, _MOST_PADDING)
    values = (padding[at : at + _HEADER_BYTES] for at in range(0, len(padding), _HEADER_BYTES))
    headers = "".join(f"{_PADDING_HEADER}: {value}\r\n" for value in values)
    return f"GET {PADDING_PATH} HTTP/1.1\r\nHost: agent\r\n{headers}\r\n".encode()
