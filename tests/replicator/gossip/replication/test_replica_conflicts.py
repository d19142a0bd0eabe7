"""Conflicting heads: a peer holds a newer head of our own origin, or a version has two states."""

from dataclasses import replace
from itertools import permutations

import pytest

from crdt import Version
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode_head
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

FJORD, TUNDRA = "fjord", "tundra"


def empty_node_with_peer() -> tuple[ReplicaMesh, ScriptedPeer]:
    mesh = ReplicaMesh("fjord")
    scripted_peer = ScriptedPeer(mesh["fjord"], "mesa")
    scripted_peer.hello()
    scripted_peer.received()
    return mesh, scripted_peer


def previous_writer(mesh: ReplicaMesh, *, epoch: int = 1) -> ScriptedOrigin:
    """Return the writer of the node's origin from before its disk was lost."""
    author = ScriptedOrigin(mesh, "fjord", epoch=epoch)
    author.publish("10.20.1.4")
    return author


def head_only(author: ScriptedOrigin) -> m.Transfer:
    """Return a transfer with only the head, which answers a request for proof."""
    return author.transfer(author.head.stamp, snapshot=False)


def test_signed_newer_head_of_our_own_origin_opens_a_higher_epoch() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    author = previous_writer(mesh)
    own = mesh["fjord"].replica.own
    session = mesh["fjord"].replica.sessions[scripted_peer.number]
    scripted_peer.send(m.Heads((author.advert,)))
    assert scripted_peer.received() == [m.Want(FJORD, author.head.version)]
    assert (own.epoch, session.answered) == (1, False)
    scripted_peer.send(author.record, head_only(author))
    assert (own.epoch, session.answered) == (2, True)
    assert m.Stop(FJORD) in scripted_peer.received()
    assert mesh["fjord"].events() == ["own_origin_ahead"]
    mesh["fjord"].publish("10.20.1.5")
    assert own.head is not None
    assert own.head.epoch == 2


def test_same_newer_head_from_several_peers_opens_only_one_epoch() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    author = previous_writer(mesh)
    other = ScriptedPeer(mesh["fjord"], "tundra")
    other.hello()
    for peer in (scripted_peer, other):
        peer.send(m.Heads((author.advert,)))
    for peer in (scripted_peer, other):
        peer.send(author.record, head_only(author))
    assert mesh["fjord"].replica.own.epoch == 2
    scripted_peer.send(m.Heads((author.advert,)))
    assert not any(isinstance(x, m.Want) for x in scripted_peer.received()[1:])


@pytest.mark.parametrize("epoch", [1, 2**62, 2**63 - 1])
def test_unproven_advert_of_our_own_origin_does_not_change_the_epoch(epoch: int) -> None:
    # Otherwise any peer could exhaust the epochs, after which no head can be published.
    mesh, scripted_peer = empty_node_with_peer()
    scripted_peer.send(m.Heads((m.Advert(FJORD, Version(epoch, 2**62), 0, b""),)))
    assert mesh["fjord"].replica.own.epoch == 1
    forged = ScriptedOrigin(mesh, "fjord", epoch=epoch)
    forged.publish("10.66.6.6")
    bad = forged.head.signed(b"x" * 32)
    transfer = m.Transfer(FJORD, epoch, False, bad.stamp, bad.stamp, (), bad)  # noqa: FBT003
    scripted_peer.send(forged.record, transfer)
    assert mesh["fjord"].replica.own.epoch == 1
    assert mesh["fjord"].events() == ["head_refused"]
    # The peer counts as having answered, so startup does not wait for it.
    assert mesh["fjord"].replica.sessions[scripted_peer.number].answered
    assert not mesh["fjord"].replica.sessions[scripted_peer.number].closing


def test_own_head_without_a_certificate_record_does_not_change_the_epoch() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    author = previous_writer(mesh)
    scripted_peer.send(m.Heads((author.advert,)), head_only(author))
    assert mesh["fjord"].replica.own.epoch == 1
    assert mesh["fjord"].events() == ["head_refused"]


