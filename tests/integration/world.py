"""Test harness: complete agents in one process, connected by an in-memory network."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml

from clusters.clock import Clock, SystemClock
from replicator.agent.build import Parts, build
from replicator.agent.run import run
from replicator.api.address import parse_address
from replicator.api.client import AgentClient
from replicator.config import parse_config
from replicator.origins.decisions import (
    Decision,
    Setting,
    Subject,
    described,
    outdoing,
    parse,
)
from replicator.protocol.identity import PeerIdentity
from replicator.protocol.signatures import CertificateSigner, der
from replicator.transport.base import Dialer, Listener
from replicator.transport.certificate_authority import create_ca, issue, issue_operator, save_pair
from replicator.transport.tls import LiveTls
from tests.support.memory_transport import MemoryNetwork

CLUSTERS = ("fjord", "mesa", "tundra")


def manifest(*addresses: str, name: str = "cart-aa1", service: str = "cart") -> str:
    """One EndpointSlice."""
    document = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": name,
            "namespace": "shop",
            "labels": {"kubernetes.io/service-name": service},
        },
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": [{"addresses": [address]} for address in addresses],
    }
    return yaml.safe_dump(document)


class HurriedClock(SystemClock):
    """Several seconds in one, for long waits: thirty where nobody answers, four where beats do."""

    def __init__(self, times: float) -> None:
        self._times = times

    def monotonic(self) -> float:
        return self._times * super().monotonic()

    async def sleep(self, seconds: float) -> None:
        await super().sleep(seconds / self._times)

    def call_later(self, seconds, callback):
        return super().call_later(seconds / self._times, callback)


class Running:
    """One agent of the world, while it lives."""

    def __init__(self, agent: Parts, task: asyncio.Task[None], stop: asyncio.Event) -> None:
        self.agent = agent
        self._task = task
        self._stop = stop

    async def end(self) -> None:
        """As SIGTERM does."""
        self._stop.set()
        await self._task

    async def kill(self) -> None:
        """As SIGKILL does, as far as one process can: nothing is flushed."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)


