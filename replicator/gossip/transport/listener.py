"""Accept peer links over mutual TLS and isolate their failures from each other.

This module accepts sockets and passes them to aiohttp after the handshake, so a reloaded
certificate or bundle applies to the next connection without rebinding. A connection that has not
upgraded within twice ``HANDSHAKE_SECONDS`` is closed. ``GET /v1/session`` opens a peer's link,
``GET /v1/standby`` opens that of this cluster's standby, and ``GET /v1/padding`` serves a peer's
MTU test. Requests must not have a body.
"""

import asyncio
import socket
import ssl
from contextlib import suppress
from dataclasses import replace
from functools import partial

import structlog
from aiohttp import web

from replicator.errors import ConfigError, ProtocolError
from replicator.gossip.protocol.fields import FRAME_LIMIT
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.admission import (
    DRAINING,
    admit_standby,
    body_of,
    headers_of,
    judge,
    malformed,
    refused,
)
from replicator.gossip.transport.alerts import sending_alerts
from replicator.gossip.transport.base import (
    FAILED,
    GOING_AWAY,
    NORMAL,
    SESSION_PATH,
    STANDBY_PATH,
    SUBPROTOCOL,
    Admit,
    Link,
    LinkClosed,
    OnLink,
    Refusal,
)
from replicator.gossip.transport.dial_errors import own_rejection
from replicator.gossip.transport.log_limiter import LogRateLimiter
from replicator.gossip.transport.overload.connection_limiter import (
    UNHEARD,
    Caller,
    ConnectionLimiter,
    affordable,
    listen,
    sender,
    sends_data,
)
from replicator.gossip.transport.overload.handshake_limiter import HandshakeBudget
from replicator.gossip.transport.overload.link_limiter import Bounds, LinkLimiter
from replicator.gossip.transport.overload.load import Load
from replicator.gossip.transport.segments import PADDING_PATH, padding_response
from replicator.gossip.transport.tls import LiveTls
from replicator.gossip.transport.websocket import (
    CLOSE_SECONDS,
    Peer,
    WebSocketLink,
    clear_tracebacks,
    message_limit,
    tune,
)

_log = structlog.get_logger()

HANDSHAKE_SECONDS = 5.0
HANDSHAKES = 256, 64
"""Maximum pending connections, in total and per address (per /64 for IPv6). At either limit the
oldest is evicted.
"""
_LINE_LIMIT = 4096
_LEAST_SECONDS = 0.05


async def supervise(on_link: OnLink, link: Link) -> None:
    """Run ``on_link``, then close ``link``. If the handler fails, log it and close with 1011.

    A failure affects only its own link, inbound or outbound. This includes panics in native code,
    which do not derive from ``Exception``.
    """
    code = NORMAL
    reason = ""
    try:
        await on_link(link)
    except LinkClosed:
        pass
    except asyncio.CancelledError:
        code = GOING_AWAY
        reason = "shutting down"
        raise
    except KeyboardInterrupt, SystemExit:
        raise
    except BaseException:  # noqa: BLE001 - a failure must affect only this link
        code = FAILED
        _log.exception("link_handler_failed", peer=link.identity.cluster)
    finally:
        await link.close(code, reason)


