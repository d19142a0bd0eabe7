"""Arrival times and replication latencies of an origin's last 1,000 commits.

The history is used only for reporting. Times are Unix nanoseconds on the local wall clock.
"""

from collections import deque
from typing import NamedTuple

_KEPT = 1000


class Delay(NamedTuple):
    """The times of one commit, in Unix nanoseconds on the origin's clock."""

    oldest: int
    """The stamp of the oldest change that the commit delivered."""
    observed_at: int
    """When the origin observed its newest batch. After a crash, stamps can be ahead of this."""
    arrived_at: int

    def of(self, stamp: int) -> float:
        """Return the replication latency of the change at ``stamp``, in seconds."""
        return max(0, self.arrived_at - min(stamp, self.observed_at)) * 1e-9

    @property
    def longest(self) -> float:
        return self.of(self.oldest)


class Commit(NamedTuple):
    """One local commit of an origin's state."""

    stamp: int
    """The stamp of the committed head."""
    at: int
    """Commit time; 0 for state restored from disk at startup."""
    seconds: float | None
    """The latency of its oldest change; None without a change, and for an origin's first state."""
    delay: Delay | None = None


class Commits:
    """A bounded history of one origin's commits since startup."""

    __slots__ = ("_kept", "count")

    def __init__(self) -> None:
        self._kept: deque[Commit] = deque(maxlen=_KEPT)
        self.count = 0
        """Total commits with a measured latency, including those no longer in the history."""

    def add(self, commit: Commit) -> None:
        self._kept.append(commit)
        self.count += commit.seconds is not None

    def of(self, stamp: int) -> Commit | None:
        """Return the commit that delivered the change at ``stamp``, or None if it is unknown."""
        for number, commit in enumerate(self._kept):
            if commit.stamp >= stamp:
                forgotten = number == 0 and len(self._kept) == _KEPT
                return None if forgotten or not commit.at else commit
        return None

    def summary(self, since: int = 0) -> dict[str, float | int | None]:
        """Return the count and latency percentiles (ms) of commits from ``since`` (0 for all)."""
        taken = (commit.seconds for commit in self._kept if commit.at >= since)
        ordered = sorted(seconds for seconds in taken if seconds is not None)
        figures: dict[str, float | int | None] = {"count": len(ordered) if since else self.count}
        for name, share in (("p50", 0.50), ("p95", 0.95), ("p99", 0.99), ("max", 1.0)):
            place = min(len(ordered) - 1, int(share * len(ordered)))
            figures[name] = round(1e3 * ordered[place], 3) if ordered else None
        return figures
