"""A custom resource that the API server cannot serve delays no other, and withdraws nothing."""

import shutil
from functools import partial

import pytest

from clusters.model import ServiceKey
from clusters.names import derived_name
from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.world.kubernetes import KubeProxy
from tests.support.slow_cases import slow_after_first

KINDS = pytest.mark.parametrize(
    "kinds", slow_after_first(["ServiceExport ServiceImport", "ServiceExport", "ServiceImport"])
)
FAULTS = pytest.mark.parametrize("fault", ["fails", "hangs"])


def break_webhook(agents, kinds, fault="fails"):
    agents.apis["fjord"].broken_kinds = dict.fromkeys(kinds.split(), fault)
    agents.apis["fjord"].end_watches()


def backends(agents, cluster):
    return {
        address for address, _ in KubeProxy(agents.stores[cluster]).backends("cart", "IPv4", "http")
    }


def pod(agents, cluster):
    return agents.addresses(cluster, "cart")[0]


def imported_objects(agents):
    """Return the version of each object of ledger's imports, in both clusters."""
    return {
        (cluster, kind, manifest["metadata"]["name"]): manifest["metadata"]["resourceVersion"]
        for cluster, store in agents.stores.items()
        for kind in ("ServiceImport", "Service", "EndpointSlice")
        for manifest in store.list(kind)
        if "ledger" in str(manifest["metadata"])
    }


async def deploy(agents, *, with_export=True):
    for cluster in agents.names:
        agents.deploy(cluster, "cart")
    if with_export:
        agents.deploy("fjord", "ledger", annotations={}, export=True)
    await agents.settle(20)


async def fails_over_here(agents):
    agents.deploy("fjord", "cart", pod="unready")
    await agents.clock.sleep(1)
    has_failed_over = backends(agents, "fjord") == {pod(agents, "mesa")}
    agents.deploy("fjord", "cart")
    await agents.clock.sleep(12)
    return has_failed_over


async def tells_peers(agents):
    agents.deploy("mesa", "cart", pod=None)
    agents.deploy("fjord", "cart", addresses=["10.1.9.9"])
    await agents.clock.sleep(1)
    is_told = backends(agents, "mesa") == {"10.1.9.9"}
    for cluster in agents.names:
        agents.deploy(cluster, "cart")
    await agents.clock.sleep(12)
    return is_told


@KINDS
@FAULTS
@in_virtual_time
async def test_a_running_agent_keeps_following_a_global_service(folder, kinds, fault):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await deploy(agents)
        break_webhook(agents, kinds, fault)
        for _ in range(8):
            assert await fails_over_here(agents)
            assert await tells_peers(agents)


@in_virtual_time
async def test_a_429_from_priority_and_fairness_still_slows_every_watch(folder):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await deploy(agents)
        api = agents.apis["fjord"]
        break_webhook(agents, "ServiceExport", "is throttled")
        await agents.clock.sleep(5)
        api.end_watches()
        await agents.clock.sleep(1)
        assert not await fails_over_here(agents)


@KINDS
@FAULTS
@pytest.mark.parametrize("journal", ["kept", "lost"])
@in_virtual_time
async def test_a_new_agent_fails_over_and_changes_no_import(folder, kinds, fault, journal):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await deploy(agents)
        before = imported_objects(agents)
        assert {cluster for cluster, kind, _ in before if kind == "EndpointSlice"} == {
            *agents.names
        }
        await agents.stop("fjord")
        if journal == "lost":
            shutil.rmtree(folder / "fjord" / "state")
        break_webhook(agents, kinds, fault)
        await agents.settle(15)
        assert await fails_over_here(agents)
        must_wait = journal == "lost" and "ServiceExport" in kinds
        assert await tells_peers(agents) is not must_wait
        assert imported_objects(agents) == before
        assert not agents["fjord"].local.imports.router.loaded, "xDS clients keep their endpoints"
        assert "source_not_listed" in agents["fjord"].views.health.ready()[1]

        agents.deploy("fjord", "ledger", annotations={}, addresses=["10.1.8.8"])
        agents.apis["fjord"].broken_kinds = {}
        await agents.clock.sleep(150)
        assert await tells_peers(agents)
        for store in agents.stores.values():
            imported = [one for one in store.list("EndpointSlice") if "derived" in str(one)]
            assert "10.1.8.8" in str(imported)
        assert agents["fjord"].views.health.ready()[0]


@pytest.mark.slow
@in_virtual_time
async def test_a_new_agent_without_a_journal_tells_peers_if_nothing_was_exported(folder):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await deploy(agents, with_export=False)
        await agents.stop("fjord")
        shutil.rmtree(folder / "fjord" / "state")
        break_webhook(agents, "ServiceExport")
        await agents.settle(15)
        assert await tells_peers(agents)