class World:
    """Three clusters in folders; agents come and go."""

    host = "memory"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.network = MemoryNetwork()
        self.authority = create_ca("prod", datetime.now(UTC))
        kim = issue_operator(self.authority, "kim", datetime.now(UTC))
        self.operator = CertificateSigner(kim.key, [der(kim.certificate)])
        self.running: dict[str, Running] = {}
        self.clock: Clock = SystemClock()
        self.settings: dict[str, Any] = {}
        """Keys of every configuration beyond what all tests share."""
        self._seeds = iter(range(1000))
        self._ports = dict(zip(CLUSTERS, range(1, 9), strict=False))
        for cluster in CLUSTERS:
            home = folder / cluster
            issued = issue(self.authority, cluster, ["127.0.0.1"], datetime.now(UTC))
            save_pair(issued, self.authority, home)
            (home / "source").mkdir()

    def _config(self, cluster: str) -> dict[str, Any]:
        peers = [
            {"cluster": peer, "url": f"https://{self.host}:{self._ports[peer]}"}
            for peer in CLUSTERS
            if peer != cluster
        ]
        return {
            "clusterset": "prod",
            "cluster": cluster,
            "listen": "127.0.0.1:7443",
            "operator": f"unix:{self.folder / cluster}.sock",
            "health": None,
            "state": "state",
            "peers": peers,
            "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
            "source": {"kind": "directory", "path": "source", "export": "all"},
            "target": {"mode": "directory", "path": "target"},
            **self.settings,
        }

    async def start(self, cluster: str) -> Parts:
        """Start an agent with what its state folder holds."""
        home = self.folder / cluster
        text = json.dumps(self._config(cluster)).encode()
        config = parse_config(text, home / "agent.yaml", {})
        identity = PeerIdentity("prod", cluster)
        tls = LiveTls(config.tls, identity, lambda: datetime.now(UTC))
        parts = await build(config, self.clock, random.Random(next(self._seeds)), tls, {})
        stop = asyncio.Event()
        task = asyncio.create_task(run(parts, *self.links(parts, identity), stop))
        self.running[cluster] = Running(parts, task, stop)
        return parts

    def links(self, parts: Parts, identity: PeerIdentity) -> tuple[Listener, Dialer]:
        """By what an agent is reached, and reaches others."""
        listener = self.network.listener(identity, parts.agent.links.admit)
        listener._port = self._ports[identity.cluster]
        return listener, self.network.dialer(identity)

    def current(self, cluster: str) -> bool:
        """Whether an agent is ready and holds what its peers have."""
        return (
            self[cluster].views.health.ready()[0]
            and self[cluster].agent.replica.announcements.relaying
        )

    async def start_all(self) -> None:
        """Start all and wait until they are ready and know each other."""
        for cluster in CLUSTERS:
            await self.start(cluster)
        await self.until(lambda: all(map(self.current, CLUSTERS)))

    def __getitem__(self, cluster: str) -> Parts:
        return self.running[cluster].agent

    def write(self, cluster: str, *addresses: str, name: str = "cart-aa1") -> None:
        """Put a slice into a cluster's source, renamed into place."""
        path = self.folder / cluster / "source" / f"{name}.yaml"
        fresh = path.with_suffix(".tmp")
        fresh.write_text(manifest(*addresses, name=name))
        fresh.replace(path)

    def _files(self, cluster: str) -> list[Path]:
        # os.walk, since agents remove empty folders while we look.
        walked = os.walk(self.folder / cluster / "target")
        return sorted(
            Path(top) / name for top, _, names in walked for name in names if name.endswith(".yaml")
        )

    def written(self, cluster: str) -> dict[str, list[str]]:
        """Addresses by source cluster in what an agent wrote."""
        found: dict[str, list[str]] = {}
        for path in self._files(cluster):
            try:
                document = yaml.safe_load(path.read_text())
            except FileNotFoundError:  # replaced or deleted while we look
                continue
            origin = document["metadata"]["labels"]["multicluster.kubernetes.io/source-cluster"]
            rows = [a for e in document["endpoints"] for a in e["addresses"]]
            found.setdefault(origin, []).extend(rows)
        return found

    def contents(self, cluster: str, origin: str) -> dict[str, bytes]:
        """What an agent wrote of one source cluster, byte for byte."""
        found = {}
        for path in self._files(cluster):
            with contextlib.suppress(FileNotFoundError):  # replaced or deleted while we look
                found[path.name] = path.read_bytes()
        return {
            name: text for name, text in found.items() if f"cluster: {origin}\n".encode() in text
        }

    def stats(self, cluster: str) -> dict[str, tuple[int, int]]:
        """Inode and time of every written file: a rewrite changes them."""
        paths = self._files(cluster)
        return {path.name: (path.stat().st_ino, path.stat().st_mtime_ns) for path in paths}

    async def until(self, condition: Callable[[], object], seconds: float = 30.0) -> None:
        """Wait until ``condition`` holds."""
        async with asyncio.timeout(seconds):
            while not condition():  # noqa: ASYNC110 - conditions of any kind
                await asyncio.sleep(0.01)

    async def everybody_sees(self, cluster: str, *addresses: str) -> None:
        """Wait until the others have written exactly these of ``cluster``."""
        others = [other for other in self.running if other != cluster]
        wanted = list(addresses)
        await self.until(lambda: all(self.written(o).get(cluster, []) == wanted for o in others))

    async def ask(self, cluster: str, method: str, *arguments: Any) -> Any:
        """What the operator API answers."""
        client = AgentClient(parse_address(f"unix:{self.folder / cluster}.sock"))
        return await asyncio.to_thread(getattr(client, method), *arguments)

    async def decide(self, at: str, kind: str, subject: str, setting: Setting) -> Any:
        """An operator decides at an agent; what holds then."""
        known = {one.topic: one for one in map(parse, await self.ask(at, "items", "decisions"))}
        wall_ns = self[at].clock.wall_ns()
        wanted = Decision(kind, Subject(subject), setting, 1, "kim", wall_ns, epoch=1)
        made = outdoing(wanted, known.get(wanted.topic)).signed(self.operator)
        return await self.ask(at, "decide", described(made))
