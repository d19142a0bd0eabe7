"""Runs whole agents in one process, with real directories, journals and certificates.

The network and the Lease are in memory. Use the ``agents`` fixture, or :class:`AgentHarness` in a
test that is decorated with ``in_virtual_time``.

An agent is named ``CLUSTER`` or ``CLUSTER-SUFFIX``. The agents of one cluster elect a leader. They
share a source directory, a target directory and a Service address, but not their state.
"""

import asyncio
import contextlib
import json
import os
import random
from collections.abc import Callable, Mapping, Sequence
from contextvars import Context, copy_context
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any, Self

import yaml
from structlog.testing import capture_logs

from clusters.errors import ClusterUnavailableError
from clusters.lease.steps import REFUSED, Answer
from clusters.lease.store import Contact, LeaseClaim, LeaseRecord
from replicator.address import parse_address
from replicator.config import Config, parse_config
from replicator.daemon.build import Parts, build
from replicator.daemon.leader_takeover import Lifecycle
from replicator.daemon.run import run
from replicator.daemon.surroundings import Surroundings
from replicator.gossip.origins.decisions import (
    Decision,
    Setting,
    Subject,
    described,
    outdoing,
    parse,
)
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.signatures import CertificateSigner, der
from replicator.gossip.transport.base import Admit, Dialer, Listener
from replicator.gossip.transport.certificate_authority import (
    CLUSTER_DAYS,
    Issued,
    create_ca,
    issue,
    issue_operator,
    save_pair,
)
from replicator.gossip.transport.overload.link_limiter import Bounds
from replicator.gossip.transport.overload.load import Load
from replicator.gossip.transport.tls import LiveTls
from replicator.reports.api.client import AgentClient
from testbed.virtual import commands
from testbed.virtual.directory_clusters import DirectoryClusters
from testbed.virtual.memory_lease import MemoryLease
from testbed.virtual.memory_transport import MemoryLink, MemoryListener, MemoryNetwork
from testbed.virtual.modelled_clusters import ModelledClusters
from testbed.virtual.probe_dialer import ProbeDialer
from testbed.virtual.probe_faults import ProbeFaults
from testbed.virtual.virtual_loop import PROCESS, VirtualClock, VirtualLoop
from testbed.world.api_server import ApiServer, open_clusters

CLUSTERS = ("fjord", "mesa", "tundra")
WITH_STANDBY = ("fjord-a", "fjord-b", "mesa-a")
_SOURCE_CLUSTER = "multicluster.kubernetes.io/source-cluster"


def manifest(*addresses: str, name: str = "cart-aa1", service: str = "cart") -> str:
    """Return an EndpointSlice as YAML."""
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


def _cluster_of(name: str) -> str:
    return name.partition("-")[0]


def _context_of(name: str) -> Context:
    context = copy_context()
    context.run(PROCESS.set, name)
    return context


def _virtual_loop() -> VirtualLoop:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualLoop), "this test must run in virtual time"
    return loop


class _Listener(MemoryListener):
    """Handles links in tasks of the listening agent, so that they freeze with it."""

    name: str

    def take(self, link: MemoryLink) -> None:
        _context_of(self.name).run(super().take, link)

    def sever(self) -> None:
        self._network.listeners.pop(self._port, None)
        for link in self._running.values():
            link.sever()


class _Services(dict[int, MemoryListener]):
    """Listeners by port. A lookup of a cluster's port returns its running agents in turn."""

    def __init__(self, ports: dict[str, int]) -> None:
        super().__init__()
        self._ports, self._turns = ports, {port: count() for port in ports.values()}

    def get(self, port: int, default: Any = None) -> Any:
        found = [x for _, x in sorted(self.items()) if self._ports[x.identity.cluster] == port]
        return found[next(self._turns[port]) % len(found)] if found else default


class _LeaseClient:
    """One agent's access to the Lease."""

    def __init__(self, agents: AgentHarness, name: str) -> None:
        self._agents, self._name = agents, name

    def _lease(self) -> MemoryLease:
        if self._name in self._agents.api_unreachable:
            raise ClusterUnavailableError("connection refused", code="api_unreachable")
        return self._agents.lease

    async def read(self) -> LeaseRecord | None:
        return self._lease().look()

    async def write(self, claim: LeaseClaim, after: LeaseRecord | None) -> LeaseRecord:
        return self._lease().swap(replace(claim, contact=self._agents.contact(self._name)), after)


