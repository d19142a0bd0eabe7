"""Verdicts on the parts of the agent's own cluster."""

import asyncio
from math import inf
from random import Random

import pytest

from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import VerdictScope
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.replicator.failover.probing.local_path import local
from tests.replicator.failover.probing.service_paths import FAILURES, disturb
from tests.replicator.failover.probing.zone_layouts import in_zones, services, spread
from tests.support.probing import (
    CART,
    RETURN_SECONDS,
    VAULT,
    FakeProbeTargets,
    pods,
    zones_of,
)

DETECTION_SECONDS = 5


def isolate(path, unreachable):
    path.cut_at = path.now
    return path.fail(unreachable)


def withheld(path):
    return {scope.zone for scope, one in path.monitor.path.verdicts.items() if one.withheld}


@pytest.mark.extended
@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize(("zones", "size"), [("ab", 1), ("ab", 6), ("abc", 2), ("abcd", 20)])
@pytest.mark.parametrize("seed", range(4))
def test_dark_local_zone_is_set_aside_and_recovers(seed, zones, size, result):
    path = local(services(1 + seed, zones, size), seed).run(10 + seed / 2)
    assert path.fail(in_zones("a"), result).run(DETECTION_SECONDS + 0.5).dead_zones == {"a"}
    assert path.run(20).heal().run(RETURN_SECONDS).zone_history == [{"a"}, set()]


def test_cluster_with_one_zone_is_not_probed():
    assert local({CART: spread("a") + pods(2, "10.9.0.")}).run(30).probes == []


def test_local_cluster_as_a_whole_never_gets_a_verdict():
    path = local({CART: spread()}).run(10).fail().run(30)
    assert (path.states, path.monitor.path.set_aside) == ([], set())


@pytest.mark.parametrize("zones", ["ab", "abc", "abcd"])
@pytest.mark.parametrize("seed", range(4))
def test_leader_in_an_isolated_zone_sets_none_aside_even_when_the_isolation_ends(seed, zones):
    path = isolate(local(services(3, zones), seed).run(10 + seed / 4), in_zones("bcd")).run(30)
    assert withheld(path) == set(zones[1:])
    assert not any(one.unreachable for one in path.monitor.state.verdicts.values())
    path.cut_at = inf
    assert (path.heal().run(30).zone_history, withheld(path)) == ([], set())


@pytest.mark.parametrize(("zones", "size"), [("ab", 3), ("abc", 1), ("abc", 3)])
def test_leader_that_reaches_only_its_node_and_other_clusters_sets_none_aside(zones, size):
    path = local({CART: spread(zones, size)}).run(10).fail(lambda target: target.node != "a0")
    assert path.run(60).zone_history == []


def test_two_answering_zones_suffice_while_other_clusters_are_down():
    path = isolate(local({CART: spread()}).run(10), in_zones("a"))
    assert path.run(DETECTION_SECONDS).dead_zones == {"a"}


def test_second_dark_zone_is_set_aside_only_when_the_first_has_no_pods_left():
    path = local({CART: spread("abcd")}).run(10).fail(in_zones("a")).run(10)
    assert (path.fail(in_zones("ab")).run(20).dead_zones, withheld(path)) == ({"a"}, {"b"})
    path.publish(CART, [pod for pod in spread("abcd") if pod.zone != "a"])
    assert path.run(10).zone_history == [{"a"}, {"b"}]


@pytest.mark.parametrize("zones", ["ab", "abc"])
@pytest.mark.parametrize("seconds_dark", [0, 10])
def test_new_leader_sets_a_zone_aside_that_only_its_predecessor_reached(zones, seconds_dark):
    published = services(20, zones)
    saved = local(published).run(10).fail(in_zones("a")).run(seconds_dark).monitor.state
    path = local(published, 7, saved).fail(in_zones("a"))
    assert path.dead_zones == ({"a"} if seconds_dark else set())
    assert not path.monitor.unconfirmed
    assert path.run(4).dead_zones == {"a"}


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "zones"), [(0, "ab"), (1, "abc")])
def test_loss_restarts_and_stalls_for_thirty_minutes_give_no_verdict(seed, zones):
    published = services(3, zones)
    path = local(published, seed)
    disturb(path, published, path.publish, Random(seed))
    assert path.ever_failing == set()


