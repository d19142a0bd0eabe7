"""A replication simulation that a test drives step by step.

Nothing dials, publishes or saves unless the test requests it. The simulator's monitor checks every
node after each event. A :class:`Node` is a cluster with its disk and its current agent.
"""

from dataclasses import dataclass
from itertools import combinations
from typing import Any

from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from crdt import ZERO, Head, OriginSet, Version
from replicator.gossip.origins.own_origin import OwnBatch
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode
from replicator.gossip.replication.effects import Changed, Effect, Notice
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.sending import CHUNK_BYTES
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.event_loop import Stage
from replicator.lab.simulation.invariants import Monitor
from replicator.lab.simulation.ledger import ExpectedDecisions, live_mark
from replicator.lab.simulation.network import Link, Pipe
from replicator.lab.simulation.plan import Plan
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.region import WALL_NS, Site
from testbed.signers import FakeSigner, FakeVerifier

CART = ServiceKey("shop", "cart")
_PORTS = (Port("http", 8080),)


def local(*addresses: str, key: ServiceKey = CART, ready: bool = True) -> LocalService:
    """Return an exported service with these endpoints."""
    endpoints = tuple(Endpoint(address, _PORTS, ready=ready) for address in addresses)
    return LocalService(key, endpoints, ExportedService())


def live(elements: OriginSet) -> dict[bytes, bytes]:
    """Return the elements that are not deleted, without their stamps."""
    return {element: value for element, _, value in elements.live()}


@dataclass(frozen=True)
class Sent:
    """A message that a node sent."""

    at: float
    sender: str
    receiver: str
    message: m.Message
    frame: bytes

    @property
    def entries(self) -> int:
        """The number of entries in the message."""
        return len(self.message.entries) if isinstance(self.message, m.Transfer) else 0


class _NoExpectedDecisions(ExpectedDecisions):
    """Records no expected decisions, because scripted members may forge them."""

    __slots__ = ()

    def take(self, element: bytes, value: bytes) -> None:
        pass


class _PermissiveMonitor(Monitor):
    """A monitor that accepts any state that an owner signs."""

    def sealed(self, process: Process, batch: OwnBatch) -> None:
        self.remember(batch.head, process.replica.own.elements)

    def remember(self, head: Head, elements: OriginSet) -> None:
        """Record the owner's state at ``head``."""
        self.truth.marks[head.origin, head.version, head.root] = live_mark(elements)


class _RecordingProcess(Process):
    """One run of a node's agent. It records its effects on the node."""

    def __init__(self, node: Node, *known: Any) -> None:
        self.node = node
        super().__init__(*known)
        self.decided = _NoExpectedDecisions(node.name)

    def signer(self) -> FakeSigner:
        return self.node.signer

    def verifier(self) -> FakeVerifier:
        return self.node.verifier

    def notify(self, effect: Changed) -> None:
        self.node.changed.append(effect)
        super().notify(effect)

    def review(self, services: frozenset[ServiceKey]) -> None:
        self.node.reviewed.append(services)

    def log(self, notice: Notice) -> None:
        self.node.notices.append(notice)


class Node:
    """A cluster, with a record of its agent's effects."""

    def __init__(self, mesh: ReplicaMesh, name: str, plan: Plan) -> None:
        self.mesh = mesh
        self.name = name
        self.site = Site(name, plan)
        self.site.base = 0.0
        self.site.jump(WALL_NS - self.site.wall_ns(0.0))
        self.signer = FakeSigner(name)
        self.verifier = FakeVerifier()
        self.gated = False
        """Whether the startup checks delay publishing and relaying after the next restart."""
        self.notices: list[Notice] = []
        self.changed: list[Changed] = []
        self.reviewed: list[frozenset[ServiceKey]] = []
        """The services to reconcile after each change of decisions."""
        self._skew_ns = 0

    @property
    def process(self) -> Process:
        """The current agent process."""
        return self.mesh.processes[self.name]

    @property
    def replica(self) -> Replica:
        return self.process.replica

    @property
    def disk(self) -> Disk:
        return self.process.disk

    @property
    def facts(self) -> dict[str, bytes]:
        """The key-value records in the journal."""
        return self.disk.facts

    @property
    def may_publish(self) -> bool:
        """Whether the agent may issue its first head."""
        return self.process.loop.may_publish

    @property
    def wall_ns(self) -> int:
        return self.site.wall_ns(self.mesh.now)

    @property
    def skew_ns(self) -> int:
        """How far the wall clock is ahead."""
        return self._skew_ns

    @skew_ns.setter
    def skew_ns(self, value: int) -> None:
        self.site.jump(value - self._skew_ns)
        self._skew_ns = value

    # The local cluster

    def set_endpoints(self, *addresses: str, key: ServiceKey = CART, ready: bool = True) -> None:
        """Change a service. The change is published with the next head."""
        self.site.put(local(*addresses, key=key, ready=ready))
        self.process.reconcile(key, self.mesh.now)

    def seal(self) -> None:
        """Seal the pending changes into a batch, without storing or sending it."""
        self.mesh.seal(self.process)

    def store(self) -> None:
        """Write the sealed batch to disk."""
        self.mesh.store(self.process)

    def send(self) -> None:
        """Publish the stored batch."""
        self.mesh.publish(self.process)

    def publish(self, *addresses: str, key: ServiceKey = CART, ready: bool = True) -> None:
        """Set the endpoints, if any are given, and publish all pending changes."""
        if addresses:
            self.set_endpoints(*addresses, key=key, ready=ready)
        self.seal()
        self.store()
        self.send()

    def withdraw(self, key: ServiceKey = CART) -> None:
        """Remove all endpoints of a service and publish the change."""
        self.set_endpoints(key=key)
        self.publish()

    def perform(self, effects: list[Effect]) -> None:
        """Perform the replica's effects."""
        self.mesh.act(self.process, effects)

    def save(self) -> None:
        """Write all remote commits to disk."""
        self.disk.sync()

    # Replicated state

    def remote(self, cluster: str) -> RemoteOrigin:
        """Return the replica of a remote origin, even if it is only claimed."""
        return self.replica.remotes.get(cluster) or self.replica.claimed[cluster]

    def version(self, cluster: str) -> Version:
        """Return the committed version of an origin."""
        remote = self.replica.remotes.get(cluster)
        return ZERO if remote is None else remote.version

    def visible_addresses(self, cluster: str, key: ServiceKey = CART) -> list[str]:
        """Return a service's visible addresses. A trailing ``!`` marks one that is not ready."""
        remote = self.replica.remotes.get(cluster)
        index = self.replica.own.index if cluster == self.name else remote and remote.index
        rows = index.visible(key) if index else []
        return [row.address + ("" if row.ready else "!") for _, row in rows]

    def events(self) -> list[str]:
        """Return the names of the logged events."""
        return [notice.event for notice in self.notices]

    def session(self, cluster: str) -> int:
        """Return the number of the open session with ``cluster``."""
        return next(n for n, s in self.replica.sessions.items() if s.cluster == cluster)


