"""Global services: the endpoints of other clusters beside those of a Service that is there.

Unless the Service says otherwise, those of others are written as not ready while it has a ready
endpoint of its own.  The pass that sees the last one go turns them on; they go off again once there
was one for ten seconds.  Either way each slice is written once.  Whether they are on is read from
the slices, so a restart changes nothing.

What else is written of a service is another planner's part.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from clusters.clock import Clock
from clusters.model import (
    ChangeOp,
    Endpoint,
    Endpoints,
    GlobalService,
    LocalService,
    Manifest,
    Port,
    PortSet,
    Remark,
    ServiceKey,
    SliceChange,
)
from clusters.multicluster.conditions import instant
from clusters.names import Belonging, is_joined, source_cluster_of
from clusters.reading.combining import port_sets, under_ports
from clusters.slices.manifest import observe
from replicator.controllers.planners import Case, Planner, SlicePlanner

HEALTHY_SECONDS = 10.0
"""How long a service has had ready endpoints of its own before those of others go off."""
_LONGEST_MESSAGE = 1000
"""The API server takes 1024 bytes."""


class GlobalServices:
    """A planner that joins, and leaves all other objects to another one."""

    def __init__(
        self,
        others: Planner,
        local: Callable[[ServiceKey], LocalService],
        clock: Clock,
        imports: Callable[[], bool],
    ) -> None:
        """``imports()`` says whether the other planner's objects can be written at present."""
        self._others = others
        self._local = local
        self._clock = clock
        self._imports = imports
        self._slices = SlicePlanner(lambda key: Belonging(proxied=key.name, joined=True))
        self._off_at: dict[ServiceKey, float] = {}
        """When others' endpoints go off, of services that have their own again."""
        self._off: dict[ServiceKey, Sequence[Manifest]] = {}
        """Slices in which nothing was ready at the last look, of services that have several."""
        self._looked_at = clock.monotonic()
        self._told: dict[ServiceKey, frozenset[str]] = {}
        """Reasons of the remarks that hold and were told."""

    def due(self) -> list[ServiceKey]:
        """Services whose time is over since the last call."""
        now, before = self._clock.monotonic(), self._looked_at
        self._looked_at = now
        return sorted(key for key, at in self._off_at.items() if before < at <= now)

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """See :class:`~replicator.controllers.planners.Planner`."""
        key, seen = case.key, case.seen
        joined = [manifest for manifest in case.owned if is_joined(manifest)]
        local = self._local(key)
        service, remarks = local.joined, [] if local.joined is None else [*local.joined.remarks]
        if service is None or service.closed:
            self._off_at.pop(key, None)
            self._off.pop(key, None)
            writes = [SliceChange(ChangeOp.DELETE, manifest) for manifest in joined]
        else:
            remarks += _left_out(service, seen.endpoints)
            shown = _carried(service, seen.endpoints)
            sources = {*map(source_cluster_of, joined)} - {None, *seen.held}
            for cluster in sorted(str(name) for name in sources if not case.deletable(str(name))):
                stated = shown.get(cluster, ())
                kept = [*_kept(cluster, joined, stated)]
                shown[cluster] = [*stated, *kept] if kept else stated
            if service.prefers_local and not self._are_on(key, local, joined):
                shown = {cluster: Endpoints.of(shown[cluster]).not_ready for cluster in shown}
            view = replace(seen, endpoints=shown)
            writes = list(self._slices.plan(replace(case, seen=view, owned=joined)))
        if self._imports():
            rest = [manifest for manifest in case.owned if not is_joined(manifest)]
            writes += self._others.plan(replace(case, owned=rest))
        return writes + self._events(key, service, remarks)

    def _are_on(self, key: ServiceKey, local: LocalService, joined: Sequence[Manifest]) -> bool:
        """Whether others' endpoints count now, where our own go first."""
        needed = not any(endpoint.ready for endpoint in local.endpoints)
        if needed or self._are_off(key, joined):
            self._off_at.pop(key, None)
            return needed
        now = self._clock.monotonic()
        return now < self._off_at.setdefault(key, now + HEALTHY_SECONDS)

    def _are_off(self, key: ServiceKey, joined: Sequence[Manifest]) -> bool:
        """Whether nothing is written as ready; what was found so is not read again."""
        known = {*map(id, self._off.pop(key, ()))}
        off = not any(_has_ready(one) for one in joined if id(one) not in known)
        if off and len(joined) > 1:
            self._off[key] = joined
        return off

    def _events(
        self, key: ServiceKey, service: GlobalService | None, remarks: Sequence[Remark]
    ) -> list[SliceChange]:
        """Tell each remark once for as long as it holds."""
        told = self._told.pop(key, frozenset())
        if service is None or not remarks:
            return []
        self._told[key] = frozenset(remark.reason for remark in remarks)
        now = self._clock.wall_ns()
        return [
            SliceChange(ChangeOp.CREATE, _event(key, service, remark, now + number))
            for number, remark in enumerate(remarks)
            if remark.reason not in told
        ]