class TlsListener:
    """:class:`~replicator.gossip.transport.base.Listener` over mutual TLS."""

    def __init__(  # noqa: PLR0913 - tests override the limits
        self,
        host: str,
        port: int,
        tls: LiveTls,
        *,
        admit: Admit,
        load: Load,
        bounds: Bounds | None = None,
        max_frame: int = FRAME_LIMIT,
        handshake_seconds: float = HANDSHAKE_SECONDS,
        handshakes: tuple[int, int] = HANDSHAKES,
    ) -> None:
        """Port 0 selects a free port. The CPU use in ``load`` decides when to shed handshakes."""
        self._host, self._port = host, port
        self._tls = tls
        self._admit = admit
        self._max_frame = max_frame
        self._handshake_seconds = handshake_seconds
        self._socket: socket.socket | None = None
        self._on_link: OnLink | None = None
        self._server: web.Server | None = None
        self._accepting: asyncio.Task[None] | None = None
        bounds = bounds or Bounds()
        links = affordable(bounds.links, 4)
        self._link_limiter = LinkLimiter(replace(bounds, links=links))
        most, most_of_one = handshakes
        most = affordable(most, 8)
        self._connections = ConnectionLimiter(most, most_of_one, 2 * handshake_seconds, 2 * links)
        self._links: dict[WebSocketLink, asyncio.Task[None] | None] = {}
        self._standby_links: set[WebSocketLink] = set()
        self._log_limiter = LogRateLimiter()
        self._budget = HandshakeBudget()
        self._load = load
        self._standby_limiter = LinkLimiter(Bounds(links_per_peer=bounds.links_per_peer))
        self.on_standby: OnLink | None = None
        """Serves the links of this cluster's standbys. Without it, their path is unknown."""
        self.draining = False
        self.handshake_errors = 0
        """Connections that failed in the TLS handshake."""
        self.refused = 0
        """Requests refused after the handshake."""

    @property
    def turned_away(self) -> int:
        """Connections closed before the handshake, and requests refused after it."""
        return self._connections.turned_away + self.refused

    @property
    def address(self) -> tuple[str, int]:
        return self._host, self._port

    async def start(self, on_link: OnLink) -> None:
        self._socket = await self._bind()
        self._host, self._port = self._socket.getsockname()[:2]
        self._on_link = on_link
        self._server = web.Server(
            self._handle,
            access_log=None,
            logger=UNHEARD,
            auto_decompress=False,
            lingering_time=0.0,
            max_line_size=_LINE_LIMIT,
            max_field_size=_LINE_LIMIT,
        )
        self._accepting = asyncio.create_task(
            self._connections.accept(self._socket, self._handshake)
        )

    def drain(self) -> None:
        self.draining = True

    async def stop(self, grace: float) -> None:
        self.drain()
        if self._accepting is None or self._server is None or self._socket is None:
            return
        for link in self._standby_links:
            link.abort("shutting down")  # A hung standby must not delay the Lease's release.
        with suppress(TimeoutError):
            async with asyncio.timeout(grace * 0.8):
                await self._close_links()
        for link, task in list(self._links.items()):
            link.abort("shutting down")
            if task is not None:
                task.cancel()
        self._accepting.cancel()
        await asyncio.gather(self._accepting, return_exceptions=True)
        self._socket.close()
        self._connections.close()
        await self._server.shutdown(max(grace * 0.1, _LEAST_SECONDS))

    async def _close_links(self) -> None:
        """Close every link with 1001 and wait until their handlers have ended."""
        tasks = [task for task in self._links.values() if task is not None]
        async with asyncio.TaskGroup() as group:
            for link in list(self._links):
                group.create_task(link.close(GOING_AWAY, "shutting down"))
        if tasks:
            await asyncio.wait(tasks)

    # ---- connections ---------------------------------------------------------------------------

    async def _bind(self) -> socket.socket:
        try:
            return await listen(self._host, self._port)
        except OSError as error:
            message = f"cannot listen on {self._host}:{self._port}: {error.strerror or error}"
            cure = "set another address in `listen`, or stop the process that uses this one"
            raise ConfigError(message, cure=cure, code="listen_failed") from error

    def _shed(self, remote: str) -> bool:
        now = asyncio.get_running_loop().time()
        if self._budget.take(sender(remote), self._load.cpu, now):
            return False
        self._load.connections_shed += 1
        if self._log_limiter.due("connection_shed", now):
            cure = "restrict the peer port to member clusters, or give the agent more CPU"
            _log.warning("connection_shed", remote=remote, cpu=round(self._load.cpu, 2), cure=cure)
        return True

    async def _handshake(self, caller: Caller) -> None:
        if self._shed(caller.address):
            return  # The connection limiter closes a connection that has no transport.
        tune(caller.connection)
        assert self._server is not None  # noqa: S101 - set before anything is accepted
        protocol = self._server()
        try:
            async with asyncio.timeout(self._handshake_seconds):
                if not await sends_data(caller.connection):
                    return  # A load balancer's TCP health check.
            with sending_alerts():
                caller.transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: protocol,
                    caller.connection,
                    ssl=self._tls.state.server,
                    ssl_handshake_timeout=self._handshake_seconds,
                    ssl_shutdown_timeout=CLOSE_SECONDS / 2,
                )
        except asyncio.CancelledError as error:
            if protocol.transport is not None:  # the handshake completed just before cancellation
                protocol.transport.abort()
            clear_tracebacks(error)
            raise
        except Exception as error:  # noqa: BLE001 - any error is a failed handshake
            self.handshake_errors += 1
            if reason := own_rejection(error):
                self._tls.failures.caller_rejected(reason)
            self._log_handshake_failure(caller.address, error)
            clear_tracebacks(error)

    def _log_handshake_failure(self, remote: str, error: Exception) -> None:
        reason = getattr(error, "verify_message", "") or getattr(error, "reason", "") or str(error)
        if self._log_limiter.due((remote, str(reason)), asyncio.get_running_loop().time()):
            _log.warning(
                "peer_handshake_failed",
                remote=remote,
                why=str(reason) or type(error).__name__,
                refused_by_us=isinstance(error, ssl.SSLCertVerificationError),
            )

    # ---- requests ------------------------------------------------------------------------------

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.raw_path == PADDING_PATH and _check_request(request) is None:
            return padding_response(request, self._tls.now())
        path = request.raw_path.partition("?")[0]
        if path == SESSION_PATH:
            admit = self._admit
            limiter = self._link_limiter
        elif path == STANDBY_PATH and self.on_standby is not None and not self.draining:
            admit = partial(admit_standby, self._tls.identity)
            limiter = self._standby_limiter
        else:
            return self._response(404, b"", {"Connection": "close"})
        transport = request.transport
        if transport is None:
            return self._response(503, b"", {"Connection": "close"})
        certificate = transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
        refusal = _check_request(request)
        identity = peer = None
        if self.draining:
            refusal = DRAINING
        elif refusal is None:
            try:
                context = transport.get_extra_info("sslcontext")
                peer = Peer.showing(certificate, self._tls, context)
                identity = peer.identity
                refusal = judge(
                    identity,
                    request.headers,
                    own=self._tls.identity,
                    local_clusterset=self._tls.clusterset,
                    admit=admit,
                )
                refusal = refusal or limiter.take(identity.cluster)
            except ProtocolError as error:
                refusal = refused(error)
        if refusal is not None or peer is None:
            return self._refuse(request, identity, refusal or malformed("invalid session request"))
        try:
            return await self._upgrade(request, transport, peer, standby=path == STANDBY_PATH)
        finally:
            limiter.give_back(peer.identity.cluster)

    @staticmethod
    def _response(status: int, body: bytes, headers: dict[str, str]) -> web.Response:
        response = web.Response(status=status, body=body, headers=headers)
        response.headers["Server"] = "replicator"
        if body:
            response.content_type = "application/json"
        response.force_close()
        return response

    def _refuse(
        self, request: web.BaseRequest, identity: PeerIdentity | None, refusal: Refusal
    ) -> web.Response:
        self.refused += 1
        client = request.remote if identity is None else identity.cluster
        if self._log_limiter.due((str(client), refusal.code), asyncio.get_running_loop().time()):
            _log.warning("peer_refused", peer=client, code=refusal.code, why=refusal.message)
        return self._response(refusal.status, body_of(refusal), headers_of(refusal))

    async def _upgrade(
        self,
        request: web.BaseRequest,
        transport: asyncio.Transport,
        peer: Peer,
        *,
        standby: bool,
    ) -> web.StreamResponse:
        websocket = web.WebSocketResponse(
            protocols=(SUBPROTOCOL,),
            autoping=False,
            compress=True,
            max_msg_size=message_limit(self._max_frame),
            timeout=CLOSE_SECONDS / 2,
        )
        ready = websocket.can_prepare(request)
        if not ready.ok or ready.protocol != SUBPROTOCOL:
            message = f"the request is not an upgrade to the WebSocket subprotocol {SUBPROTOCOL}"
            return self._refuse(request, peer.identity, malformed(message))
        websocket.headers["Server"] = "replicator"
        await websocket.prepare(request)
        self._connections.let_in(transport)
        self._budget.authenticated(peer.identity.cluster, sender(request.remote or ""))
        link = WebSocketLink(
            websocket,
            transport,
            peer=peer,
            dialled=False,
            max_frame=self._max_frame,
        )
        self._links[link] = asyncio.current_task()
        if standby:
            self._standby_links.add(link)
        on_link = self.on_standby if standby else self._on_link
        assert on_link is not None  # noqa: S101 - set before anything is accepted
        try:
            await supervise(on_link, link)
        finally:
            del self._links[link]
            self._standby_links.discard(link)
        return websocket


def _check_request(request: web.BaseRequest) -> Refusal | None:
    """Check the encoding, body and method of a session request; return None if they are valid."""
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() != "identity":
        cure = "send the request without a body or Content-Encoding"
        return Refusal(
            415, "bad_encoding", f"the encoding {encoding[:50]!r} is not supported", cure
        )
    if request.body_exists:
        return malformed("a session request must not have a body")
    if request.method != "GET":
        return malformed(f"a session request must use GET, not {request.method[:20]}")
    return None
