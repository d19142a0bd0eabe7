"""Select one source peer per origin, so that each change is received once.

The origin itself is preferred, then the peer with the newest head and lowest round-trip time. A
source is replaced when:

- it delivers nothing for 2 s while another peer proves a newer version with a signed head;
- it is a relay and delivers no re-signed head for 15 s, which may indicate a subscription cycle;
- its transfer fails signature or digest verification.

A replaced source is avoided with exponential backoff. No I/O;
:mod:`replicator.gossip.replication.subscriptions` sends the messages.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from crdt import ZERO, Version

STALL_SECONDS = 2.0
RENEWAL_SECONDS = 15.0
"""A relay is replaced after this long without a re-signed head, which is due every 10 s."""
_PROOF_AFTER = 0.75
"""Fraction of the stall timeout after which to request proof, leaving time for the response."""
_LONGEST_SECONDS = 60.0
_MOST_FAILURES = 7


@dataclass(frozen=True, slots=True)
class Candidate:
    """A connected peer that could serve an origin."""

    number: int
    direct: bool
    """Whether the peer is the origin itself."""
    version: Version
    """The highest version that the peer has advertised."""
    rtt_ns: int
    cluster: str
    takes: bool = False
    """Whether the peer subscribes to the origin from this replica."""


@dataclass(slots=True)
class Supply:
    """Progress and backoff state for one origin's source. Times are monotonic seconds."""

    highest: Version = ZERO
    """The highest version advertised by any connected peer."""
    proven: Version = ZERO
    """The highest version of a verified head from a peer other than the source."""
    progress_at: float = 0.0
    """The time when the source was selected or last made progress."""
    patience: float = STALL_SECONDS
    """The stall timeout. It doubles with each stall and resets on a commit."""
    failures: int = 0
    """Number of failed transfers since the last commit."""
    retry_at: float = 0.0
    """The earliest time at which to select a new source."""
    shunned: int | None = None
    """The session in backoff, which is used only if there is no alternative."""
    shunned_until: float = 0.0
    """The time when that session's backoff ends."""
    _behind_at: float | None = field(default=None, init=False)

    def avoided(self, now: float) -> int | None:
        """Return the session that is currently in backoff, if any."""
        return self.shunned if now < self.shunned_until else None

    def settled(self, committed: Version) -> bool:
        """Return whether all advertised versions are committed and no session is in backoff."""
        return self.shunned is None and self._behind_at is None and committed >= self.highest

    def forgiven(self, now: float) -> bool:
        """Clear an expired backoff and return whether there was one."""
        if self.shunned is None or now < self.shunned_until:
            return False
        self.shunned = None
        return True

    def progressed(self, now: float) -> None:
        """Record that the source delivered a contiguous chunk or a re-signed head."""
        self.progress_at = now

    def committed(self, number: int, now: float) -> None:
        """Record a commit from session ``number``. Another session's backoff continues."""
        self.progress_at = now
        self.patience = STALL_SECONDS
        self._behind_at = None
        if number == self.shunned or now >= self.shunned_until:
            self.failures = 0
            self.shunned = None

    def failed(self, number: int, now: float) -> None:
        """Record a failed transfer. The first retry is immediate; later ones back off."""
        self.failures = min(self.failures + 1, _MOST_FAILURES)
        if self.failures > 1:
            self.retry_at = now + 2.0 ** (self.failures - 2)
        self._back_off(number, now, 2.0**self.failures)

    def overdue(self, now: float, *, behind: bool) -> bool:
        """Return whether the source has stalled.

        The timer starts when ``behind`` becomes true, meaning that another peer advertises a newer
        version. An idle origin therefore does not count as a stall.
        """
        if not behind:
            self._behind_at = None
            return False
        if self._behind_at is None:
            self._behind_at = now
        return self._waited(now) >= self.patience

    def doubtful(self, now: float) -> bool:
        """Return whether the stall timeout is near enough to request proof from other peers."""
        return self._waited(now) >= _PROOF_AFTER * self.patience

    def _waited(self, now: float) -> float:
        return now - max(self.progress_at, now if self._behind_at is None else self._behind_at)

    def unrenewed(self, now: float) -> bool:
        """Return whether the source has gone too long without a chunk or a re-signed head."""
        return now - self.progress_at >= max(RENEWAL_SECONDS, self.patience)

    def stalled(self, number: int, now: float) -> None:
        """Put a stalled session in backoff and double the stall timeout."""
        self._back_off(number, now, self.patience)
        self.patience = min(2 * self.patience, _LONGEST_SECONDS)
        self._behind_at = None

    def _back_off(self, number: int, now: float, seconds: float) -> None:
        self.shunned = number
        self.shunned_until = now + min(seconds, _LONGEST_SECONDS)


def best(candidates: Sequence[Candidate], avoid: int | None) -> int | None:
    """Return the best source session, if any. ``avoid`` is used only as a last resort."""

    def rank(candidate: Candidate) -> tuple[bool, bool, int, int, bool, int, str, int]:
        epoch, stamp = candidate.version
        return (
            candidate.number == avoid,
            not candidate.direct,
            -epoch,
            -stamp,
            candidate.takes,
            candidate.rtt_ns,
            candidate.cluster,
            candidate.number,
        )

    chosen = min(candidates, key=rank, default=None)
    return None if chosen is None else chosen.number


def keeps(current: Candidate | None, candidates: Sequence[Candidate], avoid: int | None) -> bool:
    """Return whether to keep the current source. Only the origin itself displaces a relay.

    If two agents claim to write the origin, the one with the higher epoch is preferred.
    """
    if current is None or current.number == avoid:
        return False
    writers = [
        candidate for candidate in candidates if candidate.direct and candidate.number != avoid
    ]
    if current.direct:
        return not any(candidate.version.epoch > current.version.epoch for candidate in writers)
    return not writers


def ahead(committed: Version, candidates: Sequence[Candidate], current: int) -> bool:
    """Return whether a peer other than ``current`` advertises a version above ``committed``."""
    return any(
        candidate.version > committed for candidate in candidates if candidate.number != current
    )