def _event(key: ServiceKey, service: GlobalService, remark: Remark, at: int) -> Manifest:
    about = {"apiVersion": "v1", "kind": "Service", "namespace": key.namespace, "name": key.name}
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"namespace": key.namespace, "name": f"{key.name}.{at:x}"},
        "involvedObject": {**about, "uid": service.uid},
        "type": "Warning",
        "reason": remark.reason,
        "message": remark.message[:_LONGEST_MESSAGE],
        "source": {"component": "crdt-replicator"},
        "firstTimestamp": instant(at),
        "lastTimestamp": instant(at),
        "count": 1,
    }


def _has_ready(manifest: Manifest) -> bool:
    entries = manifest.get("endpoints") or ()
    return any((entry.get("conditions") or {}).get("ready") is not False for entry in entries)


def _kept(
    cluster: str, joined: Iterable[Manifest], shown: Iterable[Endpoint]
) -> Iterator[Endpoint]:
    """What is written of a cluster, not stated any more and must stay: on or off with the rest.

    Whether it was ready is told by its serving, which is written as stated.
    """
    stated = {endpoint.address for endpoint in shown}
    found: set[tuple[str, PortSet]] = set()
    for one in (observe(manifest) for manifest in joined if source_cluster_of(manifest) == cluster):
        for unit in one.units:
            for address in unit.addresses:
                if address not in stated and (address, one.ports) not in found:
                    found.add((address, one.ports))
                    yield Endpoint(
                        address,
                        one.ports,
                        ready=unit.serving and not unit.terminating,
                        serving=unit.serving,
                        terminating=unit.terminating,
                        hostname=unit.hostname,
                        pod=unit.pod,
                    )


def _has(service: GlobalService, port: Port) -> bool:
    """Whether kube-proxy finds ``port`` under one of the Service; a headless one may have none."""
    return not service.ports or any(
        (port.name, port.protocol) == (own.name, own.protocol) for own in service.ports
    )


def _carried(
    service: GlobalService, view: Mapping[str, Sequence[Endpoint]]
) -> dict[str, Sequence[Endpoint]]:
    """``view`` under the ports that the Service has, with each cluster's own numbers."""

    def carried(ports: PortSet) -> PortSet:
        return ports if ports is None else tuple(port for port in ports if _has(service, port))

    return {cluster: under_ports(endpoints, carried) for cluster, endpoints in view.items()}


def _left_out(service: GlobalService, view: Mapping[str, Sequence[Endpoint]]) -> list[Remark]:
    """The ports of others that the Service lacks."""
    found = []
    for cluster in sorted(view):
        ports = {port for ports in port_sets(view[cluster]) for port in ports or ()}
        names = sorted({port.name or "(unnamed)" for port in ports if not _has(service, port)})
        found += [f"{', '.join(names)} of {cluster}"] if names else []
    message = f"ports that this Service does not have are left out: {'; '.join(found)}"
    return [Remark("PortsLeftOut", message)] if found else []
