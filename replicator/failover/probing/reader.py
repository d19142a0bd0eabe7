"""Keeps the probe targets in step with a cluster's endpoints, and forgets those that are gone."""

from collections import OrderedDict
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from functools import partial

from clusters.addresses import IPV4, IPV6
from clusters.model import Endpoint, Endpoints, ServiceKey
from replicator.failover.probing.groups import Group, Service, ServicePort, Target
from replicator.failover.probing.levels import CLUSTER, ENDPOINT, PORT, ZONE
from replicator.failover.probing.publication import (
    Listener,
    Publication,
    changed_addresses,
    listeners_of,
)
from replicator.failover.probing.recovery import FLAP_SECONDS, Phase
from replicator.failover.probing.table import Table
from replicator.failover.routing.model import VerdictScope
from replicator.failover.routing.source import ProbeTargets

_READ_COST = 500
_FIRST_READ_COST = 4000
"""The most work of one tick, in endpoints. A new leader must find its targets quickly."""
_SERVICE_COST = 10
"""The fixed work of reading a service, in endpoints. Empirical."""
_LARGE = 100
"""Of a service with more endpoints, only the changed ones are compared with their targets."""
MOST_TARGETS = 200_000
"""A service that would exceed this number is not probed."""
MOST_ZONES = 16
"""The endpoints of further zones count as having none."""

_UNKNOWN = Publication(fully_probed=False, unprobeable=False, hosts={None: ()}, terminating=())

type Reading = tuple[dict[str, Listener], Publication | None, int]
"""A service's endpoints to probe, its summary, and the number of all its endpoints."""
type ReadGuard = Callable[[ServiceKey, Callable[[ServiceKey], Reading]], Reading | None]
"""Reads a service with the given function, or returns None if a bug keeps it from being probed."""


def unguarded(key: ServiceKey, read: Callable[[ServiceKey], Reading]) -> Reading:
    return read(key)


@dataclass(slots=True)
class _Change:
    """The probed endpoints of a large service at its last read and now; None for other services."""

    before: Endpoints | None = None
    after: Endpoints | None = None
    addresses: set[str] | None = None
    """The addresses that the reading covers; None for all."""


