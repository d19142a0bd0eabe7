"""Elections in which some or all agents have a certificate that is out of date."""

import math
from random import Random

import pytest

from tests.clusters.lease.election_simulation import ElectionSimulation

SEEDS = range(12)


def stop(sim, leader):
    sim.tell(leader, leader.elector.stop)


def kill(_, leader):
    leader.alive = False


def freeze(_, leader):
    leader.frozen_until = math.inf


def cut_off(_, leader):
    leader.cut_until = math.inf


def stop_before_an_api_outage(sim, leader):
    stop(sim, leader)
    sim.run(1)
    sim.down_until = sim.t + 20


def kill_behind_a_slow_webhook(sim, leader):
    sim.network.webhook = 6
    kill(sim, leader)


def kill_and_delete_the_lease(sim, leader):
    kill(sim, leader)
    sim.lease.delete()


ENDS = [
    stop,
    kill,
    freeze,
    cut_off,
    stop_before_an_api_outage,
    kill_behind_a_slow_webhook,
    kill_and_delete_the_lease,
]


def add(sim, certificate):
    agent = sim.add()
    agent.elector.is_out_of_date = certificate == "expired"
    return agent


def started(seed, *certificates):
    """Return a simulation whose first agent leads."""
    sim = ElectionSimulation(Random(seed))
    for certificate in certificates:
        add(sim, certificate)
        sim.run(sim.rng.uniform(5, 7))
    assert sim.leaders() == sim.agents[:1]
    return sim


def seconds_until_takeover(sim, end):
    end(sim, sim.agents[0])
    return sim.until(lambda: len(sim.holders()) == 2)


@pytest.mark.parametrize("leader", ["valid", "expired"])
@pytest.mark.parametrize("end", ENDS)
def test_a_valid_standby_wins_against_an_expired_one(end, leader):
    for seed in SEEDS:
        sim = started(seed, leader, "expired", "valid")
        seconds_until_takeover(sim, end)
        sim.run(10)
        assert sim.holders()[1:] == [sim.agents[2].me]


@pytest.mark.parametrize(("later", "winner"), [(3.5, "valid"), (4.5, "expired")])
def test_an_expired_agent_leaves_the_first_lease_to_others_for_four_seconds(later, winner):
    sim = ElectionSimulation(Random(1))
    agents = {"expired": add(sim, "expired")}
    sim.run(later)
    agents["valid"] = add(sim, "valid")
    sim.run(10)
    assert sim.holders() == [agents[winner].me]


@pytest.mark.parametrize("certificates", [("valid", "expired"), ("expired",) * 3])
@pytest.mark.parametrize("end", [stop, kill, freeze, cut_off, kill_behind_a_slow_webhook])
def test_without_a_valid_standby_an_expired_one_leads_four_seconds_later(end, certificates):
    for seed in range(3):
        usual, sim = (started(seed, *["valid"] * len(certificates)) for _ in range(2))
        for agent, certificate in zip(sim.agents, certificates, strict=True):
            agent.elector.is_out_of_date = certificate == "expired"
        delay = seconds_until_takeover(sim, end) - seconds_until_takeover(usual, end)
        assert delay == pytest.approx(4, abs=0.3)


def test_a_standby_stops_waiting_when_its_certificate_is_renewed():
    sim = ElectionSimulation(Random(1))
    agent = add(sim, "expired")
    sim.run(1)
    agent.elector.is_out_of_date = False
    assert sim.until(sim.leaders) < 1.5


def test_an_expired_leader_that_answers_yes_keeps_the_lease_while_its_writes_hang():
    sim = started(1, "expired", "expired")
    leader = sim.agents[0]
    assert leader.elector.answer(leader.clock(sim.t)).certificate_out_of_date
    leader.writes_hang = True
    sim.run(50)
    assert sim.holders() == [leader.me]
