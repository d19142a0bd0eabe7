"""A link over an aiohttp WebSocket, used for both inbound and outbound connections.

:meth:`WebSocketLink.send` applies backpressure until fewer than ``HIGH_WATER`` bytes are buffered.
The link is aborted if sending makes no progress. Progress is measured by TCP acknowledgements, so a
slow connection is not mistaken for a dead one. Pings are ignored because the peer protocol has its
own heartbeats.

Messages use permessage-deflate with context takeover (RFC 7692). Limits apply to the decompressed
size, and aiohttp stops decompressing at the limit: see :func:`message_limit`.
"""

import asyncio
import socket
import ssl
import struct
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import datetime

import aiohttp
from aiohttp import web

from clusters.runtime.problem import Code
from replicator.gossip.protocol.identity import (
    PeerIdentity,
    identity_of,
    read_certificate,
    refusing,
)
from replicator.gossip.transport.base import HIGH_WATER, NORMAL, ONLY_BINARY, TOO_BIG, LinkClosed
from replicator.gossip.transport.tls import LiveTls

WRITE_SECONDS = 10.0
CLOSE_SECONDS = 2.0
_LOW_WATER = HIGH_WATER // 4
"""Buffer size at which asyncio resumes writing. A send below this size never blocks."""
_REASON_LIMIT = 123
_NO_CODE = 1005
"""Reported for a close frame that has no code (RFC 6455, section 7.1.5)."""
_INFO = struct.Struct("=120xQQ")
"""Linux's ``struct tcp_info``, up to ``tcpi_bytes_acked`` and ``tcpi_bytes_received``."""
WINDOW_BITS = 15
"""The largest window that deflate supports."""

type WebSocket = web.WebSocketResponse | aiohttp.ClientWebSocketResponse


def traffic(connection: socket.socket | None) -> tuple[int, int] | None:
    """Return the TCP byte counts (acknowledged, received), or None if they are unavailable."""
    if connection is None or not hasattr(socket, "TCP_INFO"):
        return None
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size)
        acknowledged, received = _INFO.unpack(info)
    except OSError, struct.error:
        return None
    return (acknowledged, received) if acknowledged else None


def tune(connection: socket.socket) -> None:
    """Disable Nagle's algorithm and set a timeout for unacknowledged data."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if hasattr(socket, "TCP_USER_TIMEOUT"):  # Linux only; elsewhere heartbeats end the link.
        limit = int(WRITE_SECONDS * 1000)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit)


def message_limit(max_frame: int) -> int:
    """Return aiohttp's message size limit for frames of up to ``max_frame`` bytes.

    The limit has headroom because deflate expands incompressible data.
    :meth:`WebSocketLink.receive` enforces the exact limit.
    """
    return max_frame + max_frame // 1024 + 64


@dataclass(frozen=True, slots=True)
class Peer:
    """The authenticated remote end of a link."""

    identity: PeerIdentity
    certificate: bytes
    """The peer's leaf certificate in DER."""
    expires_at: datetime
    """Expiry time of the peer's certificate."""
    distrust_reason: Callable[[], Code | None]
    """Returns a reason code if the peer's key was revoked or a CA was removed, otherwise None."""

    @classmethod
    def showing(cls, certificate: bytes, tls: LiveTls, context: ssl.SSLContext) -> Peer:
        """Identify the peer that presented ``certificate`` in a handshake using ``context``.

        ``context`` may predate a reload of ``tls``. All parsing of the peer's certificate happens
        here. Raises :class:`~replicator.errors.ProtocolError` if the certificate has no cluster
        identity or is revoked (``key_refused``).
        """
        loaded = read_certificate(certificate)
        identity = identity_of(loaded)
        tls.refused.check(identity, loaded)

        def distrust_reason() -> Code | None:
            if tls.refused.names(identity, loaded):
                return "key_refused"
            return None if tls.trusts(context) else "authority_removed"

        with refusing("the certificate's expiry time cannot be read", "no_cluster_identity"):
            return cls(identity, certificate, loaded.not_valid_after_utc, distrust_reason)


