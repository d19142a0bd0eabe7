"""Kubernetes Events for warnings, failovers and recoveries.

A warning is reported once for as long as it holds. Route changes are rate-limited per object; a
change that has to wait is reported later if it still holds, with its time. Faults have an allowance
of their own, so that drains and switchovers cannot delay their Events.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

from clusters.immutable import immutable
from clusters.model import ChangeOp, Manifest, Priority, Remark, ServiceKey, SliceChange
from clusters.multicluster.conditions import instant
from clusters.runtime.clock import Clock, pop_due
from replicator.failover.routing.describe import describe
from replicator.failover.routing.faults import has_fault
from replicator.failover.routing.model import Reason, RouteOutcome, Summary
from replicator.units import moment

BURST = 4
INTERVAL_SECONDS = 60.0
"""Each allowance gives an object this many route Events at once, then one per interval."""
_LONGEST_MESSAGE = 1000
"""The API server accepts 1024 bytes."""
_NORMAL = "Normal"
_WARNING = "Warning"
_FAILING = frozenset({RouteOutcome.LAST_RESORT, RouteOutcome.NO_ENDPOINTS})
_RECOVERED = "Recovered"
_REASONS = {
    RouteOutcome.NORMAL: _RECOVERED,
    RouteOutcome.FAILOVER: "Failover",
    RouteOutcome.LAST_RESORT: "LastResort",
    RouteOutcome.NO_ENDPOINTS: "NoEndpoints",
}


@immutable
class ServiceReport:
    """The current state of a Service or ServiceImport."""

    api_version: str
    kind: str
    uid: str
    warnings: Sequence[Remark]
    summary: Summary | None


@dataclass(slots=True)
class _Reported:
    warnings: set[tuple[str, str]] = field(default_factory=set)
    route: tuple[object, ...] | None = None
    """None until the service has had endpoints: a new, empty service is not an outage."""
    is_faulty: bool = False
    """Whether that route was worth a Warning."""
    full_at: dict[bool, float] = field(default_factory=dict)
    """When the token buckets of faults (True) and of other changes are full again."""


class Events:
    """Remembers the Events that were already created."""

    def __init__(self, clock: Clock, suffix: str = "") -> None:
        """``suffix`` keeps the Event names of several instances apart."""
        self._clock = clock
        self._suffix = suffix
        self._reported: dict[ServiceKey, dict[tuple[str, str], _Reported]] = {}
        self._deferred: dict[ServiceKey, float] = {}
        self._last_ns = 0

    def due(self) -> list[ServiceKey]:
        """Return the services whose deferred Events may be created now."""
        return pop_due(self._deferred, self._clock.monotonic())

    def plan(
        self, key: ServiceKey, reports: Sequence[ServiceReport], *, moved: bool
    ) -> list[SliceChange]:
        """Return the Events to create. ``moved`` says whether the plan redirects traffic."""
        before = self._reported.pop(key, {})
        events = list[SliceChange]()
        for report in reports:
            reported = before.get((report.kind, report.uid)) or _Reported()
            self._reported.setdefault(key, {})[report.kind, report.uid] = reported
            warnings = {
                (warning.reason, warning.topic or warning.message): warning
                for warning in report.warnings
            }
            news = [
                (warning, _WARNING)
                for topic, warning in warnings.items()
                if topic not in reported.warnings
            ]
            reported.warnings = set(warnings)
            if report.summary is not None:
                news += self._route_change(key, reported, report.summary, moved=moved)
            events += [self._event(key, report, remark, kind) for remark, kind in news]
        return events

    def _route_change(
        self, key: ServiceKey, reported: _Reported, summary: Summary, *, moved: bool
    ) -> Iterator[tuple[Remark, str]]:
        """Yield the remark and the type of the Event that a route's change needs, if any."""
        outcome = summary.outcome
        now = self._clock.monotonic()
        active = () if outcome is RouteOutcome.NORMAL else summary.active
        is_faulty = outcome in _FAILING or has_fault(summary)
        # Nodes often fail one after another, and an Event for each would use up the rate limit.
        state = outcome, active, summary.zones, tuple(summary.nodes), is_faulty
        if reported.route is None and (not moved or not summary.causes):
            if outcome is not RouteOutcome.NO_ENDPOINTS:
                reported.route = state
                reported.is_faulty = is_faulty
            return
        failing_back = not summary.causes and summary.review_at < inf
        if state == reported.route or failing_back:
            return
        bucket = is_faulty or reported.is_faulty
        full_at = reported.full_at.get(bucket, -inf)
        allowed_at = full_at - (BURST - 1) * INTERVAL_SECONDS
        if now < allowed_at:
            self._deferred[key] = min(allowed_at, self._deferred.get(key, inf))
            return
        # A cluster without pods of its own never returns to a normal route.
        only_lacks_pods = set(summary.causes.values()) == {Reason.NO_READY_ENDPOINTS}
        has_recovered = reported.is_faulty and not is_faulty and only_lacks_pods
        reported.route = state
        reported.is_faulty = is_faulty
        reported.full_at[bucket] = max(full_at, now) + INTERVAL_SECONDS
        message = describe(summary)
        if summary.since < allowed_at:
            began_ns = self._clock.wall_ns() - int((now - summary.since) * 1e9)
            message += f" This began at {moment(began_ns)}."
        reason = _RECOVERED if has_recovered else _REASONS[outcome]
        yield Remark(reason, message), _WARNING if is_faulty else _NORMAL

    def _event(
        self, key: ServiceKey, report: ServiceReport, remark: Remark, kind: str
    ) -> SliceChange:
        at = self._last_ns = max(self._clock.wall_ns(), self._last_ns + 1)
        about = {"apiVersion": report.api_version, "kind": report.kind, "uid": report.uid}
        about |= {"namespace": key.namespace, "name": key.name}
        manifest = event_manifest(about, remark, at, self._suffix, kind)
        return SliceChange(ChangeOp.CREATE, manifest, priority=Priority.BULK)


def event_manifest(
    about: Mapping[str, str], remark: Remark, at: int, suffix: str = "", kind: str = _WARNING
) -> Manifest:
    """Return an Event on the object that ``about`` refers to. ``at`` is in Unix nanoseconds."""
    timestamp = instant(at)
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"namespace": about["namespace"], "name": f"{about['name']}.{at:x}{suffix}"},
        "involvedObject": dict(about),
        "type": kind,
        "reason": remark.reason,
        "message": remark.message[:_LONGEST_MESSAGE],
        "source": {"component": "crdt-replicator"},
        "firstTimestamp": timestamp,
        "lastTimestamp": timestamp,
        "count": 1,
    }
