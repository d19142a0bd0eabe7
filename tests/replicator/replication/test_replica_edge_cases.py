"""Replication edge cases: flapping endpoints, reused identities and clock steps."""

from __future__ import annotations

import pytest

from replicator.protocol import messages as m
from tests.support.puppets import Author, Puppet
from tests.support.replicas import CART, World, live


def started(*names: str) -> World:
    """Return unlinked nodes that have published their first head."""
    world = World(*names)
    for node in world.nodes.values():
        node.publish()
    return world


@pytest.mark.covers("C40")
def test_endpoint_flapping_during_a_partition_converges_without_snapshots() -> None:
    world = started("fjord", "mesa", "tundra")
    fjord, mesa, tundra = world.nodes.values()
    world.mesh()
    fjord.publish("10.20.1.4")
    world.run(5.0)
    assert tundra.sees("fjord") == ["10.20.1.4"]
    world.sent.clear()
    world.cut("tundra")
    fjord.withdraw()
    world.run(2.0)
    fjord.publish("10.20.1.4", ready=False)
    world.run(2.0)
    world.cut("fjord")
    fjord.withdraw()
    # tundra has no link to fjord, so it gets the state that mesa holds.
    world.connect("tundra", "mesa")
    world.run(5.0)
    assert mesa.sees("fjord") == tundra.sees("fjord") == ["10.20.1.4!"]
    # Restore the full mesh.
    world.connect("fjord", "mesa")
    world.connect("fjord", "tundra")
    world.run(5.0)
    assert [node.sees("fjord") for node in world.nodes.values()] == [[], [], []]
    assert len(world.digests()) == 1
    assert world.snapshots() == []


@pytest.mark.covers("C41")
def test_second_cluster_with_the_same_id_is_rejected_and_the_first_is_kept() -> None:
    world = started("mesa")
    mesa = world["mesa"]
    first, second = Puppet(mesa, "fjord"), Puppet(mesa, "fjord")
    mine, theirs = Author(world, "fjord"), Author(world, "fjord")
    mine.publish("10.20.1.4")
    theirs.publish("10.70.1.4")
    first.hello(instance="1", uid="uid-a")
    first.serve(mine)
    second.hello(instance="2", uid="uid-b")
    second.serve(theirs)
    (refusal,) = [x for x in second.heard() if isinstance(x, m.Reject)]
    assert refusal.code == "cluster_id_conflict"
    assert "restore .replicator-uid" in refusal.detail, "the rejection must include the fix"
    assert mesa.sees("fjord") == ["10.20.1.4"]
    assert mesa.facts == {"uid/fjord": b"uid-a"}
    assert mesa.events() == ["peer_rejected"]
    first.gone()
    second.gone()
    again = Puppet(mesa, "fjord")
    again.hello(instance="3", uid="uid-b")
    assert [x.code for x in again.heard() if isinstance(x, m.Reject)] == ["cluster_id_conflict"]


@pytest.mark.covers("C51")
def test_peer_from_another_clusterset_is_rejected_before_any_data_is_sent() -> None:
    world = started("fjord")
    fjord = world["fjord"]
    stranger = Puppet(fjord, "mesa", dialled=True)
    stranger.hello(clusterset="staging")
    stranger.say(m.Heads((m.Advert("mesa", fjord.replica.own.elements.version, 0, b""),)))
    heard = stranger.heard()
    assert [x.code for x in heard if isinstance(x, m.Reject)] == ["clusterset_mismatch"]
    assert not any(isinstance(x, m.Transfer | m.Heads | m.Record) for x in heard)
    assert fjord.replica.remotes == {}
    assert len(fjord.notices) == 1


