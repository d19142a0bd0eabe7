"""Runs one agent process per region, each in its own directory.

The harness generates certificates and configuration files, starts the agents as an operator would,
and stops them by PID.
"""

import asyncio
import contextlib
import json
import os
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from clusters.runtime.clock import Clock
from replicator.address import TcpAddress
from replicator.errors import CheckFailedError, ReplicatorError
from replicator.gossip.transport.certificate_authority import (
    Authority,
    create_ca,
    issue,
    issue_operator,
    save_operator,
    save_pair,
)
from replicator.lab.harness import summary
from replicator.lab.harness.child_process import ChildProcess, last_lines
from replicator.lab.harness.relay import RelayMesh
from replicator.lab.harness.summary import Reading
from replicator.reports.api.client import AgentClient

AGENT = (sys.executable, "-m", "replicator", "agent")
_CLUSTERSET = "demo"
_HOST = "127.0.0.1"
_POLL_SECONDS = 0.2
_TIMEOUT_SECONDS = 20.0
_LOG_LINES = 12


@dataclass(frozen=True, slots=True)
class Churn:
    """The workload of each region's simulated cluster."""

    services: int
    endpoints: int
    changes_per_second: float
    seed: int
    seconds: float
    """The duration of the churn; 0 is unlimited."""


class AgentFailedError(CheckFailedError):
    """An agent failed. ``log`` holds the last lines of the relevant logs."""

    def __init__(self, message: str, log: Sequence[str]) -> None:
        super().__init__(message)
        self.log = tuple(log)


def hold_port() -> socket.socket:
    """Reserve a loopback port for an agent.

    On Linux, a bound socket that is not listening reserves its port but still lets a server with
    ``SO_REUSEADDR`` listen on it. On other systems the port is only known to be free now.
    """
    held = socket.socket()
    if sys.platform == "linux":
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind((_HOST, 0))
    return held