class ReplicaMesh(Stage):
    """Nodes, their links and simulated time."""

    monitor: _PermissiveMonitor

    def __init__(
        self, *names: str, tick: float = 0.1, chunk_bytes: int = CHUNK_BYTES, jitter: float = 0.0
    ) -> None:
        plan = Plan(0, names, 0.0, tick=tick, chunk=chunk_bytes, jitter=jitter)
        self.nodes = {name: Node(self, name, plan) for name in names}
        self.sent: list[Sent] = []
        """All sent messages. A test may clear the list."""
        sites = {name: node.site for name, node in self.nodes.items()}
        super().__init__(
            plan,
            sites,
            _PermissiveMonitor(),
            lambda site, *more: _RecordingProcess(self.nodes[site.name], site, *more),
        )
        for name in names:
            self.start(name)

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def run(self, seconds: float) -> None:
        """Advance the simulation by ``seconds``."""
        super().run(self.now + seconds)

    def begin(self, name: str, disk: Disk, skew_ns: int = 0) -> Process:
        process = super().begin(name, disk, skew_ns)
        if not self.nodes[name].gated:
            process.loop.may_publish = True
            process.replica.announcements.begin_relaying()
        return process

    def post(self, process: Process, across: Pipe, frame: bytes) -> None:
        receiver = across.process.cluster
        self.sent.append(Sent(self.now, process.cluster, receiver, decode(frame), frame))
        super().post(process, across, frame)

    # Links

    @property
    def links(self) -> list[Link]:
        """The links that have at least one open end."""
        return list(dict.fromkeys(pipe.link for pipe in self.network.pipes()))

    def between(self, one: str, other: str) -> list[Link]:
        return self.network.between(one, other)

    def connect(self, dialler: str, listener: str, delay: float = 0.01) -> Link:
        for route in ((dialler, listener), (listener, dialler)):
            self.network.delays[route] = delay
        link = self.network.link(self[dialler].process, self[listener].process)
        self.open(link.listener, dialled=False)
        self.open(link.dialler, dialled=True)
        return link

    def connect_all(self) -> None:
        """Connect every pair of nodes."""
        for one, other in combinations(sorted(self.nodes), 2):
            self.connect(one, other)

    def cut(self, one: str, other: str | None = None) -> None:
        """Break the links of ``one``, or only those to ``other``. Frames in flight are lost."""
        for link in self.links:
            names = {link.dialler.process.cluster, link.listener.process.cluster}
            if one in names and other in {None, *names}:
                for pipe in (link.dialler, link.listener):
                    self.gone(pipe)

    def crash(self, name: str, *, empty: bool = False) -> None:
        """Kill a node and restart it from its disk, or from an ``empty`` one."""
        process = self.processes[name]
        across = [pipe.link.across(pipe) for pipe in self.network.pipes(process)]
        process.disk.crash(0)
        self.end(process, silent=True)
        if empty:
            self.disks[name] = Disk()
            self.monitor.forked.add(name)
        self.start(name)
        for pipe in across:
            self.gone(pipe)

    # Observations

    def digests(self) -> set[bytes]:
        """Return the distinct digests of all nodes."""
        return {node.replica.announcements.digest() for node in self.nodes.values()}

    def transfers(self, receiver: str | None = None) -> list[Sent]:
        """Return the non-empty transfers that were sent, optionally only to ``receiver``."""
        return [sent for sent in self.sent if sent.entries and receiver in {None, sent.receiver}]

    def snapshots(self) -> list[Sent]:
        """Return the snapshot chunks that were sent."""
        return [x for x in self.sent if isinstance(x.message, m.Transfer) and x.message.snapshot]


def settle(mesh: ReplicaMesh, seconds: float = 5.0) -> None:
    """Advance the time, publishing pending changes."""
    end = mesh.now + seconds
    while mesh.now < end:
        for node in mesh.nodes.values():
            if node.replica.own.dirty and not node.replica.own.sealing:
                node.publish()
        mesh.run(0.25)
