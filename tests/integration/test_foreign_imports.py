"""Another controller's ServiceImports cause a warning, but no write, page or end of a canary."""

import pytest

from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.world.kubernetes import KubeProxy

EXPORTED = [f"mcs{number}" for number in range(6)]
THEIR_CONDITIONS = [{"type": "Valid", "status": "True", "reason": "Theirs", "message": "theirs"}]
TARGETS = {"mcs": {"mode": "mcs"}, "canary": {"mode": "shadow", "canary": ["shop"]}}


def their_objects(store):
    return store.list("ServiceImport") + store.list("ServiceExport")


async def migrate(agents, target):
    """Start beside a controller that has imported the exported services in fjord."""
    agents.overrides["fjord"] = {"target": TARGETS[target]}
    store = agents.stores["fjord"]
    for cluster in agents.names:
        agents.deploy(cluster, "cart")
        for name in EXPORTED:
            agents.deploy(cluster, name, annotations={}, export=True)
    for name in EXPORTED:
        metadata = {"namespace": "shop", "name": name}
        spec = {"type": "Headless", "ports": [{"name": "http", "port": 80}]}
        store.put({"kind": "ServiceImport", "metadata": metadata, "spec": spec})
        status = {"conditions": THEIR_CONDITIONS}
        store.put({"kind": "ServiceExport", "metadata": metadata, "status": status})
    before = their_objects(store)
    await agents.settle(120)
    return before


def paging_series(agents):
    lines = agents["fjord"].views.metrics().decode().splitlines()
    names = "replicator_materialize_errors_total", "replicator_service_state"
    return [line for line in lines if line.startswith(names) and not line.endswith(" 0.0")]


@pytest.mark.slow
@pytest.mark.parametrize("target", TARGETS)
@in_virtual_time
async def test_global_services_keep_failing_over_beside_foreign_imports(folder, capsys, target):
    async with ApiServerHarness(folder, ("fjord", "mesa"), capsys) as agents:
        before = await migrate(agents, target)
        store = agents.stores["fjord"]
        agents.deploy("fjord", "cart", pod="unready")
        await agents.clock.sleep(2)
        [(address, _)] = KubeProxy(store).backends("cart", "IPv4", "http")
        assert address == agents.addresses("mesa", "cart")[0]
        agents.deploy("fjord", "cart")
        await agents.clock.sleep(15)
        assert their_objects(store) == before
        assert paging_series(agents) == []
        doctor = await agents.command("doctor", "--output=wide", at="fjord")
        text = " ".join(doctor.out.split())
        assert (doctor.status, "Another controller manages" in text) == (0, True), text
        assert "delete" not in text


@pytest.mark.slow
@in_virtual_time
async def test_pods_that_only_the_other_tool_can_reach_cause_no_page(folder):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await migrate(agents, "mcs")
        agents.deploy("fjord", EXPORTED[0], annotations={}, pod=None)
        agents.dropped.add(agents.addresses("mesa", EXPORTED[0])[0])
        await agents.clock.sleep(120)
        assert paging_series(agents) == []


@pytest.mark.slow
@in_virtual_time
async def test_a_deleted_foreign_import_is_replaced_at_once(folder):
    async with ApiServerHarness(folder, ("fjord", "mesa")) as agents:
        await migrate(agents, "mcs")
        store = agents.stores["fjord"]
        store.remove("ServiceImport", "shop", EXPORTED[0])
        await agents.clock.sleep(1)
        ours = store.get("ServiceImport", "shop", EXPORTED[0])
        assert {cluster["cluster"] for cluster in ours["status"]["clusters"]} == {*agents.names}
        export = store.get("ServiceExport", "shop", EXPORTED[0])
        assert export["status"]["conditions"] != THEIR_CONDITIONS
        assert len(agents["fjord"].local.imports.planner.warnings) == len(EXPORTED) - 1


@in_virtual_time
async def test_an_own_import_that_lost_its_annotations_is_an_error_until_they_return(
    folder, capsys
):
    async with ApiServerHarness(folder, ("fjord", "mesa"), capsys) as agents:
        agents.deploy("mesa", "ledger", annotations={}, export=True)
        await agents.settle()
        store = agents.stores["fjord"]
        ours = store.get("ServiceImport", "shop", "ledger")
        store.put(ours | {"metadata": ours["metadata"] | {"annotations": {}}})
        await agents.clock.sleep(30)
        doctor = await agents.command("doctor", "--output=wide", at="fjord")
        assert doctor.status == 1
        assert "restore its annotation replicator.dev/exported" in " ".join(doctor.out.split())
        restored = {"annotations": {"replicator.dev/exported": ""}}
        store.put(ours | {"metadata": ours["metadata"] | restored})
        await agents.clock.sleep(30)
        assert (await agents.command("doctor", at="fjord")).status == 0
