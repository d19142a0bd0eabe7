"""Any number of whole agents in virtual time, each with a modelled API server.

The clusters are named ``c0``, ``c1`` and so on. Only those with clients probe and write slices.
The others cost little: unless they relay, they link only to the clusters with clients.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from random import Random
from typing import Any

import orjson

from clusters.model import Manifest, ServiceKey
from clusters.names import derived_name
from replicator.address import TcpAddress
from replicator.config import parse_config
from replicator.daemon.leader_takeover import Lifecycle
from replicator.daemon.surroundings import Surroundings
from replicator.failover.probing.result import Result
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import Listener
from replicator.gossip.transport.tls import LiveTls
from replicator.reports.api.server import OperatorServer
from testbed.virtual.agent_harness import AgentHarness, RunningAgent, _context_of
from testbed.virtual.memory_lease import MemoryLease
from testbed.virtual.object_store import ObjectStore
from testbed.world.agents import _Candidate, open_clusters
from testbed.world.api_server import ApiServer
from testbed.world.cluster import AGENT_NAMESPACE, NODES
from testbed.world.kubernetes import MAIN_PORT, NAMESPACE, KubeProxy, slice_of
from testbed.world.loop import LoopClock
from testbed.world.metered_loop import MeteredLoop
from testbed.world.pod import Pod

HOME = "c0"
"""The cluster whose agent's work is measured, and by default the only one with clients."""
_PORT = 8080
_STEP_SECONDS = 0.1
_TURN_SECONDS = 0.005


@dataclass(frozen=True)
class Layout:
    clusters: int
    clients: Collection[str] = (HOME,)
    relays: bool = False
    """Whether the clusters without clients also replicate from each other."""
    seed: int = 0


