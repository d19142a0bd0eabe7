"""Follows the advice to release, undrain, forget and admit, and compares all clusters' routes."""

import re
import shutil

import pytest

from replicator.gossip.origins.decisions import DECISION_LIMIT, Decision, Subject, last_epoch
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.advised_clusterset import (
    BALANCED,
    CLUSTERS,
    advice,
    commands_in,
    follow,
    routes,
    routes_to,
    run_on_node,
)
from tests.replicator.cli.command import run
from tests.support.slow_cases import slow_after_first


async def doctor(agents, at="fjord"):
    return (await agents.command("doctor", "-o", "wide", at=at)).out


async def lose_state(agents, cluster):
    await agents.stop(cluster)
    shutil.rmtree(agents.folder / cluster / "state")


@pytest.mark.slow
@in_virtual_time
async def test_a_release_in_each_reporting_cluster_removes_only_the_withdrawn_pod(clusterset):
    async with clusterset as agents:
        agents.settings = {"stale": {"after": "5s"}, "guard": {"fresh_for": "10m"}}
        await agents.settle()
        before = routes(agents)
        await agents.stop("mesa")
        agents.deploy("mesa", pod=None, annotations=BALANCED)
        await agents.clock.sleep(10)
        await agents.settle()
        held = routes(agents)
        assert routes_to(agents, "mesa", "cart") < held < before
        [row] = await advice(agents, "withdrawal_held")
        for cluster in row["seen_in"] if "in each cluster" in row["cure"] else ["fjord"]:
            await follow(agents, row["cure"], "release", at=cluster)
        assert routes(agents) == held - routes_to(agents, "mesa", "cart")
        assert await advice(agents, "withdrawal_held") == []


@pytest.mark.parametrize("prober", slow_after_first(["tundra", "fjord", None]))
@pytest.mark.parametrize(
    "decision", slow_after_first(["drain mesa --last", "drain mesa", "weight mesa 0"])
)
@in_virtual_time
async def test_the_end_of_a_drain_is_offered_only_once_its_cluster_is_back(
    clusterset, decision, prober
):
    async with clusterset as agents:
        for cluster in CLUSTERS:
            await agents.configure(cluster, probes={"enabled": cluster == prober})
        agents.deploy("fjord", "pay", pod=None)
        agents.deploy("mesa", "pay")
        await agents.settle(15)
        before = routes(agents)
        await agents.command(*decision.split())
        agents.dropped.update(agents.addresses("mesa", name)[0] for name in ("cart", "pay", "web"))
        if not prober:
            await agents.stop("mesa")
        await agents.clock.sleep(30)
        await follow(agents, await doctor(agents), "undrain|weight")
        assert routes(agents).isdisjoint(routes_to(agents, "mesa", "cart", "web"))
        agents.dropped.clear()
        await agents.settle(40)
        await follow(agents, await doctor(agents), "undrain|weight")
        assert routes(agents) == before


@pytest.mark.slow
@in_virtual_time
async def test_a_silent_cluster_whose_pods_answer_is_undrained_and_not_forgotten(clusterset):
    async with clusterset as agents:
        for cluster in CLUSTERS:  # As in a real cluster; the harness lets only fjord probe.
            await agents.configure(cluster, probes={"enabled": True})
        await agents.settle(15)
        before = routes(agents)
        await agents.command("drain", "mesa")
        await agents.stop("mesa")
        await agents.clock.sleep(70)
        assert routes(agents) < before
        for _ in range(2):
            await follow(agents, await doctor(agents), "drain|undrain|forget")
            assert routes(agents) == before


@pytest.mark.slow
@in_virtual_time
async def test_a_drain_repeated_without_last_serves_only_the_stranded_service(clusterset):
    async with clusterset as agents:
        agents.deploy("fjord", "pay", pod=None)
        agents.deploy("mesa", "pay")
        await agents.settle()
        await agents.command("drain", "mesa", "--last")
        await agents.settle()
        before = routes(agents)
        assert "repeat the drain without --last" in await doctor(agents)
        await agents.command("drain", "mesa")
        await agents.settle()
        assert routes(agents) ^ before == {("fjord", "pay", agents.addresses("mesa", "pay")[0])}


@pytest.mark.slow
@in_virtual_time
async def test_admitting_a_forgotten_cluster_restores_all_routes(clusterset):
    async with clusterset as agents:
        await agents.settle()
        before = routes(agents)
        await agents.command("forget", "mesa", "--yes")
        await agents.settle()
        await follow(agents, await doctor(agents), "admit")  # The members see no fault.
        assert routes(agents) == before - routes_to(agents, "mesa", "cart", "web")
        await follow(agents, await doctor(agents, at="mesa"), "admit")
        await agents.settle(70)
        assert (routes(agents), (await agents.command("doctor")).status) == (before, 0)


@pytest.mark.parametrize("asked", ["fjord", "mesa"])
@pytest.mark.slow
@in_virtual_time
async def test_forgetting_and_admitting_a_rebuilt_cluster_replaces_only_its_pods(clusterset, asked):
    async with clusterset as agents:
        await agents.settle()
        old, new = agents.addresses("mesa", "cart")[0], "10.2.7.7"
        expected = {(at, name, new if ip == old else ip) for at, name, ip in routes(agents)}
        await lose_state(agents, "mesa")
        agents.stores["mesa"].remove("Namespace", "", "kube-system")
        agents.stores["mesa"].put({"kind": "Namespace", "metadata": {"name": "kube-system"}})
        agents.deploy("mesa", annotations=BALANCED, addresses=[new])
        await agents.settle(20)
        await follow(agents, (await agents.command("doctor", at=asked)).out, "forget|admit")
        await agents.settle(70)
        assert (routes(agents), (await agents.command("doctor")).status) == (expected, 0)


