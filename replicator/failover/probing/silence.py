"""Decides whether missing heartbeats from a cluster's agent are evidence of its outage.

An agent that exits closes its connection. Its silence then counts only after 8 s, so that its
standby can take over.

If a cluster that cannot publish is heard only through relays, its missing heartbeats count as a
witness of an outage. That matters only while all probes of it fail.
"""

from collections import deque
from math import inf

_DIRECT_SECONDS = 2.0
_LONGEST_SECONDS = 25.0
"""The interval of a direct peer's heartbeats, and a bound on relayed ones and on a takeover."""
_MARGIN_SECONDS = 0.5
"""Allows for a heartbeat's time in transit and in queues. Empirical."""
_SUCCESSOR_SECONDS = 8.0
"""The time from the last heartbeat of an agent that exits to the first one of its standby."""


class Silence:
    """Tracks a remote agent's heartbeats, to tell its cluster's outage from its own restart."""

    def __init__(self) -> None:
        self.heard: float | None = None
        """When the last heartbeat came, or the wait for the first one began."""
        self._intervals: deque[float] = deque(maxlen=3)
        self._linked = False
        self._closed_at = -inf

    def note_link(self, now: float, *, linked: bool) -> None:
        """Record whether the direct connection to the remote agent is open.

        An agent that exits closes the connection at once, whereas a network outage leaves it open.
        """
        if self._linked and not linked:
            self._closed_at = now
        self._linked = linked

    def note(self, heard: float | None, now: float) -> None:
        """Record when the remote agent's last heartbeat came.

        If none has ever come (``heard`` is None), the wait for one starts at the first call's
        ``now``.
        """
        if self.heard is None:
            self.heard = now if heard is None else heard
        elif heard is not None and heard > self.heard:
            self._intervals.append(heard - self.heard)
            self.heard = heard

    def is_overdue(self, now: float) -> bool:
        """Whether the remote agent's next heartbeat is overdue."""
        usual = max((_DIRECT_SECONDS, *self._intervals))
        return self.heard is not None and now - self.heard >= usual + _MARGIN_SECONDS

    def confirms(self, failing_since: float, now: float) -> bool:
        """Whether a remote agent's missing heartbeats confirm an outage that probes suggest.

        The probes have failed since ``failing_since``. A heartbeat must be overdue, and either none
        came during the failures or none has come for a long time. A short gap that begins later, or
        with a closed connection, is more likely a restart of the agent.
        """
        if self.heard is None:
            return False
        age = now - self.heard
        if self._closed_at >= self.heard and age < _SUCCESSOR_SECONDS:
            return False
        coincides = self.heard <= failing_since + _MARGIN_SECONDS
        return age >= _LONGEST_SECONDS or (coincides and self.is_overdue(now))