class Clusterset(AgentHarness):
    def __init__(self, folder: Path, layout: Layout, loop: MeteredLoop) -> None:
        super().__init__(folder, [f"c{number}" for number in range(layout.clusters)])
        self.layout, self.loop = layout, loop
        self.clock, self.rng = LoopClock(), Random(layout.seed)
        self.peers: dict[str, Collection[str]] = {
            name: self.names if layout.relays or name in layout.clients else layout.clients
            for name in self.names
        }
        self.round_trip: Callable[[str, str], float] = _round_trip
        self.dark: set[object] = set()
        """The clusters, and pairs of a cluster and its zone or node, that drop all packets."""
        self.unrouted: set[tuple[str, str]] = set()
        """Pairs of a cluster, and another whose pods it cannot reach."""
        self.unprobed: set[str] = set()
        """The clusters whose NetworkPolicies drop probes, but admit clients."""
        self.refusing: set[tuple[str, str, int]] = set()
        """The cluster, service and number of each port whose pods refuse probes."""
        self.pods: dict[tuple[str, str], list[Pod]] = defaultdict(list)
        self.stores = {name: self._new_store(name) for name in self.names}
        self._apis = {n: ApiServer(store, self.clock, self.rng) for n, store in self.stores.items()}
        self._proxies = {name: KubeProxy(self.stores[name]) for name in layout.clients}
        self._proxied: dict[str, str] = {}
        self.probes = Counter[str]()
        """The number of probes that each address has got."""
        self._leases, self._candidates = defaultdict(MemoryLease), {}
        self._pod_at, self._serials = {}, defaultdict(count)

    def _new_store(self, name: str) -> ObjectStore:
        store = ObjectStore(self.ports[name], lambda: self.clock.wall_ns() // 10**9)
        for namespace in ("kube-system", NAMESPACE, AGENT_NAMESPACE):
            store.put({"kind": "Namespace", "metadata": {"name": namespace}})
        return store

    # Agents

    def config(self, name: str) -> dict[str, Any]:
        config, has_clients = super().config(name), name in self.layout.clients
        return config | {
            "peers": [one for one in config["peers"] if one["cluster"] in self.peers[name]],
            "source": {"kind": "kubernetes"},
            "target": {"mode": "mcs", "fallback": True} if has_clients else {"mode": "none"},
            "probes": {"enabled": has_clients},
            "lease": {"enabled": True},
            **self.settings,
        }

    async def start(self, name: str) -> None:
        config = parse_config(orjson.dumps(self.config(name)), self.folder / name / "a.yaml", {})
        if name not in self.tls:
            self.tls[name] = LiveTls(config.tls, PeerIdentity("prod", name), lambda: self.now)
        candidate = _Candidate(self._leases[name], f"{name}-{next(self._seeds)}")
        running = self.running[name] = RunningAgent()
        self._candidates[name] = candidate
        running.lifecycle = Lifecycle(
            config,
            self.clock,
            Random(f"{self.layout.seed}/{candidate.pod}"),
            self.tls[name],
            candidate,
            self._label,
            candidate.ask,
            surroundings=Surroundings(
                open_clusters=partial(open_clusters, self._apis[name]),
                dial=partial(self._probe, name),
                serving=lambda *_: nullcontext(),
                cpu_seconds=lambda: 0.0,
            ),
        )
        listen, environ = partial(self.listener, name), {"POD_NAME": candidate.pod}
        work = running.lifecycle.run(listen, self.dialer(name), running.stop, environ)
        running.task = asyncio.create_task(work, context=_context_of(name))

    async def begin(self, names: Collection[str] = (), settle: float = 20) -> None:
        """Start these agents, by default all, out of step with each other."""
        for name in names or self.names:
            await self.start(name)
            await self.clock.sleep(self.rng.uniform(0, 4 / len(self.names)))
        await self.clock.sleep(settle)

    async def kill(self, name: str) -> None:
        self._candidates[name].killed = True
        await super().kill(name)

    def listener(self, name: str, *arguments: Any) -> Listener:
        """Keep a cluster that needs no remote state from fetching it through those with clients."""
        parts, clients = self.running[name].lifecycle.parts, self.layout.clients
        if parts and not self.layout.relays and name not in clients:
            replica = parts.agent.replica
            heed = replica._advertised
            replica._advertised = lambda session, advert, now: (
                heed(session, advert, now) if advert.origin in clients else []
            )
        return super().listener(name, *arguments)

    async def operate[T](self, client: Callable[[str], T], at: str = HOME) -> T:
        """Call a blocking client, such as the CLI, with the address of an agent's operator API.

        The API needs sockets, so it runs on a real event loop that takes turns with this one.
        """

        async def serve() -> T:
            server = OperatorServer(self[at].views, TcpAddress("127.0.0.1", 0))
            await server.start()
            try:
                return await asyncio.to_thread(client, str(server.address))
            finally:
                await server.stop()

        with closing(asyncio.SelectorEventLoop()) as real, ThreadPoolExecutor(1) as thread:
            serving = real.create_task(serve())
            while not serving.done():
                thread.submit(real.run_until_complete, asyncio.sleep(_TURN_SECONDS)).result()
                await self.clock.sleep(_TURN_SECONDS)
            return serving.result()

    # The network

    def reaches(self, source: str, address: str) -> bool:
        """Whether a client in ``source`` can connect to an address."""
        pod = self._pod_at.get(address)
        if pod is None or (source, pod.cluster) in self.unrouted:
            return False
        return self.dark.isdisjoint((pod.cluster, (pod.cluster, pod.zone), (pod.cluster, pod.node)))

    async def _probe(
        self, source: str, address: str, port: int, seconds: float
    ) -> tuple[Result, float]:
        self.probes[address] += 1
        pod = self._pod_at[address]
        cluster = pod.cluster
        answers = self.reaches(source, address) and cluster not in self.unprobed
        delay = self.round_trip(source, cluster) if answers else inf
        await self.clock.sleep(min(delay, seconds))
        if delay >= seconds:
            return Result.TIMEOUT, seconds
        refuses = (cluster, pod.service, port) in self.refusing
        return Result.REFUSED if refuses else Result.ACCEPTED, delay

    def darken(self, cluster: str) -> None:
        """Cut a cluster's pods and its agent off from all others."""
        self.dark.add(cluster)
        for other in self.names:
            self.network.cut(cluster, other)

    def restore(self, cluster: str) -> None:
        self.dark.discard(cluster)
        for other in self.names:
            self.network.heal(cluster, other)

    # Workloads

    def deploy(
        self, service: str, pods: Mapping[str, int], annotations: Mapping[str, str] | None = None
    ) -> None:
        """Create a global Service wherever it has pods or clients, with that many pods."""
        for cluster in dict.fromkeys([*pods, *self.layout.clients]):
            self.declare(cluster, service, {"global": "true", **(annotations or {})})
            self.scale(cluster, service, pods.get(cluster, 0))

    def export_service(self, service: str, pods: Mapping[str, int]) -> None:
        """Create a Service and its ServiceExport wherever it has pods. Clients use the import."""
        self._proxied[service] = derived_name(ServiceKey(NAMESPACE, service))
        for cluster, replicas in pods.items():
            metadata = {"namespace": NAMESPACE, "name": service}
            self.declare(cluster, service, {})
            self.stores[cluster].put({"kind": "ServiceExport", "metadata": metadata})
            self.scale(cluster, service, replicas)

    def declare(
        self, cluster: str, service: str, annotations: Mapping[str, str], port: int = 80
    ) -> None:
        """Apply a Service. The annotations are given without their prefix."""
        metadata = {
            "namespace": NAMESPACE,
            "name": service,
            "annotations": {f"replicator.dev/{key}": value for key, value in annotations.items()},
        }
        ports = [{"name": MAIN_PORT, "port": port, "targetPort": _PORT}]
        spec: Manifest = {"selector": {"app": service}, "ports": ports}
        self.stores[cluster].put({"kind": "Service", "metadata": metadata, "spec": spec})

    def scale(self, cluster: str, service: str, replicas: int) -> None:
        pods, store = self.pods[cluster, service], self.stores[cluster]
        del pods[replicas:]
        pods += [self._new_pod(cluster, service) for _ in range(replicas - len(pods))]
        store.put(slice_of(store.get("Service", NAMESPACE, service), pods, _PORT))

    def replace_pod(self, cluster: str, service: str) -> None:
        """Replace the oldest pod in one change. Its address keeps answering."""
        pods = self.pods[cluster, service]
        del pods[0]
        self.scale(cluster, service, len(pods) + 1)

    def _new_pod(self, cluster: str, service: str) -> Pod:
        serial = next(self._serials[cluster])
        address = f"10.{self.names.index(cluster)}.{serial // 250}.{1 + serial % 250}"
        # Consecutive pods run in different zones.
        node = sorted(NODES, key=lambda name: name[::-1])[serial % len(NODES)]
        name, addresses = f"{service}-{serial}", {"IPv4": address}
        pod = Pod(cluster, service, name, node, addresses, _PORT, {_PORT}, "ready")
        self._pod_at[address] = pod
        return pod

    def churn(self, per_second: float) -> asyncio.Task[None]:
        """Replace random pods outside dark clusters at this total rate, until cancelled."""

        async def replace_pods() -> None:
            places, began = [place for place, pods in self.pods.items() if pods], self.clock.now
            for number in count(1):
                if (wait := began + number / per_second - self.clock.now) > 0:
                    await self.clock.sleep(wait)
                self.replace_pod(*self.rng.choice([p for p in places if p[0] not in self.dark]))

        self.tasks.append(asyncio.create_task(replace_pods()))
        return self.tasks[-1]

    # What clients see

    def used(self, service: str, at: str = HOME) -> set[str]:
        """Return the addresses to which kube-proxy sends new connections."""
        backends = self._proxies[at].backends(self._proxied.get(service, service), "IPv4")
        return {address for address, _ in backends}

    def goes_to(self, service: str, at: str = HOME) -> set[str]:
        return {self._pod_at[address].cluster for address in self.used(service, at)}

    def works(self, service: str, at: str = HOME) -> bool:
        """Whether every new connection succeeds."""
        used = self.used(service, at)
        return bool(used) and all(self.reaches(at, address) for address in used)

    async def failover_seconds(self, services: Iterable[str], limit: float = 60) -> float:
        """Return the time until all new connections work again; infinite beyond ``limit``."""
        began, failing = self.clock.now, [one for one in services if not self.works(one)]
        assert failing, "the fault has no effect"
        while not all(map(self.works, failing)):
            if self.clock.now - began >= limit:
                return inf
            await self.clock.sleep(_STEP_SECONDS)
        return self.clock.now - began


def _round_trip(source: str, cluster: str) -> float:
    """Return 20 to 290 ms between two clusters, growing with the difference of their numbers."""
    steps = abs(int(source[1:]) - int(cluster[1:]))
    return min(0.01 * (steps + 1), 0.29) if steps else 0.001


def play[T](story: Callable[[Clusterset], Awaitable[T]], folder: Path, layout: Layout) -> T:
    """Run a story on a new clusterset, whose agents have not started yet."""
    loop = MeteredLoop(HOME)

    async def run() -> T:
        async with Clusterset(folder, layout, loop) as clusterset:
            return await story(clusterset)

    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        return runner.run(run())