def test_chunk_of_our_own_origin_is_ignored_and_the_head_after_it_opens_an_epoch() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    author = previous_writer(mesh)
    scripted_peer.send(m.Heads((author.advert,)), author.record)
    stamp = author.head.stamp
    chunk = m.Transfer(FJORD, epoch=1, snapshot=True, start=0, to=stamp, entries=(), head=None)
    assert scripted_peer.send(chunk) == []
    scripted_peer.send(head_only(author))
    assert mesh["fjord"].replica.own.epoch == 2


def test_previous_writers_head_opens_an_epoch_even_if_our_stamp_is_higher() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    author = previous_writer(mesh)
    scripted_peer.send(m.Heads((author.advert,)), author.record)
    mesh.run(1.0)
    mesh["fjord"].publish("10.20.1.4")
    scripted_peer.send(head_only(author))
    assert mesh["fjord"].replica.own.epoch == 2
    assert mesh["fjord"].events() == ["own_origin_ahead"]


def test_adverts_of_heads_that_we_published_do_not_open_an_epoch() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    heads = []
    for number in range(3):
        mesh["fjord"].publish(f"10.20.1.{number}")
        heads.append(mesh["fjord"].replica.own.head)
        mesh.run(1.0)
    for head in heads:
        assert head is not None
        scripted_peer.received()
        advert = m.Advert(FJORD, head.version, head.floor, head.root[:8])
        scripted_peer.send(m.Heads((advert,)))
        assert not any(isinstance(message, m.Want) for message in scripted_peer.received())
    assert mesh["fjord"].replica.own.epoch == 1
    assert mesh["fjord"].events() == []


def test_empty_heads_message_counts_as_the_peers_startup_answer() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    session = mesh["fjord"].replica.sessions[scripted_peer.number]
    assert not session.answered
    scripted_peer.send(m.Heads(()))
    assert session.answered


@pytest.mark.parametrize("which", ["root", "floor"])
def test_different_state_at_our_own_version_opens_a_higher_epoch(which: str) -> None:
    mesh, scripted_peer = empty_node_with_peer()
    node, author = mesh["fjord"], ScriptedOrigin(mesh, "fjord")
    author.publish("10.20.1.4", "10.20.1.5")
    node.publish("10.20.1.9")
    own = node.replica.own
    assert own.head is not None
    theirs = author.head
    if which == "floor":
        theirs = author.signed(replace(own.head, floor=own.head.stamp, key_id=author.head.key_id))
    assert theirs.version == own.head.version
    advert = m.Advert(FJORD, theirs.version, theirs.floor, theirs.root[:8])
    scripted_peer.received()
    scripted_peer.send(m.Heads((advert,)))
    assert scripted_peer.received() == [m.Want(FJORD, theirs.version)]
    answer = m.Transfer(FJORD, 1, False, theirs.stamp, theirs.stamp, (), theirs)  # noqa: FBT003
    scripted_peer.send(author.record, answer)
    assert own.epoch == 2
    assert node.events() == ["own_origin_ahead"]
    # Seeing the same head again before the epoch is published does not open another.
    scripted_peer.send(m.Heads((advert,)), answer)
    assert own.epoch == 2


def test_our_own_state_opens_no_epoch_while_the_next_batch_awaits_publication() -> None:
    mesh, scripted_peer = empty_node_with_peer()
    node = mesh["fjord"]
    node.publish("10.20.1.4")
    own = node.replica.own
    assert own.head is not None
    former_head = own.head
    node.set_endpoints("10.20.1.5")
    sealed = own.seal(node.wall_ns).head
    scripted_peer.received()
    for head in (former_head, sealed):
        scripted_peer.send(m.Heads((m.Advert(FJORD, head.version, head.floor, head.root[:8]),)))
    assert scripted_peer.received() == []
    scripted_peer.send(m.Heads((m.Advert(FJORD, former_head.version, 0, b"\xff" * 8),)))
    assert scripted_peer.received() == [m.Want(FJORD, former_head.version)]
    # The answer is our own state, so the epoch stays.
    span = (former_head.stamp, former_head.stamp)
    answer = m.Transfer(FJORD, 1, False, *span, (), former_head)  # noqa: FBT003
    assert own.record is not None
    scripted_peer.send(own.record, answer)
    assert own.epoch == 1


# ---- equivocation -------------------------------------------------------------------------------


