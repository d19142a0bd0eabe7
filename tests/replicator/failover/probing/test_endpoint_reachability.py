"""Single failing endpoints on a simulated path."""

from dataclasses import replace
from random import Random

import pytest

from clusters.model import Port
from replicator.failover.probing.reachability import Result
from tests.replicator.failover.probing.service_paths import (
    DETECTION_SECONDS,
    FAILURES,
    aside,
    disturb,
    new_leader,
    of_cart,
    others,
    simulated,
    two_ports,
)
from tests.replicator.failover.probing.zone_layouts import in_zones, spread
from tests.support.probing import CART, RETURN_SECONDS, VAULT, SimulatedPath, pods
from tests.support.slow_cases import slow_after_first

DEAD = "10.1.0.2"


def is_dead(target):
    return target.address == DEAD


def failing(path):
    found = {}
    for scope in sorted(scope for scope in path.monitor.path.verdicts if scope.address):
        found[scope.service] = (*found.get(scope.service, ()), scope.address)
    return found


def addresses_aside(path):
    return {scope.address for scope in path.monitor.path.set_aside}


def with_dead_pod(cart=None, number=3):
    path = simulated(cart, number).run(20).fail(is_dead).run(45)
    assert failing(path) == {CART: (DEAD,)}
    return path


@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize("seed", slow_after_first(range(4)))
def test_dead_node_of_twenty_services_is_set_aside_within_18_seconds_and_recovers(seed, result):
    services = {key: pods(2 + seed % 3) for key in others(20)}
    path = SimulatedPath(services, seed=seed, probe_services=True).run(20 + 2 * seed)
    assert failing(path.fail(is_dead, result).run(5.9)) == {}
    assert failing(path.run(12.1)) == dict.fromkeys(services, (DEAD,))
    assert (addresses_aside(path), path.states) == ({DEAD}, ["reachable"])
    assert len(failing(path.heal().run(9))) == 20
    assert path.run(RETURN_SECONDS - 9).monitor.path.verdicts == {}


@pytest.mark.parametrize("size", [2, 3, 6])
def test_pod_that_stays_dead_is_set_aside_before_its_service_returns(size):
    path = simulated(pods(size), 2).run(10).fail(of_cart).run(30).heal().fail(is_dead)
    assert all(addresses_aside(path.run(0.5)) for _ in range(60))
    assert addresses_aside(path) == {DEAD}


def test_dead_pod_outside_the_sample_of_a_large_service_is_set_aside():
    path = simulated(pods(40), 1).run(10).fail(lambda one: of_cart(one) and one.address[-1] == "7")
    assert addresses_aside(path.run(18)) == {f"10.1.0.{n}" for n in (7, 17, 27, 37)}


@pytest.mark.parametrize(("result", "off"), [(Result.REFUSED, set()), (Result.TIMEOUT, {DEAD})])
def test_pod_with_a_skipped_port_is_set_aside_only_if_it_does_not_answer(result, off):
    cart = [replace(pod, ports=(Port("mysql", 3306), Port("admin", 9090))) for pod in pods(3)]
    path = simulated(cart, 1).run(10).fail(is_dead, result).run(20)
    assert (failing(path), addresses_aside(path)) == ({CART: (DEAD,)}, off)


def test_new_pod_at_the_address_of_a_dead_one_does_not_inherit_its_verdict():
    path = with_dead_pod([replace(one, pod=f"old-{n}") for n, one in enumerate(pods(3))])
    path.publish(CART, [replace(one, pod=f"new-{n}") for n, one in enumerate(pods(3))])
    assert failing(path.heal().run(0.5)) == {}


def test_pod_that_never_accepted_is_named_while_another_accepts():
    assert failing(simulated(two_ports(), 3).fail(is_dead).run(60)) == {CART: (DEAD,)}


def test_several_dead_pods_of_a_service_are_all_set_aside():
    path = simulated(pods(4), 3).run(20).fail(lambda one: of_cart(one) and one.address >= DEAD)
    assert failing(path.run(60)) == {CART: (DEAD, "10.1.0.3", "10.1.0.4")}
    assert len(addresses_aside(path)) == 3


def test_eighty_dead_pods_of_two_hundred_are_all_set_aside_within_20_seconds():
    dead = {pod.address for pod in pods(80)}
    path = simulated(pods(200), 0).run(12).fail(lambda one: one.address in dead)
    assert addresses_aside(path.run(20)) == dead


