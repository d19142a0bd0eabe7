"""Replication between honest replicas: relaying, restarts, tombstones and heartbeats."""

from itertools import pairwise
from typing import Any

import pytest

from clusters.model import ServiceKey
from crdt import ZERO, Version, pack
from crdt.entries import ADD
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import encode
from replicator.gossip.replication.session import LAGGING_RELAYED_SECONDS
from testbed.signers import FakeSigner
from tests.support.replica_mesh import ReplicaMesh, live
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

FJORD = "fjord"


def published(*names: str, **options: Any) -> ReplicaMesh:
    """Return unlinked nodes that have published their first head."""
    mesh = ReplicaMesh(*names, **options)
    for node in mesh.nodes.values():
        node.publish()
    return mesh


def meshed(*names: str) -> ReplicaMesh:
    """Return a converged full mesh."""
    mesh = published(*names)
    mesh.connect_all()
    mesh.run(3.0)
    mesh.sent.clear()
    return mesh


def line(*names: str) -> ReplicaMesh:
    """Return a converged line of nodes."""
    mesh = published(*names)
    for one, other in pairwise(names):
        mesh.connect(one, other)
    mesh.run(5.0)
    mesh.sent.clear()
    return mesh


# ---- direct links and relays ---------------------------------------------------------------------


@pytest.mark.covers("P45", "P46")
def test_full_mesh_sends_each_change_to_each_cluster_once() -> None:
    mesh = meshed("fjord", "mesa", "tundra")
    for number in range(5):
        mesh["fjord"].publish(f"10.20.1.{number}")
        mesh.run(5.0)
    for name in ("mesa", "tundra"):
        sent = mesh.transfers(name)
        assert len(sent) == 5
        assert {one.sender for one in sent} == {"fjord"}
        assert mesh[name].visible_addresses("fjord") == ["10.20.1.4"]
    assert mesh.transfers("fjord") == []
    assert len(mesh.digests()) == 1


@pytest.mark.parametrize("jitter", [0.0, 0.5])
def test_slow_direct_link_is_not_treated_as_stalled(jitter: float) -> None:
    # A relay advertises the change while it is still in flight on the direct link. The long idle
    # time before it must not count towards a stall.
    mesh = published("fjord", "mesa", "tundra", jitter=jitter)
    mesh.connect("fjord", "tundra", delay=1.0)
    mesh.connect("fjord", "mesa", delay=0.001)
    mesh.connect("mesa", "tundra", delay=0.001)
    mesh.run(30.0)
    mesh.sent.clear()
    mesh["tundra"].notices.clear()
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(20.0)
    assert [one.sender for one in mesh.transfers("tundra")] == ["fjord"]
    assert "source_stalled" not in mesh["tundra"].events()


@pytest.mark.covers("P4")
def test_relay_forwards_entries_unchanged_including_unknown_kinds() -> None:
    mesh = line("fjord", "mesa", "tundra")
    newer = (pack([99, "fjord", "new kind"]), pack([1, {"x": None}]))
    mesh["fjord"].replica.own.state(None, dict([newer]), mesh["fjord"].wall_ns)
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(3.0)
    here, there = mesh["fjord"].replica.own, mesh["tundra"].remote("fjord")
    assert sorted(here.elements.entries()) == sorted(there.elements.entries())
    assert there.elements.get(newer[0]) == (here.elements.get(newer[0]))
    assert (there.head, there.record) == (here.head, here.record)
    assert mesh["tundra"].visible_addresses("fjord") == ["10.20.1.4"]
    assert {one.sender for one in mesh.transfers("tundra")} == {"mesa"}
    assert all(node.replica.receiving.mismatches == 0 for node in mesh.nodes.values())
    mesh["fjord"].withdraw()
    mesh.run(1.0)
    assert mesh["tundra"].visible_addresses("fjord") == []
    assert len(mesh.digests()) == 1


