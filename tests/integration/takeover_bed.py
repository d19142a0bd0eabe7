"""Several whole agents of one cluster in virtual time: real folders and journals, one lease.

``fjord`` has two agents (``a``, ``b``) over one source and one target folder, each with a state
folder of its own; ``mesa`` has one.  One address leads to any agent of fjord, in turn.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
from collections.abc import AsyncIterator, Callable
from contextvars import copy_context
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any

import yaml

from clusters.errors import ClusterUnavailableError
from clusters.lease.steps import REFUSED, Answer
from clusters.lease.store import Contact
from replicator.agent.build import Parts, build
from replicator.agent.leader_takeover import Lifecycle
from replicator.agent.run import run
from replicator.api.address import parse_address
from replicator.api.client import AgentClient
from replicator.config import parse_config
from replicator.origins.remote_origin import RemoteOrigin
from replicator.protocol.identity import PeerIdentity
from replicator.transport.base import Admit
from replicator.transport.certificate_authority import Issued, create_ca, issue, save_pair
from replicator.transport.overload.link_limiter import Bounds
from replicator.transport.tls import LiveTls
from tests.support.memory_lease import MemoryLease
from tests.support.memory_transport import MemoryLink, MemoryListener, MemoryNetwork
from tests.support.virtual_loop import PROCESS, VirtualClock, VirtualLoop

AGENTS = ("fjord-a", "fjord-b", "mesa-a")
FJORD = "fjord"
_SERVICE = 101
_SOURCE_CLUSTER = "multicluster.kubernetes.io/source-cluster"


def _manifest(addresses: tuple[str, ...]) -> str:
    document = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": "cart-aa1",
            "namespace": "shop",
            "labels": {"kubernetes.io/service-name": "cart"},
        },
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": [{"addresses": [address]} for address in addresses],
    }
    return yaml.safe_dump(document)


class _Listener(MemoryListener):
    """Runs what was dialled as a task of the process that listens."""

    def take(self, link: MemoryLink) -> None:
        """See the base."""
        context = copy_context()
        context.run(PROCESS.set, AGENTS[self._port - 1])
        context.run(super().take, link)

    def sever(self) -> None:
        """Its process is gone: what was dialled breaks, and nothing answers any more."""
        self._network.listeners.pop(self._port, None)
        for link in self._running.values():
            link.sever()


class _Listeners(dict[int, MemoryListener]):
    """By port, and behind the port of fjord's service."""

    def __init__(self) -> None:
        super().__init__()
        self._turns = count()

    def get(self, port: int, default: Any = None) -> Any:
        """See the base."""
        if port != _SERVICE:
            return super().get(port, default)
        alive = [number for number in sorted(self) if number < len(AGENTS)]
        return self[alive[next(self._turns) % len(alive)]] if alive else default


class _Access:
    """One process's access to the Lease. Its name stands in for its health address."""

    def __init__(self, bed: Bed, name: str) -> None:
        self._bed, self._name = bed, name

    def _lease(self) -> MemoryLease:
        if self._name in self._bed.cut:
            raise ClusterUnavailableError("connection refused", code="api_unreachable")
        return self._bed.lease

    async def read(self):
        return self._lease().look()

    async def write(self, claim, after):
        return self._lease().swap(replace(claim, contact=Contact(self._name, self._name)), after)


class Running:
    """One process."""

    def __init__(self) -> None:
        self.stop = asyncio.Event()
        self.life: Lifecycle | None = None
        self.alone: Parts | None = None
        self.listener: _Listener | None = None
        self.task: asyncio.Task[None]

    @property
    def agent(self) -> Parts | None:
        """The agent, if this is not a stand-by."""
        return self.alone if self.life is None else self.life.parts

    @property
    def is_up(self) -> bool:
        """Whether its agent is ready and knows the other cluster."""
        parts = self.agent
        return (
            parts is not None
            and parts.views.health.ready()[0]
            and parts.agent.replica.announcements.relaying
        )


