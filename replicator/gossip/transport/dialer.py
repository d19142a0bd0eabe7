"""Connect to peers: TLS 1.3 handshake, identity check and WebSocket upgrade.

Every attempt resolves the host name again, for as long as the resolver takes, and uses the current
TLS state. The dialer does not follow redirects, store cookies or use a proxy.
:mod:`replicator.gossip.transport.segments` explains why links use small packets.
"""

import asyncio
import ssl
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime

import aiohttp
from aiohttp.connector import Connection

from clusters.runtime.lookups import RotatingResolver
from replicator.errors import ProtocolError, RefusedError, ReplicatorError, TransportError
from replicator.gossip.protocol.fields import FRAME_LIMIT
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.admission import error_from, own_headers
from replicator.gossip.transport.base import (
    ANSWER_SECONDS,
    SESSION_PATH,
    SUBPROTOCOL,
    ForeignServerError,
)
from replicator.gossip.transport.dial_errors import (
    CURE_PROXY,
    Attempt,
    explain,
    own_rejection,
    speaks_other_protocol,
)
from replicator.gossip.transport.inspection import inspect
from replicator.gossip.transport.segments import (
    LINK_SEGMENT,
    SMALLEST_SEGMENT,
    Exchange,
    Sockets,
    exchange_padding,
    round_trip,
)
from replicator.gossip.transport.tls import LiveTls
from replicator.gossip.transport.websocket import (
    CLOSE_SECONDS,
    WINDOW_BITS,
    Peer,
    WebSocketLink,
    clear_tracebacks,
    message_limit,
    traffic,
    tune,
)

_BODY_LIMIT = 64 << 10
_RESPONSE_LIMIT = 256 << 10
"""Maximum bytes received before the response is parsed, which may include the first frames."""
_POLL_SECONDS = 0.02
_SWITCHING = 101
_ROUND_TRIPS = 3
"""Allowed for TLS and again for the response. Each needs one, or more after a lost packet."""
_PROPAGATED = (ReplicatorError, asyncio.CancelledError, KeyboardInterrupt, SystemExit)
"""Exceptions that propagate unchanged. All others are translated by :func:`explain`."""


class _Bounded(aiohttp.ClientResponse):
    """A size-limited response. A server could otherwise send 1xx responses indefinitely."""

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        """Read through the headers of the final (non-1xx) response."""
        guard = asyncio.create_task(_abort_oversized(connection.transport))
        try:
            return await super().start(connection)
        except aiohttp.ClientError as error:
            if not guard.done():
                raise
            message = f"the response from {self.url.host}:{self.url.port} exceeds the size limit"
            raise RefusedError(
                message,
                cure="check the peer's URL; the server there does not respond like an agent",
                code="too_large",
            ) from error
        finally:
            guard.cancel()


async def _abort_oversized(transport: asyncio.Transport | None) -> None:
    connection = None if transport is None else transport.get_extra_info("socket")
    while (traffic(connection) or (0, 0))[1] <= _RESPONSE_LIMIT:  # noqa: ASYNC110 - polls TCP_INFO
        await asyncio.sleep(_POLL_SECONDS)
    if transport is not None:
        transport.abort()


@dataclass(slots=True)
class _DialState:
    """State collected during one connection attempt."""

    target: str
    """The peer's name and URL, for error messages."""
    context: ssl.SSLContext
    """The TLS context that verifies the peer."""
    sockets: Sockets
    seconds: float = 0.0
    """The time limit of the current phase."""
    connected: bool = False
    shaken: bool = False
    agent_answered: bool = False
    transport: asyncio.Transport | None = None
    peer: Peer | None = None


