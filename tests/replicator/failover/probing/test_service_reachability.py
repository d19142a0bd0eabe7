"""Service verdicts on a simulated path."""

from dataclasses import replace
from random import Random

import pytest

from clusters.model import Port, ServiceKey
from replicator.failover.probing import saved_state
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import Reachability, VerdictScope
from tests.replicator.failover.probing.service_paths import (
    DETECTION_SECONDS,
    FAILURES,
    WHOLE,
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

pytestmark = pytest.mark.extended


def blocked(**options):
    path = simulated(**options).run(20).fail(of_cart).run(DETECTION_SECONDS)
    assert aside(path) == {CART}
    return path


@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize("cart", [pods(1), pods(3), spread(size=20), two_ports(20)])
@pytest.mark.parametrize("seed", range(4))
def test_blocked_service_is_set_aside_and_recovers_after_the_recovery_delay(seed, cart, result):
    path = simulated(cart, seed=seed).run(40 + seed).fail(of_cart, result)
    assert aside(path.run(5.9)) == set()
    assert aside(path.run(DETECTION_SECONDS - 5.9)) == {CART}
    assert aside(path.run(30).heal().run(10)) == {CART}
    assert path.run(RETURN_SECONDS - 10).monitor.path.verdicts == {}
    assert (path.states, path.zone_history) == (["reachable"], [])


def test_most_services_blocked_at_once_are_all_set_aside_in_time():
    path = simulated(number=20).run(20).fail(lambda target: not of_cart(target))
    assert aside(path.run(DETECTION_SECONDS)) == set(others(20))


def test_blocked_service_on_standby_gets_its_verdict():
    path = simulated()
    path.source.standby = {CART}
    assert aside(path.run(20).fail(of_cart).run(DETECTION_SECONDS)) == {CART}


def five_ports():
    return [replace(pod, ports=tuple(Port(f"p{n}", 8000 + n) for n in range(5))) for pod in pods(3)]


def test_service_whose_fifth_port_works_is_not_set_aside():
    path = simulated(five_ports(), 2).run(20)
    path.fail(lambda one: of_cart(one) and one.kind.port != 8004, Result.REFUSED)
    assert not any(path.run(1).monitor.path.set_aside for _ in range(40))


def test_service_that_admits_probes_only_on_its_fifth_port_gets_a_verdict():
    path = simulated(five_ports(), 2).fail(lambda one: of_cart(one) and one.kind.port != 8004)
    assert aside(path.run(20).fail(of_cart).run(DETECTION_SECONDS)) == {CART}


def test_service_with_more_ports_than_probes_test_is_not_set_aside():
    ports = tuple(Port(f"p{n}", 8000 + n) for n in range(40))
    path = simulated([replace(pod, ports=ports) for pod in pods(2)], 1).run(10)
    path.fail(lambda one: of_cart(one) and one.kind.port != 8039, Result.REFUSED)
    assert path.run(30).monitor.path.set_aside == set()


@pytest.mark.parametrize("in_use", [True, False])
def test_recovery_of_a_last_resort_is_noticed_within_two_seconds(in_use):
    path = blocked(cart=pods(2)).run(8)
    path.source.last_resort, path.source.standby = {CART}, set() if in_use else {CART}
    assert path.run(1).heal().run(2).monitor.path.verdicts[WHOLE].recovering


def test_service_that_never_accepted_a_probe_is_reported_and_moves_nothing():
    path = simulated()
    path.source.standby = {CART}
    path.fail(of_cart).run(15)
    assert path.monitor.path.verdicts[WHOLE].state is Reachability.UNVERIFIED
    assert aside(path.run(100)) == set()
    assert path.heal().run(31).monitor.path.verdicts == {}


def test_port_on_which_nothing_listens_neither_causes_nor_delays_a_verdict():
    path = simulated(two_ports()).fail(lambda one: one.kind.port == 9090, Result.REFUSED).run(200)
    assert path.ever_failing == set()
    assert aside(path.fail(of_cart).run(DETECTION_SECONDS)) == {CART}


def test_one_lost_port_is_reported_and_moves_nothing():
    path = simulated(two_ports()).run(60).fail(lambda target: target.kind.port == 9090).run(60)
    assert path.ever_failing == {VerdictScope("", CART, 9090, "IPv4")}
    assert aside(path) == set()


@pytest.mark.parametrize("survivor", range(12))
def test_service_with_one_accepting_pod_is_never_set_aside(survivor):
    path = simulated(pods(12)).run(20)
    path.fail(lambda one: of_cart(one) and one.address != pods(12)[survivor].address)
    assert not any(aside(path.run(1)) for _ in range(60))


def test_service_with_one_accepting_pod_does_not_stay_unreachable():
    path = blocked(cart=pods(12)).fail(lambda one: of_cart(one) and one.address != "10.1.0.5")
    assert aside(path.run(65)) == set()


@pytest.mark.parametrize("result", FAILURES)
def test_rollouts_in_which_each_pod_fails_briefly_give_no_verdict(result):
    path = simulated(pods(1)).run(20).fail(of_cart, result)
    for generation in range(10):
        path.run(4).publish(CART, pods(1, f"10.2.{generation}."))
    assert path.heal().run(20).ever_failing == set()


@pytest.mark.parametrize("result", FAILURES)
def test_new_pod_does_not_inherit_the_failures_of_a_former_pod_with_its_address(result):
    path = simulated(pods(1)).run(20).fail(of_cart, result)
    for generation in range(10):
        path.run(4).publish(CART, pods(1, f"10.2.{generation % 2}."))
    assert path.heal().run(20).ever_failing == set()


def test_scale_to_zero_gives_no_verdict_and_keeps_the_earlier_success():
    path = simulated().run(20).fail(of_cart).run(4.5)
    path.publish(CART, [])
    assert path.run(120).ever_failing == set()
    path.publish(CART, pods(2, "10.2.0."))
    assert aside(path.run(DETECTION_SECONDS)) == {CART}


def test_opting_out_stops_the_probes_at_once_and_ends_the_verdict():
    path = blocked()
    path.source.opted_out.add(CART)
    path.monitor.changed([CART])
    before = len(path.probes)
    assert aside(path.run(6)) == set()
    assert not any(of_cart(one.target) for one in path.probes[before:])
    assert CART not in {scope.service for scope in path.run(320).monitor.state.verdicts}


@pytest.mark.parametrize("port", [8080, 9090])
@pytest.mark.parametrize("gap", [0, 60])
def test_recreated_service_or_new_port_returns_only_through_accepted_probes(gap, port):
    old, cart = blocked(), pods(2, "10.2.0.", port)
    old.publish(CART, [])
    old.run(gap).publish(CART, cart)
    assert all(aside(old.run(1)) == {CART} for _ in range(320))
    new = new_leader({CART: cart} | others(19), old).fail(of_cart)
    assert aside(new) == aside(new.run(30)) == aside(new.heal().run(9)) == {CART}
    assert new.run(RETURN_SECONDS - 9).monitor.path.verdicts == {}


@pytest.mark.parametrize("number", [0, 3])
def test_replacing_the_pod_that_kept_failing_resets_the_recovery_delay(number):
    path = simulated(pods(1), number)
    for _ in range(3):
        assert path.heal().run(30).fail(of_cart, Result.REFUSED).run(15).monitor.path.set_aside
    path.publish(CART, pods(1, "10.2.0."))
    assert path.heal().run(13).monitor.path.set_aside == set()


def test_turning_service_probes_off_discards_their_verdicts():
    path = blocked()
    path.monitor.eligibility.services = False
    assert path.run(1).monitor.path.verdicts == {}
    assert not any(one.unreachable for one in path.monitor.state.verdicts.values())


@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize("seconds", [1, 3, 7, 60])
def test_outage_of_the_cluster_gives_no_service_verdict(seconds, result):
    path = simulated().run(20).fail(result=result).run(seconds).heal().run(30)
    assert (path.ever_failing, path.state) == (set(), "reachable")


def test_outage_of_a_zone_gives_no_verdict_on_the_service_that_runs_only_there():
    path = SimulatedPath({CART: spread("a"), VAULT: spread(net=2)}, probe_services=True).run(20)
    assert path.fail(in_zones("a")).run(60).heal().run(30).ever_failing == {VerdictScope("a")}


def test_new_leader_keeps_the_verdict_and_the_earlier_successes():
    saved = blocked().run(20).monitor.state
    path = simulated(seed=7, saved=saved)
    assert aside(path) == {CART}
    assert path.fail(of_cart).run(60).monitor.state.verdicts == saved.verdicts
    victim = ServiceKey("shop", "s3")
    path = simulated(seed=8, saved=saved).fail(lambda target: target.kind.service == victim)
    assert aside(path.run(15)) == {victim}


def of_admin(target):
    return target.kind.port == 9090


@pytest.mark.parametrize("entries", [4000, 75])
def test_new_leader_sets_no_service_aside_that_lost_only_one_port(monkeypatch, entries):
    monkeypatch.setattr(saved_state, "SAVED_ENTRIES", entries)
    ports = two_ports()[0].ports
    services = {key: [replace(pod, ports=ports) for pod in one] for key, one in others(60).items()}
    old = SimulatedPath(services, probe_services=True).run(10).fail(of_admin).run(20)
    assert (len(old.monitor.path.verdicts), aside(old)) == (60, set())
    new = new_leader(services, old).fail(of_admin)
    assert aside(new) == set()
    assert all(scope.port for scope in new.run(20).ever_failing)


@pytest.mark.parametrize("main", [Port("mysql", 3306), Port("dns", 53, "UDP")])
def test_lost_side_port_of_a_service_whose_main_port_is_skipped_moves_nothing(main):
    cart = [replace(pod, ports=(main, Port("admin", 9090))) for pod in pods(3)]
    old = simulated(cart).run(20).fail(of_admin).run(30)
    new = new_leader({CART: cart} | others(19), old).fail(of_admin)
    assert aside(new) == set()
    for path in (old, new.run(30)):
        assert {scope.port for scope in path.ever_failing | {*path.monitor.path.verdicts}} == {9090}


def test_timeouts_around_a_stalled_event_loop_give_no_verdict():
    path = simulated().run(20).fail(of_cart)
    for _ in range(10):
        path.run(5).now += 1.5
    assert path.heal().run(10).ever_failing == set()


@pytest.mark.slow
@pytest.mark.parametrize("seed", slow_after_first(range(2)))
def test_loss_restarts_and_stalls_for_thirty_minutes_give_no_verdict(seed):
    services = others(10, size=1) | {CART: spread(), VAULT: spread("ab", 1, net=2)}
    path = SimulatedPath(services, seed=seed, probe_services=True)
    disturb(path, services, path.publish, Random(seed))
    assert (path.ever_failing, path.states) == (set(), ["reachable"])
