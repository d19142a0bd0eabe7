"""A weight lowers a cluster's share, so it turns no pod off in a cluster that serves alone."""

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import addresses_in_use, on_api_servers, run_pods


@pytest.mark.slow
@in_virtual_time
async def test_all_pods_of_a_weighted_cluster_serve_while_the_only_other_one_is_dark(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy("fjord", pod=None)
        west = run_pods(agents, "west", 8)
        north = run_pods(agents, "north", 8)
        await agents.settle(15)
        await agents.decide("fjord", "weight", "west", 25)
        await agents.clock.sleep(2)
        assert len(addresses_in_use(agents).intersection(west)) == 2
        agents.dropped.update(north)
        await agents.clock.sleep(10)
        assert addresses_in_use(agents) == set(west)
        agents.dropped.clear()
        await agents.clock.sleep(60)
        assert len(addresses_in_use(agents)) == 2 + 8


@in_virtual_time
async def test_all_pods_of_the_only_fallback_serve_without_an_agent(tmp_path):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:
        agents.settings = {"target": {"mode": "mcs"}}
        agents.deploy("fjord")
        west = run_pods(agents, "west", 8)
        await agents.settle(15)
        await agents.decide("fjord", "weight", "west", 25)
        await agents.clock.sleep(2)
        await agents.kill("fjord")
        agents.deploy("fjord", pod=None)
        assert addresses_in_use(agents) == set(west)
