"""Services whose IP families differ between clusters, or change, are routed and shown correctly."""

import re

import pytest

from clusters.multicluster import service_import
from testbed.virtual.object_store import clone
from testbed.world.network import Fault
from tests.integration.dual_stack_clusterset import FAMILIES, OTHER, in_modelled_time
from tests.support.slow_cases import slow_after_first

either_family = pytest.mark.parametrize("family", slow_after_first(FAMILIES))


def headless(dual_stack, placement, family, *, members=False):
    """Return clusters in which the clients' headless Service nats has only one family."""
    world = dual_stack({"nats": placement})
    world.set_families("east", "nats", family)
    for cluster in () if members else world.clusters.values():
        for pod in cluster.pods:
            pod.hostname = None
        cluster.set_state(cluster.pods, "ready")
    return world


async def in_use(world, service):
    [route] = (await world.command(f"explain shop/{service} -o json")).document["routes"]
    return {row["cluster"]: row["in_use"] for row in route["clusters"]}


@either_family
@in_modelled_time
async def test_a_headless_service_lists_no_address_of_a_dead_pod(dual_stack, family):
    async with headless(dual_stack, "/aabb/", family) as world:
        await world.start(5)
        dead, *alive = world.clusters["west"].pods
        world.network.faults.append(Fault("drop", "west", "pod", dead))
        await world.sleep(20)
        assert world.addresses("nats", family) == {pod.addresses[family] for pod in alive}
        assert world.addresses("nats", OTHER[family]) == set()
        out = (await world.command("explain shop/nats")).out
        assert "the clients' Service does not have its address family" in out
        assert "pending" not in out

        service = world.service("nats")
        service["spec"]["ipFamilyPolicy"] = "PreferDualStack"
        world.east.store.put(service)
        await world.sleep(20)
        for one in FAMILIES:
            assert world.addresses("nats", one) == {pod.addresses[one] for pod in alive}


@pytest.mark.slow
@either_family
@pytest.mark.parametrize("affinity", ["local", "none"])
@pytest.mark.parametrize("fault", ["deleted", "unreachable"])
@in_modelled_time
async def test_the_other_family_is_the_last_resort_of_a_headless_service(
    dual_stack, family, affinity, fault
):
    async with headless(dual_stack, "/ab/ab", family) as world:
        world.set_families("north", "nats", OTHER[family])
        world.east.annotate("nats", "affinity", affinity)
        await world.start(5)
        assert world.goes_to("nats", OTHER[family]) == set()
        if fault == "deleted":
            world.set_exported("west", "nats", exported=False)
        else:
            world.block("west")
        await world.sleep(15)
        assert "north" in world.goes_to("nats", OTHER[family])
        assert (await in_use(world, "nats"))["north"] == 2
        assert "pending" not in (await world.command("explain shop/nats")).out


@pytest.mark.slow
@either_family
@in_modelled_time
async def test_members_keep_their_names_in_a_family_that_the_service_lacks(dual_stack, family):
    async with headless(dual_stack, "/ab/ab", family, members=True) as world:
        world.set_families("north", "nats", OTHER[family])
        await world.start(5)
        assert world.goes_to("nats", OTHER[family]) == {"west", "north"}


async def migrate(world, family):
    """Export db from west in one family, then from north in the other, and end west's export."""
    world.set_families("west", "db", family)
    world.set_families("north", "db", OTHER[family])
    for name in ("east", "north"):
        world.set_exported(name, "db", exported=False)
    await world.start(5)
    [address] = world.service("db")["spec"]["clusterIPs"]
    world.set_exported("north", "db", exported=True)
    await world.sleep(2)
    assert world.service("db")["spec"]["clusterIPs"] == [address]
    world.set_exported("west", "db", exported=False)
    await world.sleep(5)
    assert world.service("db")["spec"]["clusterIP"] == address


async def follow_doctor(world):
    """Delete the Services that doctor names, and check that this satisfies it."""
    done = await world.command("doctor -o json")
    assert done.status == 1
    assert "give the clients' Service" not in done.out
    [cause] = done.document["causes"]
    [(namespace, name)] = re.findall(r"`kubectl -n (\S+) delete service (\S+)`", cause["cure"])
    for cluster in cause["seen_in"]:
        world.clusters[cluster].store.remove("Service", namespace, name)
    await world.sleep(5)
    done = await world.command("doctor")
    assert done.status == 0, done.out


@either_family
@in_modelled_time
async def test_an_import_follows_its_exports_to_the_other_family(dual_stack, family):
    async with dual_stack({"db": "/ab/ab"}) as world:
        await migrate(world, family)
        spec = world.east.store.get("ServiceImport", "shop", "db")["spec"]
        assert spec["ipFamilies"] == [family, OTHER[family]]
        assert spec["ips"] == world.service("db")["spec"]["clusterIPs"]
        assert world.goes_to("db", OTHER[family]) == {"north"}
        await follow_doctor(world)
        assert world.service("db")["spec"]["ipFamilies"] == [OTHER[family]]
        assert world.goes_to("db", OTHER[family]) == {"north"}


