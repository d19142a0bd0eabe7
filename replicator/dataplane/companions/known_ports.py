"""Remembers the ports of the node companions, so that a deleted one gets its node ports back.

A ConfigMap carries them across agents. It is only a hint: without it, a companion that was deleted
while no agent ran gets new node ports, which are then published. The same ConfigMap
carries :attr:`~replicator.dataplane.companions.nodes.Nodes.exempt`.
"""

import asyncio

import orjson
import structlog

from clusters.errors import ClusterError
from clusters.model import ServiceKey
from clusters.runtime.clock import Clock
from replicator.dataplane.companions.index import ServicePort
from replicator.failover.checkpoint.keeper import Store

_ENTRY = "node-ports.v1.json"
_EXEMPT_ENTRY = "exempt-nodes.v1.json"
_SAVE_SECONDS = 1.0
_RETRY_SECONDS = 10.0
_log = structlog.get_logger()


class KnownPorts:
    """The last known node ports of each service."""

    def __init__(self, clock: Clock, store: Store | None) -> None:
        """Without a ``store``, the ports are known only to this agent."""
        self._store = store
        self._clock = clock
        self._ports: dict[ServiceKey, tuple[ServicePort, ...]] = {}
        self.exempt_nodes: frozenset[str] | None = None
        self._changed = asyncio.Event()
        self.error: ClusterError | None = None
        """Why the ConfigMap could not be read or written."""

    def keys(self) -> list[ServiceKey]:
        """Return the services that have known ports."""
        return list(self._ports)

    def get(self, key: ServiceKey) -> tuple[ServicePort, ...]:
        """Return the ports of a service, without target ports and application protocols."""
        return self._ports.get(key, ())

    def set(self, key: ServiceKey, ports: tuple[ServicePort, ...]) -> None:
        """Replace the ports of a service. An empty tuple forgets the service."""
        kept = tuple(port._replace(target=0, app_protocol=None) for port in ports if port.node_port)
        if kept != self._ports.pop(key, ()):
            self._changed.set()
        if kept:
            self._ports[key] = kept

    def set_exempt_nodes(self, uids: frozenset[str] | None) -> None:
        """Replace :attr:`exempt_nodes`."""
        if uids != self.exempt_nodes:
            self.exempt_nodes = uids
            self._changed.set()

    async def load(self) -> None:
        """Add the stored ports of services that have none yet. This is tried once."""
        try:
            entries = {} if self._store is None else await self._store.read()
        except ClusterError as error:
            self.error = error
            self._changed.set()
            return
        try:
            self._ports = _decoded(entries.get(_ENTRY, b"[]")) | self._ports
            uids = orjson.loads(entries.get(_EXEMPT_ENTRY, b"null"))
            self.exempt_nodes = None if uids is None else frozenset(map(str, uids))
        except (ValueError, TypeError) as error:
            _log.warning("node_ports_unreadable", detail=str(error)[:200])

    async def save(self) -> None:
        """Store every change until cancelled."""
        while (store := self._store) is not None:
            await self._changed.wait()
            self._changed.clear()
            rows = [
                [*key, port.name, port.protocol, port.port, port.node_port]
                for key in sorted(self._ports)
                for port in self._ports[key]
            ]
            uids = None if self.exempt_nodes is None else sorted(self.exempt_nodes)
            try:
                stored = await store.read()
                entries = {_ENTRY: orjson.dumps(rows)}
                if uids is not None or _EXEMPT_ENTRY in stored:
                    entries[_EXEMPT_ENTRY] = orjson.dumps(uids)
                if not entries.items() <= stored.items() and not await store.write(entries):
                    self._changed.set()
                self.error = None
            except ClusterError as error:
                self.error = error
                self._changed.set()
            await self._clock.sleep(_SAVE_SECONDS if self.error is None else _RETRY_SECONDS)


def _decoded(data: bytes) -> dict[ServiceKey, tuple[ServicePort, ...]]:
    ports_by_service: dict[ServiceKey, tuple[ServicePort, ...]] = {}
    for namespace, service, name, protocol, port, node_port, *_ in orjson.loads(data):
        key = ServiceKey(str(namespace), str(service))
        service_port = ServicePort(str(name), str(protocol), int(port), 0, None, int(node_port))
        ports_by_service[key] = (*ports_by_service.get(key, ()), service_port)
    return ports_by_service
