"""The probe schedule and reachability verdict for one remote cluster, without I/O or clocks.

The caller runs the probes that :meth:`PathMonitor.poll` returns, passes each result to
:meth:`PathMonitor.record`, and polls again every ``TICK_SECONDS``. Monitors share no state, so
one cluster's endpoints cannot affect the verdict on another.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from math import inf, nextafter

from clusters.model import ServiceKey
from replicator.probing.evidence import (
    GAP_SECONDS,
    JITTER_SECONDS,
    RETRY_TIMEOUT_SECONDS,
    SWEEP_STEP,
    Probe,
    ProbeEvidence,
)
from replicator.probing.latency import Latency
from replicator.probing.result import Result as Result  # noqa: PLC0414 - part of this interface
from replicator.probing.service_rotation import ServiceRotation
from replicator.probing.target_catalog import Catalog, ServicePort, Target
from replicator.probing.target_pool import TargetPool
from replicator.probing.zone_reachability import MAX_ZONES, ZoneMonitor
from replicator.routing.model import DataPath, Reachability, Verdict, VerdictScope
from replicator.routing.source import ProbeTargets

TICK_SECONDS = 0.25
"""Time between rounds after a failure. Otherwise every second tick sends one probe."""
OUTAGE_SECONDS = 1.5
_STALL_SECONDS = 1.25
_NO_WITNESS_SECONDS = 5.0
"""How long a verdict stands without a witness, for example while pods are replaced."""
_REFRESH_SECONDS = 2.0
_SILENT_SECONDS = 2.5
"""The services of a cluster that accepts no probe for this long get no verdict of their own."""
_Verdicts = Mapping[VerdictScope, Verdict]

NO_TARGETS = "no imported service has a ready TCP endpoint that may be probed"
NO_ANSWER = "no current endpoint has accepted a probe; check routes, firewalls and NetworkPolicies"


_DETAILS = {
    Result.TIMEOUT: "connections to its endpoints time out",
    Result.REFUSED: "connections to its endpoints are refused",
    Result.NO_ROUTE: "there is no route to its endpoints",
}


@dataclass(frozen=True, slots=True)
class PathState:
    """The state that a new leader needs to continue a monitor."""

    path: DataPath = field(default_factory=DataPath)
    """The verdict on the cluster, without those on its parts."""
    witnesses: tuple[ServicePort, ...] = ()
    outages: int = 0
    """The length of the latest series of closely spaced outages."""
    verdicts: Mapping[VerdictScope, Verdict] = field(default_factory=dict)
    """The zones and service ports that have accepted a probe."""

    @property
    def zones(self) -> dict[str, Verdict]:
        """The verdicts on zones, by name."""
        return {scope.zone: one for scope, one in self.verdicts.items() if scope.zone}


class _Merged:
    """Merges the verdicts on zones and on services, and reuses the result while they are equal."""

    def __init__(self) -> None:
        self._parts: tuple[_Verdicts, _Verdicts] = {}, {}
        self._whole: _Verdicts = {}

    def of(self, zones: _Verdicts, services: _Verdicts) -> _Verdicts:
        if (zones, services) != self._parts:
            self._whole = {**zones, **services}
        self._parts = zones, services
        return self._whole


class PathMonitor:
    """Decides whether one cluster is reachable, and which of its zones and services are not."""

    def __init__(
        self,
        cluster: str,
        source: ProbeTargets,
        seed: int = 0,
        saved: PathState | None = None,
        *,
        services: bool = False,
    ) -> None:
        """With ``services``, each service is probed and gets its own verdict."""
        saved = saved or PathState()
        self.pool = TargetPool(Catalog(cluster, source, seed), saved.witnesses)
        self.latency = Latency(saved.path.band)
        self._last_heard: Callable[[], float | None] = partial(source.last_heard, cluster)
        self._evidence = ProbeEvidence(
            Verdict(saved.path.state, saved.path.since_ns, saved.outages)
        )
        self._detail = saved.path.detail
        self._zones = {
            name: ZoneMonitor(name, self.pool, self.latency, verdict)
            for name, verdict in list(saved.zones.items())[:MAX_ZONES]
        }
        self._new_rotation = partial(ServiceRotation, cluster, source, seed)
        self._services = self._new_rotation(saved.verdicts) if services else None
        self._failing, self._saved = _Merged(), _Merged()
        self._ticks = self._rounds = 0
        self._polled_at = self._refreshed_at = self._witnessed_at = -inf
        self._sweep: list[Target] | None = None
        """What remains of the current burst's sweep; None before it starts."""

    def probe_services(self, *, enabled: bool) -> None:
        """Start the probes of services, or stop them and discard their verdicts."""
        self._services = (self._services or self._new_rotation({})) if enabled else None

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Note services whose endpoints may have changed."""
        self.pool.changed(keys)
        if self._services is not None:
            self._services.changed(keys)

    @property
    def path(self) -> DataPath:
        """The current verdicts."""
        evidence, detail = self._evidence, self._detail
        if recovering := evidence.unreachable and not evidence.down:
            detail = f"it responds again, but must do so for {evidence.recovery_seconds:.0f} s"
        zones = self._zone_verdicts(self._dark_zones())
        verdicts = self._failing.of(zones, self._services.verdicts if self._services else {})
        verdict, band = evidence.verdict, self.latency.band
        return DataPath(verdict.state, verdict.since_ns, band, detail, recovering, verdicts)

    @property
    def state(self) -> PathState:
        """The state to checkpoint. It is constant while the path and the services are."""
        verdict = self._evidence.verdict
        path = DataPath(verdict.state, verdict.since_ns, self.latency.band, self._detail)
        zones = self._zone_verdicts(n for n, one in self._zones.items() if one.evidence.proven)
        verdicts = self._saved.of(zones, self._services.saved if self._services else {})
        return PathState(path, self.pool.witnesses, verdict.outages, verdicts)

    @property
    def accepted_at(self) -> float:
        """When the cluster last accepted a probe."""
        return self._evidence.accepted_at

    def _dark_zones(self) -> list[str]:
        return [name for name, one in self._zones.items() if one.unreachable]

    def _zone_verdicts(self, names: Iterable[str]) -> _Verdicts:
        return {VerdictScope(zone=name): self._zones[name].evidence.verdict for name in names}

    @property
    def unconfirmed(self) -> bool:
        """Whether ``reachable`` is a previous leader's verdict that probes have yet to test."""
        if self._evidence.verdict.state is not Reachability.REACHABLE:
            return False
        if self._evidence.accepted_at == -inf:
            return not self._ticks or self.pool.has_witness
        present = self._present_zones()
        waiting = (one.unconfirmed for name, one in self._zones.items() if name in present)
        return len(present) > 1 and any(waiting)

    @property
    def _suspect(self) -> bool:
        """Whether a path that was working has just failed a probe."""
        return self._evidence.failures > 0 and not self._evidence.down and self.pool.has_witness

    def _answers(self, now: float) -> bool:
        """Whether the latest result that counts is a recent success."""
        return not self._evidence.failures and now - self._evidence.accepted_at <= GAP_SECONDS

    def poll(self, now: float, wall_ns: int) -> list[Probe]:
        """Return the probes to start now."""
        if now - self._polled_at > _STALL_SECONDS:
            for evidence in (self._evidence, *(one.evidence for one in self._zones.values())):
                evidence.discard(self._polled_at)
            if self._services is not None:
                self._services.discard(self._polled_at)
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
        probes += self._poll_sweep(now) + self._poll_zones(now, wall_ns)
        return probes + self._poll_services(now, wall_ns)

    def _poll_services(self, now: float, wall_ns: int) -> list[Probe]:
        """Let the services probe while the cluster answers."""
        if self._services is None:
            return []
        self._services.review(now, wall_ns)
        if self._evidence.down or now - self.accepted_at > _SILENT_SECONDS:
            self._services.discard(now)
            return []
        timeout = max(self.latency.timeout, RETRY_TIMEOUT_SECONDS)
        targets = self._services.poll(now, wall_ns, self._dark_zones())
        return [Probe(one, now, timeout, extra=True, of_service=True) for one in targets]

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
            if self._evidence.down or name not in present:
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
        pool, state = self.pool, self._evidence.verdict.state
        down = state is Reachability.UNREACHABLE
        if pool.has_witness or (down and pool.targets):
            self._witnessed_at = now
            return
        until = (self._last_heard() or -inf) if down else now
        if state is Reachability.UNVERIFIED or until - self._witnessed_at >= _NO_WITNESS_SECONDS:
            self._evidence.enter(Reachability.UNVERIFIED, wall_ns)
            self._detail = NO_ANSWER if pool.targets else NO_TARGETS

    def record(self, probe: Probe, result: Result, rtt: float, now: float, wall_ns: int) -> None:
        """Take the result of a probe. ``rtt`` is used only if the connection was accepted."""
        if probe.of_service:
            self._record_service(probe, result, now, wall_ns)
            return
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
            if not evidence.unreachable:
                self._detail = _DETAILS[result]
            evidence.condemn(wall_ns)

    def _record_service(self, probe: Probe, result: Result, now: float, wall_ns: int) -> None:
        if self._services is None or result is Result.LOCAL_ERROR:
            return
        if result is Result.ACCEPTED:
            self._services.accepted(probe, now, wall_ns)
        elif now - self._polled_at <= _STALL_SECONDS:
            self._services.failed(probe, now, wall_ns, self.accepted_at)

    def _accepted(self, probe: Probe, rtt: float, now: float, wall_ns: int) -> None:
        own = self._zones.get(probe.target.zone or "")
        needed = not self._answers(now) or (own is not None and own.evidence.failures > 0)
        self.pool.accepted(probe.target, adopt=needed)
        self.latency.add(rtt, now)
        for zone in self._zones.values():
            zone.accepted(probe, now, wall_ns)
        self._evidence.accepted(probe, now, wall_ns)
        if not self._evidence.unreachable:
            self._detail = ""
