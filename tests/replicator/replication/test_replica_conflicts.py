"""Conflicting heads: a peer holds a newer head of our own origin, or a version has two states."""

from __future__ import annotations

from dataclasses import replace
from itertools import permutations

import pytest

from crdt import Version
from replicator.protocol import messages as m
from replicator.protocol.codec import decode_head
from tests.support.puppets import Author, Puppet
from tests.support.replicas import World

FJORD, TUNDRA = "fjord", "tundra"


def empty_node_with_peer() -> tuple[World, Puppet]:
    world = World("fjord")
    puppet = Puppet(world["fjord"], "mesa")
    puppet.hello()
    puppet.heard()
    return world, puppet


def previous_writer(world: World, *, epoch: int = 1) -> Author:
    """Return the writer of the node's origin from before its disk was lost."""
    author = Author(world, "fjord", epoch=epoch)
    author.publish("10.20.1.4")
    return author


def head_only(author: Author) -> m.Transfer:
    """Return a transfer with only the head, which answers a request for proof."""
    return author.transfer(author.head.stamp, snapshot=False)


def test_signed_newer_head_of_our_own_origin_opens_a_higher_epoch() -> None:
    world, puppet = empty_node_with_peer()
    author = previous_writer(world)
    own = world["fjord"].replica.own
    session = world["fjord"].replica.sessions[puppet.number]
    puppet.say(m.Heads((author.advert,)))
    assert puppet.heard() == [m.Want(FJORD, author.head.version)]
    assert (own.epoch, session.answered) == (1, False)
    puppet.say(author.record, head_only(author))
    assert (own.epoch, session.answered) == (2, True)
    assert m.Stop(FJORD) in puppet.heard()
    assert world["fjord"].events() == ["own_origin_ahead"]
    world["fjord"].publish("10.20.1.5")
    assert own.head is not None
    assert own.head.epoch == 2


def test_same_newer_head_from_several_peers_opens_only_one_epoch() -> None:
    world, puppet = empty_node_with_peer()
    author = previous_writer(world)
    other = Puppet(world["fjord"], "tundra")
    other.hello()
    for peer in (puppet, other):
        peer.say(m.Heads((author.advert,)))
    for peer in (puppet, other):
        peer.say(author.record, head_only(author))
    assert world["fjord"].replica.own.epoch == 2
    puppet.say(m.Heads((author.advert,)))
    assert not any(isinstance(x, m.Want) for x in puppet.heard()[1:])


@pytest.mark.parametrize("epoch", [1, 2**62, 2**63 - 1])
def test_unproven_advert_of_our_own_origin_does_not_change_the_epoch(epoch: int) -> None:
    # Otherwise any peer could exhaust the epochs, after which no head can be published.
    world, puppet = empty_node_with_peer()
    puppet.say(m.Heads((m.Advert(FJORD, Version(epoch, 2**62), 0, b""),)))
    assert world["fjord"].replica.own.epoch == 1
    forged = Author(world, "fjord", epoch=epoch)
    forged.publish("10.66.6.6")
    bad = forged.head.signed(b"x" * 32)
    transfer = m.Transfer(FJORD, epoch, False, bad.stamp, bad.stamp, (), bad)  # noqa: FBT003
    puppet.say(forged.record, transfer)
    assert world["fjord"].replica.own.epoch == 1
    assert world["fjord"].events() == ["head_refused"]
    # The peer counts as having answered, so startup does not wait for it.
    assert world["fjord"].replica.sessions[puppet.number].answered
    assert not world["fjord"].replica.sessions[puppet.number].closing


def test_own_head_without_a_certificate_record_does_not_change_the_epoch() -> None:
    world, puppet = empty_node_with_peer()
    author = previous_writer(world)
    puppet.say(m.Heads((author.advert,)), head_only(author))
    assert world["fjord"].replica.own.epoch == 1
    assert world["fjord"].events() == ["head_refused"]


