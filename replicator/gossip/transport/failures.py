"""Remember an agent's failed handshakes for its status document."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta

from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.signatures import Period
from replicator.gossip.transport.dial_errors import Rejection

_RECENT = timedelta(seconds=90)
"""A rejected agent dials again within a minute."""


@dataclass(slots=True)
class Inspection:
    """The result of inspecting the server at a peer's URL."""

    rejected: Rejection | None
    """Why this agent rejects the server's certificate."""
    rejected_by_peer: Rejection | None = None
    """Why the server rejects this agent's certificate."""
    foreign: bool = False
    """Whether the server is known not to be an agent."""
    identity: PeerIdentity | None = None
    subject: str | None = None
    valid: Period | None = None
    same_issuer: bool = False
    """Whether one CA issued the server's certificate and this agent's."""
    time: datetime | None = None
    """The server's time. An offset would become wrong when the local clock is stepped."""


class HandshakeFailures:
    """The latest failures in both directions."""

    def __init__(self, now: Callable[[], datetime]) -> None:
        self._now = now
        self._callers: dict[Rejection, datetime] = {}
        self.dials: dict[str, Inspection] = {}
        """The clusters whose last dial failed because of TLS."""

    def caller_rejected(self, reason: Rejection) -> None:
        """Record an inbound rejection. The caller is unknown, and need not be an agent."""
        self._callers[reason] = self._now()

    def rejected_callers(self) -> list[str]:
        """Return the reasons for recent inbound rejections."""
        now = self._now()
        return sorted(why.value for why, at in self._callers.items() if abs(now - at) < _RECENT)
