"""A command exits with 0 if its answer is complete and good, 1 if bad, and 3 if incomplete."""

import json
from contextlib import asynccontextmanager

import pytest

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import as_operator, cart_in_mesa
from tests.support.slow_cases import slow_after_first

CLUSTERS = ("east", "west", "south", "north")
WAIT = "drain west --wait --timeout=1s"
CHECKS = ("impact west", "drain west --dry-run", WAIT)


@pytest.fixture
def clusterset(tmp_path, capsys, monkeypatch):
    """Returns a context whose clusters all run cart. With ``hub``, only that one is dialled."""

    @asynccontextmanager
    async def running(names=CLUSTERS, hub=None):
        async with AgentHarness(tmp_path, names, capsys) as agents:
            as_operator(agents, monkeypatch)
            agents.unlisted = set(names) - {hub} if hub else set()
            agents.deploy_everywhere("cart")
            await agents.settle()
            yield agents

    return running


async def statuses(agents, *commands, at="east"):
    return [(await agents.command(*command.split(), at=at)).status for command in commands]


@pytest.mark.slow
@in_virtual_time
async def test_a_cluster_that_no_client_needs_passes_every_check(clusterset):
    async with clusterset() as agents:
        assert await statuses(agents, "doctor", *CHECKS) == [0, 0, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("stopped", [(), ("south",)], ids=["complete", "incomplete"])
@in_virtual_time
async def test_a_service_that_only_the_cluster_serves_fails_every_check(clusterset, stopped):
    async with clusterset() as agents:
        agents.deploy("west", "pay")
        await agents.settle()
        for name in stopped:
            await agents.stop(name)
        assert await statuses(agents, *CHECKS) == [1, 1, 1]
        assert await statuses(agents, f"{WAIT} --last", f"{WAIT} --service=shop/cart") == [
            1,
            3 if stopped else 0,
        ]


@pytest.mark.parametrize("names", [CLUSTERS[:3], CLUSTERS], ids=["three", "four"])
@in_virtual_time
async def test_a_cluster_whose_agent_is_down_makes_every_check_incomplete(clusterset, names):
    async with clusterset(names) as agents:
        await agents.stop("south")
        for command in CHECKS:
            done = await agents.command(*command.split(), at="east")
            assert done.status == 3
            assert "south" in done.err.splitlines()[-1]


@pytest.mark.slow
@in_virtual_time
async def test_the_cluster_that_is_drained_or_predicted_to_fail_may_be_dead(clusterset):
    async with clusterset() as agents:
        await agents.stop("west")
        assert await statuses(agents, *CHECKS) == [0, 0, 0]


@in_virtual_time
async def test_an_edge_site_is_told_to_ask_a_hub_and_its_listings_still_succeed(clusterset):
    async with clusterset(hub="north") as agents:
        for command in CHECKS:
            done = await agents.command(*command.split(), at="east")
            assert (done.status, "hub" in done.out + done.err) == (3, True), command
        assert await statuses(agents, "lag", "clusters", "services", "endpoints") == [0] * 4
        assert await statuses(agents, "doctor", *CHECKS, at="north") == [0] * 4


@pytest.mark.slow
@pytest.mark.parametrize("stopped", ["south", "north"], ids=["another site", "the hub"])
@in_virtual_time
async def test_doctor_passes_at_an_edge_site_until_an_agent_stops(clusterset, stopped):
    async with clusterset(hub="north") as agents:
        done = await agents.command("doctor", at="east")
        assert (done.status, "not checked" in done.out) == (0, True)
        await agents.stop(stopped)
        await agents.clock.sleep(30)
        assert await statuses(agents, "doctor") in ([1], [3])


@pytest.mark.parametrize(("probe", "status"), slow_after_first([("false", 0), ("true", 1)]))
@in_virtual_time
async def test_impact_holds_failed_probes_only_against_a_service_that_is_probed(
    tmp_path, capsys, probe, status
):
    async with cart_in_mesa(tmp_path, capsys, ("fjord", "mesa", "tundra")) as agents:
        annotations = GLOBAL | {"replicator.dev/probe": probe}
        order = {"replicator.dev/failover": "mesa,tundra"}
        agents.deploy("fjord", pod=None, annotations=annotations | order)
        agents.deploy("mesa", annotations=annotations)
        agents.deploy("tundra", annotations=annotations)
        agents.dropped |= {agents.addresses("tundra", name)[0] for name in ("web", "cart")}
        await agents.settle(40)
        assert await statuses(agents, "impact mesa --service shop/cart", at="fjord") == [status]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["drain west", "undrain west", "weight west 50", "stale keep"])
@in_virtual_time
async def test_a_decision_at_an_agent_without_links_applies_but_is_incomplete(clusterset, command):
    async with clusterset() as agents:
        agents.cut_links("east")
        await agents.clock.sleep(30)
        done = await agents.command(*command.split(), at="east")
        assert (done.status, "no other cluster has confirmed" in done.err) == (3, True)
        assert agents["east"].views.operations.decisions()


