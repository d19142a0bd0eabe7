"""Decides whether the silence of a cluster's agent is a witness of an outage."""

from __future__ import annotations

from collections import deque

_DIRECT_SECONDS, _LONGEST_SECONDS = 2.0, 25.0
"""The interval of a direct peer's heartbeats, and a bound on relayed ones and on a takeover."""
_MARGIN_SECONDS = 0.5


class Silence:
    """The recent heartbeats of one agent."""

    def __init__(self) -> None:
        self._heard: float | None = None
        self._intervals: deque[float] = deque(maxlen=3)

    def note(self, heard: float | None, now: float) -> None:
        """Take the time of the last heartbeat. Without any, the silence begins now."""
        if self._heard is None:
            self._heard = now if heard is None else heard
        elif heard is not None and heard > self._heard:
            self._intervals.append(heard - self._heard)
            self._heard = heard

    def confirms(self, failing_since: float, now: float) -> bool:
        """Whether a heartbeat is overdue, and either none came during the failures or it is long.

        A short silence that begins later is more likely a restart of the agent.
        """
        if self._heard is None:
            return False
        age, usual = now - self._heard, max((_DIRECT_SECONDS, *self._intervals))
        coincides = self._heard <= failing_since + _MARGIN_SECONDS
        return age >= _LONGEST_SECONDS or (coincides and age >= usual + _MARGIN_SECONDS)