def test_chunk_before_the_proof_of_our_own_head_is_skipped() -> None:
    world, puppet = empty_node_with_peer()
    author = previous_writer(world)
    puppet.say(m.Heads((author.advert,)), author.record)
    stamp = author.head.stamp
    chunk = m.Transfer(FJORD, epoch=1, snapshot=True, start=0, to=stamp, entries=(), head=None)
    assert puppet.say(chunk) == []
    puppet.say(head_only(author))
    assert world["fjord"].replica.own.epoch == 2


def test_previous_writers_head_opens_an_epoch_even_if_our_stamp_is_higher() -> None:
    world, puppet = empty_node_with_peer()
    author = previous_writer(world)
    puppet.say(m.Heads((author.advert,)), author.record)
    world.run(1.0)
    world["fjord"].publish("10.20.1.4")
    puppet.say(head_only(author))
    assert world["fjord"].replica.own.epoch == 2
    assert world["fjord"].events() == ["own_origin_ahead"]


def test_adverts_of_heads_that_we_published_do_not_open_an_epoch() -> None:
    world, puppet = empty_node_with_peer()
    heads = []
    for number in range(3):
        world["fjord"].publish(f"10.20.1.{number}")
        heads.append(world["fjord"].replica.own.head)
        world.run(1.0)
    for head in heads:
        assert head is not None
        puppet.heard()
        advert = m.Advert(FJORD, head.version, head.floor, head.root[:8])
        puppet.say(m.Heads((advert,)))
        assert not any(isinstance(message, m.Want) for message in puppet.heard())
    assert world["fjord"].replica.own.epoch == 1
    assert world["fjord"].events() == []


def test_empty_heads_message_counts_as_the_peers_startup_answer() -> None:
    world, puppet = empty_node_with_peer()
    session = world["fjord"].replica.sessions[puppet.number]
    assert not session.answered
    puppet.say(m.Heads(()))
    assert session.answered


@pytest.mark.parametrize("which", ["root", "floor"])
def test_different_state_at_our_own_version_opens_a_higher_epoch(which: str) -> None:
    world, puppet = empty_node_with_peer()
    node, author = world["fjord"], Author(world, "fjord")
    author.publish("10.20.1.4", "10.20.1.5")
    node.publish("10.20.1.9")
    own = node.replica.own
    assert own.head is not None
    theirs = author.head
    if which == "floor":
        theirs = author.signed(replace(own.head, floor=own.head.stamp, key_id=author.head.key_id))
    assert theirs.version == own.head.version
    advert = m.Advert(FJORD, theirs.version, theirs.floor, theirs.root[:8])
    puppet.heard()
    puppet.say(m.Heads((advert,)))
    assert puppet.heard() == [m.Want(FJORD, theirs.version)]
    answer = m.Transfer(FJORD, 1, False, theirs.stamp, theirs.stamp, (), theirs)  # noqa: FBT003
    puppet.say(author.record, answer)
    assert own.epoch == 2
    assert node.events() == ["own_origin_ahead"]
    # Seeing the same head again before the epoch is published does not open another.
    puppet.say(m.Heads((advert,)), answer)
    assert own.epoch == 2


def test_our_own_state_opens_no_epoch_while_the_next_batch_is_sealed() -> None:
    world, puppet = empty_node_with_peer()
    node = world["fjord"]
    node.publish("10.20.1.4")
    own = node.replica.own
    assert own.head is not None
    former_head = own.head
    node.say("10.20.1.5")
    sealed = own.seal(node.wall_ns).head
    puppet.heard()
    for head in (former_head, sealed):
        puppet.say(m.Heads((m.Advert(FJORD, head.version, head.floor, head.root[:8]),)))
    assert puppet.heard() == []
    puppet.say(m.Heads((m.Advert(FJORD, former_head.version, 0, b"\xff" * 8),)))
    assert puppet.heard() == [m.Want(FJORD, former_head.version)]
    # The answer is our own state, so the epoch stays.
    span = (former_head.stamp, former_head.stamp)
    answer = m.Transfer(FJORD, 1, False, *span, (), former_head)  # noqa: FBT003
    assert own.record is not None
    puppet.say(own.record, answer)
    assert own.epoch == 1


