"""Replication of operator decisions across partitions, restarts and forgeries."""

from __future__ import annotations

from dataclasses import replace

import pytest

from crdt import pack
from replicator.errors import CheckFailedError, InputError, RefusedError
from replicator.origins.decisions import (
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
from replicator.origins.own_origin import DECISIONS
from replicator.protocol import messages as m
from replicator.replication.decisions import REPLACED_LIMIT
from testbed.signers import FakeSigner, operator
from tests.support.decisions import bring, decision
from tests.support.puppets import Author, Puppet
from tests.support.replicas import CART, Node, World

STALE_SECONDS = 61.0
"""Seconds without heartbeats after which a cluster is stale."""
MESA = (DRAIN, Subject("mesa"))


def membership_of(cluster: str) -> Topic:
    """Return the topic of a cluster's membership decisions."""
    return MEMBER, Subject(cluster)


def decide(node: Node, setting: str, cluster: str) -> Decision:
    """Forget or admit a cluster at ``node``."""
    return bring(node, MEMBER, Subject(cluster), setting, by=f"at-{node.name}")


def settle(world: World, seconds: float = 5.0) -> None:
    """Advance the time, publishing pending changes."""
    end = world.now + seconds
    while world.now < end:
        for node in world.nodes.values():
            if node.replica.own.dirty and not node.replica.own.sealing:
                node.publish()
        world.run(0.25)


def started(*clusters: str, meshed: bool = True) -> World:
    """Return clusters with one endpoint each that expect each other as members."""
    world = World(*clusters, tick=0.25)
    for at, node in enumerate(world.nodes.values()):
        node.replica.expect_members(set(clusters) - {node.name}, 0.0)
        node.publish(f"10.{at}.0.1")
    if meshed:
        world.mesh()
    settle(world)
    return world


def isolate_until_stale(world: World, cluster: str) -> None:
    world.cut(cluster)
    settle(world, STALE_SECONDS)


def views(world: World, cluster: str) -> dict[str, list[str]]:
    """Return the addresses of ``cluster`` that each other node sees."""
    return {n: node.sees(cluster) for n, node in world.nodes.items() if n != cluster}


def rejects(world: World, receiver: str) -> list[str]:
    """Return the codes of the Reject messages that a node received."""
    sent = (s.message for s in world.sent if s.receiver == receiver)
    return [message.code for message in sent if isinstance(message, m.Reject)]


@pytest.mark.covers("P24")
def test_forgotten_cluster_is_removed_everywhere_and_its_links_are_rejected() -> None:
    world = started("fjord", "mesa", "tundra")
    isolate_until_stale(world, "mesa")
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    for name in ("fjord", "tundra"):
        node = world[name]
        node.save()
        assert "mesa" not in node.replica.remotes
        assert "mesa" not in node.disk.remotes
        assert "mesa" not in node.replica.acknowledged
        assert node.replica.decisions.all_forgotten() == ["mesa"]
        assert "cluster_forgotten" in node.events()
    # mesa reconnects with new changes. Both peers reject it and give the reason.
    world["mesa"].publish("10.1.0.2")
    world.sent.clear()
    for name in ("fjord", "tundra"):
        world.connect("mesa", name)
    settle(world)
    assert views(world, "mesa") == {"fjord": [], "tundra": []}
    assert rejects(world, "mesa") == ["cluster_forgotten"] * 2
    assert world.between("mesa", "fjord") == world.between("mesa", "tundra") == []
    world["fjord"].publish("10.0.0.2")
    settle(world)
    said = [s.message for s in world.sent if s.sender != "mesa"]
    heads = [message for message in said if isinstance(message, m.Heads)]
    told = {advert.origin for head in heads for advert in head.adverts}
    assert "fjord" in told
    assert "mesa" not in told
    assert not any(isinstance(x, m.Want) and x.origin == "mesa" for x in said)


@pytest.mark.covers("P24")
def test_readmitted_cluster_rejoins_with_a_higher_epoch() -> None:
    world = started("fjord", "mesa", "tundra")
    isolate_until_stale(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    decide(world["tundra"], ADMITTED, "mesa")
    settle(world)
    assert views(world, "mesa") == {"fjord": [], "tundra": []}
    assert world["mesa"].replica.own.epoch == 1
    world.connect("mesa", "fjord")
    world.connect("mesa", "tundra")
    settle(world)
    assert world["mesa"].replica.own.epoch == 2
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    assert len(world.digests()) == 1
    assert [node.replica.decisions.all_forgotten() for node in world.nodes.values()] == [[], [], []]
    # The result survives a restart of all agents.
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
    world.mesh()
    settle(world)
    assert world["mesa"].replica.own.epoch == 2
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}


@pytest.mark.covers("P24")
def test_relayed_heads_from_before_a_readmission_are_ignored() -> None:
    world = started("fjord")
    tundra = Author(world, "tundra")
    tundra.publish("10.9.0.1")
    world.run(STALE_SECONDS)
    node = world["fjord"]
    relay = Puppet(node, "steppe")
    relay.hello()
    relay.serve(tundra)
    assert node.sees("tundra") == ["10.9.0.1"]
    relay.gone()
    world.run(STALE_SECONDS)
    relay = Puppet(node, "steppe")
    relay.hello()
    relay.say(m.Heads((tundra.advert,)))
    assert any(isinstance(x, m.Want) for x in relay.heard())
    decide(node, FORGOTTEN, "tundra")
    assert node.sees("tundra") == []
    assert any(isinstance(x, m.Stop) for x in relay.heard())
    relay.serve(tundra)
    assert "tundra" not in node.replica.remotes
    decide(node, ADMITTED, "tundra")
    relay.serve(tundra)
    assert "tundra" not in node.replica.remotes
    old = tundra.transfer()
    tundra.own.open_epoch(1)
    tundra.publish("10.9.0.1")
    relay.say(m.Heads((tundra.advert,)), tundra.record, old)
    assert node.sees("tundra") == []
    relay.say(tundra.transfer())
    assert node.sees("tundra") == ["10.9.0.1"]


def test_origin_held_by_a_relay_is_fetched_once_its_cluster_is_admitted() -> None:
    world = started("fjord", "mesa", "tundra")
    isolate_until_stale(world, "mesa")
    for name in ("fjord", "tundra"):
        decide(world[name], FORGOTTEN, "mesa")
    settle(world)
    # Only tundra learns of the admission and of mesa's new epoch at first.
    world.cut("fjord", "tundra")
    decide(world["tundra"], ADMITTED, "mesa")
    world.connect("mesa", "tundra")
    settle(world)
    assert views(world, "mesa") == {"fjord": [], "tundra": ["10.1.0.1"]}
    link = world.connect("fjord", "tundra")
    settle(world)
    assert link in world.links
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}


