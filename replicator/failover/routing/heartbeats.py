"""Tracks when each remote cluster was last seen.

The stale policies, the mass-withdrawal guard and startup all use this record. The first heartbeat
after a silence may be an old one cached by a relay, so a cluster recovers only on the second.

Silence is measured on the monotonic clock. The measurement restarts at startup and after the agent
was suspended, because it could receive nothing in that time. Callers pass the time; there is no
I/O.
"""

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
    """Tracks the heartbeats of remote clusters' agents, to tell which are silent or just back."""

    def __init__(self, start: float, stale_after: float, stored: Iterable[str] = ()) -> None:
        """Start tracking heartbeats at monotonic time ``start``.

        ``stored`` names the clusters known from state saved before a restart. A cluster counts as
        having been away if its heartbeats are ``stale_after`` seconds or more apart.
        """
        self._start = self._last_tick = start
        self._stale_after = stale_after
        self._records = {cluster: _Record() for cluster in stored}

    def note_running(self, now: float) -> None:
        """Note that this agent is running, so that its pauses are not blamed on remote clusters.

        Call this on every tick of the agent's loop. After a long gap, the wait for heartbeats
        restarts.
        """
        if now - self._last_tick > _STOPPED_SECONDS:
            self._start = now
        self._last_tick = now

    def expect(self, clusters: Iterable[str]) -> None:
        """Start tracking clusters that must send two heartbeats before they count as live.

        One is not enough, because a relay could have cached an old heartbeat.
        """
        for cluster in clusters:
            self._records.setdefault(cluster, _Record())

    def began(self, cluster: str) -> float:
        """Return the time from which a cluster's lack of heartbeats is measured.

        That is its last heartbeat, or this agent's start or resumption from a pause if that is
        later.
        """
        return max(self._start, self._records[cluster].heard_at or self._start)

    def note(self, fresh_at: Mapping[str, float | None]) -> None:
        """Record the time of each cluster's last heartbeat, and forget the clusters not listed.

        A time of None means that no heartbeat has arrived since this agent started.
        """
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
        return frozenset(name for name, record in self._records.items() if record.heard_at is None)

    def clusters(self) -> list[str]:
        return sorted(self._records)

    def liveness(self, cluster: str, limit: float, now: float) -> Liveness:
        """Return whether a cluster is sending heartbeats, is silent, or is not yet confirmed.

        A cluster is silent after ``limit`` seconds without one. An untracked cluster counts as
        ``HEARD``.
        """
        record = self._records.get(cluster)
        if record is None:
            return Liveness.HEARD
        if now - self.began(cluster) >= limit:
            return Liveness.SILENT
        return Liveness.UNSURE if record.heard_at == record.back_at else Liveness.HEARD

    def is_silent(self, cluster: str, limit: float, now: float) -> bool:
        """Whether a cluster that should exist has sent no heartbeat for ``limit`` seconds."""
        since = self.began(cluster) if cluster in self._records else self._start
        return now - since >= limit

    def is_steady(self, cluster: str, seconds: float, now: float) -> bool:
        """Whether a cluster has sent heartbeats for ``seconds`` since their last long gap, if any.

        A cluster known from before a restart that is not heard soon after startup counts as having
        had such a gap, because the length of its absence is unknown.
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
