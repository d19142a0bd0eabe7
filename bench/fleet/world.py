"""Whole agents on modelled clusters, observed only through their slices, probes and status."""

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from pathlib import Path
from random import Random
from typing import Any, NoReturn

import structlog

from bench.usage import Usage
from replicator.failover.probing.result import Result
from testbed.virtual.virtual_loop import PROCESS
from testbed.world.agents import Agents
from testbed.world.kubernetes import is_written_by_kubernetes
from testbed.world.loop import LoopClock
from testbed.world.schedule import Schedule

from .cluster import Cluster, Pod, Service
from .layout import Fleet
from .meters import CLIENTS

BACKGROUND_LOSS = 0.001
_LOG_LINES = 20
_LOCAL_ROUND_TRIP, _REMOTE_ROUND_TRIP = 0.001, 0.02


class _Agents(Agents):
    """Only the clients' agent imports, which saves most of the other agents' CPU time."""

    def config(self, name: str) -> dict[str, Any]:
        config = super().config(name)
        config["peers"] = [one for one in config["peers"] if one["cluster"] in self._world.clusters]
        config["probes"] = {"enabled": name == CLIENTS and self._world.probing}
        if name != CLIENTS:
            config["target"] = {"mode": "mcs", "namespaces": {"include": ["none"]}}
        return config


class _IdleNode:
    """The clients' node. The fleet has no model of open connections."""

    def clients(self) -> tuple[str, ...]:
        return ()

    def is_local(self, _address: str) -> bool:
        return False

    async def flows(self, _select: object) -> list[object]:
        return []


class World:
    """The clusters, the network between them, and their agents."""

    def __init__(self, fleet: Fleet, seed: int, folder: Path, *, probing: bool = True) -> None:
        self.fleet, self.probing = fleet, probing
        self.clock, self.rng, self._losses = LoopClock(), Random(seed), Random(f"{seed}/loss")
        self.schedule, self.network = Schedule({}, seed=seed, fallback=True), self
        self.clusters = {
            name: Cluster(number, fleet, self.clock, Random(f"{seed}/{name}"))
            for number, name in enumerate((CLIENTS, *fleet.remotes), 1)
        }
        self.west = self.clusters["west"]
        self.nodes = {CLIENTS: _IdleNode()}
        self.agents = _Agents(folder, self)
        self.used = Usage(lambda: self.clock.now)
        self.clusters[CLIENTS].store.watchers.append(self._stored)
        self.dark: set[int | Service | Pod] = set()
        """The nodes, services and pods of west that drop all packets."""
        self.loss = 0.0
        """The share of the handshakes with west that lose a packet."""
        self.probes = Counter[str]()
        """By address. Every pod has one port."""
        self.log = deque[str](maxlen=_LOG_LINES)
        self.errors: list[str] = []

    def _stored(self, event: str, manifest: Mapping[str, Any]) -> None:
        if manifest["kind"] == "EndpointSlice" and not is_written_by_kubernetes(manifest):
            self.used.note(event, manifest)

    def is_dark(self, pod: Pod) -> bool:
        """Whether a pod of west drops all packets."""
        return pod.node in self.dark or pod in self.dark or pod.service in self.dark

    async def probe(self, _: str, address: str, __: int, seconds: float) -> tuple[Result, float]:
        """Answer the agent's dialer."""
        self.probes[address] += 1
        pods = (cluster.pods.get(address) for cluster in self.clusters.values())
        pod, in_west = next(filter(None, pods), None), address in self.west.pods
        delay = _LOCAL_ROUND_TRIP if address in self.clusters[CLIENTS].pods else _REMOTE_ROUND_TRIP
        while in_west and delay < seconds and self._losses.random() < self.loss:
            delay += 1.0  # The kernel sends its SYN again.
        dropped = not pod or pod.service.shape.blind or (in_west and self.is_dark(pod))
        if dropped or delay >= seconds:
            result, delay = Result.TIMEOUT, seconds
        else:
            result = Result.ACCEPTED if pod.listens and pod.state == "ready" else Result.REFUSED
        await self.clock.sleep(delay)
        return result, delay

    def logged(self, _: object, level: str, event: dict[str, Any]) -> NoReturn:
        """Keep a line of an agent's log; a processor for structlog."""
        self.log.append(f"{self.clock.now:.2f} {PROCESS.get()} {level} {event}")
        if level == "exception" or event.get("exc_info"):
            self.errors.append(self.log[-1])
        raise structlog.DropEvent

    def failing_on_standby(self) -> list[Mapping[str, Any]]:
        """Return the rows of ``status`` about the standby services that fail in west."""
        paths = self.agents[CLIENTS].views.status()["routing"]["paths"]
        (west,) = (path for path in paths if path["cluster"] == "west")
        return [row for row in west["failing_services"] if not row["in_use"]]

    def working(self) -> list[Pod]:
        """Return the pods of west that should get traffic."""
        ready = (pod for pod in self.west.pods.values() if pod.state == "ready" and pod.listens)
        return [pod for pod in ready if pod.service.shape.in_use and not self.is_dark(pod)]

    def kill_nodes(self, nodes: Iterable[int], *, with_agent: bool = False) -> None:
        """Make exactly these nodes of west dark. Their pods stay Ready."""
        self.dark = set(nodes)
        self.west.schedulable = [node for node in self.west.nodes if node not in self.dark]
        self.west.frozen = with_agent
        for other in sorted(self.clusters.keys() - {"west"}):
            (self.agents.network.cut if with_agent else self.agents.network.heal)(other, "west")

    def repair(self) -> None:
        """End every fault."""
        self.kill_nodes(())
        self.loss = BACKGROUND_LOSS