class Reader:
    """Keeps the list of pod ports to probe in step with one cluster's endpoints.

    Changed services are queued, and each pass of the probe loop reads a bounded number.
    """

    def __init__(
        self, cluster: str, source: ProbeTargets, table: Table, guard: ReadGuard = unguarded
    ) -> None:
        self._guard = guard
        self._failed: set[ServiceKey] = set()
        self._name = cluster
        self._source = source
        self._table = table
        self._unread = OrderedDict.fromkeys(sorted(source.services_of(cluster)))
        self.loaded = False
        """Every service has been read once."""
        self.has_imports = False
        """They have also been read while the imports were known, so a missing one is deleted."""
        self._large: dict[ServiceKey, Endpoints] = {}
        """The endpoints from which the targets of each large service were made."""
        self._idle_since: OrderedDict[Group, float] = OrderedDict()

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Queue services whose endpoints might have changed, to update which pods are probed."""
        self._unread.update(dict.fromkeys(sorted(keys)))  # rule probe targets

    @property
    def is_complete(self) -> bool:
        """Whether the list of pods to probe reflects all endpoint changes so far.

        It does not while a bug hides a probed service, or the imports cannot be listed. Their pods
        would be taken for deleted.
        """
        has_read_all = self.has_imports and not self._unread
        return has_read_all and self._table.services.keys().isdisjoint(self._failed)

    @property
    def has_unread(self) -> bool:
        """Whether any changed service is queued."""
        return bool(self._unread)

    def refresh(self, is_late: Callable[[], bool]) -> None:
        """Update the pods to probe for as many changed services as one call's work limit allows."""
        budget = _READ_COST if self.loaded else _FIRST_READ_COST
        while self._unread and budget > 0:
            budget -= _SERVICE_COST + self.read(next(iter(self._unread)))
            if is_late():
                break
        if not self._unread:
            self.loaded = True
            self.has_imports = self.has_imports or not self._source.lacks_imports

    def is_current(self, target: Target) -> bool:
        """Whether a pod's port still exists and is to be probed, after rereading its service."""
        self.read(target.kind.service)
        return target.published

    def read(self, key: ServiceKey) -> int:
        """Update the pod ports to probe for a changed service; return its number of endpoints.

        The result is 0 if the service has not changed.
        """
        if key not in self._unread:
            return 0
        del self._unread[key]
        change = _Change(self._large.pop(key, None))
        table = self._table
        reading = self._guard(key, partial(self._read, change=change))
        before = table.publications.pop(key, _UNKNOWN)
        if reading is None:
            self._suspend(key, before)
            return 0
        self._failed.discard(key)
        listeners, publication, size = reading
        if publication is not None:
            table.publications[key] = publication
        if listeners or key in table.services:
            self._update(key, table.service(key), listeners, change.addresses)
        if change.after is not None:
            self._large[key] = change.after
        return size

    def _suspend(self, key: ServiceKey, before: Publication) -> None:
        """Keep a service's verdicts, but stop its probes, because its pods may be replaced."""
        self._failed.add(key)
        self._table.publications[key] = replace(before, fully_probed=False)
        if (service := self._table.services.get(key)) and service.size:
            self._update(key, service, {})

    def _read(self, key: ServiceKey, change: _Change | None = None) -> Reading:
        """Read all of a service's listeners, or those at the addresses that ``change`` receives."""
        table = self._table
        source = self._source
        change = change or _Change()
        allowed = source.probeable(self._name, key)
        endpoints = allowed or source.imported(self._name, key)
        service = table.services.get(key)
        addresses = None
        replaced = service.size if service else 0
        changed = allowed
        if service is not None and change.before is not None and allowed:
            addresses = set(service.endpoints)  # The listeners decide which suspects are gone.
            addresses |= changed_addresses(change.before, Endpoints.of(allowed))  # rule targets
            replaced = len(table.targets_at(service, addresses))
            changed = [endpoint for endpoint in allowed if endpoint.address in addresses]
        listeners = listeners_of(changed, partial(self._has_verdict, key))
        others = table.cluster.size - replaced
        if others + sum(len(listener.ports) for listener in listeners.values()) > MOST_TARGETS:
            allowed = ()
            listeners = {}
            addresses = None
        publication = Publication.of(endpoints, opted_out=not allowed) if endpoints else None
        change.addresses = addresses
        change.after = Endpoints.of(allowed) if len(allowed) > _LARGE else None
        return listeners, publication, len(endpoints)

    def _has_verdict(self, key: ServiceKey, endpoint: Endpoint) -> bool:
        """Whether probes have found an outage of a pod, its service, node, zone or cluster."""
        table = self._table
        service = self._table.services.get(key)
        own = service.endpoints.get(endpoint.address) if service else None
        if own is not None and len({own.pod_name, endpoint.pod} - {None}) > 1:
            own = None  # The pod was replaced.
        places = table.nodes.get(endpoint.node or ""), table.zones.get(endpoint.zone or "")
        groups = (own, service, *places, table.cluster)
        return any(group is not None and group.status.phase is not Phase.UP for group in groups)

    def _update(
        self,
        key: ServiceKey,
        service: Service,
        listeners: dict[str, Listener],
        addresses: Collection[str] | None = None,
    ) -> None:
        """Make a service's targets equal ``listeners``, at ``addresses`` or else everywhere."""
        table = self._table
        new = dict(listeners)
        held: Iterable[Target] = service.published
        if addresses is not None:
            held = table.targets_at(service, addresses)
        for address, first in {target.address: target for target in held}.items():
            targets = (first, *first.other_ports)
            ports = frozenset(target.kind.port for target in targets)
            if new.get(address) == (address, first.zone, first.node, first.pod_name, ports):
                del new[address]
            else:
                for target in targets:
                    table.remove(target)
                table.changed[service] = None
        self._drop_obsolete(key, service, listeners)
        for listener in new.values():
            self._add(key, service, listener)
            table.changed[service] = None

    def _drop_obsolete(
        self, key: ServiceKey, service: Service, listeners: dict[str, Listener]
    ) -> None:
        """Forget the failures of pods that are gone, and of a service that opted out of probes.

        An IP family without endpoints keeps its pods marked unreachable, because its Service might
        be recreated.
        """
        publication = self._table.publications.get(key)
        if publication is not None and publication.unprobeable:
            for group in (*service.endpoints.values(), *service.ports.values(), service):
                self._forget(group)
            return
        families = set(map(_family_of, listeners)) if service.endpoints else set()
        families.update(kind.family for kind, port in service.ports.items() if port.size)
        for address, endpoint in list(service.endpoints.items()):
            if (listener := listeners.get(address)) is None:
                is_gone = _family_of(address) in families or not endpoint.status.avoided
            else:
                is_gone = len({listener.pod, endpoint.pod_name} - {None}) > 1
            if is_gone:
                self._forget(endpoint)

    def _add(self, key: ServiceKey, service: Service, listener: Listener) -> None:
        table = self._table
        address, zone, node, pod, numbers = listener
        places = [table.cluster]
        if zone and self._has_room_for(zone):
            places.append(table.place(VerdictScope(zone=zone)))
        if node:
            places.append(table.place(VerdictScope(node=node)))
        kinds = {kind: kind for kind in service.ports}
        targets = []
        for number in sorted(numbers):
            kind = ServicePort(key, number, _family_of(address))
            port = table.group(kind.scope)
            kind = kinds.get(kind, kind)
            targets.append(Target(address, kind, zone, node, pod, port, (*places, service, port)))
        for target in targets:
            target.other_ports = tuple(other for other in targets if other is not target)
            target.is_new = self.loaded
            table.add(target)
        if address in service.endpoints:
            table.suspect(targets[0])

    def _has_room_for(self, zone: str) -> bool:
        """Whether a zone fits within ``MOST_ZONES``, if necessary by evicting one without pods."""
        zones = self._table.zones
        if zone not in zones and len(zones) >= MOST_ZONES:
            unused = (
                candidate
                for candidate in zones.values()
                if not candidate.size and not candidate.status.avoided
            )
            if (oldest := next(unused, None)) is not None:
                self._forget(oldest)
        return zone in zones or len(zones) < MOST_ZONES

    def note(self, group: Group, now: float) -> None:
        """Start or cancel the countdown to dropping a node's, service's, port's or pod's state.

        One that has no endpoints left is remembered for a while, even as unreachable. So is a pod
        that has recovered, in case it flaps. A zone is remembered until a new zone needs its slot.
        """
        works = (
            group.status.phase is Phase.UP and not group.seen.failures and not group.on_probation
        )
        is_empty = not group.size and group.level not in {CLUSTER, ZONE}
        if group.level is ENDPOINT and works and not group.status.outages:
            self._forget(group)
        elif is_empty or (group.level is ENDPOINT and works):
            self._idle_since.setdefault(group, now)
        else:
            self._idle_since.pop(group, None)

    def expire(self, now: float) -> None:
        """Drop the probe state of nodes, services, ports and pods that no longer need it.

        Those have had no endpoints, or are pods that have been healthy again, for ``FLAP_SECONDS``.
        """
        idle = self._idle_since
        while idle and now - idle[group := next(iter(idle))] >= FLAP_SECONDS:
            del idle[group]
            if self._holds_verdict(group) or group.scope.service in self._failed:
                idle[group] = now
            elif group.level is ENDPOINT or not group.size:
                self._forget(group)

    def _holds_verdict(self, group: Group) -> bool:
        """Whether to keep the probe state of a removed port, because its service does not answer.

        The state is kept until the service accepts a probe on its new ports. Until then it tells
        the alerts, and through the checkpoint the next leader, that the service has worked.
        """
        service = self._table.services.get(group.scope.service) if group.scope.service else None
        if group.level is not PORT or service is None or not service.size:
            return False
        has_successor = any(port.size and port.ever_accepted for port in service.ports.values())
        return service.status.down or (group.ever_accepted and not has_successor)

    def _forget(self, group: Group) -> None:
        self._idle_since.pop(group, None)
        self._table.forget(group)


def _family_of(address: str) -> str:
    return IPV6 if ":" in address else IPV4
