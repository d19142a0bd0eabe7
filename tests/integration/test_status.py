"""The status of complete agents under churn and faults."""

from __future__ import annotations

import asyncio
from pathlib import Path

from replicator.api.findings import assess
from tests.integration.takeover_bed import Bed, bed_of
from tests.support.virtual_loop import in_virtual_time

NAMES = ("fjord-a", "mesa-a")


async def churn(bed: Bed) -> None:
    """Both clusters change five times a second."""
    turn = 0
    while True:
        for cluster, net in (("fjord", 20), ("mesa", 40)):
            bed.write(cluster, f"10.{net}.1.{turn % 250}")
        turn += 1
        await bed.clock.sleep(0.2)


@in_virtual_time
async def test_status_stays_converged_under_churn_and_names_a_frozen_peer(
    tmp_path: Path,
) -> None:
    async with bed_of(tmp_path) as bed, asyncio.TaskGroup() as group:
        churning = group.create_task(churn(bed))
        await bed.start_all(*NAMES)
        await bed.until(lambda: all(bed.agent(name).views.status()["converged"] for name in NAMES))
        moving = 0
        for _ in range(60):
            await bed.clock.sleep(0.37)
            for name in NAMES:
                status = bed.agent(name).views.status()
                assert (status["converged"], assess(status)) == (True, [])
                moving += status["peers"][0]["in_transit"] is not None
        assert moving, "something was in transit"
        bed.freeze("mesa-a")
        await bed.until(lambda: assess(bed.agent("fjord-a").views.status()))
        found = assess(bed.agent("fjord-a").views.status())
        assert {"mesa" in str(finding) for finding in found} == {True}
        for _ in range(40):
            await bed.clock.sleep(0.37)
            *_, finding = assess(bed.agent("fjord-a").views.status())
        assert finding.code == "unreachable"
        bed.thaw("mesa-a")
        churning.cancel()


@in_virtual_time
async def test_a_killed_peer_is_reported_within_three_seconds(tmp_path: Path) -> None:
    async with bed_of(tmp_path) as bed:
        await bed.start_all(*NAMES)
        fjord = bed.agent("fjord-a").views
        await bed.until(lambda: not assess(fjord.status()))
        await bed.kill("mesa-a")
        assert await bed.until(lambda: assess(fjord.status())) < 3
        await bed.clock.sleep(12)
        (finding,) = assess(fjord.status())
        assert (finding.code, finding.exit_status) == ("unreachable", 1)
        assert "peer mesa: not reachable for 1" in str(finding)


@in_virtual_time
async def test_a_broken_source_file_is_one_finding(tmp_path: Path) -> None:
    async with bed_of(tmp_path) as bed:
        await bed.start_all(*NAMES)
        broken = tmp_path / "fjord" / "source" / "broken.yaml"
        broken.write_text("kind: Service\n  bad: [\n")
        fjord = bed.agent("fjord-a").views
        await bed.until(lambda: assess(fjord.status()))
        (finding,) = assess(fjord.status())
        assert str(finding).startswith(f"source: {broken}:2: invalid YAML")


@in_virtual_time
async def test_an_agent_without_reachable_peers_becomes_ready_and_reports_them(
    tmp_path: Path,
) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("mesa", "10.40.1.4")
        await bed.start("mesa-a")
        await bed.until(lambda: bed.running["mesa-a"].agent)
        agent = bed.agent("mesa-a")
        assert not agent.views.health.ready()[0]
        assert await bed.until(lambda: agent.views.health.ready()[0]) < 31
        assert agent.views.health.ready() == (True, [])
        codes = {finding.code for finding in assess(agent.views.status())}
        assert codes == {"never_connected"}


@in_virtual_time
async def test_source_and_target_directories_are_reported_separately(tmp_path: Path) -> None:
    async with bed_of(tmp_path) as bed:
        await bed.start_all(*NAMES)
        status = bed.agent("fjord-a").views.status()
        for side in ("source", "target"):
            assert [row["name"] for row in status[side]["resources"]] == [side]
