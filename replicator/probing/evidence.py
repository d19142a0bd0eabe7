"""Series of probe results, and the rules that the verdicts on all scopes share."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from math import inf

from replicator.probing.target_catalog import Target
from replicator.routing.model import Reachability, Verdict

OUTAGE_FAILURES = 10
RECOVERY_SECONDS = 10.0
GAP_SECONDS = 5.0
"""Results further apart than this do not form a series."""
RETRY_TIMEOUT_SECONDS = 1.05
"""The minimum timeout after a failure, so that a rise in latency is not taken for an outage."""
JITTER_SECONDS = 0.03
SWEEP_STEP = 32
"""The targets of a sweep that are tried in one round."""
_MAX_DOUBLINGS = 4
_FLAP_NS = 300 * 10**9
"""An outage this soon after a recovery doubles the next recovery time."""


@dataclass(frozen=True, slots=True)
class Probe:
    """One connect to attempt."""

    target: Target
    started: float
    timeout: float
    extra: bool = False
    """It examines a zone or looks for a survivor. Its failure is no evidence on the cluster."""
    of_service: bool = False
    """Its failure is evidence only on the service."""
    of_loss: bool = False
    """It measures packet loss."""


@dataclass(slots=True)
class ProbeEvidence:
    """The verdict on one scope, and its current series of failures and of successes.

    The monitor of a scope decides when the failures prove an outage. All scopes recover alike.
    """

    verdict: Verdict = field(default_factory=Verdict)
    failures: int = 0
    """Failures since the last success."""
    failing_since: float = -inf
    accepted_at: float = -inf
    working_since: float | None = None
    """The start of the successes that count towards a recovery."""
    _failed_at: float = -inf
    _ignore_until: float = -inf
    """Failures of probes started up to this time are superseded by a success or a stall."""

    @property
    def proven(self) -> bool:
        """Whether the scope has accepted a probe, from this leader or an earlier one."""
        return self.verdict.state is not Reachability.UNVERIFIED

    @property
    def unreachable(self) -> bool:
        """Whether the verdict is an outage."""
        return self.verdict.unreachable

    @property
    def down(self) -> bool:
        """Whether the scope is unreachable and not recovering."""
        return self.unreachable and self.working_since is None

    @property
    def current(self) -> Verdict:
        """The verdict, marked as recovering if it is."""
        recovering = self.unreachable and not self.down
        return replace(self.verdict, recovering=True) if recovering else self.verdict

    @property
    def recovery_seconds(self) -> float:
        """How long probes must succeed to end an outage."""
        return RECOVERY_SECONDS * (1 << min(max(self.verdict.outages - 1, 0), _MAX_DOUBLINGS))

    def discard(self, until: float) -> None:
        """Forget the failures, including those of probes in flight that started by ``until``."""
        self.failures, self._ignore_until = 0, max(self._ignore_until, until)

    def expire(self, now: float) -> None:
        """End a series of failures that has had no result for a while."""
        if now - self._failed_at > GAP_SECONDS:
            self.failures = 0

    def supersedes(self, probe: Probe) -> bool:
        """Whether a success or a stall came after a probe was started."""
        return probe.started <= self._ignore_until

    def failed(self, probe: Probe, now: float) -> bool:
        """Count a failure. Return False if it is superseded."""
        if self.supersedes(probe):
            return False
        if not self.failures:
            self.failing_since = probe.started
        self.failures += 1
        self._failed_at = now
        return True

    def lasted(self, seconds: float, now: float) -> bool:
        """Whether enough probes have failed, for at least ``seconds``, to show an outage."""
        return self.failures >= OUTAGE_FAILURES and now - self.failing_since >= seconds

    def accepted(self, probe: Probe, now: float, wall_ns: int) -> None:
        """Count a success, which verifies the scope or contributes to its recovery."""
        self.discard(probe.started)
        self.worked(now, wall_ns)

    def worked(self, now: float, wall_ns: int) -> None:
        """Note that the scope works now, and end its outage if it has done so for long enough."""
        if self.working_since is None or now - self.accepted_at > GAP_SECONDS:
            self.working_since = now
        self.accepted_at = now
        if not self.unreachable or now - self.working_since >= self.recovery_seconds:
            self.enter(Reachability.REACHABLE, wall_ns)

    def condemn(self, wall_ns: int) -> None:
        """Begin an outage, or restart the recovery from the current one."""
        self.working_since = None
        if not self.unreachable:
            flapping = wall_ns - self.verdict.since_ns < _FLAP_NS
            outages = self.verdict.outages + 1 if flapping else 1
            self.verdict = Verdict(Reachability.UNREACHABLE, wall_ns, outages)

    def forgive(self) -> None:
        """Undo the doubling of the recovery delay, because the pods that failed are gone."""
        self.verdict = replace(self.verdict, outages=int(self.unreachable))

    def acquit(self, wall_ns: int) -> None:
        """End an outage without a recovery, because its evidence is gone."""
        if self.unreachable:
            self.verdict = Verdict(Reachability.REACHABLE, wall_ns)
            self.failures = 0

    def enter(self, state: Reachability, wall_ns: int) -> None:
        """Change the verdict, unless it has this state already."""
        if state is not self.verdict.state:
            self.verdict = replace(self.verdict, state=state, since_ns=wall_ns)
