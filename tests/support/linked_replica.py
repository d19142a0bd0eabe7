"""A replica with real link management, a fake clock and no journal."""

import random
from typing import cast

from crdt import OriginSet, StampClock
from replicator.agent.links import Links
from replicator.agent.storage.journal import Journal
from replicator.agent.storage.recorder import Recorder
from replicator.gossip.origins.elements import elements_of
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.replication.loop import Loop
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.session import Self
from replicator.gossip.replication.startup import Start
from replicator.gossip.transport.base import Refusal
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.clock import FakeClock
from tests.support.fake_host import FakeHost
from tests.support.replica_mesh import CART, local


class LinkedReplica(FakeHost):
    """The replication and link layers of one agent."""

    def __init__(
        self, clock: FakeClock, cluster: str, peers: tuple[str, ...], life: str = "i"
    ) -> None:
        super().__init__()
        self.clock = clock
        signer = FakeSigner(cluster)
        own = OwnOrigin(cluster, signer, epoch=1, clock=StampClock(), elements=OriginSet())
        me = Self("set", cluster, f"{life}-{cluster}", f"uid-{cluster}", "test")
        self.replica = Replica(me, own, FakeVerifier(), [], 0, written=dict)
        start = Start(clock.monotonic(), empty_state=False, configured=frozenset())
        self.loop = Loop(self.replica, self, start)
        recorder = Recorder(cast("Journal", None), self.replica.remotes, self.clock)
        seed = random.Random(cluster)
        self.links = Links(self.replica, recorder, self.clock, seed, self.loop.perform, peers)
        self.refusal: Refusal | None = None
        self.tick()
        self.publish("10.0.0.1")

    def admit(self, peer: PeerIdentity) -> Refusal | None:
        """Reject every peer while ``refusal`` is set."""
        del peer
        return self.refusal

    def wake(self, number: int) -> None:
        self.links.wake(number)

    def close(self, number: int, code: int, reason: str) -> None:
        self.links.close(number, code, reason)

    def publish(self, address: str) -> None:
        own, wall_ns = self.replica.own, self.clock.wall_ns()
        cluster = self.replica.me.cluster
        own.state(CART, elements_of(cluster, local(address)), wall_ns)
        self.seal()

    def seal(self) -> None:
        """Sign and publish the pending changes."""
        self.replica.own.seal(self.clock.wall_ns())
        self.loop.perform(self.replica.published(self.clock.monotonic()))

    def visible_addresses(self, cluster: str) -> list[str]:
        remote = self.replica.remotes.get(cluster)
        return [] if remote is None else [row.address for _, row in remote.index.visible(CART)]

    def events(self, name: str) -> list[object]:
        return [n.fields.get("code") for n in self.notices if n.event == name]

    def tick(self) -> None:
        self.loop.tick(self.clock.monotonic(), self.clock.wall_ns())
        self.links.review(frozenset(self.links.peers))

    @property
    def linked(self) -> bool:
        return any(session.peer is not None for session in self.replica.sessions.values())
