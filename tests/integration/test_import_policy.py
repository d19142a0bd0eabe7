"""An import follows the policy that the local Service or ServiceExport declares."""

import shutil

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import clusters_in_use, follow, on_api_servers
from tests.support.slow_cases import slow_after_first, slow_except_every

FAILOVER = "replicator.dev/failover"
AFFINITY = "replicator.dev/affinity"
GLOBAL = {"replicator.dev/global": "true"}
ONLY_WEST = {FAILOVER: "west"}


def export_remotely(agents, **fields):
    for cluster in ("west", "north"):
        agents.deploy(cluster, annotations={}, export=True, **fields)


def put(agents, kind, annotations, **fields):
    metadata = {"namespace": "shop", "name": "cart", "annotations": annotations}
    agents.stores["fjord"].put({"kind": kind, "metadata": metadata} | fields)


def annotate_import(agents, annotations):
    manifest = agents.stores["fjord"].get("ServiceImport", "shop", "cart")
    merged = manifest["metadata"]["annotations"] | annotations
    metadata = manifest["metadata"] | {"annotations": merged}
    agents.stores["fjord"].put(manifest | {"metadata": metadata})


def imported(agents):
    return clusters_in_use(agents, imported=True)


async def doctor(agents):
    result = await agents.command("doctor", "--output=wide")
    return result.status, " ".join(result.out.split())


def on_exported_service(agents, policy):
    agents.deploy("fjord", pod=None, annotations=policy, export=True)


def on_global_service(agents, policy):
    agents.deploy("fjord", pod=None, annotations=GLOBAL | policy, export=True)


def on_service_export(agents, policy):
    agents.deploy("fjord", pod=None, annotations={})
    put(agents, "ServiceExport", policy)


def on_service_of_clients(agents, policy):
    agents.deploy("fjord", pod=None, annotations=policy, selector=None)


def on_alias(agents, policy):
    spec = {"type": "ExternalName", "externalName": "cart.shop.svc.clusterset.local"}
    put(agents, "Service", policy, spec=spec)


def outside_source_namespaces(agents, policy):
    agents.overrides["fjord"] = {"source": {"namespaces": {"exclude": ["shop"]}}}
    on_service_of_clients(agents, policy)


@pytest.mark.parametrize(
    "declare",
    slow_except_every(
        3,
        [
            on_exported_service,
            on_global_service,
            on_service_export,
            on_service_of_clients,
            on_alias,
            outside_source_namespaces,
        ],
    ),
)
@in_virtual_time
async def test_the_list_holds_from_the_first_slice_until_it_is_removed(tmp_path, capsys, declare):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        declare(agents, ONLY_WEST)
        seen = follow(agents, lambda: imported(agents))
        await agents.settle(15)
        assert seen == [set(), {"west"}]
        assert "replicator.dev/" not in (await doctor(agents))[1]
        declare(agents, {})
        await agents.clock.sleep(2)
        assert imported(agents) == {"west", "north"}


