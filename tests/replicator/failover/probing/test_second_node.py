"""A prober whose leader and standby have separate simulated networks."""

from random import Random

import pytest

from replicator.failover.probing.result import Result
from replicator.failover.probing.second_opinion import MOST_REPEATS
from replicator.failover.routing.model import VerdictScope
from testbed.virtual.virtual_loop import in_virtual_time
from tests.replicator.failover.probing.replicas import HANGS, Replicas, everywhere, losing

pytestmark = pytest.mark.extended


def on_nodes(nodes, fault=Result.TIMEOUT):
    return lambda node: fault if node in nodes else None


@pytest.mark.parametrize("fault", [Result.TIMEOUT, Result.NO_ROUTE])
@pytest.mark.parametrize("nodes", [{4}, {0, 3, 6}, range(2, 9), range(9)], ids=str)
@in_virtual_time
async def test_blind_leader_moves_nothing_and_is_blamed_until_its_repair(nodes, fault):
    replicas = await Replicas().run(5)
    await replicas.run(40, leader=on_nodes(nodes, fault))
    assert replicas.prober.missed_by_leader == ["west"]
    await replicas.run(17, leader=everywhere(None))
    assert replicas.prober.missed_by_leader == []
    assert (await replicas.run(3)).sent["standby"] == 0
    assert (replicas.ever_set_aside, replicas.most_loss) == (set(), 0)


