"""Agents with directory sources. A change renames a manifest; the watch API reports it."""

import contextlib
import json
import re
import time
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import aiohttp

from bench.members import cpu_seconds
from bench.network import Namespaces
from clusters.runtime.clock import Clock
from replicator.address import UnixAddress
from replicator.lab.harness.processes import AGENT, Churn, World
from replicator.lab.harness.relay import REGIONS, one_way_ms
from replicator.reports.api.client import AgentClient

_ENDPOINTS = 3
_PORT = 8443
_READY_SECONDS = 90.0
_MARK = re.compile(rb'"10\.9\.(\d+)\.(\d+)"')
_FOREVER = aiohttp.ClientTimeout(total=None)


def _manifest(service: str, first: str) -> str:
    """Return a Service's EndpointSlice with ``first`` as its first address."""
    addresses = [first, *(f"10.8.0.{k}" for k in range(1, _ENDPOINTS))]
    return json.dumps(
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "name": service,
                "namespace": "shop",
                "labels": {"kubernetes.io/service-name": service},
            },
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
            "endpoints": [{"addresses": [one], "conditions": {"ready": True}} for one in addresses],
        }
    )


class Agents(World):
    """One agent per region. Operator APIs use Unix sockets, which work across namespaces."""

    name = "replicator"
    peer_ports = frozenset({_PORT})
    services = 5
    """The number of Services in each region."""

    def __init__(
        self,
        folder: Path,
        network: Namespaces | None,
        clock: Clock,
        regions: Sequence[str] = REGIONS,
        delay: Callable[[str, str], float] = one_way_ms,
        sources: Path | None = None,
    ) -> None:
        """The manifests go under ``sources``, or beside the journals if it is None."""
        churn = Churn(self.services, _ENDPOINTS, 0.0, 1, 0.0)
        super().__init__(folder, regions, churn, delay, clock, AGENT)
        self.keys: int | None = self.services * len(regions)
        self._network = network
        self._at = {} if network is None else {r: network.address(r) for r in regions}
        self.sockets = {region: str(folder / region / "operator.sock") for region in regions}
        self.clients = {r: AgentClient(UnixAddress(path)) for r, path in self.sockets.items()}
        self._sources = {region: (sources or folder) / region / "source" for region in regions}
        for region in regions:
            self._sources[region].mkdir(parents=True)
            for k in range(self.services):
                self.write(region, k, "10.8.1.1")

    def hosts(self, region: str) -> list[str]:
        """Return the addresses of a region's agent."""
        return [self._at[region]] if self._at else super().hosts(region)

    def program(self, region: str) -> Sequence[str]:
        """Return the command that runs the agent in its region."""
        usual = super().program(region)
        return usual if self._network is None else self._network.inside(region, usual)

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        """Return the demo's config with this benchmark's source and addresses."""
        document = super().config(region, ports) | {
            "operator": f"unix:{self.sockets[region]}",
            "source": {"kind": "directory", "path": str(self._sources[region]), "export": "all"},
            "probes": {"enabled": False},  # The endpoints' addresses are invented.
        }
        if self._at:
            document["listen"] = f"{self._at[region]}:{_PORT}"
            for peer in document["peers"]:
                peer["url"] = f"https://{self._at[peer['cluster']]}:{_PORT}"
        return document

    def write(self, region: str, service: int, address: str) -> float:
        """Write a Service's manifest. Return the time of its rename."""
        text = _manifest(f"{region}-{service}", address)
        path = self._sources[region] / f"{service}.json"
        fresh = path.with_suffix(".new")
        fresh.write_text(text, encoding="utf-8")
        began = time.monotonic()
        fresh.rename(path)
        return began

    async def change(self, region: str, number: int) -> float:
        """Replace an endpoint of the next Service. Return the time of the manifest's rename."""
        service = number // len(self.regions) % self.services
        return self.write(region, service, f"10.9.{number >> 8}.{number & 255}")

    async def follow(self, region: str, see: Callable[[int], None]) -> None:
        """Call ``see`` with the number of each change that a region's watch reports."""
        connector = aiohttp.UnixConnector(self.sockets[region])
        async with (
            aiohttp.ClientSession(connector=connector, timeout=_FOREVER) as session,
            session.get("http://localhost/v1/watch") as answer,
        ):
            answer.raise_for_status()
            # A change takes six lines here but one in etcd's watch, so do not read line by line.
            unfinished = b""
            async for data in answer.content.iter_any():
                lines, _, unfinished = (unfinished + data).rpartition(b"\n")
                for high, low in _MARK.findall(lines):
                    see(int(high) * 256 + int(low))

    def cpu_seconds(self) -> float:
        """CPU time of all agents."""
        return sum(cpu_seconds(process.pid) for process in self._processes.values())


@contextlib.asynccontextmanager
async def running(agents: Agents, clock: Clock) -> AsyncIterator[Agents]:
    """Start ``agents``, wait until they are in sync, and stop them on exit."""
    try:
        await agents.start(datetime.now(UTC))
        await agents.wait_ready(clock.monotonic() + _READY_SECONDS, lambda _: None)
        yield agents
    finally:
        await agents.stop()
