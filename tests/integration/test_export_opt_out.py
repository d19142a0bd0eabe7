"""A Service with ``export: "false"`` shares nothing, and its own clients are routed as before."""

import pytest
import yaml

from replicator.gossip.transport.certificate_authority import issue_operator, save_pair
from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import clusters_in_use, follow, on_api_servers
from tests.integration.modes.history import service_of
from tests.support.slow_cases import slow_except_every

NOT_EXPORTED = {"replicator.dev/export": "false"}
PRIVATE = {"replicator.dev/global": "true"} | NOT_EXPORTED


async def doctor(agents, at="fjord"):
    result = await agents.command("doctor", "--output=wide", at=at)
    return result.status, " ".join(result.out.split())


def published_by(agents, cluster):
    return agents[cluster].agent.replica.own.index.all_services()


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["service-export", "annotated", "all"])
@in_virtual_time
async def test_no_other_cluster_uses_the_pods(tmp_path, capsys, mode):
    async with on_api_servers(tmp_path, capsys) as agents:
        agents.overrides["north"] = {"source": {"export": mode}}
        agents.deploy("fjord", pod=None)
        agents.deploy("west")
        agents.deploy("north", annotations=PRIVATE)
        seen = follow(agents, lambda: clusters_in_use(agents))
        await agents.settle(15)
        assert seen == [set(), {"west"}]
        assert not published_by(agents, "north")
        for cluster in ("fjord", "north"):
            status, text = await doctor(agents, cluster)
            assert (status, "export" in text) == (0, False), text
        agents.deploy("north")
        await agents.clock.sleep(5)
        assert clusters_in_use(agents) == {"west", "north"}
        agents.deploy("north", annotations=PRIVATE | {"replicator.dev/export": "False"})
        await agents.clock.sleep(5)
        assert clusters_in_use(agents) == {"west"}


