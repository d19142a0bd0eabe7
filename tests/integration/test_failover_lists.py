"""A failover list may be a rule for data residency, so it holds wherever the agent can know it."""

import shutil
import sqlite3
from contextlib import closing

import pytest
import yaml

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import clusters_in_use, follow, on_api_servers, ready_in_files
from tests.integration.modes.history import service_of
from tests.support.slow_cases import slow_after_first, slow_except_every

NAMES = "fjord", "west", "north"
FAILOVER = "replicator.dev/failover"


def write_service(agents, policy):
    path = agents.folder / "fjord/source/service.yaml"
    service = service_of("cart", policy)
    service["spec"] = {"ports": [{"name": "main", "port": 8080}], "selector": {"app": "cart"}}
    path.write_text(yaml.safe_dump(service))
    return path


async def discovered(agents):
    items = (await agents.command("export", "prometheus", "shop/cart")).document
    ready = (item for item in items if item["labels"]["__meta_replicator_ready"] == "true")
    targets = (target.partition(":")[0] for item in ready for target in item["targets"])
    return {agents.clusters.pods[address].cluster for address in targets}


@pytest.mark.slow
@pytest.mark.parametrize("marks", [{"global": "true"}, {}], ids=["global", "not global"])
@in_virtual_time
async def test_the_files_of_mode_directory_follow_the_list(tmp_path, capsys, marks):
    async with AgentHarness(tmp_path, NAMES, capsys) as agents:
        agents.deploy("west")
        agents.deploy("north")
        await agents.settle()
        write_service(agents, marks | {"failover": "west"})
        await agents.clock.sleep(6)
        assert ready_in_files(agents) == await discovered(agents) == {"west"}
        assert not agents.written("fjord").get("north")
        write_service(agents, {})
        await agents.clock.sleep(6)
        assert ready_in_files(agents) == {"west", "north"}


@in_virtual_time
async def test_the_files_of_mode_directory_follow_the_order_beside_local_servers(tmp_path):
    async with AgentHarness(tmp_path, NAMES) as agents:
        agents.deploy_everywhere("cart")
        write_service(agents, {"global": "true", "failover": "north,west"})
        await agents.settle()
        # The files list no local server, so their readers would otherwise have nothing.
        assert ready_in_files(agents) == {"north"}
        (tmp_path / "fjord/source/cart.yaml").unlink()
        await agents.clock.sleep(6)
        assert ready_in_files(agents) == {"north"}


@pytest.mark.parametrize("damage", slow_after_first(["appended", "overwritten"]))
@pytest.mark.parametrize("state", ["kept", "lost"])
@pytest.mark.parametrize("mode", slow_after_first(["directory", "mcs"]))
@in_virtual_time
async def test_no_cluster_is_added_while_a_damaged_file_hides_the_list(
    tmp_path, capsys, mode, state, damage
):
    async with AgentHarness(tmp_path, NAMES, capsys) as agents:
        agents.overrides["fjord"] = {"target": {"mode": mode}}
        agents.deploy("west")
        agents.deploy("north")
        path = write_service(agents, {"global": "true", "failover": "west"})
        await agents.settle()
        await agents.stop("fjord")
        path.write_text((path.read_text() if damage == "appended" else "") + "\n  - [broken")
        if state == "lost":
            shutil.rmtree(tmp_path / "fjord/state")
        await agents.start("fjord")
        await agents.clock.sleep(40)
        assert ready_in_files(agents) == await discovered(agents) == {"west"}
        write_service(agents, {"global": "true"})
        await agents.clock.sleep(10)
        assert ready_in_files(agents) == await discovered(agents) == {"west", "north"}


@pytest.mark.slow
@in_virtual_time
async def test_a_damaged_file_takes_no_cluster_from_a_service_without_a_list(tmp_path, capsys):
    async with AgentHarness(tmp_path, NAMES, capsys) as agents:
        agents.overrides["fjord"] = {"target": {"mode": "none", "path": None}}
        agents.deploy_everywhere("cart")
        await agents.settle()
        await agents.stop("fjord")
        (tmp_path / "fjord/source/cart.yaml").write_text("- [broken")
        await agents.start("fjord")
        await agents.clock.sleep(40)
        assert await discovered(agents) >= {"west", "north"}


def annotate_import(agents, annotations):
    manifest = agents.stores["fjord"].get("ServiceImport", "shop", "cart")
    kept = {k: v for k, v in manifest["metadata"]["annotations"].items() if k != FAILOVER}
    metadata = manifest["metadata"] | {"annotations": kept | annotations}
    agents.stores["fjord"].put(manifest | {"metadata": metadata})