@pytest.mark.covers("P27")
@pytest.mark.parametrize("winner", ["fjord", "tundra"])
def test_concurrent_forget_and_admit_converge_after_a_partition(winner: str) -> None:
    loser = "tundra" if winner == "fjord" else "fjord"
    world = started("fjord", "mesa", "steppe", "tundra")
    isolate_until_stale(world, "mesa")
    decide(world[winner], FORGOTTEN, "mesa")
    settle(world)
    # One side of the partition admits and forgets again; the other only admits.
    world.cut("steppe", "fjord")
    world.cut("steppe", "tundra")
    world.cut("fjord", "tundra")
    world.connect("steppe", loser)
    decide(world[loser], ADMITTED, "mesa")
    decide(world[winner], ADMITTED, "mesa")
    decide(world[winner], FORGOTTEN, "mesa")
    settle(world)
    assert not world["steppe"].replica.decisions.forgotten("mesa")
    world.connect("steppe", "fjord")
    world.connect("steppe", "tundra")
    settle(world)
    others = [world[name] for name in ("fjord", "steppe", "tundra")]
    found = {node.replica.decisions.table[membership_of("mesa")] for node in others}
    assert {(one.order, one.setting, one.epoch) for one in found} == {(3, FORGOTTEN, 1)}
    assert len({node.replica.announcements.digest() for node in others}) == 1


