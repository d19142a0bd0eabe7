"""Rules C6 and C7: resuming an interrupted transfer from another peer."""

from __future__ import annotations

from dataclasses import replace

import pytest

from crdt import ZERO, Version
from replicator.protocol import messages as m
from tests.support.puppets import Author, Puppet
from tests.support.replicas import World

FJORD, TUNDRA = "fjord", "tundra"
ADDRESSES = [f"10.20.{number // 250}.{number % 250}" for number in range(400)]
DELAY = 0.05
snapshot_and_delta = pytest.mark.parametrize("known", [False, True], ids=["snapshot", "delta"])


def half_transferred(*, floor: bool = False, known: bool = False) -> World:
    """Let tundra stage half of fjord's state from mesa. The relay steppe also holds it.

    With ``floor``, tombstones above the staged part were collected. With ``known``, tundra has an
    earlier state, so the transfer is a delta.
    """
    world = World("fjord", "mesa", "steppe", "tundra", chunk_bytes=2000)
    world.window = 2500
    fjord = world["fjord"]
    if known:
        fjord.publish("10.99.0.1")
        world.connect("fjord", "tundra")
        world.run(1.0)
        world.cut("tundra")
    fjord.publish(*ADDRESSES)
    if floor:
        fjord.publish(*ADDRESSES[1:])
        fjord.replica.own.move_floor(fjord.replica.own.elements.version.stamp, fjord.wall_ns)
        fjord.publish()
    world.connect("fjord", "mesa")
    world.connect("fjord", "steppe")
    world.run(3.0)
    world.sent.clear()
    world.connect("mesa", "tundra", delay=DELAY)
    world.connect("steppe", "tundra", delay=3 * DELAY)
    world.run(7.5 * DELAY)
    staging = world["tundra"].remote("fjord").intake.staging
    assert staging is not None
    assert staging.replaces is not known
    assert 100 < len(staging.entries) < 300
    return world


def sent_to_tundra(world: World) -> tuple[int, int]:
    """Return the bytes and entries of fjord's origin that tundra was sent."""
    sent = [x for x in world.sent if x.receiver == "tundra" and isinstance(x.message, m.Transfer)]
    of_fjord = [x for x in sent if isinstance(x.message, m.Transfer) and x.message.origin == FJORD]
    return sum(len(x.frame) for x in of_fjord), sum(x.entries for x in of_fjord)


def whole(world: World) -> int:
    """Count the entries of fjord's origin."""
    return len(world["fjord"].replica.own.elements)


@pytest.mark.covers("C6")
@snapshot_and_delta
def test_interrupted_transfer_resumes_from_another_peer(*, known: bool) -> None:
    world = half_transferred(known=known)
    world.cut("mesa", "tundra")
    world.run(20.0)
    assert world["tundra"].version("fjord") == world["fjord"].replica.own.elements.version
    assert len(world["tundra"].sees("fjord")) == len(ADDRESSES)
    size, entries = sent_to_tundra(world)
    assert entries <= 1.15 * whole(world), "only entries in flight may be sent twice"
    undisturbed = half_transferred(known=known)
    undisturbed.run(20.0)
    assert size <= 1.25 * sent_to_tundra(undisturbed)[0]
    assert world["tundra"].events() == []


@pytest.mark.covers("C7")
def test_snapshot_interrupted_below_the_floor_restarts() -> None:
    world = half_transferred(floor=True)
    world.cut("mesa", "tundra")
    world.run(20.0)
    assert world["tundra"].version("fjord") == world["fjord"].replica.own.elements.version
    assert len(world["tundra"].sees("fjord")) == len(ADDRESSES) - 1
    assert sent_to_tundra(world)[1] > 1.25 * whole(world)
    assert world["tundra"].events() == []


@snapshot_and_delta
def test_resumed_transfer_includes_changes_made_during_the_interruption(*, known: bool) -> None:
    world = half_transferred(known=known)
    world.cut("mesa", "tundra")
    world["fjord"].publish(*ADDRESSES[3:], "10.99.0.9", ready=False)
    world.run(20.0)
    assert world["tundra"].sees("fjord") == world["mesa"].sees("fjord")
    assert len(world.digests()) == 1
    assert world["tundra"].events() == []


