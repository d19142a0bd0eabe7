"""Replication edge cases: flapping endpoints, reused identities and clock steps."""

import pytest

from replicator.gossip.protocol import messages as m
from tests.support.replica_mesh import CART, ReplicaMesh, live
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer


def started(*names: str) -> ReplicaMesh:
    """Return unlinked nodes that have published their first head."""
    mesh = ReplicaMesh(*names)
    for node in mesh.nodes.values():
        node.publish()
    return mesh


@pytest.mark.covers("EC40")
def test_endpoint_flapping_during_a_partition_converges_without_snapshots() -> None:
    mesh = started("fjord", "mesa", "tundra")
    fjord, mesa, tundra = mesh.nodes.values()
    mesh.connect_all()
    fjord.publish("10.20.1.4")
    mesh.run(5.0)
    assert tundra.visible_addresses("fjord") == ["10.20.1.4"]
    mesh.sent.clear()
    mesh.cut("tundra")
    fjord.withdraw()
    mesh.run(2.0)
    fjord.publish("10.20.1.4", ready=False)
    mesh.run(2.0)
    mesh.cut("fjord")
    fjord.withdraw()
    # tundra has no link to fjord, so it gets the state that mesa holds.
    mesh.connect("tundra", "mesa")
    mesh.run(5.0)
    assert mesa.visible_addresses("fjord") == tundra.visible_addresses("fjord") == ["10.20.1.4!"]
    # Restore the full mesh.
    mesh.connect("fjord", "mesa")
    mesh.connect("fjord", "tundra")
    mesh.run(5.0)
    assert [node.visible_addresses("fjord") for node in mesh.nodes.values()] == [[], [], []]
    assert len(mesh.digests()) == 1
    assert mesh.snapshots() == []


@pytest.mark.covers("EC41")
def test_second_cluster_with_the_same_id_is_rejected_and_the_first_is_kept() -> None:
    mesh = started("mesa")
    mesa = mesh["mesa"]
    first, second = ScriptedPeer(mesa, "fjord"), ScriptedPeer(mesa, "fjord")
    mine, theirs = ScriptedOrigin(mesh, "fjord"), ScriptedOrigin(mesh, "fjord")
    mine.publish("10.20.1.4")
    theirs.publish("10.70.1.4")
    first.hello(instance="1", uid="uid-a")
    first.serve(mine)
    second.hello(instance="2", uid="uid-b")
    second.serve(theirs)
    (refusal,) = [x for x in second.received() if isinstance(x, m.Reject)]
    assert refusal.code == "cluster_id_conflict"
    assert "restore .replicator-uid" in refusal.detail, "the rejection must include the fix"
    assert mesa.visible_addresses("fjord") == ["10.20.1.4"]
    assert mesa.facts == {"uid/fjord": b"uid-a"}
    assert mesa.events() == ["peer_rejected"]
    first.disconnect()
    second.disconnect()
    again = ScriptedPeer(mesa, "fjord")
    again.hello(instance="3", uid="uid-b")
    assert [x.code for x in again.received() if isinstance(x, m.Reject)] == ["cluster_id_conflict"]


@pytest.mark.covers("EC51")
def test_peer_from_another_clusterset_is_rejected_before_any_data_is_sent() -> None:
    mesh = started("fjord")
    fjord = mesh["fjord"]
    stranger = ScriptedPeer(fjord, "mesa", dialled=True)
    stranger.hello(clusterset="staging")
    stranger.send(m.Heads((m.Advert("mesa", fjord.replica.own.elements.version, 0, b""),)))
    heard = stranger.received()
    assert [x.code for x in heard if isinstance(x, m.Reject)] == ["clusterset_mismatch"]
    assert not any(isinstance(x, m.Transfer | m.Heads | m.Record) for x in heard)
    assert fjord.replica.remotes == {}
    assert len(fjord.notices) == 1


