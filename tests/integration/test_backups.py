"""The alerts, ``doctor`` and ``impact`` agree on whether a backup could take over."""

from dataclasses import replace
from random import Random

import pytest

from replicator.failover.probing.result import Result
from replicator.reports.views.probed_ports import doubts_of
from testbed.world.clusterset import HOME
from testbed.world.kubernetes import NAMESPACE
from tests.support.clustersets import command, declare_admin_port, on_clusters, states
from tests.support.work import counting_calls

MAIN, ADMIN = 8080, 9090


def refuse(port, *clusters):
    return lambda world: world.refusing.update((name, "cart", port) for name in clusters)


def lose_half_of_the_probes(world):
    probe, rng = world._probe, Random(0)
    lossy = {address for pod in world.pods["c2", "cart"] for address in pod.addresses.values()}

    async def lossy_probe(source, address, port, seconds):
        if address in lossy and rng.random() < 0.5:
            await world.clock.sleep(seconds)
            return Result.TIMEOUT, seconds
        return await probe(source, address, port, seconds)

    world._probe = lossy_probe


def remove_admin_port(world):
    service = world.stores["c2"].get("Service", NAMESPACE, "cart")
    world.stores["c2"].put(
        service | {"spec": service["spec"] | {"ports": service["spec"]["ports"][:1]}}
    )
    world.scale("c2", "cart", 4)


BACKUPS = {
    "is healthy": (lambda _: None, True),
    "declares a port in vain, as all do": (refuse(ADMIN, "c1", "c2"), True),
    "refuses the main port": (refuse(MAIN, "c2"), False),
    "lacks a port": (remove_admin_port, False),
    "loses half of its probes": (lose_half_of_the_probes, False),
}


def deploy(world, pods, policy):
    world.deploy("cart", pods, policy)
    for name in world.names:
        declare_admin_port(world, name, ADMIN)


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "works"), BACKUPS.values(), ids=BACKUPS)
@on_clusters(3, relays=True)
async def test_all_reports_judge_a_backup_alike_and_none_pages(world, capsys, fault, works):
    deploy(world, {HOME: 0, "c1": 4, "c2": 4}, {"failover": "c1,c2"})
    fault(world)
    await world.begin(settle=120)
    assert await states(world) == ({} if works else {("no_backup", "shop/cart"): 1})
    paths = {row["cluster"]: row for row in world[HOME].views.status()["routing"]["paths"]}
    assert paths["c1"]["without_alternative"]["names"] == ([] if works else ["shop/cart"])
    impact = await command(world, capsys, "impact", "c1")
    assert (impact.status, "clients_fail" in impact.err) == (int(not works), not works), impact.out


@pytest.mark.slow
@pytest.mark.parametrize("refusing", [("c1",), (HOME, "c1")], ids=["the backup", "all"])
@on_clusters(2)
async def test_a_closed_port_of_a_backup_warns_only_if_the_local_pods_serve_it(world, refusing):
    deploy(world, {HOME: 4, "c1": 4}, {})
    refuse(MAIN, *refusing)(world)
    await world.begin(settle=120)
    assert await states(world) == ({} if HOME in refusing else {("no_backup", "shop/cart"): 1})


@on_clusters(2)
async def test_a_service_that_is_not_probed_keeps_a_backup_that_drops_probes(world):
    world.deploy("cart", {HOME: 2, "c1": 2}, {"probe": "false"})
    world.deploy("pay", {HOME: 2, "c1": 2})
    world.unprobed.add("c1")
    await world.begin(settle=30)
    assert await states(world) == {("no_backup", "shop/pay"): 1}


@pytest.mark.slow
@on_clusters(12)
async def test_a_port_that_is_closed_everywhere_is_not_compared_for_each_pair_of_clusters(world):
    deploy(world, dict.fromkeys(world.names, 1), {"affinity": "none"})
    refuse(ADMIN, *world.names)(world)
    await world.begin(settle=60)
    doubts = doubts_of(world[HOME].local.imports.router, world[HOME].views.drains.prober)
    [(key, routes)] = world[HOME].local.imports.router.summaries.items()
    [route] = routes.values()

    def calls_with(clusters):
        narrowed = replace(route, active=route.active[:clusters])
        with counting_calls() as calls:
            assert doubts.needed(key, narrowed, narrowed.active) == set()
        return calls()

    assert calls_with(12) < 1.5 * calls_with(6)
