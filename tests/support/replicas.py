"""A simulation in which only what a test says happens: nobody dials, publishes or writes to disk.

:class:`World` is the simulator's stage and its monitor, which looks at each node after every event.
A :class:`Node` is a cluster with its disk and its agent, whichever life that is in.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import combinations
from typing import Any

from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from crdt import ZERO, Head, OriginSet, Version
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.event_loop import Stage
from replicator.lab.simulation.invariants import Monitor
from replicator.lab.simulation.ledger import ExpectedDecisions, live_mark
from replicator.lab.simulation.network import Link, Pipe
from replicator.lab.simulation.plan import Plan
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.region import WALL_NS, Site
from replicator.origins.own_origin import OwnBatch
from replicator.origins.remote_origin import RemoteOrigin
from replicator.protocol import messages as m
from replicator.protocol.codec import decode
from replicator.replication.effects import Changed, Effect, Notice
from replicator.replication.replica import Replica
from replicator.replication.sending import CHUNK_BYTES
from testbed.signers import FakeSigner, FakeVerifier

CART = ServiceKey("shop", "cart")
_PORTS = (Port("http", 8080),)


def local(*addresses: str, key: ServiceKey = CART, ready: bool = True) -> LocalService:
    """An exported service with these endpoints."""
    endpoints = tuple(Endpoint(address, _PORTS, ready=ready) for address in addresses)
    return LocalService(key, endpoints, ExportedService())


def live(elements: OriginSet) -> dict[bytes, bytes]:
    """What readers see of a set, with the stamps left out."""
    return {element: value for element, _, value in elements.live()}


@dataclass(frozen=True)
class Sent:
    """One message as it left a node."""

    at: float
    sender: str
    receiver: str
    message: m.Message
    frame: bytes

    @property
    def entries(self) -> int:
        """How many entries it carries."""
        return len(self.message.entries) if isinstance(self.message, m.Transfer) else 0


class _Undecided(ExpectedDecisions):
    """Members may lie here, so what they tell is not believed."""

    __slots__ = ()

    def take(self, element: bytes, value: bytes) -> None:
        pass


class _Witness(Monitor):
    """Owners may state here what no cluster says."""

    def sealed(self, process: Process, batch: OwnBatch) -> None:
        self.remember(batch.head, process.replica.own.elements)

    def remember(self, head: Head, elements: OriginSet) -> None:
        """What the owner's state was at ``head``."""
        self.truth.marks[head.origin, head.version, head.root] = live_mark(elements)


class _Life(Process):
    """One life of a node's agent, of which the node hears."""

    def __init__(self, node: Node, *known: Any) -> None:
        self.node = node
        super().__init__(*known)
        self.decided = _Undecided(node.name)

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
    """One cluster, and what its agent did."""

    def __init__(self, world: World, name: str, plan: Plan) -> None:
        self.world = world
        self.name = name
        self.site = Site(name, plan)
        self.site.base = 0.0
        self.site.jump(WALL_NS - self.site.wall_ns(0.0))
        self.signer = FakeSigner(name)
        self.verifier = FakeVerifier()
        self.gated = False
        """Publish and relay, from the next life on, only when the gates after a start are open."""
        self.notices: list[Notice] = []
        self.changed: list[Changed] = []
        self.reviewed: list[frozenset[ServiceKey]] = []
        """Services to be written anew since policies changed, one set a time."""
        self._skew_ns = 0

    @property
    def process(self) -> Process:
        """Its present life."""
        return self.world.processes[self.name]

    @property
    def replica(self) -> Replica:
        return self.process.replica

    @property
    def disk(self) -> Disk:
        return self.process.disk

    @property
    def facts(self) -> dict[str, bytes]:
        """The small facts it keeps."""
        return self.disk.facts

    @property
    def may_publish(self) -> bool:
        """Whether its first head may be issued."""
        return self.process.loop.may_publish

    @property
    def wall_ns(self) -> int:
        """Its wall clock."""
        return self.site.wall_ns(self.world.now)

    @property
    def skew_ns(self) -> int:
        """How far that is ahead."""
        return self._skew_ns

    @skew_ns.setter
    def skew_ns(self, value: int) -> None:
        self.site.jump(value - self._skew_ns)
        self._skew_ns = value

    # ---- its own cluster -----------------------------------------------------------------------

    def say(self, *addresses: str, key: ServiceKey = CART, ready: bool = True) -> None:
        """The cluster changed; the change waits for the next head."""
        self.site.put(local(*addresses, key=key, ready=ready))
        self.process.reconcile(key, self.world.now)

    def seal(self) -> None:
        """Make a batch of what waits; it is neither stored nor sent."""
        self.world.seal(self.process)

    def store(self) -> None:
        """The sealed batch is on disk."""
        self.world.store(self.process)

    def send(self) -> None:
        """The stored batch may be sent."""
        self.world.publish(self.process)

    def publish(self, *addresses: str, key: ServiceKey = CART, ready: bool = True) -> None:
        """The cluster changed (if anything is given); have it published at once."""
        if addresses:
            self.say(*addresses, key=key, ready=ready)
        self.seal()
        self.store()
        self.send()

    def withdraw(self, key: ServiceKey = CART) -> None:
        """The service has no endpoints any more; publish that."""
        self.say(key=key)
        self.publish()

    def perform(self, effects: list[Effect]) -> None:
        """Carry out what the replica asks for."""
        self.world.act(self.process, effects)

    def save(self) -> None:
        """Have all remote commits on disk."""
        self.disk.sync()

    # ---- what it shows -------------------------------------------------------------------------

    def remote(self, cluster: str) -> RemoteOrigin:
        """What it knows of another origin, or of the claim to be one."""
        return self.replica.remotes.get(cluster) or self.replica.claimed[cluster]

    def version(self, cluster: str) -> Version:
        """What it has committed of an origin."""
        remote = self.replica.remotes.get(cluster)
        return ZERO if remote is None else remote.version

    def sees(self, cluster: str, key: ServiceKey = CART) -> list[str]:
        """Visible addresses of a service, with ``!`` for those that are not ready."""
        remote = self.replica.remotes.get(cluster)
        index = self.replica.own.index if cluster == self.name else remote and remote.index
        rows = index.visible(key) if index else []
        return [row.address + ("" if row.ready else "!") for _, row in rows]

    def events(self) -> list[str]:
        """Names of its notices."""
        return [notice.event for notice in self.notices]

    def session(self, cluster: str) -> int:
        """Number of its open session with ``cluster``."""
        return next(n for n, s in self.replica.sessions.items() if s.cluster == cluster)