@in_virtual_time
async def test_only_annotations_that_are_set_carry_over(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        policy = GLOBAL | {"replicator.dev/min-ready": "2", FAILOVER: "north,*"}
        agents.deploy("fjord", annotations=policy, export=True)
        await agents.settle(15)
        assert imported(agents) == {"fjord", "west", "north"}
        assert "no effect" not in (await doctor(agents))[1]
        agents.deploy("fjord", annotations=policy | {AFFINITY: "local"})
        await agents.clock.sleep(15)
        assert imported(agents) == {"fjord", "north"}


@pytest.mark.parametrize("key", [FAILOVER, "replicator.dev/failvoer"])
@in_virtual_time
async def test_the_import_wins_over_the_export_and_that_over_the_service(tmp_path, key):
    async with on_api_servers(tmp_path) as agents:
        export_remotely(agents)
        on_exported_service(agents, ONLY_WEST)
        put(agents, "ServiceExport", {key: "north"})
        await agents.settle()
        assert imported(agents) == {"north"}
        annotate_import(agents, {key: "all"})
        await agents.clock.sleep(2)
        assert imported(agents) == {"west", "north"}


@pytest.mark.slow
@in_virtual_time
async def test_an_invalid_list_warns_and_keeps_the_last_valid_one_across_a_restart(
    tmp_path, capsys
):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        on_service_of_clients(agents, ONLY_WEST)
        await agents.settle()
        seen = follow(agents, lambda: imported(agents))
        on_service_of_clients(agents, {FAILOVER: "west north"})
        await agents.clock.sleep(2)
        await agents.stop("fjord")
        await agents.settle(15)
        assert seen == [{"west"}]
        assert "invalid value 'west north'" in (await doctor(agents))[1]


@in_virtual_time
async def test_a_service_of_clients_can_declare_a_single_writer(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        export_remotely(agents)
        on_service_of_clients(agents, {"replicator.dev/single-writer": "north"})
        await agents.settle(15)
        assert imported(agents) == {"north"}


@pytest.mark.slow
@pytest.mark.parametrize("declare", [on_service_of_clients, on_service_export])
@in_virtual_time
async def test_an_import_is_not_probed_if_its_service_opts_out(tmp_path, declare):
    async with on_api_servers(tmp_path) as agents:
        export_remotely(agents)
        declare(agents, {})
        await agents.settle(15)
        agents.dropped.add(agents.addresses("west", "cart")[0])
        await agents.clock.sleep(20)
        assert imported(agents) == {"north"}
        declare(agents, {"replicator.dev/probe": "false"})
        await agents.clock.sleep(60)
        assert imported(agents) == {"west", "north"}


@in_virtual_time
async def test_a_headless_import_does_not_object_to_a_global_services_affinity(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents, clusterIP="None")
        annotations = GLOBAL | {AFFINITY: "local"}
        agents.deploy("fjord", annotations=annotations, export=True, clusterIP="None")
        await agents.settle(15)
        assert AFFINITY not in (await doctor(agents))[1]


@in_virtual_time
async def test_a_list_in_exported_annotations_holds_locally_and_warns(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        on_exported_service(agents, {})
        put(agents, "ServiceExport", {}, spec={"exportedAnnotations": ONLY_WEST})
        await agents.settle(15)
        assert imported(agents) == {"west"}
        assert f"cannot set {FAILOVER} in other clusters" in (await doctor(agents))[1]


@in_virtual_time
async def test_a_backend_on_a_service_that_is_not_global_warns(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        on_service_of_clients(agents, {"replicator.dev/backend": "pods"})
        await agents.settle()
        assert "backend has no effect on a Service that is not global" in (await doctor(agents))[1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "annotations"),
    [
        ("ClusterSetIP", {}),
        ("Headless", ONLY_WEST),
        ("Headless", {"meta.helm.sh/release-name": "a"}),
    ],
)
@in_virtual_time
async def test_an_import_from_a_manifest_fails_doctor_until_its_advice_is_followed(
    tmp_path, capsys, kind, annotations
):
    async with on_api_servers(tmp_path, capsys) as agents:
        put(agents, "ServiceImport", annotations, spec={"type": kind, "ports": [{"port": 80}]})
        export_remotely(agents)
        await agents.settle(15)
        status, text = await doctor(agents)
        assert (status, "Service without a selector" in text) == (1, True), text
        assert "Leave it in place" not in text
        on_service_of_clients(agents, ONLY_WEST)
        agents.stores["fjord"].remove("ServiceImport", "shop", "cart")
        await agents.clock.sleep(15)
        assert ((await doctor(agents))[0], imported(agents)) == (0, {"west"})


@pytest.mark.parametrize(
    ("ips", "status"),
    [(["10.96.9.9"], {}), ([], {"clusters": [{"cluster": "west"}]})],
    ids=["with an IP", "with a status"],
)
@in_virtual_time
async def test_an_import_that_another_controller_serves_is_no_fault(tmp_path, capsys, ips, status):
    async with on_api_servers(tmp_path, capsys) as agents:
        spec = {"type": "ClusterSetIP", "ports": [{"port": 80}], "ips": ips}
        put(agents, "ServiceImport", {}, spec=spec, status=status)
        export_remotely(agents)
        await agents.settle(15)
        exit_status, text = await doctor(agents)
        assert (exit_status, "Another controller manages" in text) == (0, True), text


@pytest.mark.parametrize(("on_service", "warns"), [({}, True), (ONLY_WEST, False)])
@in_virtual_time
async def test_a_list_on_only_the_export_of_a_global_service_warns(
    tmp_path, capsys, on_service, warns
):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        on_global_service(agents, on_service)
        put(agents, "ServiceExport", ONLY_WEST)
        await agents.settle(15)
        _, text = await doctor(agents)
        assert ("does not restrict the clients of the global Service" in text) == warns


def delete(agents):
    for kind in ("ServiceExport", "Service"):
        agents.stores["fjord"].remove(kind, "shop", "cart")


async def has_lost_list(agents):
    findings = str(await agents.document("doctor"))
    return "annotation_lost" in findings and "still restricts" in findings


@pytest.mark.parametrize("recreated", slow_after_first([False, True]), ids=["deleted", "recreated"])
@pytest.mark.parametrize(
    "declare",
    slow_except_every(
        2, [on_service_of_clients, on_global_service, on_service_export, outside_source_namespaces]
    ),
)
@in_virtual_time
async def test_the_list_outlives_its_object_and_the_leader_until_a_manifest_lifts_it(
    tmp_path, capsys, declare, recreated
):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        declare(agents, ONLY_WEST)
        await agents.settle(15)
        seen = follow(agents, lambda: imported(agents))
        delete(agents)
        await agents.clock.sleep(2)
        if recreated:
            declare(agents, {})
            await agents.clock.sleep(2)
        assert await has_lost_list(agents)
        await agents.kill("fjord")
        shutil.rmtree(tmp_path / "fjord/state")
        await agents.settle(15)
        assert await has_lost_list(agents)
        assert seen == [{"west"}]
        declare(agents, {FAILOVER: "all"})
        await agents.clock.sleep(2)
        assert imported(agents) == {"west", "north"}
        delete(agents)
        await agents.clock.sleep(2)
        assert imported(agents) == {"west", "north"}
        assert not await has_lost_list(agents)


@in_virtual_time
async def test_a_list_that_was_deleted_while_no_agent_ran_holds_until_the_import_lifts_it(
    tmp_path, capsys
):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        on_service_of_clients(agents, ONLY_WEST)
        await agents.settle(15)
        await agents.stop("fjord")
        delete(agents)
        await agents.settle(15)
        assert imported(agents) == {"west"}
        annotate_import(agents, {FAILOVER: "all"})
        await agents.clock.sleep(2)
        assert imported(agents) == {"west", "north"}
        assert not await has_lost_list(agents)


@pytest.mark.slow
@in_virtual_time
async def test_a_service_that_is_recreated_with_its_list_can_still_remove_it(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        export_remotely(agents)
        on_service_of_clients(agents, ONLY_WEST)
        await agents.settle(15)
        seen = follow(agents, lambda: imported(agents))
        delete(agents)
        await agents.clock.sleep(2)
        on_service_of_clients(agents, ONLY_WEST)
        await agents.clock.sleep(2)
        assert (seen, await has_lost_list(agents)) == ([{"west"}], False)
        await agents.stop("fjord")
        on_service_of_clients(agents, {})
        await agents.settle(15)
        assert imported(agents) == {"west", "north"}
