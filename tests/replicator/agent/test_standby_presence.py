"""The leader reports when no standby on another node repeats its probes."""

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import pytest

from clusters.addresses import AllowLists
from replicator.agent.standby_probes.standby import ProbeResponder
from replicator.failover.probing.prober import Scope
from replicator.failover.probing.result import Result
from replicator.gossip.protocol.signatures import der
from replicator.gossip.transport.base import LinkClosed
from replicator.reports.diagnosis.findings import assess
from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time

LEADER, OWN_NODE = "fjord-a", "node-of-fjord-a"


async def accept(*_):
    return Result.ACCEPTED, 0.01


@asynccontextmanager
async def leading(folder, pod_node="elsewhere", *, probes=True):
    """Yield a cluster with only its leader, and one local pod."""
    async with AgentHarness(folder, (LEADER, "fjord-b")) as agents:
        agents.settings = {"probes": {"enabled": probes}}
        agents.surroundings = replace(agents.surroundings, dial=accept)
        text = manifest("10.1.0.1").replace("- addresses:", f"- nodeName: {pod_node}\n  addresses:")
        (folder / "fjord" / "source" / "cart.yaml").write_text(text)
        await agents.start(LEADER)
        await agents.until(lambda: agents.running[LEADER].agent)
        yield agents


async def connect_standby(agents, node):
    """Return the link of a standby on this node."""
    tls = agents.tls[LEADER]
    ours, theirs = agents.network.pair(tls.identity, tls.identity)
    theirs.peer_certificate = der(tls.credentials.chain[0])
    responder = ProbeResponder(agents.clock, accept, Scope, AllowLists("fjord", {}), node)

    async def serve():
        with suppress(LinkClosed):
            await asyncio.gather(responder.serve(ours), agents[LEADER].standby_dial.serve(theirs))

    agents.tasks.append(asyncio.create_task(serve()))
    await agents.clock.sleep(1)
    return ours


def reported(agents):
    """Return the standby's state and the warning, after comparing the metric with that."""
    parts = agents[LEADER]
    status = parts.views.status()
    found = [one for one in assess(status) if one.code == "leader_probes_alone"]
    assert not any(one.exit_status for one in found)
    assert f"replicator_leader_probes_alone {float(len(found))}" in parts.views.metrics().decode()
    return (status["standby"] or {}).get("state"), "".join(one.message for one in found)


@pytest.mark.extended
@in_virtual_time
async def test_missing_standby_is_a_warning_only_after_two_minutes_and_until_it_connects(tmp_path):
    async with leading(tmp_path) as agents:
        await agents.clock.sleep(115)
        assert reported(agents) == ("not_connected", "")
        await agents.clock.sleep(10)
        assert "because no standby is connected" in reported(agents)[1]
        link = await connect_standby(agents, "elsewhere")
        assert reported(agents) == ("connected", "")
        link.sever()  # A rollout replaces it.
        await agents.clock.sleep(60)
        assert reported(agents) == ("not_connected", "")


@pytest.mark.extended
@pytest.mark.parametrize(("pod_node", "warns"), [("elsewhere", True), (OWN_NODE, False)])
@in_virtual_time
async def test_standby_on_the_leaders_node_is_a_warning_only_beside_other_nodes(
    tmp_path, pod_node, warns
):
    async with leading(tmp_path, pod_node) as agents:
        await connect_standby(agents, OWN_NODE)
        assert reported(agents) == ("same_node", "")
        await agents.clock.sleep(125)
        assert (f"{OWN_NODE}, because its standby runs there too" in reported(agents)[1]) == warns


@pytest.mark.extended
@in_virtual_time
async def test_leader_that_sends_no_probes_reports_no_standby(tmp_path):
    async with leading(tmp_path, probes=False) as agents:
        await agents.clock.sleep(125)
        assert reported(agents) == (None, "")
