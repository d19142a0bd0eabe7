"""Real agents on directories, for tests that are decorated with ``isolated``."""

import asyncio
import contextlib
import re

from testbed.agent_programs import COMMAND, ENVIRONMENT, change_config, init
from testbed.kube.processes import Program
from testbed.virtual.agent_harness import manifest
from testbed.waiting import eventually

from .hangs import (
    Disk,
    terminate,
)
from .xds_testbed import get

EAST, WEST = 7480, 7481
"""The operator ports of the first two clusters."""


class Clusters(contextlib.AsyncExitStack):
    """East, west and further clusters. Only east dials, at names like ``west.test``."""

    def __init__(self, directory, *others, host="{}.test"):
        super().__init__()
        self.directory = directory
        ports = {name: 7443 + index for index, name in enumerate(("east", "west", *others))}
        init(directory, ports)
        urls = {name: f"https://{host.format(name)}:{port}" for name, port in ports.items()}
        self.agents = {}
        self.configs = {}
        self._disks = []
        for index, name in enumerate(ports):
            dialled = list(ports)[1:] if name == "east" else []
            settings = {
                "operator": f"127.0.0.1:{EAST + index}",
                "health": None,
                "peers": [{"cluster": peer, "url": urls[peer]} for peer in dialled],
                "source": {"kind": "directory", "path": "source", "export": "all"},
                "target": {"mode": "directory", "path": "target"},
                "state": "state",
            }
            self.configs[name] = directory / name / "agent.yaml"
            change_config(self.configs[name], settings)
            (directory / name / "source").mkdir(exist_ok=True)

    def launch(self, name, log=None):
        port = EAST + list(self.configs).index(name)
        self.agents[name] = Program(
            name,
            [*COMMAND, "agent", "--config", str(self.configs[name])],
            log=log or self.directory / f"{name}.log",
            ready=lambda: get(port, "/v1/status"),
            environment=ENVIRONMENT,
        )
        self.push_async_callback(self._kill, self.agents[name])
        self.agents[name].launch()

    async def _kill(self, agent):
        for disk in self._disks:  # A killed process may need its disk to end.
            disk.recover()
        await agent.kill()

    async def start(self, *names):
        for name in names:
            self.launch(name)
        await asyncio.gather(*(self.agents[name].wait_ready() for name in names))

    async def start_linked(self):
        await self.start("west")
        await self.start("east")
        await self.replicate("west", "east", "10.2.0.1")
        await self.replicate("east", "west", "10.1.0.1")

    async def disk(self, name):
        """Put a directory of east on a disk that can hang."""
        self._disks.append(await Disk().mount(self, self.directory / "east" / name))
        return self._disks[-1]

    def export(self, cluster, address):
        path = self.directory / cluster / "source" / "cart.yaml"
        path.with_suffix(".tmp").write_text(manifest(address))
        path.with_suffix(".tmp").replace(path)

    def imported(self, cluster):
        addresses = set()
        for path in (self.directory / cluster / "target").glob("*/*.yaml"):
            with contextlib.suppress(FileNotFoundError):
                addresses.update(re.findall(r"\b10\.\d+\.\d+\.\d+", path.read_text()))
        return addresses

    async def replicate(self, origin, to, address):
        self.export(origin, address)
        await eventually(lambda: self.imported(to) == {address}, seconds=60)

    async def assert_clean_exit(self, disk=None):
        """Stop east with SIGTERM while the hang lasts."""
        await terminate(self.agents["east"])
        if disk is not None:
            disk.recover()
        await eventually(lambda: not self.agents["east"].running)
        assert await self.agents["east"].stop() == 0