class WebSocketLink:
    """:class:`~replicator.gossip.transport.base.Link` over an open WebSocket."""

    def __init__(
        self,
        websocket: WebSocket,
        transport: asyncio.Transport,
        *,
        peer: Peer,
        dialled: bool,
        max_frame: int,
        write_seconds: float = WRITE_SECONDS,
        release: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """``release`` frees the link's resources after it closes."""
        self.identity = peer.identity
        self.peer_certificate = peer.certificate
        self._peer = peer
        self.dialled = dialled
        self._traffic = (0, 0)
        self._websocket = websocket
        self._transport = transport
        self._socket = transport.get_extra_info("socket")
        self._max_frame = max_frame
        self._write_seconds = write_seconds
        self._release = release
        self._end: tuple[int | None, str] | None = None
        """Close code and reason. Storing an exception would create a cycle via its traceback."""
        self._closed = False
        self._pushes: set[asyncio.Task[None]] = set()
        self._loop = asyncio.get_running_loop()
        transport.set_write_buffer_limits(high=HIGH_WATER, low=_LOW_WATER)
        # The stream is used only for drain(); the WebSocket does all reading and writing.
        reader = asyncio.StreamReader(loop=self._loop)
        protocol = transport.get_protocol()
        self._flow = asyncio.StreamWriter(transport, protocol, reader, self._loop)

    @property
    def bytes_sent(self) -> int:
        return self._count()[0]

    @property
    def bytes_received(self) -> int:
        return self._count()[1]

    def _count(self) -> tuple[int, int]:
        """Return the byte counts, or the last known counts if the link is closed."""
        self._traffic = traffic(self._socket) or self._traffic
        return self._traffic

    def distrust(self, wall_ns: int) -> Code | None:
        if wall_ns > int(self._peer.expires_at.timestamp()) * 1_000_000_000:
            return "certificate_expired"
        return self._peer.distrust_reason()

    async def send(self, *frames: bytes) -> None:
        with self._corked() if len(frames) > 1 else nullcontext():
            for frame in frames:
                await self._send(frame)

    @contextmanager
    def _corked(self) -> Iterator[None]:
        """Coalesce the writes in this block into as few packets as possible."""
        self._cork(1)
        try:
            yield
        finally:
            self._cork(0)

    def _cork(self, on: int) -> None:
        if self._socket is not None and hasattr(socket, "TCP_CORK"):
            with suppress(OSError):  # the connection may already be closed
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, on)

    async def _send(self, frame: bytes) -> None:
        if len(frame) > self._max_frame:
            message = f"a frame of {len(frame)} bytes is above the limit of {self._max_frame}"
            raise ValueError(message)
        if self._end is not None or self._transport.is_closing():
            raise self._broken("")
        try:
            if self._transport.get_write_buffer_size() + len(frame) <= _LOW_WATER:
                await self._websocket.send_bytes(frame)
            else:
                with self._deadline():
                    await asyncio.shield(self._start_push(frame))
        except (OSError, aiohttp.ClientError) as error:
            raise self._broken(str(error)) from error
        if self._transport.is_closing():
            raise self._broken("")

    def _start_push(self, frame: bytes) -> asyncio.Task[None]:
        """Send and drain in a separate task, which the caller shields from cancellation.

        All drain waiters in aiohttp share one future, so cancelling one would cancel the others.
        """
        task = self._loop.create_task(self._push(frame))
        self._pushes.add(task)
        task.add_done_callback(self._pushed)
        return task

    async def _push(self, frame: bytes) -> None:
        await self._websocket.send_bytes(frame)
        await self._flow.drain()

    def _pushed(self, task: asyncio.Task[None]) -> None:
        self._pushes.discard(task)
        if not task.cancelled():
            task.exception()  # mark as retrieved; a waiting sender still receives it

    async def receive(self) -> bytes:
        while self._end is None:
            message = await self._websocket.receive()
            kind = message.type
            if kind is aiohttp.WSMsgType.BINARY:
                frame: bytes = message.data
                if len(frame) > self._max_frame:
                    await self.close(TOO_BIG, "frame above the limit")
                    break
                return frame
            if kind is aiohttp.WSMsgType.TEXT:
                await self.close(ONLY_BINARY, "binary frames only")
            elif kind not in {aiohttp.WSMsgType.PING, aiohttp.WSMsgType.PONG}:
                self._ended(message)
        raise self._broken("")

    def _ended(self, message: aiohttp.WSMessage) -> None:
        """Record the close code and reason, unless the link was already closed locally."""
        if message.type is aiohttp.WSMsgType.CLOSE:
            self._end = self._end or (message.data or _NO_CODE, message.extra or "")
        elif isinstance(message.data, aiohttp.WebSocketError):
            self._end = self._end or (message.data.code, str(message.data))
        else:
            self._broken("" if message.data is None else str(message.data))

    def _broken(self, detail: str) -> LinkClosed:
        """Return the link's close error, recording ``detail`` if no reason is known yet."""
        self._end = self._end or (None, detail or "the peer disconnected")
        return LinkClosed(*self._end)

    async def close(self, code: int = NORMAL, reason: str = "") -> None:
        if self._closed:
            return
        self._closed = True
        self._end = self._end or (code, reason)
        text = reason.encode()[:_REASON_LIMIT].decode(errors="ignore").encode()
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                await self._websocket.close(code=code, message=text)
                self._transport.close()
        except TimeoutError, OSError, aiohttp.ClientError:
            self._transport.abort()
        except asyncio.CancelledError:
            self._transport.abort()
            raise
        finally:
            clear_tracebacks(self._websocket.exception())
            if self._release is not None:
                await self._release()

    def abort(self, reason: str) -> None:
        """Close the link immediately, without a close frame."""
        self._broken(reason)
        self._transport.abort()

    @contextmanager
    def _deadline(self) -> Iterator[None]:
        """Abort the link if sending stalls for the write timeout while this block runs."""
        timer: asyncio.TimerHandle

        def check_progress(before: int) -> None:
            nonlocal timer
            closing = self._transport.is_closing()
            now = before if closing else self._progress()
            if now == before:
                self.abort("the peer stopped reading")
            else:
                timer = self._loop.call_later(self._write_seconds, check_progress, now)

        timer = self._loop.call_later(self._write_seconds, check_progress, self._progress())
        try:
            yield
        finally:
            timer.cancel()

    def _progress(self) -> int:
        """Return a value that changes whenever the peer accepts more data."""
        counters = traffic(self._socket)
        if counters is not None:
            return counters[0]
        return 0 if self._transport.is_closing() else -self._transport.get_write_buffer_size()


def clear_tracebacks(error: BaseException | None) -> None:
    """Clear the tracebacks of ``error`` and its causes.

    After a failed handshake, a traceback keeps 256 KiB buffers alive in a reference cycle.
    """
    while error is not None:
        error.__traceback__ = None
        error = error.__cause__ or error.__context__