def import_annotations(agents):
    return agents.stores["fjord"].get("ServiceImport", "shop", "cart")["metadata"]["annotations"]


@pytest.mark.parametrize("leader", slow_after_first(["same", "next"]))
@in_virtual_time
async def test_a_recreated_import_gets_its_policy_back_before_any_endpoint(tmp_path, leader):
    async with on_api_servers(tmp_path) as agents:
        for cluster in NAMES[1:]:
            agents.deploy(cluster, annotations={}, export=True)
        await agents.settle()
        annotate_import(agents, {FAILOVER: "west", "replicator.dev/min-ready": "2"})
        await agents.clock.sleep(5)
        seen = follow(agents, lambda: clusters_in_use(agents, imported=True))
        if leader == "next":
            await agents.stop("fjord")
            shutil.rmtree(tmp_path / "fjord/state")
        agents.stores["fjord"].remove("ServiceImport", "shop", "cart")
        await agents.settle(20)
        assert import_annotations(agents)[FAILOVER] == "west"
        assert import_annotations(agents)["replicator.dev/min-ready"] == "2"
        assert seen[-1] == set().union(*seen) == {"west"}
        annotate_import(agents, {})
        await agents.clock.sleep(5)
        assert clusters_in_use(agents, imported=True) == {"west", "north"}
        agents.stores["fjord"].remove("ServiceImport", "shop", "cart")
        await agents.clock.sleep(5)
        assert FAILOVER not in import_annotations(agents)


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    slow_except_every(
        3,
        [
            ("replicator.dev/failvoer", "west", {"west"}),
            ("replicator.dev/Failover", "west", {"west"}),
            ("replicator.dev/failover-order", "west", {"west"}),
            ("replicator.io/failover", "west", {"west"}),
            ("replicator.dev/failover-note", "ask the payments team", {"west", "north"}),
        ],
    ),
)
@in_virtual_time
async def test_a_near_miss_of_the_key_applies_and_warns(tmp_path, capsys, key, value, expected):
    async with on_api_servers(tmp_path, capsys) as agents:
        agents.deploy("fjord", pod=None, annotations={"replicator.dev/global": "true", key: value})
        agents.deploy("west")
        agents.deploy("north")
        await agents.settle()
        assert clusters_in_use(agents) == expected
        assert f"Rename it to {FAILOVER}" in (await agents.command("explain", "shop/cart")).out


@in_virtual_time
async def test_the_failover_annotation_of_other_software_means_nothing(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        annotations = {"replicator.dev/global": "true", "linkerd.io/failover": "west"}
        agents.deploy("fjord", pod=None, annotations=annotations)
        agents.deploy("west")
        agents.deploy("north")
        await agents.settle()
        assert clusters_in_use(agents) == {"west", "north"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "text"),
    [
        pytest.param("first", "kind: Service\nmetadata: [\n", id="typo"),
        pytest.param("upgrade", "replicas: 3\n", id="stray"),
        pytest.param("upgrade", "", id="empty"),
    ],
)
@in_virtual_time
async def test_a_damaged_file_without_a_list_restricts_no_service(tmp_path, capsys, start, text):
    async with AgentHarness(tmp_path, NAMES, capsys) as agents:
        agents.deploy("fjord", "web")
        agents.deploy("west")
        if start == "upgrade":
            await agents.settle()
            await agents.stop("fjord")
            # Release 1.14 recorded neither files nor policies.
            (tmp_path / "fjord/state/checkpoint.json.gz").unlink()
            with closing(sqlite3.connect(tmp_path / "fjord/state/own.db")) as journal, journal:
                assert journal.execute("DELETE FROM facts WHERE name LIKE 'source/%'").rowcount
        (tmp_path / "fjord/source/other.yaml").write_text(text)
        await agents.start_stopped()
        await agents.clock.sleep(35)
        assert ready_in_files(agents) == await discovered(agents) == {"west"}
        agents.deploy("north")
        await agents.clock.sleep(6)
        assert ready_in_files(agents) == await discovered(agents) == {"west", "north"}


@pytest.mark.slow
@in_virtual_time
async def test_the_files_follow_the_whole_policy_of_a_service_that_is_not_global(tmp_path, capsys):
    async with AgentHarness(tmp_path, NAMES, capsys) as agents:
        agents.deploy("west")
        agents.deploy("north")
        write_service(agents, {"affinity": "local", "failover": "north,west"})
        await agents.settle()
        assert ready_in_files(agents) == await discovered(agents) == {"north"}
        assert "ignore" not in (await agents.command("doctor", "--output=wide")).out