# ---- equivocation -------------------------------------------------------------------------------


def forks(world: World) -> list[Author]:
    """Return two writers that signed different states for one version, smaller root first."""
    authors = [Author(world, "tundra"), Author(world, "tundra")]
    for author, address in zip(authors, ("10.60.1.4", "10.66.6.6"), strict=True):
        author.publish(address)
    assert authors[0].head.version == authors[1].head.version
    return sorted(authors, key=lambda author: author.head.root)


def two_relays(held: Author, world: World) -> tuple[Puppet, Puppet]:
    """Link two peers, and let the first serve one state of tundra."""
    world["fjord"].publish()
    first, second = (Puppet(world["fjord"], name) for name in ("mesa", "steppe"))
    for puppet in (first, second):
        puppet.hello()
    first.serve(held)
    first.heard()
    second.heard()
    return first, second


def test_equivocation_is_reported_with_both_heads_and_the_larger_root_wins() -> None:
    world = World("fjord")
    smaller, larger = forks(world)
    _, second = two_relays(smaller, world)
    second.say(m.Heads((larger.advert,)))
    assert second.heard() == [m.Want(TUNDRA, larger.head.version)]
    second.say(larger.record, head_only(larger))
    (notice,) = world["fjord"].notices
    assert notice.event == "equivocation"
    assert decode_head(bytes.fromhex(str(notice.fields["held"]))) == smaller.head
    assert decode_head(bytes.fromhex(str(notice.fields["met"]))) == larger.head
    assert m.Want(TUNDRA, smaller.head.version, snapshot=True) in second.heard()
    second.say(larger.transfer())
    assert world["fjord"].remote("tundra").head == larger.head
    (problem,) = world["fjord"].replica.writers.problems(world.now)
    assert problem["code"] == "equivocation"
    version = larger.head.version
    assert (
        f"tundra signed two states at version {version.epoch}:{version.stamp}"
        in (problem["message"])
    )
    assert decode_head(bytes.fromhex(problem["held"])) == smaller.head
    assert decode_head(bytes.fromhex(problem["met"])) == larger.head
    assert world["fjord"].remote("tundra").equivocations == 1


def test_origin_with_one_state_per_version_is_not_reported() -> None:
    world = World("fjord")
    author, _ = forks(world)
    two_relays(author, world)
    assert world["fjord"].replica.writers.problems(world.now) == []


def test_equivocation_with_a_smaller_root_is_logged_but_not_adopted() -> None:
    world = World("fjord")
    smaller, larger = forks(world)
    _, second = two_relays(larger, world)
    second.say(m.Heads((smaller.advert,)), smaller.record, head_only(smaller))
    assert world["fjord"].events() == ["equivocation"]
    assert world["fjord"].remote("tundra").head == larger.head
    assert world["fjord"].remote("tundra").source != second.number


def test_advert_with_an_unsigned_root_does_not_change_the_source() -> None:
    world = World("fjord")
    author, _ = forks(world)
    first, second = two_relays(author, world)
    lie = m.Advert(TUNDRA, author.head.version, 0, b"\xff" * 8)
    second.say(m.Heads((lie,)), author.record, head_only(author))
    assert world["fjord"].events() == []
    assert world["fjord"].remote("tundra").source == first.number
    second.say(m.Heads((lie,)))
    author.publish("10.60.1.9")
    second.say(author.record, head_only(author))
    assert world["fjord"].events() == []
    assert world["fjord"].remote("tundra").source == first.number


