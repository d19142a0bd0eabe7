"""The age of a cluster whose state an agent first receives from a relay."""

import pytest

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.slow_cases import slow_after_first

RENEWAL = 11
"""A relay's newest copy is at most this many seconds older than its last contact."""


async def tundra_at_fjord(agents):
    rows = await agents.query("fjord", "items", "clusters")
    return next(row for row in rows if row["cluster"] == "tundra")


@pytest.mark.parametrize(
    ("silence", "state"), slow_after_first([(5, "fresh"), (26, "lagging"), (90, "lagging")])
)
@in_virtual_time
async def test_a_new_agent_counts_the_silence_from_before_its_start(tmp_path, silence, state):
    async with AgentHarness(tmp_path) as agents:
        agents.export("tundra", "10.3.0.1")
        await agents.start_all("mesa", "tundra")
        await agents.kill("tundra")
        await agents.clock.sleep(silence)
        await agents.start("fjord")
        await agents.clock.sleep(3)
        row = await tundra_at_fjord(agents)
        assert row["state"] == state
        assert silence + 3 <= row["staleness_seconds"] <= silence + 3 + RENEWAL


@in_virtual_time
async def test_an_old_copy_that_arrives_after_a_partition_is_not_fresh(tmp_path):
    async with AgentHarness(tmp_path) as agents:
        await agents.start_all()
        agents.network.cut("fjord", "mesa")
        agents.network.cut("fjord", "tundra")
        agents.export("tundra", "10.3.0.1")
        await agents.wait_written("mesa", "tundra", "10.3.0.1")
        await agents.kill("tundra")
        await agents.clock.sleep(40)
        agents.network.heal("fjord", "mesa")
        await agents.wait_written("fjord", "tundra", "10.3.0.1")
        row = await tundra_at_fjord(agents)
        assert (row["state"], row["via"]) == ("lagging", None)
        assert row["staleness_seconds"] >= 40


@pytest.mark.slow
@pytest.mark.parametrize(("behind", "at_first"), [(0, "fresh"), (-100, "fresh"), (100, "lagging")])
@in_virtual_time
async def test_a_live_cluster_behind_a_relay_becomes_fresh_with_any_clock(
    tmp_path, behind, at_first
):
    async with AgentHarness(tmp_path) as agents:
        agents.clocks["tundra"].began_ns -= behind * 10**9
        agents.network.cut("fjord", "tundra")
        await agents.start_all("mesa", "tundra")
        await agents.start("fjord")
        states = []
        for _ in range(20):
            await agents.clock.sleep(3)
            states.append((await tundra_at_fjord(agents))["state"])
        assert set(states[:12]) == {at_first, "fresh"}
        assert set(states[12:]) == {"fresh"}