def forks(mesh: ReplicaMesh) -> list[ScriptedOrigin]:
    """Return two writers that signed different states for one version, smaller root first."""
    authors = [ScriptedOrigin(mesh, "tundra"), ScriptedOrigin(mesh, "tundra")]
    for author, address in zip(authors, ("10.60.1.4", "10.66.6.6"), strict=True):
        author.publish(address)
    assert authors[0].head.version == authors[1].head.version
    return sorted(authors, key=lambda author: author.head.root)


def two_relays(held: ScriptedOrigin, mesh: ReplicaMesh) -> tuple[ScriptedPeer, ScriptedPeer]:
    """Link two peers, and let the first serve one state of tundra."""
    mesh["fjord"].publish()
    first, second = (ScriptedPeer(mesh["fjord"], name) for name in ("mesa", "steppe"))
    for scripted_peer in (first, second):
        scripted_peer.hello()
    first.serve(held)
    first.received()
    second.received()
    return first, second


@pytest.mark.covers("P37")
def test_equivocation_is_reported_with_both_heads_and_the_larger_root_wins() -> None:
    mesh = ReplicaMesh("fjord")
    smaller, larger = forks(mesh)
    _, second = two_relays(smaller, mesh)
    second.send(m.Heads((larger.advert,)))
    assert second.received() == [m.Want(TUNDRA, larger.head.version)]
    second.send(larger.record, head_only(larger))
    (notice,) = mesh["fjord"].notices
    assert notice.event == "equivocation"
    assert decode_head(bytes.fromhex(str(notice.fields["held"]))) == smaller.head
    assert decode_head(bytes.fromhex(str(notice.fields["met"]))) == larger.head
    assert m.Want(TUNDRA, smaller.head.version, snapshot=True) in second.received()
    second.send(larger.transfer())
    assert mesh["fjord"].remote("tundra").head == larger.head
    (problem,) = mesh["fjord"].replica.writers.problems(mesh.now)
    assert problem.code == "equivocation"
    version = larger.head.version
    assert f"tundra signed two states at version {version.epoch}:{version.stamp}" in problem.message
    assert list(problem.to_json()) == ["code", "message", "cure", "held", "met"]
    assert decode_head(bytes.fromhex(problem.held)) == smaller.head
    assert decode_head(bytes.fromhex(problem.met)) == larger.head
    assert mesh["fjord"].remote("tundra").equivocations == 1


def test_same_state_from_two_relays_is_not_reported_as_an_equivocation() -> None:
    mesh = ReplicaMesh("fjord")
    author, _ = forks(mesh)
    two_relays(author, mesh)
    assert mesh["fjord"].replica.writers.problems(mesh.now) == []


def test_equivocation_with_a_smaller_root_is_logged_but_not_adopted() -> None:
    mesh = ReplicaMesh("fjord")
    smaller, larger = forks(mesh)
    _, second = two_relays(larger, mesh)
    second.send(m.Heads((smaller.advert,)), smaller.record, head_only(smaller))
    assert mesh["fjord"].events() == ["equivocation"]
    assert mesh["fjord"].remote("tundra").head == larger.head
    assert mesh["fjord"].remote("tundra").source != second.number


def test_advert_with_an_unsigned_root_does_not_change_the_source() -> None:
    mesh = ReplicaMesh("fjord")
    author, _ = forks(mesh)
    first, second = two_relays(author, mesh)
    lie = m.Advert(TUNDRA, author.head.version, 0, b"\xff" * 8)
    second.send(m.Heads((lie,)), author.record, head_only(author))
    assert mesh["fjord"].events() == []
    assert mesh["fjord"].remote("tundra").source == first.number
    second.send(m.Heads((lie,)))
    author.publish("10.60.1.9")
    second.send(author.record, head_only(author))
    assert mesh["fjord"].events() == []
    assert mesh["fjord"].remote("tundra").source == first.number


def test_equivocation_from_the_current_source_resolves_to_the_larger_root() -> None:
    mesh = ReplicaMesh("fjord")
    smaller, larger = forks(mesh)
    first, _ = two_relays(smaller, mesh)
    first.send(m.Heads((larger.advert,)))
    assert first.received() == []
    first.send(larger.record, head_only(larger))
    assert first.received() == [m.Want(TUNDRA, smaller.head.version, snapshot=True)]
    first.send(larger.transfer(), head_only(smaller))
    assert mesh["fjord"].events() == ["equivocation", "equivocation"]
    assert first.received() == []
    assert mesh["fjord"].remote("tundra").head == larger.head


