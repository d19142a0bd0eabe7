"""Rotates probes over the services of one cluster, without I/O or clocks.

Routine probes share a fixed budget. A port or address whose result contradicts its verdict is
*examined* outside that budget until the two agree. An unreachable address is *rechecked* within it.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from math import inf

from clusters.model import ServiceKey
from replicator.probing.endpoint_reachability import Suspect
from replicator.probing.evidence import Probe
from replicator.probing.result import Result
from replicator.probing.service_reachability import PortMonitor, ServiceMonitor
from replicator.probing.target_catalog import Catalog, Target
from replicator.routing.model import Verdict, VerdictScope
from replicator.routing.source import ProbeTargets

PROBES_PER_SECOND = 9.8
"""With the two probes of the cluster, fewer than 12. It covers 1,000 services in 108 s."""
_MOST_TOKENS = 4.0
_STANDBY_TURN = 20
"""While services in use could take the whole budget, the others get one probe in this many."""
_IN_USE_SECONDS, _STANDBY_SECONDS, _UNDECIDED_SECONDS = 4.0, 30.0, 1.0
_RECHECK_SECONDS = _SPARE_SECONDS = 1.0
_LARGE_SIZE, _LARGE_SECONDS = 6, 0.2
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
        self,
        cluster: str,
        source: ProbeTargets,
        catalog: Catalog,
        saved: Mapping[VerdictScope, Verdict],
    ) -> None:
        self._cluster, self._source = cluster, source
        self._catalog = catalog
        self._local = cluster == source.local_cluster
        self._services: dict[ServiceKey, ServiceMonitor] = {}
        self.verdicts: Mapping[VerdictScope, Verdict] = {}
        """The services, ports and endpoints that fail. A change replaces the mapping."""
        self.saved = {scope: one for scope, one in saved.items() if scope.service is not None}
        """The ports that have accepted a probe, for the checkpoint."""
        self._reported: dict[ServiceKey, dict[VerdictScope, Verdict]] = {}
        self._in_use, self._standby = _Lane(_IN_USE_SECONDS), _Lane(_STANDBY_SECONDS)
        self._undecided, self._rechecks = _Lane(_UNDECIDED_SECONDS), _Lane(_RECHECK_SECONDS)
        self._spare = _Lane(_SPARE_SECONDS)
        """Takes the rest of the budget, to find a dead pod or the end of an outage sooner."""
        self._large = _Lane(_LARGE_SECONDS)
        """The same, for the services that have many addresses to visit."""
        self._examined: dict[PortMonitor | Suspect, tuple[ServiceMonitor, float]] = {}
        """Each port or address with its service and the time of its next probe."""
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
            if service is None or key in self._reported or not self._can_probe(service):
                self._unread[key] = None

    def _can_probe(self, service: ServiceMonitor) -> bool:
        """Locally only the verdicts on endpoints count, and those need a second endpoint."""
        return service.has_targets and (not self._local or service.endpoints.size > 1)

    def discard(self, until: float) -> None:
        """Forget the failures up to a time, because the agent stalled or the cluster failed."""
        self._ignore_until = until
        for examined in self._examined:
            examined.evidence.discard(until)

    def targets(
        self, key: ServiceKey, addresses: Collection[str], now: float, wall_ns: int
    ) -> list[Target]:
        """Return the targets at these addresses that are expected to accept."""
        if (service := self._services.get(key)) is None:
            return []
        kinds = self._fresh(service, now, wall_ns).expected_ports
        return [one for address in addresses for one in service.endpoints.targets(address, kinds)]

    def condemn(
        self, key: ServiceKey, addresses: Collection[str], now: float, wall_ns: int
    ) -> None:
        """Take evidence from elsewhere that these addresses of a service fail."""
        if service := self._services.get(key):
            self._fresh(service, now, wall_ns).condemn(addresses, now, wall_ns)
            self._report(service, wall_ns)
            self._assign(service)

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
        heard = self._local or self._source.last_heard(self._cluster) is not None
        for _ in range(min(len(self._reviews), _REVIEW_SERVICES)):
            service = self._services[self._reviews.popleft()]
            if heard and service.has_empty_port and service.expire(now):
                self._unsaved = True
                self._report(service, wall_ns)
                self._assign(service)
            if service.in_use != self._source.in_use(self._cluster, service.key):
                self._assign(service)
            if not service.ports:
                del self._services[service.key]
                self._examined = {k: v for k, v in self._examined.items() if v[0] is not service}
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
            lanes.extend((self._spare, self._large))
            due = ((lane, key) for lane in lanes if (key := lane.take(now)) is not None)
            if (found := next(due, None)) is None:
                return
            lane, key = found
            service = self._fresh(self._services[key], now, wall_ns)
            if target := self._next_target(lane, service):
                yield target

    def _next_target(self, lane: _Lane, service: ServiceMonitor) -> Target | None:
        if lane is self._rechecks:
            target = service.endpoints.take(None, service.expected_ports, self._dark)
            self._assign(service)
            return target
        # A port that never accepted must not delay the detection of an outage on the others.
        if lane in {self._in_use, self._spare, self._large}:
            ports = service.current(proven=True) or service.current(proven=False)
        else:
            ports = service.current(proven=False)
            if not service.in_use:
                ports += service.current(proven=True)
        return service.take(ports, self._dark)

    def _examine(self, now: float, wall_ns: int) -> Iterator[Target]:
        for examined, (service, due) in list(islice(self._examined.items(), _MOST_EXAMINED)):
            if now < due:
                continue
            self._fresh(service, now, wall_ns)
            if targets := self._examine_one(service, examined, now):
                self._examined[examined] = service, now + _EXAMINE_SECONDS
                yield from targets
            else:
                del self._examined[examined]
                self._assign(service)

    def _examine_one(
        self, service: ServiceMonitor, examined: PortMonitor | Suspect, now: float
    ) -> list[Target]:
        if isinstance(examined, PortMonitor):
            if examined in service.ports.values() and (target := examined.take(self._dark)):
                return [target]
            examined.evidence.discard(now)
            return []
        endpoints, kinds = service.endpoints, service.expected_ports
        if not examined.unsettled or not (target := endpoints.take(examined, kinds, self._dark)):
            return []
        compare = not examined.evidence.unreachable and endpoints.lacks_contrast(target.kind, now)
        control = endpoints.visit(target.kind, self._dark) if compare else None
        return [target, control] if control else [target]

    def record(self, probe: Probe, result: Result, now: float, wall_ns: int) -> None:
        """Take the result of a probe."""
        accepted = result is Result.ACCEPTED
        service = self._services.get(probe.target.kind.service)
        if service is None or (not accepted and probe.started <= self._ignore_until):
            return
        if not accepted:
            self._fresh(service, now, wall_ns)
        if (port := service.ports.get(probe.target.kind)) is None:
            return
        before, unsettled = port.evidence.verdict, port.unsettled
        routine = accepted and port.reachable and not service.endpoints.suspects
        if not port.evidence.proven and probe.target.kind in self._catalog.proven:
            service.prove(port, wall_ns)
        if accepted and port.evidence.down:
            self._examine_addresses(service, port)
        if accepted:
            service.accepted(probe, now, wall_ns)
        else:
            service.failed(probe, result, self._dark, now, wall_ns)
        self._follow(service, port, was_unsettled=unsettled)
        if routine:
            return
        self._unsaved |= port.evidence.verdict is not before
        suspect = service.endpoints.suspects.get(probe.target.address)
        # While the whole port is in doubt, its examination covers the addresses.
        if suspect is not None and suspect.unsettled and not port.evidence.failures:
            self._examined.setdefault(suspect, (service, -inf))
        self._report(service, wall_ns)
        self._assign(service)

    def _examine_addresses(self, service: ServiceMonitor, port: PortMonitor) -> None:
        """Find the pods that stay dead while a port recovers, before clients return to them."""
        for target in port.targets:
            if suspect := service.endpoints.suspect(target.address):
                self._examined.setdefault(suspect, (service, -inf))

    def _follow(self, service: ServiceMonitor, port: PortMonitor, *, was_unsettled: bool) -> None:
        """Examine all ports of a service when one becomes unsettled, each until it is settled."""
        if not port.unsettled:
            if self._examined.pop(port, None):
                for suspect in service.endpoints.suspects.values():
                    self._examined.setdefault(suspect, (service, -inf))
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
            skipped = service.has_skipped_port
            service.update(self._catalog.publication(key), endpoints, now)
            self._unsaved |= skipped != service.has_skipped_port or not service.ports
            self._report(service, wall_ns)
            self._assign(service)
        return len(endpoints)

    def _assign(self, service: ServiceMonitor) -> None:
        """Put a service into the lanes that its use and its evidence call for."""
        key = service.key
        service.in_use = self._source.in_use(self._cluster, key)
        several = service.endpoints.size > 1
        probed = self._can_probe(service) and (service.in_use or not self._local)
        in_use = probed and service.in_use
        proven, unproven = service.current(proven=True), service.current(proven=False)
        self._in_use.include(key, wanted=in_use)
        self._standby.include(key, wanted=bool(proven and unproven) if in_use else probed)
        retried = bool(proven or any(port.misses for port in unproven)) and service.undecided
        self._undecided.include(key, wanted=probed and retried)
        suspects = service.endpoints.suspects.values() if service.has_targets else ()
        self._rechecks.include(
            key, wanted=any(one not in self._examined or not one.unsettled for one in suspects)
        )
        large = service.endpoints.size > _LARGE_SIZE and any(port.reachable for port in proven)
        self._large.include(key, wanted=in_use and large)
        down = any(port.evidence.down for port in service.ports.values())
        # An unreachable standby counts too: it may answer again before the preferred cluster does.
        self._spare.include(key, wanted=probed and (down or (in_use and several and bool(proven))))

    def _report(self, service: ServiceMonitor, wall_ns: int) -> None:
        found = service.verdicts(wall_ns)
        before = self._reported.get(service.key, {})
        if found == before:
            return
        if any(one.unreachable for one in (*found.values(), *before.values())):
            self._unsaved, self._saved_at = True, -inf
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
