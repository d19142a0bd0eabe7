"""Has all nodes connect to one remote endpoint per round, to find those that lack a route.

The results are only reported. They never reach routing.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from clusters.model import ServiceKey
from clusters.runtime.clock import Clock, give_way
from clusters.runtime.problem import Problem
from replicator.dataplane.connections import node_paths
from replicator.dataplane.connections.census import Nodes
from replicator.dataplane.connections.dispatcher import Dispatcher
from replicator.dataplane.connections.node_paths import SAMPLE_SIZE, NodeViews, Path, Sampled
from replicator.failover.probing.ports import probed_numbers
from replicator.failover.probing.prober import Scope
from replicator.failover.routing.model import DataPath
from replicator.failover.routing.source import ProbeTargets

_ROUND_SECONDS = 12.0
"""Each node makes at most five connects a minute, however many clusters there are."""
_DELIVERY_SECONDS = 2.0
"""Allows the ConfigMap to be written and to reach the node agents."""
_EXTRA_ROUNDS = 10
"""A path with a suspect node keeps its turn for at most so many further rounds."""
_BATCH = 32
_SERVICES = 256
"""A search for new endpoints reads at most ``_SERVICES`` services."""
_PER_SERVICE = 16
_FAMILIES = "IPv4", "IPv6"


class Probes(NamedTuple):
    """The scope and the results of the agent's own probes."""

    targets: ProbeTargets
    scope: Callable[[], Scope]
    paths: Callable[[], Mapping[str, DataPath]]

    def permits(self, cluster: str) -> bool:
        """Whether the settings allow probes of a cluster."""
        return not self.scope().why_not(cluster)


class Survey:
    """The leader's knowledge of which nodes reach which clusters."""

    def __init__(self, probes: Probes, dispatcher: Dispatcher, nodes: Nodes, clock: Clock) -> None:
        self._probes = probes
        self._dispatcher = dispatcher
        self._nodes = nodes
        self._clock = clock
        self._views: dict[Path, NodeViews] = {}
        self._starts: dict[Path, int] = {}
        """Where the next search for endpoints starts, for every path that may be probed."""
        self._turns: deque[Path] = deque()
        self._extra_rounds = 0

    def problems(self) -> Iterator[Problem]:
        """Report the nodes that cannot reach a cluster which other nodes reach."""
        return node_paths.problems(self._views)

    async def run(self) -> None:
        """Run until cancelled."""
        due = self._clock.monotonic() + _DELIVERY_SECONDS
        while True:
            await self._clock.sleep(max(due - self._clock.monotonic(), _DELIVERY_SECONDS))
            due = self._clock.monotonic() + _ROUND_SECONDS
            await self.step()

    async def step(self) -> None:
        """Make one round, if there are nodes to compare and an endpoint to connect to."""
        if self._dispatcher.nodes <= 1:
            self._views.clear()
        path = await self._next_path() if self._dispatcher.nodes > 1 else None
        listed = {sampled.socket for views in self._views.values() for sampled in views.sample}
        if self._dispatcher.permit(listed):
            await self._clock.sleep(_DELIVERY_SECONDS)
        if path is None:
            return
        views = self._views[path]
        endpoint = views.take()
        if self._probes.permits(path.cluster) and self._is_probeable(path, endpoint):
            results = await self._nodes.connect(
                self._dispatcher.token,
                endpoint.socket,
                full_handshake=self._probes.scope().full_handshake,
            )
            lossy = self._found(path).loss.affects(endpoint.service)
            views.record(endpoint.socket, results, self._clock.wall_ns(), lossy=lossy)
        if views.has_suspects and self._extra_rounds < _EXTRA_ROUNDS:
            self._turns.appendleft(path)
            self._extra_rounds += 1
        else:
            self._extra_rounds = 0

    async def _next_path(self) -> Path | None:
        """Return the next path that has an endpoint, and forget those that have none."""
        clusters = sorted(filter(self._probes.permits, self._probes.targets.remote_clusters()))
        paths = [Path(cluster, family) for cluster in clusters for family in _FAMILIES]
        self._views = {path: self._views[path] for path in paths if path in self._views}
        self._starts = {path: self._starts.get(path, 0) for path in paths}
        for _ in range(len(self._turns) + len(paths)):
            self._turns = self._turns or deque(paths)
            if (path := self._turns.popleft()) not in self._starts:
                continue
            views = self._views.get(path) or NodeViews()
            if views.exhausted or not all(
                self._is_probeable(path, sampled) for sampled in views.sample
            ):
                views.resample(await self._sample(path, views))
            if views.sample:
                self._views[path] = views
                return path
            self._views.pop(path, None)
        return None

    async def _sample(self, path: Path, views: NodeViews) -> list[Sampled]:
        """Keep the endpoints that work, and add those that differ most from them."""
        sample = [sampled for sampled in views.working if self._is_probeable(path, sampled)]
        if len(sample) == SAMPLE_SIZE or (sample and views.has_suspects):
            return sample
        candidates = await self._candidates(path)
        verdicts = self._found(path).verdicts
        zones = {scope.zone for scope in verdicts if scope.kind == "zone"}
        nodes = {scope.node for scope in verdicts if scope.kind == "node"}
        parts = {(scope.service, scope.address) for scope in verdicts}

        def drawbacks(candidate: Sampled) -> tuple[bool, ...]:
            fails = {(candidate.service, ""), (candidate.service, candidate.socket[0])} & parts
            return (
                bool(fails) or candidate.zone in zones or candidate.node in nodes,
                any(candidate.service == other.service for other in sample),
                any(candidate.zone == other.zone for other in sample),
                any(candidate.node == other.node for other in sample),
                any(candidate.socket[0] == other.socket[0] for other in sample),
            )

        while len(sample) < SAMPLE_SIZE:
            taken = {sampled.socket for sampled in sample}
            if not (
                candidates := [
                    candidate for candidate in candidates if candidate.socket not in taken
                ]
            ):
                break
            sample.append(min(candidates, key=drawbacks))
        return sample

    async def _candidates(self, path: Path) -> list[Sampled]:
        """Return endpoints of several services, in another order at each search."""
        start = self._starts[path]
        keys = deque(sorted(self._probes.targets.services_of(path.cluster)))
        keys.rotate(-start)
        candidates: list[Sampled] = []
        for number, key in enumerate(islice(keys, _SERVICES), 1):
            endpoints = deque(self._endpoints(path, key))
            endpoints.rotate(-start)
            candidates += islice(endpoints, _PER_SERVICE)
            if number % _BATCH == 0:
                await give_way()
                if candidates:
                    break
        self._starts[path] += 1 if candidates else _SERVICES
        return candidates

    def _endpoints(self, path: Path, key: ServiceKey) -> Iterator[Sampled]:
        for endpoint in self._probes.targets.probeable(path.cluster, key):
            if endpoint.ready and endpoint.family == path.family:
                for port in probed_numbers(endpoint.ports):
                    yield Sampled((endpoint.address, port), key, endpoint.zone, endpoint.node)

    def _is_probeable(self, path: Path, endpoint: Sampled) -> bool:
        return endpoint in self._endpoints(path, endpoint.service)

    def _found(self, path: Path) -> DataPath:
        return self._probes.paths().get(path.cluster) or DataPath()
