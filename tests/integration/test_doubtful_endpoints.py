"""Traffic follows what the probes see: of pods that never answered, and of a silent cluster."""

import shutil
from contextlib import asynccontextmanager

import pytest

from replicator.failover.probing.result import Result
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import (
    addresses_in_use,
    clusters_in_use,
    follow,
    on_api_servers,
    run_pods,
)
from tests.support.slow_cases import slow_after_first

NAMES = "fjord", "west", "north"
WEST, NORTH = {"west"}, {"north"}
ACTIVE_AND_PASSIVE = {"replicator.dev/failover": "west,north"}
STALE = 70


@asynccontextmanager
async def clusterset(folder, capsys=None, *, west=4, north=4, policy=None, **options):
    """Yield clusters whose clients are in fjord, and the addresses of cart in west."""
    async with on_api_servers(folder, capsys) as agents:
        agents.deploy("fjord", pod=None, annotations=GLOBAL | (policy or {}), **options)
        addresses = run_pods(agents, "west", west, **options)
        run_pods(agents, "north", north, **options)
        yield agents, addresses


def reject_probes(agents, addresses):
    agents.surroundings.dial.fail(lambda probe: probe.address in addresses, Result.REFUSED)


async def replace_leader(agents):
    await agents.kill("fjord")
    shutil.rmtree(agents.folder / "fjord/state")
    await agents.start("fjord")


async def said(agents, *command):
    done = await agents.command(*command)
    return done.status, " ".join(done.out.split())


# Pods that never answered


@pytest.mark.slow
@pytest.mark.parametrize("others", [[], ["web"]], ids=["alone", "beside a working service"])
@in_virtual_time
async def test_clients_leave_pods_behind_a_default_deny_policy_until_it_is_fixed(
    tmp_path, capsys, others
):
    async with clusterset(tmp_path, capsys) as (agents, west):
        agents.deploy_everywhere(*others)
        agents.dropped.update(west)
        await agents.settle(15)
        seen = follow(agents, lambda: clusters_in_use(agents))
        await replace_leader(agents)
        await agents.clock.sleep(30)
        assert seen == [NORTH]
        status, text = await said(agents, "doctor")
        assert status == 1
        for report in (text, (await said(agents, "explain", "shop/cart"))[1]):
            assert "The pods in west are doubtful: they have failed every probe" in report
            assert "Clients do not use them now" in report
        agents.dropped.clear()
        await agents.clock.sleep(30)
        assert clusters_in_use(agents) == WEST | NORTH
        assert (await said(agents, "doctor"))[0] == 0


@pytest.mark.parametrize(
    "first", slow_after_first(["fjord", "north"]), ids=["two clusters", "three clusters"]
)
@in_virtual_time
async def test_an_import_leaves_a_cluster_that_joins_before_its_pods_are_routable(tmp_path, first):
    async with on_api_servers(tmp_path) as agents:
        run_pods(agents, first, 2, annotations={}, export=True)
        await agents.settle(15)
        agents.dropped.update(run_pods(agents, "west", 2, annotations={}, export=True))
        await agents.clock.sleep(15)
        assert clusters_in_use(agents, imported=True) == {first}


@in_virtual_time
async def test_the_clients_of_a_single_local_pod_leave_an_unrouted_peer(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys, NAMES[:2]) as agents:
        run_pods(agents, "fjord", 1, annotations=GLOBAL | {"replicator.dev/affinity": "none"})
        agents.dropped.update(run_pods(agents, "west", 1))
        await agents.settle(20)
        assert clusters_in_use(agents) == {"fjord"}
        assert (await said(agents, "doctor"))[0] == 1


@pytest.mark.parametrize(("west", "fault"), [(3, "refused"), (12, "dropped")])
@in_virtual_time
async def test_two_working_pods_are_preferred_to_more_that_never_answered(tmp_path, west, fault):
    async with clusterset(tmp_path, west=west, north=2) as (agents, addresses):
        if fault == "refused":
            reject_probes(agents, addresses)
        else:
            agents.dropped.update(addresses)
        await agents.settle(15)
        assert clusters_in_use(agents) == NORTH


@pytest.mark.parametrize("options", [{"target": 3306}, {"ports": ["http/UDP"]}], ids=str)
@in_virtual_time
async def test_an_unprobed_service_does_not_fail_over_to_an_unrouted_cluster(tmp_path, options):
    async with clusterset(tmp_path, **options) as (agents, west):
        agents.deploy_everywhere("web")
        agents.dropped.update([*west, agents.addresses("west", "web")[0]])
        await agents.settle(15)
        assert clusters_in_use(agents) == NORTH


@pytest.mark.parametrize("rest", slow_after_first(["one pod", "drained", "below min-ready"]))
@in_virtual_time
async def test_a_policy_that_rejects_only_the_agent_overrides_neither_capacity_nor_a_drain(
    tmp_path, capsys, rest
):
    sizes = {"west": 12, "north": 1} if rest == "one pod" else {}
    policy = {"replicator.dev/min-ready": "6"} if rest == "below min-ready" else {}
    async with clusterset(tmp_path, capsys, policy=policy, **sizes) as (agents, west):
        agents.deploy_everywhere("web")
        reject_probes(agents, west)
        await agents.settle(1)
        if rest == "drained":
            await agents.decide("fjord", "drain", "north", "drained")
        await agents.clock.sleep(30)
        assert clusters_in_use(agents) == (WEST if rest == "drained" else WEST | NORTH)
        status, text = await said(agents, "doctor")
        assert (status, "Clients still use them" in text) == (1, True)


