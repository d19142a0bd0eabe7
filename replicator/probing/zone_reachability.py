"""The probe schedule and verdict for one zone of a cluster, without I/O or clocks.

A healthy zone sends no probes of its own, because the cluster's probes rotate over the zones.
After a failure it sends a burst, together with *controls*: probes of the same service ports in
other zones. A NetworkPolicy that selects by label blocks the controls too, and an outage does not.
If no service spans zones there is no control, and timeouts are compared with any other port.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

from replicator.probing.evidence import (
    JITTER_SECONDS,
    RETRY_TIMEOUT_SECONDS,
    SWEEP_STEP,
    Probe,
    ProbeEvidence,
)
from replicator.probing.latency import Latency
from replicator.probing.result import Result
from replicator.probing.target_catalog import ServicePort, Target
from replicator.probing.target_pool import TargetPool
from replicator.probing.witnesses import Witnesses
from replicator.routing.model import Verdict

MAX_ZONES = 16
"""The most zones of one cluster that have a verdict."""
ZONE_OUTAGE_SECONDS = 2.5
"""Longer than for a cluster: a zone may have one pod, whose removal takes time to arrive."""
_CONTRAST_SECONDS = 1.5
"""How long one port must both fail in the zone and accept in another."""
_BURST_SECONDS = 5.0
_RECOVERY_INTERVAL = 0.45
"""Seconds between the probes of an unreachable zone: every second tick."""
_RETRY_INTERVAL = 2.0
"""Seconds between the probes of a zone that fails without a verdict."""
_Spans = dict[ServicePort, tuple[float, float]]
"""When the first and the latest probe of each port started."""


@dataclass(slots=True)
class _Burst:
    """What is known about one series of failures."""

    started: float = inf
    """When the first round was sent."""
    rounds: int = 0
    over: bool = False
    inside: list[Target] | None = None
    """The targets of the sweep, once they are read."""
    controls: list[Target] = field(default_factory=list)
    spans_zones: bool = False
    """A service of the sweep that has accepted a probe also runs in another zone."""
    swept: int = 0
    control: Target | None = None
    """The first control that was accepted, until it fails."""
    failing: _Spans = field(default_factory=dict)
    answering: _Spans = field(default_factory=dict)
    refused: bool = False

    @property
    def contrast(self) -> float:
        """The longest time for which one port failed in the zone and accepted in another."""
        pairs = [(self.failing.get(kind), there) for kind, there in self.answering.items()]
        if self.inside is not None and not self.spans_zones and not self.refused and self.answering:
            pairs = [(_whole(self.failing), _whole(self.answering))]
        return max((min(a[1], b[1]) - max(a[0], b[0]) for a, b in pairs if a), default=0.0)


class ZoneMonitor:
    """Decides whether one zone is unreachable while the rest of its cluster is not."""

    def __init__(
        self, name: str, pool: TargetPool, latency: Latency, saved: Verdict | None = None
    ) -> None:
        self._name, self._pool, self._latency = name, pool, latency
        self.evidence = ProbeEvidence(saved or Verdict())
        self.witnesses = Witnesses(pool.catalog, self.evidence, name)
        self._burst = _Burst()
        self._untested = True
        """No probe was accepted since the monitor started or the whole cluster failed."""
        self._next_at = -inf
        self._probes = 0

    @property
    def unreachable(self) -> bool:
        """The verdict."""
        return self.evidence.unreachable

    @property
    def troubled(self) -> bool:
        """Whether the zone is unreachable or failed its latest probe."""
        return self.unreachable or self.evidence.failures > 0

    @property
    def bursting(self) -> bool:
        """Whether a zone that was working has just failed a probe."""
        return self.evidence.failures > 0 and not self.evidence.down and not self._burst.over

    @property
    def unconfirmed(self) -> bool:
        """Whether the zone counts as reachable, but probes have yet to test that."""
        reachable = self.evidence.proven and not self.unreachable
        return reachable and self._untested and not self._burst.over

    def suspend(self, now: float) -> None:
        """Discard the evidence while the whole cluster fails or the zone is empty."""
        self.evidence.discard(now)
        self.evidence.working_since = None
        self._burst, self._untested, self._next_at = _Burst(), True, -inf

    def poll(self, now: float) -> list[Probe]:
        """Return the probes to start now."""
        self.evidence.expire(now)
        targets = self._pool.within(self._name)
        if self.bursting:
            return self._round(now)
        idle = not self.troubled and not self._untested and not all(t.failed for t in targets)
        if idle or now < self._next_at:
            return []
        self._next_at = now + (_RECOVERY_INTERVAL if self.unreachable else _RETRY_INTERVAL)
        timeout = self._patient if self.troubled else self._latency.timeout
        return [Probe(one, now, timeout, extra=True) for one in self._between_bursts()]

    @property
    def _patient(self) -> float:
        return max(self._latency.timeout, RETRY_TIMEOUT_SECONDS)

    def _between_bursts(self) -> list[Target]:
        pool, name = self._pool, self._name
        if not self.evidence.failures:
            return pool.take_latest(name) or pool.take_any(1, name)
        self._probes += 1
        found = pool.catalog.explore(name) if self._probes % 2 else []
        return (found[:1] if self.unreachable else found) or pool.take_any(1, name)

    def _round(self, now: float) -> list[Probe]:
        pool, burst = self._pool, self._burst
        burst.started = min(burst.started, now)
        burst.rounds += 1
        usual = pool.take_latest(self._name) + pool.take_any(2, self._name)
        probes = [Probe(one, now, self._patient, extra=True) for one in usual]
        # One lost packet is settled by the first round and needs no sweep.
        if now - burst.started > (self._latency.rtt or 0) + JITTER_SECONDS:
            timeout = self._latency.timeout
            probes += [Probe(one, now, timeout, extra=True) for one in self._comparisons()]
        burst.over = now - burst.started >= _BURST_SECONDS
        return probes

    def _comparisons(self) -> list[Target]:
        """Return the next part of the sweep, and targets of one port inside and outside."""
        burst = self._burst
        if burst.inside is None:
            proven = {kind.service for kind in (*self._pool.anchors, *burst.answering)}
            burst.inside, controls = self._pool.catalog.sweep(self._name, proven)
            kinds = {one.kind for one in burst.inside}
            burst.controls = [one for one in controls if one.kind in kinds]
            burst.spans_zones = any(one.kind in self._pool.catalog.proven for one in controls)
        part = slice(burst.swept, burst.swept + SWEEP_STEP)
        burst.swept += SWEEP_STEP
        chosen = burst.inside[part]
        if burst.control is not None:
            kind = burst.control.kind
            if alike := self._pool.catalog.targets(kind, self._name):
                return [*chosen, alike[burst.rounds % len(alike)], burst.control]
            # The port has left the zone, which explains its failures.
            burst.failing.pop(kind, None)
            burst.control, burst.controls = None, [c for c in burst.controls if c.kind != kind]
        if controls := burst.controls:
            chosen += controls[part] or [controls[burst.rounds % len(controls)]]
        return chosen

    def accepted(self, probe: Probe, now: float, wall_ns: int) -> None:
        """Take a success in any zone of the cluster."""
        target, burst = probe.target, self._burst
        if target.zone == self._name:
            self.evidence.accepted(probe, now, wall_ns)
            self._burst, self._untested = _Burst(), False
        elif target.zone is not None and self.bursting:
            _extend(burst.answering, probe)
            if burst.control is None and target in burst.controls:
                burst.control = target
        elif target.zone is not None and burst.over and self._could_prove(target.kind):
            self._burst = _Burst()
            _extend(self._burst.answering, probe)

    def _could_prove(self, kind: ServicePort) -> bool:
        """Whether a verdict lacks only the contrast that this port now offers."""
        return self.evidence.proven and kind in self._burst.failing and self.witnesses.suffice()

    def failed(
        self, probe: Probe, result: Result, now: float, wall_ns: int, allowance: float
    ) -> None:
        """Take a failure in any zone. An outage must last ``allowance`` seconds longer."""
        evidence, target = self.evidence, probe.target
        if target.zone != self._name:
            if target is self._burst.control:
                self._replace_control(target)
            return
        if not evidence.failed(probe, now):
            return
        if evidence.failures == 1:
            self._burst = _Burst()
            self.witnesses.begin_series()
        self.witnesses.failed(target, result)
        if self.unreachable:
            if evidence.lasted(ZONE_OUTAGE_SECONDS, now):
                evidence.working_since = None
            return
        if self._burst.over:
            self._burst.failing.clear()
        _extend(self._burst.failing, probe)
        self._burst.refused |= result is Result.REFUSED
        if evidence.proven and not self._burst.over and self._shows_outage(now - allowance):
            evidence.condemn(wall_ns)

    def _replace_control(self, failed: Target) -> None:
        """Prefer another control of the same port, so that the comparison continues."""
        burst = self._burst
        alike = [one for one in burst.controls if one.kind == failed.kind]
        burst.control = next((one for one in alike if not one.failed), None)

    def _shows_outage(self, now: float) -> bool:
        return (
            self.evidence.lasted(ZONE_OUTAGE_SECONDS, now)
            and self._burst.contrast >= _CONTRAST_SECONDS
            and self.witnesses.suffice()
        )


def _extend(spans: _Spans, probe: Probe) -> None:
    first, latest = spans.get(probe.target.kind, (inf, -inf))
    spans[probe.target.kind] = min(first, probe.started), max(latest, probe.started)


def _whole(spans: _Spans) -> tuple[float, float]:
    return min(first for first, _ in spans.values()), max(latest for _, latest in spans.values())
