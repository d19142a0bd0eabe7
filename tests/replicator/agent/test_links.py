"""Peer selection beyond the size of a full mesh, and the resource use of a link."""

import asyncio
import gc
import random
import weakref
from collections import Counter
from collections.abc import AsyncIterator
from itertools import pairwise
from typing import cast

import pytest

from crdt import OriginSet, StampClock
from replicator.agent.links import Links
from replicator.agent.storage.journal import Journal
from replicator.agent.storage.recorder import Recorder
from replicator.config import Peer
from replicator.errors import ProtocolError, TransportError
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.replication.clocks import Exchange
from replicator.gossip.replication.effects import Effect, Wake
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.session import Self
from replicator.gossip.transport.base import Link, LinkClosed
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.clock import FakeClock
from tests.support.overlay import small_mesh  # noqa: F401

PEERS = [Peer(f"c{number}", f"https://c{number}") for number in range(40)]
NAMES = [peer.cluster for peer in PEERS]


class IdleLink:
    """A link that carries no messages."""

    dialled = True
    bytes_sent = bytes_received = 0

    def __init__(self, cluster: str) -> None:
        self.identity = PeerIdentity("set", cluster)
        self.closed = asyncio.get_running_loop().create_future()

    def distrust(self, wall_ns: int) -> None:
        """The certificate never expires."""

    async def send(self, *frames: bytes) -> None:
        """Discard the frames."""

    async def receive(self) -> bytes:
        await asyncio.shield(self.closed)
        raise LinkClosed(*self.closed.result())

    async def close(self, code: int = 1000, reason: str = "") -> None:
        if not self.closed.done():
            self.closed.set_result((code, reason))


class RecordingDialer:
    """Records each dial, and fails for the clusters in ``unreachable``."""

    def __init__(self, unreachable: set[str]) -> None:
        self.unreachable = unreachable
        self.dialled: set[str] = set()
        self.links: dict[str, IdleLink] = {}

    async def dial(self, url: str, cluster: str, timeout: float) -> Link:  # noqa: ASYNC109
        self.dialled.add(cluster)
        if cluster in self.unreachable:
            message = f"no answer from {cluster}"
            raise TransportError(message, code="timeout")
        link = self.links[cluster] = IdleLink(cluster)
        return cast("Link", link)


