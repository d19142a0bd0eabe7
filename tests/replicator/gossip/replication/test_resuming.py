"""Rules C6 and C7: resuming an interrupted transfer from another peer."""

from dataclasses import replace

import pytest

from crdt import ZERO, Version
from replicator.gossip.protocol import messages as m
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

FJORD, TUNDRA = "fjord", "tundra"
ADDRESSES = [f"10.20.{number // 250}.{number % 250}" for number in range(400)]
DELAY = 0.05
snapshot_and_delta = pytest.mark.parametrize("known", [False, True], ids=["snapshot", "delta"])


def half_transferred(*, floor: bool = False, known: bool = False) -> ReplicaMesh:
    """Let tundra stage half of fjord's state from mesa. The relay steppe also holds it.

    With ``floor``, tombstones above the staged part were collected. With ``known``, tundra has an
    earlier state, so the transfer is a delta.
    """
    mesh = ReplicaMesh("fjord", "mesa", "steppe", "tundra", chunk_bytes=2000)
    mesh.window = 2500
    fjord = mesh["fjord"]
    if known:
        fjord.publish("10.99.0.1")
        mesh.connect("fjord", "tundra")
        mesh.run(1.0)
        mesh.cut("tundra")
    fjord.publish(*ADDRESSES)
    if floor:
        fjord.publish(*ADDRESSES[1:])
        fjord.replica.own.move_floor(fjord.replica.own.elements.version.stamp, fjord.wall_ns)
        fjord.publish()
    mesh.connect("fjord", "mesa")
    mesh.connect("fjord", "steppe")
    mesh.run(3.0)
    mesh.sent.clear()
    mesh.connect("mesa", "tundra", delay=DELAY)
    mesh.connect("steppe", "tundra", delay=3 * DELAY)
    mesh.run(7.5 * DELAY)
    staging = mesh["tundra"].remote("fjord").intake.staging
    assert staging is not None
    assert staging.replaces is not known
    assert 100 < len(staging.entries) < 300
    return mesh


def sent_to_tundra(mesh: ReplicaMesh) -> tuple[int, int]:
    """Return the bytes and entries of fjord's origin that tundra was sent."""
    sent = [x for x in mesh.sent if x.receiver == "tundra" and isinstance(x.message, m.Transfer)]
    of_fjord = [x for x in sent if isinstance(x.message, m.Transfer) and x.message.origin == FJORD]
    return sum(len(x.frame) for x in of_fjord), sum(x.entries for x in of_fjord)


def whole(mesh: ReplicaMesh) -> int:
    """Count the entries of fjord's origin."""
    return len(mesh["fjord"].replica.own.elements)


@pytest.mark.extended
@pytest.mark.covers("C6", "P16")
@snapshot_and_delta
def test_interrupted_transfer_resumes_from_another_peer(*, known: bool) -> None:
    mesh = half_transferred(known=known)
    mesh.cut("mesa", "tundra")
    mesh.run(20.0)
    assert mesh["tundra"].version("fjord") == mesh["fjord"].replica.own.elements.version
    assert len(mesh["tundra"].visible_addresses("fjord")) == len(ADDRESSES)
    size, entries = sent_to_tundra(mesh)
    assert entries <= 1.15 * whole(mesh), "only entries in flight may be sent twice"
    undisturbed = half_transferred(known=known)
    undisturbed.run(20.0)
    assert size <= 1.25 * sent_to_tundra(undisturbed)[0]
    assert mesh["tundra"].events() == []


@pytest.mark.covers("C7", "P16")
def test_snapshot_interrupted_below_the_floor_restarts() -> None:
    mesh = half_transferred(floor=True)
    mesh.cut("mesa", "tundra")
    mesh.run(20.0)
    assert mesh["tundra"].version("fjord") == mesh["fjord"].replica.own.elements.version
    assert len(mesh["tundra"].visible_addresses("fjord")) == len(ADDRESSES) - 1
    assert sent_to_tundra(mesh)[1] > 1.25 * whole(mesh)
    assert mesh["tundra"].events() == []


@snapshot_and_delta
def test_resumed_transfer_includes_changes_made_during_the_interruption(*, known: bool) -> None:
    mesh = half_transferred(known=known)
    mesh.cut("mesa", "tundra")
    mesh["fjord"].publish(*ADDRESSES[3:], "10.99.0.9", ready=False)
    mesh.run(20.0)
    assert mesh["tundra"].visible_addresses("fjord") == mesh["mesa"].visible_addresses("fjord")
    assert len(mesh.digests()) == 1
    assert mesh["tundra"].events() == []