class Bed:
    """Two clusters; processes come and go."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.clock = VirtualClock()
        self.clocks = {name: VirtualClock() for name in AGENTS}
        """That of each process; all agree until a test steps one."""
        self.network = MemoryNetwork()
        self.network.listeners = _Listeners()
        self.lease = MemoryLease()
        self.settings: dict[str, Any] = {}
        """What the agents that start from now on are configured with beside the usual."""
        self.running: dict[str, Running] = {}
        self.tls: dict[str, LiveTls] = {}
        self.tasks: list[asyncio.Task[None]] = []
        """Faults that go on."""
        self.cut: set[str] = set()
        """The processes that cannot reach the Lease."""
        self._frozen: set[str] = set()
        self.roles: dict[str, str | None] = {}
        """What each process had its cluster say of it."""
        now = self.now = datetime.fromtimestamp(self.clock.began_ns / 1e9, UTC)
        authority = self.authority = create_ca("prod", now)
        self._seeds = iter(range(1000))
        clusters = {name: name.partition("-")[0] for name in AGENTS}
        # Agents of one cluster share its certificate: no earlier one than the last is taken.
        pairs = {name: issue(authority, name, ["127.0.0.1"], now) for name in clusters.values()}
        for name, cluster in clusters.items():
            save_pair(pairs[cluster], authority, folder / name)
            (folder / cluster / "source").mkdir(parents=True, exist_ok=True)

    def renew(self, cluster: str, days: float) -> Issued:
        """A minute later, give all agents of ``cluster`` a new certificate for so many days."""
        self.now += timedelta(minutes=1)
        pair = issue(self.authority, cluster, ["127.0.0.1"], self.now, days)
        for home in (self.folder / name for name in AGENTS if name.startswith(f"{cluster}-")):
            for file in ("tls.key", "tls.crt", "ca.crt"):
                (home / file).unlink()
            save_pair(pair, self.authority, home)
        return pair

    def _config(self, name: str) -> dict[str, Any]:
        cluster = name.partition("-")[0]
        peer = ("fjord", _SERVICE) if cluster == "mesa" else ("mesa", AGENTS.index("mesa-a") + 1)
        shared = self.folder / cluster
        return {
            "clusterset": "prod",
            "cluster": cluster,
            "listen": "127.0.0.1:7443",
            "operator": f"unix:{self.folder / name}.sock",
            "health": None,
            "state": "state",
            "peers": [{"cluster": peer[0], "url": f"https://memory:{peer[1]}"}],
            "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
            "source": {"kind": "directory", "path": str(shared / "source"), "export": "all"},
            "target": {"mode": "directory", "path": str(shared / "target")},
            **self.settings,
        }

    async def start(self, name: str) -> None:
        """Start a process of its own, with what its state folder holds."""
        context = copy_context()
        context.run(PROCESS.set, name)
        running = self.running[name] = Running()
        work = self._run(name, running)
        running.task = asyncio.get_running_loop().create_task(work, context=context)

    async def _run(self, name: str, running: Running) -> None:
        home = self.folder / name
        config = parse_config(json.dumps(self._config(name)).encode(), home / "agent.yaml", {})
        identity = PeerIdentity("prod", config.cluster)
        tls = self.tls[name] = LiveTls(config.tls, identity, lambda: self.now)
        rng, clock = random.Random(next(self._seeds)), self.clocks[name]
        dialer = self.network.dialer(identity)

        def listen(admit: Admit) -> _Listener:
            number = AGENTS.index(name) + 1
            running.listener = _Listener(self.network, identity, number, admit, Bounds())
            return running.listener

        async def label(pod: str, role: str | None) -> None:
            self.roles[pod] = role

        if config.cluster == "mesa":
            running.alone = await build(config, clock, rng, tls, {})
            await run(running.alone, listen(running.alone.agent.links.admit), dialer, running.stop)
            return
        running.life = Lifecycle(
            config, clock, rng, tls, _Access(self, name), label, self._answer_of
        )
        await running.life.run(listen, dialer, running.stop, {"POD_NAME": name})

    async def _answer_of(self, name: str) -> Answer | None:
        running = self.running.get(name)
        if running is None or running.life is None:
            return REFUSED
        return None if name in self._frozen else running.life.leadership.answer()

    async def start_all(self, *names: str) -> None:
        """Start these, each alone in its cluster, until they are ready and know the other one."""
        for name in names:
            await self.start(name)
        agents = [self.running[name] for name in names]
        await self.until(lambda: all(one.is_up for one in agents))

    async def pair(self) -> tuple[str, str]:
        """Start everybody; returns who leads fjord and who stands by."""
        for name in AGENTS:
            await self.start(name)
        await self.until(lambda: self.leaders() and self.seen.known)
        (leader,) = self.leaders()
        return leader, "fjord-b" if leader == "fjord-a" else "fjord-a"

    async def end(self, name: str) -> None:
        """As SIGTERM does."""
        running = self.running.pop(name)
        running.stop.set()
        await running.task

    async def kill(self, name: str) -> None:
        """As SIGKILL does, as far as one process can: links break, the lease stays as it was."""
        running = self.running.pop(name)
        if running.listener is not None:
            running.listener.sever()
        kept = self.lease.look()
        running.task.cancel()
        await asyncio.gather(running.task, return_exceptions=True)
        now = self.lease.look()
        if kept is not None and now != kept:
            self.lease.restore(kept)

    def freeze(self, name: str) -> None:
        """As SIGSTOP does; or for ever, as a machine that is gone: its links do not even break."""
        self._frozen.add(name)
        self._loop.freeze(name)

    def thaw(self, name: str, *, newest_first: bool = False) -> None:
        """As SIGCONT does; what came last may well be seen first."""
        self._frozen.discard(name)
        self._loop.thaw(name, newest_first=newest_first)

    @property
    def _loop(self) -> VirtualLoop:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualLoop)
        return loop

    # ---- what is so ----------------------------------------------------------------------------

    def leaders(self) -> list[str]:
        """The processes that may write fjord now."""
        lives = {name: one.life for name, one in self.running.items() if one.life is not None}
        return [name for name, life in sorted(lives.items()) if life.leadership.leads]

    def agent(self, name: str) -> Parts:
        """The agent of a process that is no stand-by."""
        found = self.running[name].agent
        assert found is not None
        return found

    @property
    def seen(self) -> RemoteOrigin:
        """What mesa holds of fjord."""
        mesa = self.running["mesa-a"].agent
        found = None if mesa is None else mesa.agent.replica.remotes.get(FJORD)
        return found or RemoteOrigin(FJORD)

    def write(self, cluster: str, *addresses: str) -> None:
        """Put a slice into a cluster's source, renamed into place."""
        path = self.folder / cluster / "source" / "cart-aa1.yaml"
        fresh = path.with_suffix(".tmp")
        fresh.write_text(_manifest(addresses))
        fresh.replace(path)

    def _files(self, cluster: str) -> list[Path]:
        # os.walk, since agents remove empty folders while we look.
        walked = os.walk(self.folder / cluster / "target")
        return sorted(
            Path(top) / name for top, _, names in walked for name in names if name.endswith(".yaml")
        )

    def written(self, cluster: str, origin: str) -> list[str]:
        """Addresses of ``origin`` in what was written into ``cluster``."""
        found: list[str] = []
        for path in self._files(cluster):
            with contextlib.suppress(FileNotFoundError):  # replaced while we look
                document = yaml.safe_load(path.read_text())
                if document["metadata"]["labels"][_SOURCE_CLUSTER] == origin:
                    found += [a for e in document["endpoints"] for a in e["addresses"]]
        return found

    def stats(self, cluster: str) -> dict[str, tuple[int, int]]:
        """Inode and time of every written file: a rewrite changes them."""
        paths = self._files(cluster)
        return {path.name: (path.stat().st_ino, path.stat().st_mtime_ns) for path in paths}

    async def until(self, condition: Callable[[], object], seconds: float = 60.0) -> float:
        """Wait until ``condition`` holds; returns how many (virtual) seconds that took."""
        began = self.clock.monotonic()
        while not condition():
            passed = self.clock.monotonic() - began
            assert passed < seconds, f"not within {seconds} s"
            for running in self.running.values():
                if running.task.done():
                    await running.task  # raises what it died of
            await self.clock.sleep(0.01)
        return self.clock.monotonic() - began

    async def sees(self, cluster: str, origin: str, *addresses: str) -> float:
        """Wait until exactly these are written; returns how long that took."""
        return await self.until(lambda: self.written(cluster, origin) == list(addresses))

    async def ask(self, name: str, method: str, *arguments: Any, at: str | None = None) -> Any:
        """What a process answers on its operator API, or has cluster ``at`` answer."""
        client = AgentClient(parse_address(f"unix:{self.folder / name}.sock"), at=at)
        return await asyncio.to_thread(getattr(client, method), *arguments)


@contextlib.asynccontextmanager
async def bed_of(folder: Path) -> AsyncIterator[Bed]:
    """A bed whose processes are ended with it."""
    bed = Bed(folder)
    try:
        yield bed
    finally:
        for task in bed.tasks:
            task.cancel()
        for name in sorted(bed.running):
            bed.thaw(name)
            await bed.kill(name)
