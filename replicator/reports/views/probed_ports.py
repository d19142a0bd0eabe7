"""Reads from the prober which ports of a service have ever accepted a probe."""

from collections.abc import Mapping

from clusters.model import Endpoints, ServiceKey
from replicator.failover.controllers.probe_source import ReportingSource
from replicator.failover.controllers.router import Router
from replicator.failover.probing.groups import Group, ServicePort
from replicator.failover.probing.levels import MISSES
from replicator.failover.probing.ports import may_probe
from replicator.failover.probing.prober import Prober
from replicator.failover.routing.doubts import Doubts, Ports


def doubts_of(router: Router, prober: Prober | None) -> Doubts:
    """Return the current doubts about every cluster. Create them anew for each response."""
    return Doubts(router.paths, _ProbedPorts(router, prober))


class _ProbedPorts:
    """Implements :class:`~replicator.failover.routing.doubts.ProbedPorts`."""

    def __init__(self, router: Router, prober: Prober | None) -> None:
        self._source = ReportingSource(router)
        self._monitors = prober.monitors if prober else {}

    def clusters_with_closed_ports(self) -> set[str]:
        return {
            cluster
            for cluster, monitor in self._monitors.items()
            if monitor.is_remote and any(family.tried for family in monitor.table.families.values())
        }

    def is_probed(self, cluster: str, key: ServiceKey) -> bool:
        return bool(self._groups(cluster, key))

    def skips_tcp(self, cluster: str, key: ServiceKey) -> bool:
        port_sets = Endpoints.of(self._source.probeable(cluster, key)).port_sets
        ports = (port for ports in port_sets for port in ports or ())
        return any(port.protocol == "TCP" and not may_probe(port) for port in ports)

    def closed(self, cluster: str, key: ServiceKey) -> Ports:
        return {
            (port.family, port.port)
            for port, group in self._groups(cluster, key).items()
            if not group.ever_accepted and group.seen.failures >= MISSES
        }

    def accepted(self, cluster: str, key: ServiceKey) -> Ports:
        groups = self._groups(cluster, key).items()
        return {(port.family, port.port) for port, group in groups if group.ever_accepted}

    def names(self, cluster: str, key: ServiceKey, ports: Ports) -> set[tuple[str, str]]:
        return {
            (endpoint.family, port.name)
            for endpoint in self._source.probeable(cluster, key)
            for port in endpoint.ports or ()
            if (endpoint.family, port.port) in ports
        }

    def _groups(self, cluster: str, key: ServiceKey) -> Mapping[ServicePort, Group]:
        monitor = self._monitors.get(cluster)
        service = monitor.table.services.get(key) if monitor else None
        return service.ports if service else {}
