"""Tracks when each remote cluster was last seen.

The stale policies, the mass-withdrawal guard and startup all use this record. The first heartbeat
after a silence may be an old one cached by a relay, so a cluster recovers only on the second.

Silence is measured on the monotonic clock. The measurement restarts at startup and after the agent
was suspended, because it could receive nothing in that time. Callers pass the time; there is no
I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto

STATIC_SECONDS = 10.0
"""How long after startup the agent waits for clusters restored from the journal."""
_STOPPED_SECONDS = 2.0
"""A longer gap between ticks means that the process was suspended."""


class Liveness(Enum):
    """Whether a remote cluster's agent is sending heartbeats."""

    HEARD = auto()
    UNSURE = auto()
    """Not confirmed since startup or since a silence. Its written endpoints are kept."""
    SILENT = auto()


@dataclass(slots=True)
class _Record:
    heard_at: float | None = None
    """Time of the last heartbeat; None if there was none since startup."""
    back_at: float | None = None
    """Time of the first heartbeat after startup or a silence; None for a newly joined cluster."""


class Heartbeats:
    """The heartbeat history of all remote clusters."""

    def __init__(self, start: float, stale_after: float, stored: Iterable[str] = ()) -> None:
        """Start tracking at time ``start``, with the clusters that are ``stored`` in the journal.

        A gap between heartbeats that is under ``stale_after`` is not a silence.
        """
        self._start = self._last_tick = start
        self._stale_after = stale_after
        self._records = {cluster: _Record() for cluster in stored}

    def note_running(self, now: float) -> None:
        """Note that this agent is running, to detect its own pauses. Call it on every tick."""
        if now - self._last_tick > _STOPPED_SECONDS:
            self._start = now
        self._last_tick = now

    def expect(self, clusters: Iterable[str]) -> None:
        """Track these clusters as not yet heard, so that each needs two heartbeats to be live.

        The first may be an old one that a relay kept.
        """
        for cluster in clusters:
            self._records.setdefault(cluster, _Record())

    def began(self, cluster: str) -> float:
        """Return when a cluster's silence began: at its last heartbeat, or our start or pause."""
        return max(self._start, self._records[cluster].heard_at or self._start)

    def note(self, fresh_at: Mapping[str, float | None]) -> None:
        """Record last-seen times (None: not since startup) and drop the clusters not listed."""
        for cluster in self._records.keys() - fresh_at.keys():
            del self._records[cluster]
        for cluster, heard in fresh_at.items():
            record = self._records.get(cluster)
            if record is None:
                self._records[cluster] = _Record(heard)
            elif heard is not None and heard != record.heard_at:
                if record.heard_at is None or heard - record.heard_at >= self._stale_after:
                    record.back_at = heard
                record.heard_at = heard

    @property
    def unheard(self) -> frozenset[str]:
        """The clusters known from before startup that have sent no heartbeat since."""
        return frozenset(name for name, one in self._records.items() if one.heard_at is None)

    def clusters(self) -> list[str]:
        return sorted(self._records)

    def liveness(self, cluster: str, limit: float, now: float) -> Liveness:
        """Return a cluster's liveness: silent after ``limit`` seconds, ``HEARD`` if untracked."""
        record = self._records.get(cluster)
        if record is None:
            return Liveness.HEARD
        if now - self.began(cluster) >= limit:
            return Liveness.SILENT
        return Liveness.UNSURE if record.heard_at == record.back_at else Liveness.HEARD

    def is_steady(self, cluster: str, seconds: float, now: float) -> bool:
        """Return whether ``cluster`` has been live for ``seconds`` since its last silence.

        A stored cluster that is not seen soon after startup counts as having been silent, because
        the length of its absence is unknown.
        """
        record = self._records.get(cluster)
        if record is None:
            return True
        soon = min(self._stale_after, STATIC_SECONDS)
        if record.heard_at is None:
            return now - self._start < soon
        if now - record.heard_at >= self._stale_after:
            return False
        if record.back_at is None or record.back_at - self._start < soon:
            return True
        return record.heard_at - record.back_at >= seconds