@pytest.mark.covers("P18")
@pytest.mark.parametrize("shape", ["line", "star", "ring"])
def test_any_connected_topology_converges(shape: str) -> None:
    names = ["a", "b", "c", "d", "e"]
    mesh = published(*names)
    links = {
        "line": list(pairwise(names)),
        "star": [("a", name) for name in names[1:]],
        "ring": [*pairwise(names), ("e", "a")],
    }[shape]
    for one, other in links:
        mesh.connect(one, other)
    for at, name in enumerate(names):
        mesh[name].publish(f"10.20.{at}.1")
    mesh.run(12.0)
    assert len(mesh.digests()) == 1
    for name in names:
        assert [mesh[name].visible_addresses(o) for o in names] == [
            [f"10.20.{at}.1"] for at in range(5)
        ]


@pytest.mark.covers("P45")
def test_relay_is_used_only_while_the_direct_link_is_down() -> None:
    mesh = meshed("fjord", "mesa", "tundra")
    mesh.cut("fjord", "tundra")
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(3.0)
    assert mesh["tundra"].visible_addresses("fjord") == ["10.20.1.4"]
    assert [one.sender for one in mesh.transfers("tundra")] == ["mesa"]
    mesh.connect("tundra", "fjord")
    mesh.run(3.0)
    mesh.sent.clear()
    mesh["fjord"].publish("10.20.1.5")
    mesh.run(3.0)
    assert [one.sender for one in mesh.transfers("tundra")] == ["fjord"]


def test_change_is_encoded_once_for_all_peers() -> None:
    mesh = meshed("a", "b", "c", "d")
    before = mesh["a"].replica.outflow.encoded
    mesh["a"].publish("10.20.1.4")
    mesh.run(0.1)
    assert mesh["a"].replica.outflow.encoded == before + 1


