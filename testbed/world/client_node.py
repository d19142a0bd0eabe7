"""A node with clients that keep connections open, and the production ``Closer``."""

from base64 import b64decode
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count, product
from typing import NamedTuple

from clusters.kubernetes.client import WarningLog
from clusters.model import Manifest
from replicator.dataplane.node_agent import orders
from replicator.dataplane.node_agent.api import ready_endpoints
from replicator.dataplane.node_agent.closer import Closer
from replicator.dataplane.node_agent.flows import Flow
from replicator.dataplane.node_agent.kube_proxy import Sync
from replicator.dataplane.node_agent.liveness import Liveness
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.dataplane.node_agent.refusals import Refused
from testbed.world.api_server import ORDERS, MemorySession
from testbed.world.cluster import PROXIED_NAMES, Cluster
from testbed.world.infrastructure import Infrastructure
from testbed.world.kubernetes import MAIN_PORT, NAMESPACE, family_of
from testbed.world.pod import Pod

_CLIENT_ADDRESSES = {"IPv4": "10.9.0.1", "IPv6": "fd10:9::1"}
_RUNNING = ("ready", "terminating")
_SECONDS_PER_CHANCE = 0.5


class Connection(NamedTuple):
    flow: Flow
    pod: Pod
    opened_at: float

    @property
    def is_direct(self) -> bool:
        return self.flow.frontend == self.flow.backend


class ClientNode:
    """Stands in for ``replicator.dataplane.node_agent.host.Host``."""

    def __init__(self, world: Infrastructure, cluster: Cluster) -> None:
        self.connections = {}
        self.on_reset = []
        """Each is called with a connection that the node agent resets."""
        self._world, self._cluster, self._ports = world, cluster, count(1024)
        session = MemorySession(
            cluster.api, world.clock, response_timeout=10, warnings=WarningLog()
        )
        ready = partial(ready_endpoints, session)
        self._closer = Closer(self, ready, world.clock, world.rng, NodeMetrics())
        cluster.store.watchers.append(self._stored)

    async def run(self) -> None:
        await self._closer.run()

    def _stored(self, event: str, manifest: Manifest) -> None:
        if manifest["metadata"]["name"] == ORDERS:
            entries = {key: b64decode(value) for key, value in manifest["binaryData"].items()}
            document = orders.decode(entries)
            self._world.say(self._cluster.name, "orders", *map(_describe, document.orders))
            self._closer.update(document)

    # The clients

    def connect(self) -> None:
        """Keep one connection to each pod in use. A pod that stops closes its connections."""
        world, name = self._world, self._cluster.name
        self.connections = {
            flow: one for flow, one in self.connections.items() if one.pod.state in _RUNNING
        }
        known = {(flow.frontend, flow.backend, one.pod) for flow, one in self.connections.items()}
        for service, family in product(world.schedule.services, world.schedule.families):
            frontend = self._frontend(service, family)
            for backend in sorted(self._cluster.backends(service, family)) if frontend else ():
                for pod in world.network.pods_behind(backend):
                    is_new = pod.service == service and (frontend, backend, pod) not in known
                    if is_new and world.network.accepts(name, pod):
                        client = _CLIENT_ADDRESSES[family], next(self._ports)
                        flow = Flow("TCP", client, frontend, backend, client, established=True)
                        self.connections[flow] = Connection(flow, pod, world.clock.now)
        self._connect_directly()

    def _connect_directly(self) -> None:
        """Dial every ready remote pod by address, as a scraper does, even if it is on standby."""
        world, name = self._world, self._cluster.name
        known = {one.pod for one in self.connections.values() if one.is_direct}
        family = world.schedule.families[0]
        for cluster, service in product(world.clusters.values(), world.schedule.services):
            if cluster.name in {name, *world.schedule.node_ports}:
                continue
            for pod in cluster.ready_pods(service):
                if pod not in known and world.network.accepts(name, pod):
                    client = _CLIENT_ADDRESSES[family], next(self._ports)
                    backend = pod.addresses[family], pod.port
                    flow = Flow("TCP", client, backend, backend, client, established=True)
                    self.connections[flow] = Connection(flow, pod, world.clock.now)

    def _frontend(self, service: str, family: str) -> tuple[str, int] | None:
        found = self._cluster.store.get("Service", NAMESPACE, PROXIED_NAMES[service])
        if found is None:
            return None
        ports = {one["name"]: one["port"] for one in found["spec"]["ports"]}
        addresses = {family_of(one): one for one in found["spec"]["clusterIPs"]}
        return (addresses[family], ports[MAIN_PORT]) if family in addresses else None

    def is_current(self, connection: Connection) -> bool:
        """Whether the Service still has the address and the ports that a connection uses."""
        flow, pod = connection.flow, connection.pod
        address, port = flow.backend
        if address in pod.addresses.values() and port != pod.port:
            return False
        return flow.frontend == self._frontend(pod.service, family_of(address))

    # The host

    async def proxy_sync(self) -> Sync:
        return Sync(str(self._cluster.proxy.syncs), lag=0.0)

    async def flows(self, wanted: Callable[[Flow], bool]) -> list[Flow]:
        return list(filter(wanted, self.connections))

    def is_local(self, address: str) -> bool:
        return False

    def clients(self) -> set[str]:
        return set(_CLIENT_ADDRESSES.values())

    async def refuse(self, refused: Refused) -> None:
        """The modelled clients dial only pods that accept, so no handshake is stuck."""

    async def test(self, flows: Sequence[Flow], chances: int) -> dict[Flow, Liveness]:
        results = dict.fromkeys(flows, Liveness.SILENT)
        for _ in range(chances):
            await self._world.clock.sleep(_SECONDS_PER_CHANCE)
            results |= dict.fromkeys(filter(self._answers, flows), Liveness.ANSWERS)
        return results

    def _answers(self, flow: Flow) -> bool:
        if flow not in self.connections:
            return False
        network, path = self._world.network, (self._cluster.name, self.connections[flow].pod)
        return network.carries(*path) and self._world.rng.random() >= network.loss(*path)

    async def reset(self, flows: Sequence[Flow]) -> None:
        for flow in flows:
            if connection := self.connections.pop(flow, None):
                self._world.say(self._cluster.name, "resets its connection to", connection.pod)
                for observer in self.on_reset:
                    observer(connection)

    async def forget(self, flows: Sequence[Flow]) -> None:
        assert not flows, "every modelled connection is established"

    async def tidy(self, *, now: bool = False) -> None:
        """The model has no firewall rules to remove."""


def _describe(order: orders.Order) -> str:
    reason = "outage" if order.target.outage else "planned"
    return f"{order.target.service}({reason}):{','.join(sorted(order.addresses))}"
