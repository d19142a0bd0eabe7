"""Transport interfaces: links that carry opaque frames between two authenticated clusters.

A link exists only after mutual authentication, and :attr:`Link.identity` comes only from the peer's
certificate. All implementations run the same contract tests.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

from clusters.runtime.problem import Code, Problem
from replicator.errors import RefusedError, TransportError
from replicator.gossip.protocol.identity import PeerIdentity

SESSION_PATH = "/v1/session"
STANDBY_PATH = "/v1/standby"
SUBPROTOCOL = "replicator.1"
CLUSTERSET_HEADER = "Replicator-Clusterset"
CLUSTER_HEADER = "Replicator-Cluster"
ANSWER_SECONDS = 5.0
HIGH_WATER = 64 << 10
"""Number of buffered bytes at which :meth:`Link.send` blocks until the peer reads."""

NORMAL = 1000
GOING_AWAY = 1001
ONLY_BINARY = 1003
TOO_BIG = 1009
FAILED = 1011
"""WebSocket close codes (RFC 6455, section 7.4.1) in use here."""


class LinkClosed(TransportError):  # noqa: N818 - closing is often not an error
    """The link is closed and the caller should reconnect.

    Frames sent earlier may or may not have been delivered.
    """

    code: Code = "link_closed"

    def __init__(self, close_code: int | None, reason: str) -> None:
        """``close_code`` is the WebSocket close code, or None if the connection was lost."""
        text = "the connection was lost" if close_code is None else f"closed with {close_code}"
        super().__init__(f"{text}: {reason}" if reason else text)
        self.close_code = close_code
        self.reason = reason


class NameLookupError(TransportError):
    """A peer's host name was not resolved, which says nothing about the peer or the path to it."""

    def as_problem(self) -> Problem:
        """Return the error with a ``reason`` that tells it from other failures of its code."""
        return Problem(self.code, self.message, self.cure, reason="dns")


class PeerRefusedError(RefusedError):
    """The peer rejected the connection with an HTTP error and supplied the code and message."""

    def __init__(
        self, status: int, code: Code, message: str, *, cure: str, retry_after: float | None
    ) -> None:
        """``retry_after`` is the peer's Retry-After value in seconds, if it sent one."""
        super().__init__(message, cure=cure, code=code)
        self.status = status
        self.retry_after = retry_after


class ForeignServerError(RefusedError):
    """A server that is no agent answers at a peer's URL."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """An HTTP error response that rejects a peer before the WebSocket upgrade."""

    status: int
    code: Code
    message: str
    cure: str = ""
    retry_after: float | None = None
    """Value of the Retry-After header in seconds."""


type Admit = Callable[[PeerIdentity], Refusal | None]
"""The final authorization check for a peer with valid certificate and headers. Must not block."""


class Link(Protocol):
    """A bidirectional connection to one peer."""

    @property
    def identity(self) -> PeerIdentity:
        """The identity in the peer's certificate."""
        ...

    @property
    def peer_certificate(self) -> bytes:
        """The peer's DER certificate; empty for in-memory links."""
        ...

    @property
    def dialled(self) -> bool:
        """Whether this agent initiated the connection."""
        ...

    @property
    def bytes_sent(self) -> int:
        """Bytes acknowledged by the peer, including TLS overhead."""
        ...

    @property
    def bytes_received(self) -> int:
        """Bytes received, including TLS overhead."""
        ...

    def distrust(self, wall_ns: int) -> Code | None:
        """Return the reason the peer's certificate is untrusted at ``wall_ns``, or None."""
        ...

    async def send(self, *frames: bytes) -> None:
        """Send frames and wait until fewer than ``HIGH_WATER`` bytes are buffered.

        Raises :class:`LinkClosed` if the link is closed, and :class:`ValueError` for an oversized
        frame, which is not sent. The link is aborted if the peer reads nothing for ten seconds.
        """
        ...

    async def receive(self) -> bytes:
        """Return the next frame or raise :class:`LinkClosed`. Do not call concurrently.

        A text message closes the link with code 1003, and an oversized frame with 1009.
        """
        ...

    async def close(self, code: int = NORMAL, reason: str = "") -> None:
        """Flush pending frames and close the link, within two seconds.

        Safe to call at any time and repeatedly; the first close code is used.
        """
        ...


class Dialer(Protocol):
    """Opens outbound links to peers."""

    async def dial(self, url: str, cluster: str, timeout: float) -> Link:  # noqa: ASYNC109 - per phase
        """Connect to the HTTPS ``url`` and verify that the peer is ``cluster``.

        ``timeout`` limits the TCP handshake, in seconds. TLS may take a few round trips longer, and
        the peer's response gets :data:`ANSWER_SECONDS`. Only the resolver limits the DNS lookup.

        Raises :class:`~replicator.errors.RefusedError` if either side rejects the other (TLS,
        identity or HTTP), and :class:`~replicator.errors.TransportError` if there is no response.
        """
        ...


type OnLink = Callable[[Link], Awaitable[None]]


class Listener(Protocol):
    """Accepts inbound links from peers."""

    @property
    def address(self) -> tuple[str, int]:
        """The bound host and port, available after :meth:`start`."""
        ...

    async def start(self, on_link: OnLink) -> None:
        """Start listening. Run ``on_link`` for each link and close the link when it returns.

        Raises :class:`~replicator.errors.ConfigError` if the address cannot be bound.
        """
        ...

    def drain(self) -> None:
        """Reject new connections with 503 and keep existing links open."""
        ...

    async def stop(self, grace: float) -> None:
        """Close all links with code 1001 and stop listening, within ``grace`` seconds."""
        ...
