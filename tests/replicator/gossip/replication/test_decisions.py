"""Replication of operator decisions across partitions, restarts and forgeries."""

from dataclasses import replace

import pytest

from crdt import pack
from replicator.errors import CheckFailedError, InputError, RefusedError
from replicator.gossip.origins.decisions import (
    ADMITTED,
    DECISION_LIMIT,
    DRAIN,
    DRAINED,
    DRAINED_LAST,
    FORGOTTEN,
    MEMBER,
    MOST_NUMBER,
    STALE,
    UNDRAINED,
    WEIGHT,
    Decision,
    Setting,
    Subject,
    Topic,
    is_decision,
)
from replicator.gossip.origins.own_origin import DECISIONS
from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.decisions import REPLACED_LIMIT
from testbed.signers import FakeSigner, operator
from tests.replicator.gossip.replication.meshes import started
from tests.support.decisions import decision, submit_decision
from tests.support.replica_mesh import CART, Node, ReplicaMesh, settle
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

STALE_SECONDS = 61.0
"""Seconds without heartbeats after which a cluster is stale."""
MESA = (DRAIN, Subject("mesa"))


def membership_of(cluster: str) -> Topic:
    """Return the topic of a cluster's membership decisions."""
    return MEMBER, Subject(cluster)


def decide(node: Node, setting: str, cluster: str) -> Decision:
    """Forget or admit a cluster at ``node``."""
    return submit_decision(node, MEMBER, Subject(cluster), setting, by=f"at-{node.name}")


def isolate_until_stale(mesh: ReplicaMesh, cluster: str) -> None:
    mesh.cut(cluster)
    settle(mesh, STALE_SECONDS)


def views(mesh: ReplicaMesh, cluster: str) -> dict[str, list[str]]:
    """Return the addresses of ``cluster`` that each other node sees."""
    return {n: node.visible_addresses(cluster) for n, node in mesh.nodes.items() if n != cluster}


def rejects(mesh: ReplicaMesh, receiver: str) -> list[str]:
    """Return the codes of the Reject messages that a node received."""
    sent = (s.message for s in mesh.sent if s.receiver == receiver)
    return [message.code for message in sent if isinstance(message, m.Reject)]