@pytest.mark.covers("P27")
def test_clusters_that_forget_each_other_are_both_forgotten_everywhere() -> None:
    world = started("fjord", "mesa", "steppe", "tundra")
    world.cut("fjord")
    world.cut("tundra")
    world.cut("mesa", "steppe")
    world.connect("fjord", "mesa")
    world.connect("steppe", "tundra")
    settle(world, STALE_SECONDS)
    decide(world["fjord"], FORGOTTEN, "tundra")
    decide(world["tundra"], FORGOTTEN, "fjord")
    settle(world)
    # mesa and steppe each know one decision, and then learn that its author is forgotten too.
    world.connect("mesa", "steppe")
    settle(world)
    for name in ("mesa", "steppe"):
        node = world[name]
        assert node.replica.decisions.all_forgotten() == ["fjord", "tundra"]
        assert set(node.replica.remotes) == {"mesa", "steppe"} - {name}
    assert (
        world["mesa"].replica.announcements.digest()
        == world["steppe"].replica.announcements.digest()
    )


def admitted_by_each_other() -> World:
    """Return two partitioned clusters that have forgotten and then admitted each other."""
    world = started("fjord", "mesa")
    isolate_until_stale(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    decide(world["mesa"], FORGOTTEN, "fjord")
    settle(world)
    decide(world["fjord"], ADMITTED, "mesa")
    decide(world["mesa"], ADMITTED, "fjord")
    settle(world)
    return world


@pytest.mark.covers("P27")
def test_clusters_that_forget_and_readmit_each_other_converge() -> None:
    # Each accepts only a higher epoch of the other, but the admission that makes the other open one
    # is stored in an origin that it does not accept yet.
    world = admitted_by_each_other()
    world.connect("fjord", "mesa")
    settle(world)
    assert world["fjord"].sees("mesa") == ["10.1.0.1"]
    assert world["mesa"].sees("fjord") == ["10.0.0.1"]
    assert [node.replica.own.epoch for node in world.nodes.values()] == [2, 2]
    assert len(world.digests()) == 1
    tables = [node.replica.decisions.table for node in world.nodes.values()]
    assert tables[0] == tables[1]
    assert {one.setting for one in tables[0].values()} == {ADMITTED}


@pytest.mark.covers("P23")
def test_new_replica_learns_a_forget_decision_whose_author_is_forgotten() -> None:
    world = started("fjord", "mesa", "steppe", "tundra")
    isolate_until_stale(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    isolate_until_stale(world, "fjord")
    decide(world["steppe"], FORGOTTEN, "fjord")
    settle(world)
    world.cut("tundra")
    world.crash("tundra", empty=True)
    # tundra links to the forgotten cluster first, and drops its state after linking to a member.
    world.connect("tundra", "mesa")
    settle(world)
    assert world["tundra"].sees("mesa") == ["10.1.0.1"]
    world.connect("tundra", "steppe")
    settle(world)
    assert world["tundra"].sees("mesa") == []
    assert world["tundra"].replica.decisions.all_forgotten() == ["fjord", "mesa"]
    assert rejects(world, "mesa") == ["cluster_forgotten"]
    assert world["steppe"].sees("mesa") == []


def test_origin_whose_commit_carries_its_own_forget_decision_is_dropped() -> None:
    # mesa republishes the decision like any member, and then links to a peer that lacks it.
    world = started("fjord", "mesa", "tundra")
    isolate_until_stale(world, "mesa")
    world.cut("tundra")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    told = world["fjord"].replica.decisions.table[membership_of("mesa")]
    mesa = world["mesa"]
    mesa.perform(mesa.replica.learn([told], world.now, mesa.wall_ns))
    assert mesa.replica.own.epoch == 1
    settle(world)
    world.connect("mesa", "tundra")
    settle(world)
    tundra = world["tundra"]
    assert "mesa" not in tundra.replica.remotes
    tundra.save()
    assert "mesa" not in tundra.disk.remotes
    assert rejects(world, "mesa") == ["cluster_forgotten"]


@pytest.mark.covers("C47")
def test_relays_neither_refresh_a_dead_cluster_nor_revive_a_forgotten_one() -> None:
    world = started("fjord", "mesa", "tundra", meshed=False)
    world.connect("fjord", "mesa")
    settle(world)
    world.cut("mesa")
    died = world["fjord"].remote("mesa").fresh_at
    # tundra joins later and receives mesa's state from fjord. That is not a heartbeat of mesa.
    settle(world, 60.0)
    world.connect("tundra", "fjord")
    settle(world)
    tundra, fjord = world["tundra"], world["fjord"]
    assert tundra.sees("mesa") == ["10.1.0.1"]
    learned = tundra.remote("mesa").fresh_at
    settle(world, 90.0)
    assert fjord.remote("mesa").fresh_at == died
    assert tundra.remote("mesa").fresh_at == learned
    # fjord forgets mesa while tundra is disconnected. tundra returns and still advertises mesa.
    world.cut("tundra")
    decide(fjord, FORGOTTEN, "mesa")
    settle(world)
    world.sent.clear()
    world.connect("tundra", "fjord")
    settle(world)
    told = [
        x.message for x in world.sent if x.sender == "tundra" and isinstance(x.message, m.Heads)
    ]
    assert "mesa" in {advert.origin for heads in told for advert in heads.adverts}
    for node in (fjord, tundra):
        assert "mesa" not in node.replica.remotes
        assert node.replica.decisions.all_forgotten() == ["mesa"]
    assert len({fjord.replica.announcements.digest(), tundra.replica.announcements.digest()}) == 1


@pytest.mark.covers("C47")
def test_repeated_decisions_about_one_cluster_occupy_one_element() -> None:
    world = started("fjord", "mesa", "tundra")
    isolate_until_stale(world, "mesa")
    fjord = world["fjord"]
    decide(fjord, FORGOTTEN, "mesa")
    for _ in range(50):
        decide(fjord, ADMITTED, "mesa")
        decide(fjord, FORGOTTEN, "mesa")
    settle(world)
    for name in ("fjord", "tundra"):
        own = world[name].replica.own.elements
        assert [is_decision(e) for e, *_ in own.entries()].count(True) == 1
        assert own.tombstone_count == 0
        assert world[name].replica.decisions.table[membership_of("mesa")].order == 101


def test_admitting_an_existing_member_is_a_no_op() -> None:
    world = started("fjord", "mesa")
    for _ in range(2):
        decide(world["fjord"], ADMITTED, "mesa")
        settle(world)
    assert world["mesa"].replica.own.epoch == 1
    assert world["fjord"].sees("mesa") == ["10.1.0.1"]


def test_restart_deletes_a_forgotten_origin_that_is_still_on_disk() -> None:
    world = started("fjord", "mesa", "tundra")
    for node in world.nodes.values():
        node.save()
    isolate_until_stale(world, "mesa")
    kept = dict(world["fjord"].disk.remotes)
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    fjord = world["fjord"]
    stamp = fjord.replica.own.elements.version
    # Simulate a crash before the origin was deleted from disk.
    fjord.disk.remotes["mesa"] = kept["mesa"]
    world.crash("fjord")
    assert "mesa" not in fjord.replica.remotes
    assert fjord.replica.decisions.all_forgotten() == ["mesa"]
    assert "mesa" in fjord.replica.decisions.wiped
    fjord.replica.expect_members({"mesa", "tundra"}, world.now)
    assert set(fjord.replica.acknowledged) == {"tundra"}
    world.run(1.0)
    fjord.save()
    assert "mesa" not in fjord.disk.remotes
    assert not fjord.replica.own.dirty
    # Publishing the cluster's own elements leaves the decisions in place.
    fjord.replica.own.state(None, {}, fjord.wall_ns)
    fjord.say("10.0.0.9")
    fjord.publish()
    assert fjord.replica.own.index.decisions.keys() == {membership_of("mesa")}
    assert fjord.replica.own.stated_services == {CART}
    assert fjord.replica.own.elements.version > stamp


def test_restart_drops_a_readmitted_clusters_old_state_but_not_its_new_one() -> None:
    world = started("fjord", "mesa", "tundra")
    for node in world.nodes.values():
        node.save()
    kept = world["fjord"].disk.remotes["mesa"]
    isolate_until_stale(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    decide(world["fjord"], ADMITTED, "mesa")
    settle(world)
    world.connect("mesa", "tundra")
    settle(world)
    fjord = world["fjord"]
    assert fjord.sees("mesa") == ["10.1.0.1"]
    # Simulate a crash before the old state was deleted from disk.
    fjord.disk.remotes["mesa"] = kept
    world.crash("fjord")
    world.connect("fjord", "mesa")
    # The new state arrives before the first tick.
    world.run(0.2)
    assert fjord.sees("mesa") == ["10.1.0.1"]
    settle(world)
    fjord.save()
    assert fjord.sees("mesa") == ["10.1.0.1"]
    assert [found.version.epoch for found in fjord.disk.restored_remotes()] == [2, 1]


def test_admission_found_on_disk_after_a_restart_opens_a_new_epoch() -> None:
    world = started("fjord", "mesa")
    isolate_until_stale(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    decide(world["fjord"], ADMITTED, "mesa")
    settle(world)
    # mesa stores fjord's commit but crashes before it stores its own new epoch.
    fjord, mesa = world["fjord"], world["mesa"]
    before = mesa.disk.own
    world.connect("mesa", "fjord")
    world.run(1.0)
    assert mesa.replica.own.epoch == 2
    mesa.save()
    assert mesa.disk.own is before
    world.crash("mesa")
    assert mesa.replica.own.epoch == 1
    world.run(0.5)
    assert mesa.replica.own.epoch == 2
    world.connect("mesa", "fjord")
    settle(world)
    assert fjord.sees("mesa") == ["10.1.0.1"]
    assert mesa.replica.own.epoch == 2


@pytest.mark.covers("C41")
def test_rebuilt_cluster_with_a_new_uid_joins_after_forget_and_admit() -> None:
    world = started("mesa")
    mesa = world["mesa"]
    first, mine = Puppet(mesa, "fjord"), Author(world, "fjord")
    mine.publish("10.20.1.4")
    first.hello(instance="1", uid="uid-a")
    first.serve(mine)
    first.gone()
    world.run(STALE_SECONDS)
    decide(mesa, FORGOTTEN, "fjord")
    assert mesa.facts == {"uid/fjord": b""}
    decide(mesa, ADMITTED, "fjord")
    rebuilt, theirs = Puppet(mesa, "fjord"), Author(world, "fjord", epoch=2)
    theirs.publish("10.70.1.4")
    rebuilt.hello(instance="2", uid="uid-b")
    rebuilt.serve(theirs)
    assert mesa.facts["uid/fjord"] == b"uid-b"
    assert mesa.sees("fjord") == ["10.70.1.4"]


def test_history_of_replaced_decisions_is_ordered_and_survives_a_restart() -> None:
    world = started("fjord", "mesa")
    made = [bring(world["fjord"], *MESA, DRAINED, reason="INC-1")]
    settle(world)
    made.append(bring(world["mesa"], WEIGHT, Subject("mesa"), 30))
    made.append(bring(world["mesa"], *MESA, UNDRAINED))
    settle(world)
    made.append(bring(world["mesa"], *MESA, DRAINED_LAST))
    made.append(bring(world["mesa"], WEIGHT, Subject("mesa"), 100))
    settle(world)
    for _ in range(2):
        for node in world.nodes.values():
            assert node.replica.decisions.replaced == made[:3], node.name
            assert {*node.replica.decisions.table.values()} == {*made[3:]}
            node.save()
        world.crash("fjord")
        world.connect("fjord", "mesa")
        settle(world)


def test_history_keeps_only_the_latest_replaced_decisions() -> None:
    node = started("fjord")["fjord"]
    made = [
        bring(node, DRAIN, Subject("fjord"), (DRAINED, UNDRAINED)[turn % 2], at=turn)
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


@pytest.mark.covers("P54")
@pytest.mark.parametrize("number", range(4))
def test_decision_forged_by_a_member_has_no_effect(number: int) -> None:
    world = started("fjord", "mesa", "tundra")
    liar = world["mesa"].replica.own
    made = [forged("mesa")[number], forged("mesa", DRAIN, DRAINED)[number]]
    stated = {one.element("mesa"): one.value for one in made}
    stated |= {pack([4, "mesa", MEMBER, 5, [], {}]): pack("x"), pack([4, "mesa"]): pack([])}
    liar.state(DECISIONS, stated, world["mesa"].wall_ns)
    settle(world)
    for node in world.nodes.values():
        assert node.replica.decisions.table == {}
        assert not node.replica.own.index.decisions or node.name == "mesa"
    assert len(world.digests()) == 1
    # A real decision still replicates and survives restarts.
    bring(world["fjord"], DRAIN, Subject("tundra"), DRAINED)
    settle(world)
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
    world.mesh()
    settle(world)
    for node in world.nodes.values():
        assert node.replica.decisions.rules.settings == {(DRAIN, Subject("tundra")): DRAINED}
    assert world["fjord"].sees("tundra") == ["10.2.0.1"]


def test_agent_rejects_a_submitted_decision_without_an_operator_signature() -> None:
    world = started("fjord", "tundra")
    for bad in forged("fjord"):
        with pytest.raises(RefusedError) as caught:
            world["fjord"].replica.decisions.accept(bad, world["fjord"].wall_ns)
        assert caught.value.code == "not_an_operator"
        assert "pki issue --operator" in caught.value.cure


def test_decided_message_is_applied_only_if_operator_signed_and_newer() -> None:
    world = started("fjord")
    node = world["fjord"]
    relay = Puppet(node, "steppe")
    relay.hello()
    good = decision(MEMBER, Subject("fjord"), ADMITTED, order=4, epoch=9)
    for bad in (forged("steppe")[0], replace(good, epoch=12)):
        relay.say(m.Decided(bad.element("steppe"), bad.value))
    assert node.replica.decisions.table == {}
    relay.say(m.Decided(good.element("steppe"), good.value))
    assert node.replica.decisions.table == {good.topic: good}
    assert node.replica.own.epoch == 10
    older = decision(MEMBER, Subject("fjord"), FORGOTTEN, order=3)
    relay.say(m.Decided(older.element("steppe"), older.value))
    assert node.replica.decisions.table == {good.topic: good}


def test_decisions_are_dropped_when_their_signer_becomes_untrusted() -> None:
    world = started("fjord", "mesa", "tundra")
    decide(world["fjord"], FORGOTTEN, "mesa")
    bring(world["fjord"], DRAIN, Subject("tundra"), DRAINED, by="lee")
    settle(world)
    for node in (world["fjord"], world["tundra"]):
        node.verifier.untrusted.add("at-fjord")
        node.perform(node.replica.trust(node.verifier, world.now, node.wall_ns))
    world["mesa"].verifier.untrusted.add("at-fjord")
    world.mesh()
    settle(world)
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    for node in world.nodes.values():
        assert list(node.replica.decisions.table) == [(DRAIN, Subject("tundra"))]


# ---- propagation and limits ----------------------------------------------------------------------


@pytest.mark.covers("P55")
def test_cluster_can_forget_itself_and_be_readmitted() -> None:
    world = started("fjord", "mesa", "tundra")
    decide(world["mesa"], FORGOTTEN, "mesa")
    settle(world)
    assert views(world, "mesa") == {"fjord": [], "tundra": []}
    assert world["mesa"].replica.refused_by == {"fjord", "tundra"}
    assert world["mesa"].sees("fjord") == ["10.0.0.1"], "consumers keep what they had"
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
        assert node.replica.decisions.all_forgotten() == ["mesa"]
    decide(world["tundra"], ADMITTED, "mesa")
    for _ in range(2):  # The first time, fjord lacks the admission and rejects mesa.
        world.mesh()
        settle(world)
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    assert world["mesa"].replica.refused_by == set()
    assert len(world.digests()) == 1


def holding(world: World, topic: Topic) -> set[Setting | None]:
    """Return the distinct settings that the nodes hold for a topic."""
    found = (node.replica.decisions.rules.settings for node in world.nodes.values())
    return {settings.get(topic) for settings in found}


def test_drain_applies_everywhere_and_requeues_the_affected_services() -> None:
    world = started("fjord", "mesa", "tundra")
    bring(world["fjord"], *MESA, DRAINED)
    settle(world)
    assert holding(world, MESA) == {DRAINED}
    assert world["tundra"].reviewed == [frozenset({CART})]
    bring(world["tundra"], *MESA, DRAINED, reason="once more")
    settle(world)
    assert world["tundra"].reviewed == [frozenset({CART})], "a repeated drain requeues nothing"
    bring(world["tundra"], *MESA, UNDRAINED)
    settle(world)
    assert holding(world, MESA) == {UNDRAINED}
    assert len(world.digests()) == 1


def test_conflicting_drains_converge_after_a_partition() -> None:
    world = started("fjord", "mesa", "tundra")
    world.cut("tundra")
    made = [
        bring(world["fjord"], *MESA, DRAINED, by="kim"),
        bring(world["tundra"], *MESA, DRAINED_LAST, by="lee"),
    ]
    settle(world)
    assert len(holding(world, MESA)) == 2
    world.mesh()
    settle(world)
    counts = max(made, key=lambda one: one.rank)
    assert {node.replica.decisions.table[MESA] for node in world.nodes.values()} == {counts}


def test_decision_survives_restarts_and_disk_loss_of_the_submitting_agent() -> None:
    world = started("fjord", "mesa", "tundra")
    bring(world["fjord"], *MESA, DRAINED)
    settle(world)
    world.crash("fjord", empty=True)
    for name in ("mesa", "tundra"):
        world[name].save()
        world.crash(name)
    world.connect("mesa", "tundra")
    settle(world, 20.0)
    assert world["fjord"].replica.decisions.table == {}
    world.connect("fjord", "mesa")
    settle(world)
    assert holding(world, MESA) == {DRAINED}


def test_expired_decision_does_not_restore_the_one_it_replaced() -> None:
    world = started("fjord", "mesa", "tundra")
    bring(world["fjord"], *MESA, DRAINED_LAST)
    world.cut("tundra")
    ends = world["fjord"].wall_ns + 30 * 10**9
    bring(world["fjord"], *MESA, DRAINED, until=ends)
    decide_until = bring(world["fjord"], MEMBER, Subject("tundra"), FORGOTTEN, until=ends)
    settle(world)
    assert world["mesa"].replica.decisions.rules.settings == {MESA: DRAINED}
    assert world["mesa"].sees("tundra") == []
    settle(world, 30.0)
    world.mesh()
    settle(world)
    assert holding(world, MESA) == {None}
    assert world["mesa"].sees("tundra") == ["10.2.0.1"]
    assert "decision_ended" in world["mesa"].events()
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
        assert node.replica.decisions.table[membership_of("tundra")] == decide_until
        assert node.replica.decisions.all_forgotten() == []
    assert world["mesa"].sees("tundra") == ["10.2.0.1"], "nothing is dropped by the restart"


def test_decision_about_an_unknown_or_forgotten_subject_is_rejected() -> None:
    world = started("fjord", "mesa")
    fjord = world["fjord"]
    for kind, subject, setting, code in (
        (MEMBER, Subject("atoll"), FORGOTTEN, "unknown_cluster"),
        (MEMBER, Subject("atoll"), ADMITTED, "unknown_cluster"),
        (DRAIN, Subject("atoll"), DRAINED, "unknown_cluster"),
        (DRAIN, Subject("mesa", "shop", "nothing"), DRAINED, "unknown_service"),
        (STALE, Subject("", "shop", "nothing"), "keep", "unknown_service"),
    ):
        with pytest.raises(InputError) as caught:
            bring(fjord, kind, subject, setting)
        assert caught.value.code == code
    bring(fjord, STALE, Subject("", "shop", "cart"), "keep")
    decide(fjord, FORGOTTEN, "mesa")
    with pytest.raises(CheckFailedError) as refused:
        bring(fjord, *MESA, DRAINED)
    assert refused.value.code == "cluster_forgotten"


def test_second_of_two_concurrent_decisions_is_rejected_as_overtaken() -> None:
    world = started("fjord", "mesa")
    bring(world["fjord"], *MESA, DRAINED, by="kim")
    with pytest.raises(CheckFailedError, match="kim changed the same setting") as caught:
        world["fjord"].replica.decisions.accept(
            decision(*MESA, UNDRAINED, by="lee"), world["fjord"].wall_ns
        )
    assert caught.value.code == "overtaken"


def test_overriding_a_decision_of_maximum_order_fails_and_suggests_revocation() -> None:
    """No command creates such a decision, but anyone with an operator's key can."""
    world = started("fjord", "mesa")
    fjord = world["fjord"]
    last = decision(*MESA, DRAINED, by="kim", order=MOST_NUMBER)
    fjord.perform(fjord.replica.learn([last], world.now, fjord.wall_ns))
    with pytest.raises(CheckFailedError, match="kim") as caught:
        bring(fjord, *MESA, UNDRAINED, by="lee")
    assert "operator/kim to tls.refused" in caught.value.cure


def test_number_of_replicated_decisions_is_capped() -> None:
    world = started("fjord", "mesa")
    fjord = world["fjord"]
    many = [decision(WEIGHT, Subject(f"c{n}"), 5) for n in range(DECISION_LIMIT + 10)]
    fjord.perform(fjord.replica.learn(many, world.now, fjord.wall_ns))
    with pytest.raises(CheckFailedError) as caught:
        bring(fjord, *MESA, DRAINED)
    assert caught.value.code == "too_many_decisions"
    settle(world)
    stated = world["mesa"].replica.own.index.decisions
    assert sorted(stated) == sorted(one.topic for one in many)[:DECISION_LIMIT]
    assert len(world["mesa"].replica.decisions.table) == DECISION_LIMIT


def test_decision_stays_in_force_when_its_origin_stops_publishing_it() -> None:
    world = started("fjord", "mesa", "tundra")
    mesa = world["mesa"]
    bring(mesa, *MESA, DRAINED)
    settle(world)
    mesa.replica.own.state(DECISIONS, {}, mesa.wall_ns)
    settle(world)
    assert world["fjord"].replica.decisions.rules.settings == {MESA: DRAINED}
