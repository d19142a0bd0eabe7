"""The demo's pod network: maps pod addresses to loopback ports, and adds latency and partitions.

Pods have documentation addresses, because agents never import loopback ones. Those addresses are
only looked up here and never dialed.
"""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from clusters.runtime.clock import Clock
from replicator.failover.probing.dialer import dial_tcp
from replicator.failover.probing.reachability import Result
from replicator.lab.chaos.folders import replace
from replicator.lab.harness.relay import one_way_ms

LOOPBACK = "127.0.0.1"
FILE = "network.json"


@dataclass(slots=True)
class Pod:
    """One replica of a service."""

    service: str
    region: str
    zone: str
    address: str
    port: int | None = None
    """The loopback port of its HTTP server; None while it is stopped."""
    ready: bool = True

    def is_in(self, places: list[str]) -> bool:
        """Whether ``places`` names the pod's region or zone."""
        return self.region in places or self.zone in places


@dataclass(slots=True)
class Network:
    """The state that the demo's clients and the agents' probes share through a file."""

    wan: bool
    pods: dict[str, Pod] = field(default_factory=dict)
    """By address."""
    cut: list[str] = field(default_factory=list)
    """The regions and zones that are cut off from other regions."""

    def one_way_ms(self, here: str, there: str) -> float:
        return one_way_ms(here, there) if self.wan else 0.0

    def round_trip(self, here: str, pod: Pod) -> float | None:
        """Return the seconds from a region to a pod and back, or None if packets are dropped."""
        if pod.region != here and (here in self.cut or pod.is_in(self.cut)):
            return None
        return 2 * self.one_way_ms(here, pod.region) / 1e3

    def save(self, path: Path) -> None:
        replace(path, json.dumps(asdict(self)))

    @classmethod
    def load(cls, path: Path) -> Network:
        saved = json.loads(path.read_bytes())
        pods = {address: Pod(**pod) for address, pod in saved["pods"].items()}
        return cls(saved["wan"], pods, saved["cut"])


@dataclass(frozen=True, slots=True)
class ProbeDialer:
    """Carries the probes of one region's agent over the network that is saved at ``path``."""

    path: Path
    region: str
    clock: Clock

    async def dial(self, address: str, _port: int, seconds: float) -> tuple[Result, float]:
        """Implement :data:`~replicator.failover.probing.dialer.Dial`."""
        network = Network.load(self.path)
        pod = network.pods.get(address)
        if pod is None:
            return Result.NO_ROUTE, 0.0
        delay = network.round_trip(self.region, pod)
        if delay is None:
            await self.clock.sleep(seconds)
            return Result.TIMEOUT, seconds
        result = Result.REFUSED
        rtt = 0.0
        if pod.port is not None:
            result, rtt = await dial_tcp(LOOPBACK, pod.port, seconds)
        await self.clock.sleep(delay)
        return result, delay + rtt
