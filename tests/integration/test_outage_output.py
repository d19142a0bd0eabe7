"""What commands say about the start and the cause of a fault, and about unused endpoints."""

import pytest
import yaml

from clusters.model import Endpoint, Endpoints
from clusters.policy import GLOBAL_DEFAULT
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import Inputs
from testbed.virtual.agent_harness import manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration import faults
from tests.integration.agent_pair import CART, run_cli, two_clusters


def _affected(agents):
    (group,) = agents["fjord-a"].views.status()["routing"]["affected"]
    return group


@in_virtual_time
async def test_a_fault_that_began_before_a_restart_has_no_start_time(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        for cluster, address in (("fjord", "10.20.1.1"), ("mesa", "10.40.1.1")):
            document = yaml.safe_load(manifest(address))
            document["endpoints"][0]["conditions"] = {"ready": False}
            (tmp_path / cluster / "source" / "cart-aa1.yaml").write_text(yaml.safe_dump(document))
        await agents.clock.sleep(20)
        assert _affected(agents)["since_is_start"]
        assert "failing since" in (await run_cli(agents, capsys, "doctor")).out
        await agents.stop("fjord-a", "mesa-a")
        await agents.start_all("fjord-a", "mesa-a")
        await agents.clock.sleep(20)
        assert "(route unchanged since " in _affected(agents)["dated_message"]
        assert "failing since" not in (await run_cli(agents, capsys, "doctor")).out


def test_the_time_at_which_a_cluster_lost_its_pods_survives_later_route_changes():
    def after(previous, now, *clusters):
        pods = {name: Endpoints([Endpoint("10.0.0.1", None, ready=True)]) for name in clusters}
        inputs = Inputs(key=CART, local="fjord", policy=GLOBAL_DEFAULT, endpoints=pods)
        return route(inputs, previous, now).summary

    failed = after(after(None, 1, "fjord", "mesa"), 2, "mesa")
    changed = after(failed, 90, "mesa", "tundra")
    assert (changed.since, changed.emptied) == (90, {"fjord": 2})
    assert after(changed, 99, "fjord", "mesa", "tundra").emptied == {}


@in_virtual_time
async def test_listings_name_unreachable_endpoints_and_status_gives_the_impact_once(
    tmp_path, capsys
):
    async with two_clusters(tmp_path) as agents:
        assert (await run_cli(agents, capsys, "endpoints", "shop/cart")).err == ""
        await faults.pod_network_cut(agents)
        await agents.clock.sleep(10)
        done = await run_cli(agents, capsys, "endpoints", "shop/cart")
        assert "routing uses 0 of " in done.err
        for command in ("endpoints", "services"):
            assert "endpoints in mesa (unreachable)" in (await run_cli(agents, capsys, command)).err
        done = await run_cli(agents, capsys, "status")
        assert (done.out + done.err).count("shop/cart: new connections go to fjord") == 1


@pytest.mark.parametrize("cluster", ["fjord", "mesa"])
@in_virtual_time
async def test_explain_opens_with_a_skipped_address_in_any_cluster(tmp_path, capsys, cluster):
    async with two_clusters(tmp_path) as agents:
        text = manifest("127.0.0.1", name="db-1", service="db")
        (tmp_path / cluster / "source" / "db.yaml").write_text(text)
        await agents.clock.sleep(10)
        first = (await run_cli(agents, capsys, "explain", "shop/db")).out.splitlines()[0]
        assert f"its addresses in {cluster} cannot be replicated" in first


@pytest.mark.parametrize("content", ["", "kind: ["])
@in_virtual_time
async def test_an_invalid_source_file_keeps_its_endpoints_through_a_crash(tmp_path, content):
    async with two_clusters(tmp_path) as agents:
        path = tmp_path / "mesa" / "source" / "cart-aa1.yaml"
        await agents.clock.sleep(10)
        await agents.kill("mesa-a")
        path.write_text(content)
        await agents.start("mesa-a")
        await agents.clock.sleep(40)
        assert agents.is_synced("mesa-a")
        assert agents.written("fjord")["mesa"] == ["10.40.1.1"]
        path.unlink()
        await agents.until(lambda: not agents.written("fjord").get("mesa"))


@in_virtual_time
async def test_a_service_kept_for_an_invalid_file_is_blamed_on_that_file(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        unready = yaml.safe_load(manifest("10.40.1.1"))
        unready["endpoints"][0]["conditions"] = {"ready": False}
        (tmp_path / "mesa" / "source" / "cart-aa1.yaml").write_text(yaml.safe_dump(unready))
        await agents.clock.sleep(10)
        await agents.kill("fjord-a")
        (tmp_path / "fjord" / "source" / "cart-aa1.yaml").write_text("")
        await agents.start("fjord-a")
        await agents.clock.sleep(40)
        explained = (await run_cli(agents, capsys, "explain", "shop/cart")).out
        assert "a source file in fjord has been invalid" in explained.splitlines()[0]
        assert "a source file in fjord" in (await run_cli(agents, capsys, "doctor")).out


@in_virtual_time
async def test_a_silent_cluster_qualifies_a_missing_export_and_a_snapshot(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        await agents.kill("mesa-a")
        await agents.clock.sleep(40)
        explained = (await run_cli(agents, capsys, "explain", "shop/new")).out
        assert "no cluster is known to export it" in explained.splitlines()[0]
        assert "mesa was last heard" in (await run_cli(agents, capsys, "snapshot", "export")).err


@in_virtual_time
async def test_lag_times_a_removal_but_not_the_collection_of_its_tombstone(tmp_path):
    async with two_clusters(tmp_path) as agents:
        await agents.clock.sleep(10)
        _, before = agents["fjord-a"].views.status()["clusters"]
        (tmp_path / "mesa" / "source" / "cart-aa1.yaml").unlink()
        await agents.clock.sleep(40)
        _, after = agents["fjord-a"].views.status()["clusters"]
        assert int(after["head"]["floor"]) > int(before["head"]["floor"])
        assert after["convergence_ms"]["count"] == before["convergence_ms"]["count"] + 1