def test_forged_partial_transfer_is_never_visible_and_causes_one_retry() -> None:
    mesh = ReplicaMesh("fjord")
    author = ScriptedOrigin(mesh, "tundra")
    author.publish("10.60.1.4", "10.60.1.5")
    liar, honest = ScriptedPeer(mesh["fjord"], "mesa"), ScriptedPeer(mesh["fjord"], "steppe")
    for peer in (liar, honest):
        peer.hello()
        peer.send(m.Heads((author.advert,)))
    whole = author.transfer()
    (element, stamp, op, value), part = whole.entries[1], whole.entries[:1]
    forged = (element, stamp, op, value[:1] + bytes((value[1] ^ 1,)) + value[2:])
    liar.send(replace(whole, to=stamp, entries=(*part, forged), head=None))
    liar.disconnect()
    assert m.Want(TUNDRA, Version(1, stamp)) in honest.received()
    honest.send(author.record, author.transfer(stamp, snapshot=False))
    assert mesh["fjord"].version("tundra") == ZERO
    assert m.Want(TUNDRA, ZERO, snapshot=True) in honest.received()
    honest.send(author.record, whole)
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.4", "10.60.1.5"]


def synced_through_relay() -> tuple[ReplicaMesh, ScriptedPeer, ScriptedPeer, ScriptedOrigin]:
    """Link two relays, and commit a first state of tundra from the first."""
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish("10.20.1.4")
    author = ScriptedOrigin(mesh, "tundra")
    author.publish("10.60.1.4", "10.60.1.5")
    peers = ScriptedPeer(mesh["fjord"], "mesa"), ScriptedPeer(mesh["fjord"], "steppe")
    for peer in peers:
        peer.hello()
    peers[0].serve(author)
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.4", "10.60.1.5"]
    return mesh, *peers, author


@pytest.mark.covers("C6", "P16")
@pytest.mark.parametrize("how", ["gone", "refused", "stalled"])
def test_new_source_that_is_behind_is_asked_from_the_committed_version(how: str) -> None:
    # The first source sent part of a newer head than the second holds. Keeping that part would hide
    # the older entry of an endpoint.
    mesh, first, second, author = synced_through_relay()
    base = author.head
    author.publish("10.60.1.4", "10.60.1.5", ready=False)
    middle, held = author.transfer(base.stamp, snapshot=False), author.advert
    author.publish("10.60.1.4", "10.60.1.5")
    late = author.transfer(base.stamp, snapshot=False)
    cut = late.entries[-2][1]
    first.send(replace(late, to=cut, entries=late.entries[:-1], head=None))
    second.send(m.Heads((held,)))
    asked = []
    if how == "gone":
        first.disconnect()
    elif how == "refused":
        assert late.head is not None
        forged = late.head.signed(b"x" * 32)
        first.send(replace(late, start=cut, entries=(), head=forged))
    else:
        for _ in range(30):
            first.send(m.Beat(1, 0, 0, b""))
            second.send(m.Beat(1, 0, 0, b""))
            mesh.run(0.1)
            asked += second.send_head_if_wanted(author, middle.head)
    assert m.Want(TUNDRA, base.version) in [*asked, *second.received()]
    second.send(author.record, middle)
    assert mesh["fjord"].events()[-1:] != ["mismatch"]
    assert mesh["fjord"].version("tundra") == held.version
    assert mesh["fjord"].visible_addresses("tundra") == ["10.60.1.4!", "10.60.1.5!"]


@pytest.mark.covers("C6", "P16")
def test_partial_transfer_of_a_newer_head_is_not_resumed_from_an_older_one() -> None:
    # The part ends exactly at the second source's version, but lacks an entry that the first source
    # had already superseded.
    mesh, first, second, author = synced_through_relay()
    base = author.head
    author.publish("10.60.1.4", "10.60.1.5", "10.60.1.6", ready=False)
    held, middle = author.advert, author.transfer(base.stamp, snapshot=False)
    author.publish("10.60.1.4", "10.60.1.6", ready=False)
    late = author.transfer(base.stamp, snapshot=False)
    first.send(m.Heads((author.advert,)))
    part = [entry for entry in late.entries if entry[1] <= held.version.stamp]
    assert len(part) < len(middle.entries)
    cut = replace(late, to=held.version.stamp, entries=tuple(part), head=None)
    first.send(cut)
    second.send(m.Heads((held,)))
    first.disconnect()
    assert second.received()[-1] == m.Want(TUNDRA, base.version)
    second.send(author.record, middle)
    assert mesh["fjord"].events()[-1:] != ["mismatch"]
    assert mesh["fjord"].version("tundra") == held.version


def test_staged_data_is_freed_when_the_only_source_disconnects() -> None:
    # A staged transfer can be large, and another source may not appear for days.
    mesh, first, second, author = synced_through_relay()
    base = author.head
    second.disconnect()
    author.publish("10.60.1.6")
    late = author.transfer(base.stamp, snapshot=False)
    first.send(replace(late, to=late.entries[0][1], entries=late.entries[:1], head=None))
    remote = mesh["fjord"].remote("tundra")
    assert remote.intake.staging is not None
    first.disconnect()
    left = mesh["fjord"].remote("tundra")
    assert left.source is None
    assert left.intake.staging is None
