"""Rotates probes over the services of one remote cluster, without I/O or clocks.

Routine probes share a fixed budget. A port whose result contradicts its verdict is *examined*
outside that budget until the two agree again. A single address that fails is *rechecked* within it.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from math import inf

from clusters.model import ServiceKey
from replicator.probing.evidence import Probe
from replicator.probing.ports import skips_port
from replicator.probing.service_reachability import SAMPLE_SIZE, PortMonitor, ServiceMonitor
from replicator.probing.target_catalog import Catalog, Target, varied
from replicator.routing.model import Verdict, VerdictScope
from replicator.routing.source import ProbeTargets

PROBES_PER_SECOND = 9.8
"""With the two probes of the cluster, fewer than 12. It covers 1,000 services in 108 s."""
_MOST_TOKENS = 4.0
_STANDBY_TURN = 20
"""While services in use could take the whole budget, the others get one probe in this many."""
_IN_USE_SECONDS, _STANDBY_SECONDS, _UNDECIDED_SECONDS = 4.0, 30.0, 1.0
_RECHECK_SECONDS = 1.0
_EXAMINE_SECONDS = 0.45
"""Seconds between the probes of an examined port: every second tick."""
_MOST_EXAMINED = 64
_READ_SERVICES, _READ_ENDPOINTS, _REVIEW_SERVICES = 8, 2000, 32
"""The most work per tick."""
_SAVE_SECONDS = 15.0
"""First successes reach the checkpoint in batches, this far apart."""
_SAVED_PORTS = 4000


class _Lane:
    """Services that take turns, each at most once per interval."""

    def __init__(self, interval: float) -> None:
        self._interval = interval
        self._due: OrderedDict[ServiceKey, float] = OrderedDict()

    def include(self, key: ServiceKey, *, wanted: bool) -> None:
        """Add a service at the front, or remove it."""
        if not wanted:
            self._due.pop(key, None)
        elif key not in self._due:
            self._due[key] = -inf
            self._due.move_to_end(key, last=False)

    def hasten(self, key: ServiceKey) -> None:
        """Move a service to the front, where it is due at once."""
        self._due.pop(key, None)
        self.include(key, wanted=True)

    def take(self, now: float) -> ServiceKey | None:
        """Return the next service if it is due."""
        key = next(iter(self._due), None)
        if key is None or self._due[key] > now:
            return None
        self._due[key] = now + self._interval
        self._due.move_to_end(key)
        return key


class ServiceRotation:
    """Schedules the probes of a cluster's services and collects their verdicts."""

    def __init__(
        self, cluster: str, source: ProbeTargets, seed: int, saved: Mapping[VerdictScope, Verdict]
    ) -> None:
        self._cluster, self._source = cluster, source
        self._catalog = Catalog(cluster, source, seed)
        self._services: dict[ServiceKey, ServiceMonitor] = {}
        self.verdicts: Mapping[VerdictScope, Verdict] = {}
        """The services and ports that fail. A change replaces the mapping."""
        self.saved = {scope: one for scope, one in saved.items() if scope.service is not None}
        """The ports that have accepted a probe, for the checkpoint."""
        self._reported: dict[ServiceKey, dict[VerdictScope, Verdict]] = {}
        self._in_use, self._standby = _Lane(_IN_USE_SECONDS), _Lane(_STANDBY_SECONDS)
        self._undecided, self._rechecks = _Lane(_UNDECIDED_SECONDS), _Lane(_RECHECK_SECONDS)
        self._examined: dict[PortMonitor, tuple[ServiceMonitor, float]] = {}
        """Each port with its service and the time of its next probe."""
        self._reviews: deque[ServiceKey] = deque()
        self._dark: Collection[str] = ()
        self._tokens, self._turn, self._unsaved = 0.0, 0, False
        self._polled_at = self._saved_at = self._ignore_until = -inf
        for scope, verdict in self.saved.items():
            if (key := scope.service) is not None:
                self._services.setdefault(key, ServiceMonitor(key)).restore(scope, verdict)
        published = sorted(self._catalog.published(), key=lambda k: not source.in_use(cluster, k))
        self._unread = dict.fromkeys((*self._services, *published))
        for service in self._services.values():
            self._report(service, 0)

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Note services whose endpoints may have changed. Most are read before their next probe."""
        for key in keys:
            if service := self._services.get(key):
                service.outdated = True
            if service is None or key in self._reported or not service.has_targets:
                self._unread[key] = None

    def discard(self, until: float) -> None:
        """Forget the failures up to a time, because the agent stalled or the cluster failed."""
        self._ignore_until = until
        for port in self._examined:
            port.evidence.discard(until)

    def review(self, now: float, wall_ns: int) -> None:
        """Follow changes of the services and of their use. Call it on every tick."""
        budget = _READ_ENDPOINTS
        for key in list(islice(self._unread, _READ_SERVICES)):
            budget -= self._read(key, now, wall_ns)
            if budget <= 0:
                break
        if not self._reviews:
            self._reviews.extend(self._services)
        # Until the cluster is heard, a missing target says nothing about its service.
        heard = self._source.last_heard(self._cluster) is not None
        for _ in range(min(len(self._reviews), _REVIEW_SERVICES)):
            service = self._services[self._reviews.popleft()]
            if heard and service.has_empty_port and service.expire(now, wall_ns):
                self._unsaved = True
                self._report(service, wall_ns)
            if service.in_use != self._source.in_use(self._cluster, service.key):
                self._assign(service)
            if not service.ports:
                del self._services[service.key]
        if self._unsaved and now - self._saved_at >= _SAVE_SECONDS:
            self._save(now)

    def poll(self, now: float, wall_ns: int, dark: Collection[str]) -> list[Target]:
        """Return the targets to probe now, which are never in one of the ``dark`` zones."""
        self._dark = dark
        earned = (now - self._polled_at) * PROBES_PER_SECOND
        self._tokens, self._polled_at = min(self._tokens % 1 + earned, _MOST_TOKENS), now
        return [*self._routine(now, wall_ns), *self._examine(now, wall_ns)]

    def _routine(self, now: float, wall_ns: int) -> Iterator[Target]:
        for _ in range(int(self._tokens)):
            self._turn += 1
            lanes = deque([self._undecided, self._standby, self._rechecks])
            lanes.rotate(self._turn // _STANDBY_TURN % len(lanes))
            lanes.insert(0 if self._turn % _STANDBY_TURN else len(lanes), self._in_use)
            due = ((lane, key) for lane in lanes if (key := lane.take(now)) is not None)
            if (found := next(due, None)) is None:
                return
            lane, key = found
            service = self._fresh(self._services[key], now, wall_ns)
            if target := self._next_target(lane, service, wall_ns):
                yield target

    def _next_target(self, lane: _Lane, service: ServiceMonitor, wall_ns: int) -> Target | None:
        if lane is self._rechecks:
            target = service.suspects.take(service.expected_to_accept(self._dark))
            self._report(service, wall_ns)
            self._assign(service)
            return target
        # A port that never accepted must not delay the detection of an outage on the others.
        if lane is self._in_use:
            ports = service.current(proven=True) or service.current(proven=False)
        else:
            ports = service.current(proven=False)
            if not service.in_use:
                ports += service.current(proven=True)
        return service.take(ports, self._dark)

    def _examine(self, now: float, wall_ns: int) -> Iterator[Target]:
        for port, (service, due) in list(islice(self._examined.items(), _MOST_EXAMINED)):
            if now < due:
                continue
            self._fresh(service, now, wall_ns)
            if target := port.take(self._dark):
                self._examined[port] = service, now + _EXAMINE_SECONDS
                yield target
            else:
                del self._examined[port]
                port.evidence.discard(now)

    def accepted(self, probe: Probe, now: float, wall_ns: int) -> None:
        """Take a success."""
        if found := self._find(probe):
            service, port = found
            before, unsettled = port.evidence.verdict, port.unsettled
            port.accepted(probe, now, wall_ns)
            self._follow(service, port, was_unsettled=unsettled)
            if service.suspects.accepted(probe) or port.evidence.verdict is not before:
                self._report(service, wall_ns)
                self._assign(service)
            if port.evidence.verdict is not before:
                self._unsaved = True
                if before.unreachable:
                    self._save(now)

    def failed(self, probe: Probe, now: float, wall_ns: int, answered_at: float) -> None:
        """Take a failure. ``answered_at`` is when the cluster last accepted a probe of its own."""
        if probe.started <= self._ignore_until or not (found := self._find(probe)):
            return
        service, port = found
        self._fresh(service, now, wall_ns)
        if port in self._examined or not service.is_known_failure(probe.target, self._dark):
            unsettled = port.unsettled
            port.failed(probe, now)
            if port.shows_outage(self._dark, answered_at):
                port.evidence.condemn(wall_ns)
                self._save(now)
            self._follow(service, port, was_unsettled=unsettled)
        if port.reachable:
            service.suspects.failed(probe, now, wall_ns)
        service.suspects.keep(service.expected_to_accept(self._dark))
        # When probes are scarce, one suspect gets its evidence before the next one's turn.
        if service.suspects.lacks_evidence(probe.target.address):
            self._rechecks.hasten(service.key)
        self._report(service, wall_ns)
        self._assign(service)

    def _find(self, probe: Probe) -> tuple[ServiceMonitor, PortMonitor] | None:
        kind = probe.target.kind
        service = self._services.get(kind.service)
        return (service, service.ports[kind]) if service and kind in service.ports else None

    def _follow(self, service: ServiceMonitor, port: PortMonitor, *, was_unsettled: bool) -> None:
        """Examine all ports of a service when one becomes unsettled, each until it is settled."""
        if not port.unsettled:
            self._examined.pop(port, None)
        elif not was_unsettled or port not in self._examined:
            for one in service.ports.values():
                self._examined.setdefault(one, (service, -inf))

    def _fresh(self, service: ServiceMonitor, now: float, wall_ns: int) -> ServiceMonitor:
        if service.outdated:
            self._read(service.key, now, wall_ns)
        return service

    def _read(self, key: ServiceKey, now: float, wall_ns: int) -> int:
        """Sample a service's endpoints, and return their number."""
        self._unread.pop(key, None)
        endpoints = self._catalog.read(key)
        if endpoints and key not in self._services:
            self._services[key] = ServiceMonitor(key)
        if service := self._services.get(key):
            proven = [kind for kind, port in service.ports.items() if port.evidence.proven]
            service.update(varied(key, endpoints, SAMPLE_SIZE, proven), now)
            if endpoints:
                skipped = any(map(skips_port, {one.ports for one in endpoints}))
                self._unsaved |= skipped != service.has_skipped_port
                service.has_skipped_port = skipped
            if service.suspects.addresses:
                service.suspects.keep(service.expected_to_accept(self._dark))
            self._report(service, wall_ns)
            self._assign(service)
        return len(endpoints)

    def _assign(self, service: ServiceMonitor) -> None:
        """Put a service into the lanes that its use and its evidence call for."""
        key, probed = service.key, service.has_targets
        service.in_use = self._source.in_use(self._cluster, key)
        in_use = probed and service.in_use
        proven, unproven = service.current(proven=True), service.current(proven=False)
        self._in_use.include(key, wanted=in_use)
        self._standby.include(key, wanted=bool(proven and unproven) if in_use else probed)
        retried = not proven and any(port.misses for port in unproven) and service.undecided
        self._undecided.include(key, wanted=retried)
        self._rechecks.include(key, wanted=bool(service.suspects.addresses))

    def _report(self, service: ServiceMonitor, wall_ns: int) -> None:
        found = service.verdicts(wall_ns)
        if found == self._reported.get(service.key, {}):
            return
        if found:
            self._reported[service.key] = found
        else:
            del self._reported[service.key]
        self.verdicts = {s: one for some in self._reported.values() for s, one in some.items()}

    def _save(self, now: float) -> None:
        """Renew :attr:`saved`. If there are too many ports, services that had an outage come first.

        A service is saved whole, because its lost port alone would look like the loss of all.
        """
        self._unsaved, self._saved_at, self.saved = False, now, {}
        services = [service.saved() for service in self._services.values()]
        services.sort(key=lambda ports: not any(one.outages for one in ports.values()))
        for ports in services:
            if len(self.saved) + len(ports) > _SAVED_PORTS:
                break
            self.saved.update(ports)
