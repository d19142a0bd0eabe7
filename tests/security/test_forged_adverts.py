"""T6: data that no signed head covers is bounded, and is discarded when its session closes."""

from functools import partial
from itertools import count

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from crdt import Head, OriginSet, StampClock, Version, pack
from replicator.gossip.origins.intake import STAGED
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.quota import Quota
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, encode
from replicator.gossip.replication.effects import Drop, Effect, Remember, Store
from replicator.gossip.replication.replica import ORIGIN_LIMIT, Replica
from replicator.gossip.replication.session import Self
from replicator.gossip.replication.subscriptions import CLAIMS
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

TOP = Version(2**63 - 1, 2**63 - 1)
SMALL = Quota(state=5000)
ENTRY = 2000


def forged_adverts(count: int) -> list[m.Heads]:
    """Return adverts for nonexistent origins, a thousand per message."""
    rows = [m.Advert(f"a{number}", TOP, 0, b"") for number in range(count)]
    return [m.Heads(tuple(rows[at : at + 1000])) for at in range(0, count, 1000)]


@pytest.mark.covers("P53")
def test_flood_of_forged_origins_is_capped_and_does_not_block_real_ones() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    mesh["mesa"].publish("10.40.1.4")
    liar = ScriptedPeer(mesh["fjord"], "tundra")
    liar.hello()
    liar.send(*forged_adverts(ORIGIN_LIMIT))
    replica = mesh["fjord"].replica
    assert set(replica.remotes) == set()
    assert len(replica.claimed) == CLAIMS
    assert len([x for x in liar.received() if isinstance(x, m.Want)]) == CLAIMS
    mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert set(replica.remotes) == {"mesa"}
    liar.disconnect()
    assert replica.claimed == {}


def test_relay_with_more_origins_than_the_limit_on_unverified_ones_is_fully_synced() -> None:
    mesh = ReplicaMesh("fjord")
    relay = ScriptedPeer(mesh["fjord"], "mesa")
    relay.hello()
    authors = {f"c{number}": ScriptedOrigin(mesh, f"c{number}") for number in range(2 * CLAIMS + 3)}
    for author in authors.values():
        author.publish("10.60.1.4")
    relay.send(m.Heads(tuple(author.advert for author in authors.values())))
    while asked := [x.origin for x in relay.received() if isinstance(x, m.Want)]:
        for origin in asked:
            relay.send(authors[origin].record, authors[origin].transfer())
    assert set(mesh["fjord"].replica.remotes) == set(authors)


@pytest.mark.covers("P53", "T6")
@settings(max_examples=30, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(["mesa", "ridge", "delta"]),
            st.integers(0, 2**63 - 1),
            st.integers(0, 2**63 - 1),
        ),
        max_size=6,
    )
)
def test_forged_adverts_do_not_affect_convergence(
    said: list[tuple[str, int, int]],
) -> None:
    mesh = ReplicaMesh("fjord", "mesa", "ridge")
    mesh["mesa"].publish("10.40.1.4")
    mesh["ridge"].publish("10.50.1.4")
    mesh.connect("fjord", "ridge")
    mesh.run(0.2)
    liar = ScriptedPeer(mesh["fjord"], "tundra")
    liar.hello()
    liar.send(*(m.Heads((m.Advert(o, Version(e, s), 0, b"12345678"),)) for o, e, s in said))
    liar.disconnect()
    mesh.connect("fjord", "mesa")
    mesh.run(0.2)
    replica = mesh["fjord"].replica
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert set(replica.remotes) == {"mesa", "ridge"}
    assert replica.claimed == {}
    for remote in replica.remotes.values():
        assert remote.supply.highest == remote.version


@pytest.mark.covers("P53", "T6")
@pytest.mark.parametrize("ahead", [Version(1, 2**62), Version(7, 1)])
def test_peer_advertising_an_unsigned_newer_version_does_not_delay_real_updates(
    ahead: Version,
) -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    mesh["mesa"].publish("10.40.1.4")
    mesh.connect_all()
    mesh.run(1.0)
    liar = ScriptedPeer(mesh["fjord"], "tundra")
    liar.hello()
    for number in range(60):
        liar.send(m.Heads((m.Advert("mesa", ahead, 0, b"%08d" % number),)), m.Beat(1, 0, 0, b""))
        mesh.run(0.5)
        if number % 10 == 0:
            mesh["mesa"].publish(f"10.40.1.{number}")
            mesh.run(0.5)
            assert mesh["fjord"].visible_addresses("mesa") == [f"10.40.1.{number}"]
    assert "source_stalled" not in mesh["fjord"].events()