@pytest.mark.covers("EC50", "P24")
def test_forgotten_cluster_is_removed_everywhere_and_its_links_are_rejected() -> None:
    mesh = started("fjord", "mesa", "tundra")
    isolate_until_stale(mesh, "mesa")
    assert views(mesh, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    settle(mesh)
    for name in ("fjord", "tundra"):
        node = mesh[name]
        node.save()
        assert "mesa" not in node.replica.remotes
        assert "mesa" not in node.disk.remotes
        assert "mesa" not in node.replica.acknowledged
        assert node.replica.decisions.all_forgotten() == ["mesa"]
        assert "cluster_forgotten" in node.events()
    # mesa reconnects with new changes. Both peers reject it and give the reason.
    mesh["mesa"].publish("10.1.0.2")
    mesh.sent.clear()
    for name in ("fjord", "tundra"):
        mesh.connect("mesa", name)
    settle(mesh)
    assert views(mesh, "mesa") == {"fjord": [], "tundra": []}
    assert rejects(mesh, "mesa") == ["cluster_forgotten"] * 2
    assert mesh.between("mesa", "fjord") == mesh.between("mesa", "tundra") == []
    mesh["fjord"].publish("10.0.0.2")
    settle(mesh)
    said = [s.message for s in mesh.sent if s.sender != "mesa"]
    heads = [message for message in said if isinstance(message, m.Heads)]
    told = {advert.origin for head in heads for advert in head.adverts}
    assert "fjord" in told
    assert "mesa" not in told
    assert not any(isinstance(x, m.Want) and x.origin == "mesa" for x in said)


@pytest.mark.covers("P24")
def test_readmitted_cluster_rejoins_with_a_higher_epoch() -> None:
    mesh = started("fjord", "mesa", "tundra")
    isolate_until_stale(mesh, "mesa")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    settle(mesh)
    decide(mesh["tundra"], ADMITTED, "mesa")
    settle(mesh)
    assert views(mesh, "mesa") == {"fjord": [], "tundra": []}
    assert mesh["mesa"].replica.own.epoch == 1
    mesh.connect("mesa", "fjord")
    mesh.connect("mesa", "tundra")
    settle(mesh)
    assert mesh["mesa"].replica.own.epoch == 2
    assert views(mesh, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    assert len(mesh.digests()) == 1
    assert [node.replica.decisions.all_forgotten() for node in mesh.nodes.values()] == [[], [], []]
    # The result survives a restart of all agents.
    for node in mesh.nodes.values():
        node.save()
        mesh.crash(node.name)
    mesh.connect_all()
    settle(mesh)
    assert mesh["mesa"].replica.own.epoch == 2
    assert views(mesh, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}


@pytest.mark.covers("P24")
def test_relayed_heads_from_before_a_readmission_are_ignored() -> None:
    mesh = started("fjord")
    tundra = ScriptedOrigin(mesh, "tundra")
    tundra.publish("10.9.0.1")
    mesh.run(STALE_SECONDS)
    node = mesh["fjord"]
    relay = ScriptedPeer(node, "steppe")
    relay.hello()
    relay.serve(tundra)
    assert node.visible_addresses("tundra") == ["10.9.0.1"]
    relay.disconnect()
    mesh.run(STALE_SECONDS)
    relay = ScriptedPeer(node, "steppe")
    relay.hello()
    relay.send(m.Heads((tundra.advert,)))
    assert any(isinstance(x, m.Want) for x in relay.received())
    decide(node, FORGOTTEN, "tundra")
    assert node.visible_addresses("tundra") == []
    assert any(isinstance(x, m.Stop) for x in relay.received())
    relay.serve(tundra)
    assert "tundra" not in node.replica.remotes
    decide(node, ADMITTED, "tundra")
    relay.serve(tundra)
    assert "tundra" not in node.replica.remotes
    old = tundra.transfer()
    tundra.own.open_epoch(1)
    tundra.publish("10.9.0.1")
    relay.send(m.Heads((tundra.advert,)), tundra.record, old)
    assert node.visible_addresses("tundra") == []
    relay.send(tundra.transfer())
    assert node.visible_addresses("tundra") == ["10.9.0.1"]


def test_origin_held_by_a_relay_is_fetched_once_its_cluster_is_admitted() -> None:
    mesh = started("fjord", "mesa", "tundra")
    isolate_until_stale(mesh, "mesa")
    for name in ("fjord", "tundra"):
        decide(mesh[name], FORGOTTEN, "mesa")
    settle(mesh)
    # Only tundra learns of the admission and of mesa's new epoch at first.
    mesh.cut("fjord", "tundra")
    decide(mesh["tundra"], ADMITTED, "mesa")
    mesh.connect("mesa", "tundra")
    settle(mesh)
    assert views(mesh, "mesa") == {"fjord": [], "tundra": ["10.1.0.1"]}
    link = mesh.connect("fjord", "tundra")
    settle(mesh)
    assert link in mesh.links
    assert views(mesh, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}


@pytest.mark.covers("P27")
@pytest.mark.parametrize("winner", ["fjord", "tundra"])
def test_concurrent_forget_and_admit_converge_after_a_partition(winner: str) -> None:
    loser = "tundra" if winner == "fjord" else "fjord"
    mesh = started("fjord", "mesa", "steppe", "tundra")
    isolate_until_stale(mesh, "mesa")
    decide(mesh[winner], FORGOTTEN, "mesa")
    settle(mesh)
    # One side of the partition admits and forgets again; the other only admits.
    mesh.cut("steppe", "fjord")
    mesh.cut("steppe", "tundra")
    mesh.cut("fjord", "tundra")
    mesh.connect("steppe", loser)
    decide(mesh[loser], ADMITTED, "mesa")
    decide(mesh[winner], ADMITTED, "mesa")
    decide(mesh[winner], FORGOTTEN, "mesa")
    settle(mesh)
    assert not mesh["steppe"].replica.decisions.forgotten("mesa")
    mesh.connect("steppe", "fjord")
    mesh.connect("steppe", "tundra")
    settle(mesh)
    others = [mesh[name] for name in ("fjord", "steppe", "tundra")]
    found = {node.replica.decisions.table[membership_of("mesa")] for node in others}
    assert {(one.order % 1000, one.setting, one.epoch) for one in found} == {(3, FORGOTTEN, 1)}
    assert len({node.replica.announcements.digest() for node in others}) == 1


@pytest.mark.covers("P27")
def test_clusters_that_forget_each_other_are_both_forgotten_everywhere() -> None:
    mesh = started("fjord", "mesa", "steppe", "tundra")
    mesh.cut("fjord")
    mesh.cut("tundra")
    mesh.cut("mesa", "steppe")
    mesh.connect("fjord", "mesa")
    mesh.connect("steppe", "tundra")
    settle(mesh, STALE_SECONDS)
    decide(mesh["fjord"], FORGOTTEN, "tundra")
    decide(mesh["tundra"], FORGOTTEN, "fjord")
    settle(mesh)
    # mesa and steppe each know one decision, and then learn that its author is forgotten too.
    mesh.connect("mesa", "steppe")
    settle(mesh)
    for name in ("mesa", "steppe"):
        node = mesh[name]
        assert node.replica.decisions.all_forgotten() == ["fjord", "tundra"]
        assert set(node.replica.remotes) == {"mesa", "steppe"} - {name}
    assert (
        mesh["mesa"].replica.announcements.digest() == mesh["steppe"].replica.announcements.digest()
    )


def admitted_by_each_other() -> ReplicaMesh:
    """Return two partitioned clusters that have forgotten and then admitted each other."""
    mesh = started("fjord", "mesa")
    isolate_until_stale(mesh, "mesa")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    decide(mesh["mesa"], FORGOTTEN, "fjord")
    settle(mesh)
    decide(mesh["fjord"], ADMITTED, "mesa")
    decide(mesh["mesa"], ADMITTED, "fjord")
    settle(mesh)
    return mesh


@pytest.mark.covers("P27")
def test_clusters_that_forget_and_readmit_each_other_converge() -> None:
    # Each accepts only a higher epoch of the other, but the admission that makes the other open one
    # is stored in an origin that it does not accept yet.
    mesh = admitted_by_each_other()
    mesh.connect("fjord", "mesa")
    settle(mesh)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.1.0.1"]
    assert mesh["mesa"].visible_addresses("fjord") == ["10.0.0.1"]
    assert [node.replica.own.epoch for node in mesh.nodes.values()] == [2, 2]
    assert len(mesh.digests()) == 1
    tables = [node.replica.decisions.table for node in mesh.nodes.values()]
    assert tables[0] == tables[1]
    assert {one.setting for one in tables[0].values()} == {ADMITTED}


@pytest.mark.covers("P23")
def test_new_replica_learns_a_forget_decision_whose_author_is_forgotten() -> None:
    mesh = started("fjord", "mesa", "steppe", "tundra")
    isolate_until_stale(mesh, "mesa")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    settle(mesh)
    isolate_until_stale(mesh, "fjord")
    decide(mesh["steppe"], FORGOTTEN, "fjord")
    settle(mesh)
    mesh.cut("tundra")
    mesh.crash("tundra", empty=True)
    # tundra links to the forgotten cluster first, and drops its state after linking to a member.
    mesh.connect("tundra", "mesa")
    settle(mesh)
    assert mesh["tundra"].visible_addresses("mesa") == ["10.1.0.1"]
    mesh.connect("tundra", "steppe")
    settle(mesh)
    assert mesh["tundra"].visible_addresses("mesa") == []
    assert mesh["tundra"].replica.decisions.all_forgotten() == ["fjord", "mesa"]
    assert rejects(mesh, "mesa") == ["cluster_forgotten"]
    assert mesh["steppe"].visible_addresses("mesa") == []


@pytest.mark.covers("P27")
def test_origin_whose_commit_carries_its_own_forget_decision_is_dropped() -> None:
    # mesa republishes the decision like any member, and then links to a peer that lacks it.
    mesh = started("fjord", "mesa", "tundra")
    isolate_until_stale(mesh, "mesa")
    mesh.cut("tundra")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    settle(mesh)
    told = mesh["fjord"].replica.decisions.table[membership_of("mesa")]
    mesa = mesh["mesa"]
    mesa.perform(mesa.replica.learn([told], mesh.now, mesa.wall_ns))
    assert mesa.replica.own.epoch == 1
    settle(mesh)
    mesh.connect("mesa", "tundra")
    settle(mesh)
    tundra = mesh["tundra"]
    assert "mesa" not in tundra.replica.remotes
    tundra.save()
    assert "mesa" not in tundra.disk.remotes
    assert rejects(mesh, "mesa") == ["cluster_forgotten"]


@pytest.mark.covers("EC47", "EC49")
def test_relays_neither_refresh_a_dead_cluster_nor_revive_a_forgotten_one() -> None:
    mesh = started("fjord", "mesa", "tundra", meshed=False)
    mesh.connect("fjord", "mesa")
    settle(mesh)
    mesh.cut("mesa")
    died = mesh["fjord"].remote("mesa").fresh_at
    # tundra joins later and receives mesa's state from fjord. That is not a heartbeat of mesa.
    settle(mesh, 60.0)
    mesh.connect("tundra", "fjord")
    settle(mesh)
    tundra, fjord = mesh["tundra"], mesh["fjord"]
    assert tundra.visible_addresses("mesa") == ["10.1.0.1"]
    learned = tundra.remote("mesa").fresh_at
    settle(mesh, 90.0)
    assert fjord.remote("mesa").fresh_at == died
    assert tundra.remote("mesa").fresh_at == learned
    # fjord forgets mesa while tundra is disconnected. tundra returns and still advertises mesa.
    mesh.cut("tundra")
    decide(fjord, FORGOTTEN, "mesa")
    settle(mesh)
    mesh.sent.clear()
    mesh.connect("tundra", "fjord")
    settle(mesh)
    told = [x.message for x in mesh.sent if x.sender == "tundra" and isinstance(x.message, m.Heads)]
    assert "mesa" in {advert.origin for heads in told for advert in heads.adverts}
    for node in (fjord, tundra):
        assert "mesa" not in node.replica.remotes
        assert node.replica.decisions.all_forgotten() == ["mesa"]
    assert len({fjord.replica.announcements.digest(), tundra.replica.announcements.digest()}) == 1


@pytest.mark.extended
@pytest.mark.covers("EC47")
def test_repeated_decisions_about_one_cluster_occupy_one_element() -> None:
    mesh = started("fjord", "mesa", "tundra")
    isolate_until_stale(mesh, "mesa")
    fjord = mesh["fjord"]
    decide(fjord, FORGOTTEN, "mesa")
    for _ in range(50):
        decide(fjord, ADMITTED, "mesa")
        decide(fjord, FORGOTTEN, "mesa")
    settle(mesh)
    for name in ("fjord", "tundra"):
        own = mesh[name].replica.own.elements
        assert [is_decision(e) for e, *_ in own.entries()].count(True) == 1
        assert own.tombstone_count == 0
        assert mesh[name].replica.decisions.table[membership_of("mesa")].order % 1000 == 101


def test_admitting_an_existing_member_is_a_no_op() -> None:
    mesh = started("fjord", "mesa")
    for _ in range(2):
        decide(mesh["fjord"], ADMITTED, "mesa")
        settle(mesh)
    assert mesh["mesa"].replica.own.epoch == 1
    assert mesh["fjord"].visible_addresses("mesa") == ["10.1.0.1"]


def test_restart_deletes_a_forgotten_origin_that_is_still_on_disk() -> None:
    mesh = started("fjord", "mesa", "tundra")
    for node in mesh.nodes.values():
        node.save()
    isolate_until_stale(mesh, "mesa")
    kept = dict(mesh["fjord"].disk.remotes)
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    settle(mesh)
    fjord = mesh["fjord"]
    stamp = fjord.replica.own.elements.version
    # Simulate a crash before the origin was deleted from disk.
    fjord.disk.remotes["mesa"] = kept["mesa"]
    mesh.crash("fjord")
    assert "mesa" not in fjord.replica.remotes
    assert fjord.replica.decisions.all_forgotten() == ["mesa"]
    assert "mesa" in fjord.replica.decisions.wiped
    fjord.replica.expect_members({"mesa", "tundra"}, mesh.now)
    assert set(fjord.replica.acknowledged) == {"tundra"}
    mesh.run(1.0)
    fjord.save()
    assert "mesa" not in fjord.disk.remotes
    assert not fjord.replica.own.dirty
    # Publishing the cluster's own elements leaves the decisions in place.
    fjord.replica.own.state(None, {}, fjord.wall_ns)
    fjord.set_endpoints("10.0.0.9")
    fjord.publish()
    assert fjord.replica.own.index.decisions.keys() == {membership_of("mesa")}
    assert fjord.replica.own.stated_services == {CART}
    assert fjord.replica.own.elements.version > stamp


def test_restart_drops_a_readmitted_clusters_old_state_but_not_its_new_one() -> None:
    mesh = started("fjord", "mesa", "tundra")
    for node in mesh.nodes.values():
        node.save()
    kept = mesh["fjord"].disk.remotes["mesa"]
    isolate_until_stale(mesh, "mesa")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    settle(mesh)
    decide(mesh["fjord"], ADMITTED, "mesa")
    settle(mesh)
    mesh.connect("mesa", "tundra")
    settle(mesh)
    fjord = mesh["fjord"]
    assert fjord.visible_addresses("mesa") == ["10.1.0.1"]
    # Simulate a crash before the old state was deleted from disk.
    fjord.disk.remotes["mesa"] = kept
    mesh.crash("fjord")
    mesh.connect("fjord", "mesa")
    # The new state arrives before the first tick.
    mesh.run(0.2)
    assert fjord.visible_addresses("mesa") == ["10.1.0.1"]
    settle(mesh)
    fjord.save()
    assert fjord.visible_addresses("mesa") == ["10.1.0.1"]
    assert [found.version.epoch for found in fjord.disk.restored_remotes()] == [2, 1]


def test_admission_found_on_disk_after_a_restart_opens_a_new_epoch() -> None:
    mesh = started("fjord", "mesa")
    isolate_until_stale(mesh, "mesa")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    decide(mesh["fjord"], ADMITTED, "mesa")
    settle(mesh)
    # mesa stores fjord's commit but crashes before it stores its own new epoch.
    fjord, mesa = mesh["fjord"], mesh["mesa"]
    before = mesa.disk.own
    mesh.connect("mesa", "fjord")
    mesh.run(1.0)
    assert mesa.replica.own.epoch == 2
    mesa.save()
    assert mesa.disk.own is before
    mesh.crash("mesa")
    assert mesa.replica.own.epoch == 1
    mesh.run(0.5)
    assert mesa.replica.own.epoch == 2
    mesh.connect("mesa", "fjord")
    settle(mesh)
    assert fjord.visible_addresses("mesa") == ["10.1.0.1"]
    assert mesa.replica.own.epoch == 2


@pytest.mark.covers("EC41")
def test_rebuilt_cluster_with_a_new_uid_joins_after_forget_and_admit() -> None:
    mesh = started("mesa")
    mesa = mesh["mesa"]
    first, mine = ScriptedPeer(mesa, "fjord"), ScriptedOrigin(mesh, "fjord")
    mine.publish("10.20.1.4")
    first.hello(instance="1", uid="uid-a")
    first.serve(mine)
    first.disconnect()
    mesh.run(STALE_SECONDS)
    decide(mesa, FORGOTTEN, "fjord")
    assert mesa.facts == {"uid/fjord": b""}
    decide(mesa, ADMITTED, "fjord")
    rebuilt, theirs = ScriptedPeer(mesa, "fjord"), ScriptedOrigin(mesh, "fjord", epoch=2)
    theirs.publish("10.70.1.4")
    rebuilt.hello(instance="2", uid="uid-b")
    rebuilt.serve(theirs)
    assert mesa.facts["uid/fjord"] == b"uid-b"
    assert mesa.visible_addresses("fjord") == ["10.70.1.4"]


def test_history_of_replaced_decisions_is_ordered_and_survives_a_restart() -> None:
    mesh = started("fjord", "mesa")
    made = [submit_decision(mesh["fjord"], *MESA, DRAINED, reason="INC-1")]
    settle(mesh)
    made.append(submit_decision(mesh["mesa"], WEIGHT, Subject("mesa"), 30))
    made.append(submit_decision(mesh["mesa"], *MESA, UNDRAINED))
    settle(mesh)
    made.append(submit_decision(mesh["mesa"], *MESA, DRAINED_LAST))
    made.append(submit_decision(mesh["mesa"], WEIGHT, Subject("mesa"), 100))
    settle(mesh)
    for _ in range(2):
        for node in mesh.nodes.values():
            assert node.replica.decisions.replaced == made[:3], node.name
            assert {*node.replica.decisions.table.values()} == {*made[3:]}
            node.save()
        mesh.crash("fjord")
        mesh.connect("fjord", "mesa")
        settle(mesh)


@pytest.mark.slow
def test_decision_history_drops_the_oldest_replaced_decisions_beyond_its_limit() -> None:
    node = started("fjord")["fjord"]
    made = [
        submit_decision(node, DRAIN, Subject("fjord"), (DRAINED, UNDRAINED)[turn % 2], at=turn)
        for turn in range(REPLACED_LIMIT + 3)
    ]
    assert node.replica.decisions.replaced == made[2:-1]


# ---- authorization -------------------------------------------------------------------------------


def forged(by: str, kind: str = MEMBER, setting: Setting = FORGOTTEN) -> list[Decision]:
    """Return decisions about tundra, forged with a cluster's key or a reused signature."""
    wanted = Decision(kind, Subject("tundra"), setting, 1 << 62, "kim", 1)
    theirs = FakeSigner(by)
    return [
        wanted.signed(theirs),
        replace(wanted, by=by).signed(theirs),
        replace(wanted.signed(operator()), order=(1 << 62) - 1),
        replace(wanted, signature=theirs.sign(wanted.content), chain=operator().chain),
    ]


@pytest.mark.covers("P54", "T3")
@pytest.mark.parametrize("number", range(4))
def test_decision_forged_by_a_member_has_no_effect(number: int) -> None:
    mesh = started("fjord", "mesa", "tundra")
    liar = mesh["mesa"].replica.own
    made = [forged("mesa")[number], forged("mesa", DRAIN, DRAINED)[number]]
    stated = {one.element("mesa"): one.value for one in made}
    stated |= {pack([4, "mesa", MEMBER, 5, [], {}]): pack("x"), pack([4, "mesa"]): pack([])}
    liar.state(DECISIONS, stated, mesh["mesa"].wall_ns)
    settle(mesh)
    for node in mesh.nodes.values():
        assert node.replica.decisions.table == {}
        assert not node.replica.own.index.decisions or node.name == "mesa"
    assert len(mesh.digests()) == 1
    # A real decision still replicates and survives restarts.
    submit_decision(mesh["fjord"], DRAIN, Subject("tundra"), DRAINED)
    settle(mesh)
    for node in mesh.nodes.values():
        node.save()
        mesh.crash(node.name)
    mesh.connect_all()
    settle(mesh)
    for node in mesh.nodes.values():
        assert node.replica.decisions.rules.settings == {(DRAIN, Subject("tundra")): DRAINED}
    assert mesh["fjord"].visible_addresses("tundra") == ["10.2.0.1"]


def test_agent_rejects_a_submitted_decision_without_an_operator_signature() -> None:
    mesh = started("fjord", "tundra")
    for bad in forged("fjord"):
        with pytest.raises(RefusedError) as caught:
            mesh["fjord"].replica.decisions.accept(bad, mesh["fjord"].wall_ns)
        assert caught.value.code == "not_an_operator"
        assert "pki issue DIR --ca CA --operator" in caught.value.cure


def test_decided_message_is_applied_only_if_operator_signed_and_newer() -> None:
    mesh = started("fjord")
    node = mesh["fjord"]
    relay = ScriptedPeer(node, "steppe")
    relay.hello()
    good = decision(MEMBER, Subject("fjord"), ADMITTED, order=4, epoch=9)
    for bad in (forged("steppe")[0], replace(good, epoch=12)):
        relay.send(m.Decided(bad.element("steppe"), bad.value))
    assert node.replica.decisions.table == {}
    relay.send(m.Decided(good.element("steppe"), good.value))
    assert node.replica.decisions.table == {good.topic: good}
    assert node.replica.own.epoch == 10
    older = decision(MEMBER, Subject("fjord"), FORGOTTEN, order=3)
    relay.send(m.Decided(older.element("steppe"), older.value))
    assert node.replica.decisions.table == {good.topic: good}


def test_decisions_are_dropped_when_their_signer_becomes_untrusted() -> None:
    mesh = started("fjord", "mesa", "tundra")
    decide(mesh["fjord"], FORGOTTEN, "mesa")
    submit_decision(mesh["fjord"], DRAIN, Subject("tundra"), DRAINED, by="lee")
    settle(mesh)
    for node in (mesh["fjord"], mesh["tundra"]):
        node.verifier.untrusted.add("at-fjord")
        node.perform(node.replica.trust(node.verifier, mesh.now, node.wall_ns))
    mesh["mesa"].verifier.untrusted.add("at-fjord")
    mesh.connect_all()
    settle(mesh)
    assert views(mesh, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    for node in mesh.nodes.values():
        assert list(node.replica.decisions.table) == [(DRAIN, Subject("tundra"))]


# ---- propagation and limits ----------------------------------------------------------------------


@pytest.mark.covers("P55")
def test_cluster_can_forget_itself_and_be_readmitted() -> None:
    mesh = started("fjord", "mesa", "tundra")
    decide(mesh["mesa"], FORGOTTEN, "mesa")
    settle(mesh)
    assert views(mesh, "mesa") == {"fjord": [], "tundra": []}
    assert mesh["mesa"].replica.refused_by == {"fjord", "tundra"}
    assert mesh["mesa"].visible_addresses("fjord") == ["10.0.0.1"], "consumers keep what they had"
    for node in mesh.nodes.values():
        node.save()
        mesh.crash(node.name)
        assert node.replica.decisions.all_forgotten() == ["mesa"]
    decide(mesh["tundra"], ADMITTED, "mesa")
    for _ in range(2):  # The first time, fjord lacks the admission and rejects mesa.
        mesh.connect_all()
        settle(mesh)
    assert views(mesh, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    assert mesh["mesa"].replica.refused_by == set()
    assert len(mesh.digests()) == 1


def holding(mesh: ReplicaMesh, topic: Topic) -> set[Setting | None]:
    """Return the distinct settings that the nodes hold for a topic."""
    found = (node.replica.decisions.rules.settings for node in mesh.nodes.values())
    return {settings.get(topic) for settings in found}


def test_drain_applies_everywhere_and_requeues_the_affected_services() -> None:
    mesh = started("fjord", "mesa", "tundra")
    submit_decision(mesh["fjord"], *MESA, DRAINED)
    settle(mesh)
    assert holding(mesh, MESA) == {DRAINED}
    assert mesh["tundra"].reviewed == [frozenset({CART})]
    submit_decision(mesh["tundra"], *MESA, DRAINED, reason="once more")
    settle(mesh)
    assert mesh["tundra"].reviewed == [frozenset({CART})], "a repeated drain requeues nothing"
    submit_decision(mesh["tundra"], *MESA, UNDRAINED)
    settle(mesh)
    assert holding(mesh, MESA) == {UNDRAINED}
    assert len(mesh.digests()) == 1


@pytest.mark.covers("P27")
def test_conflicting_drains_converge_after_a_partition() -> None:
    mesh = started("fjord", "mesa", "tundra")
    mesh.cut("tundra")
    made = [
        submit_decision(mesh["fjord"], *MESA, DRAINED, by="kim"),
        submit_decision(mesh["tundra"], *MESA, DRAINED_LAST, by="lee"),
    ]
    settle(mesh)
    assert len(holding(mesh, MESA)) == 2
    mesh.connect_all()
    settle(mesh)
    counts = max(made, key=lambda one: one.rank)
    assert {node.replica.decisions.table[MESA] for node in mesh.nodes.values()} == {counts}


def test_decision_survives_restarts_and_disk_loss_of_the_submitting_agent() -> None:
    mesh = started("fjord", "mesa", "tundra")
    submit_decision(mesh["fjord"], *MESA, DRAINED)
    settle(mesh)
    mesh.crash("fjord", empty=True)
    for name in ("mesa", "tundra"):
        mesh[name].save()
        mesh.crash(name)
    mesh.connect("mesa", "tundra")
    settle(mesh, 20.0)
    assert mesh["fjord"].replica.decisions.table == {}
    mesh.connect("fjord", "mesa")
    settle(mesh)
    assert holding(mesh, MESA) == {DRAINED}


def test_expired_decision_does_not_restore_the_one_it_replaced() -> None:
    mesh = started("fjord", "mesa", "tundra")
    submit_decision(mesh["fjord"], *MESA, DRAINED_LAST)
    mesh.cut("tundra")
    ends = mesh["fjord"].wall_ns + 30 * 10**9
    submit_decision(mesh["fjord"], *MESA, DRAINED, until=ends)
    decide_until = submit_decision(mesh["fjord"], MEMBER, Subject("tundra"), FORGOTTEN, until=ends)
    settle(mesh)
    assert mesh["mesa"].replica.decisions.rules.settings == {MESA: DRAINED}
    assert mesh["mesa"].visible_addresses("tundra") == []
    settle(mesh, 30.0)
    mesh.connect_all()
    settle(mesh)
    assert holding(mesh, MESA) == {None}
    assert mesh["mesa"].visible_addresses("tundra") == ["10.2.0.1"]
    assert "decision_ended" in mesh["mesa"].events()
    for node in mesh.nodes.values():
        node.save()
        mesh.crash(node.name)
        assert node.replica.decisions.table[membership_of("tundra")] == decide_until
        assert node.replica.decisions.all_forgotten() == []
    assert mesh["mesa"].visible_addresses("tundra") == ["10.2.0.1"], (
        "nothing is dropped by the restart"
    )


def test_decision_about_an_unknown_or_forgotten_subject_is_rejected() -> None:
    mesh = started("fjord", "mesa")
    fjord = mesh["fjord"]
    for kind, subject, setting, code in (
        (MEMBER, Subject("atoll"), FORGOTTEN, "unknown_cluster"),
        (DRAIN, Subject("atoll"), DRAINED, "unknown_cluster"),
        (DRAIN, Subject("mesa", "shop", "nothing"), DRAINED, "unknown_service"),
        (STALE, Subject("", "shop", "nothing"), "keep", "unknown_service"),
    ):
        with pytest.raises(InputError) as caught:
            submit_decision(fjord, kind, subject, setting)
        assert caught.value.code == code
    submit_decision(fjord, STALE, Subject("", "shop", "cart"), "keep")
    decide(fjord, FORGOTTEN, "mesa")
    with pytest.raises(CheckFailedError) as refused:
        submit_decision(fjord, *MESA, DRAINED)
    assert refused.value.code == "cluster_forgotten"


def test_second_of_two_concurrent_decisions_is_rejected_as_overtaken() -> None:
    mesh = started("fjord", "mesa")
    submit_decision(mesh["fjord"], *MESA, DRAINED, by="kim")
    with pytest.raises(CheckFailedError, match="kim changed the same setting") as caught:
        mesh["fjord"].replica.decisions.accept(
            decision(*MESA, UNDRAINED, by="lee"), mesh["fjord"].wall_ns
        )
    assert caught.value.code == "overtaken"


def test_overriding_a_decision_of_maximum_order_fails_and_suggests_revocation() -> None:
    """No command creates such a decision, but anyone with an operator's key can."""
    mesh = started("fjord", "mesa")
    fjord = mesh["fjord"]
    last = decision(*MESA, DRAINED, by="kim", order=MOST_NUMBER)
    fjord.perform(fjord.replica.learn([last], mesh.now, fjord.wall_ns))
    with pytest.raises(CheckFailedError, match="kim") as caught:
        submit_decision(fjord, *MESA, UNDRAINED, by="lee")
    assert "operator/kim to tls.refused" in caught.value.cure


@pytest.mark.extended
def test_number_of_replicated_decisions_is_capped() -> None:
    mesh = started("fjord", "mesa")
    fjord = mesh["fjord"]
    many = [decision(WEIGHT, Subject(f"c{n}"), 5) for n in range(DECISION_LIMIT + 10)]
    fjord.perform(fjord.replica.learn(many, mesh.now, fjord.wall_ns))
    with pytest.raises(CheckFailedError) as caught:
        submit_decision(fjord, *MESA, DRAINED)
    assert caught.value.code == "too_many_decisions"
    settle(mesh)
    stated = mesh["mesa"].replica.own.index.decisions
    assert sorted(stated) == sorted(one.topic for one in many)[:DECISION_LIMIT]
    assert len(mesh["mesa"].replica.decisions.table) == DECISION_LIMIT


def test_decision_stays_in_force_when_its_origin_stops_publishing_it() -> None:
    mesh = started("fjord", "mesa", "tundra")
    mesa = mesh["mesa"]
    submit_decision(mesa, *MESA, DRAINED)
    settle(mesh)
    mesa.replica.own.state(DECISIONS, {}, mesa.wall_ns)
    settle(mesh)
    assert mesh["fjord"].replica.decisions.rules.settings == {MESA: DRAINED}
