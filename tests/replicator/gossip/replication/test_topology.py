"""Which peers an agent dials: all of them in a full mesh, and a connected subset beyond."""

from collections.abc import Iterable, Mapping
from hashlib import blake2b
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.clocks import Exchange
from replicator.gossip.replication.session import Session
from replicator.gossip.replication.topology import FAR, NEAR, Overlay, chosen
from tests.support.overlay import MESH_CLUSTERS, small_mesh  # noqa: F401

MOST = NEAR + FAR + 2
"""The most links that a cluster dials: near, far, its ring successor and one to measure."""


def names(number: int) -> list[str]:
    return [f"c{at}" for at in range(number)]


def others(me: str, everybody: Iterable[str]) -> list[str]:
    return [name for name in everybody if name != me]


def reached(start: str, links: Mapping[str, Iterable[str]]) -> set[str]:
    """Return the clusters that are connected to ``start`` by links in either direction."""
    both: dict[str, set[str]] = {name: set() for name in links}
    for dialler, dialled in links.items():
        for name in dialled:
            both[dialler].add(name)
            both[name].add(dialler)
    found, todo = {start}, [start]
    while todo:
        fresh = both[todo.pop()] - found
        found |= fresh
        todo += fresh
    return found


@pytest.mark.parametrize("number", [1, 2, 5, MESH_CLUSTERS])
def test_a_small_clusterset_is_a_full_mesh(number: int) -> None:
    everybody = names(number)
    rtts = dict.fromkeys(everybody[::2], 5)
    assert chosen("c0", others("c0", everybody), rtts) == {*everybody[1:]}


@pytest.mark.extended
@pytest.mark.covers("P46")
@given(
    number=st.integers(MESH_CLUSTERS + 1, 70),
    seed=st.integers(0, 2**32),
    known=st.floats(0, 1),
)
@settings(max_examples=40, deadline=None)
def test_large_clusterset_is_connected_with_few_links_for_any_rtts(
    number: int, seed: int, known: float
) -> None:
    dice, everybody = Random(seed), names(number)
    links = {}
    for me in everybody:
        rest = others(me, everybody)
        rtts = {name: dice.randrange(10**9) for name in rest if dice.random() < known}
        links[me] = chosen(me, rest, rtts)
        assert links[me] <= {*rest}
        assert len(links[me]) <= MOST
        nearest = sorted(rtts, key=lambda name: (rtts[name], name))[:NEAR]
        assert {*nearest} <= links[me]
    assert reached("c0", links) == {*everybody}


def test_each_cluster_dials_its_ring_successor_and_hash_chosen_peers() -> None:
    """These links connect distant clusters, whichever peers are nearest."""
    everybody = names(60)

    def place(*told: str) -> bytes:
        return blake2b("/".join(told).encode(), digest_size=16).digest()

    ring = sorted(everybody, key=place)
    for at, me in enumerate(ring):
        rest = others(me, everybody)
        rtts = {name: number + 1 for number, name in enumerate(rest)}
        far = sorted(rest, key=lambda name: place(me, name))[:FAR]
        assert chosen(me, rest, rtts) == {ring[(at + 1) % len(ring)], *far, *rest[:NEAR]}


@pytest.mark.extended
def test_distant_groups_stay_connected_when_some_clusters_are_down() -> None:
    everybody = names(200)
    island = {name: at // 20 for at, name in enumerate(everybody)}
    gone = {name for at, name in enumerate(everybody) if at % 7 == 3}
    links = {}
    for me in everybody:
        rest = others(me, everybody)
        rtts = {name: 1 + 1000 * (island[me] != island[name]) for name in rest}
        links[me] = chosen(me, rest, rtts, lost=gone)
    up = {name: links[name] - gone for name in everybody if name not in gone}
    assert reached("c0", up) == up.keys()


def test_unresponsive_peers_are_still_dialled_and_get_substitutes() -> None:
    rest = names(60)
    rtts = {name: at + 1 for at, name in enumerate(rest)}
    lost = rest[:NEAR]
    found = chosen("me", rest, rtts, lost=lost)
    assert {*rest[: 2 * NEAR]} <= found
    assert chosen("me", rest, rtts, lost=rest) == chosen("me", rest, rtts)


def test_choice_of_peers_does_not_depend_on_their_order() -> None:
    rest = names(60)
    rtts = dict.fromkeys(rest[:20], 7)
    assert chosen("me", rest, rtts) == chosen("me", rest[::-1], rtts)


def test_neighbour_is_replaced_only_by_a_clearly_nearer_peer() -> None:
    rest = names(60)
    rtts = {name: 1 << at for at, name in enumerate(rest)}
    present, rival = rest[NEAR - 1], rest[NEAR]
    before = chosen("me", rest, rtts)
    assert rival not in before
    little_slower = rtts | {present: rtts[rival] * 11 // 10}
    assert chosen("me", rest, little_slower, kept=before) == before
    much_slower = rtts | {present: rtts[rival] * 2}
    assert chosen("me", rest, much_slower, kept=before) == before - {present} | {rival}


def linked(number: int, cluster: str, rtt_ns: int, *, dialled: bool = True) -> Session:
    """Return an established session, whose RTT is unmeasured if ``rtt_ns`` is 0."""
    session = Session(number, cluster, dialled=dialled, now=0.0)
    session.peer = m.Hello(0, "set", cluster, cluster, "", "", 0)
    if rtt_ns:
        session.clock.add(Exchange(rtt_ns, 0))
    return session


def test_agent_in_a_large_clusterset_settles_on_few_links_that_include_its_nearest_peers() -> None:
    rest = names(60)
    rtts = {name: 1000 + at for at, name in enumerate(rest)}
    overlay = Overlay("me", rest)
    links: dict[str, Session] = {}
    numbers = iter(range(1, 10_000))
    for _ in range(60):
        for name in sorted(overlay.chosen - links.keys()):
            links[name] = linked(next(numbers), name, rtts[name])
        dropped = overlay.review(rest, links.values(), ())
        links = {n: s for n, s in links.items() if s.number not in dropped}
    assert overlay.chosen == links.keys()
    assert {*rest[:NEAR]} <= overlay.chosen
    assert len(overlay.chosen) <= MOST - 1


def test_inbound_links_and_links_to_unconfigured_peers_are_not_dropped() -> None:
    rest = names(60)
    near = [linked(at + 1, name, 10 + at) for at, name in enumerate(rest[:30])]
    unneeded = Overlay("me", rest).review(rest, near, ())
    assert unneeded
    theirs = [linked(at + 1, name, 10 + at, dialled=False) for at, name in enumerate(rest[:30])]
    assert Overlay("me", rest).review(rest, theirs, ()) == []
    strangers = [linked(at + 1, f"x{at}", 10 + at) for at in range(30)]
    assert Overlay("me", rest).review(rest, strangers, ()) == []


def test_link_is_not_dropped_before_its_hello_and_first_rtt() -> None:
    rest = names(60)
    unmeasured = [linked(at + 1, name, 0) for at, name in enumerate(rest)]
    assert Overlay("me", rest).review(rest, unmeasured, ()) == []
    silent = [linked(at + 1, name, 9) for at, name in enumerate(rest)]
    for session in silent:
        session.peer = None
    overlay = Overlay("me", rest)
    before = overlay.chosen
    assert overlay.review(rest, silent, ()) == []
    assert overlay.chosen == before