@pytest.mark.covers("EC45", "P11")
@pytest.mark.parametrize("step_hours", [3, -27])
def test_wall_clock_step_causes_no_staleness_and_no_tombstone_collection(step_hours: int) -> None:
    mesh = started("fjord", "mesa")
    fjord, mesa = mesh.nodes.values()
    fjord.replica.expect_members(["mesa", "tundra"], 0.0)
    mesh.connect_all()
    fjord.publish("10.20.1.4")
    fjord.withdraw()
    mesh.run(3.0)
    before = fjord.replica.own.elements.version
    for node in (fjord, mesa):
        node.skew_ns += step_hours * 3600 * 10**9
        mesh.run(30.0)
        assert len(mesh.links) == 1
        assert fjord.replica.own.elements.tombstone_count == 1
        for one, other in ((fjord, "mesa"), (mesa, "fjord")):
            remote = one.remote(other)
            assert remote.fresh_at is not None
            assert mesh.now - remote.fresh_at < 2.5
    fjord.publish("10.20.1.5")
    mesh.run(2.0)
    assert fjord.replica.own.elements.version > before
    assert mesa.visible_addresses("fjord") == ["10.20.1.5"]
    assert len(mesh.digests()) == 1


@pytest.mark.covers("EC57", "P35")
def test_relay_cannot_delete_an_element_of_another_origin() -> None:
    mesh = started("steppe")
    steppe = mesh["steppe"]
    relay = ScriptedPeer(steppe, "mesa")
    relay.hello()
    fjord = ScriptedOrigin(mesh, "fjord")
    fjord.publish("10.20.1.99")
    relay.serve(fjord)
    assert steppe.visible_addresses("fjord") == ["10.20.1.99"]
    # mesa signs a remove of fjord's element with mesa's own key and name.
    mesa = ScriptedOrigin(mesh, "mesa")
    (element, stamp, _) = next(row for row in fjord.own.elements.live() if b"10.20" in row[0])
    mesa.own._first = None
    mesa.own._pending[element] = (element, stamp + 1, 1, b"\xc0")
    mesa.own._clock.next(stamp + 1)
    mesa.own.seal(mesa.wall_ns)
    before = live(steppe.remote("fjord").elements)
    relay.send(m.Heads((mesa.advert,)), mesa.record, mesa.transfer())
    assert [x.code for x in relay.received() if isinstance(x, m.Reject)] == ["not_owner"]
    assert live(steppe.remote("fjord").elements) == before
    assert steppe.visible_addresses("fjord", CART) == ["10.20.1.99"]
    assert steppe.version("mesa") == (0, 0)


@pytest.mark.covers("P10")
def test_stamps_of_another_cluster_do_not_advance_the_local_clock() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    mesh["mesa"].skew_ns = 3600 * 10**9
    for node in mesh.nodes.values():
        node.publish()
    mesh.connect_all()
    mesh["mesa"].publish("10.40.1.4")
    mesh.run(3.0)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    mesh["fjord"].publish("10.20.1.4")
    head = mesh["fjord"].replica.own.head
    assert head is not None
    assert head.stamp <= mesh["fjord"].wall_ns + 10
    assert head.stamp < mesh["fjord"].version("mesa").stamp


@pytest.mark.covers("P9")
def test_changes_replicate_after_a_restart_with_the_clock_a_day_behind() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    for node in mesh.nodes.values():
        node.publish()
    mesh.connect_all()
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(3.0)
    before = mesh["mesa"].version("fjord")
    mesh["fjord"].skew_ns = -24 * 3600 * 10**9
    mesh.crash("fjord")
    mesh.connect("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.5")
    mesh.run(3.0)
    assert mesh["mesa"].version("fjord") > before
    assert mesh["mesa"].version("fjord").epoch == before.epoch
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.5"]


def test_advert_of_our_own_older_epoch_does_not_open_a_new_one() -> None:
    # A peer that was offline still advertises a head from before our disk was lost. That head can
    # be above our last published head, but not above our epoch.
    mesh = ReplicaMesh("fjord")
    node = mesh["fjord"]
    old = ScriptedOrigin(mesh, "fjord")
    old.publish("10.20.1.4")
    node.replica.own.open_epoch(6)
    peer = ScriptedPeer(node, "mesa")
    peer.hello()
    peer.received()
    peer.send(m.Heads((old.advert,)))
    assert not any(isinstance(message, m.Want) for message in peer.received())
    assert node.replica.own.epoch == 7
