"""The status of complete agents under churn and faults."""

import asyncio
from pathlib import Path

import pytest

from replicator.reports.diagnosis.findings import assess
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time

NAMES = ("fjord-a", "mesa-a")


async def churn(agents: AgentHarness) -> None:
    """Both clusters change five times a second."""
    turn = 0
    while True:
        for cluster, net in (("fjord", 20), ("mesa", 40)):
            agents.export(cluster, f"10.{net}.1.{turn % 250}")
        turn += 1
        await agents.clock.sleep(0.2)


@pytest.mark.slow
@pytest.mark.covers("P63")
@in_virtual_time
async def test_status_stays_converged_under_churn_and_names_a_frozen_peer(
    tmp_path: Path,
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents, asyncio.TaskGroup() as group:
        churning = group.create_task(churn(agents))
        await agents.start_all(*NAMES)
        await agents.until(lambda: all(agents[name].views.status()["converged"] for name in NAMES))
        moving = 0
        for _ in range(60):
            await agents.clock.sleep(0.37)
            for name in NAMES:
                status = agents[name].views.status()
                assert (status["converged"], assess(status)) == (True, [])
                moving += status["peers"][0]["in_transit"] is not None
        assert moving, "something was in transit"
        agents.freeze("mesa-a")
        await agents.until(lambda: assess(agents["fjord-a"].views.status()))
        found = assess(agents["fjord-a"].views.status())
        assert {"mesa" in str(finding) for finding in found} == {True}
        for _ in range(40):
            await agents.clock.sleep(0.37)
            *_, finding = assess(agents["fjord-a"].views.status())
        assert finding.code == "unreachable"
        agents.thaw("mesa-a")
        churning.cancel()


@in_virtual_time
async def test_a_killed_peer_is_reported_within_three_seconds(tmp_path: Path) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        await agents.start_all(*NAMES)
        fjord = agents["fjord-a"].views
        await agents.until(lambda: not assess(fjord.status()))
        await agents.kill("mesa-a")
        assert await agents.until(lambda: assess(fjord.status())) < 3
        await agents.clock.sleep(12)
        (finding,) = assess(fjord.status())
        assert (finding.code, finding.exit_status) == ("unreachable", 1)
        assert "peer mesa: not reachable for 1" in str(finding)


@in_virtual_time
async def test_invalid_yaml_in_a_source_file_yields_one_finding_with_file_and_line(
    tmp_path: Path,
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        await agents.start_all(*NAMES)
        broken = tmp_path / "fjord" / "source" / "broken.yaml"
        broken.write_text("kind: Service\n  bad: [\n")
        fjord = agents["fjord-a"].views
        await agents.until(lambda: assess(fjord.status()))
        (finding,) = assess(fjord.status())
        assert str(finding).startswith(f"source: {broken}:2: invalid YAML")


@in_virtual_time
async def test_an_agent_without_reachable_peers_becomes_ready_and_reports_them(
    tmp_path: Path,
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("mesa", "10.40.1.4")
        await agents.start("mesa-a")
        await agents.until(lambda: agents.running["mesa-a"].agent)
        agent = agents["mesa-a"]
        assert not agent.views.health.ready()[0]
        assert await agents.until(lambda: agent.views.health.ready()[0]) < 31
        assert agent.views.health.ready() == (True, [])
        codes = {finding.code for finding in assess(agent.views.status())}
        assert codes == {"never_connected"}


@in_virtual_time
async def test_source_and_target_directories_are_reported_separately(tmp_path: Path) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        await agents.start_all(*NAMES)
        status = agents["fjord-a"].views.status()
        for side in ("source", "target"):
            assert [row["name"] for row in status[side]["resources"]] == [side]
