"""Pods that drop SYNs because they are full, and pods that are Ready before they listen."""

from dataclasses import replace
from random import Random

import pytest

from clusters.model import ServiceKey
from replicator.failover.probing.congestion import Congestion
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import VerdictScope
from tests.replicator.failover.probing.local_path import local
from tests.replicator.failover.probing.service_paths import (
    new_leader,
    of_cart,
    others,
    simulated,
)
from tests.replicator.failover.probing.zone_layouts import services, spread
from tests.support.probing import CART, SimulatedPath, losing, pods
from tests.support.slow_cases import slow_after_first


def congested(path):
    return path.monitor.path.congested


@pytest.mark.extended
@pytest.mark.parametrize("share", [0.5, 0.8])
@pytest.mark.parametrize("size", [2, 12])
@pytest.mark.parametrize("seed", slow_after_first(range(2)))
def test_overloaded_service_among_healthy_ones_keeps_its_pods(seed, size, share):
    path = losing(simulated(pods(size), 6, seed=seed).run(10), share, seed, of_cart).run(60)
    assert not any(path.run(1).monitor.path.set_aside for _ in range(60))
    assert congested(path) == {CART}
    assert congested(path.heal().run(155)) == set()


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_dead_node_among_overloaded_ones_is_set_aside_within_ten_seconds(seed):
    path, rng = SimulatedPath(services(4, size=3), probe_services=True, seed=seed), Random(seed)
    losing(path.run(10), 0.5, seed).run(30)
    path.fail(lambda target: target.node == "a1" or rng.random() < 0.5).run(10)
    assert VerdictScope(node="a1") in path.monitor.path.set_aside


def test_refusing_pod_of_an_overloaded_service_is_set_aside():
    path = losing(simulated(pods(6), 6).run(10), 0.6, which=of_cart).run(30)
    busy = path.answer
    path.answer = lambda target: Result.REFUSED if target.address == "10.1.0.1" else busy(target)
    assert {scope.address for scope in path.run(23).monitor.path.set_aside} == {"10.1.0.1"}


@pytest.mark.parametrize("seconds", [1, 4, 20])
def test_outage_of_a_service_is_not_congestion(seconds):
    path = simulated(pods(8), 2).run(10).fail(of_cart).run(seconds).heal()
    assert not any(congested(path.run(1)) for _ in range(30))


def test_congestion_is_forgotten_two_minutes_after_its_evidence_although_a_move_caused_it():
    path = simulated(number=1).run(10)
    path.monitor.headroom.may_get_traffic = True
    losing(path, 0.6, which=of_cart).run(20).heal()
    assert congested(path.run(115)) == {CART}
    assert congested(path.run(20)) == set()


def test_new_leader_keeps_a_report_of_congestion_for_two_minutes():
    path = losing(simulated(number=1).run(10), 0.6, which=of_cart).run(20).heal().run(20)
    path = new_leader({CART: pods(3)} | others(1), path)
    assert congested(path.run(115)) == {CART}
    assert congested(path.run(10)) == set()


@pytest.mark.parametrize("seed", slow_after_first(range(3)))
def test_only_pod_that_drops_most_probes_is_set_aside_and_is_no_congestion(seed):
    path = simulated(pods(3), 2, seed=seed).run(10)
    losing(path, 0.9, seed, lambda target: target.address == "10.1.0.1").run(30)
    reports = [path.run(1).monitor.path for _ in range(120)]
    assert sum(bool(report.set_aside) for report in reports) >= 96
    assert not any(report.congested for report in reports)


def test_timeouts_at_the_single_pod_of_a_service_are_congestion():
    assert congested(losing(simulated(pods(1), 2).run(10), 0.5, which=of_cart).run(40)) == {CART}


def test_stray_timeout_at_another_pod_excuses_a_sick_pod_for_thirty_seconds():
    congestion = Congestion()
    congestion.timed_out("other", 1, 0, 1)
    congestion.timed_out("sick", 9, 21, 31)
    assert congestion.sick_pod is None
    congestion.timed_out("sick", 1, 31, 32)
    assert congestion.sick_pod == "sick"