def test_pod_that_flaps_serves_a_doubled_recovery_delay():
    path, delays = simulated(number=1).run(10), []
    for _ in range(4):
        path.fail(is_dead).run(50).heal()
        while not all(one.recovering for one in path.monitor.path.verdicts.values()):
            path.run(0.5)
        answered = path.now
        while failing(path):
            path.run(0.5)
        delays.append(round((path.now - answered) / 10) * 10)
    assert delays == [10, 20, 40, 80]


def test_verdict_outlasts_the_recreation_of_its_service_but_not_its_deletion():
    path = with_dead_pod()
    path.publish(CART, [])
    path.run(20).publish(CART, pods(3))
    assert addresses_aside(path) == addresses_aside(path.run(1)) == {DEAD}
    path.publish(CART, [])
    assert path.run(305).monitor.path.verdicts == {}


def test_second_port_of_a_new_service_is_proven_within_seconds():
    path = simulated(two_ports(), 1).run(3).fail(lambda one: one.kind.port == 9090).run(13)
    assert {scope.port for scope in path.monitor.path.verdicts} == {9090}


def test_finding_ends_when_the_pod_leaves():
    path = with_dead_pod()
    path.publish(CART, pods(1))
    before = len(path.probes)
    assert path.run(0.5).monitor.path.verdicts == {}
    assert not any(is_dead(one.target) for one in path.run(9).probes[before:])


def test_verdict_is_constant_and_outlasts_a_change_of_leader():
    path = with_dead_pod()
    verdicts = path.monitor.path.verdicts
    assert path.run(60).monitor.path.verdicts is verdicts
    new = new_leader({CART: pods(3)} | others(3), path).fail(is_dead)
    assert new.monitor.path.verdicts == verdicts == new.run(30).monitor.path.verdicts
    assert failing(new.heal().run(RETURN_SECONDS)) == {}


@pytest.mark.parametrize("delay", range(4))
def test_dead_pod_does_not_delay_the_verdict_on_its_service_and_stays_off_after_it(delay):
    path = with_dead_pod(two_ports()).run(delay).fail(of_cart).run(DETECTION_SECONDS)
    assert aside(path) == {CART}
    assert addresses_aside(path.fail(is_dead).run(16)) == {DEAD}


def test_dead_pod_stays_off_when_its_zone_fails_and_recovers():
    path = SimulatedPath({CART: spread(), VAULT: spread(net=2)}, probe_services=True).run(20)
    dead = next(pod.address for pod in spread() if pod.zone == "a")
    assert failing(path.fail(lambda one: one.address == dead).run(60)) == {CART: (dead,)}
    assert path.fail(in_zones("a")).run(8).dead_zones == {"a"}
    assert addresses_aside(path.fail(lambda one: one.address == dead).run(15)) == {dead}


def test_port_on_which_only_one_pod_listens_gives_no_finding():
    path = simulated(two_ports(), 3)
    path.fail(lambda one: one.kind.port == 9090 and not is_dead(one), Result.REFUSED)
    assert path.run(200).ever_failing == set()


def test_rollout_whose_old_pods_stay_published_for_five_seconds_gives_no_finding():
    cart, gone = pods(2), set()
    path = simulated(cart, 3).run(20).fail(lambda one: one.address in gone)
    for number in range(10):
        gone.add(cart[0].address)
        cart = [cart[1], replace(cart[0], address=f"10.2.0.{number}")]
        path.run(5).publish(CART, cart)
    assert path.run(20).ever_failing == set()


@pytest.mark.slow
def test_loss_restarts_and_stalls_for_thirty_minutes_give_no_finding():
    services = others(4, size=2) | {CART: two_ports()}
    path = SimulatedPath(services, probe_services=True)
    disturb(path, services, path.publish, Random(0))
    assert path.ever_failing == set()


def test_lost_port_does_not_hide_dead_pods():
    dead = {pod.address for pod in pods(100)[::10]}
    path = simulated(two_ports(100), 1).run(12).fail(lambda one: one.kind.port == 9090).run(15)
    path.fail(lambda one: one.kind.port == 9090 or one.address in dead)
    assert addresses_aside(path.run(20)) == dead


def test_dead_pods_whose_named_port_has_its_own_number_are_set_aside():
    canaries = pods(2, "10.2.0.", 9090)
    path = simulated(pods(3) + canaries, 1).run(10).fail(lambda one: one.kind.port == 9090)
    assert addresses_aside(path.run(15)) == {pod.address for pod in canaries}