class World:
    """The agents and relays of all regions. Always call :meth:`stop` after :meth:`start`."""

    def __init__(
        self,
        folder: Path,
        regions: Sequence[str],
        churn: Churn,
        one_way_ms: Callable[[str, str], float],
        clock: Clock,
        program: Sequence[str],
    ) -> None:
        """All files go under ``folder``. ``program --config FILE`` must run an agent."""
        self.regions = tuple(regions)
        self._folder = folder
        self._churn = churn
        self._clock = clock
        self._program = tuple(program)
        self._held: list[socket.socket] = []
        self._listen = {region: self._port() for region in regions}
        self._operator = {region: TcpAddress(_HOST, self._port()) for region in regions}
        targets = {region: (_HOST, port) for region, port in self._listen.items()}
        self.relays = RelayMesh(targets, one_way_ms, clock)
        self._processes: dict[str, ChildProcess] = {}
        self.clients = {
            region: AgentClient(address, patience=_TIMEOUT_SECONDS)
            for region, address in self._operator.items()
        }

    def _port(self) -> int:
        held = hold_port()
        self._held.append(held)
        return int(held.getsockname()[1])

    def home(self, region: str) -> Path:
        """Return the directory of a region's agent."""
        return self._folder / region

    @property
    def operator(self) -> Path:
        """The directory of the operator certificate, which is valid in all regions."""
        return self._folder / "operator"

    def address(self, region: str) -> str:
        """Return the address of an agent's API and status page, as used by ``--agent``."""
        return str(self._operator[region])

    async def start(self, now: datetime) -> None:
        """Write certificates and configuration files, then start the relays and agents."""
        ports = await self.relays.start()
        authority = self.authority(now)
        for region in self.regions:
            home = self.home(region)
            save_pair(issue(authority, region, self.hosts(region), now), authority, home)
            document = json.dumps(self.config(region, ports), indent=1)
            (home / "agent.yaml").write_text(document, encoding="utf-8")
        if sys.platform != "linux":
            self._release()
        for region in self.regions:
            await self._launch(region)

    def authority(self, now: datetime) -> Authority:
        """Create the CA and issue the operator certificate."""
        authority = create_ca(_CLUSTERSET, now)
        save_operator(issue_operator(authority, "admin", now), authority, self.operator)
        return authority

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        """Configure an agent to reach its peers through the relays on ``ports``."""
        churn = self._churn
        return {
            "clusterset": _CLUSTERSET,
            "cluster": region,
            "region": region,
            "listen": f"{_HOST}:{self._listen[region]}",
            "operator": self.address(region),
            "health": None,
            "state": "state",
            "peers": [
                {"cluster": there, "url": f"https://{_HOST}:{ports[region, there]}"}
                for there in self.regions
                if there != region
            ],
            "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
            "source": {
                "kind": "simulated",
                "services": churn.services,
                "endpoints": churn.endpoints,
                "churn": churn.changes_per_second,
                "seed": churn.seed,
                "duration": f"{churn.seconds:.3f}s",
            },
            "target": {"mode": "none"},
        }

    def hosts(self, region: str) -> list[str]:
        """Return the host names and addresses for an agent's certificate."""
        del region
        return [_HOST]

    def program(self, region: str) -> Sequence[str]:
        """Return the command that runs a region's agent."""
        del region
        return self._program

    async def _launch(self, region: str) -> None:
        self._processes[region] = self._run(region, "agent")

    def _run(self, region: str, name: str) -> ChildProcess:
        """Start an agent with ``NAME.yaml`` and ``NAME.log`` in the region's directory."""
        home = self.home(region)
        environ = {
            variable: setting
            for variable, setting in os.environ.items()
            if not variable.startswith("REPLICATOR_")
        }
        command = (*self.program(region), "--config", str(home / f"{name}.yaml"))
        return ChildProcess(command, home / f"{name}.log", environment=environ)

    async def wait_ready(self, deadline: float, progress: Callable[[str], None]) -> Reading:
        """Wait until all agents are ready, connected and synchronized."""
        wanted = len(self.regions)
        while True:
            self.check_alive()
            reading = await self.statuses()
            linked = summary.linked(reading)
            complete = summary.complete(reading, self._churn.services)
            message = (
                f"{len(reading)} of {wanted} agents respond, {linked} are fully connected, "
                f"{complete if len(reading) == wanted else 0} hold every region's services"
            )
            progress(message)
            if len(reading) == wanted and linked == complete == wanted:
                return reading
            if self._clock.monotonic() > deadline:
                tails = [line for region in self.regions for line in self.tail(region)]
                raise AgentFailedError(f"the agents were not ready in time: {message}", tails)
            await self._clock.sleep(_POLL_SECONDS)

    def tail(self, region: str) -> list[str]:
        """Return the last lines of a region's log."""
        log = self.home(region) / "agent.log"
        return [f"{region}: {line}" for line in last_lines(log, _LOG_LINES)]

    def check_alive(self) -> None:
        """Raise :class:`AgentFailedError` if an agent exited unexpectedly."""
        for region, process in self._processes.items():
            if process.returncode is not None:
                message = (
                    f"the agent of {region} exited unexpectedly with status {process.returncode}"
                )
                raise AgentFailedError(message, self.tail(region))

    async def everyone(self) -> Reading:
        """Return every agent's status. Raise :class:`AgentFailedError` if one does not respond."""
        self.check_alive()
        reading = await self.statuses()
        for region in self.regions:
            if region not in reading:
                self.check_alive()
                raise AgentFailedError(f"the agent of {region} does not respond", self.tail(region))
        return reading

    async def statuses(self) -> dict[str, dict[str, Any]]:
        """Return the status of each responsive agent, in region order."""
        answers: dict[str, dict[str, Any]] = {}

        async def ask(region: str) -> None:
            with contextlib.suppress(ReplicatorError):
                answers[region] = dict(await asyncio.to_thread(self.clients[region].status))

        async with asyncio.TaskGroup() as group:
            for region in self.regions:
                group.create_task(ask(region))
        return {region: answers[region] for region in self.regions if region in answers}

    def kill(self) -> None:
        for process in self._processes.values():
            process.send_signal(signal.SIGKILL)

    async def stop(self) -> dict[str, int]:
        """Stop the agents gracefully, then the relays. Return the agents' exit statuses."""
        stopping = (process.stop() for process in self._processes.values())
        statuses = dict(zip(self._processes, await asyncio.gather(*stopping), strict=True))
        await self.relays.stop()
        self._release()
        return statuses

    def _release(self) -> None:
        for held in self._held:
            held.close()
        self._held.clear()