@in_virtual_time
async def test_local_clients_fail_over_and_back(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy("fjord", annotations=PRIVATE)
        agents.deploy("west")
        await agents.settle()
        assert clusters_in_use(agents) == {"fjord"}
        agents.deploy("fjord", annotations=PRIVATE, pod="unready")
        await agents.clock.sleep(2)
        assert clusters_in_use(agents) == {"west"}
        agents.deploy("fjord", annotations=PRIVATE)
        await agents.clock.sleep(15)
        assert clusters_in_use(agents) == {"fjord"}
        assert not published_by(agents, "fjord")


@in_virtual_time
async def test_an_evacuation_moves_the_clients_of_a_backend(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        annotations = PRIVATE | {"replicator.dev/backend": "pods"}
        agents.deploy("fjord", annotations=annotations, pod=None, selector=None)
        agents.deploy("fjord", "pods", annotations={})
        agents.deploy("west")
        await agents.settle(15)
        assert clusters_in_use(agents) == {"fjord"}
        operator = issue_operator(agents.authority, "oncall", agents.now)
        save_pair(operator, agents.authority, tmp_path / "operator")
        signed = "--operator", str(tmp_path / "operator")
        drain = await agents.command("drain", "fjord", "--evacuate", *signed)
        assert drain.status == 0, drain.err
        await agents.clock.sleep(2)
        assert clusters_in_use(agents) == {"west"}
        assert not published_by(agents, "fjord")


@in_virtual_time
async def test_the_services_single_writer_annotation_still_applies(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        annotations = PRIVATE | {"replicator.dev/single-writer": "north"}
        agents.deploy("fjord", annotations=annotations, pod=None)
        agents.deploy("west")
        agents.deploy("north")
        await agents.settle(15)
        assert clusters_in_use(agents) == {"north"}
        assert not published_by(agents, "fjord")


@in_virtual_time
async def test_the_service_keeps_its_health_service(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy("fjord", annotations=PRIVATE | {"replicator.dev/health-service": "cart-up"})
        await agents.settle()
        health = agents.stores["fjord"].get("Service", "shop", "cart-up")
        assert health["spec"]["selector"] == {"app": "cart"}
        assert not published_by(agents, "fjord")


@in_virtual_time
async def test_a_service_export_loses_and_says_why(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        agents.deploy("fjord", annotations=NOT_EXPORTED, export=True)
        agents.deploy("west", annotations={}, export=True)
        await agents.settle(15)
        assert clusters_in_use(agents, imported=True, at="north") == {"west"}
        status = agents.stores["fjord"].get("ServiceExport", "shop", "cart")["status"]
        [ready] = [condition for condition in status["conditions"] if condition["type"] == "Ready"]
        assert (ready["status"], "replicator.dev/export" in ready["message"]) == ("False", True)
        assert "remove either" in (await doctor(agents))[1]


@in_virtual_time
async def test_the_slices_of_a_deleted_service_stay_unexported(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.overrides["north"] = {"source": {"export": "all"}}
        agents.deploy("north", annotations=NOT_EXPORTED)
        await agents.settle()
        agents.stores["north"].remove("Service", "shop", "cart")
        await agents.clock.sleep(2)
        assert agents.stores["north"].get("EndpointSlice", "shop", "cart-ipv4")
        assert not published_by(agents, "north")


@in_virtual_time
async def test_a_directory_shares_nothing_even_while_the_services_file_is_damaged(tmp_path, capsys):
    async with AgentHarness(tmp_path, ("fjord", "west"), capsys) as agents:
        agents.deploy_everywhere("cart")
        path = tmp_path / "fjord/source/service.yaml"
        path.write_text(yaml.safe_dump(service_of("cart", {"export": "false"})))
        await agents.settle()
        assert (set(agents.written("west")), set(agents.written("fjord"))) == (set(), {"west"})
        discovered = (await agents.command("export", "prometheus", "shop/cart")).document
        targets = (target.partition(":")[0] for item in discovered for target in item["targets"])
        assert {agents.clusters.pods[address].cluster for address in targets} == {"fjord", "west"}
        await agents.stop("fjord")
        path.write_text("kind: [")
        await agents.start("fjord")
        await agents.clock.sleep(40)
        assert not agents.written("west")
        path.unlink()
        await agents.wait_written("west", "fjord", *addresses_in(agents, "fjord"))


def addresses_in(agents, cluster):
    return [address for address, pod in agents.clusters.pods.items() if pod.cluster == cluster]


@pytest.mark.parametrize(
    ("kind", "field", "value"),
    slow_except_every(
        3,
        [
            ("Service", "annotations", "no"),
            ("Service", "annotations", "Off"),
            ("Service", "labels", "false"),
            ("ServiceExport", "annotations", "false"),
            ("EndpointSlice", "annotations", "false"),
        ],
    ),
)
@in_virtual_time
async def test_any_object_of_the_service_can_opt_out(tmp_path, capsys, kind, field, value):
    async with on_api_servers(tmp_path, capsys) as agents:
        agents.deploy("north", export=True)
        await agents.settle()
        assert clusters_in_use(agents, imported=True) == {"north"}
        store = agents.stores["north"]
        before = store.get(kind, "shop", "cart-ipv4" if kind == "EndpointSlice" else "cart")
        entries = before["metadata"].get(field, {}) | {"replicator.dev/export": value}
        store.put(before | {"metadata": before["metadata"] | {field: entries}})
        await agents.clock.sleep(2)
        assert not published_by(agents, "north")
        assert 'set it to "true"' not in (await doctor(agents, "north"))[1]
        store.put(before)
        await agents.clock.sleep(2)
        assert clusters_in_use(agents, imported=True) == {"north"}


@in_virtual_time
async def test_another_invalid_value_does_not_stop_a_global_service(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy("north", annotations=PRIVATE | {"replicator.dev/export": "yes"})
        await agents.settle()
        assert published_by(agents, "north")


@pytest.mark.parametrize("value", ['"false"', "false", "no"])
@in_virtual_time
async def test_a_slice_in_a_directory_can_opt_out(tmp_path, value):
    async with AgentHarness(tmp_path, ("fjord", "west")) as agents:
        annotated = f"metadata:\n  annotations: {{replicator.dev/export: {value}}}\n"
        text = manifest("10.1.0.1").replace("metadata:\n", annotated)
        (tmp_path / "fjord/source/cart-aa1.yaml").write_text(text)
        await agents.settle()
        assert not agents.written("west")
        agents.export("fjord", "10.1.0.1")
        await agents.wait_written("west", "fjord", "10.1.0.1")
