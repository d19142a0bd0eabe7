"""Two agents that write as the same cluster: which one wins, and how that is reported."""

import pytest

from replicator.gossip.protocol import messages as m
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer


def problems(mesh: ReplicaMesh) -> list[str]:
    found = mesh["fjord"].replica.writers.problems(mesh.now)
    return [problem.code for problem in found]


def overtake(mesh: ReplicaMesh, peer: ScriptedPeer) -> None:
    """Send the node a head of its own origin with a higher epoch."""
    author = ScriptedOrigin(mesh, "fjord", epoch=mesh["fjord"].replica.own.epoch + 1)
    author.publish("10.20.1.4")
    head = author.transfer(author.head.stamp, snapshot=False)
    peer.send(m.Heads((author.advert,)), author.record, head)


def test_agent_overtaken_three_times_reports_a_rival_writer() -> None:
    mesh = ReplicaMesh("fjord")
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    peer.hello()
    mesh["fjord"].publish("10.20.1.5")
    for _ in range(2):
        overtake(mesh, peer)
        assert problems(mesh) == [], "a lost or copied disk explains two overtakes"
    overtake(mesh, peer)
    assert problems(mesh) == ["rival_writer"]


@pytest.mark.parametrize(("pause", "shown"), [(29.0, True), (31.0, False)])
def test_rival_writer_is_reported_only_for_three_overtakes_within_a_minute(
    pause: float, *, shown: bool
) -> None:
    mesh = ReplicaMesh("fjord")
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    peer.hello()
    mesh["fjord"].publish("10.20.1.5")
    for _ in range(3):
        overtake(mesh, peer)
        mesh.now += pause
    mesh.now -= pause
    assert bool(problems(mesh)) is shown
    mesh.now += 61.0
    assert problems(mesh) == []


@pytest.mark.covers("P32")
def test_new_leaders_state_replaces_that_of_a_deposed_leader_everywhere() -> None:
    mesh = ReplicaMesh("mesa", "tundra")
    former, leader = ScriptedOrigin(mesh, "fjord"), ScriptedOrigin(mesh, "fjord", epoch=2)
    leader.publish("10.1.0.3")
    former.publish("10.6.6.6")
    for name, writer in (("mesa", former), ("tundra", leader)):
        peer = ScriptedPeer(mesh[name], "fjord")
        peer.hello()
        peer.serve(writer)
        peer.disconnect()
    assert mesh["mesa"].visible_addresses("fjord") == ["10.6.6.6"]
    mesh.connect("tundra", "mesa")
    mesh.run(4.0)
    assert (
        mesh["mesa"].visible_addresses("fjord")
        == mesh["tundra"].visible_addresses("fjord")
        == ["10.1.0.3"]
    )