@pytest.mark.slow
@in_modelled_time
async def test_doctor_finds_a_dead_clusterset_ip_under_a_crd_without_families(
    dual_stack, monkeypatch
):
    def pruned(*arguments):
        spec = spec_of(*arguments)
        spec.pop("ipFamilies", None)
        return spec

    spec_of = service_import._spec
    monkeypatch.setattr(service_import, "_spec", pruned)
    async with dual_stack({"db": "/ab/ab"}) as world:
        await migrate(world, "IPv4")
        await world.sleep(10)  # The failback delay
        await follow_doctor(world)


@pytest.mark.slow
@either_family
@in_modelled_time
async def test_doctors_step_repairs_an_import_whose_exports_drop_a_family(dual_stack, family):
    async with dual_stack({"db": "/ab/ab"}) as world:
        await world.start(5)
        for name in ("west", "north"):
            world.set_families(name, "db", family)
        await world.sleep(5)
        out = (await world.command("doctor")).out
        assert f"stop exporting {OTHER[family]} from east" in out
        world.set_exported("east", "db", exported=False)
        await world.sleep(5)
        await follow_doctor(world)
        assert world.service("db")["spec"]["ipFamilies"] == [family]


@pytest.mark.slow
@either_family
@in_modelled_time
async def test_a_single_stack_cluster_is_not_told_to_delete_its_clusterset_ip(dual_stack, family):
    async with dual_stack({"db": "/ab/ab"}) as world:
        world.east.store.services.families = (family,)
        await migrate(world, family)
        before = clone(world.east.store.list("Service"))
        out = (await world.command("explain shop/db")).out
        assert f"in north {family} addresses" in out
        assert "delete" not in out
        assert "give the clients' Service" not in out
        await world.sleep(10)
        assert world.east.store.list("Service") == before


@pytest.mark.slow
@either_family
@in_modelled_time
async def test_only_the_second_family_of_a_global_service_is_dropped_by_an_edit(dual_stack, family):
    async with dual_stack({"web": "/ab/"}) as world:
        world.set_families("west", "web", family)
        await world.start(10)
        out = (await world.command("doctor")).out
        assert ("recreate the clients' Service" in out) == (family == "IPv6")


@either_family
@in_modelled_time
async def test_a_lost_family_of_two_services_is_named_and_moves_nothing(dual_stack, family):
    async with dual_stack({"web": "/ab/ab", "api": "/ab/ab"}) as world:
        await world.start(5)
        world.block("west", family)
        await world.sleep(20)
        done = await world.command("doctor")
        assert f"shop/api, shop/web no longer accepts probes (over {family})" in done.out
        assert done.status == 1
        assert world.goes_to("web", family) == {"west"}
        await world.drain("west")
        assert world.goes_to("web", family) == {"north"}


@pytest.mark.parametrize("families", slow_after_first([(FAMILIES,), (["IPv4"],), (["IPv6"],)]))
@in_modelled_time
async def test_impact_counts_a_dual_stack_pod_once(dual_stack, families):
    async with dual_stack({"web": "/abc/ab"}) as world:
        world.set_families("east", "web", *families)
        world.east.annotate("web", "min-ready", "3")
        await world.start(5)
        items = (await world.command("impact west -o json")).document["items"]
        [row] = [row for row in items if row["clients_in"] == "east"]
        assert (row["effect"], row["ready"], row["min_ready"]) == ("below_min_ready", 2, 3)
        assert (await in_use(world, "web"))["west"] == 3 * len(families)


@pytest.mark.slow
@in_modelled_time
async def test_impact_counts_the_family_that_falls_below_min_ready(dual_stack):
    async with dual_stack({"web": "/abc/abc"}) as world:
        north = world.clusters["north"]
        del north.pods[0].addresses["IPv6"]
        north.set_state(north.pods, "ready")
        world.east.annotate("web", "min-ready", "3")
        await world.start(5)
        assert "2 ready endpoints, min-ready 3" in (await world.command("impact west")).out


@pytest.mark.slow
@in_modelled_time
async def test_a_dry_run_counts_a_dual_stack_pod_behind_a_health_service_once(dual_stack):
    async with dual_stack({"web": "/abc/ab"}) as world:
        for name in ("west", "north"):
            world.clusters[name].annotate("web", "health-service", "web-health")
        await world.start(5)
        items = (await world.command("drain west --dry-run -o json")).document["items"]
        assert [row["ready"] for row in items if row["output"] == "health-service"] == [2]


@either_family
@in_modelled_time
async def test_explain_shows_no_use_of_a_family_that_the_service_lacks(dual_stack, family):
    async with dual_stack({"web": "/ab/"}) as world:
        world.set_families("east", "web", family)
        world.set_families("west", "web", OTHER[family])
        await world.start(5)
        assert await in_use(world, "web") == {"west": 0}
        assert "pending" not in (await world.command("explain shop/web")).out