@pytest.mark.parametrize(
    "kinds", slow_after_first(["ServiceExport", "ServiceExport ServiceImport"])
)
@in_virtual_time
async def test_a_new_agent_withdraws_no_export_whose_import_is_another_controllers(folder, kinds):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        metadata = {"namespace": "shop", "name": "ledger"}
        spec = {"type": "Headless", "ports": [{"name": "http", "port": 80}]}
        agents.stores["fjord"].put({"kind": "ServiceImport", "metadata": metadata, "spec": spec})
        await deploy(agents)
        before = imported_objects(agents)
        assert any(place[:2] == ("mesa", "EndpointSlice") for place in before)
        await restart_with_broken_webhook(agents, kinds, 30)
        assert imported_objects(agents) == before


async def import_ledger(agents):
    for cluster in ("mesa", "tundra"):
        agents.deploy(cluster, "ledger", annotations={}, export=True)
    await agents.settle(30)


async def restart_with_broken_webhook(agents, kinds, seconds):
    await agents.stop("fjord")
    shutil.rmtree(agents.folder / "fjord" / "state")
    break_webhook(agents, kinds)
    await agents.settle(seconds)


def ledger_backends(agents):
    name = derived_name(ServiceKey("shop", "ledger"))
    proxy = KubeProxy(agents.stores["fjord"])
    return {address for address, _ in proxy.backends(name, "IPv4", "http")}


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [8, 700])
@pytest.mark.parametrize("has_global_service", [False, True])
@in_virtual_time
async def test_dead_pods_of_an_import_stay_off_when_the_resource_is_served_again(
    folder, seconds, has_global_service
):
    async with ApiServerHarness(folder) as agents:
        if has_global_service:
            agents.deploy_everywhere("cart")
        await import_ledger(agents)
        dead = agents.addresses("mesa", "ledger")[0]
        working = agents.addresses("tundra", "ledger")[0]
        agents.dropped.add(dead)
        await agents.clock.sleep(60)
        await restart_with_broken_webhook(agents, "ServiceImport", seconds)
        agents.apis["fjord"].broken_kinds = {}
        for _ in range(600):
            await agents.clock.sleep(0.2)
            assert ledger_backends(agents) == {working}
        agents.dropped.clear()
        await agents.until(lambda: ledger_backends(agents) == {dead, working}, 400)


@pytest.mark.slow
@in_virtual_time
async def test_a_new_agent_still_leaves_a_dark_cluster_and_returns_to_it(folder):
    async with ApiServerHarness(folder) as agents:
        for cluster in ("mesa", "tundra"):
            agents.deploy(cluster, "cart")
        agents.deploy("fjord", "cart", pod=None)
        await import_ledger(agents)
        await restart_with_broken_webhook(agents, "ServiceImport", 30)
        agents.dropped.add(pod(agents, "mesa"))
        await agents.until(lambda: backends(agents, "fjord") == {pod(agents, "tundra")}, 10)
        agents.dropped.clear()
        await agents.until(lambda: pod(agents, "mesa") in backends(agents, "fjord"), 120)


@KINDS
@in_virtual_time
async def test_a_drain_is_not_confirmed_while_imports_are_frozen(folder, kinds):
    async with ApiServerHarness(folder) as agents:
        await import_ledger(agents)
        await restart_with_broken_webhook(agents, kinds, 30)
        await agents.decide("mesa", "drain", "mesa", "drained")
        await agents.clock.sleep(20)
        drained = agents.addresses("mesa", "ledger")[0]
        progress = partial(agents["fjord"].views.drains.progress, "mesa", "", 0)
        assert drained in ledger_backends(agents)
        assert not progress()["received"], progress()
        assert "cannot list" in progress()["error"]
        agents.apis["fjord"].broken_kinds = {}
        await agents.clock.sleep(120)
        assert drained not in ledger_backends(agents)
        assert (progress()["received"], progress()["pending"]) == (True, 0)


@KINDS
@in_virtual_time
async def test_explain_says_that_an_import_is_frozen_and_not_that_it_is_missing(
    folder, capsys, kinds
):
    async with ApiServerHarness(folder, capsys=capsys) as agents:
        await import_ledger(agents)
        await restart_with_broken_webhook(agents, kinds, 30)
        explanation = await agents.document("explain", "shop/ledger")
        assert explanation["cause"] is None
        assert "its imports keep their last endpoints" in explanation["warnings"][0]
