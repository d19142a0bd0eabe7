"""Peers and origins that a test controls message by message."""

from clusters.model import ServiceKey
from crdt import Head, OriginSet, StampClock
from replicator.gossip.origins.elements import elements_of
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, encode
from replicator.gossip.replication.effects import Effect
from replicator.lab.simulation.region import WALL_NS
from testbed.signers import FakeSigner
from tests.support.replica_mesh import CART, Node, ReplicaMesh, local


class ScriptedOrigin:
    """An origin without a replica. It creates the heads, records and transfers to send."""

    def __init__(self, mesh: ReplicaMesh, cluster: str, *, epoch: int = 1, key: str = "1") -> None:
        self.mesh = mesh
        self.cluster = cluster
        self.signer = FakeSigner(cluster, key)
        self.own = OwnOrigin(
            cluster, self.signer, epoch=epoch, clock=StampClock(), elements=OriginSet()
        )

    @property
    def wall_ns(self) -> int:
        return WALL_NS + round(self.mesh.now * 1e9)

    @property
    def head(self) -> Head:
        assert self.own.head is not None
        return self.own.head

    @property
    def record(self) -> m.Record:
        return m.Record(self.own.origin, self.signer.key_id, self.signer.chain)

    @property
    def advert(self) -> m.Advert:
        head = self.head
        return m.Advert(head.origin, head.version, head.floor, head.root[:8])

    def publish(self, *addresses: str, key: ServiceKey = CART, ready: bool = True) -> Head:
        """Set the endpoints of one service and sign a head."""
        stated = elements_of(self.cluster, local(*addresses, key=key, ready=ready))
        self.own.state(key, stated, self.wall_ns)
        head = self.own.seal(self.wall_ns).head
        self.own.published()
        self.mesh.monitor.remember(head, self.own.elements)
        return head

    def transfer(self, after: int = 0, *, snapshot: bool = True) -> m.Transfer:
        """Return the entries after a stamp, with the head."""
        head = self.head
        entries = tuple(self.own.elements.since(after, 1 << 30).entries)
        return m.Transfer(head.origin, head.epoch, snapshot, after, head.stamp, entries, head)

    def signed(self, head: Head) -> Head:
        """Return ``head`` with a valid signature."""
        return head.signed(self.signer.sign(head.canonical()))


class ScriptedPeer:
    """The remote end of one session of a node."""

    def __init__(self, node: Node, cluster: str, *, dialled: bool = False) -> None:
        self.node = node
        self.cluster = cluster
        self.number, effects = node.replica.open_session(
            cluster, dialled=dialled, now=node.mesh.now
        )
        self.effects: list[Effect] = list(effects)

    def hello(self, **fields: object) -> list[Effect]:
        """Send a Hello, with ``fields`` overridden."""
        usual: dict[str, object] = {
            "minor": 0,
            "clusterset": "set",
            "cluster": self.cluster,
            "instance": f"{self.cluster}-scripted",
            "uid": f"uid-{self.cluster}",
            "software": "test",
            "frame_limit": 1 << 20,
        }
        return self.send(m.Hello(**{**usual, **fields}))  # type: ignore[arg-type]

    def send(self, *messages: m.Message) -> list[Effect]:
        """Send messages, and return the node's effects for the last one."""
        for message in messages:
            self.effects = self.send_frame(encode(message))
        return self.effects

    def send_frame(self, frame: bytes) -> list[Effect]:
        """Send arbitrary bytes."""
        node, mesh = self.node, self.node.mesh
        effects = node.replica.receive(self.number, frame, mesh.now, node.wall_ns)
        node.perform(effects)
        return effects

    def received(self) -> list[m.Message]:
        """Consume and return the node's outgoing messages."""
        messages = []
        while frames := self.node.replica.pull(self.number):
            messages += [decode(frame) for frame in frames]
        return messages

    def serve(self, author: ScriptedOrigin) -> None:
        """Send an origin's advert, record and snapshot."""
        self.send(m.Heads((author.advert,)), author.record, author.transfer())

    def send_head_if_wanted(self, author: ScriptedOrigin, head: Head | None = None) -> list[m.Want]:
        """Send the signed head if the node requested it, and return its other requests."""
        head = head or author.head
        wants = [one for one in self.received() if isinstance(one, m.Want)]
        others = [one for one in wants if one.version != head.version]
        if len(others) < len(wants):
            alone = m.Transfer(head.origin, head.epoch, False, head.stamp, head.stamp, (), head)  # noqa: FBT003
            self.send(author.record, alone)
        return others

    def disconnect(self) -> None:
        """Close the session, as if the link broke."""
        self.node.perform(self.node.replica.close_session(self.number, self.node.mesh.now))