class RunningAgent:
    """The equivalent of one agent process."""

    task: asyncio.Task[None]

    def __init__(self) -> None:
        self.stop = asyncio.Event()
        self.lifecycle: Lifecycle | None = None
        self.without_election: Parts | None = None

    @property
    def agent(self) -> Parts | None:
        """The agent's components, or None for a standby."""
        return self.without_election if self.lifecycle is None else self.lifecycle.parts


class AgentHarness:
    """A clusterset whose agents a test starts, stops, kills and freezes."""

    host = "memory"
    settling_seconds: float = 15
    faults: ProbeFaults
    """The faults of deployed pods. Only a harness with ``probes`` has them."""

    def __init__(
        self,
        folder: Path,
        names: Sequence[str] = CLUSTERS,
        capsys: Any = None,
        *,
        probes: bool = False,
    ) -> None:
        """Commands need the pytest fixture ``capsys``. With ``probes``, all clusters probe."""
        self.folder, self.names, self.capsys = folder, tuple(names), capsys
        clusters = dict.fromkeys(map(_cluster_of, names))
        self.ports = {cluster: port for port, cluster in enumerate(clusters, 101)}
        self.clock = VirtualClock()
        self.clocks = {name: VirtualClock() for name in names}
        self.network = MemoryNetwork()
        self.network.listeners = _Services(self.ports)
        self.lease = MemoryLease()
        self.settings: dict[str, Any] = {}
        """Additional settings for the agents that start next."""
        self.overrides: dict[str, dict[str, Any]] = {}
        """The special settings of single agents. A section is merged into the common one."""
        self.unlisted: set[str] = set()
        """The clusters that no agent lists as a peer, and that therefore nobody dials."""
        self.surroundings = Surroundings()
        self.running: dict[str, RunningAgent] = {}
        self.tls: dict[str, LiveTls] = {}
        self.tasks: list[asyncio.Task[None]] = []
        """Background tasks, such as ongoing faults, to cancel on exit."""
        self.api_unreachable: set[str] = set()
        """The agents that cannot reach the Lease."""
        self.roles: dict[str, str | None] = {}
        """The role label of each agent's pod."""
        self._frozen: set[str] = set()
        self._listeners: dict[str, _Listener] = {}
        self._seeds = count()
        self.now = datetime.fromtimestamp(self.clock.began_ns / 1e9, UTC)
        self.authority = create_ca("prod", self.now)
        operator = issue_operator(self.authority, "kim", self.now)
        self.operator = CertificateSigner(operator.key, [der(operator.certificate)])
        for cluster in clusters:
            self._save(issue(self.authority, cluster, ["127.0.0.1"], self.now), cluster)
        directories = DirectoryClusters(folder, tuple(clusters))
        self.clusters: DirectoryClusters | ModelledClusters = directories
        if probes:
            self.settings = {"probes": {"enabled": True}}
            self.faults = ProbeFaults(self.simulate_probes(), directories.pods)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self.tasks:
            task.cancel()
        for name in sorted(self._frozen):
            self.thaw(name)
        for name in sorted(self.running):
            await self.kill(name)

    def __getitem__(self, name: str) -> Parts:
        found = self.running[name].agent
        assert found is not None, f"{name} is a standby"
        return found

    def _agents_of(self, cluster: str) -> list[str]:
        return [name for name in self.names if _cluster_of(name) == cluster]

    def _save(self, pair: Issued, cluster: str) -> None:
        for name in self._agents_of(cluster):
            for file in ("tls.key", "tls.crt", "ca.crt"):
                (self.folder / name / file).unlink(missing_ok=True)
            save_pair(pair, self.authority, self.folder / name)

    def renew(self, cluster: str, days: float = CLUSTER_DAYS) -> Issued:
        """Give a cluster's agents a certificate that is one minute newer than the last.

        Peers order keys by notBefore, in whole seconds. With the real time, a fast test would issue
        two certificates in one second, and peers would reject the new key in half of the runs.
        """
        self.now += timedelta(minutes=1)
        pair = issue(self.authority, cluster, ["127.0.0.1"], self.now, days)
        self._save(pair, cluster)
        return pair

    def simulate_probes(self, rtt: float | Mapping[str, float] = 0.01) -> ProbeDialer:
        """Answer the probes of the agents that start next, and return the means to fail them."""
        self.surroundings = replace(self.surroundings, dial=(dialer := ProbeDialer(rtt)))
        return dialer

    def use_api_servers(self, servers: Mapping[str, ApiServer]) -> None:
        """Give the agents that start next a modelled API server for each cluster."""

        def opened(config: Config, *arguments: Any) -> Any:
            return open_clusters(servers[config.cluster], config, *arguments)

        self.surroundings = replace(self.surroundings, open_clusters=opened)

    def use_modelled_clusters(self) -> ModelledClusters:
        """Replace the directories of the agents that start next with API servers and pods."""
        self.clusters = modelled = ModelledClusters(tuple(self.ports), self.simulate_probes())
        self.use_api_servers(modelled.apis)
        return modelled

    # Starting and stopping

    def config(self, name: str) -> dict[str, Any]:
        cluster = _cluster_of(name)
        config = {
            "clusterset": "prod",
            "cluster": cluster,
            "listen": "127.0.0.1:7443",
            "operator": self.address(name),
            "health": None,
            "state": "state",
            "peers": [
                {"cluster": peer, "url": f"https://{self.host}:{port}"}
                for peer, port in self.ports.items()
                if peer != cluster and peer not in self.unlisted
            ],
            "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
            **self.clusters.settings(cluster),
            **self.settings,
        }
        for key, value in self.overrides.get(name, {}).items():
            config[key] = config.get(key, {}) | value if isinstance(value, dict) else value
        return config

    async def configure(self, name: str, **overrides: Any) -> None:
        """Replace an agent's special settings. It starts again with :meth:`settle`."""
        self.overrides[name] = overrides
        if name in self.running:
            await self.stop(name)

    def listener(self, name: str, admit: Admit, load: Load) -> Listener:
        port = self.names.index(name) + 1
        listener = _Listener(self.network, self.tls[name].identity, port, admit, Bounds())
        listener.name, self._listeners[name] = name, listener
        return listener

    def contact(self, name: str) -> Contact:
        """Return an agent's entry in the Lease. Its name serves as its health address."""
        return Contact(name, name)

    def dialer(self, name: str) -> Dialer:
        return self.network.dialer(self.tls[name].identity)

    async def start(self, name: str) -> Parts | None:
        """Start an agent on its existing state. Return None if it must first be elected."""
        text = json.dumps(self.config(name)).encode()
        config = parse_config(text, self.folder / name / "agent.yaml", {})
        identity = PeerIdentity("prod", config.cluster)
        tls = self.tls[name] = LiveTls(config.tls, identity, lambda: self.now)
        inputs = config, self.clocks[name], random.Random(next(self._seeds)), tls
        running, dialer = RunningAgent(), self.dialer(name)

        def listen(admit: Admit, load: Load) -> Listener:
            return self.listener(name, admit, load)

        if len(self._agents_of(config.cluster)) == 1:
            building = build(*inputs, {}, surroundings=self.surroundings)
            parts = await asyncio.create_task(building, context=_context_of(name))
            running.without_election = parts
            work = run(
                parts, listen(parts.agent.links.admit, parts.agent.links.load), dialer, running.stop
            )
        else:
            running.lifecycle = Lifecycle(
                *inputs,
                _LeaseClient(self, name),
                self._label,
                self._health,
                surroundings=self.surroundings,
            )
            environ = {"POD_NAME": name, "NODE_NAME": f"node-of-{name}"}
            work = running.lifecycle.run(listen, dialer, running.stop, environ)
        running.task = asyncio.create_task(work, context=_context_of(name))
        self.running[name] = running
        return running.agent

    async def _label(self, pod: str, role: str | None) -> None:
        self.roles[pod] = role

    async def _health(self, name: str) -> Answer | None:
        running = self.running.get(name)
        if running is None or running.lifecycle is None:
            return REFUSED
        return None if name in self._frozen else running.lifecycle.leadership.answer()

    async def start_all(self, *names: str) -> None:
        """Start these agents (by default all), one per cluster, and wait until they are synced."""
        names = names or self.names
        for name in names:
            await self.start(name)
        await self.until(lambda: all(map(self.is_synced, names)))

    async def start_stopped(self) -> None:
        for name in self.names:
            if name not in self.running:
                await self.start(name)

    async def settle(self, seconds: float | None = None) -> None:
        """Start the stopped agents, wait for them, and then let ``settling_seconds`` pass."""
        await self.start_stopped()
        await self._wait_started()
        await self.clock.sleep(self.settling_seconds if seconds is None else seconds)

    async def _wait_started(self) -> None:
        await self.until(lambda: all(map(self.is_synced, self.names)))

    async def start_with_standby(self) -> tuple[str, str]:
        """Start the agents of ``WITH_STANDBY``, and return fjord's leader and standby."""
        for name in self.names:
            await self.start(name)
        await self.until(lambda: self.leaders() and self.fjord_at_mesa.known)
        (leader,) = self.leaders()
        return leader, "fjord-b" if leader == "fjord-a" else "fjord-a"

    async def stop(self, *names: str) -> None:
        """Stop these agents (by default all) as SIGTERM does, and raise their errors."""
        for name in names or list(self.running):
            running = self.running.pop(name)
            running.stop.set()
            await running.task

    async def kill(self, name: str) -> None:
        """Imitate SIGKILL: links break, nothing is flushed, and the Lease is not released."""
        running = self.running.pop(name)
        if listener := self._listeners.pop(name, None):
            listener.sever()
        held = self.lease.look()
        running.task.cancel()
        await asyncio.gather(running.task, return_exceptions=True)
        if running.without_election is not None:
            # A task that is cancelled before its first step closes nothing.
            await running.without_election.journal.close()
        if held is not None:
            self.lease.restore(held)

    def freeze(self, name: str) -> None:
        """Imitate SIGSTOP or a lost machine: the agent's links stay open but go silent."""
        self._frozen.add(name)
        _virtual_loop().freeze(name)

    def thaw(self, name: str, *, newest_first: bool = False) -> None:
        """Imitate SIGCONT."""
        self._frozen.discard(name)
        _virtual_loop().thaw(name, newest_first=newest_first)

    def cut_links(self, cluster: str) -> None:
        """Separate a cluster's agent from all others."""
        for other in set(self.names) - {cluster}:
            self.network.cut(cluster, other)

    # Sources and targets

    def deploy(self, cluster: str, name: str = "cart", **options: Any) -> None:
        """Run a service in a cluster. ``options`` are those of ``deploy`` in :attr:`clusters`."""
        self.clusters.deploy(cluster, name, **options)

    def deploy_everywhere(self, *services: str) -> None:
        for cluster in self.names:
            for service in services:
                self.deploy(cluster, service)

    def export(self, cluster: str, *addresses: str, name: str = "cart-aa1") -> None:
        """Atomically write a slice of shop/cart with exactly these addresses to a source."""
        path = self.folder / cluster / "source" / f"{name}.yaml"
        temporary = path.with_suffix(".tmp")
        temporary.write_text(manifest(*addresses, name=name))
        temporary.replace(path)

    def _files(self, cluster: str) -> list[Path]:
        # Unlike rglob, os.walk tolerates directories that the agent removes meanwhile.
        walked = os.walk(self.folder / cluster / "target")
        return sorted(
            Path(top) / name for top, _, names in walked for name in names if name.endswith(".yaml")
        )

    def contents(self, cluster: str, origin: str | None = None) -> dict[str, bytes]:
        """Return the files in a cluster's target, optionally only those of one origin."""
        found = {}
        for path in self._files(cluster):
            with contextlib.suppress(FileNotFoundError):  # The agent may have deleted it.
                found[path.name] = path.read_bytes()
        label = b"" if origin is None else f"cluster: {origin}\n".encode()
        return {name: text for name, text in found.items() if label in text}

    def target_slices(self, cluster: str) -> list[dict[str, Any]]:
        """Return the slices in a cluster's target. Tests poll this, so it uses libyaml."""
        return [yaml.load(text, yaml.CSafeLoader) for text in self.contents(cluster).values()]

    def ready_addresses(self, cluster: str) -> list[str]:
        """Return the sorted addresses of the ready endpoints in a cluster's target."""
        return sorted(
            endpoint["addresses"][0]
            for document in self.target_slices(cluster)
            for endpoint in document["endpoints"]
            if endpoint["conditions"]["ready"]
        )

    def written(self, cluster: str) -> dict[str, list[str]]:
        """Return the addresses in a cluster's target, by origin."""
        found: dict[str, list[str]] = {}
        for document in self.target_slices(cluster):
            addresses = found.setdefault(document["metadata"]["labels"][_SOURCE_CLUSTER], [])
            addresses += [one for entry in document["endpoints"] for one in entry["addresses"]]
        return found

    def file_versions(self, cluster: str) -> dict[str, tuple[int, int]]:
        """Return the inode and modification time of each target file, to detect rewrites."""
        paths = self._files(cluster)
        return {path.name: (path.stat().st_ino, path.stat().st_mtime_ns) for path in paths}

    # Observing and waiting

    def is_synced(self, name: str) -> bool:
        """Return whether an agent is ready and has caught up with its peers."""
        parts = self.running[name].agent
        return bool(
            parts and parts.views.health.ready()[0] and parts.agent.replica.announcements.relaying
        )

    def leaders(self) -> list[str]:
        """Return the agents that believe that they hold the Lease."""
        running = sorted(self.running.items())
        return [name for name, one in running if one.lifecycle and one.lifecycle.leadership.leads]

    @property
    def fjord_at_mesa(self) -> RemoteOrigin:
        """The replica that mesa-a has of fjord."""
        return self["mesa-a"].agent.replica.remotes.get("fjord") or RemoteOrigin("fjord")

    async def until(self, condition: Callable[[], object], seconds: float = 60.0) -> float:
        """Wait until ``condition`` holds, and return the elapsed seconds."""
        began = self.clock.monotonic()
        while not condition():
            assert self.clock.monotonic() - began < seconds, f"timed out after {seconds} s"
            for running in self.running.values():
                if running.task.done():
                    await running.task  # Raise the agent's error.
            await self.clock.sleep(0.01)
        return self.clock.monotonic() - began

    async def wait_written(self, cluster: str, origin: str, *addresses: str) -> float:
        """Wait until a cluster's target has exactly these addresses of ``origin``."""
        return await self.until(lambda: self.written(cluster).get(origin, []) == list(addresses))

    async def wait_replicated(self, origin: str, *addresses: str) -> None:
        """Wait until every other running cluster has exactly these addresses of ``origin``."""
        others, wanted = {_cluster_of(name) for name in self.running} - {origin}, list(addresses)
        await self.until(lambda: all(self.written(x).get(origin, []) == wanted for x in others), 30)

    # The HTTP API

    def address(self, name: str) -> str:
        return f"unix:{self.folder / name}.sock"

    async def query(self, name: str, method: str, *arguments: Any, at: str | None = None) -> Any:
        """Call a method of :class:`AgentClient`. Virtual time stands still meanwhile."""
        client = AgentClient(parse_address(self.address(name)), at=at)
        return await asyncio.to_thread(getattr(client, method), *arguments)

    async def run_client(self, client: Callable[..., Any], *arguments: Any) -> Any:
        """Run a blocking client that waits for the agents to make progress, such as the CLI."""
        return await _virtual_loop().run_client(client, *arguments)

    async def run_cli(self, capsys: Any, *words: object) -> commands.CommandResult:
        """Run ``replicator WORDS`` as given."""
        with capture_logs():  # The agents would log to the command's standard output.
            return await self.run_client(commands.run, capsys, *words)

    async def command(self, *words: str, at: str = "fjord") -> commands.CommandResult:
        """Run ``replicator WORDS`` against an agent."""
        return await self.run_cli(self.capsys, *words, "--agent", self.address(at))

    async def document(self, *words: str, at: str = "fjord") -> Any:
        """Return the JSON output of :meth:`command`."""
        return (await self.command(*words, "-o", "json", at=at)).document

    async def decide(self, name: str, kind: str, subject: str, setting: Setting) -> Any:
        """Sign a decision as the operator, submit it to an agent, and return the response."""
        known = {one.topic: one for one in map(parse, await self.query(name, "items", "decisions"))}
        wall_ns = self.clocks[name].wall_ns()
        wanted = Decision(kind, Subject(subject), setting, 1, "kim", wall_ns, epoch=1)
        signed = outdoing(wanted, known.get(wanted.topic)).signed(self.operator)
        # The answer takes virtual time, whose real length depends on the agents' work.
        client = AgentClient(parse_address(self.address(name)), patience=900)
        return await self.run_client(client.decide, described(signed))