@in_virtual_time
async def test_a_decision_is_confirmed_by_a_linked_cluster_that_is_not_listed(clusterset):
    async with clusterset(("east", "west", "south"), hub="east") as agents:
        done = await agents.command("weight", "west", "50", "-o", "json", at="east")
        assert (done.status, json.loads(done.out)["told"]) == (0, ["south", "west"])


@in_virtual_time
async def test_forget_without_a_terminal_changes_nothing_unless_it_is_confirmed(clusterset):
    async with clusterset() as agents:
        done = await agents.command("forget", "west", at="east")
        assert (done.status, "--yes" in done.error) == (2, True)
        assert not agents["east"].views.operations.decisions()
        assert await statuses(agents, "forget west --yes") == [0]


@pytest.mark.parametrize("command", ["envoy shop/crat/http", "prometheus shop/crat"])
@in_virtual_time
async def test_export_warns_of_an_unknown_service(tmp_path, capsys, command):
    async with cart_in_mesa(tmp_path, capsys) as agents:
        agents.deploy("mesa", pod=None)
        await agents.settle()
        done = await agents.command("export", *command.split())
        assert (done.status, "10." in done.out) == (0, False)
        assert "did you mean shop/cart?" in done.err
        scaled_to_zero = await agents.command("export", *command.replace("crat", "cart").split())
        assert (scaled_to_zero.status, "10." in scaled_to_zero.out) == (0, False)


@pytest.mark.parametrize(
    ("pod", "excluded_pod", "status"),
    [("unready", None, 1), ("unready", "ready", 1), (None, None, 0)],
)
@in_virtual_time
async def test_unready_pods_fail_the_checks_without_a_page_and_zero_replicas_pass(
    tmp_path, capsys, pod, excluded_pod, status
):
    async with cart_in_mesa(tmp_path, capsys, ("fjord", "mesa", "tundra")) as agents:
        agents.deploy("fjord", pod=None, annotations=GLOBAL | {"replicator.dev/failover": "mesa"})
        agents.deploy("mesa", pod=pod)
        agents.deploy("tundra", pod=excluded_pod)
        await agents.settle(15)
        assert await statuses(agents, "doctor", "status", at="fjord") == [status, status]
        assert await statuses(agents, "explain shop/cart", at="fjord") == [1]
        assert 'state="unserved"' not in agents["fjord"].views.metrics().decode()


@in_virtual_time
async def test_export_gives_an_empty_file_for_a_directory_that_is_scaled_to_zero(clusterset):
    async with clusterset(CLUSTERS[:2]) as agents:
        for name in agents.names:
            agents.deploy(name, nodes=())
        await agents.settle()
        done = await agents.command("export", "prometheus", "shop/cart", at="east")
        assert (done.status, done.document) == (0, [])


@in_virtual_time
async def test_export_empties_the_files_of_a_deleted_service(clusterset):
    async with clusterset(CLUSTERS[:2]) as agents:
        agents.deploy("west", "pay")
        await agents.settle()
        before = await agents.command("export", "envoy", "shop/pay/main", at="east")
        assert before.document["resources"][0]["endpoints"]
        (agents.folder / "west/source/pay.yaml").unlink()
        await agents.settle()
        done = await agents.command("export", "envoy", "shop/pay/main", at="east")
        assert (done.status, "warning: unknown service shop/pay" in done.err) == (0, True)
        assert done.document["resources"] == [before.document["resources"][0] | {"endpoints": []}]
        done = await agents.command("export", "prometheus", "shop/pay", at="east")
        assert (done.status, done.document) == (0, [])


@in_virtual_time
async def test_export_empties_no_file_while_a_cluster_has_never_been_heard(tmp_path, capsys):
    async with AgentHarness(tmp_path, ("east", "west"), capsys) as agents:
        agents.overrides["east"] = {"target": {"mode": "none", "path": None}}
        await agents.start("east")
        await agents.clock.sleep(40)
        done = await agents.command("export", "envoy", "shop/pay/main", at="east")
        assert (done.status, done.out) == (3, "")
        assert "nothing has been heard from west" in done.err


@in_virtual_time
async def test_export_empties_the_file_of_a_known_service_beside_a_site_that_is_not_installed(
    tmp_path, capsys
):
    async with AgentHarness(tmp_path, ("east", "west", "north"), capsys) as agents:
        agents.deploy("west", "pay")
        await agents.start("east")
        await agents.start("west")
        await agents.clock.sleep(40)
        before = await agents.command("export", "envoy", "shop/pay/main", at="east")
        assert before.document["resources"][0]["endpoints"]
        agents.deploy("west", "pay", nodes=())
        await agents.clock.sleep(5)
        done = await agents.command("export", "envoy", "shop/pay/main", at="east")
        assert done.status == 0, done.err
        assert done.document["resources"][0]["endpoints"] == []