@pytest.mark.parametrize(
    ("remote", "dark", "exclude", "expected"),
    [
        ({"west": {CART: pods(2, "10.2.0.")}}, ("10.1.0.",), (), {"a"}),
        ({"west": {CART: pods(2, "10.2.0.")}}, ("10.1.0.", "10.2."), (), set()),
        ({"west": {CART: pods(2, "10.2.0.")}}, ("10.1.0.",), ("here",), set()),
        ({"west": {}}, ("10.1.0.",), (), set()),
        ({}, ("10.1.0.",), (), {"a"}),
    ],
)
@in_virtual_time
async def test_prober_lets_another_cluster_break_the_tie_between_two_zones(
    remote, dark, exclude, expected
):
    lost = ()

    async def dial(address, _, seconds):
        await asyncio.sleep(seconds if address.startswith(lost) else 0.001)
        return Result.TIMEOUT if address.startswith(lost) else Result.ACCEPTED, 0.001

    source = FakeProbeTargets(here={CART: spread("ab")}, **remote)
    prober = Prober(source, VirtualClock(), dial, lambda: Scope(exclude=exclude))
    task = asyncio.create_task(prober.run())
    await asyncio.sleep(10)
    assert "here" not in prober.paths
    lost = dark
    await asyncio.sleep(DETECTION_SECONDS)
    assert task.cancel()
    assert (zones_of(prober.paths["here"]) if "here" in prober.paths else set()) == expected


@pytest.mark.parametrize("zones", ["a", "abc"])
@pytest.mark.parametrize("result", FAILURES)
def test_dead_local_pod_beside_a_database_is_set_aside_alone(zones, result):
    cart = spread(zones, 3 // len(zones))
    path = local({CART: cart, VAULT: pods(1, "10.9.0.", 3306, zone="a")})
    path.monitor.eligibility.services = True
    path.run(10).fail(lambda one: one.address == cart[0].address, result).run(15)
    assert [scope.address for scope in path.monitor.path.set_aside] == [cart[0].address]
    assert path.heal().run(RETURN_SECONDS).monitor.path.verdicts == {}


@pytest.mark.parametrize("zones", ["a", "abc"])
def test_leader_on_an_isolated_node_sets_no_local_pod_aside(zones):
    path = local({CART: spread(zones, 3)})
    path.monitor.eligibility.services = True
    isolate(path.run(10), lambda one: one.node != "a0")
    assert not any(path.run(1).monitor.path.set_aside for _ in range(40))


def with_services(published):
    path = local(published)
    path.monitor.eligibility.services = True
    return path.run(10)


def kinds(path):
    return {scope.kind for scope in path.monitor.path.set_aside}


@pytest.mark.parametrize("zones", ["a", "abc"])
def test_dead_local_node_is_set_aside(zones):
    path = with_services(services(3, zones, 3)).fail(lambda one: one.node == "a1")
    assert path.run(7).monitor.path.set_aside == {VerdictScope(node="a1")}


@pytest.mark.parametrize("result", [Result.REFUSED, Result.NO_ROUTE])
def test_local_service_whose_pods_are_all_dead_is_set_aside_while_other_pods_answer(result):
    path = with_services({CART: spread("a"), VAULT: spread(net=2)})
    path.fail(lambda one: one.kind.service == CART, result)
    assert path.run(10).monitor.path.set_aside == {VerdictScope(service=CART)}


@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize("without_kubernetes", [False, True])
def test_all_local_pods_are_set_aside_only_for_refusals_on_machines(without_kubernetes, result):
    path = with_services({CART: spread("a")[:1], VAULT: spread("a", net=2)})
    path.source.without_kubernetes = without_kubernetes
    set_aside = path.fail(lambda _: True, result).run(15).monitor.path.set_aside
    moves = without_kubernetes and result is Result.REFUSED
    assert {scope.service for scope in set_aside} == ({CART, VAULT} if moves else set())


def test_local_service_that_times_out_on_answering_nodes_is_reported_and_stays_in_use():
    path = with_services({CART: spread("a"), VAULT: spread(net=2)})
    path.fail(lambda one: one.kind.service == CART)
    assert not any(path.run(1).monitor.path.set_aside for _ in range(120))
    assert path.monitor.path.verdicts[VerdictScope(service=CART)].withheld


@pytest.mark.parametrize(("size", "set_aside"), [(1, {VerdictScope(service=CART)}), (2, set())])
def test_silent_local_service_is_set_aside_only_if_it_has_a_single_pod(size, set_aside):
    path = with_services({CART: spread("a")[:size], VAULT: spread(net=2)})
    assert (
        path.fail(lambda one: one.kind.service == CART).run(20).monitor.path.set_aside == set_aside
    )


def test_local_pods_that_routing_cannot_turn_off_get_no_verdict():
    path = local({CART: spread(), VAULT: spread(net=2)})
    path.source.standby = {CART}
    path.monitor.eligibility.services = True
    assert path.run(10).fail(lambda one: one.kind.service == CART).run(30).ever_failing == set()


def test_leader_that_reaches_other_clusters_but_no_other_local_node_sets_nothing_aside():
    path = with_services(services(3, "abc", 3)).fail(lambda one: one.node != "a0")
    assert not any(kinds(path.run(1)) for _ in range(40))


def test_pods_of_two_dark_local_zones_are_set_aside_but_not_their_zones_or_nodes():
    path = with_services(services(3, "abc", 3)).fail(in_zones("bc")).run(20)
    assert (kinds(path), len(path.monitor.path.set_aside)) == ({"endpoint"}, 18)
