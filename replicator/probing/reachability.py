"""The probe schedule and reachability verdict for one remote cluster, without I/O or clocks.

The caller runs the probes that :meth:`PathMonitor.poll` returns, passes each result to
:meth:`PathMonitor.record`, and polls again every ``TICK_SECONDS``. Monitors share no state, so
one cluster's endpoints cannot affect the verdict on another.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from math import inf, nextafter

from replicator.probing.evidence import (
    GAP_SECONDS,
    JITTER_SECONDS,
    RETRY_TIMEOUT_SECONDS,
    SWEEP_STEP,
    Probe,
    ProbeEvidence,
)
from replicator.probing.latency import Latency
from replicator.probing.target_catalog import Catalog, ServicePort, Target
from replicator.probing.target_pool import TargetPool
from replicator.probing.zone_reachability import MAX_ZONES, ZoneMonitor, ZoneState
from replicator.routing.model import DataPath, Reachability
from replicator.routing.source import ProbeTargets

TICK_SECONDS = 0.25
"""Time between rounds after a failure. Otherwise every second tick sends one probe."""
OUTAGE_SECONDS = 1.5
_STALL_SECONDS = 1.25
_NO_WITNESS_SECONDS = 5.0
"""How long a verdict stands without a witness, for example while pods are replaced."""
_REFRESH_SECONDS = 2.0

NO_TARGETS = "no imported service has a ready TCP endpoint that may be probed"
NO_ANSWER = "no current endpoint has accepted a probe; check routes, firewalls and NetworkPolicies"


class Result(StrEnum):
    """The outcome of one connect."""

    ACCEPTED = "accepted"
    TIMEOUT = "timeout"
    REFUSED = "refused"
    NO_ROUTE = "no_route"
    LOCAL_ERROR = "local_error"
    """The agent could not try, which says nothing about the path."""


_DETAILS = {
    Result.TIMEOUT: "connections to its endpoints time out",
    Result.REFUSED: "connections to its endpoints are refused",
    Result.NO_ROUTE: "there is no route to its endpoints",
}


@dataclass(frozen=True, slots=True)
class PathState:
    """The state that a new leader needs to continue a monitor."""

    path: DataPath = field(default_factory=DataPath)
    """The verdict on the cluster, without those on its zones."""
    witnesses: tuple[ServicePort, ...] = ()
    outages: int = 0
    """The length of the latest series of closely spaced outages."""
    zones: Mapping[str, ZoneState] = field(default_factory=dict)
    """The zones that have accepted a probe."""


class PathMonitor:
    """Decides whether one cluster is reachable, and which of its zones are not."""

    def __init__(
        self, cluster: str, source: ProbeTargets, seed: int = 0, saved: PathState | None = None
    ) -> None:
        saved = saved or PathState()
        self._verdict = saved.path
        self.pool = TargetPool(Catalog(cluster, source, seed), saved.witnesses)
        self.latency = Latency(saved.path.band)
        self._last_heard = partial(source.last_heard, cluster)
        self._evidence = ProbeEvidence(saved.outages)
        self._zones = {
            name: ZoneMonitor(name, self.pool, self.latency, saved.zones[name])
            for name in list(saved.zones)[:MAX_ZONES]
        }
        self._ticks = self._rounds = 0
        self._polled_at = self._refreshed_at = self._witnessed_at = -inf
        self._sweep: list[Target] | None = None
        """What remains of the current burst's sweep; None before it starts."""

    @property
    def path(self) -> DataPath:
        """The current verdicts."""
        path, evidence = self._verdict, self._evidence
        if path.state is Reachability.UNREACHABLE and evidence.working_since is not None:
            detail = f"it responds again, but must do so for {evidence.recovery_seconds:.0f} s"
            path = replace(path, detail=detail, recovering=True)
        zones = {name: one.since_ns for name, one in self._zone_states.items() if one.unreachable}
        return replace(path, unreachable_zones=zones) if zones else path

    @property
    def _zone_states(self) -> dict[str, ZoneState]:
        return {name: one.state for name, one in self._zones.items() if one.state is not None}

    @property
    def state(self) -> PathState:
        """The state to checkpoint. It is constant while the path and the services are."""
        outages = self._evidence.outages
        return PathState(self._verdict, self.pool.witnesses, outages, self._zone_states)

    @property
    def unconfirmed(self) -> bool:
        """Whether ``reachable`` is a previous leader's verdict that probes have yet to test."""
        if self._verdict.state is not Reachability.REACHABLE:
            return False
        if self._evidence.accepted_at == -inf:
            return not self._ticks or self.pool.has_witness
        present = self._present_zones()
        waiting = (one.unconfirmed for name, one in self._zones.items() if name in present)
        return len(present) > 1 and any(waiting)

    @property
    def _down(self) -> bool:
        unreachable = self._verdict.state is Reachability.UNREACHABLE
        return unreachable and self._evidence.working_since is None

    @property
    def _suspect(self) -> bool:
        """Whether a path that was working has just failed a probe."""
        return self._evidence.failures > 0 and not self._down and self.pool.has_witness

    def _answers(self, now: float) -> bool:
        """Whether the latest result that counts is a recent success."""
        return not self._evidence.failures and now - self._evidence.accepted_at <= GAP_SECONDS

    def poll(self, now: float, wall_ns: int) -> list[Probe]:
        """Return the probes to start now."""
        if now - self._polled_at > _STALL_SECONDS:
            for evidence in (self._evidence, *(one.evidence for one in self._zones.values())):
                evidence.discard(self._polled_at)
            self._witnessed_at = now
        self._polled_at = now
        self._evidence.expire(now)
        self._ticks += 1
        self._rounds = self._rounds + 1 if self._suspect else 0
        probes = []
        if self._rounds or self._ticks % 2:
            self._refresh(now, wall_ns)
            timeout = self.latency.timeout
            if self._evidence.failures:
                timeout = max(timeout, RETRY_TIMEOUT_SECONDS)
            probes = [Probe(target, now, timeout) for target in self._next_targets(now)]
        return probes + self._poll_sweep(now) + self._poll_zones(now, wall_ns)

    def _next_targets(self, now: float) -> list[Target]:
        pool = self.pool
        if self._rounds:
            latest = pool.take_latest()
            return latest + pool.take_witnesses(3 - len(latest)) + pool.take_any(2)
        troubled = [name for name, one in self._zones.items() if one.troubled]
        if self._answers(now) and (working := pool.take_working(avoid=troubled)):
            return working
        # Until a probe succeeds, every second probe looks for any endpoint that accepts it.
        if self._ticks // 2 % 2 and (found := pool.catalog.explore(None)):
            return found
        return pool.take_witnesses(1) or pool.take_any(1)

    def _poll_sweep(self, now: float) -> list[Probe]:
        """Try many services before a verdict, because one that accepts disproves the outage."""
        # One lost packet is settled by the first round and needs no sweep.
        if (self._rounds - 1) * TICK_SECONDS <= (self.latency.rtt or 0) + JITTER_SECONDS:
            self._sweep = None
            return []
        if self._sweep is None:
            self._sweep = self.pool.catalog.sweep(None)[0]
        part, self._sweep = self._sweep[:SWEEP_STEP], self._sweep[SWEEP_STEP:]
        return [Probe(target, now, self.latency.timeout, extra=True) for target in part]

    def _present_zones(self) -> list[str]:
        return list(dict.fromkeys(one.zone for one in self.pool.targets if one.zone is not None))

    def _poll_zones(self, now: float, wall_ns: int) -> list[Probe]:
        """Let the zones probe while the cluster answers and there are zones to compare."""
        present = self._present_zones()
        for name in present:
            self._track(name, present)
        for name, zone in self._zones.items():
            if self._down or name not in present:
                zone.suspend(now)
            if name in present:
                zone.seen(now)
            elif zone.unreachable:
                zone.expire(now, self._last_heard(), wall_ns)
        if not self._answers(now):
            return []
        return [
            probe
            for name, zone in self._zones.items()
            if name in present and (len(present) > 1 or zone.unreachable)
            for probe in zone.poll(now)
        ]

    def _track(self, name: str, present: list[str]) -> None:
        """Monitor a zone, if necessary in place of one that has no target and no verdict."""
        zones = self._zones
        if name in zones:
            return
        if len(zones) >= MAX_ZONES:
            gone = (key for key, one in zones.items() if key not in present and not one.unreachable)
            if (oldest := next(gone, None)) is None:
                return
            del zones[oldest]
            self.pool.catalog.forget(oldest)
        zones[name] = ZoneMonitor(name, self.pool, self.latency)

    def _refresh(self, now: float, wall_ns: int) -> None:
        pool = self.pool
        bursting = self._rounds or any(one.bursting for one in self._zones.values())
        if now - self._refreshed_at >= _REFRESH_SECONDS or bursting or not pool.targets:
            self._refreshed_at = now
            had_witness = pool.has_witness
            pool.refresh()
            if pool.has_witness and not had_witness:
                self._evidence.discard(nextafter(now, -inf))
        self._expire_verdict(now, wall_ns)

    def _expire_verdict(self, now: float, wall_ns: int) -> None:
        """Drop a verdict that probes can no longer confirm.

        Ending an outage sends traffic to the cluster, so that needs a sign of life: a successful
        probe, or a heartbeat if there is nothing to probe.
        """
        pool, state = self.pool, self._verdict.state
        down = state is Reachability.UNREACHABLE
        if pool.has_witness or (down and pool.targets):
            self._witnessed_at = now
            return
        until = (self._last_heard() or -inf) if down else now
        if state is Reachability.UNVERIFIED or until - self._witnessed_at >= _NO_WITNESS_SECONDS:
            self._enter(Reachability.UNVERIFIED, wall_ns, NO_ANSWER if pool.targets else NO_TARGETS)

    def record(self, probe: Probe, result: Result, rtt: float, now: float, wall_ns: int) -> None:
        """Take the result of a probe. ``rtt`` is used only if the connection was accepted."""
        if result is Result.ACCEPTED:
            self._accepted(probe, rtt, now, wall_ns)
            return
        probe.target.failed = True
        if result is Result.LOCAL_ERROR or now - self._polled_at > _STALL_SECONDS:
            return
        for zone in self._zones.values():
            zone.failed(probe, now, wall_ns)
        evidence = self._evidence
        if probe.extra or not evidence.failed(probe, now):
            return
        # The margin lets a probe sent at the end of the period succeed first.
        rtt_seen = self.latency.expected
        margin = self.latency.timeout if rtt_seen is None else JITTER_SECONDS + 2 * rtt_seen
        witnessed = probe.target.kind in self.pool.witnesses and self._suspect
        if witnessed and evidence.lasted(OUTAGE_SECONDS + margin, now):
            evidence.working_since = None
            if self._verdict.state is not Reachability.UNREACHABLE:
                evidence.count_outage(wall_ns - self._verdict.since_ns)
                self._enter(Reachability.UNREACHABLE, wall_ns, _DETAILS[result])

    def _accepted(self, probe: Probe, rtt: float, now: float, wall_ns: int) -> None:
        own = self._zones.get(probe.target.zone or "")
        needed = not self._answers(now) or (own is not None and own.evidence.failures > 0)
        self.pool.accepted(probe.target, adopt=needed)
        self.latency.add(rtt, now)
        if self.latency.band != self._verdict.band:
            self._verdict = replace(self._verdict, band=self.latency.band)
        for zone in self._zones.values():
            zone.accepted(probe, now, wall_ns)
        recovered = self._evidence.accepted(probe, now)
        if recovered or self._verdict.state is not Reachability.UNREACHABLE:
            self._enter(Reachability.REACHABLE, wall_ns, "")

    def _enter(self, state: Reachability, wall_ns: int, detail: str) -> None:
        if state is not self._verdict.state:
            self._verdict = DataPath(state, wall_ns, self._verdict.band, detail)
        elif detail != self._verdict.detail:
            self._verdict = replace(self._verdict, detail=detail)
