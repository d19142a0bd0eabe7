"""Whole agents keep the channel between leader and standby, over real TLS on loopback."""

import pytest
from structlog.testing import capture_logs

from clusters.lease.store import Contact
from replicator.probing.result import Result
from replicator.routing.model import Reachability
from replicator.transport.dialer import TlsDialer
from replicator.transport.listener import TlsListener
from testbed.kube.ports import free_ports
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from tests.support.certificates import now

HOSTS = {"fjord-a": "127.0.0.2", "fjord-b": "127.0.0.3", "mesa-a": "127.0.0.1"}
POD = "10.40.1.4"
RTTS = {"fjord-a": 0.001, "fjord-b": 0.002, "mesa-a": 0.003}
"""The round-trip time of a result shows which agent probed."""


class Pods(AgentHarness):
    """Agents that have an address each and share a peer port, as pods do."""

    host = HOSTS["mesa-a"]

    def __init__(self, folder):
        super().__init__(folder, WITH_STANDBY)
        [self.port] = free_ports(1)
        self.ports["mesa"] = self.port
        self.probes = self.simulate_probes(RTTS)
        self.settings = {"probes": {"enabled": True}, "networks": {"*": ["10.40.0.0/16"]}}

    def config(self, name):
        config = super().config(name) | {"listen": f"{HOSTS[name]}:{self.port}"}
        return config | {"peers": []} if name == "mesa-a" else config

    def contact(self, name):
        return Contact(name, f"{HOSTS[name]}:7481")

    async def _health(self, _address):
        return None

    def listener(self, name, admit, load):
        return TlsListener(HOSTS[name], self.port, self.tls[name], admit=admit, load=load)

    def dialer(self, name):
        return TlsDialer(self.tls[name], now)

    async def start_pair(self):
        self.export("mesa", POD, "10.40.1.5", "10.40.1.6")
        await self.start("mesa-a")
        await self.start("fjord-a")
        await self.until(lambda: self.running["fjord-a"].agent)
        await self.start("fjord-b")

    async def expect_channel(self, leader, standby):
        await self.until(lambda: self.running[leader].agent)
        parts = self[leader]
        await self.until(lambda: "mesa" in parts.failover.prober.states())
        await self.until(lambda: parts.standby_dial.standby_node == f"node-of-{standby}")
        assert await parts.standby_dial(POD, 8080, 1) == (Result.ACCEPTED, RTTS[standby])


async def test_the_standby_probes_only_the_leaders_targets(tmp_path):
    async with Pods(tmp_path) as agents:
        await agents.start_pair()
        await agents.expect_channel("fjord-a", "fjord-b")
        assert (await agents["fjord-a"].standby_dial(POD, 81, 1))[0] is Result.LOCAL_ERROR
        await agents.stop()


@pytest.mark.slow
async def test_the_channel_returns_quietly_after_a_restart_a_renewal_and_a_takeover(tmp_path):
    async with Pods(tmp_path) as agents:
        await agents.start_pair()
        await agents.expect_channel("fjord-a", "fjord-b")
        with capture_logs() as logs:
            await agents.stop("fjord-b")
            assert (await agents["fjord-a"].standby_dial(POD, 8080, 1))[0] is Result.LOCAL_ERROR
            await agents.start("fjord-b")
            await agents.expect_channel("fjord-a", "fjord-b")

            agents.renew("fjord")
            await agents.until(
                lambda: [log["event"] for log in logs].count("standby_connected") > 1
            )
            await agents.expect_channel("fjord-a", "fjord-b")

            await agents.stop("fjord-a")
            await agents.until(lambda: agents.leaders() == ["fjord-b"])
            await agents.start("fjord-a")
            await agents.expect_channel("fjord-b", "fjord-a")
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

    async with Pods(tmp_path) as agents:
        agents.probes.fail(is_lost)
        await agents.start_pair()
        await agents.expect_channel("fjord-a", "fjord-b")
        prober = agents["fjord-a"].failover.prober
        blind.add("fjord-a")
        await agents.until(lambda: len(standby_probes) > 20)
        assert prober.paths["mesa"].state is Reachability.REACHABLE
        await agents.stop("fjord-b")
        await agents.until(lambda: prober.paths["mesa"].state is Reachability.UNREACHABLE)
        await agents.stop()
