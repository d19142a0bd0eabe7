"""The recent probe results of one address and port, or of a whole group of them."""

from dataclasses import dataclass
from math import inf

BREAK_FAILURES = 3
_BREAK_SECONDS = 1.0
"""Fewer or briefer failures do not interrupt a run of successes."""
CONTRAST_SECONDS = 1.0
"""The start or end of a wider outage can give a shorter overlap of failures and successes."""


@dataclass(slots=True)
class Series:
    """The current streaks of successful and of failed probes of one pod port or set of pods.

    Such a set is a cluster, zone, node, service, port or endpoint. All times are those when probes
    started.
    """

    probed_at: float = -inf
    unanswered: int = 0
    """The probes since the last success, including those in flight."""
    working_since: float = inf
    accepted_at: float = -inf
    rtt: float = 0.0
    """The round-trip time of the last success."""
    failing_since: float = inf
    failed_at: float = -inf
    failures: int = 0
    discounted: int = 0
    """Those of the failures that happened during a wider outage, which has ended since."""

    @property
    def interrupted(self) -> bool:
        """Whether probes have failed too often and too long for a few lost packets to explain."""
        lasted = self.failed_at - self.failing_since
        return self.failures >= BREAK_FAILURES and lasted >= _BREAK_SECONDS

    def sent(self, started: float) -> None:
        """Record that a probe has been sent."""
        self.probed_at = started
        self.unanswered += 1

    def discarded(self) -> None:
        """Stop awaiting a probe whose result says nothing about the pod, as after a local error."""
        self.unanswered = max(self.unanswered - 1, self.failures)

    def accepted(self, started: float, rtt: float) -> None:
        """Record a successful probe, which ends the streak of failures."""
        self.working_since = min(self.working_since, started)
        self.accepted_at = max(self.accepted_at, started)
        self.rtt = rtt
        self.failing_since = inf
        self.unanswered = self.failures = self.discounted = 0

    def failed(self, started: float, tolerated: int = 0) -> bool:
        """Record a failed probe, unless a later one has succeeded. Return whether it was recorded.

        ``tolerated`` more failures than usual are put down to overload, and do not end the streak
        of successes.
        """
        if started <= self.accepted_at:
            return False
        self.failing_since = min(self.failing_since, started)
        self.failed_at = max(self.failed_at, started)
        self.failures += 1
        self.unanswered = max(self.unanswered, self.failures)
        if self.interrupted and self.failures >= BREAK_FAILURES + tolerated:
            self.working_since = inf
        return True

    def fails_unlike(self, control: Series) -> bool:
        """Whether these probes have failed for a second or more while ``control``'s succeeded."""
        began = max(self.failing_since, control.working_since)
        return min(self.failed_at, control.accepted_at) - began >= CONTRAST_SECONDS
