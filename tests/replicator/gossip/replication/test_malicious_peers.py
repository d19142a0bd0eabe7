"""Peers that forge data, violate the protocol or flood cannot corrupt a replica."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crdt import Version, pack
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import FRAME_LIMIT, encode
from replicator.gossip.replication.effects import Close, Effect
from replicator.gossip.replication.receiving import mismatch_problems
from replicator.gossip.replication.replica import ORIGIN_LIMIT
from tests.support.protocol_strategies import messages
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

FJORD, MESA, TUNDRA = "fjord", "mesa", "tundra"
ZERO = Version(0, 0)


def synced_with_peer() -> tuple[ReplicaMesh, ScriptedPeer, ScriptedOrigin]:
    """Return fjord, linked to a scripted mesa whose first state it has committed."""
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish("10.20.1.4")
    peer, author = ScriptedPeer(mesh["fjord"], "mesa"), ScriptedOrigin(mesh, "mesa")
    peer.hello()
    author.publish("10.40.1.4")
    peer.serve(author)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    peer.received()
    mesh["fjord"].notices.clear()
    return mesh, peer, author


def closed(effects: list[Effect]) -> list[tuple[int, str]]:
    """Return the code and reason of each Close effect."""
    return [(effect.code, effect.reason) for effect in effects if isinstance(effect, Close)]


# ---- broken frames ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("frame", "code"),
    [
        (b"", "bad_version"),
        (b"\x01\xc1", "bad_frame"),
        (b"\x01\x91\xd6\xff\x00\x00\x00\x01", "ext_not_allowed"),
        (b"\x01" + b"\xc0" * FRAME_LIMIT, "too_large"),
        (b"\x01" + b"\x91" * 2000, "bad_frame"),
    ],
)
def test_malformed_frame_closes_only_its_session_and_changes_no_state(
    frame: bytes, code: str
) -> None:
    mesh, peer, author = synced_with_peer()
    bystander = ScriptedPeer(mesh["fjord"], "tundra")
    bystander.hello()
    digest = mesh["fjord"].replica.announcements.digest()
    assert closed(peer.send_frame(frame)) == [(1008, code)]
    assert [x.code for x in peer.received() if isinstance(x, m.Reject)] == [code]
    assert mesh["fjord"].events() == ["peer_rejected"]
    assert mesh["fjord"].replica.announcements.digest() == digest
    # While the link closes, both valid and invalid frames are ignored.
    author.publish("10.66.6.6")
    assert peer.send(author.transfer()) == []
    assert peer.send_frame(b"\x01\xc1") == []
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert peer.received() == []
    assert not mesh["fjord"].replica.sessions[bystander.number].closing


def test_origin_is_requested_from_a_relay_at_once_when_its_source_sends_a_bad_frame() -> None:
    mesh, peer, author = synced_with_peer()
    relay = ScriptedPeer(mesh["fjord"], "tundra")
    relay.hello()
    author.publish("10.40.1.5")
    relay.send(m.Heads((author.advert,)))
    relay.received()
    peer.send_frame(b"")
    assert [type(x) for x in relay.received()] == [m.Want]
    relay.send(author.record, author.transfer())
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.5"]


def test_reject_message_closes_the_session_and_is_logged() -> None:
    mesh, peer, _ = synced_with_peer()
    assert closed(peer.send(m.Reject("some_code", "why"))) == [(1000, "some_code")]
    (notice,) = mesh["fjord"].notices
    assert notice.event == "rejected_by_peer"
    assert notice.fields == {"peer": "mesa", "code": "some_code", "detail": "why"}


@pytest.mark.parametrize(
    "message",
    [
        m.Heads(()),
        m.Want(FJORD, ZERO),
        m.Stop(FJORD),
        m.Beat(1, 0, 0, b""),
        m.Record(FJORD, b"k", (b"c",)),
        m.Unknown(99),
    ],
    ids=lambda message: type(message).__name__,
)
def test_message_before_the_hello_closes_the_session(message: m.Message) -> None:
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish()
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    assert closed(peer.send(message)) == [(1008, "hello_expected")]


@pytest.mark.covers("P47")
def test_unknown_message_type_is_ignored() -> None:
    _, peer, _ = synced_with_peer()
    assert peer.send(m.Unknown(99)) == []


@pytest.mark.covers("EC41", "EC51", "EC57")
@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"clusterset": "staging"}, "clusterset_mismatch"),
        ({"cluster": "tundra"}, "identity_mismatch"),
        ({"uid": "uid-other"}, "cluster_id_conflict"),
        ({"instance": "fjord.1"}, "peer_is_self_or_duplicate"),
    ],
)
def test_hello_with_a_conflicting_identity_gets_only_a_reject(
    fields: dict[str, object], code: str
) -> None:
    mesh, peer, _ = synced_with_peer()
    other = ScriptedPeer(mesh["fjord"], "mesa")
    other.received()
    assert closed(other.hello(**fields)) == [(1008, code)]
    assert [type(x) for x in other.received()] == [m.Reject]
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert mesh["fjord"].facts == {"uid/mesa": b"uid-mesa"}
    assert not mesh["fjord"].replica.sessions[peer.number].closing


# ---- forged and replayed data --------------------------------------------------------------------


@pytest.mark.covers("EC57", "P40")
def test_transfer_with_an_element_of_another_cluster_is_rejected() -> None:
    mesh, peer, author = synced_with_peer()
    stolen = ScriptedOrigin(mesh, "fjord")
    stolen.publish("10.20.1.4")
    author.publish("10.40.1.5")
    real = author.transfer()
    element = next(iter(stolen.own.elements.live()))[0]
    for op, value in ((1, b"\xc0"), (0, b"\xc0")):
        mesh, peer, author = synced_with_peer()
        author.publish("10.40.1.5")
        real = author.transfer()
        entries = (*real.entries, (element, real.to, op, value))
        assert closed(peer.send(replace(real, entries=entries))) == [(1008, "not_owner")]
        assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
        assert mesh["fjord"].visible_addresses("fjord") == ["10.20.1.4"]


def test_entry_that_violates_the_schema_rejects_the_whole_transfer() -> None:
    mesh, peer, author = synced_with_peer()
    author.publish("10.40.1.5")
    real = author.transfer()
    bad = (pack([1, "mesa", "shop"]), real.to, 0, pack([]))
    transfer = replace(real, entries=(*real.entries, bad))
    assert closed(peer.send(transfer)) == [(1008, "bad_entry")]
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]


def test_bad_signature_on_a_peers_own_head_closes_its_link() -> None:
    mesh, peer, author = synced_with_peer()
    author.publish("10.40.1.5")
    forged = replace(author.transfer(), head=author.head.signed(b"x" * 32))
    assert closed(peer.send(forged)) == [(1008, "bad_signature")]
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]


def relayed(*relays: str) -> tuple[ReplicaMesh, list[ScriptedPeer], ScriptedOrigin]:
    """Link relays that all advertise tundra. The node subscribes to the first."""
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish("10.20.1.4")
    peers, author = (
        [ScriptedPeer(mesh["fjord"], name) for name in relays],
        ScriptedOrigin(mesh, "tundra"),
    )
    author.publish("10.60.1.4")
    for peer in peers:
        peer.hello()
        peer.received()
        peer.send(m.Heads((author.advert,)))
    return mesh, peers, author


def wants(peer: ScriptedPeer) -> list[m.Want]:
    """Return the Want messages that a peer has received."""
    return [x for x in peer.received() if isinstance(x, m.Want)]


FORGED: dict[str, Callable[[ScriptedOrigin], m.Transfer]] = {
    "a signature": lambda a: replace(a.transfer(), head=a.head.signed(b"x" * 32)),
    "a count": lambda a: replace(a.transfer(), head=replace(a.head, count=9)),
    "another time": lambda a: replace(a.transfer(), head=replace(a.head, issued_at=9)),
}


@pytest.mark.covers("EC57", "P34")
@pytest.mark.parametrize("name", FORGED)
def test_relay_with_a_forged_head_is_replaced_but_keeps_its_link(name: str) -> None:
    mesh, (liar, honest), author = relayed("mesa", "steppe")
    assert wants(liar) == [m.Want(TUNDRA, ZERO)]
    effects = liar.send(author.record, FORGED[name](author))
    assert closed(effects) == []
    assert mesh["fjord"].events() == ["head_refused"]
    assert mesh["fjord"].version("tundra") == ZERO
    assert [type(x) for x in liar.received()] == [m.Stop]
    assert wants(honest) == [m.Want(TUNDRA, ZERO)]
    honest.send(author.record, author.transfer())
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.4"]


def test_head_from_an_untrusted_ca_backs_off_without_closing_the_relay() -> None:
    # The last head of a disconnected origin can chain to a root that newer agents do not trust.
    mesh, (relay,), author = relayed("mesa")
    mesh["fjord"].verifier.untrusted.add("tundra")
    spent = []
    for _ in range(8):
        relay.send(author.record, author.transfer())
        began = mesh.now
        while not wants(relay):
            mesh.run(0.1)
            relay.send(m.Beat(1, 0, 0, b""))
        spent.append(round(mesh.now - began))
    assert spent == [0, 1, 2, 4, 8, 16, 32, 32]
    assert not mesh["fjord"].replica.sessions[relay.number].closing
    assert mesh["fjord"].version("tundra") == ZERO


@pytest.mark.covers("P35")
def test_incomplete_transfer_is_retried_as_a_snapshot_then_from_another_relay() -> None:
    mesh, (relay, other), author = relayed("mesa", "steppe")
    real = author.transfer()
    mixed = replace(real, entries=real.entries[:-1])
    relay.received()
    relay.send(author.record, mixed)
    assert mesh["fjord"].events() == ["mismatch"]
    # The same source gets one attempt with a snapshot before the node switches.
    assert wants(relay) == [m.Want(TUNDRA, ZERO, snapshot=True)]
    relay.send(mixed)
    assert wants(other) == [m.Want(TUNDRA, ZERO, snapshot=True)]
    other.send(author.record, real)
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.4"]
    assert mesh["fjord"].replica.receiving.mismatches == 2


@pytest.mark.covers("P38")
def test_source_with_repeated_digest_mismatches_is_retried_with_backoff() -> None:
    mesh, peer, author = synced_with_peer()
    author.publish("10.40.1.5")
    bad = replace(author.transfer(), entries=author.transfer().entries[:-1])
    asked = 0
    for _ in range(600):
        peer.send(bad, m.Beat(1, 0, 0, b""))
        asked += len(wants(peer))
        mesh.run(0.1)
    assert 3 <= asked <= 9
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    remotes = mesh["fjord"].replica.remotes
    assert [problem.code for problem in mismatch_problems(remotes)] == ["digest_mismatch"]
    for _ in range(600):
        peer.send(m.Beat(1, 0, 0, b""))
        if wants(peer):
            break
        mesh.run(0.1)
    else:
        pytest.fail("the source was never asked again")
    peer.send(author.transfer())
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.5"]
    assert mismatch_problems(remotes) == []


@pytest.mark.covers("P36")
def test_relay_that_replays_an_old_head_is_replaced() -> None:
    mesh, (liar, honest), author = relayed("mesa", "steppe")
    old = author.transfer()
    liar.send(author.record, old)
    author.publish("10.60.1.5")
    mesh.run(30.0)
    for peer in (liar, honest):
        peer.disconnect()
    liar, honest = (ScriptedPeer(mesh["fjord"], name) for name in ("mesa", "steppe"))
    for peer in (liar, honest):
        peer.hello()
        peer.send(m.Heads((author.advert,)))
    assert len(wants(liar)) == 1
    asked = []
    for _ in range(30):
        # Old data does not count as progress, even if it arrives in time.
        liar.send(old, m.Beat(1, 0, 0, b""))
        honest.send(m.Beat(1, 0, 0, b""))
        mesh.run(0.1)
        asked += honest.send_head_if_wanted(author)
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.4"]
    assert len(asked) == 1
    honest.send(author.record, author.transfer())
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.5"]


def test_relay_that_sends_only_chunks_beyond_a_gap_is_replaced() -> None:
    mesh, (liar, honest), author = relayed("mesa", "steppe")
    stamp = author.head.stamp
    gap = m.Transfer(TUNDRA, epoch=1, snapshot=True, start=stamp, to=stamp, entries=(), head=None)
    for _ in range(25):
        liar.send(gap, m.Beat(1, 0, 0, b""))
        honest.send(m.Beat(1, 0, 0, b""))
        mesh.run(0.1)
    assert len(wants(honest)) == 1


@pytest.mark.covers("P32")
def test_writer_of_an_older_epoch_is_replaced_and_then_ignored() -> None:
    mesh, zombie, old = synced_with_peer()
    old.publish("10.66.6.6")
    present = ScriptedOrigin(mesh, "mesa", epoch=5)
    present.publish("10.40.1.5")
    relay = ScriptedPeer(mesh["fjord"], "tundra")
    relay.hello()
    relay.received()
    relay.send(m.Heads((present.advert,)))
    asked = []
    for _ in range(40):
        zombie.send(m.Beat(1, 0, 0, b""))
        relay.send(m.Beat(1, 0, 0, b""))
        mesh.run(0.1)
        asked += relay.send_head_if_wanted(present)
    assert len(asked) == 1
    relay.send(present.record, present.transfer())
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.5"]
    mesh.run(5.0)
    zombie.send(old.transfer())
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.5"]


def test_certificate_record_is_resent_for_each_subscription() -> None:
    # The peer discards a record that arrives while it has no subscription.
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish("10.20.1.4")
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    peer.hello()
    for _ in range(2):
        peer.send(m.Want(FJORD, ZERO))
        assert [x for x in peer.received() if isinstance(x, m.Record)] != []
        peer.send(m.Stop(FJORD))


# ---- floods -------------------------------------------------------------------------------------


def adverts(count: int, first: int = 0) -> list[m.Heads]:
    """Return adverts for nonexistent origins, a thousand per message."""
    rows = [m.Advert(f"c{n}", Version(1, 1), 0, b"") for n in range(first, first + count)]
    return [m.Heads(tuple(rows[at : at + 1000])) for at in range(0, count, 1000)]


def test_peer_that_advertises_too_many_origins_is_disconnected() -> None:
    _, peer, _ = synced_with_peer()
    effects = peer.send(*adverts(ORIGIN_LIMIT + 1))
    assert closed(effects) == [(1008, "too_large")]


def test_subscriptions_to_unknown_origins_are_limited_and_queue_no_work() -> None:
    mesh, peer, _ = synced_with_peer()
    for number in range(ORIGIN_LIMIT):
        peer.send(m.Want(f"c{number}", ZERO))
    peer.received()
    session = mesh["fjord"].replica.sessions[peer.number]
    assert session.ready == {}
    assert closed(peer.send(m.Want("more", ZERO))) == [(1008, "too_large")]


def test_unrequested_certificate_records_are_discarded() -> None:
    mesh, peer, _ = synced_with_peer()
    for number in range(100):
        peer.send(m.Record(f"c{number}", b"key", (b"x" * 16_000,)))
    session = mesh["fjord"].replica.sessions[peer.number]
    assert set(session.records) == {MESA}


@pytest.mark.extended
def test_peer_that_provokes_replies_without_reading_them_is_disconnected() -> None:
    mesh, peer, _ = synced_with_peer()
    gap = m.Transfer(MESA, epoch=9, snapshot=True, start=5, to=5, entries=(), head=None)
    for _ in range(10_100):
        peer.send(gap)
    effects = mesh["fjord"].replica.tick(mesh.now, mesh["fjord"].wall_ns)
    assert closed(effects) == [(1000, "does not read")]


def test_unrequested_transfer_is_ignored() -> None:
    mesh, peer, _ = synced_with_peer()
    author = ScriptedOrigin(mesh, "tundra")
    author.publish("10.60.1.4")
    assert peer.send(author.transfer()) == []
    assert "tundra" not in mesh["fjord"].replica.remotes


def test_link_from_a_second_agent_of_our_own_cluster_is_rejected() -> None:
    mesh, _, _ = synced_with_peer()
    sibling = ScriptedPeer(mesh["fjord"], "fjord")
    assert closed(sibling.hello(instance="another")) == [(1008, "peer_is_self_or_duplicate")]
    assert closed(sibling.hello(instance="another")) == []


@pytest.mark.extended
def test_many_adverts_are_split_into_frames_with_the_peers_origin_first() -> None:
    mesh, _, _ = synced_with_peer()
    node = mesh["fjord"]
    for number in range(1500):
        author = ScriptedOrigin(mesh, f"c{number}")
        author.publish("10.60.1.4")
        remote = RemoteOrigin(author.own.origin)
        assert remote.restore(author.own.elements, author.head, author.record)
        node.replica.remotes[remote.origin] = remote
    mesh.monitor.born(node.process)
    late = ScriptedPeer(node, "c777")
    late.hello()
    told = [x for x in late.received() if isinstance(x, m.Heads)]
    assert [len(x.adverts) for x in told] == [1000, 502]
    assert told[0].adverts[0].origin == "c777"
    assert all(len(encode(x)) < FRAME_LIMIT for x in told)


class ErraticPeer:
    """A peer that holds the keys of two clusters and sends arbitrary messages in any order."""

    def __init__(self) -> None:
        self.mesh, self.peer, self.author = synced_with_peer()
        self.second = ScriptedOrigin(self.mesh, "tundra")
        self.second.publish("10.60.1.4")
        self.kept: list[m.Message] = []

    def step(self, roll: int, drawn: m.Message, part: int) -> None:
        """Send a valid, stale, truncated or random message."""
        author = self.author if roll % 2 else self.second
        if roll < 4:
            author.publish(f"10.40.1.{part}")
        elif roll < 6:
            author.own.open_epoch(author.own.epoch)
            author.publish(f"10.40.1.{part}")
        real = author.transfer(snapshot=roll % 3 != 0)
        cut = max(1, min(part, len(real.entries)))
        entries = real.entries[:cut]
        chunk = replace(real, entries=entries, to=max(e[1] for e in entries), head=None)
        says: list[m.Message] = [
            m.Heads((author.advert,)),
            author.record,
            real,
            chunk,
            replace(real, start=min(e[1] for e in real.entries) - 1),
            drawn,
            m.Want(FJORD, author.head.version, snapshot=bool(part % 2)),
        ]
        self.kept += says[:4]
        self.peer.send(says[roll % len(says)], self.kept[part % len(self.kept)])
        self.peer.received()
        self.mesh.run(0.1 * part)
        if self.mesh["fjord"].replica.sessions[self.peer.number].closing:
            self.peer.disconnect()
            self.peer = ScriptedPeer(self.mesh["fjord"], "mesa")
            self.peer.hello()


@pytest.mark.extended
@pytest.mark.covers("P12")
@settings(max_examples=60)
@given(st.lists(st.tuples(st.integers(0, 30), messages, st.integers(0, 9)), max_size=25))
def test_arbitrary_message_sequences_expose_only_signed_states(
    script: list[tuple[int, m.Message, int]],
) -> None:
    # After every message, the monitor checks that no partial, mixed or older state is visible. An
    # unexpected exception also fails the test.
    liar = ErraticPeer()
    for roll, drawn, part in script:
        liar.step(roll, drawn, part)
    assert liar.mesh["fjord"].visible_addresses("fjord") == ["10.20.1.4"]
    honest = ScriptedPeer(liar.mesh["fjord"], "steppe")
    honest.hello()
    author = ScriptedOrigin(liar.mesh, "steppe")
    author.publish("10.50.1.4")
    honest.serve(author)
    assert liar.mesh["fjord"].visible_addresses("steppe") == ["10.50.1.4"]