@in_virtual_time
async def test_loss_at_the_leader_alone_is_blamed_on_its_node():
    replicas = await Replicas().run(5)
    await replicas.run(60, leader=losing(0.5, seed=0))
    assert replicas.prober.missed_by_leader == ["west"]
    assert (replicas.ever_set_aside, replicas.most_loss) == (set(), 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@in_virtual_time
async def test_loss_at_the_standby_does_not_add_to_a_mild_loss_on_the_path(seed):
    replicas = await Replicas().run(5)
    await replicas.run(120, both=losing(0.2, seed), standby=losing(0.5, seed + 10))
    assert not any(path.loss.severe for path in replicas.paths)


@in_virtual_time
async def test_leader_that_goes_blind_after_its_standby_was_lossy_moves_nothing():
    replicas = await Replicas().run(5)
    await replicas.run(40, both=losing(0.2, 0), standby=losing(0.5, 1))
    await replicas.run(
        40, both=everywhere(None), standby=everywhere(None), leader=on_nodes(range(9))
    )
    assert not any(path.loss.severe for path in replicas.paths)
    assert replicas.ever_set_aside == set()


@pytest.mark.parametrize(
    ("leader", "standby"),
    [({0, 3, 6}, {1, 4, 7}), ({0}, range(1, 9)), (range(1, 9), {0}), (range(4), range(4, 9))],
    ids=str,
)
@in_virtual_time
async def test_replicas_that_are_blind_to_different_places_move_nothing(leader, standby):
    replicas = await Replicas().run(5)
    await replicas.run(60, leader=on_nodes(leader), standby=on_nodes(standby))
    assert (replicas.ever_set_aside, replicas.most_loss) == (set(), 0)
    assert replicas.prober.missed_by_leader == ["west"]


@pytest.mark.parametrize("blind", [{20}, range(24)], ids=str)
@in_virtual_time
async def test_blind_leader_sets_aside_exactly_the_dead_nodes(blind):
    replicas = await Replicas(nodes=24).run(5)
    dead = {VerdictScope(node=f"n{node}") for node in range(15)}
    await replicas.run(10, leader=on_nodes(blind), both=on_nodes(range(15)))
    assert replicas.ever_set_aside == dead
    assert (await replicas.run(30)).ever_set_aside == dead
    assert replicas.prober.missed_by_leader == ["west"]


@pytest.mark.parametrize("has_checkpoint", [False, True])
@in_virtual_time
async def test_leader_that_starts_blind_finds_the_cluster_reachable(has_checkpoint):
    previous = await Replicas().run(5)
    previous.task.cancel()
    replicas = Replicas(saved=previous.prober.states() if has_checkpoint else None)
    await replicas.run(15, leader=everywhere(Result.TIMEOUT))
    assert (replicas.ever_set_aside, replicas.paths[-1].state) == (set(), "reachable")
    assert replicas.prober.missed_by_leader == ["west"]


@in_virtual_time
async def test_verdicts_of_a_blind_leader_end_once_a_standby_appears():
    replicas = await Replicas().run(5, standby=everywhere(Result.LOCAL_ERROR))
    await replicas.run(20, leader=on_nodes(range(5)))
    assert len(replicas.paths[-1].set_aside) == 5
    await replicas.run(30, standby=everywhere(None))
    assert not replicas.paths[-1].set_aside


@pytest.mark.parametrize("standby", [None, HANGS, Result.LOCAL_ERROR])
@pytest.mark.parametrize("leader", [None, Result.TIMEOUT, Result.NO_ROUTE])
@in_virtual_time
async def test_dead_region_is_left_whatever_happens_to_the_standby(leader, standby):
    replicas = await Replicas().run(5)
    await replicas.run(15, leader=everywhere(leader))
    assert not replicas.ever_set_aside
    await replicas.run(4, both=everywhere(Result.TIMEOUT), standby=everywhere(standby))
    assert replicas.paths[-1].state == "unreachable"


@in_virtual_time
async def test_standby_that_declines_some_probes_still_covers_for_a_blind_leader():
    replicas, rng = await Replicas().run(5), Random(0)
    await replicas.run(
        60,
        leader=everywhere(Result.TIMEOUT),
        standby=lambda _: Result.LOCAL_ERROR if rng.random() < 0.4 else None,
    )
    assert (replicas.ever_set_aside, replicas.most_loss) == (set(), 0)


@pytest.mark.parametrize("standby", [None, HANGS])
@in_virtual_time
async def test_dead_region_causes_few_repeats(standby):
    replicas = await Replicas(nodes=120).run(3, standby=everywhere(standby))
    await replicas.run(10, both=everywhere(Result.TIMEOUT))
    await replicas.run(20)
    assert 0 < replicas.sent["standby"] <= 3 * 20
    assert replicas.most_open["standby"] <= MOST_REPEATS


@pytest.mark.parametrize(
    ("percent", "seconds"), [(30, 150), pytest.param(50, 900, marks=pytest.mark.slow)]
)
@in_virtual_time
async def test_loss_that_both_replicas_see_is_measured_and_not_blamed(percent, seconds):
    replicas = await Replicas().run(5)
    await replicas.run(60, both=losing(percent / 100, seed=0))
    measured = [(await replicas.run(10)).paths[-1].loss.percent for _ in range(seconds // 10)]
    assert sum(measured) / len(measured) == pytest.approx(percent, abs=7)
    assert not replicas.ever_blamed


@pytest.mark.slow
@in_virtual_time
async def test_brief_outages_that_end_before_each_repeat_are_not_blamed_on_the_leader():
    replicas = await Replicas().run(5)
    for _ in range(30):
        await replicas.run(1, both=everywhere(Result.TIMEOUT))
        await replicas.run(2, both=everywhere(None))
    assert not replicas.ever_blamed


@in_virtual_time
async def test_local_errors_are_a_fault_only_while_they_last():
    replicas = await Replicas().run(5, standby=everywhere(Result.LOCAL_ERROR))
    await replicas.run(15, leader=everywhere(Result.LOCAL_ERROR))
    assert replicas.prober.not_sent_to == []
    assert (await replicas.run(25)).prober.not_sent_to == ["west"]
    await replicas.run(21, leader=everywhere(None))
    assert (replicas.prober.not_sent_to, replicas.ever_set_aside) == ([], set())


@in_virtual_time
async def test_leader_without_sockets_leaves_a_dead_region_through_the_standby():
    replicas = await Replicas().run(5)
    await replicas.run(40, leader=everywhere(Result.LOCAL_ERROR))
    assert (replicas.prober.not_sent_to, replicas.ever_blamed) == (["west"], False)
    await replicas.run(4, both=everywhere(Result.TIMEOUT))
    assert replicas.paths[-1].state == "unreachable"


@in_virtual_time
async def test_repeat_that_connects_verifies_a_cluster_without_a_further_probe():
    replicas = Replicas()
    answers = iter([Result.ACCEPTED])
    replicas.standby = lambda _: next(answers, Result.LOCAL_ERROR)
    await replicas.run(2, leader=everywhere(Result.TIMEOUT))
    assert replicas.paths[-1].state == "reachable"


@in_virtual_time
async def test_blindness_that_passes_from_the_standby_to_the_leader_gives_no_verdict():
    replicas = await Replicas(nodes=30).run(5)
    await replicas.run(20, leader=on_nodes(range(10)), standby=on_nodes(range(10, 30)))
    await replicas.run(15, leader=everywhere(Result.TIMEOUT), standby=everywhere(None))
    assert not replicas.ever_set_aside
