"""Local agents in directory mode, with the controls that faults need.

The harness writes manifests to each source directory. It reads the clients' view from the target
directory, which outlives the agent. Like a kubelet, it restarts an agent that exits.
"""

import asyncio
import json
import shutil
import signal
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from clusters.runtime.clock import Clock
from replicator.errors import CheckFailedError
from replicator.gossip.transport.certificate_authority import (
    Authority,
    issue,
    save_pair,
)
from replicator.lab.chaos.folders import Target, manifest, replace
from replicator.lab.chaos.ledger import SERVICES
from replicator.lab.chaos.pod_network import set_unreachable
from replicator.lab.chaos.run import View
from replicator.lab.chaos.script import Script
from replicator.lab.chaos.streams import Streams
from replicator.lab.chaos.traffic import Routes, routes_of
from replicator.lab.harness.processes import AGENT, Churn, World
from replicator.lab.harness.relay import one_way_ms
from replicator.reports.api.client import AgentClient
from replicator.reports.diagnosis.document import as_status
from replicator.reports.diagnosis.findings import findings_of

_TIMEOUT_SECONDS = 3.0
"""The timeout of a status request."""


class ChaosWorld(World):
    """The agents that :mod:`replicator.lab.chaos.faults` acts on."""

    def __init__(self, folder: Path, script: Script, clock: Clock) -> None:
        churn = Churn(SERVICES, 0, 0.0, 0, 0.0)
        regions = script.regions
        super().__init__(folder, regions, churn, one_way_ms, clock, AGENT)
        self.clock = clock
        self._isolated: set[str] = set()
        self._services: set[str] = set()
        self.clients = {
            region: AgentClient(client.address, patience=_TIMEOUT_SECONDS)
            for region, client in self.clients.items()
        }
        self._streams = Streams({region: client.address for region, client in self.clients.items()})
        self._targets = {region: Target(folder / region / "target") for region in regions}
        self._down: set[str] = set()
        self._lost: set[str] = set()

    def authority(self, now: datetime) -> Authority:
        """Create the CA, and keep it to issue further certificates."""
        self._authority = super().authority(now)
        return self._authority

    async def start(self, now: datetime) -> None:
        await super().start(now)
        self._streams.start()

    async def stop(self) -> dict[str, int]:
        self._streams.stop()
        return await super().stop()

    def save_log(self, region: str, path: Path) -> None:
        shutil.copy(self.home(region) / "agent.log", path)

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        """Use directories as the source and the target."""
        folders = {
            "source": {"kind": "directory", "path": "source", "export": "all"},
            "target": {"mode": "directory", "path": "target"},
        }
        return super().config(region, ports) | folders

    def set_pod_network(self, region: str, *, up: bool) -> None:
        """Connect or isolate a region's endpoints, in both directions."""
        self._isolated = self._isolated - {region} if up else self._isolated | {region}
        for here in self.regions:
            unreachable = self.regions if here in self._isolated else self._isolated
            set_unreachable(self.home(here), map(self.regions.index, unreachable))

    async def routes(self, region: str) -> Routes | None:
        """Read the target directory. Clients also use the local endpoints of every service."""
        remote = routes_of(self._targets[region].slices(), region)
        self._services.update(remote)
        return {name: frozenset({region, *remote.get(name, ())}) for name in self._services}

    async def look(self) -> Mapping[str, View]:
        await self._restart()
        statuses = await self.statuses()
        return {
            region: View(
                self._troubles(region, statuses.get(region)),
                self._targets[region].shown(),
                self._streams.take(region),
            )
            for region in self.regions
            if region not in self._lost
        }

    def _troubles(self, region: str, status: dict[str, Any] | None) -> tuple[str, ...]:
        if status is None:
            return (f"{region} does not respond",)
        findings = (
            finding for finding in findings_of(as_status(status)) if finding.about not in self._lost
        )
        findings = (finding for finding in findings if not finding.is_about_workload)
        here = f"{self._folder}/"  # deleted before the report is read
        return tuple(f"{region}: {finding.message.replace(here, '')}" for finding in findings)

    async def _restart(self) -> None:
        """Restart agents that exited unexpectedly."""
        for region, process in list(self._processes.items()):
            if process.returncode is not None and region not in self._down:
                await self._launch(region)

    def state(self, region: str, service: str, addresses: Sequence[str]) -> None:
        path = self.home(region) / "source" / f"{service}.yaml"
        replace(path, manifest(service, addresses))

    def pid(self, region: str) -> int:
        return self._processes[region].pid

    def signal(self, region: str, number: signal.Signals) -> None:
        """Signal a region's agent, unless it has already exited."""
        self._processes[region].send_signal(number)

    async def kill_agent(self, region: str) -> None:
        """Kill a region's agent and suspend automatic restarts."""
        self._down.add(region)
        self.signal(region, signal.SIGKILL)
        await self._processes[region].wait()

    async def restart_agent(self, region: str) -> None:
        """Restart a killed agent."""
        self._down.discard(region)
        await self._launch(region)

    def now(self) -> datetime:
        return datetime.fromtimestamp(self._clock.wall_ns() / 1e9, UTC)

    def certify(self, region: str, days: float) -> None:
        """Issue a new certificate and key, replacing each file atomically."""
        home = self.home(region)
        with tempfile.TemporaryDirectory(dir=self._folder) as folder:
            pair = issue(self._authority, region, self.hosts(region), self.now(), days)
            save_pair(pair, self._authority, Path(folder))
            for name in ("tls.key", "tls.crt"):
                (Path(folder) / name).replace(home / name)

    @asynccontextmanager
    async def twin(self, region: str) -> AsyncIterator[None]:
        """Run a duplicate of a region's agent, with its own state directory and ports."""
        home = self.home(region)
        document = json.loads((home / "agent.yaml").read_text(encoding="utf-8"))
        own = {name: f"127.0.0.1:{self._port()}" for name in ("listen", "operator")}
        replace(home / "twin.yaml", json.dumps({**document, **own, "state": "twin"}))
        process = self._run(region, "twin")
        try:
            yield
        finally:
            await process.stop()

    async def forget(self, region: str) -> None:
        """Run ``replicator forget`` for a region, as an operator would."""
        self._lost.add(region)
        agent = next(candidate for candidate in self.regions if candidate not in self._lost)
        command = (*AGENT[:-1], "forget", region, "--yes", "--agent", self.address(agent))
        asked = await asyncio.create_subprocess_exec(
            *(*command, "--operator", str(self.operator)),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        _, stderr = await asked.communicate()
        # With this code, the decision applies, but no other region is left to tell.
        if asked.returncode and b"(not_told)" not in stderr:
            raise CheckFailedError(
                f"{region} could not be forgotten: {stderr.decode(errors='replace')}"
            )