@pytest.mark.parametrize("verb", ["drain", "forget"])
@pytest.mark.slow
@in_virtual_time
async def test_each_command_for_slices_of_a_removed_cluster_removes_only_those(clusterset, verb):
    async with clusterset as agents:
        await agents.settle()
        before = routes(agents)
        for cluster in CLUSTERS:
            await lose_state(agents, cluster)
        del agents.ports["tundra"]
        await agents.start_all("fjord", "mesa")
        await agents.clock.sleep(20)
        assert routes(agents) == before
        [row] = await advice(agents, "unknown_cluster_slices")
        await follow(agents, row["cure"], f"impact|{verb}")
        assert routes(agents) == before - routes_to(agents, "tundra", "cart", "web")


@pytest.mark.slow
@in_virtual_time
async def test_a_cluster_that_only_one_agent_cannot_hear_is_not_forgotten(clusterset):
    async with clusterset as agents:
        relay = [peer for peer in agents.config("fjord")["peers"] if peer["cluster"] == "mesa"]
        for cluster in ("fjord", "tundra"):
            await agents.configure(cluster, peers=relay)
        await agents.settle()
        before = routes(agents)
        await lose_state(agents, "fjord")
        agents.network.cut("fjord", "mesa")
        await agents.settle(130)
        assert await advice(agents, "unknown_cluster_slices")
        await follow(agents, await doctor(agents), "drain|forget")
        agents.network.heal("fjord", "mesa")
        await agents.settle(70)
        assert routes(agents) == before


@pytest.mark.slow
@in_virtual_time
async def test_forgetting_a_lost_cluster_closes_the_node_ports_that_waited_for_it(clusterset):
    def node_ports():
        services = agents.stores["mesa"].list("Service")
        return [one for one in services if one["spec"]["type"] == "NodePort"]

    async with clusterset as agents:
        run_on_node(agents.stores["mesa"], "10.2.200.1")
        await agents.configure("mesa", source={"advertise": "nodes"})
        await agents.settle()
        await agents.stop("tundra")
        await agents.configure("mesa")
        await agents.start("mesa")
        await agents.clock.sleep(90)
        before, [row] = routes(agents), await advice(agents, "companions_retained")
        assert ("until tundra has" in row["message"], len(node_ports())) == (True, 2)
        await follow(agents, row["cure"], "forget", CLUSTER="tundra")
        await agents.clock.sleep(25)
        assert node_ports() == []
        assert routes(agents) == before - routes_to(agents, "tundra", "cart", "web")


@pytest.mark.slow
@in_virtual_time
async def test_the_steps_for_an_exhausted_epoch_replace_only_the_forged_pod(clusterset, capsys):
    async def forge():
        agents["mesa"].agent.replica.own.open_epoch(last_epoch(0) - 1)
        agents.deploy("mesa", annotations=BALANCED, addresses=["10.2.6.6"])
        await agents.settle(20)

    async with clusterset as agents:
        await agents.settle()
        before = routes(agents)
        await forge()
        await lose_state(agents, "mesa")
        agents.deploy("mesa", annotations=BALANCED)
        await agents.settle(20)
        assert ("fjord", "cart", "10.2.6.6") in routes(agents)
        [row] = await advice(agents, "epoch_out_of_reach")
        old = {path: path.read_bytes() for path in agents.folder.glob("mesa/tls.*")}
        report = run(capsys, "pki", "check", agents.folder / "mesa/tls.crt", "-o", "json")
        section, setting = re.search(r"add the old key to (\w+)\.(\w+)", row["cure"]).groups()
        agents.renew("mesa")
        for cluster in CLUSTERS:
            await agents.configure(cluster, **{section: {setting: [report.document["key"]]}})
            await agents.settle()
        await follow(agents, row["cure"], "forget|admit")
        await agents.settle(70)
        assert (routes(agents), (await agents.command("doctor")).status) == (before, 0)

        await agents.configure("mesa")
        for path, content in old.items():
            path.write_bytes(content)
        await agents.settle()
        await forge()
        assert {at for at, _, address in routes(agents) if address == "10.2.6.6"} == {"mesa"}


@pytest.mark.slow
@in_virtual_time
async def test_a_full_table_takes_a_drain_and_the_advised_revocation_frees_it(clusterset, capsys):
    async with clusterset as agents:
        await agents.settle()
        before, weight = routes(agents), ("weight", "tundra", "50", "--service", "shop/cart")
        subjects = (Subject("mesa", f"pr-{number}", "cart") for number in range(DECISION_LIMIT))
        previews = (Decision("weight", subject, 10, 1, "kim", 1) for subject in subjects)
        agents["fjord"].agent.learn([one.signed(agents.operator) for one in previews])
        await agents.settle()
        [row], new = await advice(agents, "decisions_near_limit"), agents.folder / "lee"
        [words] = commands_in(row["cure"], "pki", DIR=new, CA=agents.folder / "ca", NAME="lee")
        assert run(capsys, *words).status == 0
        assert (await agents.command("drain", "mesa", "--operator", new)).status == 0
        assert (await agents.command(*weight, "--operator", new)).status == 1
        for cluster in CLUSTERS:
            await agents.configure(cluster, tls={"refused": ["operator/kim"]})
            await agents.settle()
        assert (await agents.command(*weight, "--operator", new)).status == 0
        assert routes(agents) == before - routes_to(agents, "mesa", "cart", "web")
        assert (await agents.command("doctor")).status == 0
