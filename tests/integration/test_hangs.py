"""What whole agents do and report while their journal or their name servers hang."""

import asyncio
import socket

import pytest

from replicator.errors import ReplicatorError
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.waiting import eventually
from tests.integration.clustersets import healthy_clusterset
from tests.integration.diagnoses import causes_at
from tests.integration.failing_disks import PAIR, break_disk, in_use
from tests.support.hangs import Gate, SystemResolver


def delay(journal, method, wait):
    """Make a method of the journal await ``wait()`` first."""
    write = getattr(journal, method)

    async def delayed(*arguments):
        await wait()
        return await write(*arguments)

    setattr(journal, method, delayed)


async def restart_alone(agents, name):
    """Restart an agent without its peers, and return what its journal has of iad."""
    await agents.stop()
    await agents.start(name)
    return agents[name].agent.replica.remotes["iad"].elements.root()


@pytest.mark.slow
@in_virtual_time
async def test_imports_go_on_while_the_journal_hangs_and_it_catches_up(tmp_path, capsys):
    async with AgentHarness(tmp_path, PAIR, capsys) as agents:
        await agents.settle()
        repaired = asyncio.Event()
        delay(agents["sin"].journal, "persist_remote", repaired.wait)
        for number in range(600):
            address = f"10.1.{number // 200}.{number % 200 + 1}"
            agents.export("iad", address)
            await agents.wait_written("sin", "iad", address)
        status = await agents.command("status", at="sin")
        assert status.status == 1
        [cause] = await causes_at(agents, "sin")
        assert f"{tmp_path}/sin/state has not responded" in cause["message"]
        repaired.set()
        await asyncio.sleep(1)
        assert (await agents.command("status", at="sin")).status == 0
        published = agents["iad"].agent.replica.own.elements.root()
        assert await restart_alone(agents, "sin") == published


@in_virtual_time
async def test_a_stop_during_a_slow_write_stores_every_commit(tmp_path, capsys):
    async with AgentHarness(tmp_path, PAIR, capsys) as agents:
        await agents.settle()
        delay(agents["sin"].journal, "persist_remote", lambda: asyncio.sleep(7))
        for number in (1, 2):
            agents.export("iad", f"10.1.0.{number}", name=f"cart-{number}")
            await agents.until(lambda n=number: len(agents.written("sin").get("iad", [])) == n)
            await asyncio.sleep(1)
        published = agents["iad"].agent.replica.own.elements.root()
        await agents.stop("sin")
        assert await restart_alone(agents, "sin") == published


@in_virtual_time
async def test_an_agent_whose_journal_hangs_applies_drains_but_sends_none(tmp_path, capsys):
    async with healthy_clusterset(tmp_path, capsys, ("fra", *PAIR), "cart") as agents:
        repaired = break_disk(agents, "sin", hangs=True)
        await agents.until(lambda: agents["sin"].agent.replica.own.sealing)
        await asyncio.sleep(6)
        await agents.decide("fra", "drain", "iad", "drained")
        await agents.until(lambda: in_use(agents, "sin") == {"fra", "sin"})
        agents["sin"].views.operations.stored_seconds = 0.1
        with pytest.raises(ReplicatorError, match="sin/state has not responded"):
            await agents.decide("sin", "drain", "fra", "drained")
        await asyncio.sleep(10)
        assert (in_use(agents, "sin"), "fra" in in_use(agents, "iad")) == ({"sin"}, True)
        repaired.set()
        await agents.until(lambda: "fra" not in in_use(agents, "iad"))


async def test_doctor_blames_dns_and_advises_a_drain_only_after_a_lost_link(
    tmp_path, capsys, monkeypatch
):
    async def entry_with(phrase):
        causes = await eventually(
            lambda: causes_at(agents, "iad"), lambda causes: phrase in str(causes), seconds=30
        )
        assert "firewall" not in str(causes)
        [entry] = [cause for cause in causes if phrase in str(cause)]
        return entry

    system = SystemResolver(monkeypatch)
    system.answers["peer.test"] = "127.0.0.1"
    async with TlsAgentHarness(tmp_path, PAIR, capsys) as agents:
        agents.host = "peer.test"
        agents.deploy_everywhere("cart")
        await agents.start_all()
        peers = agents["iad"].views.connections.peers
        await agents.until(lambda: peers()[0]["last_beat_age_seconds"] is not None)
        with Gate() as system.gates["peer.test"]:
            await agents.stop("sin")
            entry = await entry_with("lookup of peer.test has been waiting")
            assert "check that the peer's agent is running" in entry["cure"]
            await agents.stop("iad")
            await agents.start("iad")
            await agents.until(lambda: agents["iad"].agent.links.peers)
            entry = await entry_with("lookup of peer.test has been waiting")
            assert entry["cure"] == "check the DNS servers in the agent's /etc/resolv.conf"
            assert system.gates["peer.test"].calls == 1
            system.answers["peer.test"] = socket.EAI_NONAME
        entry = await entry_with("lookup of peer.test failed")
        assert entry["cure"] == "check the peer's URL and its DNS record"
        await agents.stop()
