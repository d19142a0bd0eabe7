"""A relay reports the lowest version that the clusters behind it have acknowledged."""

from itertools import pairwise

import pytest

from crdt import Version
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import encode
from replicator.gossip.replication.sending import reach_of
from replicator.gossip.replication.tombstones import Acknowledged, waited_for
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedPeer

FJORD = "fjord"
NAMES = ("fjord", "mesa", "steppe", "tundra")


@pytest.fixture
def line() -> ReplicaMesh:
    """Four replicas in a line. The first has one endpoint and expects the others as members."""
    mesh = ReplicaMesh(*NAMES)
    for name in NAMES:
        mesh[name].publish()
    mesh["fjord"].replica.expect_members(NAMES[1:], 0.0)
    for one, other in pairwise(NAMES):
        mesh.connect(one, other)
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(30.0)
    return mesh


def acknowledged_by_mesa(mesh: ReplicaMesh) -> Acknowledged:
    return mesh["fjord"].replica.acknowledged["mesa"]


def test_tombstones_are_collected_once_all_clusters_behind_relays_acknowledge(
    line: ReplicaMesh,
) -> None:
    line["fjord"].withdraw()
    line.run(30.0)
    own = line["fjord"].replica.own
    assert (acknowledged_by_mesa(line).speaks_for, acknowledged_by_mesa(line).version) == (
        3,
        own.elements.version,
    )
    assert own.dirty
    line["fjord"].publish()
    assert own.elements.tombstone_count == 0


def test_tombstones_are_kept_while_a_cluster_behind_a_relay_is_disconnected(
    line: ReplicaMesh,
) -> None:
    before = line["fjord"].replica.own.elements.version
    line.cut("steppe", "tundra")
    line["fjord"].withdraw()
    line.run(60.0)
    own = line["fjord"].replica.own
    assert acknowledged_by_mesa(line).speaks_for == 2
    assert own.elements.tombstone_count == 1
    assert not own.dirty
    assert before < acknowledged_by_mesa(line).version
    line.connect("steppe", "tundra")
    line.run(30.0)
    assert own.dirty


def test_relay_reports_the_lowest_version_acknowledged_behind_it(line: ReplicaMesh) -> None:
    before = line["fjord"].replica.own.elements.version
    line.network.block(("steppe", "tundra"), dead=False)
    line["fjord"].withdraw()
    line.run(5.0)
    assert (acknowledged_by_mesa(line).speaks_for, acknowledged_by_mesa(line).version) == (
        3,
        before,
    )


def test_relay_cannot_acknowledge_for_more_clusters_than_it_knows(line: ReplicaMesh) -> None:
    mesa, version = line["mesa"], line["fjord"].replica.own.elements.version
    advert = m.Advert(FJORD, version, 0, bytes(8), m.Reach(version, 1 << 40))
    line.hand(mesa.process, mesa.session("steppe"), encode(m.Heads((advert,))))
    line.run(5.0)
    assert acknowledged_by_mesa(line).speaks_for == 3


def test_unchanged_acknowledgements_are_not_sent_again(line: ReplicaMesh) -> None:
    line.run(30.0)
    sent = len(line.sent)
    line.run(30.0)
    assert not [one for one in line.sent[sent:] if isinstance(one.message, m.Heads)]


def test_peer_without_an_advert_has_acknowledged_version_zero() -> None:
    advert = m.Advert(FJORD, Version(1, 9), 0, b"")
    assert reach_of(None) == m.Reach(Version(0, 0), 1)
    assert reach_of(advert) == m.Reach(Version(1, 9), 1)


def test_relay_reports_version_zero_while_a_subscriber_has_not_acknowledged(
    line: ReplicaMesh,
) -> None:
    """A new peer subscribes to the origin through mesa without advertising a version."""
    mesa = line["mesa"]
    stranger = ScriptedPeer(mesa, "delta")
    stranger.hello()
    stranger.send(m.Want(FJORD, Version(0, 0)))
    line.run(3.0)
    assert (acknowledged_by_mesa(line).speaks_for, acknowledged_by_mesa(line).version) == (
        3,
        Version(0, 0),
    )


def test_tombstone_collection_waits_for_unlinked_members_unless_relays_report_for_them() -> None:
    members = {
        "mesa": Acknowledged(Version(1, 9), 0.0, 2),
        "tundra": Acknowledged(Version(1, 3), 0),
    }
    assert waited_for(members, {"mesa", "stranger"}, 2) == [members["mesa"]]
    assert waited_for(members, {"mesa", "stranger"}, 3) == [members["mesa"], members["tundra"]]


def test_relay_stops_acknowledging_for_clusters_that_move_behind_a_new_direct_link(
    line: ReplicaMesh,
) -> None:
    line.connect("fjord", "steppe")
    line.run(5.0)
    acknowledged = line["fjord"].replica.acknowledged
    assert acknowledged["steppe"].speaks_for == 2
    assert acknowledged["mesa"].speaks_for == 1
