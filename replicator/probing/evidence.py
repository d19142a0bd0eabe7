"""Series of probe results, and the rules that the verdicts on clusters and zones share."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from replicator.probing.target_catalog import Target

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


@dataclass(slots=True)
class ProbeEvidence:
    """The current series of failures and of successes in one cluster or zone."""

    outages: int = 0
    """The length of the latest series of closely spaced outages."""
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
    def recovery_seconds(self) -> float:
        """How long probes must succeed to end an outage."""
        return RECOVERY_SECONDS * (1 << min(max(self.outages - 1, 0), _MAX_DOUBLINGS))

    def discard(self, until: float) -> None:
        """Forget the failures, including those of probes in flight that started by ``until``."""
        self.failures, self._ignore_until = 0, max(self._ignore_until, until)

    def expire(self, now: float) -> None:
        """End a series of failures that has had no result for a while."""
        if now - self._failed_at > GAP_SECONDS:
            self.failures = 0

    def failed(self, probe: Probe, now: float) -> bool:
        """Count a failure. Return False if it is superseded."""
        if probe.started <= self._ignore_until:
            return False
        if not self.failures:
            self.failing_since = probe.started
        self.failures += 1
        self._failed_at = now
        return True

    def lasted(self, seconds: float, now: float) -> bool:
        """Whether enough probes have failed, for at least ``seconds``, to show an outage."""
        return self.failures >= OUTAGE_FAILURES and now - self.failing_since >= seconds

    def accepted(self, probe: Probe, now: float) -> bool:
        """Count a success. Return whether the successes suffice to end an outage."""
        if self.working_since is None or now - self.accepted_at > GAP_SECONDS:
            self.working_since = now
        self.accepted_at = now
        self.discard(probe.started)
        return now - self.working_since >= self.recovery_seconds

    def count_outage(self, quiet_ns: int) -> None:
        """Count an outage that begins ``quiet_ns`` after the last change of the verdict."""
        self.outages = self.outages + 1 if quiet_ns < _FLAP_NS else 1
