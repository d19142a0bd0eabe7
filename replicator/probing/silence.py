"""Decides whether missing heartbeats from a cluster's agent are evidence of its outage."""

from __future__ import annotations

from collections import deque
from math import inf

_DIRECT_SECONDS, _LONGEST_SECONDS = 2.0, 25.0
"""The interval of a direct peer's heartbeats, and a bound on relayed ones and on a takeover."""
_MARGIN_SECONDS = 0.5
"""Allows for a heartbeat's time in transit and in queues. Empirical."""
_SUCCESSOR_SECONDS = 8.0
"""The time from the last heartbeat of an agent that exits to the first one of its standby."""


class Silence:
    """Tracks the heartbeats of one remote agent, to tell an outage from a restart."""

    def __init__(self) -> None:
        self._heard: float | None = None
        self._intervals: deque[float] = deque(maxlen=3)
        self._linked, self._closed_at = False, -inf

    def note_link(self, now: float, *, linked: bool) -> None:
        """Record whether the direct connection to the agent is open.

        An agent that exits closes it at once; a lost network does not.
        """
        if self._linked and not linked:
            self._closed_at = now
        self._linked = linked

    def note(self, heard: float | None, now: float) -> None:
        """Record the time of the last heartbeat. Without any, the silence counts from ``now``."""
        if self._heard is None:
            self._heard = now if heard is None else heard
        elif heard is not None and heard > self._heard:
            self._intervals.append(heard - self._heard)
            self._heard = heard

    def is_overdue(self, now: float) -> bool:
        """Whether a heartbeat has been missed."""
        usual = max((_DIRECT_SECONDS, *self._intervals))
        return self._heard is not None and now - self._heard >= usual + _MARGIN_SECONDS

    def confirms(self, failing_since: float, now: float) -> bool:
        """Whether the agent's silence confirms an outage whose probes fail since that time.

        A heartbeat must be overdue, and either none came during the failures or the silence is
        long. A short silence that begins later, or with a closed link, is more likely a restart.
        """
        if self._heard is None:
            return False
        age = now - self._heard
        if self._closed_at >= self._heard and age < _SUCCESSOR_SECONDS:
            return False
        coincides = self._heard <= failing_since + _MARGIN_SECONDS
        return age >= _LONGEST_SECONDS or (coincides and self.is_overdue(now))
