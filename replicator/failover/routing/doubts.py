"""Judges whether a cluster could take over a service, for the alerts, ``doctor`` and ``impact``."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from enum import Flag, auto
from itertools import islice
from typing import Protocol

from clusters.model import ServiceKey
from replicator.failover.routing.impact import needed_clusters
from replicator.failover.routing.model import Cause, DataPath, Summary, VerdictScope

type Ports = set[tuple[str, int]]
"""IP families and port numbers."""
_COMPARED = 3
"""So many clusters in use show which ports are served. Comparing all would take quadratic time."""


class ProbedPorts(Protocol):
    """What probes know of ports, beyond the verdicts."""

    def clusters_with_closed_ports(self) -> set[str]:
        """Return the clusters for which :meth:`closed` may find anything."""

    def is_probed(self, cluster: str, key: ServiceKey) -> bool:
        """Whether a service has any port that probes test."""

    def skips_tcp(self, cluster: str, key: ServiceKey) -> bool:
        """Whether a service has a TCP port that probes leave out. This has to read the service."""

    def closed(self, cluster: str, key: ServiceKey) -> Ports:
        """Return the ports that have failed several probes, and never accepted one."""

    def accepted(self, cluster: str, key: ServiceKey) -> Ports:
        """Return the ports that have accepted a probe."""

    def names(self, cluster: str, key: ServiceKey, ports: Ports) -> set[tuple[str, str]]:
        """Return the IP families and names of these ports. This has to read the service."""


class Doubt(Flag):
    """What probes hold against a service's pods in a cluster."""

    NONE = 0
    PODS = auto()
    """Some pods fail, and routing avoids them."""
    LOSS = auto()
    DEAD_PORT = auto()
    """A port has stopped answering beside a working one."""
    SERVICE = auto()
    """No probe of the service succeeds."""


_BY_SCOPE = {"endpoint": Doubt.PODS, "port": Doubt.DEAD_PORT, "service": Doubt.SERVICE}


class Doubts:
    """The probe results of one moment, by cluster and service."""

    def __init__(self, paths: Mapping[str, DataPath], ports: ProbedPorts) -> None:
        self._paths = paths
        self._ports = ports
        self._verdicts = defaultdict[tuple[str, ServiceKey], Doubt](lambda: Doubt.NONE)
        self._doubted = ports.clusters_with_closed_ports()
        for cluster, path in paths.items():
            if path.verdicts or path.loss.percent or path.cause is Cause.NO_ANSWER:
                self._doubted.add(cluster)
            for scope in path.verdicts:
                if scope.service:
                    self._verdicts[cluster, scope.service] |= _BY_SCOPE[scope.kind]

    def about(self, cluster: str, key: ServiceKey) -> Doubt:
        """Return all doubts about a service's pods in a cluster."""
        doubt = self._verdicts.get((cluster, key), Doubt.NONE)
        if path := self._paths.get(cluster):
            if path.cause is Cause.NO_ANSWER and self._ports.is_probed(cluster, key):
                doubt |= Doubt.SERVICE
            if path.loss.affects(key):
                doubt |= Doubt.LOSS
        return doubt

    def never_accepted(self, cluster: str, key: ServiceKey) -> bool:
        """Whether no probe of a service has ever succeeded in a cluster."""
        path = self._paths.get(cluster, DataPath())
        verdict = path.verdicts.get(VerdictScope(service=key))
        return not verdict.unreachable if verdict else path.cause is Cause.NO_ANSWER

    def fails_only_there(self, cluster: str, key: ServiceKey, in_use: Iterable[str]) -> bool:
        """Whether no TCP port of a service has ever answered in a cluster, but one does elsewhere.

        Routing leaves such pods unless they also have a UDP port, which may work.
        """
        ports = self._ports
        has_failed = ports.closed(cluster, key) and not ports.accepted(cluster, key)
        answers_elsewhere = has_failed and any(ports.accepted(name, key) for name in in_use)
        return bool(answers_elsewhere) and not ports.skips_tcp(cluster, key)

    def fit(self, key: ServiceKey, clusters: Iterable[str], in_use: Collection[str]) -> set[str]:
        """Return those ``clusters`` in which clients would do as well as in those ``in_use``."""
        candidates = set(clusters)
        doubted = candidates & self._doubted
        return candidates - {name for name in doubted if self._is_unfit(name, key, in_use)}

    def needed(self, key: ServiceKey, route: Summary, usable: Collection[str]) -> set[str]:
        """Return the clusters in use from which none of the ``usable`` ones could take over."""
        working = set(usable) - self._doubted
        for name in sorted(self._doubted.intersection(usable)):
            if not needed_clusters(route.active, working, route.providers):
                break
            if not self._is_unfit(name, key, route.active):
                working.add(name)
        return needed_clusters(route.active, working, route.providers)

    def _is_unfit(self, cluster: str, key: ServiceKey, in_use: Collection[str]) -> bool:
        if self.about(cluster, key) & ~Doubt.PODS:
            return True
        if not (closed := self._ports.closed(cluster, key)):
            return False
        others = islice((name for name in in_use if name != cluster), _COMPARED)
        return any(self._serves(name, key, closed, cluster) for name in others)

    def _serves(self, cluster: str, key: ServiceKey, closed: Ports, backup: str) -> bool:
        """Whether a cluster serves any of the ports that are ``closed`` in a backup."""
        ports = self._ports
        if closed <= ports.closed(cluster, key):
            return False  # Many Services declare a port on which nothing listens in any cluster.
        accepted = ports.accepted(cluster, key)
        if not closed.isdisjoint(accepted):
            return True
        # Target ports and node ports can have other numbers in each cluster.
        return bool(ports.names(backup, key, closed) & ports.names(cluster, key, accepted))
