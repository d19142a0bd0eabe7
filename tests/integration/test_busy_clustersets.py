"""Many busy clusters. Work is counted in function calls, so no result depends on the machine."""

import pytest

from clusters.model import ServiceKey
from replicator.reports.diagnosis.findings import assess
from testbed.virtual.object_store import clone
from testbed.world.clusterset import HOME, Layout, play
from tests.support.clustersets import on_clusters
from tests.support.slow_cases import slow_after_first
from tests.support.work import counting_calls

WEB = ServiceKey("shop", "web")


def deploy_web(world, kind="global"):
    pods = dict.fromkeys(world.names, 2)
    if kind == "import":
        world.export_service("web", pods)
    else:
        world.deploy("web", pods, {"affinity": "none"})


def addresses(world, *clusters):
    return {pod.addresses["IPv4"] for name in clusters for pod in world.pods[name, "web"]}


def record_calls(monkeypatch, owner, method):
    """Return a list that gets the first argument of each call."""
    calls, original = [], getattr(owner, method)

    def recorded(first, *others):
        calls.append(first)
        return original(first, *others)

    monkeypatch.setattr(owner, method, recorded)
    return calls


async def probed_clusters(world):
    await world.clock.sleep(1)
    world.probes.clear()
    await world.clock.sleep(5)
    return {name for name in world.names[1:] if world.probes.keys() & addresses(world, name)}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["global", "import"])
@on_clusters(5)
async def test_replaced_pod_costs_one_plan_and_rereads_only_its_copy(world, kind, monkeypatch):
    deploy_web(world, kind)
    await world.begin()
    planner = world[HOME].local.imports.planner
    reads = record_calls(monkeypatch, world[HOME].failover._source, "probeable")
    plans = record_calls(monkeypatch, planner, "plan")
    for cluster in ("c3", HOME):
        reads.clear()
        plans.clear()
        world.replace_pod(cluster, "web")
        await world.clock.sleep(2)
        assert (set(reads), plans) == ({cluster}, [WEB])
        assert world.used("web") == addresses(world, *world.names)
        assert not planner.plan(WEB)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["global", pytest.param("import", marks=pytest.mark.slow)])
def test_each_further_cluster_adds_little_to_the_work_of_a_change(tmp_path, kind):
    async def calls_for_changes(world):
        deploy_web(world, kind)
        await world.begin(settle=12)
        with counting_calls() as world.loop.meter:
            began = world.loop.spent
            await world.clock.sleep(4)
            idle = world.loop.spent - began
            for _ in range(8):
                world.replace_pod("c2", "web")
                await world.clock.sleep(0.5)
        return world.loop.spent - began - 2 * idle

    few, many = (play(calls_for_changes, tmp_path / str(n), Layout(n)) for n in (3, 30))
    # The calls that each cluster adds are cheaper than the signatures and writes of any change.
    assert many < 4 * few


@pytest.mark.parametrize(
    ("cluster", "annotations", "port", "probed"),
    slow_after_first(
        [
            (HOME, {"probe": "false"}, 80, set()),
            (HOME, {"failover": "c2"}, 80, {"c2"}),
            (HOME, {}, 3306, set()),
            ("c1", {}, 3306, set()),
            ("c1", {"probe": "false"}, 80, {"c2"}),
        ],
    ),
)
@on_clusters(3)
async def test_changed_service_applies_to_the_probes_of_every_cluster(
    world, cluster, annotations, port, probed
):
    deploy_web(world)
    await world.begin()
    usual = {"global": "true", "affinity": "none"}
    world.declare(cluster, "web", usual | annotations, port)
    assert await probed_clusters(world) == probed
    world.declare(cluster, "web", usual)
    assert await probed_clusters(world) == {"c1", "c2"}


@pytest.mark.slow
@on_clusters(3)
async def test_slice_that_is_edited_after_a_routine_write_is_repaired(world):
    deploy_web(world)
    await world.begin()
    before = clone(world.stores[HOME].list("EndpointSlice"))
    world.replace_pod("c1", "web")
    await world.clock.sleep(1)
    for one in before:
        world.stores[HOME].put(one)
    assert world.used("web") != addresses(world, *world.names)
    await world.clock.sleep(5)
    assert world.used("web") == addresses(world, *world.names)


@on_clusters(2)
async def test_unprobed_service_leaves_a_dead_node_after_a_routine_write(world):
    for service in ("api", "pay", "web"):
        world.deploy(service, {"c1": 6}, {"probe": str(service != "web").lower()})
    await world.begin()
    world.replace_pod("c1", "web")
    await world.clock.sleep(1)
    world.dark.add(("c1", "b2"))
    assert await world.failover_seconds(["web"]) < 10


@pytest.mark.slow
@pytest.mark.parametrize("place", ["region", pytest.param("zone", marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "policy",
    [{"failover": "c1,c2,*"}, pytest.param({"affinity": "none"}, marks=pytest.mark.slow)],
    ids=str,
)
@on_clusters(12)
async def test_agent_that_cannot_keep_up_still_leaves_a_dark_place(world, place, policy):
    services = [f"s{number}" for number in range(8)]
    for service in services:
        world.deploy(service, dict.fromkeys(world.names[1:], 3), policy)
    await world.begin(settle=12)
    with counting_calls() as world.loop.meter:
        world.loop.seconds_per_unit = 15e-6
        world.churn(30)
        await world.clock.sleep(5)
        assert not world[HOME].local.imports.queue.idle
        if place == "zone":
            world.dark.add(("c1", "a"))
        else:
            world.darken("c1")
        assert await world.failover_seconds(services, 20) < 15


async def stall(world, seconds, times):
    for _ in range(times):
        world.loop.stall(seconds)
        await world.clock.sleep(0.1)


def claims(world):
    """Return the codes of the findings, and the clusters that probes are said to reach."""
    status, metrics = world[HOME].views.status(), world[HOME].views.metrics().decode()
    codes = {one.code for one in assess(status)}
    reached = {one["cluster"] for one in status["routing"]["paths"] if one["state"] == "reachable"}
    assert ("replicator_probes_discarded 1.0" in metrics) == ("probes_discarded" in codes)
    assert ('state="reachable"} 1.0' in metrics) == bool(reached)
    return codes, reached


@on_clusters(3)
async def test_agent_that_keeps_stalling_says_so_and_gives_no_verdict(world):
    deploy_web(world)
    await world.begin()
    world.dark.add("c1")
    await stall(world, 1.4, times=8)
    codes, reached = claims(world)
    assert ("probes_discarded" in codes, reached) == (True, set())
    assert world.goes_to("web") == set(world.names)
    await world.clock.sleep(11)
    codes, reached = claims(world)
    assert ("probes_discarded" in codes, reached) == (False, {"c2"})
    assert world.goes_to("web") == {HOME, "c2"}


@pytest.mark.parametrize(("seconds", "times"), slow_after_first([(2, 1), (0.9, 8)]))
@on_clusters(3)
async def test_single_stall_or_short_pauses_are_not_reported(world, seconds, times):
    deploy_web(world)
    await world.begin()
    await stall(world, seconds, times)
    codes, reached = claims(world)
    assert ("probes_discarded" in codes, reached) == (False, {"c1", "c2"})
