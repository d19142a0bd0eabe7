"""The Node and Pod objects of node agents that run without Kubernetes."""

from collections.abc import AsyncIterator, Mapping

from clusters.model import Manifest
from replicator.dataplane.node_agent.flows import Socket


class ListedNodes:
    """Implements the census's ``Lister`` from each node agent's address."""

    def __init__(self, addresses: Mapping[str, Socket]) -> None:
        self._addresses = addresses

    async def list_objects(self, path: str, *_: str, **__: bool) -> AsyncIterator[Manifest]:
        """Yield the nodes or the pods, and no DaemonSet."""
        for name, (address, port) in self._addresses.items():
            if path.endswith("/nodes"):
                yield {"metadata": {"name": name}}
            elif path.endswith("/pods"):
                ports = [{"name": "health", "containerPort": port}]
                spec = {"nodeName": name, "containers": [{"ports": ports}]}
                yield {"spec": spec, "status": {"phase": "Running", "podIP": address}}