@pytest.mark.covers("EC38", "P37")
@pytest.mark.parametrize("order", list(permutations([0, 1, 0])))
def test_replicas_with_different_states_of_one_version_converge(
    order: tuple[int, ...],
) -> None:
    # One stamp with two payloads results from a faulty writer or a forgery.
    mesh = ReplicaMesh("a", "b", "c")
    authors = forks(mesh)
    for node, which in zip(mesh.nodes.values(), order, strict=True):
        node.publish()
        scripted_peer = ScriptedPeer(node, "tundra")
        scripted_peer.hello()
        scripted_peer.serve(authors[which])
        scripted_peer.disconnect()
    assert len({node.replica.announcements.digest() for node in mesh.nodes.values()}) > 1
    mesh.connect_all()
    mesh.run(10.0)
    assert len(mesh.digests()) == 1
    for node in mesh.nodes.values():
        assert node.remote("tundra").head == authors[1].head
    assert any("equivocation" in node.events() for node in mesh.nodes.values())


def two_floors(mesh: ReplicaMesh) -> tuple[ScriptedOrigin, ScriptedOrigin]:
    """Return two writers with the same version and root but different floors, smaller first."""
    authors = ScriptedOrigin(mesh, "tundra"), ScriptedOrigin(mesh, "tundra")
    for author in authors:
        author.publish("10.60.1.4")
    own = authors[1].own
    assert own.head is not None
    own.head = authors[1].signed(replace(own.head, floor=own.head.stamp - 1))
    assert authors[0].head.root == authors[1].head.root
    return authors


def test_same_root_with_a_different_floor_is_an_equivocation() -> None:
    mesh = ReplicaMesh("fjord")
    smaller, larger = two_floors(mesh)
    _, second = two_relays(smaller, mesh)
    second.send(m.Heads((larger.advert,)))
    assert second.received() == [m.Want(TUNDRA, larger.head.version)]
    second.send(larger.record, head_only(larger))
    assert mesh["fjord"].events() == ["equivocation"]
    second.send(larger.transfer())
    assert mesh["fjord"].remote("tundra").head == larger.head
    assert mesh["fjord"].remote("tundra").elements.floor == larger.head.floor


def test_head_with_an_inflated_count_is_never_committed() -> None:
    mesh = ReplicaMesh("fjord")
    author, _ = two_floors(mesh)
    _, second = two_relays(author, mesh)
    held = author.head
    bloated = author.signed(replace(held, count=held.count + 1))
    fields = (TUNDRA, held.epoch, False, held.stamp, held.stamp, ())
    second.send(m.Heads((m.Advert(TUNDRA, held.version, held.floor, b"\xff" * 8),)))
    second.send(author.record, m.Transfer(*fields, bloated))
    assert mesh["fjord"].events() == ["equivocation"]
    entries = tuple(author.own.elements.since(0, 1 << 30).entries)
    second.send(m.Transfer(TUNDRA, held.epoch, True, 0, held.stamp, entries, bloated))  # noqa: FBT003
    assert mesh["fjord"].events() == ["equivocation", "mismatch"]
    assert mesh["fjord"].remote("tundra").head == held


@pytest.mark.parametrize("order", list(permutations([0, 1, 0])))
def test_replicas_with_different_floors_of_one_version_converge(order: tuple[int, ...]) -> None:
    mesh = ReplicaMesh("a", "b", "c")
    authors = two_floors(mesh)
    for node, which in zip(mesh.nodes.values(), order, strict=True):
        node.publish()
        scripted_peer = ScriptedPeer(node, "tundra")
        scripted_peer.hello()
        scripted_peer.serve(authors[which])
        scripted_peer.disconnect()
    assert len(mesh.digests()) > 1
    mesh.connect_all()
    mesh.run(10.0)
    assert len(mesh.digests()) == 1
    for node in mesh.nodes.values():
        assert node.remote("tundra").head == authors[1].head
