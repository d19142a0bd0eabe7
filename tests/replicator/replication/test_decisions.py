"""What replicas make of operators' decisions, whoever brings them, loses them or invents some."""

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

LONG = 61.0
"""Seconds after which nobody takes a silent cluster for alive."""
MESA = (DRAIN, Subject("mesa"))


def about(cluster: str) -> Topic:
    """What is decided about a member."""
    return MEMBER, Subject(cluster)


def decide(node: Node, setting: str, cluster: str) -> Decision:
    """An operator forgets or admits a cluster at ``node``."""
    return bring(node, MEMBER, Subject(cluster), setting, by=f"at-{node.name}")


def settle(world: World, seconds: float = 5.0) -> None:
    """Let time pass; whoever has something to publish does so."""
    end = world.now + seconds
    while world.now < end:
        for node in world.nodes.values():
            if node.replica.own.dirty and not node.replica.own.sealing:
                node.publish()
        world.run(0.25)


def started(*clusters: str, meshed: bool = True) -> World:
    """Nodes with an endpoint each that know one another."""
    world = World(*clusters, tick=0.25)
    for at, node in enumerate(world.nodes.values()):
        node.replica.expect_members(set(clusters) - {node.name}, 0.0)
        node.publish(f"10.{at}.0.1")
    if meshed:
        world.mesh()
    settle(world)
    return world


def gone(world: World, cluster: str) -> None:
    """Cut a cluster off for longer than signs of life count."""
    world.cut(cluster)
    settle(world, LONG)


def views(world: World, cluster: str) -> dict[str, list[str]]:
    """What each other node shows of ``cluster``."""
    return {n: node.sees(cluster) for n, node in world.nodes.items() if n != cluster}


def rejects(world: World, receiver: str) -> list[str]:
    """Codes of what a node was rejected with."""
    sent = (s.message for s in world.sent if s.receiver == receiver)
    return [message.code for message in sent if isinstance(message, m.Reject)]


def test_p24_a_forgotten_cluster_vanishes_everywhere_and_is_refused() -> None:
    world = started("fjord", "mesa", "tundra")
    gone(world, "mesa")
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
    # It comes back with changes and pushes: nobody takes anything, and it is told why.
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


def test_p24_the_admitted_comes_back_under_a_higher_epoch_only() -> None:
    world = started("fjord", "mesa", "tundra")
    gone(world, "mesa")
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
    # And it stays so over a restart of everybody.
    for node in world.nodes.values():
        node.save()
        world.crash(node.name)
    world.mesh()
    settle(world)
    assert world["mesa"].replica.own.epoch == 2
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}


def test_p24_heads_of_an_epoch_from_before_are_not_taken_from_anybody() -> None:
    world = started("fjord")
    tundra = Author(world, "tundra")
    tundra.publish("10.9.0.1")
    world.run(LONG)
    node = world["fjord"]
    relay = Puppet(node, "steppe")
    relay.hello()
    relay.serve(tundra)
    assert node.sees("tundra") == ["10.9.0.1"]
    relay.gone()
    world.run(LONG)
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


def test_a_head_waiting_at_a_peer_is_taken_once_its_cluster_is_admitted() -> None:
    world = started("fjord", "mesa", "tundra")
    gone(world, "mesa")
    for name in ("fjord", "tundra"):
        decide(world[name], FORGOTTEN, "mesa")
    settle(world)
    # tundra alone hears of the admission first, and of mesa's new epoch.
    world.cut("fjord", "tundra")
    decide(world["tundra"], ADMITTED, "mesa")
    world.connect("mesa", "tundra")
    settle(world)
    assert views(world, "mesa") == {"fjord": [], "tundra": ["10.1.0.1"]}
    link = world.connect("fjord", "tundra")
    settle(world)
    assert link in world.links
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}


@pytest.mark.parametrize("winner", ["fjord", "tundra"])
def test_p27_forget_and_admit_racing_across_a_cut_end_as_one_decision(winner: str) -> None:
    loser = "tundra" if winner == "fjord" else "fjord"
    world = started("fjord", "mesa", "steppe", "tundra")
    gone(world, "mesa")
    decide(world[winner], FORGOTTEN, "mesa")
    settle(world)
    # Two sides: the one admits and forgets again, the other only admits.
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
    found = {node.replica.decisions.table[about("mesa")] for node in others}
    assert {(one.order, one.setting, one.epoch) for one in found} == {(3, FORGOTTEN, 1)}
    assert len({node.replica.announcements.digest() for node in others}) == 1