@pytest.mark.slow
@in_virtual_time
async def test_dropped_probes_do_not_overrule_a_failover_list_but_fail_doctor(tmp_path, capsys):
    async with clusterset(tmp_path, capsys, policy=ACTIVE_AND_PASSIVE) as (agents, west):
        agents.dropped.update(west)
        await agents.settle(40)
        assert clusters_in_use(agents) == WEST
        status, text = await said(agents, "doctor")
        assert (status, "Clients still use them" in text) == (1, True)


@pytest.mark.slow
@in_virtual_time
async def test_a_new_service_whose_probes_are_slow_is_never_turned_off(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy("fjord", pod=None)
        run_pods(agents, "north", 2)
        await agents.settle(15)
        seen = follow(agents, lambda: clusters_in_use(agents))
        agents.dropped.update(run_pods(agents, "west", 2))
        await agents.clock.sleep(2)
        agents.dropped.clear()
        await agents.clock.sleep(30)
        assert seen == [NORTH, WEST | NORTH]


# Silent clusters


@pytest.mark.parametrize(
    "policy", slow_after_first([{}, ACTIVE_AND_PASSIVE]), ids=["shared", "active and passive"]
)
@in_virtual_time
async def test_nothing_moves_if_only_the_agents_stop(tmp_path, policy):
    async with clusterset(tmp_path, policy=policy) as (agents, _):
        await agents.settle(15)
        seen = follow(agents, lambda: addresses_in_use(agents))
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        await replace_leader(agents)
        await agents.clock.sleep(30)
        assert len(seen) == 1


@in_virtual_time
async def test_nothing_moves_if_the_link_between_two_clusters_fails(tmp_path):
    async with on_api_servers(tmp_path, names=NAMES[:2]) as agents:
        run_pods(agents, "fjord", 6, annotations=GLOBAL | {"replicator.dev/affinity": "none"})
        run_pods(agents, "west", 6)
        await agents.settle(15)
        agents.cut_links("west")
        await agents.clock.sleep(STALE)
        assert len(addresses_in_use(agents)) == 12


@pytest.mark.parametrize(("seconds", "expected"), [(3, WEST | NORTH), (20, NORTH)])
@in_virtual_time
async def test_a_region_that_returns_without_its_agents_is_left_unless_it_was_a_blip(
    tmp_path, capsys, seconds, expected
):
    async with clusterset(tmp_path, capsys) as (agents, west):
        await agents.settle(15)
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        agents.dropped.update(west)
        await agents.clock.sleep(seconds)
        agents.dropped.clear()
        await agents.clock.sleep(25)
        await replace_leader(agents)
        await agents.clock.sleep(20)
        assert clusters_in_use(agents) == expected
        for command in (["doctor", "-o", "wide"], ["explain", "shop/cart"]):
            _, text = await said(agents, *command)
            assert ("The endpoints in west are doubtful" in text) == (expected == NORTH)
        await agents.settle(40)
        assert clusters_in_use(agents) == WEST | NORTH


@pytest.mark.slow
@in_virtual_time
async def test_a_pod_that_died_before_the_silence_moves_no_other(tmp_path):
    async with clusterset(tmp_path, west=12, north=12) as (agents, west):
        await agents.settle(15)
        agents.dropped.add(west[0])
        await agents.clock.sleep(30)
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        assert addresses_in_use(agents).intersection(west) == set(west[1:])


@pytest.mark.slow
@in_virtual_time
async def test_an_address_that_fell_silent_and_answers_again_stays_unused_under_a_new_leader(
    tmp_path,
):
    async with clusterset(tmp_path) as (agents, west):
        await agents.settle(15)
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        agents.dropped.add(west[0])
        await agents.clock.sleep(25)
        seen = follow(agents, lambda: clusters_in_use(agents))
        agents.dropped.clear()  # Another service's pod has taken the address.
        await agents.clock.sleep(30)
        await replace_leader(agents)
        await agents.clock.sleep(30)
        assert seen == [NORTH]


@pytest.mark.slow
@in_virtual_time
async def test_a_server_that_refuses_during_its_restart_gets_its_clients_back(tmp_path):
    async with clusterset(tmp_path, west=1, north=1, policy=ACTIVE_AND_PASSIVE) as (agents, west):
        await agents.settle(15)
        await agents.stop("west")
        await agents.clock.sleep(STALE)
        reject_probes(agents, west)
        await agents.clock.sleep(20)
        west.clear()
        await agents.clock.sleep(40)
        assert clusters_in_use(agents) == WEST


@pytest.mark.slow
@pytest.mark.parametrize("policy", [{}, ACTIVE_AND_PASSIVE], ids=["default order", "list"])
@in_virtual_time
async def test_a_service_made_global_during_an_outage_avoids_the_dead_region(tmp_path, policy):
    async with on_api_servers(tmp_path) as agents:
        addresses = run_pods(agents, "west", 2)
        run_pods(agents, "north", 2)
        await agents.settle(20)
        agents.dropped.update(addresses)
        await agents.kill("west")
        await agents.clock.sleep(STALE)
        agents.deploy("fjord", pod=None, annotations=GLOBAL | policy)
        await agents.clock.sleep(1)
        seen = follow(agents, lambda: clusters_in_use(agents))
        await agents.clock.sleep(40)
        await replace_leader(agents)
        await agents.clock.sleep(STALE)
        assert seen == [NORTH]
