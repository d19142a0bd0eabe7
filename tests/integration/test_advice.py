"""Runs the commands that ``doctor`` prints, and compares the written endpoints around them."""

import re
import shlex

import pytest

from testbed.virtual.object_store import clone
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.advised_clusterset import BALANCED, CLUSTERS
from tests.support.slow_cases import slow_after_first

MEMBERS = {"annotations": BALANCED | {"replicator.dev/hostnames": "true"}, "clusterIP": "None"}


async def deploy_db(agents, cluster, count, **fields):
    """Deploy the pods db-CLUSTER-N, and return their addresses."""
    agents.deploy(cluster, "db", **fields)
    manifest = clone(agents.stores[cluster].get("EndpointSlice", "shop", "db-ipv4"))
    [first] = manifest["endpoints"]
    pods = {
        f"db-{cluster}-{n}": f"10.{CLUSTERS.index(cluster) + 1}.9.{n + 1}" for n in range(count)
    }
    manifest["endpoints"] = [
        first
        | {"addresses": [ip], "hostname": pod, "targetRef": first["targetRef"] | {"name": pod}}
        for pod, ip in pods.items()
    ]
    await agents.clock.sleep(0.1)  # The modelled watch can reorder simultaneous changes.
    agents.stores[cluster].put(manifest)
    return list(pods.values())


def in_use(agents):
    slices = agents.stores["fjord"].list("EndpointSlice")
    entries = (entry for one in slices for entry in one["endpoints"] or ())
    return {entry["addresses"][0] for entry in entries if entry["conditions"]["ready"]}


async def follow_doctor(agents, *options):
    out = (await agents.command("doctor", *options)).out
    for command in dict.fromkeys(re.findall("`replicator ((?:drain|undrain|weight) .*?)`", out)):
        done = await agents.command(*shlex.split(command))
        assert done.status == 0, done
    await agents.clock.sleep(15)
    return out


@pytest.mark.parametrize("crashed", slow_after_first([1, 2, 3]))
@in_virtual_time
async def test_the_advice_for_crashed_members_removes_no_healthy_one(clusterset, crashed):
    async with clusterset as agents:
        pods = {n: await deploy_db(agents, n, 3 if n == "mesa" else 1, **MEMBERS) for n in CLUSTERS}
        await agents.settle(20)
        before = in_use(agents)
        agents.dropped.update(pods["mesa"][:crashed])
        await agents.clock.sleep(40)
        out = await follow_doctor(agents, "-o", "wide")
        assert before - in_use(agents) == (agents.dropped if crashed == 3 else set())
        assert ("repair shop/db-mesa-0" in out) == (crashed < 3)
        agents.dropped.clear()
        await agents.clock.sleep(40)
        await follow_doctor(agents)
        assert in_use(agents) == before


@pytest.mark.slow
@in_virtual_time
async def test_members_that_another_cluster_reaches_are_not_drained(clusterset):
    async with clusterset as agents:
        await agents.configure("tundra", probes={"enabled": True})
        pods = {name: await deploy_db(agents, name, 1, **MEMBERS) for name in CLUSTERS}
        await agents.settle(20)
        agents.unaffected.add("tundra")
        agents.dropped.update(pods["mesa"])
        await agents.clock.sleep(40)
        assert "stay in DNS" in await follow_doctor(agents)
        assert in_use(agents) > agents.dropped


@pytest.mark.slow
@in_virtual_time
async def test_the_drain_of_a_silent_cluster_turns_off_only_its_pods(clusterset):
    async with clusterset as agents:
        await agents.configure("fjord", probes={"enabled": False})
        await agents.settle()
        before = in_use(agents)
        await agents.stop("mesa")
        await agents.clock.sleep(40)
        await follow_doctor(agents)
        assert in_use(agents) == {one for one in before if not one.startswith("10.2.")} != before


@in_virtual_time
async def test_the_command_in_each_note_ends_its_drain_or_weight(clusterset):
    async with clusterset as agents:
        await agents.settle()
        before = in_use(agents)
        for command in (
            "drain mesa --last",
            "drain mesa --evacuate",
            "drain mesa --service shop/cart",
            "weight mesa 0",
            "weight mesa 0 --service shop/web",
        ):
            await agents.command(*command.split())
            await agents.clock.sleep(2)
            assert in_use(agents) < before, command
            await follow_doctor(agents)
            assert in_use(agents) == before, command


@pytest.mark.parametrize("exported", [True, False], ids=["import", "global"])
@in_virtual_time
async def test_a_port_conflict_is_reported_first_as_pods_out_of_use(clusterset, exported):
    fields = {"annotations": {} if exported else BALANCED, "export": exported}
    async with clusterset as agents:
        await deploy_db(agents, "fjord", 1, **fields)
        await agents.settle()
        idle = {
            ip
            for n in CLUSTERS[1:]
            for ip in await deploy_db(agents, n, 3, ports=["/TCP"], **fields)
        }
        await agents.settle()
        assert idle.isdisjoint(in_use(agents))
        doctor, explain = await agents.command("doctor"), await agents.command("explain", "shop/db")
        for done in (doctor, explain):
            assert "6 ready pods are out of use now" in done.out.splitlines()[0], done.out
        assert (doctor.status, "pending" in explain.out) == (1, False)
        for name in CLUSTERS[1:]:
            await deploy_db(agents, name, 3, **fields)
        await agents.settle()
        assert (idle < in_use(agents), (await agents.command("doctor")).status) == (True, 0)
