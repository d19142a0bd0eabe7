"""Whole agents keep the channel between leader and standby, over real TLS on loopback."""

from contextlib import asynccontextmanager

import pytest
from structlog.testing import capture_logs

from replicator.failover.probing.result import Result
from replicator.failover.routing.model import Reachability
from testbed.virtual.agent_harness import WITH_STANDBY
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from tests.support.certificates import now

HOSTS = {"fjord-a": "127.0.0.2", "fjord-b": "127.0.0.3", "mesa-a": "127.0.0.1"}
POD = "10.40.1.4"
RTTS = {"fjord-a": 0.001, "fjord-b": 0.002, "mesa-a": 0.003}
"""The round-trip time of a result shows which agent probed."""


@asynccontextmanager
async def pods(folder, is_lost=lambda _: False):
    """Yield agents that lose the probes for which ``is_lost`` holds. Only fjord dials."""
    async with TlsAgentHarness(folder, WITH_STANDBY, pod_addresses=HOSTS, dialer_now=now) as agents:
        agents.unlisted = {"fjord"}
        agents.settings = {"probes": {"enabled": True}, "networks": {"*": ["10.40.0.0/16"]}}
        agents.simulate_probes(RTTS).fail(is_lost)
        yield agents


async def start_pair(agents):
    agents.export("mesa", POD, "10.40.1.5", "10.40.1.6")
    await agents.start("mesa-a")
    await agents.start("fjord-a")
    await agents.until(lambda: agents.running["fjord-a"].agent)
    await agents.start("fjord-b")


async def expect_channel(agents, leader, standby):
    await agents.until(lambda: agents.running[leader].agent)
    parts = agents[leader]
    await agents.until(lambda: "mesa" in parts.failover.prober.states())
    await agents.until(lambda: parts.standby_dial.standby_node == f"node-of-{standby}")
    assert await parts.standby_dial(POD, 8080, 1) == (Result.ACCEPTED, RTTS[standby])


async def test_the_standby_probes_only_the_leaders_targets(tmp_path):
    async with pods(tmp_path) as agents:
        await start_pair(agents)
        await expect_channel(agents, "fjord-a", "fjord-b")
        assert (await agents["fjord-a"].standby_dial(POD, 81, 1))[0] is Result.LOCAL_ERROR
        await agents.stop()


@pytest.mark.slow
async def test_the_channel_returns_quietly_after_a_restart_a_renewal_and_a_takeover(tmp_path):
    async with pods(tmp_path) as agents:
        await start_pair(agents)
        await expect_channel(agents, "fjord-a", "fjord-b")
        with capture_logs() as logs:
            await agents.stop("fjord-b")
            assert (await agents["fjord-a"].standby_dial(POD, 8080, 1))[0] is Result.LOCAL_ERROR
            await agents.start("fjord-b")
            await expect_channel(agents, "fjord-a", "fjord-b")

            agents.renew("fjord")
            await agents.until(
                lambda: [log["event"] for log in logs].count("standby_connected") > 1
            )
            await expect_channel(agents, "fjord-a", "fjord-b")

            await agents.stop("fjord-a")
            await agents.until(lambda: agents.leaders() == ["fjord-b"])
            await agents.start("fjord-a")
            await expect_channel(agents, "fjord-b", "fjord-a")
        warnings = {log["event"] for log in logs if log["log_level"] in {"warning", "error"}}
        assert warnings <= {"agent_stalled"}
        await agents.stop()


@pytest.mark.slow
async def test_a_cluster_that_only_the_leader_misses_stays_reachable_while_a_standby_runs(tmp_path):
    blind, standby_probes = set(), []

    def is_lost(probe):
        if probe.agent == "fjord-b" and probe.agent not in blind:
            standby_probes.append(probe.address)
        return probe.agent in blind

    async with pods(tmp_path, is_lost) as agents:
        await start_pair(agents)
        await expect_channel(agents, "fjord-a", "fjord-b")
        prober = agents["fjord-a"].failover.prober
        blind.add("fjord-a")
        await agents.until(lambda: len(standby_probes) > 20)
        assert prober.paths["mesa"].state is Reachability.REACHABLE
        await agents.stop("fjord-b")
        await agents.until(lambda: prober.paths["mesa"].state is Reachability.UNREACHABLE)
        await agents.stop()
