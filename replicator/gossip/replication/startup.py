"""Startup gates for publishing, deleting, relaying and readiness. No I/O.

After a restart the stored state may be outdated, and after a disk loss there is none. The agent
therefore only adds endpoints until it has caught up with min(2, configured) peers or 10 s have
passed, except for a peer whose own state it has caught up with.

With an empty state directory, the first local head also waits up to 30 s for every configured
peer's adverts. The agent can then start above any epoch that peers hold, and its endpoints do not
briefly disappear. A leader that inherited a Lease has its epoch from there, so it waits only 2 s:
an unreachable peer must not delay a takeover.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from crdt import ZERO, Origin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.replication.session import Session

_QUORUM = 2
_STATIC_SECONDS = 10.0
_EMPTY_STATE_SECONDS = 30.0
_INHERITED_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class Start:
    """The conditions under which the agent started."""

    at: float
    """Monotonic time of the start."""
    empty_state: bool
    """Whether the state directory contained no state for the local origin."""
    configured: frozenset[str]
    """Configured peers."""
    inherited: bool = False
    """Whether the epoch comes from a Lease that counted the earlier ones."""


def answered_by(sessions: Iterable[Session]) -> frozenset[str]:
    """Return the peers that have reported their versions."""
    return frozenset(session.cluster for session in sessions if session.answered)


def caught_up_with(
    sessions: Iterable[Session], remotes: Mapping[Origin, RemoteOrigin]
) -> frozenset[str]:
    """Return the peers whose own advertised head is committed locally."""
    return frozenset(
        session.cluster
        for session in sessions
        for origin, advert in session.adverts.items()
        if origin == session.cluster
        and origin in remotes
        and remotes[origin].version >= advert.version > ZERO
    )


def may_publish(start: Start, answered: frozenset[str], now: float) -> bool:
    """Return whether the first local head may be published, given :func:`answered_by`."""
    if not start.empty_state or start.configured <= answered:  # rule C12
        return True
    return now - start.at >= (_INHERITED_SECONDS if start.inherited else _EMPTY_STATE_SECONDS)


def is_current(start: Start, caught_up: frozenset[str], now: float) -> bool:
    """Return whether the agent may delete, downgrade and relay, given :func:`caught_up_with`."""
    if len(caught_up & start.configured) >= min(_QUORUM, len(start.configured)):  # rule current
        return True
    return now - start.at >= _STATIC_SECONDS
