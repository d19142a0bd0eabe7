"""Remembers the backends of a single writer, whose pod can leave the Service when it is demoted.

A selector such as ``role: primary`` then no longer matches, but the pod keeps its connections.
"""

from dataclasses import dataclass, field

from replicator.dataplane.connections.backends import Decided
from replicator.failover.routing.closing import Backend, Closing
from replicator.failover.routing.model import Inputs


@dataclass(slots=True)
class FormerWriters:
    """The present and the former writers of one output of a service."""

    _present: dict[Backend, str] = field(default_factory=dict)
    """The backends that were last in use, each with its cluster."""
    _former: dict[Backend, tuple[str, int]] = field(default_factory=dict)
    """Each with its cluster and the end of its closing, in Unix nanoseconds."""

    def unlisted(
        self, decided: Decided, offered: set[str], inputs: Inputs, wall_ns: int, order_ns: int
    ) -> Decided:
        """Return the closings of former writers that ``decided`` no longer lists.

        They begin once a writer in another cluster is ``offered`` to clients, and last for
        ``order_ns``.
        """
        writer = inputs.only_cluster
        if inputs.policy.keeps_connections:
            self._present = {}
            self._former = {}
            return {}
        in_use = {
            backend: cluster
            for backend, (cluster, _) in decided.items()
            if cluster == writer and backend.address in offered
        }
        if in_use:
            for backend, cluster in self._present.items():
                self._former[backend] = cluster, wall_ns + order_ns
            self._present = in_use
        self._former = {
            backend: (cluster, end)
            for backend, (cluster, end) in self._former.items()
            if cluster != writer and wall_ns < end
        }
        return {
            backend: (cluster, Closing(0.0))
            for backend, (cluster, _) in self._former.items()
            if backend not in decided and backend.port.protocol == "TCP"
        }
