"""What the default settings do with a cluster whose agents have gone silent."""

import pytest

from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import (
    addresses_in_use,
    clusters_in_use,
    on_api_servers,
    ready_in_files,
)
from tests.support.slow_cases import slow_after_first

NAMES = "fjord", "west", "north"
STALE = 65


def deploy_cart(agents, *clusters, **options):
    agents.deploy("fjord", pod=None, **options)
    for cluster in clusters:
        agents.deploy(cluster, **options)


@pytest.mark.slow
@in_virtual_time
async def test_clients_leave_a_stale_cluster_that_is_not_probed_and_return_with_its_agent(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        deploy_cart(agents, "west", "north", target=3306)
        await agents.settle()
        await agents.stop("west")
        await agents.clock.sleep(50)
        assert clusters_in_use(agents) == {"west", "north"}
        await agents.clock.sleep(15)
        assert clusters_in_use(agents) == {"north"}
        await agents.stop("fjord")
        await agents.start("fjord")
        await agents.clock.sleep(20)
        assert clusters_in_use(agents) == {"north"}
        await agents.settle(40)
        assert clusters_in_use(agents) == {"west", "north"}


@in_virtual_time
async def test_an_explicit_keep_stays(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.settings["stale"] = {"policy": "keep"}
        deploy_cart(agents, "west", "north")
        await agents.settle()
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        assert clusters_in_use(agents) == {"west", "north"}


@pytest.mark.parametrize("backup", slow_after_first(["none", "drained", "never answered"]))
@in_virtual_time
async def test_a_stale_cluster_stays_in_use_without_a_working_backup(tmp_path, capsys, backup):
    async with on_api_servers(tmp_path, capsys) as agents:
        deploy_cart(agents, "west", *([] if backup == "none" else ["north"]))
        if backup == "never answered":
            agents.dropped.add(agents.addresses("north", "cart")[0])
        await agents.settle(15)
        if backup == "drained":
            await agents.decide("fjord", "drain", "north", "drained")
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        assert clusters_in_use(agents) == {"west"}


@pytest.mark.slow
@pytest.mark.parametrize(("pods", "expected"), [(1, {"west", "north"}), (12, {"north"})])
@in_virtual_time
async def test_a_stale_cluster_that_has_lost_a_pod_is_left_only_if_the_rest_has_room(
    tmp_path, pods, expected
):
    async with AgentHarness(tmp_path, NAMES, probes=True) as agents:
        agents.deploy("west", nodes=["a1"] * 12)
        agents.deploy("north", nodes=["a1"] * pods)
        await agents.settle()
        await agents.stop("west")
        await agents.clock.sleep(5)
        agents.faults.drop_pods(address="10.2.0.1")
        await agents.clock.sleep(STALE)
        assert ready_in_files(agents) == expected


@pytest.mark.slow
@in_virtual_time
async def test_a_stale_cluster_is_not_exchanged_for_one_that_loses_packets(tmp_path):
    async with AgentHarness(tmp_path, NAMES, probes=True) as agents:
        for cluster in NAMES[1:]:
            agents.deploy(cluster)
            agents.deploy(cluster, "web")
        await agents.settle()
        agents.faults.drop_uplink("north", 0.5)
        await agents.stop("west")
        await agents.clock.sleep(STALE + 10)
        assert ready_in_files(agents) == {"west"}


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["links", "agents"])
@in_virtual_time
async def test_no_capacity_is_lost_if_all_peers_go_silent_and_their_pods_answer(tmp_path, fault):
    async with AgentHarness(tmp_path, NAMES, probes=True) as agents:
        for cluster, pods in zip(NAMES, (8, 4, 4), strict=True):
            agents.deploy(cluster, nodes=["a1"] * pods)
        await agents.settle()
        before = agents.file_versions("fjord")
        if fault == "links":
            agents.cut_links("fjord")
        else:
            await agents.stop("west")
            await agents.clock.sleep(5)
            await agents.stop("north")
        await agents.clock.sleep(2 * STALE)
        assert ready_in_files(agents) == {"west", "north"}
        assert agents.file_versions("fjord") == before


@pytest.mark.parametrize("policy", slow_after_first([{}, {"policy": "keep"}]))
@pytest.mark.parametrize("wait", [5, STALE], ids=["before it is stale", "afterwards"])
@in_virtual_time
async def test_a_sole_providers_address_is_dropped_once_another_pod_has_it(tmp_path, policy, wait):
    async with on_api_servers(tmp_path) as agents:
        agents.settings["stale"] = policy
        deploy_cart(agents, "west")
        await agents.settle()
        [address] = addresses_in_use(agents)
        await agents.stop("west")
        await agents.clock.sleep(wait)
        agents.deploy("north", "payroll", addresses=[address])
        await agents.clock.sleep(STALE + 2 - wait)
        assert addresses_in_use(agents) == set()
        agents.deploy("north", "payroll", pod=None, addresses=[address])
        await agents.clock.sleep(5)
        assert addresses_in_use(agents) == set()
        await agents.settle(30)
        assert addresses_in_use(agents) == {address}


def publish(agents, cluster, service, port=8080):
    text = manifest("10.9.0.1", name=service, service=service).replace("8080", str(port))
    (agents.folder / cluster / "source" / f"{service}.yaml").write_text(text)


@pytest.mark.parametrize(
    ("when", "port"),
    slow_after_first([("after", 8080), ("after", 30001), ("before", 8080)]),
    ids=["a second name is added", "another node port", "one database under two names"],
)
@in_virtual_time
async def test_an_address_without_a_pod_stays_although_another_cluster_lists_it(
    tmp_path, when, port
):
    async with AgentHarness(tmp_path, NAMES) as agents:
        publish(agents, "west", "cart")
        if when == "before":
            publish(agents, "north", "payroll", port)
        await agents.settle()
        await agents.stop("west")
        await agents.clock.sleep(10)
        publish(agents, "north", "payroll", port)
        await agents.clock.sleep(STALE)
        assert ready_in_files(agents) == {"west"}
        assert ready_in_files(agents, "payroll") == {"north"}
