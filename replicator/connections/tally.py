"""Attributes the connections that nodes report to services and clusters."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from clusters.model import ServiceKey
from replicator.api.schema.connections import OpenConnections
from replicator.connections.backends import decide, proxied
from replicator.controllers.router import Router
from replicator.node_agent.report import Open
from replicator.routing.closing import Stay
from replicator.routing.model import Output

_UNLISTED = "the endpoint was removed"


class Tally:
    """One count of a cluster's open connections."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self._owners: dict[tuple[str, int], tuple[ServiceKey, Output]] = {}
        self._counts: dict[ServiceKey, Counter[tuple[Output, str, int]]] = {}
        self.unseen: dict[ServiceKey, set[str]] = {}
        """The services with clients that bypass kube-proxy, and the clusters that serve them."""

    def include(self, key: ServiceKey) -> None:
        """Learn the frontends of a service. This must precede :meth:`add`."""
        view = self._router.inventory.read(key)
        outputs = set(self._router.outputs(view))
        for output, _, frontends in proxied(view):
            outputs.discard(output)
            for one in frontends:
                if one.protocol == "TCP":
                    self._owners[one.address, one.port] = key, output
        if outputs:
            # No drain of their cluster ends the connections to members, so none waits for them.
            routes = [self._router.preview(view, output).route for output in outputs]
            clusters = {n for one in routes for n in one.clusters if n not in one.summary.members}
            if clusters:
                self.unseen[key] = clusters

    def add(self, reported: Iterable[Open]) -> None:
        """Add the connections of one node, except those of Services that we do not route."""
        for one in reported:
            owner = self._owners.get((one.address, one.port))
            if owner is None and one.on_node:
                owner = self._owners.get(("", one.port))
            if owner is not None:
                counts = self._counts.setdefault(owner[0], Counter())
                counts[owner[1], one.backend, one.backend_port] += one.connections

    @property
    def services(self) -> list[ServiceKey]:
        """The services that have connections."""
        return sorted(self._counts)

    def rows(
        self, key: ServiceKey, why_open: Callable[[ServiceKey, str], str]
    ) -> Iterator[OpenConnections]:
        """Total a service's connections by cluster and by what happens to them."""
        view, counts = self._router.inventory.read(key), self._counts[key]
        outputs = {output for output, _, _ in counts}
        previews = {output: self._router.preview(view, output) for output in outputs}
        decided = {
            (output, backend.address, backend.port.port): verdict
            for output, preview in previews.items()
            for backend, verdict in decide(view, output, preview).items()
            if backend.port.protocol == "TCP"
        }
        totals = Counter[tuple[str, str]]()
        for backend, number in counts.items():
            if backend not in decided:
                totals["", _UNLISTED] += number
                continue
            cluster, verdict = decided[backend]
            if isinstance(verdict, Stay):
                totals[cluster, verdict.value] += number
            else:
                totals[cluster, why_open(key, backend[1])] += number
        for (cluster, stay), number in sorted(totals.items()):
            yield {
                "service": str(key),
                "cluster": cluster or None,
                "connections": number,
                "stay": stay or None,
            }