def test_forged_partial_transfer_is_never_visible_and_causes_one_retry() -> None:
    world = World("fjord")
    author = Author(world, "tundra")
    author.publish("10.60.1.4", "10.60.1.5")
    liar, honest = Puppet(world["fjord"], "mesa"), Puppet(world["fjord"], "steppe")
    for puppet in (liar, honest):
        puppet.hello()
        puppet.say(m.Heads((author.advert,)))
    whole = author.transfer()
    (element, stamp, op, value), part = whole.entries[1], whole.entries[:1]
    forged = (element, stamp, op, value[:1] + bytes((value[1] ^ 1,)) + value[2:])
    liar.say(replace(whole, to=stamp, entries=(*part, forged), head=None))
    liar.gone()
    assert m.Want(TUNDRA, Version(1, stamp)) in honest.heard()
    honest.say(author.record, author.transfer(stamp, snapshot=False))
    assert world["fjord"].version("tundra") == ZERO
    assert m.Want(TUNDRA, ZERO, snapshot=True) in honest.heard()
    honest.say(author.record, whole)
    assert world["fjord"].sees("tundra") == ["10.60.1.4", "10.60.1.5"]


def synced_through_relay() -> tuple[World, Puppet, Puppet, Author]:
    """Link two relays, and commit a first state of tundra from the first."""
    world = World("fjord")
    world["fjord"].publish("10.20.1.4")
    author = Author(world, "tundra")
    author.publish("10.60.1.4", "10.60.1.5")
    puppets = Puppet(world["fjord"], "mesa"), Puppet(world["fjord"], "steppe")
    for puppet in puppets:
        puppet.hello()
    puppets[0].serve(author)
    assert world["fjord"].sees("tundra") == ["10.60.1.4", "10.60.1.5"]
    return world, *puppets, author


@pytest.mark.covers("C6")
@pytest.mark.parametrize("how", ["gone", "refused", "stalled"])
def test_new_source_that_is_behind_is_asked_from_the_committed_version(how: str) -> None:
    # The first source sent part of a newer head than the second holds. Keeping that part would hide
    # the older entry of an endpoint.
    world, first, second, author = synced_through_relay()
    base = author.head
    author.publish("10.60.1.4", "10.60.1.5", ready=False)
    middle, held = author.transfer(base.stamp, snapshot=False), author.advert
    author.publish("10.60.1.4", "10.60.1.5")
    late = author.transfer(base.stamp, snapshot=False)
    cut = late.entries[-2][1]
    first.say(replace(late, to=cut, entries=late.entries[:-1], head=None))
    second.say(m.Heads((held,)))
    asked = []
    if how == "gone":
        first.gone()
    elif how == "refused":
        assert late.head is not None
        forged = late.head.signed(b"x" * 32)
        first.say(replace(late, start=cut, entries=(), head=forged))
    else:
        for _ in range(30):
            first.say(m.Beat(1, 0, 0, b""))
            second.say(m.Beat(1, 0, 0, b""))
            world.run(0.1)
            asked += second.prove(author, middle.head)
    assert m.Want(TUNDRA, base.version) in [*asked, *second.heard()]
    second.say(author.record, middle)
    assert world["fjord"].events()[-1:] != ["mismatch"]
    assert world["fjord"].version("tundra") == held.version
    assert world["fjord"].sees("tundra") == ["10.60.1.4!", "10.60.1.5!"]


@pytest.mark.covers("C6")
def test_partial_transfer_of_a_newer_head_is_not_resumed_from_an_older_one() -> None:
    # The part ends exactly at the second source's version, but lacks an entry that the first source
    # had already superseded.
    world, first, second, author = synced_through_relay()
    base = author.head
    author.publish("10.60.1.4", "10.60.1.5", "10.60.1.6", ready=False)
    held, middle = author.advert, author.transfer(base.stamp, snapshot=False)
    author.publish("10.60.1.4", "10.60.1.6", ready=False)
    late = author.transfer(base.stamp, snapshot=False)
    first.say(m.Heads((author.advert,)))
    part = [entry for entry in late.entries if entry[1] <= held.version.stamp]
    assert len(part) < len(middle.entries)
    cut = replace(late, to=held.version.stamp, entries=tuple(part), head=None)
    first.say(cut)
    second.say(m.Heads((held,)))
    first.gone()
    assert second.heard()[-1] == m.Want(TUNDRA, base.version)
    second.say(author.record, middle)
    assert world["fjord"].events()[-1:] != ["mismatch"]
    assert world["fjord"].version("tundra") == held.version


def test_staged_data_is_freed_when_the_only_source_disconnects() -> None:
    # A staged transfer can be large, and another source may not appear for days.
    world, first, second, author = synced_through_relay()
    base = author.head
    second.gone()
    author.publish("10.60.1.6")
    late = author.transfer(base.stamp, snapshot=False)
    first.say(replace(late, to=late.entries[0][1], entries=late.entries[:1], head=None))
    remote = world["fjord"].remote("tundra")
    assert remote.intake.staging is not None
    first.gone()
    left = world["fjord"].remote("tundra")
    assert left.source is None
    assert left.intake.staging is None