def test_local_pods_that_get_no_routine_probes_are_measured_while_traffic_may_move_to_them():
    path = losing(local({CART: pods(3)}), 0.6)
    assert path.run(20).probes == []
    path.monitor.headroom.may_get_traffic = True
    assert congested(path.run(30)) == {CART}


@pytest.mark.extended
def test_surge_at_too_many_local_services_to_measure_each_counts_for_all():
    published = services(60)
    path = local(published).run(10)
    path.monitor.schedule.limits.urgent_rate = 20
    path.monitor.headroom.may_get_traffic = True
    assert congested(losing(path, 0.5).run(15)) == set(published)
    assert not path.run(20).monitor.path.loss.percent


@pytest.mark.extended
@pytest.mark.parametrize("may_get_traffic", [True, False])
def test_surge_in_one_large_namespace_counts_for_most_of_it_only_while_traffic_may_move_there(
    may_get_traffic,
):
    idle = {ServiceKey(f"team{n % 2}", f"app{n}"): spread(net=100 + n) for n in range(12)}
    path = SimulatedPath(services(60) | idle, probe_services=True).run(20)
    path.monitor.schedule.limits.urgent_rate = 20
    path.monitor.headroom.may_get_traffic = may_get_traffic
    losing(path, 0.6, which=lambda target: target.kind.service not in idle).run(15)
    assert (len(congested(path)) > 30) == may_get_traffic
    assert congested(path).isdisjoint(idle)


def test_returning_cluster_is_unchecked_until_its_dead_nodes_have_verdicts():
    path = SimulatedPath(services(3, size=3), probe_services=True).run(10).fail().run(20)
    path.fail(lambda target: target.node == "a1")
    reports = [path.run(0.25).monitor.path for _ in range(32)]
    checked = [report for report in reports if report.recovering and not report.unchecked]
    assert checked
    assert all(VerdictScope(node="a1") in report.set_aside for report in checked)


def test_new_leader_awaits_the_check_of_a_cluster_that_answers_again():
    published = {CART: pods(3)} | others(1)
    previous = simulated(number=1).run(10).fail().run(20).heal().run(5)
    path = new_leader(published, previous).run(0.01)
    assert path.monitor.unconfirmed
    path.run(0.5)
    assert (path.monitor.path.recovering, path.monitor.unconfirmed) == (True, True)
    assert (path.run(2).monitor.path.unchecked, path.monitor.unconfirmed) == (set(), False)


@pytest.mark.parametrize("kept", [0, 3])
@pytest.mark.parametrize("result", [Result.REFUSED, Result.TIMEOUT])
def test_new_pod_that_fails_at_first_serves_no_recovery_delay(kept, result):
    path = simulated(number=2).run(10)
    path.publish(CART, pods(kept) + pods(1, "10.1.1."))
    path.fail(lambda target: target.address == "10.1.1.1", result)
    assert path.run(20).monitor.path.set_aside
    assert not path.heal().run(3).monitor.path.set_aside


def test_pod_that_refuses_after_it_has_accepted_serves_a_recovery_delay():
    path = simulated(number=2).run(10)
    path.publish(CART, pods(4))
    path.run(5).fail(lambda target: target.address == "10.1.0.4", Result.REFUSED).run(25)
    assert path.heal().run(9).monitor.path.set_aside


def behind_node_ports():
    nodes = [replace(one, node=f"n{number}") for number, one in enumerate(pods(3, port=30080))]
    return simulated(nodes, 2).run(10)


def interrupt_node_port(path, result):
    path.fail(lambda target: target.node == "n0", result).run(22)
    assert path.monitor.path.set_aside
    return path.heal()


def test_node_port_that_refuses_once_serves_no_recovery_delay_but_a_crash_loop_does():
    path = behind_node_ports()
    assert not interrupt_node_port(path, Result.REFUSED).run(2).monitor.path.set_aside
    for _ in range(5):
        interrupt_node_port(path, Result.REFUSED)
        assert all(path.run(1).monitor.path.set_aside for _ in range(9))


def test_node_port_that_timed_out_serves_a_recovery_delay():
    path = interrupt_node_port(behind_node_ports(), Result.TIMEOUT)
    assert path.run(10).monitor.path.set_aside
