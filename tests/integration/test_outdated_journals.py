"""An agent that starts from an outdated journal sends no peer its old pods."""

import asyncio
import shutil

import pytest

from clusters.kubernetes.cluster import KubernetesCluster
from replicator.gossip.origins.elements import place_of
from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.slow_cases import slow_after_first

OLD, NEW = "10.1.7.7", "10.1.8.8"


def replicated(agents):
    """Return the addresses in mesa's replica of fjord."""
    remote = agents["mesa"].agent.replica.remotes.get("fjord")
    elements = [] if remote is None else remote.elements.live()
    return {place_of(element)[2] for element, _, _ in elements} & {OLD, NEW}


async def replicated_during(agents, seconds):
    seen = set()
    for _ in range(seconds * 20):
        seen |= replicated(agents)
        await asyncio.sleep(0.05)
    return seen


async def restore_old_journal(agents):
    """Leave fjord stopped, with the pod NEW in its cluster and OLD in its journal."""
    state = agents.folder / "fjord/state"
    agents.deploy("fjord", "ledger", annotations={}, export=True, addresses=[OLD])
    agents.deploy_everywhere("cart")
    await agents.settle(20)
    await agents.stop("fjord")
    shutil.copytree(state, agents.folder / "backup")
    agents.deploy("fjord", "ledger", annotations={}, addresses=[NEW])
    await agents.settle(20)
    assert replicated(agents) == {NEW}
    await agents.stop("fjord")
    shutil.rmtree(state)
    (agents.folder / "backup").rename(state)


async def lose_state(agents):
    await agents.stop("mesa")
    shutil.rmtree(agents.folder / "mesa/state")
    await agents.start("mesa")


def delay_lists(monkeypatch, seconds):
    run = KubernetesCluster.run

    async def delayed(*arguments):
        await asyncio.sleep(seconds)
        await run(*arguments)

    monkeypatch.setattr(KubernetesCluster, "run", delayed)


@pytest.mark.parametrize("has_other_change", slow_after_first([False, True]))
@in_virtual_time
async def test_peers_keep_the_current_pod_while_exports_cannot_be_listed(folder, has_other_change):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await restore_old_journal(agents)
        if has_other_change:
            agents.deploy("fjord", "cart", addresses=["10.1.9.9"])
        agents.apis["fjord"].broken_kinds = {"ServiceExport": "fails"}
        await agents.start("fjord")
        assert await replicated_during(agents, 40) == {NEW}
        assert "publishes no changes" in str(agents["fjord"].views.health.problems())
        agents.apis["fjord"].broken_kinds = {}
        agents.deploy("fjord", "ledger", annotations={}, addresses=[OLD])
        await agents.until(lambda: replicated(agents) == {OLD}, 150)


@pytest.mark.slow
@in_virtual_time
async def test_a_peer_without_state_gets_no_journal_before_the_first_read(folder, monkeypatch):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await restore_old_journal(agents)
        await lose_state(agents)
        delay_lists(monkeypatch, 2)
        await agents.start("fjord")
        assert await replicated_during(agents, 10) == {NEW}


@in_virtual_time
async def test_the_journal_is_served_after_three_seconds_of_a_read_that_hangs(folder, monkeypatch):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await restore_old_journal(agents)
        await lose_state(agents)
        delay_lists(monkeypatch, 3600)
        await agents.start("fjord")
        assert 2.9 < await agents.until(lambda: replicated(agents) == {OLD}) < 4


async def test_the_journal_is_served_as_soon_as_the_first_read_fails(agents):
    agents.export("fjord", OLD)
    await agents.settle()
    await agents.stop("fjord", "tundra")
    await lose_state(agents)
    shutil.rmtree(agents.folder / "fjord/source")
    await agents.start("fjord")
    assert await agents.until(lambda: replicated(agents) == {OLD}) < 2