def test_equivocation_from_the_current_source_resolves_to_the_larger_root() -> None:
    world = World("fjord")
    smaller, larger = forks(world)
    first, _ = two_relays(smaller, world)
    first.say(m.Heads((larger.advert,)))
    assert first.heard() == []
    first.say(larger.record, head_only(larger))
    assert first.heard() == [m.Want(TUNDRA, smaller.head.version, snapshot=True)]
    first.say(larger.transfer(), head_only(smaller))
    assert world["fjord"].events() == ["equivocation", "equivocation"]
    assert first.heard() == []
    assert world["fjord"].remote("tundra").head == larger.head


@pytest.mark.covers("C38")
@pytest.mark.parametrize("order", list(permutations([0, 1, 0])))
def test_replicas_with_different_states_of_one_version_converge(
    order: tuple[int, ...],
) -> None:
    # One stamp with two payloads results from a faulty writer or a forgery.
    world = World("a", "b", "c")
    authors = forks(world)
    for node, which in zip(world.nodes.values(), order, strict=True):
        node.publish()
        puppet = Puppet(node, "tundra")
        puppet.hello()
        puppet.serve(authors[which])
        puppet.gone()
    assert len({node.replica.announcements.digest() for node in world.nodes.values()}) > 1
    world.mesh()
    world.run(10.0)
    assert len(world.digests()) == 1
    for node in world.nodes.values():
        assert node.remote("tundra").head == authors[1].head
    assert any("equivocation" in node.events() for node in world.nodes.values())


def two_floors(world: World) -> tuple[Author, Author]:
    """Return two writers with the same version and root but different floors, smaller first."""
    authors = Author(world, "tundra"), Author(world, "tundra")
    for author in authors:
        author.publish("10.60.1.4")
    own = authors[1].own
    assert own.head is not None
    own.head = authors[1].signed(replace(own.head, floor=own.head.stamp - 1))
    assert authors[0].head.root == authors[1].head.root
    return authors


def test_same_root_with_a_different_floor_is_an_equivocation() -> None:
    world = World("fjord")
    smaller, larger = two_floors(world)
    _, second = two_relays(smaller, world)
    second.say(m.Heads((larger.advert,)))
    assert second.heard() == [m.Want(TUNDRA, larger.head.version)]
    second.say(larger.record, head_only(larger))
    assert world["fjord"].events() == ["equivocation"]
    second.say(larger.transfer())
    assert world["fjord"].remote("tundra").head == larger.head
    assert world["fjord"].remote("tundra").elements.floor == larger.head.floor


def test_head_with_an_inflated_count_is_never_committed() -> None:
    world = World("fjord")
    author, _ = two_floors(world)
    _, second = two_relays(author, world)
    held = author.head
    bloated = author.signed(replace(held, count=held.count + 1))
    fields = (TUNDRA, held.epoch, False, held.stamp, held.stamp, ())
    second.say(m.Heads((m.Advert(TUNDRA, held.version, held.floor, b"\xff" * 8),)))
    second.say(author.record, m.Transfer(*fields, bloated))
    assert world["fjord"].events() == ["equivocation"]
    entries = tuple(author.own.elements.since(0, 1 << 30).entries)
    second.say(m.Transfer(TUNDRA, held.epoch, True, 0, held.stamp, entries, bloated))  # noqa: FBT003
    assert world["fjord"].events() == ["equivocation", "mismatch"]
    assert world["fjord"].remote("tundra").head == held


@pytest.mark.parametrize("order", list(permutations([0, 1, 0])))
def test_replicas_with_different_floors_of_one_version_converge(order: tuple[int, ...]) -> None:
    world = World("a", "b", "c")
    authors = two_floors(world)
    for node, which in zip(world.nodes.values(), order, strict=True):
        node.publish()
        puppet = Puppet(node, "tundra")
        puppet.hello()
        puppet.serve(authors[which])
        puppet.gone()
    assert len(world.digests()) > 1
    world.mesh()
    world.run(10.0)
    assert len(world.digests()) == 1
    for node in world.nodes.values():
        assert node.remote("tundra").head == authors[1].head
