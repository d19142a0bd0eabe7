"""Remembers where each service's endpoints run, so that a node's verdict reroutes only those."""

from collections.abc import Iterable

from clusters.model import Endpoints, ServiceKey
from replicator.failover.controllers.service_view import ServiceView


class NodeIndex:
    """The nodes as of each service's last read. A service that has changed is read again anyway."""

    def __init__(self) -> None:
        self._nodes: dict[str, dict[ServiceKey, tuple[str, ...]]] = {}
        """By cluster. Tuples of interned names take eight bytes for each node of a service."""
        self._unknown: dict[ServiceKey, set[str]] = {}
        """The clusters whose endpoints come from our own slices, which do not record nodes."""

    def update(self, view: ServiceView) -> None:
        """Record the nodes of a service."""
        self.discard(view.key)
        for cluster, endpoints in (*view.remote.items(), (view.cluster, view.local.endpoints)):
            if nodes := Endpoints.of(endpoints).nodes:
                self._nodes.setdefault(cluster, {})[view.key] = nodes
        if clusters := view.incomplete(view.slices):
            self._unknown[view.key] = clusters

    def discard(self, key: ServiceKey) -> None:
        """Forget a service."""
        self._unknown.pop(key, None)
        for services in self._nodes.values():
            services.pop(key, None)  # rule node index

    def services_on(self, cluster: str, nodes: Iterable[str]) -> set[ServiceKey]:
        """Return the services that have an endpoint on one of these nodes of a cluster."""
        wanted = frozenset(nodes)
        services = self._nodes.get(cluster, {})
        return {key for key, own in services.items() if not wanted.isdisjoint(own)}

    def services_on_unknown_nodes(self, cluster: str) -> set[ServiceKey]:
        """Return the services whose endpoints in a cluster are known only from our own slices."""
        return {key for key, clusters in self._unknown.items() if cluster in clusters}