def test_p27_members_that_forgot_each_other_are_both_forgotten_everywhere() -> None:
    world = started("fjord", "mesa", "steppe", "tundra")
    world.cut("fjord")
    world.cut("tundra")
    world.cut("mesa", "steppe")
    world.connect("fjord", "mesa")
    world.connect("steppe", "tundra")
    settle(world, LONG)
    decide(world["fjord"], FORGOTTEN, "tundra")
    decide(world["tundra"], FORGOTTEN, "fjord")
    settle(world)
    # mesa knows only the one, steppe only the other; each then drops whom it heard that from.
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
    """Two clusters alone that forgot each other across a cut, and thought better of it."""
    world = started("fjord", "mesa")
    gone(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    decide(world["mesa"], FORGOTTEN, "fjord")
    settle(world)
    decide(world["fjord"], ADMITTED, "mesa")
    decide(world["mesa"], ADMITTED, "fjord")
    settle(world)
    return world


def test_p27_two_that_forgot_each_other_and_admit_each_other_are_together_again() -> None:
    # Found by the simulator: each takes only a higher epoch of the other, and neither opened one,
    # since what admits it stands in an origin that it does not take.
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


def test_p23_a_fresh_replica_learns_it_from_anybody_even_when_the_author_is_forgotten() -> None:
    world = started("fjord", "mesa", "steppe", "tundra")
    gone(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    gone(world, "fjord")
    decide(world["steppe"], FORGOTTEN, "fjord")
    settle(world)
    world.cut("tundra")
    world.crash("tundra", empty=True)
    # The returner is met first; what it says is dropped as soon as anybody else is met.
    world.connect("tundra", "mesa")
    settle(world)
    assert world["tundra"].sees("mesa") == ["10.1.0.1"]
    world.connect("tundra", "steppe")
    settle(world)
    assert world["tundra"].sees("mesa") == []
    assert world["tundra"].replica.decisions.all_forgotten() == ["fjord", "mesa"]
    assert rejects(world, "mesa") == ["cluster_forgotten"]
    assert world["steppe"].sees("mesa") == []


def test_the_forgotten_is_dropped_by_the_very_commit_that_says_so() -> None:
    # mesa learns it first, states it as everybody does, and is met by one that did not know.
    world = started("fjord", "mesa", "tundra")
    gone(world, "mesa")
    world.cut("tundra")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    told = world["fjord"].replica.decisions.table[about("mesa")]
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


def test_c47_the_dead_are_not_learned_again_from_who_still_talks_about_them() -> None:
    world = started("fjord", "mesa", "tundra", meshed=False)
    world.connect("fjord", "mesa")
    settle(world)
    world.cut("mesa")
    died = world["fjord"].remote("mesa").fresh_at
    # tundra joins an hour later and learns of mesa from fjord; neither takes that for life.
    settle(world, 60.0)
    world.connect("tundra", "fjord")
    settle(world)
    tundra, fjord = world["tundra"], world["fjord"]
    assert tundra.sees("mesa") == ["10.1.0.1"]
    learned = tundra.remote("mesa").fresh_at
    settle(world, 90.0)
    assert fjord.remote("mesa").fresh_at == died
    assert tundra.remote("mesa").fresh_at == learned
    # fjord forgets it while tundra is away; tundra comes back talking of mesa.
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


def test_c47_a_hundred_decisions_about_one_cluster_leave_one_element() -> None:
    world = started("fjord", "mesa", "tundra")
    gone(world, "mesa")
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
        assert world[name].replica.decisions.table[about("mesa")].order == 101


def test_to_admit_a_member_once_more_asks_nothing_of_it() -> None:
    world = started("fjord", "mesa")
    for _ in range(2):
        decide(world["fjord"], ADMITTED, "mesa")
        settle(world)
    assert world["mesa"].replica.own.epoch == 1
    assert world["fjord"].sees("mesa") == ["10.1.0.1"]


def test_what_a_restart_finds_is_as_it_was_left() -> None:
    world = started("fjord", "mesa", "tundra")
    for node in world.nodes.values():
        node.save()
    gone(world, "mesa")
    kept = dict(world["fjord"].disk.remotes)
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    fjord = world["fjord"]
    stamp = fjord.replica.own.elements.version
    # Killed before the origin was deleted: the disk still holds it.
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
    # The cluster's own element and decisions live side by side.
    fjord.replica.own.state(None, {}, fjord.wall_ns)
    fjord.say("10.0.0.9")
    fjord.publish()
    assert fjord.replica.own.index.decisions.keys() == {about("mesa")}
    assert fjord.replica.own.stated_services == {CART}
    assert fjord.replica.own.elements.version > stamp


def test_what_a_killed_agent_kept_of_the_admitted_goes_before_anything_new_of_them_comes() -> None:
    world = started("fjord", "mesa", "tundra")
    for node in world.nodes.values():
        node.save()
    kept = world["fjord"].disk.remotes["mesa"]
    gone(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    settle(world)
    decide(world["fjord"], ADMITTED, "mesa")
    settle(world)
    world.connect("mesa", "tundra")
    settle(world)
    fjord = world["fjord"]
    assert fjord.sees("mesa") == ["10.1.0.1"]
    # Killed before the old state was deleted: the disk still holds it.
    fjord.disk.remotes["mesa"] = kept
    world.crash("fjord")
    world.connect("fjord", "mesa")
    # All of it comes before the first look at what is due.
    world.run(0.2)
    assert fjord.sees("mesa") == ["10.1.0.1"]
    settle(world)
    fjord.save()
    assert fjord.sees("mesa") == ["10.1.0.1"]
    assert [found.version.epoch for found in fjord.disk.restored_remotes()] == [2, 1]


def test_an_admission_met_after_a_restart_opens_the_epoch_as_well() -> None:
    world = started("fjord", "mesa")
    gone(world, "mesa")
    decide(world["fjord"], FORGOTTEN, "mesa")
    decide(world["fjord"], ADMITTED, "mesa")
    settle(world)
    # mesa stored fjord's commit, but was killed before its own new epoch was.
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


def test_c41_a_rebuilt_cluster_is_let_in_by_forget_and_admit() -> None:
    world = started("mesa")
    mesa = world["mesa"]
    first, mine = Puppet(mesa, "fjord"), Author(world, "fjord")
    mine.publish("10.20.1.4")
    first.hello(instance="1", uid="uid-a")
    first.serve(mine)
    first.gone()
    world.run(LONG)
    decide(mesa, FORGOTTEN, "fjord")
    assert mesa.facts == {"uid/fjord": b""}
    decide(mesa, ADMITTED, "fjord")
    rebuilt, theirs = Puppet(mesa, "fjord"), Author(world, "fjord", epoch=2)
    theirs.publish("10.70.1.4")
    rebuilt.hello(instance="2", uid="uid-b")
    rebuilt.serve(theirs)
    assert mesa.facts["uid/fjord"] == b"uid-b"
    assert mesa.sees("fjord") == ["10.70.1.4"]


def test_what_was_replaced_is_listed_in_the_order_of_time_and_outlives_a_restart() -> None:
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


def test_no_more_than_the_latest_replaced_decisions_are_kept() -> None:
    node = started("fjord")["fjord"]
    made = [
        bring(node, DRAIN, Subject("fjord"), (DRAINED, UNDRAINED)[turn % 2], at=turn)
        for turn in range(REPLACED_LIMIT + 3)
    ]
    assert node.replica.decisions.replaced == made[2:-1]


# ---- who decides -------------------------------------------------------------------------------


def forged(by: str, kind: str = MEMBER, setting: Setting = FORGOTTEN) -> list[Decision]:
    """What a member with its own key, or an old decision, can make up about tundra."""
    wanted = Decision(kind, Subject("tundra"), setting, 1 << 62, "kim", 1)
    theirs = FakeSigner(by)
    return [
        wanted.signed(theirs),
        replace(wanted, by=by).signed(theirs),
        replace(wanted.signed(operator()), order=(1 << 62) - 1),
        replace(wanted, signature=theirs.sign(wanted.content), chain=operator().chain),
    ]


@pytest.mark.parametrize("number", range(4))
def test_p54_what_a_member_invents_counts_nowhere_and_harms_nobody(number: int) -> None:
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
    # An operator's word goes everywhere all the same, and stays over restarts.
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


def test_a_decision_that_no_operator_signed_is_refused_at_the_agent() -> None:
    world = started("fjord", "tundra")
    for bad in forged("fjord"):
        with pytest.raises(RefusedError) as caught:
            world["fjord"].replica.decisions.accept(bad, world["fjord"].wall_ns)
        assert caught.value.code == "not_an_operator"
        assert "pki issue --operator" in caught.value.cure


def test_who_is_told_directly_believes_operators_alone() -> None:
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


def test_decisions_go_with_the_trust_in_who_signed_them() -> None:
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


# ---- everybody, everywhere ---------------------------------------------------------------------


def test_p55_a_cluster_that_forgets_itself_is_forgotten_and_comes_back() -> None:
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
    for _ in range(2):  # the first time fjord has not heard yet, and refuses it
        world.mesh()
        settle(world)
    assert views(world, "mesa") == {"fjord": ["10.1.0.1"], "tundra": ["10.1.0.1"]}
    assert world["mesa"].replica.refused_by == set()
    assert len(world.digests()) == 1


def holding(world: World, topic: Topic) -> set[Setting | None]:
    """What holds about a topic, at all nodes."""
    found = (node.replica.decisions.rules.settings for node in world.nodes.values())
    return {settings.get(topic) for settings in found}


def test_a_decision_made_anywhere_holds_everywhere_and_names_its_services() -> None:
    world = started("fjord", "mesa", "tundra")
    bring(world["fjord"], *MESA, DRAINED)
    settle(world)
    assert holding(world, MESA) == {DRAINED}
    assert world["tundra"].reviewed == [frozenset({CART})]
    bring(world["tundra"], *MESA, DRAINED, reason="once more")
    settle(world)
    assert world["tundra"].reviewed == [frozenset({CART})], "nothing else is to be written"
    bring(world["tundra"], *MESA, UNDRAINED)
    settle(world)
    assert holding(world, MESA) == {UNDRAINED}
    assert len(world.digests()) == 1


def test_decisions_on_both_sides_of_a_cut_end_as_one() -> None:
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


def test_a_decision_outlives_restarts_and_the_loss_of_whoever_brought_it() -> None:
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


def test_a_decision_ends_by_itself_and_earlier_ones_do_not_come_back() -> None:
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
        assert node.replica.decisions.table[about("tundra")] == decide_until
        assert node.replica.decisions.all_forgotten() == []
    assert world["mesa"].sees("tundra") == ["10.2.0.1"], "nothing is dropped by the restart"


def test_what_is_unknown_here_is_not_decided() -> None:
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


def test_of_two_who_decide_at_the_same_time_the_second_is_told() -> None:
    world = started("fjord", "mesa")
    bring(world["fjord"], *MESA, DRAINED, by="kim")
    with pytest.raises(CheckFailedError, match="kim changed the same setting") as caught:
        world["fjord"].replica.decisions.accept(
            decision(*MESA, UNDRAINED, by="lee"), world["fjord"].wall_ns
        )
    assert caught.value.code == "overtaken"


def test_of_a_decision_that_none_can_follow_it_is_told_how_to_end_it() -> None:
    """No command makes one, but whoever has an operator's key can."""
    world = started("fjord", "mesa")
    fjord = world["fjord"]
    last = decision(*MESA, DRAINED, by="kim", order=MOST_NUMBER)
    fjord.perform(fjord.replica.learn([last], world.now, fjord.wall_ns))
    with pytest.raises(CheckFailedError, match="kim") as caught:
        bring(fjord, *MESA, UNDRAINED, by="lee")
    assert "operator/kim to tls.refused" in caught.value.cure


def test_no_member_makes_all_others_swell() -> None:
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


def test_a_decision_that_is_taken_back_by_who_states_it_counts_on() -> None:
    world = started("fjord", "mesa", "tundra")
    mesa = world["mesa"]
    bring(mesa, *MESA, DRAINED)
    settle(world)
    mesa.replica.own.state(DECISIONS, {}, mesa.wall_ns)
    settle(world)
    assert world["fjord"].replica.decisions.rules.settings == {MESA: DRAINED}