@pytest.mark.covers("C45")
@pytest.mark.parametrize("step_hours", [3, -27])
def test_wall_clock_step_causes_no_staleness_and_no_tombstone_collection(step_hours: int) -> None:
    world = started("fjord", "mesa")
    fjord, mesa = world.nodes.values()
    fjord.replica.expect_members(["mesa", "tundra"], 0.0)
    world.mesh()
    fjord.publish("10.20.1.4")
    fjord.withdraw()
    world.run(3.0)
    before = fjord.replica.own.elements.version
    for node in (fjord, mesa):
        node.skew_ns += step_hours * 3600 * 10**9
        world.run(30.0)
        assert len(world.links) == 1
        assert fjord.replica.own.elements.tombstone_count == 1
        for one, other in ((fjord, "mesa"), (mesa, "fjord")):
            remote = one.remote(other)
            assert remote.fresh_at is not None
            assert world.now - remote.fresh_at < 2.5
    fjord.publish("10.20.1.5")
    world.run(2.0)
    assert fjord.replica.own.elements.version > before
    assert mesa.sees("fjord") == ["10.20.1.5"]
    assert len(world.digests()) == 1


@pytest.mark.covers("C57")
def test_relay_cannot_delete_an_element_of_another_origin() -> None:
    world = started("steppe")
    steppe = world["steppe"]
    relay = Puppet(steppe, "mesa")
    relay.hello()
    fjord = Author(world, "fjord")
    fjord.publish("10.20.1.99")
    relay.serve(fjord)
    assert steppe.sees("fjord") == ["10.20.1.99"]
    # mesa signs a remove of fjord's element with mesa's own key and name.
    mesa = Author(world, "mesa")
    (element, stamp, _) = next(row for row in fjord.own.elements.live() if b"10.20" in row[0])
    mesa.own._first = None
    mesa.own._pending[element] = (element, stamp + 1, 1, b"\xc0")
    mesa.own._clock.next(stamp + 1)
    mesa.own.seal(mesa.wall_ns)
    before = live(steppe.remote("fjord").elements)
    relay.say(m.Heads((mesa.advert,)), mesa.record, mesa.transfer())
    assert [x.code for x in relay.heard() if isinstance(x, m.Reject)] == ["not_owner"]
    assert live(steppe.remote("fjord").elements) == before
    assert steppe.sees("fjord", CART) == ["10.20.1.99"]
    assert steppe.version("mesa") == (0, 0)


def test_stamps_of_another_cluster_do_not_advance_the_local_clock() -> None:
    world = World("fjord", "mesa")
    world["mesa"].skew_ns = 3600 * 10**9
    for node in world.nodes.values():
        node.publish()
    world.mesh()
    world["mesa"].publish("10.40.1.4")
    world.run(3.0)
    assert world["fjord"].sees("mesa") == ["10.40.1.4"]
    world["fjord"].publish("10.20.1.4")
    head = world["fjord"].replica.own.head
    assert head is not None
    assert head.stamp <= world["fjord"].wall_ns + 10
    assert head.stamp < world["fjord"].version("mesa").stamp


def test_changes_replicate_after_a_restart_with_the_clock_a_day_behind() -> None:
    world = World("fjord", "mesa")
    for node in world.nodes.values():
        node.publish()
    world.mesh()
    world["fjord"].publish("10.20.1.4")
    world.run(3.0)
    before = world["mesa"].version("fjord")
    world["fjord"].skew_ns = -24 * 3600 * 10**9
    world.crash("fjord")
    world.connect("fjord", "mesa")
    world["fjord"].publish("10.20.1.5")
    world.run(3.0)
    assert world["mesa"].version("fjord") > before
    assert world["mesa"].version("fjord").epoch == before.epoch
    assert world["mesa"].sees("fjord") == ["10.20.1.5"]


def test_advert_of_our_own_older_epoch_does_not_open_a_new_one() -> None:
    # A peer that was offline still advertises a head from before our disk was lost. That head can
    # be above our last published head, but not above our epoch.
    world = World("fjord")
    node = world["fjord"]
    old = Author(world, "fjord")
    old.publish("10.20.1.4")
    node.replica.own.open_epoch(6)
    puppet = Puppet(node, "mesa")
    puppet.hello()
    puppet.heard()
    puppet.say(m.Heads((old.advert,)))
    assert not any(isinstance(message, m.Want) for message in puppet.heard())
    assert node.replica.own.epoch == 7
