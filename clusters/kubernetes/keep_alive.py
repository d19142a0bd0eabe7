"""A pool of persistent HTTP/1.1 connections for small requests. llhttp parses the responses."""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import cast
from urllib.parse import urlsplit

import httptools

from clusters.clock import Clock, Timer
from clusters.kubernetes.route import Route

IDLE_SECONDS = 15.0
"""An unused connection is closed after this long, before a load balancer drops it silently."""
_HAPPY_EYEBALLS_SECONDS = 0.25
_FRAMING_BYTES = 256 * 1024
"""The allowance for headers and chunk sizes, in addition to the limit for the body."""
_FINAL_FROM = 200
_IDEMPOTENT = frozenset({"GET", "PUT", "DELETE"})
_SERVER = re.compile(r"https?://([\w.-]+|\[[0-9a-fA-F:]+\])(:\d{1,5})?(/[\w./%~-]*)?", re.ASCII)
_HEADER_VALUE = re.compile(r"[ -~]*")


@dataclass(slots=True)
class Response:
    """An HTTP response, or as much of it as was received."""

    status: int = 0
    """0 until all headers have arrived."""
    headers: list[tuple[bytes, bytes]] = field(default_factory=list)
    body: bytearray = field(default_factory=bytearray)
    complete: bool = False

    def header(self, name: bytes) -> list[str]:
        """Return the values of a header. ``name`` must be in lower case."""
        return [value.decode(errors="replace") for key, value in self.headers if key == name]


class _Connection(asyncio.Protocol):
    """Handles one request at a time. The parser calls the ``on_*`` methods."""

    def __init__(self) -> None:
        self.idle_since = 0.0
        self._transport: asyncio.Transport | None = None
        self._parser: httptools.HttpResponseParser | None = httptools.HttpResponseParser(self)
        self._response = Response()
        self._done: asyncio.Future[Response] | None = None
        self._limit = self._received = 0

    @property
    def is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    def send(self, request: bytes, limit: int) -> asyncio.Future[Response]:
        self._done = done = asyncio.get_running_loop().create_future()
        self._response, self._limit, self._received = Response(), limit, 0
        if self._transport is None:
            self.close()
        else:
            self._transport.write(request)
        return done

    def close(self, error: Exception | None = None) -> None:
        """Close the connection. A request in flight returns its partial response, or fails."""
        transport, done = self._transport, self._done
        self._transport = self._parser = self._done = None  # The parser refers back to us.
        if transport is not None:
            transport.abort()
        if done is None or done.done():
            return
        if self._response.status:
            done.set_result(self._response)
        else:
            done.set_exception(error or ConnectionResetError("the server closed the connection"))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        response, self._transport = self._response, None
        if exc is None and self._done is not None:
            # A body without a length ends with the connection.
            framed = response.header(b"content-length") or response.header(b"transfer-encoding")
            response.complete = not framed
        self.close(exc if isinstance(exc, OSError) else None)

    def data_received(self, data: bytes) -> None:
        if self._parser is None:
            return
        self._received += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self.close(OSError("the response is not valid HTTP"))
        if len(self._response.body) > self._limit or self._received > self._limit + _FRAMING_BYTES:
            self.close(OSError("the response headers are too large"))

    def on_message_begin(self) -> None:
        if self._done is None:  # Such as a proxy's 408, which must not answer the next request.
            self.close()
        self._response = Response()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._response.headers.append((name.lower(), value))

    def on_headers_complete(self) -> None:
        if self._parser is not None and (status := self._parser.get_status_code()) >= _FINAL_FROM:
            self._response.status = status

    def on_body(self, body: bytes) -> None:
        self._response.body += body

    def on_message_complete(self) -> None:
        done, response = self._done, self._response
        if done is None or self._parser is None or not response.status:
            return
        self._done, self._response, response.complete = None, Response(), True
        if not done.done():
            done.set_result(response)
        if not self._parser.should_keep_alive():
            self.close()


def is_supported(route: Route) -> bool:
    """Return whether a route needs no proxy, and its URL and headers need no escaping."""
    plain = all(_HEADER_VALUE.fullmatch(value) for value in route.headers.values())
    return plain and route.proxy is None and _SERVER.fullmatch(route.server) is not None


class Pool:
    """Connections along one route, which must pass :func:`is_supported`."""

    def __init__(self, route: Route, headers: Mapping[str, str], clock: Clock) -> None:
        """``headers`` are sent with every request, in addition to those of the route."""
        self._route, self._clock = route, clock
        self._url = urlsplit(route.server)
        fields = {"Host": self._url.netloc, **headers, **route.headers}
        self._head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        self._idle: deque[_Connection] = deque()
        """Unused connections, oldest first."""
        self._timer: Timer | None = None
        self._closed = False

    async def request(self, method: str, path: str, body: bytes, limit: int) -> Response:
        """Send a request to a percent-encoded ``path``. Raises OSError if no response arrives.

        Reading stops once the body exceeds ``limit``. An idempotent request that fails on a reused
        connection is sent once more, because the server may have closed it at the same moment.
        """
        head = f"{method} {self._url.path}{path} HTTP/1.1\r\n{self._head}"
        request = f"{head}Content-Length: {len(body)}\r\n\r\n".encode("ascii") + body
        while self._idle and not self._idle[-1].is_open:
            self._idle.pop()
        if self._idle:
            try:
                return await self._exchange(self._idle.pop(), request, limit)
            except ConnectionError:
                if method not in _IDEMPOTENT or self._closed:
                    raise
        return await self._exchange(await self._connect(), request, limit)

    def close(self) -> None:
        """Close the unused connections now, and the others when their requests end."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        while self._idle:
            self._idle.pop().close()

    async def _connect(self) -> _Connection:
        url, secure = self._url, self._url.scheme == "https"
        host = url.hostname or ""
        _, connection = await asyncio.get_running_loop().create_connection(
            _Connection,
            host,
            url.port or (443 if secure else 80),
            ssl=(self._route.tls or True) if secure else None,
            server_hostname=(self._route.server_name or host).rstrip(".") if secure else None,
            happy_eyeballs_delay=_HAPPY_EYEBALLS_SECONDS,
        )
        return connection

    async def _exchange(self, connection: _Connection, request: bytes, limit: int) -> Response:
        response = None
        try:
            response = await connection.send(request, limit)
        finally:
            # After a timeout, the late response would answer the next request.
            if response is None or self._closed:
                connection.close()
        if connection.is_open:
            connection.idle_since = self._clock.monotonic()
            self._idle.append(connection)
            self._timer = self._timer or self._clock.call_later(IDLE_SECONDS, self._expire)
        return response

    def _expire(self) -> None:
        self._timer, oldest = None, self._clock.monotonic() - IDLE_SECONDS
        while self._idle and self._idle[0].idle_since <= oldest:
            self._idle.popleft().close()
        if self._idle:
            self._timer = self._clock.call_later(self._idle[0].idle_since - oldest, self._expire)