class LinksHarness:
    """The links of one agent, with a fake clock."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        elements, signer = OriginSet(), FakeSigner("me")
        own = OwnOrigin("me", signer, epoch=1, clock=StampClock(), elements=elements)
        self.replica = Replica(
            Self("set", "me", "i", "uid", "test"), own, FakeVerifier(), [], 0, written=dict
        )
        recorder = Recorder(cast("Journal", None), self.replica.remotes, self.clock)
        self.links = Links(
            self.replica, recorder, self.clock, random.Random(1), self.perform, NAMES
        )
        self.dialer = RecordingDialer(set())
        self.tasks: list[asyncio.Task[None]] = []

    def perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            assert isinstance(effect, Wake)
            self.links.wake(effect.number)

    def publish(self) -> None:
        """Publish the first head, which peer selection waits for."""
        self.replica.own.seal(self.clock.wall_ns())
        self.replica.own.published()

    def greet(self) -> None:
        """Complete every handshake. A peer with a higher number has a lower latency."""
        for session in self.replica.sessions.values():
            instance = f"i-{session.cluster}"
            session.peer = m.Hello(0, "set", session.cluster, instance, "", "", 0)
            session.clock.add(Exchange(10_000 - NAMES.index(session.cluster), 0))

    async def run_for(self, seconds: int) -> None:
        for peer in PEERS * (not self.tasks):
            self.tasks.append(asyncio.create_task(self.links.keep_dialled(peer, self.dialer)))
        for _ in range(10 * seconds):
            for _ in range(20):
                await asyncio.sleep(0)
            self.greet()
            self.links.review(NAMES)
            self.clock.advance(0.1)

    @property
    def connected(self) -> set[str]:
        return {session.cluster for session in self.replica.sessions.values()}


@pytest.fixture
async def harness() -> AsyncIterator[LinksHarness]:
    made = LinksHarness()
    yield made
    for task in made.tasks:
        task.cancel()
    await asyncio.gather(*made.tasks, return_exceptions=True)


@pytest.mark.extended
async def test_only_selected_peers_are_dialed_and_selection_converges_on_the_nearest(
    harness: LinksHarness,
) -> None:
    await harness.run_for(1)
    assert harness.connected == harness.dialer.dialled == harness.links.overlay.chosen
    first = harness.connected
    assert len(first) <= 12
    states = {harness.links.peers[name].state for name in {*NAMES} - first}
    assert states == {"not_chosen"}
    await harness.run_for(4)
    assert harness.connected == first, "no peer is dropped before the first head"
    harness.publish()
    await harness.run_for(120)
    assert harness.dialer.dialled == {*NAMES}
    assert harness.connected == harness.links.overlay.chosen >= {*NAMES[-8:]}
    assert len(harness.connected) <= 11
    (gone, *_) = sorted(harness.dialer.dialled - harness.connected)
    assert harness.dialer.links[gone].closed.result() == (1000, "not needed")
    assert harness.links.peers[gone].state == "not_chosen"


@pytest.mark.extended
async def test_other_peers_are_dialed_while_selected_ones_are_unreachable(
    harness: LinksHarness,
) -> None:
    harness.publish()
    harness.dialer.unreachable = set(harness.links.overlay.chosen)
    await harness.run_for(60)
    assert harness.dialer.unreachable & harness.links.overlay.chosen
    assert len(harness.connected) >= 8
    harness.dialer.unreachable = set()
    await harness.run_for(60)
    assert len(harness.connected) <= 11
    assert {harness.links.peers[name].state for name in {*NAMES} - harness.connected} == {
        "not_chosen"
    }


async def test_a_once_connected_peer_is_reported_unreachable_not_never_connected(
    harness: LinksHarness,
) -> None:
    await harness.run_for(3)
    name = min(harness.connected)
    (session,) = (one for one in harness.replica.sessions.values() if one.cluster == name)
    session.beat_heard_at = session.heard_at = harness.clock.monotonic()
    session.rejected = ProtocolError("of another clusterset")
    harness.dialer.unreachable.add(name)
    await harness.dialer.links[name].close()
    await harness.run_for(9)
    status = harness.links.peers[name]
    assert (status.state, status.redial.since) == ("unreachable", session.heard_at)


async def test_a_closed_link_frees_its_session_without_garbage_collection(
    harness: LinksHarness,
) -> None:
    link = IdleLink("c1")
    serving = asyncio.create_task(harness.links.serve(cast("Link", link)))
    while not harness.replica.sessions:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(0)
    session = weakref.ref(next(iter(harness.replica.sessions.values())))
    gc.disable()
    try:
        await link.close()
        await serving
        del serving
        await asyncio.sleep(0)
        assert session() is None
    finally:
        gc.enable()


@pytest.mark.parametrize(("size", "per_turn"), [(0, 25), (300, 25), (15_000, 1)])
async def test_a_link_yields_to_the_event_loop_after_many_small_messages_or_one_large_one(
    size, per_turn, monkeypatch
):
    harness, link = LinksHarness(), IdleLink("c1")
    iteration, read_at = 0, []

    async def receive():
        if len(read_at) == 50:
            raise LinkClosed(1000, "done")
        return bytes(size)

    monkeypatch.setattr(link, "receive", receive)
    monkeypatch.setattr(harness.replica, "receive", lambda *_: read_at.append(iteration) or [])
    serving = asyncio.create_task(harness.links.serve(link))
    while not serving.done():
        iteration += 1
        await asyncio.sleep(0)
    await serving

    assert set(Counter(read_at).values()) == {per_turn}
    assert all(later - earlier > 1 for earlier, later in pairwise(sorted(set(read_at))))
