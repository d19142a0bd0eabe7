"""The state machine of an outage: from up to down, through a recovery delay, and back.

It is the same for clusters, zones, nodes, services, endpoints and packet loss.

::

    UP --fail--> DOWN --set_aside--> SET_ASIDE --end_outage--> RECOVERING --advance_recovery--> UP
                  |                      ^                         |
                  +--end_outage--> UP    +----------fail-----------+

``expire`` leads from any phase to ``UP``.
"""

from dataclasses import dataclass
from enum import Enum, auto

from replicator.failover.routing.model import Reachability, Verdict

RECOVERY_SECONDS = 10.0
"""Longer than any level's outage time, so that parts which stay dead can get verdicts first."""
FLAP_SECONDS = 300.0
"""An outage this soon after a recovery doubles the next recovery delay."""
_MAX_DOUBLINGS = 4
"""Limits the delay to 160 s, so that a repaired scope returns within minutes."""
_PROPORTION = 3
"""A doubled delay is at most this many times as long as the time for which the scope was down."""


class Phase(Enum):
    """Where a cluster, zone, node, service or endpoint stands between outage and recovery."""

    UP = auto()
    DOWN = auto()
    """It shows an outage, but a wider verdict explains that, or routing must not act on it."""
    SET_ASIDE = auto()
    """It shows an outage, and routing avoids it."""
    RECOVERING = auto()
    """It answers again, but routing avoids it until the recovery delay has passed."""


@dataclass(slots=True)
class Status:
    """The outage state of one cluster, zone, node, service or endpoint, with its flap history.

    Fields that end in ``_ns`` are Unix times in nanoseconds.
    """

    phase: Phase = Phase.UP
    since_ns: int = 0
    """When routing last began or ceased to avoid the scope."""
    down_ns: int = 0
    outages: int = 0
    """The length of the latest series of closely spaced outages."""
    delay: float = RECOVERY_SECONDS

    @classmethod
    def restored(cls, verdict: Verdict) -> Status:
        """Build an outage state from a previous leader's checkpoint; a recovery starts over."""
        phase = Phase.SET_ASIDE if verdict.unreachable else Phase.UP
        return cls(phase, verdict.since_ns, verdict.since_ns, verdict.outages)

    @property
    def down(self) -> bool:
        """Whether probes have found an outage, and no probe has succeeded since."""
        return self.phase is Phase.DOWN or self.phase is Phase.SET_ASIDE

    @property
    def avoided(self) -> bool:
        """Whether routing keeps traffic away, during an outage or the wait that follows it."""
        return self.phase is Phase.SET_ASIDE or self.phase is Phase.RECOVERING

    @property
    def verdict(self) -> Verdict:
        """This outage state as routing and the checkpoint get it: reachable or unreachable."""
        if self.phase is Phase.DOWN:
            return Verdict(Reachability.UNREACHABLE, self.down_ns, withheld=True)
        state = Reachability.UNREACHABLE if self.avoided else Reachability.REACHABLE
        recovering = self.phase is Phase.RECOVERING
        return Verdict(state, self.since_ns, self.outages, recovering=recovering)

    def fail(self, wall_ns: int) -> None:
        """Mark the start of an outage, or a relapse while traffic is still waiting to return."""
        self.phase = Phase.SET_ASIDE if self.avoided else Phase.DOWN
        self.down_ns = wall_ns
        self.delay = RECOVERY_SECONDS

    def set_aside(self, wall_ns: int) -> None:
        """Have routing avoid this failed cluster, zone, node, service or pod.

        The outage is also counted, so that traffic returns later to something that flaps.
        """
        flapping = wall_ns - self.since_ns < FLAP_SECONDS * 1e9
        self.outages = self.outages + 1 if flapping else 1
        self.phase = Phase.SET_ASIDE
        self.since_ns = wall_ns

    def end_outage(self, wall_ns: int) -> None:
        """End an outage as probes succeed again. Traffic that was moved returns after a delay."""
        self.phase = Phase.RECOVERING if self.avoided else Phase.UP
        doubled = RECOVERY_SECONDS * 2 ** min(self.outages - 1, _MAX_DOUBLINGS)
        in_proportion = _PROPORTION * (wall_ns - self.down_ns) * 1e-9
        if self.delay:
            self.delay = max(RECOVERY_SECONDS, min(doubled, in_proportion))

    def waive_delay(self) -> None:
        """Let traffic return as soon as this outage ends, because its pods were only starting."""
        self.outages = 0
        self.delay = 0.0

    def waive_first_delay(self) -> None:
        """Let traffic return as soon as this outage ends, unless it follows another one."""
        if self.down and self.outages == 1:
            self.delay = 0.0

    def advance_recovery(self, seconds: float, wall_ns: int) -> None:
        """Let traffic return after an outage, if ``seconds`` of successful probes are enough."""
        if seconds >= self.delay:
            self.phase = Phase.UP
            self.since_ns = wall_ns

    def reset_backoff(self) -> None:
        """Forget earlier outages, so that new pods do not inherit a longer wait for traffic."""
        self.outages = int(self.avoided)
        self.delay = RECOVERY_SECONDS

    def expire(self, wall_ns: int) -> None:
        """End an outage and let traffic return at once, because the evidence for it is gone."""
        if self.avoided:
            self.since_ns = wall_ns
            self.outages = 0
        self.phase = Phase.UP
