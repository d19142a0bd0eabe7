"""The reason and the times that a standby gives for a takeover, and the pause that causes one."""

import math
from random import Random

import pytest

from clusters.lease.takeover_rules import Grounds
from tests.clusters.lease.election_simulation import ElectionSimulation


def leader_and_standby(seed=1, *, legacy=False):
    sim = ElectionSimulation(Random(seed))
    leader = sim.add(legacy=legacy)
    sim.run(1)
    standby = sim.add()
    sim.run(sim.rng.uniform(5, 7))
    return sim, leader, standby


def grounds_of_takeover(sim, standby):
    sim.until(lambda: sim.writes(standby))
    return standby.elector.grounds


def test_the_first_leader_and_the_successor_of_a_stopped_one_find_the_lease_free():
    sim, leader, standby = leader_and_standby()
    assert leader.elector.grounds == Grounds("free", None, None, None)
    sim.tell(leader, leader.elector.stop)
    assert grounds_of_takeover(sim, standby) == Grounds("free", None, None, None)


def test_a_takeover_from_a_frozen_leader_reports_how_long_it_was_silent():
    sim, leader, standby = leader_and_standby()
    leader.frozen_until = math.inf
    grounds = grounds_of_takeover(sim, standby)
    assert grounds.reason == "silent"
    assert 3.5 <= grounds.since_renewal <= 6.2
    assert 4 <= grounds.since_yes == grounds.since_answer <= 4.7


@pytest.mark.parametrize(
    ("fault", "value", "reason", "waited"),
    [
        ("alive", False, "gone", 2.5),
        ("cut_until", math.inf, "answered_no", 2.5),
        ("writes_hang", True, "not_renewing", 60),
    ],
)
def test_a_takeover_after_a_recent_response_names_that_response(fault, value, reason, waited):
    sim, leader, standby = leader_and_standby()
    setattr(leader, fault, value)
    grounds = grounds_of_takeover(sim, standby)
    assert grounds.reason == reason
    assert grounds.since_renewal >= waited
    assert grounds.since_answer <= 0.6


def test_a_takeover_from_a_leader_that_never_answered_reports_an_expired_lease():
    sim, leader, standby = leader_and_standby(legacy=True)
    leader.alive = False
    assert grounds_of_takeover(sim, standby) == ("expired", pytest.approx(15, abs=0.2), None, None)


@pytest.mark.parametrize(("lost_questions", "tolerated"), [(0, 3.4), (1, 2.9), (2, 2.4)])
def test_each_question_lost_before_a_pause_shortens_the_tolerated_pause_by_half_a_second(
    lost_questions, tolerated
):
    def loses_the_lease(seed, pause):
        sim, leader, _ = leader_and_standby(seed)
        leader.unreachable = True
        sim.run(lost_questions / 2)
        leader.unreachable, leader.frozen_until = False, sim.t + pause
        sim.run(pause + 1)
        return sim.holders() != [leader.me]

    assert not any(loses_the_lease(seed, tolerated) for seed in range(20))
    assert any(loses_the_lease(seed, tolerated + 0.6) for seed in range(20))
