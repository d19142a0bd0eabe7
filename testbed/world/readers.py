"""Programs that only read from a leader: commands, discovery clients and xDS clients."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from inspect import isawaitable
from typing import TYPE_CHECKING

import orjson
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from clusters.runtime.clock import race
from replicator.daemon.build import Parts
from replicator.dataplane.xds.cache import WILDCARD, ResourceCache
from replicator.dataplane.xds.resources import EDS
from replicator.errors import NotFoundError, UnreachableError
from replicator.reports.api.discovery import DiscoveryServer, prometheus
from replicator.reports.api.queries import QUERIES, Queries
from replicator.reports.api.views import Selection
from testbed.world.kubernetes import MAIN_PORT, NAMESPACE, Backend

if TYPE_CHECKING:
    from testbed.world.world import World

_RECONNECT_SECONDS = 0.5
_LABEL = "__meta_replicator_"


async def ask(leader: Parts, query: str, service: str, cluster: str) -> None:
    """Send one query of the operator API, and read the whole answer."""
    values = {"namespace": NAMESPACE, "service": service, "cluster": cluster}
    needed = [one.name for one in QUERIES[query].parameters if one.needed]
    with suppress(NotFoundError, UnreachableError):
        answer = Queries(leader.views).answer(query, [(n, values.get(n, "1")) for n in needed])
        if isinstance(answer, Iterator):
            list(answer)
        elif isawaitable(answer):
            await answer


class Reader:
    """A client that keeps the last endpoints that it has received."""

    name: str
    period = 0.0
    """The seconds between its requests; 0 if the leader pushes each change."""

    def __init__(self, world: World, cluster: str, services: Sequence[str]) -> None:
        self._world, self.cluster, self.services = world, cluster, services
        self.backends: dict[str, set[Backend]] = {}
        self.reserves: dict[str, set[Backend]] = {}
        """What an xDS client uses by itself if the backends fail."""
        self.on_change: list[Callable[[str, set[Backend], set[Backend]], None]] = []
        """Each is called with a service, and its former and its new backends."""

    async def run(self) -> None:
        """Follow the cluster's leaders until cancelled."""
        while True:
            if leader := self._leader():
                await self._follow(leader)
            await self._world.clock.sleep(self.period or _RECONNECT_SECONDS)

    async def _follow(self, leader: Parts) -> None:
        raise NotImplementedError

    def _leader(self) -> Parts | None:
        agents = self._world.agents
        return agents[self.cluster] if agents.leads(self.cluster) else None

    def _receive(self, service: str, backends: set[Backend]) -> None:
        before, self.backends[service] = self.backends.get(service, backends), backends
        for observer in self.on_change if before != backends else ():
            observer(service, before, backends)


class Prometheus(Reader):
    """Polls HTTP discovery, and keeps the ready targets."""

    name = "prometheus"

    async def _follow(self, leader: Parts) -> None:
        with suppress(UnreachableError):
            for service in self.services:
                groups = prometheus(leader.views.state.routed(Selection(NAMESPACE, service)))
                wanted = {f"{_LABEL}ready": "true", f"{_LABEL}port_name": MAIN_PORT}.items()
                targets = (one["targets"][0] for one in groups if wanted <= one["labels"].items())
                pairs = (target.rsplit(":", 1) for target in targets)
                self._receive(service, {(host.strip("[]"), int(port)) for host, port in pairs})


class RestEnvoy(Reader):
    """Polls REST EDS, and keeps the healthy hosts of all priorities."""

    name = "rest"
    transport = None
    """That of a request, which has no connection here."""

    async def read(self) -> bytes:
        """Return the body of a request, as aiohttp would."""
        names = [f"{NAMESPACE}/{service}/{MAIN_PORT}" for service in self.services]
        return orjson.dumps({"resource_names": names})

    async def _follow(self, leader: Parts) -> None:
        with suppress(UnreachableError):
            response = await DiscoveryServer(leader.views, None, self.cluster)._envoy(self)
            for resource in orjson.loads(response.body)["resources"]:
                sockets = (
                    row["endpoint"]["address"]["socket_address"]
                    for locality in resource["endpoints"]
                    for row in locality["lb_endpoints"]
                    if row["health_status"] == "HEALTHY"
                )
                service = resource["cluster_name"].split("/")[1]
                self._receive(service, {(one["address"], one["port_value"]) for one in sockets})


class XdsClient(Reader):
    """Subscribes to endpoints at the xDS server's cache, without gRPC in between."""

    name = "xds"
    wants_clusters = False
    cache: ResourceCache | None = None

    async def _follow(self, leader: Parts) -> None:
        router, changed = leader.local.imports.router, asyncio.Event()
        self.cache = cache = ResourceCache(router, router.defects)
        names = {f"{service}.{NAMESPACE}:{MAIN_PORT}": service for service in self.services}
        for name in (*names, WILDCARD):
            cache.watch(name, lambda _: changed.set())
        while self._leader() is leader:
            changed.clear()
            if cache.current.is_set():
                for name, service in names.items():
                    self._assign(service, cache.get(EDS, name))
                if self.wants_clusters:
                    await cache.all_clusters()
            await race(changed.wait(), self._world.clock.sleep(_RECONNECT_SECONDS))
        self.cache = None

    def _assign(self, service: str, body: bytes) -> None:
        backends, self.reserves[service] = set(), set()
        for locality in ClusterLoadAssignment.FromString(body).endpoints:
            sockets = (row.endpoint.address.socket_address for row in locality.lb_endpoints)
            kept = self.reserves[service] if locality.priority else backends
            kept.update((one.address, one.port_value) for one in sockets)
        self._receive(service, backends)