class World(Stage):
    """Nodes, links and time."""

    monitor: _Witness

    def __init__(
        self, *names: str, tick: float = 0.1, chunk_bytes: int = CHUNK_BYTES, jitter: float = 0.0
    ) -> None:
        plan = Plan(0, names, 0.0, tick=tick, chunk=chunk_bytes, jitter=jitter)
        self.nodes = {name: Node(self, name, plan) for name in names}
        self.sent: list[Sent] = []
        """What was sent since the test last cleared it."""
        sites = {name: node.site for name, node in self.nodes.items()}
        super().__init__(
            plan, sites, _Witness(), lambda site, *more: _Life(self.nodes[site.name], site, *more)
        )
        for name in names:
            self.start(name)

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def run(self, seconds: float) -> None:
        """Let so much time pass."""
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

    # ---- links ---------------------------------------------------------------------------------

    @property
    def links(self) -> list[Link]:
        """Those that are open at one end at least."""
        return list(dict.fromkeys(pipe.link for pipe in self.network.pipes()))

    def between(self, one: str, other: str) -> list[Link]:
        """The links between two nodes."""
        return self.network.between(one, other)

    def connect(self, dialler: str, listener: str, delay: float = 0.01) -> Link:
        """Put up a link."""
        for route in ((dialler, listener), (listener, dialler)):
            self.network.set_delay(route, delay)
        link = self.network.link(self[dialler].process, self[listener].process)
        self.open(link.listener, dialled=False)
        self.open(link.dialler, dialled=True)
        return link

    def mesh(self) -> None:
        """Link everybody with everybody."""
        for one, other in combinations(sorted(self.nodes), 2):
            self.connect(one, other)

    def cut(self, one: str, other: str | None = None) -> None:
        """Break the links of ``one`` (to ``other``); frames under way are lost."""
        for link in self.links:
            names = {link.dialler.process.cluster, link.listener.process.cluster}
            if one in names and other in {None, *names}:
                for pipe in (link.dialler, link.listener):
                    self.gone(pipe)

    def crash(self, name: str, *, empty: bool = False) -> None:
        """Kill a node and start it again with what is on its disk (``empty``: a new disk)."""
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

    # ---- what was said -------------------------------------------------------------------------

    def digests(self) -> set[bytes]:
        """The digests of all nodes."""
        return {node.replica.announcements.digest() for node in self.nodes.values()}

    def transfers(self, receiver: str | None = None) -> list[Sent]:
        """Transfers with entries that were sent (to ``receiver``)."""
        return [sent for sent in self.sent if sent.entries and receiver in {None, sent.receiver}]

    def snapshots(self) -> list[Sent]:
        """Snapshot chunks that were sent."""
        return [x for x in self.sent if isinstance(x.message, m.Transfer) and x.message.snapshot]
