"""Tells overloaded pods from dead ones, by tracking timeouts at pods that also accept probes.

A pod with a full accept queue drops SYNs, so most of its probes can time out although it serves as
many clients as it can. A dead pod never accepts, and therefore does not count here. Probes cannot
tell a full pod from a lossy path to it; *congestion* stands for both. Load is spread over a
service's pods, so timeouts at only one of several show a sick pod instead.

A service is congested in a cluster if over about 25% of its probes time out at such pods. A verdict
then needs a longer run of failures: about 18 at 50% of timeouts, and at most 120. Until then a pod
is no witness either.
"""

from dataclasses import dataclass
from math import inf

from replicator.failover.probing.levels import ENDPOINT, OUTAGE_FAILURES
from replicator.failover.probing.noise import CHANCE

MOST_FAILURES = 120
"""Enough where nine probes in ten time out. One pod gets this many in a minute."""
_ANSWER_WEIGHT = 1 / 3
"""Three answers offset one timeout, so the excess grows only above 25% of timeouts."""
_EVIDENT_EXCESS = 6.0
_MOST_EXCESS = 9.0
"""With 5% loss, under one probe in a million reaches the first. The second lets episodes end."""
_EVIDENT_BURSTS = 3
_MOST_BURSTS = 5
"""One or two bursts may be brief outages. Five are remembered for 30 s."""
_SHARED_SECONDS = 30.0
"""One lost packet at another pod excuses a sick one for this long."""
_ASSUMED_ANSWERS = 4
"""Added to the count, so that one lost packet does not read as 50% of timeouts."""
_MOST_ANSWERS = 64
"""Both counts are halved here, so that the share follows a changing load."""


@dataclass(slots=True)
class Congestion:
    """Counts one service's probe timeouts, to tell overloaded pods from dead ones.

    An instance covers one period of suspected overload: from a timeout until successful probes have
    offset all timeouts, or none has occurred for a while.
    """

    _timeouts: float = 0.0
    _answers: float = 0.0
    _excess: float = 0.0
    _bursts: int = 0
    """The runs of timeouts that did not overlap. A brief outage is one, at any number of pods."""
    _burst_ended_at: float = -inf
    _required: int | None = None
    _pod: str | None = None
    _pod_at: float = -inf
    _other_pod_at: float = -inf
    """When the latest run of timeouts ended that was not at ``_pod``."""

    @property
    def sick_pod(self) -> str | None:
        """The one pod, of a service with several, that had all recent probe timeouts; else None."""
        return self._pod if self._pod_at - self._other_pod_at > _SHARED_SECONDS else None

    def timed_out(self, pod: str | None, count: int, began: float, ended: float) -> None:
        """Record ``count`` consecutive probe timeouts at a pod that has since accepted a probe.

        ``began`` is when the first of those probes started, and ``ended`` when the successful one
        did. ``pod`` is None if the service has only one pod.
        """
        if pod != self._pod:
            self._pod = pod
            self._other_pod_at = self._pod_at
        self._pod_at = ended
        self._timeouts += count
        self._excess = min(self._excess + count, _MOST_EXCESS)
        self._required = None
        if began > self._burst_ended_at:
            self._bursts = min(self._bursts + 1, _MOST_BURSTS)
            self._burst_ended_at = ended

    def accepted(self) -> None:
        """Record a successful probe of one of the service's pods."""
        self._answers += 1
        self._excess -= _ANSWER_WEIGHT
        self._required = None
        if self._answers >= _MOST_ANSWERS:
            self._answers = self._answers / 2
            self._timeouts = self._timeouts / 2

    def has_ended(self, now: float) -> bool:
        """Whether a service's overload is over, as probes succeed or none has timed out lately.

        A single burst of timeouts is forgotten before it could delay marking a dead pod down.
        """
        return self._excess <= 0 or now - self._burst_ended_at >= self._bursts * ENDPOINT.outage

    @property
    def is_evident(self) -> bool:
        """Whether the probe timeouts show that the service is overloaded.

        Random packet loss, a brief outage and timeouts at only one of several pods are ruled out.
        """
        is_lasting = self._excess >= _EVIDENT_EXCESS and self._bursts >= _EVIDENT_BURSTS
        return is_lasting and self.sick_pod is None

    @property
    def required_failures(self) -> int:
        """How many consecutive probe timeouts show that a pod is dead rather than overloaded.

        Each timeout raises the estimated chance of the next. With few samples, as at the start of a
        surge, the number is therefore higher than with many samples at the same timeout rate.
        """
        if self._required is None:
            run = 0
            chance = 1.0
            while chance > CHANCE and run < MOST_FAILURES:
                timeouts = self._timeouts + run
                chance *= timeouts / (timeouts + self._answers + _ASSUMED_ANSWERS)
                run += 1
            self._required = max(run, OUTAGE_FAILURES)
        return self._required