class TlsDialer:
    """:class:`~replicator.gossip.transport.base.Dialer` over mutual TLS."""

    def __init__(
        self,
        tls: LiveTls,
        now: Callable[[], datetime],
        *,
        max_frame: int = FRAME_LIMIT,
    ) -> None:
        """``now`` returns the current timezone-aware time."""
        self._tls = tls
        self._now = now
        self._max_frame = max_frame
        self._dials: dict[aiohttp.ClientSession, _DialState] = {}
        self._trace = _trace(self._dials)
        self._linked: set[str] = set()
        """The URLs at which an agent has accepted a link."""
        self._stalls = Counter[str]()
        """Stalled attempts by URL. Each address gets two, one for each segment size."""
        self.narrow: set[str] = set()
        """The clusters to dial with the smallest segments, because larger ones may be dropped."""

    async def exchange_padding(self, url: str, rtt: float, segment: int | None) -> Exchange:
        """Exchange padding with the agent at ``url``, in full-size segments for None."""
        return await exchange_padding(url, self._tls.state.padding, rtt, segment)

    async def dial(
        self,
        url: str,
        cluster: str,
        timeout: float,  # noqa: ASYNC109 - see base
        path: str = SESSION_PATH,
    ) -> WebSocketLink:
        sockets = Sockets(SMALLEST_SEGMENT if cluster in self.narrow else LINK_SEGMENT)
        answer = _DialState(f"{cluster} at {url}", self._tls.state.client, sockets)
        inspection = None
        try:
            link = await self._dial(url, cluster, timeout, path, answer)
        except ReplicatorError as error:
            if path == SESSION_PATH and _suggests_tls_fault(error, answer):
                inspection = await inspect(url, self._tls.credentials, own_rejection(error))
            if inspection is None or not inspection.foreign:
                raise
            if url in self._linked:
                inspection = (
                    None  # The proxy's TLS settings have worked, so this is no fault of TLS.
                )
                raise _agent_gone(url, cluster) from error
            if inspection.rejected:
                error.cure = CURE_PROXY  # Trusting that server's CA would restore nothing.
            if isinstance(error, RefusedError) and not getattr(error, "retry_after", None):
                raise ForeignServerError(error.message, cure=error.cure, code=error.code) from error
            raise
        finally:
            self._tls.failures.dials.pop(cluster, None)
            if inspection is not None:
                self._tls.failures.dials[cluster] = inspection
        self._linked.add(url)
        return link

    async def _dial(
        self, url: str, cluster: str, seconds: float, path: str, answer: _DialState
    ) -> WebSocketLink:
        state = self._tls.state
        expected = PeerIdentity(self._tls.identity.trust_domain, cluster)

        async def check(response: aiohttp.ClientResponse) -> None:
            await _check_response(response, answer, self._tls, expected)

        session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(
                ssl=state.client,
                resolver=RotatingResolver(self._stalls[url] // 2),
                use_dns_cache=False,
                force_close=True,
                limit=1,
                socket_factory=answer.sockets,
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            trace_configs=[self._trace],
            raise_for_status=check,
            response_class=_Bounded,
            timeout=aiohttp.ClientTimeout(total=None),
            trust_env=False,
            auto_decompress=False,
        )
        self._dials[session] = answer
        try:
            async with asyncio.timeout(None) as limit:
                timer = asyncio.create_task(_expire(limit, answer, seconds))
                try:
                    websocket = await self._upgrade(session, url.rstrip("/") + path)
                finally:
                    timer.cancel()
            return self._link(session, websocket, answer)
        except BaseException as error:
            await session.close()
            clear_tracebacks(error)
            if isinstance(error, _PROPAGATED):
                raise
            if answer.connected and isinstance(error, TimeoutError):
                self.narrow ^= {cluster}  # Stalled attempts alternate between the two sizes.
                self._stalls[url] += 1
            else:
                self.narrow.discard(cluster)  # A firewall may reject the smallest segments.
            attempt = Attempt(url, cluster, answer.seconds, answer.shaken, answer.connected)
            raise explain(error, attempt, state.credentials, self._now()) from error
        finally:
            del self._dials[session]

    async def _upgrade(
        self, session: aiohttp.ClientSession, url: str
    ) -> aiohttp.ClientWebSocketResponse:
        return await session.ws_connect(
            url,
            headers=own_headers(self._tls.clusterset, self._tls.identity.cluster),
            protocols=(SUBPROTOCOL,),
            autoping=False,
            compress=WINDOW_BITS,
            max_msg_size=message_limit(self._max_frame),
            timeout=aiohttp.ClientWSTimeout(ws_close=CLOSE_SECONDS / 2),
        )

    def _link(
        self,
        session: aiohttp.ClientSession,
        websocket: aiohttp.ClientWebSocketResponse,
        answer: _DialState,
    ) -> WebSocketLink:
        if websocket.protocol != SUBPROTOCOL or answer.transport is None:
            message = f"the peer does not support the subprotocol {SUBPROTOCOL}"
            raise RefusedError(message, cure="upgrade the older agent", code="protocol_version")
        assert answer.peer is not None  # noqa: S101 - set before the upgrade is accepted
        connection = answer.transport.get_extra_info("socket")
        tune(connection)
        return WebSocketLink(
            websocket,
            answer.transport,
            peer=answer.peer,
            dialled=True,
            max_frame=self._max_frame,
            release=session.close,
        )


def _agent_gone(url: str, cluster: str) -> TransportError:
    """Explain another server at a URL that has led to the agent. Traefik answers like that."""
    message = f"the gateway at {url} may have no agent of {cluster} behind it: it now answers "
    message += "by itself, which it would also do without TLS passthrough"
    cure = f"check that an agent leads in {cluster}; if one does, {CURE_PROXY}"
    return TransportError(message, cure=cure, code="unreachable")


def _suggests_tls_fault(error: ReplicatorError, dial: _DialState) -> bool:
    """Return whether a certificate, or a server that is no agent, may have caused ``error``."""
    if own_rejection(error) or speaks_other_protocol(error):
        return True
    return dial.shaken and not dial.agent_answered and not isinstance(error.__cause__, TimeoutError)


async def _expire(limit: asyncio.Timeout, dial: _DialState, seconds: float) -> None:
    """Expire ``limit`` when a phase of an attempt is overdue.

    The later phases get time in proportion to the round trip. A slow path can thus complete them,
    while a frozen agent nearby, whose kernel still accepts connections, is given up quickly.

    The lookup has no limit here. The resolver waits 5 s for each silent name server by default, and
    another attempt would only join the same lookup.
    """
    await dial.sockets.started.wait()
    dial.seconds = seconds
    await asyncio.sleep(seconds)
    if (connection := dial.sockets.connected()) is not None:
        dial.connected = True
        allowance = _ROUND_TRIPS * (round_trip(connection) or seconds)
        dial.seconds += allowance
        await asyncio.sleep(allowance)
        if dial.shaken:
            dial.seconds += ANSWER_SECONDS + allowance
            await asyncio.sleep(ANSWER_SECONDS + allowance)
    limit.reschedule(0)


def _trace(dials: Mapping[aiohttp.ClientSession, _DialState]) -> aiohttp.TraceConfig:
    """Build the trace shared by all attempts. One per attempt would create reference cycles."""

    async def shaken(session: aiohttp.ClientSession, *_: object) -> None:
        dials[session].shaken = True

    async def redirected(session: aiohttp.ClientSession, *_: object) -> None:
        message = f"{dials[session].target} responded with a redirect"
        raise RefusedError(
            message, cure="point the peer's URL directly at its agent", code="redirected"
        )

    trace = aiohttp.TraceConfig()
    trace.on_connection_create_end.append(shaken)
    trace.on_request_redirect.append(redirected)
    return trace


async def _check_response(
    response: aiohttp.ClientResponse,
    answer: _DialState,
    tls: LiveTls,
    expected: PeerIdentity,
) -> None:
    """Check the peer's identity and the response status before creating the WebSocket."""
    peer = answer.target
    answer.agent_answered = response.headers.get("Server") == "replicator"
    connection = response.connection
    transport = None if connection is None else connection.transport
    if transport is not None:
        answer.transport = transport
        certificate = transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
        try:
            answer.peer = Peer.showing(certificate, tls, answer.context)
        except ProtocolError as error:
            message = f"rejected the identity of {peer}: {error.message}"
            raise RefusedError(message, cure=error.cure, code=error.code) from error
        _expect(expected, answer.peer.identity, peer)
    if response.status != _SWITCHING:
        body = await response.content.read(_BODY_LIMIT)
        raise error_from(response.status, response.headers, body, peer)
    if transport is None:
        message = f"{peer} disconnected right after the upgrade"
        raise TransportError(message, cure="retry; if this persists, check the peer's log")


def _expect(expected: PeerIdentity, actual: PeerIdentity, peer: str) -> None:
    """Raise :class:`RefusedError` unless the peer has the expected identity."""
    if actual.trust_domain != expected.trust_domain:
        message = f"{peer} is in trust domain {actual.trust_domain}, not {expected.trust_domain}"
        cure = "correct the peer's URL, which points to another clusterset"
        raise RefusedError(message, cure=cure, code="clusterset_mismatch")
    if actual.cluster != expected.cluster:
        message = f"expected {peer}, but the certificate identifies {actual.cluster}"
        cure = "correct the peer's URL or name"
        raise RefusedError(message, cure=cure, code="identity_mismatch")