def test_unchanged_service_does_not_advance_the_version() -> None:
    mesh = meshed("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(3.0)
    version = mesh["fjord"].replica.own.elements.version
    mesh["fjord"].set_endpoints("10.20.1.4")
    assert not mesh["fjord"].replica.own.dirty
    assert mesh["fjord"].replica.own.elements.version == version


# ---- when changes are sent -----------------------------------------------------------------------


@pytest.mark.covers("P14")
def test_batch_is_not_sent_or_advertised_before_it_is_on_disk() -> None:
    mesh = meshed("fjord", "mesa")
    before = mesh["mesa"].version("fjord")
    old = set(mesh["fjord"].replica.own.elements.entries())
    mesh["fjord"].set_endpoints("10.20.1.4")
    mesh.run(5.0)
    assert mesh["mesa"].version("fjord") == before
    mesh["fjord"].seal()
    late = ScriptedPeer(mesh["fjord"], "tundra")
    late.hello()
    late.send(m.Want(FJORD, Version(0, 0)))
    mesh.run(5.0)
    heard = late.received()
    sent = [x for x in heard if isinstance(x, m.Transfer)]
    assert [x.head and x.head.version for x in sent] == [before]
    assert {entry for x in sent for entry in x.entries} == old
    told = [advert for x in heard if isinstance(x, m.Heads) for advert in x.adverts]
    assert {advert.version for advert in told if advert.origin == FJORD} == {before}
    assert mesh["mesa"].version("fjord") == before
    mesh["fjord"].store()
    mesh["fjord"].send()
    mesh.run(1.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]
    assert any(isinstance(x, m.Transfer) for x in late.received())


@pytest.mark.covers("P19")
def test_peer_that_joins_during_continuous_batches_gets_the_state() -> None:
    mesh = published("fjord", "mesa")
    busy = mesh["fjord"]
    busy.set_endpoints("10.20.1.4", "10.20.1.5")
    busy.seal()
    mesh.connect("fjord", "mesa")
    for number in range(20):
        mesh.run(0.5)
        busy.store()
        busy.send()
        busy.set_endpoints("10.20.1.4", "10.20.1.5", ready=number % 2 == 0)
        busy.seal()
    mesh.run(1.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4", "10.20.1.5"]
    assert mesh["mesa"].version("fjord") > ZERO


def test_change_made_while_a_batch_is_stored_goes_into_the_next_batch() -> None:
    mesh = meshed("fjord", "mesa")
    mesh["fjord"].set_endpoints("10.20.1.4")
    mesh["fjord"].seal()
    mesh["fjord"].set_endpoints("10.20.1.5")
    mesh["fjord"].store()
    mesh["fjord"].send()
    mesh.run(1.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]
    mesh["fjord"].publish()
    mesh.run(1.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.5"]


@pytest.mark.covers("P13")
def test_restarted_agent_does_not_relay_until_its_view_is_current() -> None:
    mesh = ReplicaMesh("fjord", "mesa", "steppe", "tundra")
    mesh["mesa"].publish()
    mesh["mesa"].gated = True
    mesh.crash("mesa")
    mesh.connect("fjord", "mesa")
    mesh.connect("mesa", "tundra")
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(5.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]
    assert mesh["tundra"].version("fjord") == Version(0, 0)
    # tundra has the advert already, but not the state.
    assert "fjord" in mesh["tundra"].replica.claimed
    mesh.run(6.0)
    assert mesh["tundra"].visible_addresses("fjord") == ["10.20.1.4"]


@pytest.mark.covers("P41")
def test_slow_reader_gets_the_latest_state_without_a_backlog() -> None:
    mesh = meshed("fjord", "mesa")
    mesh.window = 1000
    mesh.network.block(("fjord", "mesa"), dead=False)
    (session,) = mesh["fjord"].replica.sessions.values()
    for turn in range(500):
        mesh["fjord"].publish(f"10.20.1.{turn % 5}")
    mesh.run(2.0)
    assert len(session.ready) <= 1
    assert sum(pipe.bytes for pipe in mesh.network.pipes()) < 2000
    assert len(session.take_outbox()) <= 3
    mesh.cut("fjord", "mesa")
    mesh.network.unblock(("fjord", "mesa"))
    mesh.connect("fjord", "mesa")
    mesh.sent.clear()
    mesh.run(2.0)
    assert sum(sent.entries for sent in mesh.transfers("mesa")) <= 6
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]


@pytest.mark.covers("P41")
def test_adverts_do_not_pile_up_for_a_peer_that_does_not_read() -> None:
    mesh = published("fjord")
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    peer.hello()
    for turn in range(60):
        mesh["fjord"].publish(f"10.20.1.{turn}")
        peer.send(m.Beat(1, 0, 0, b""))
        mesh.run(1.0)
    assert len(peer.received()) < 10


@pytest.mark.covers("P19")
def test_bootstrap_does_not_block_changes_of_other_origins() -> None:
    mesh = published("fjord", "mesa", "tundra", chunk_bytes=300)
    mesh.window = 500
    mesh.connect("fjord", "mesa")
    for number in range(60):
        mesh["fjord"].set_endpoints(f"10.20.1.{number}", key=ServiceKey("shop", f"s{number}"))
    mesh["fjord"].publish()
    mesh.run(3.0)
    mesh.connect("mesa", "tundra", delay=0.2)
    mesh.run(1.5)
    assert FJORD not in mesh["tundra"].replica.remotes
    mesh["mesa"].publish("10.40.1.4")
    mesh.run(1.5)
    assert mesh["tundra"].visible_addresses("mesa") == ["10.40.1.4"]
    assert FJORD not in mesh["tundra"].replica.remotes
    mesh.run(60.0)
    assert mesh["tundra"].visible_addresses("fjord", ServiceKey("shop", "s59")) == ["10.20.1.59"]


# ---- restarts and lost disks --------------------------------------------------------------------


def test_restarted_replica_resumes_with_deltas() -> None:
    mesh = meshed("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(1.0)
    mesh["mesa"].save()
    mesh.crash("mesa")
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]
    mesh.sent.clear()
    mesh["fjord"].publish("10.20.1.5")
    mesh.connect("fjord", "mesa")
    mesh.run(3.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.5"]
    assert mesh.snapshots() == []


@pytest.mark.covers("P28")
def test_commits_lost_in_a_crash_are_fetched_again() -> None:
    mesh = meshed("fjord", "mesa")
    mesh["mesa"].save()
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(1.0)
    assert mesh["mesa"].disk.unsynced
    mesh.crash("mesa")
    assert mesh["mesa"].visible_addresses("fjord") == []
    mesh.connect("fjord", "mesa")
    mesh.run(3.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]


def test_restarted_idle_origin_stays_fresh_behind_a_relay() -> None:
    # The origin has nothing to publish, so it must re-sign its head periodically.
    mesh = line("fjord", "mesa", "tundra")
    mesh["mesa"].save()
    mesh["tundra"].save()
    mesh.crash("fjord")
    mesh.connect("mesa", "fjord")
    mesh.run(60.0)
    remote = mesh["tundra"].remote("fjord")
    assert remote.fresh_at is not None
    assert mesh.now - remote.fresh_at < LAGGING_RELAYED_SECONDS
    assert not mesh["fjord"].replica.own.dirty


def test_origin_restarted_with_a_new_key_is_accepted_by_an_empty_peer() -> None:
    mesh = meshed("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(1.0)
    mesh["fjord"].signer = FakeSigner("fjord", "new key")
    mesh.crash("fjord")
    mesh.crash("mesa", empty=True)
    mesh.connect("fjord", "mesa")
    mesh.run(3.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4"]
    assert "peer_rejected" not in mesh["mesa"].events()


@pytest.mark.covers("P30")
def test_disk_loss_opens_a_higher_epoch_without_withdrawing_endpoints() -> None:
    mesh = meshed("fjord", "mesa", "tundra")
    mesh["fjord"].publish("10.20.1.4", "10.20.1.5")
    mesh.run(3.0)
    for node in mesh.nodes.values():
        node.gated = True
    mesh.crash("fjord", empty=True)
    fjord = mesh["fjord"]
    assert not fjord.may_publish
    mesh.connect("mesa", "fjord")
    mesh.run(3.0)
    assert not fjord.may_publish
    mesh.connect("tundra", "fjord")
    mesh.run(3.0)
    assert fjord.may_publish
    assert fjord.replica.own.epoch == 2
    assert fjord.events().count("own_origin_ahead") == 1
    fjord.publish()
    mesh.run(3.0)
    for name in ("mesa", "tundra"):
        assert mesh[name].visible_addresses("fjord") == ["10.20.1.4", "10.20.1.5"]
        assert mesh[name].version("fjord").epoch == 2
        for change in mesh[name].changed:
            assert all(after is not None for _, _, after, _ in change.changes)
    assert len(mesh.digests()) == 1


@pytest.mark.covers("P31")
@pytest.mark.parametrize("minutes_behind", [0, 1])
def test_agent_converges_after_disk_loss_with_no_peer_reachable_at_startup(
    minutes_behind: int,
) -> None:
    mesh = meshed("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.4", "10.20.1.5")
    mesh.run(3.0)
    mesh["fjord"].gated = True
    mesh["fjord"].skew_ns = -60_000_000_000 * minutes_behind
    mesh["fjord"].set_endpoints("10.20.1.5")
    mesh.crash("fjord", empty=True)
    mesh.run(29.0)
    assert not mesh["fjord"].may_publish
    mesh.run(2.0)
    assert mesh["fjord"].may_publish
    mesh["fjord"].publish()
    mesh.connect("mesa", "fjord")
    mesh.run(1.0)
    if mesh["fjord"].replica.own.dirty:
        mesh["fjord"].publish()
    mesh.run(5.0)
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.5"]
    assert len(mesh.digests()) == 1


# ---- tombstones ---------------------------------------------------------------------------------


@pytest.mark.covers("P26")
def test_tombstones_are_collected_once_every_member_has_acknowledged() -> None:
    mesh = published("fjord", "mesa", "tundra")
    mesh["fjord"].replica.expect_members(["mesa", "tundra"], 0.0)
    mesh.connect("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.4")
    mesh["fjord"].withdraw()
    mesh.run(60.0)
    own = mesh["fjord"].replica.own
    assert own.elements.tombstone_count == 1
    mesh.connect("fjord", "tundra")
    mesh.run(15.0)
    assert own.dirty
    mesh["fjord"].publish()
    assert own.elements.tombstone_count == 0
    mesh.run(3.0)
    for name in ("mesa", "tundra"):
        assert mesh[name].remote("fjord").elements.tombstone_count == 0
    acknowledged = mesh["fjord"].replica.acknowledged
    assert acknowledged["tundra"].version == own.elements.version


@pytest.mark.covers("P25")
def test_tombstones_are_collected_under_continuous_churn() -> None:
    mesh = published("fjord", "mesa")
    mesh["fjord"].replica.expect_members(["mesa"], 0.0)
    mesh.connect("fjord", "mesa")
    own, most = mesh["fjord"].replica.own, 0
    for second in range(60):
        mesh["fjord"].publish(f"10.20.1.{second}")
        mesh.run(1.0)
        most = max(most, own.elements.tombstone_count)
    assert 0 < most < 15
    assert mesh["mesa"].remote("fjord").elements.tombstone_count <= most


@pytest.mark.covers("P22", "P23")
def test_stale_relay_cannot_permanently_resurrect_a_deleted_endpoint() -> None:
    mesh = meshed("fjord", "mesa", "tundra")
    mesh["fjord"].publish("10.20.1.4", "10.20.1.5")
    mesh.run(3.0)
    mesh.cut("tundra")
    mesh["fjord"].publish("10.20.1.5")
    own = mesh["fjord"].replica.own
    own.move_floor(own.elements.version.stamp, mesh["fjord"].wall_ns)
    mesh["fjord"].publish()
    mesh.run(3.0)
    mesh.crash("mesa", empty=True)
    mesh.connect("mesa", "tundra")
    mesh.run(5.0)
    mesh["mesa"].publish()
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.4", "10.20.1.5"]
    mesh.connect("fjord", "mesa")
    mesh.run(10.0)
    for name in ("mesa", "tundra"):
        assert mesh[name].visible_addresses("fjord") == ["10.20.1.5"]
        assert live(mesh[name].remote("fjord").elements) == live(own.elements)
    assert len(mesh.digests()) == 1


# ---- heartbeats ----------------------------------------------------------------------------------


def test_heartbeats_measure_rtt_clock_offset_and_digest_agreement() -> None:
    mesh = published("fjord", "mesa")
    mesh["mesa"].skew_ns = 3_000_000_000
    mesh.connect("fjord", "mesa", delay=0.05)
    mesh.run(20.0)
    (session,) = mesh["fjord"].replica.sessions.values()
    assert 90_000_000 <= session.rtt_ns <= 110_000_000
    assert abs(session.offset_ns - 3_000_000_000) < 10_000_000
    assert session.peer_digest == mesh["fjord"].replica.announcements.digest()
    mesh["mesa"].publish("10.40.1.4")
    mesh.run(1.0)
    remote = mesh["fjord"].remote("mesa")
    # The one-way latency is 50 ms, although the clocks differ by three seconds.
    assert remote.commits.summary()["max"] == pytest.approx(50.0, abs=11.0)


def test_heartbeats_keep_a_directly_linked_origin_fresh() -> None:
    mesh = meshed("fjord", "mesa")
    remote = mesh["mesa"].remote("fjord")
    for _ in range(10):
        mesh.run(1.0)
        assert remote.fresh_at is not None
        assert mesh.now - remote.fresh_at < 2.2


def test_idle_origin_stays_fresh_through_a_relay_without_new_versions() -> None:
    mesh = line("fjord", "mesa", "tundra")
    remote = mesh["tundra"].remote("fjord")
    version = remote.version
    for _ in range(60):
        mesh.run(1.0)
        assert remote.fresh_at is not None
        assert mesh.now - remote.fresh_at < 12.5
    assert remote.version == version
    assert mesh.transfers() == []
    told = [x.message for x in mesh.sent if isinstance(x.message, m.Heads)]
    assert told == []


def test_key_rotated_while_a_batch_is_stored_signs_the_head_afterwards() -> None:
    mesh = meshed("fjord", "mesa")
    fjord = mesh["fjord"]
    fjord.set_endpoints("10.20.1.4")
    fjord.seal()
    fjord.replica.own.signer = FakeSigner("fjord", "2")
    assert fjord.replica.reissue_now(fjord.wall_ns) == []
    fjord.store()
    fjord.send()
    mesh.run(0.5)
    head = mesh["mesa"].remote("fjord").head
    assert head is not None
    assert head.key_id == FakeSigner("fjord", "2").key_id


def test_reissuing_a_head_changes_its_issue_time_but_not_its_state() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    assert mesh["fjord"].replica.reissue_now(5) == []
    mesh.connect_all()
    mesh["fjord"].publish("10.20.1.4")
    mesh["fjord"].seal()
    assert mesh["fjord"].replica.reissue_now(5) == []
    mesh["fjord"].store()
    mesh["fjord"].send()
    mesh.run(1.0)
    head = mesh["mesa"].remote("fjord").head
    mesh["fjord"].perform(mesh["fjord"].replica.reissue_now(mesh["fjord"].wall_ns))
    mesh.run(1.0)
    seen = mesh["mesa"].remote("fjord").head
    assert head is not None
    assert seen is not None
    assert seen.issued_at > head.issued_at
    assert seen.same_state(head)


def test_silent_link_is_closed_and_its_origins_are_fetched_from_relays() -> None:
    mesh = meshed("fjord", "mesa", "tundra")
    for route in (("fjord", "tundra"), ("tundra", "fjord")):
        mesh.network.block(route, dead=False)
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(5.0)
    assert mesh["tundra"].visible_addresses("fjord") == ["10.20.1.4"]
    assert mesh["tundra"].events() == ["source_stalled"]
    mesh.run(8.0)
    assert mesh.between("fjord", "tundra") == []


def test_link_without_a_hello_is_closed_once() -> None:
    mesh = published("fjord")
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    mesh.run(5.2)
    session = mesh["fjord"].replica.sessions[peer.number]
    assert session.closing
    assert peer.hello() == []
    assert mesh["fjord"].replica.tick(mesh.now, mesh["fjord"].wall_ns) == []


# ---- duplicate links ----------------------------------------------------------------------------


@pytest.mark.parametrize("first", ["fjord", "mesa"])
@pytest.mark.parametrize("between", [0.0, 0.015, 1.0])
def test_link_dialled_by_the_smaller_cluster_name_survives_a_mutual_dial(
    first: str, between: float
) -> None:
    second = "mesa" if first == "fjord" else "fjord"
    mesh = published("fjord", "mesa")
    mesh.connect(first, second)
    mesh.run(between)
    mesh.connect(second, first)
    mesh.run(3.0)
    assert len(mesh.links) == 1
    (session,) = mesh["fjord"].replica.sessions.values()
    assert session.dialled
    assert "peer_rejected" not in mesh["fjord"].events() + mesh["mesa"].events()
    mesh["mesa"].publish("10.40.1.4")
    mesh.run(3.0)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]


def test_newer_of_two_links_from_the_same_dialer_survives() -> None:
    mesh = published("fjord", "mesa")
    mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    new = mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    assert mesh.links == [new]


def test_calls_for_a_closed_session_are_ignored() -> None:
    mesh = published("fjord")
    replica = mesh["fjord"].replica
    assert replica.receive(77, encode(m.Stop(FJORD)), 0.0, 0) == []
    assert replica.close_session(77, 0.0) == []
    assert replica.pull(77) == []


def test_replica_accepts_state_served_by_a_scripted_peer() -> None:
    mesh = published("fjord")
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    peer.hello()
    author = ScriptedOrigin(mesh, "mesa")
    author.publish("10.40.1.4")
    peer.serve(author)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert author.own.elements.since(0, 1 << 20).entries[0][2] == ADD


# ---- relay loops ---------------------------------------------------------------------------------


def source_of(mesh: ReplicaMesh, name: str, cluster: str = "fjord") -> str | None:
    """Return the peer from which a node receives an origin."""
    replica = mesh[name].replica
    session = replica.sessions.get(replica.remotes[cluster].source or 0)
    return None if session is None else session.cluster


def heartbeat_age(mesh: ReplicaMesh, name: str, cluster: str = "fjord") -> float:
    """Return the seconds since a node last saw a heartbeat of an origin."""
    at = mesh[name].replica.remotes[cluster].fresh_at
    assert at is not None
    return mesh.now - at


def test_peers_that_lose_an_origin_together_do_not_subscribe_to_each_other() -> None:
    """The two are each other's nearest peer, and only a distant third still has a link to it."""
    mesh = ReplicaMesh("fjord", "mesa", "steppe", "tundra", tick=0.25)
    for at, node in enumerate(mesh.nodes.values()):
        node.publish(f"10.{at}.0.1")
    mesh.connect("mesa", "tundra", 0.001)
    for one, other in (("mesa", "steppe"), ("tundra", "steppe"), ("fjord", "steppe")):
        mesh.connect(one, other, 0.05)
    mesh.connect("fjord", "mesa")
    mesh.connect("fjord", "tundra")
    mesh.run(8.0)
    mesh.cut("fjord", "mesa")
    mesh.cut("fjord", "tundra")
    mesh.run(0.5)
    assert {source_of(mesh, "mesa"), source_of(mesh, "tundra")} != {"mesa", "tundra"}
    for _ in range(6):
        mesh.run(10.0)
        assert max(heartbeat_age(mesh, name) for name in ("mesa", "tundra")) <= 13.0


@pytest.mark.parametrize(("source", "other"), [("fjord", "steppe"), ("steppe", "fjord")])
def test_of_two_peers_subscribed_to_each_other_the_larger_name_switches_source(
    source: str, other: str
) -> None:
    mesh = ReplicaMesh("mesa")
    mesh["mesa"].publish("10.40.1.4")
    author = ScriptedOrigin(mesh, "tundra")
    author.publish("10.60.1.4")
    peers = {name: ScriptedPeer(mesh["mesa"], name) for name in (source, other)}
    for peer in peers.values():
        peer.hello()
    peers[source].serve(author)
    peers[other].send(m.Heads((author.advert,)))
    assert source_of(mesh, "mesa", "tundra") == source
    peers[source].send(m.Want("tundra", author.head.version))
    assert source_of(mesh, "mesa", "tundra") == ("steppe" if source == "fjord" else source)
    asked = [x for x in peers[other].received() if isinstance(x, m.Want)]
    assert [want.origin for want in asked] == ["tundra"] * (source == "fjord")


def test_relay_loop_is_broken_before_the_idle_origin_appears_lagging() -> None:
    mesh = ReplicaMesh("fjord", "steppe", "a", "b", "c", tick=0.25)
    for at, node in enumerate(mesh.nodes.values()):
        node.publish(f"10.{at}.0.1")
    for one, other in (("fjord", "steppe"), ("steppe", "a"), ("a", "b"), ("b", "c")):
        mesh.connect(one, other)
        mesh.run(2.0)
    mesh.connect("c", "a")
    mesh.run(2.0)
    mesh.cut("a", "steppe")
    mesh.run(1.0)
    assert [source_of(mesh, name) for name in ("a", "b", "c")] == ["c", "a", "b"], "a ring"
    mesh.connect("steppe", "c", 0.2)
    longest = 0.0
    for _ in range(40):
        mesh.run(1.0)
        longest = max(longest, *(heartbeat_age(mesh, name) for name in ("a", "b", "c")))
    assert 12.0 < longest < 25.0
    assert max(heartbeat_age(mesh, name) for name in ("a", "b", "c")) <= 13.0


@pytest.mark.extended
def test_source_switching_for_a_dead_origin_backs_off() -> None:
    mesh = ReplicaMesh("fjord", "mesa", "steppe", "tundra", tick=0.25)
    for at, node in enumerate(mesh.nodes.values()):
        node.publish(f"10.{at}.0.1")
    mesh.connect_all()
    mesh.run(8.0)
    mesh.cut("fjord")
    mesh.run(600.0)
    stalls = [n for n in mesh["mesa"].notices if n.event == "source_stalled"]
    assert 5 <= len(stalls) <= 20
