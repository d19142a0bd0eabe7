"""A corrected clock corrects its effects, and a wrong one revives no decision that has ended."""

import asyncio

import pytest

from replicator.gossip.origins.decisions import Decision, Subject
from replicator.gossip.protocol.signatures import CertificateSigner, der
from replicator.gossip.transport.certificate_authority import issue_operator
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.slow_cases import slow_after_first

HOUR = 3600
DAY = 24 * HOUR
SETTINGS = {
    "drain": "drained-last",
    "evacuate": "evacuated",
    "close-connections": "30s",
    "weight": 30,
    "stale": "withdraw",
}
RESTARTS = pytest.mark.parametrize("restart", ["none", "journal", "checkpoint only"])


@pytest.fixture
async def agents(folder):
    async with AgentHarness(folder, ("fjord", "mesa")) as harness:
        operator = issue_operator(harness.authority, "kim", harness.now, days=1)
        harness.operator = CertificateSigner(operator.key, [der(operator.certificate)])
        harness.export("mesa", "10.2.0.1")
        await harness.settle(2)
        yield harness
        await harness.stop()


def decide(agents, kind, setting, *, seconds=0, cluster="mesa", order=1):
    at = agents.clocks["fjord"].wall_ns()
    until = seconds and at + seconds * 10**9
    decision = Decision(kind, Subject(cluster), setting, order, "kim", at, epoch=1, until=until)
    agents["fjord"].agent.learn([decision.signed(agents.operator)])


async def jump(agents, seconds, *names):
    for name in names or agents.names:
        agents.clocks[name].began_ns += seconds * 10**9
    await asyncio.sleep(2)


def in_force(agents):
    holding = agents["fjord"].agent.replica.decisions.holding
    return {decision.kind: decision.setting for decision in holding.values()}


async def restart_all(agents, restart):
    if restart == "none":
        return
    await agents.stop()
    if restart == "checkpoint only":
        for path in agents.folder.glob("*/state/*"):
            if not path.name.startswith("checkpoint"):
                path.unlink()
    await agents.start_stopped()
    await asyncio.sleep(2)


async def test_a_drain_moves_traffic_again_once_the_clock_is_corrected(agents):
    def is_used():
        return b"ready: true" in b"".join(agents.contents("fjord").values())

    decide(agents, "drain", "drained-last", seconds=HOUR)
    await agents.until(lambda: not is_used())
    await jump(agents, 2 * HOUR, "fjord")
    await agents.until(is_used)
    await jump(agents, -2 * HOUR, "fjord")
    assert not is_used()


@RESTARTS
@pytest.mark.parametrize("seconds", [2 * HOUR, 3 * DAY], ids=["past until", "past expiry"])
async def test_every_decision_applies_again_after_all_clocks_were_wrong(agents, seconds, restart):
    for kind, setting in SETTINGS.items():
        decide(agents, kind, setting, seconds=HOUR, cluster="" if kind == "stale" else "mesa")
    decide(agents, "member", "forgotten", cluster="gone")
    await asyncio.sleep(2)
    await jump(agents, seconds)
    assert not in_force(agents).keys() & SETTINGS.keys()
    await restart_all(agents, restart)
    await jump(agents, -seconds)
    assert in_force(agents) == SETTINGS | {"member": "forgotten"}


@RESTARTS
async def test_a_clock_that_goes_back_before_the_certificate_lifts_no_decision(agents, restart):
    for kind, setting in SETTINGS.items():
        decide(agents, kind, setting, seconds=HOUR, cluster="" if kind == "stale" else "mesa")
    await asyncio.sleep(2)
    await jump(agents, -3 * DAY)
    assert in_force(agents) == SETTINGS
    await restart_all(agents, restart)
    assert in_force(agents) == SETTINGS
    await jump(agents, 3 * DAY)
    assert in_force(agents) == SETTINGS


@pytest.mark.parametrize("restart", slow_after_first(["none", "journal"]))
@pytest.mark.parametrize("is_ahead_meanwhile", [False, True])
async def test_a_drain_that_has_run_its_time_stays_ended_when_the_clock_goes_back(
    agents, restart, is_ahead_meanwhile
):
    decide(agents, "drain", "drained", seconds=60)
    await asyncio.sleep(1)
    await jump(agents, HOUR * is_ahead_meanwhile)
    await asyncio.sleep(60)
    await jump(agents, -2 * HOUR)
    await restart_all(agents, restart)
    decide(agents, "weight", 30)
    assert in_force(agents) == {"weight": 30}


async def test_a_certificate_that_has_run_its_time_stays_expired_when_the_clock_goes_back(agents):
    await jump(agents, 2 * DAY - 60)
    decide(agents, "drain", "drained")
    await asyncio.sleep(2)
    await agents.stop("mesa")  # Its last state still has the drain.
    await asyncio.sleep(70)
    assert in_force(agents) == {}
    await jump(agents, -HOUR)
    decide(agents, "weight", 30)
    assert in_force(agents) == {"weight": 30}


async def test_a_decision_that_was_replaced_meanwhile_does_not_return(agents):
    decide(agents, "drain", "drained")
    await jump(agents, 3 * DAY)
    operator = issue_operator(agents.authority, "kim", agents.now, days=30)
    agents.operator = CertificateSigner(operator.key, [der(operator.certificate)])
    decide(agents, "drain", "undrained", order=2)
    await jump(agents, -3 * DAY)
    assert in_force(agents) == {"drain": "undrained"}


async def test_a_decision_whose_operator_was_revoked_meanwhile_does_not_return(agents):
    decide(agents, "drain", "drained")
    await jump(agents, 3 * DAY)
    agents.overrides["fjord"] = {"tls": {"refused": ["operator/kim"]}}
    await restart_all(agents, "journal")
    await jump(agents, -3 * DAY)
    assert in_force(agents) == {}


@pytest.mark.slow
@pytest.mark.parametrize("stop", ["stop", "kill"])
@in_virtual_time
async def test_a_relayed_cluster_stays_fresh_after_a_restart_with_an_earlier_clock(folder, stop):
    async with AgentHarness(folder) as agents:
        agents.network.cut("fjord", "tundra")
        agents.export("fjord", "10.1.0.1")
        await agents.settle(120)
        await jump(agents, -600, "fjord")
        await getattr(agents, stop)("fjord")
        await agents.settle(60)
        remote = agents["tundra"].agent.replica.remotes["fjord"]
        assert agents.clock.monotonic() - remote.fresh_at < 15