class OriginForger:
    """A peer that opens several links to fjord and serves nonexistent origins."""

    def __init__(self, links: int) -> None:
        signer, clock = FakeSigner("fjord"), StampClock()
        own = OwnOrigin("fjord", signer, epoch=1, clock=clock, elements=OriginSet())
        me = Self("set", "fjord", "i-fjord", "uid-fjord", "test")
        new_remote = partial(RemoteOrigin, quota=SMALL)
        self.replica = Replica(me, own, FakeVerifier(), [], 0, new_remote, written=dict)
        self.now, self.names = 0.0, count()
        self.kept: list[Effect] = []
        """The effects that would write to the journal."""
        self.wanted: dict[int, list[str]] = {}
        """The origins that fjord has requested on each session."""
        for link in range(links):
            number, _ = self.replica.open_session("mesa", dialled=False, now=0.0)
            self.wanted[number] = []
            self.send(number, m.Hello(0, "set", "mesa", f"i-{link}", "uid-mesa", "test", 1 << 20))

    def send(self, number: int, message: m.Message) -> None:
        replica, wall_ns = self.replica, round(self.now * 1e9)
        effects = replica.receive(number, encode(message), self.now, wall_ns)
        effects += replica.tick(self.now, wall_ns)
        self.kept += [one for one in effects if isinstance(one, Store | Drop | Remember)]
        for session in self.wanted:
            while frames := replica.pull(session):
                told = [one for one in map(decode, frames) if isinstance(one, m.Want)]
                self.wanted[session] += [one.origin for one in told]

    def name(self, number: int, names: int) -> None:
        """Advertise new origins."""
        rows = [m.Advert(f"a{next(self.names)}", TOP, 0, b"") for _ in range(names)]
        self.send(number, m.Heads(tuple(rows)))

    def answer(self, number: int, *, head: bool) -> None:
        """Send a chunk, with or without a forged head, of the origin that was requested first."""
        if not self.wanted[number]:
            return
        origin = self.wanted[number].pop(0)
        entry = (pack([99, origin]), 5, 0, pack("x" * ENTRY))
        forged = Head(origin, 1, None, 5, 0, 1, bytes(32), 5, 5, b"", b"") if head else None
        self.send(number, m.Record(origin, b"", (b"mesa/1",)))
        chunk = m.Transfer(origin, 1, snapshot=True, start=0, to=5, entries=(entry,), head=forged)
        self.send(number, chunk)

    @property
    def staged(self) -> int:
        """The bytes of its chunks that fjord has staged."""
        kept = (one.intake.staging for one in self.replica.claimed.values())
        return sum(ENTRY * len(one.entries) for one in kept if one is not None)


said = st.tuples(
    st.integers(0, 2), st.sampled_from([1, 40, 200]), st.sampled_from([1, 20, 200]), st.booleans()
)


@pytest.mark.covers("P60", "T4")
@example(1, [(0, 40, 200, True)] * 5)
@given(st.integers(1, 3), st.lists(said, min_size=1, max_size=5))
def test_staged_data_of_forged_origins_is_bounded_and_freed_on_disconnect(
    links: int, script: list[tuple[int, int, int, bool]]
) -> None:
    liar = OriginForger(links)
    replica = liar.replica
    for turn, names, answers, head in script:
        number = 1 + turn % links
        liar.name(number, names)
        for _ in range(answers):
            liar.answer(number, head=head)
            assert len(replica.claimed) <= 2 * CLAIMS * links
            assert liar.staged <= STAGED * SMALL.state + 2 * ENTRY
        liar.now += 0.7
    assert liar.kept == []
    assert replica.remotes == {}
    assert replica.receiving.kept_out() == {}
    for number in liar.wanted:
        replica.close_session(number, liar.now)
    assert replica.claimed == {}


@pytest.mark.covers("P60")
def test_cluster_uid_from_a_hello_without_a_signed_head_is_not_pinned() -> None:
    mesh = ReplicaMesh("fjord")
    node = mesh["fjord"]
    thief = ScriptedPeer(node, "mesa")
    thief.hello(uid="whatever")
    thief.disconnect()
    node.save()
    mesh.crash("fjord")
    ScriptedOrigin(mesh, "mesa", key="2").publish("10.40.1.4")
    owner = ScriptedPeer(node, "mesa")
    owner.hello()
    assert node.replica.sessions[owner.number].rejected is None
    assert not any(name.startswith("uid/") for name in node.facts)
