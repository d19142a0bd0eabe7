"""Verdicts and target selection on a simulated path."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Endpoint, Port, ServiceKey
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import Cause
from tests.support.probing import CART, VAULT, SimulatedPath, pods

pytestmark = pytest.mark.extended

seeds = st.integers(0, 2**32)
sizes = st.sampled_from([1, 2, 3, 40])
failures = st.sampled_from([Result.TIMEOUT, Result.REFUSED, Result.NO_ROUTE])


def in_vault(target):
    return target.kind.service == VAULT


def cart_and_vault():
    return {CART: pods(1), VAULT: pods(30, "10.2.0.")}


def many_services(number, **fields):
    return {ServiceKey("shop", f"s{n}"): pods(2, f"10.3.{n}.", **fields) for n in range(number)}


@given(sizes, st.floats(5, 6), st.floats(0.001, 0.3), failures)
def test_outage_and_recovery_are_detected_within_their_time_bounds(size, start, rtt, result):
    path = SimulatedPath({CART: pods(size)}, rtt=rtt).run(start)
    assert path.fail(result=result).run(1.5).state == "reachable"
    assert path.run(1.5 + 2.5 * rtt).state == "unreachable"
    assert path.run(20).heal().run(10).state == "unreachable"
    assert path.run(2.5).states == ["reachable", "unreachable", "reachable"]


@given(sizes, st.floats(5, 6), st.floats(0, 1.4), failures)
def test_cluster_stays_reachable_through_a_short_run_of_failed_probes(size, start, length, result):
    path = SimulatedPath({CART: pods(size)}).run(start).fail(result=result).run(length)
    assert path.heal().run(5).states == ["reachable"]


@pytest.mark.slow
@given(seeds, sizes)
def test_five_percent_loss_changes_neither_routing_nor_checkpoint(seed, size):
    rng = Random(seed)
    path = SimulatedPath({CART: pods(size), VAULT: pods(9, "10.2.0.")}, seed=seed)
    path.fail(lambda target: in_vault(target) or rng.random() > 0.95**2)
    settled = path.run(60).monitor.state
    assert path.run(100).monitor.state == settled
    assert path.states == ["reachable"]


@pytest.mark.slow
@given(st.floats(0.1, 40), st.floats(20, 30))
def test_path_with_repeated_long_outages_stays_off_after_the_third(up, down):
    path = SimulatedPath({CART: pods(1)}).run(2)
    for _ in range(6):
        path.fail().run(down).heal().run(up)
    assert len(path.transitions) <= 6


def test_the_recovery_delay_is_reported_but_not_checkpointed():
    path = SimulatedPath({CART: pods(1)}).run(2).fail().run(5).heal().run(12).fail().run(15)
    down, stored = path.monitor.path, path.monitor.state
    assert (down.recovering, down.detail) == (False, "connections to its endpoints time out")
    waiting = path.heal().run(3).monitor.path
    assert (waiting.state, waiting.recovering) == ("unreachable", True)
    assert "for 20 s" in waiting.detail
    assert path.monitor.state == stored
    assert path.fail().run(4).monitor.path == down


def test_doubled_recovery_delay_resets_after_a_period_without_outages():
    path = SimulatedPath({CART: pods(1)}).run(2).fail().run(5).heal().run(12)
    assert path.fail().run(15).heal().run(12).state == "unreachable"
    assert path.run(400).fail().run(15).heal().run(12).state == "reachable"


@pytest.mark.slow
@given(seeds, failures, st.sampled_from(["zone", "node"]))
def test_dead_zone_or_node_does_not_make_the_cluster_unreachable(seed, result, domain):
    endpoints = pods(200, **{domain: "a"}) + pods(1, "10.2.0.", **{domain: "b"})
    path = SimulatedPath({CART: endpoints}, seed=seed).run(5)
    path.fail(lambda target: getattr(target, domain) == "a", result)
    assert path.run(30).states == ["reachable"]


@pytest.mark.parametrize("seed", range(4))
def test_cluster_stays_reachable_if_only_one_service_is_outside_its_dead_zone(seed):
    path = SimulatedPath(many_services(60, zone="a"), seed=seed).run(5)
    path.publish(CART, pods(1, zone="b"))
    assert path.run(5).fail(lambda target: target.zone == "a").run(30).states == ["reachable"]


@given(seeds, sizes, st.floats(0, 1))
def test_replacing_every_pod_is_not_an_outage(seed, size, lag):
    path = SimulatedPath({CART: pods(size)}, seed=seed).run(5)
    path.fail(lambda target: target.address.startswith("10.1.")).run(lag)
    path.publish(CART, pods(size, "10.2.0."))
    assert path.run(10).states == ["reachable"]
    path.publish(CART, pods(size, "10.3.0."))
    assert path.fail().run(3).state == "unreachable"


@given(seeds, failures)
def test_cluster_with_only_blocked_targets_left_becomes_unverified(seed, result):
    path = SimulatedPath(cart_and_vault(), seed=seed).fail(in_vault, result).run(20)
    path.publish(CART, [])
    assert path.fail(result=result).run(20).states == ["reachable", "unverified"]
    assert path.monitor.path.cause is Cause.NO_ANSWER


def test_cluster_blocked_from_the_start_has_no_verdict_until_a_service_opens():
    path = SimulatedPath(many_services(60) | {CART: pods(1)}).fail().run(60)
    assert (path.states, path.monitor.path.cause) == ([], Cause.NO_ANSWER)
    assert path.fail(lambda target: target.kind.service != CART).run(14).state == "reachable"


def test_unreachable_cluster_without_probe_targets_becomes_unverified():
    path = SimulatedPath({CART: pods(2)}).run(5).fail().run(5)
    path.publish(CART, [])
    assert (path.run(10).state, path.monitor.path.cause) == ("unverified", Cause.NO_TARGETS)
    path.publish(CART, pods(2, "10.2.0."))
    assert path.run(4).state == "unreachable"


def test_silent_cluster_stays_unreachable_with_nothing_to_probe():
    path = SimulatedPath({CART: pods(2)}).run(5).fail()
    path.silent = True
    path.run(5).publish(CART, [])
    assert path.run(60).state == "unreachable"
    path.silent = False
    assert path.run(1).state == "unverified"


@pytest.mark.parametrize("result", [Result.NO_ROUTE, Result.LOCAL_ERROR])
def test_unusable_ipv6_targets_neither_cause_nor_hide_an_outage(result):
    path = SimulatedPath({CART: pods(30, "fd00::") + pods(2)})
    assert path.fail(lambda target: ":" in target.address, result).run(30).states == ["reachable"]
    path.answer = lambda target: result if ":" in target.address else Result.TIMEOUT
    assert path.run(3).state == "unreachable"


def test_local_errors_do_not_make_a_cluster_unreachable():
    path = SimulatedPath({CART: pods(3)}).run(5).fail(result=Result.LOCAL_ERROR)
    assert path.run(60).states == ["reachable"]


@given(st.lists(st.tuples(st.floats(0, 1.4), st.floats(1.3, 30)), max_size=10))
def test_timeouts_around_a_stalled_event_loop_are_not_an_outage(turns):
    path = SimulatedPath({CART: pods(3)}).run(5).fail()
    for running, stalled in turns:
        path.run(running).now += stalled
    assert path.heal().run(5).states == ["reachable"]


def test_rise_in_latency_is_not_an_outage():
    path = SimulatedPath({CART: pods(3)}, rtt=0.002).run(20)
    path.rtt = 0.8
    assert path.run(60).states == ["reachable"]
    assert path.monitor.path.band == 4


@pytest.mark.slow
@given(st.lists(st.floats(0.034, 0.047), min_size=2, max_size=5))
def test_latency_band_ignores_drift_around_a_boundary_and_short_spikes(rtts):
    path = SimulatedPath({CART: pods(1)}, rtt=rtts[0])
    before = path.run(5).monitor.path
    for rtt in rtts:
        for path.rtt, seconds in ((0.15, 20), (rtt, 45)):
            assert path.run(seconds).monitor.path == before


def test_unready_terminating_udp_portless_and_mysql_endpoints_are_never_probed():
    other = [(Port("", 53, "UDP"),), (Port(),), None]
    endpoints = [Endpoint("10.4.0.1", ports) for ports in other] + pods(1, port=3306)
    endpoints += pods(1, "10.2.0.", ready=False) + pods(1, "10.3.0.", terminating=True)
    path = SimulatedPath({CART: endpoints}).run(20)
    assert (path.probes, path.monitor.path.cause) == ([], Cause.NO_TARGETS)


def test_cluster_stays_reachable_if_only_one_of_twenty_ports_accepts_probes():
    ports = tuple(Port(f"p{n}", 8000 + n) for n in range(20))
    path = SimulatedPath({CART: [Endpoint("10.1.0.1", ports)]})
    assert path.fail(lambda target: target.kind.port != 8013).run(200).states == ["reachable"]


@pytest.mark.parametrize("services", [1, 250])
def test_healthy_cluster_without_service_probes_gets_two_probes_a_second(services):
    path = SimulatedPath(many_services(services)).run(20)
    reads, probes = path.source.reads, len(path.probes)
    path.run(100)
    assert (path.source.reads - reads, len(path.probes) - probes) == (0, 200)


def test_new_leader_detects_an_outage_sooner_with_the_inherited_rtt():
    services = many_services(1)
    saved = SimulatedPath(services).run(20).monitor.state
    assert SimulatedPath(services, saved=saved).fail().run(2.05).state == "unreachable"


def test_inherited_rtt_that_is_too_low_causes_no_outage():
    services = many_services(1)
    saved = SimulatedPath(services, rtt=0.001).run(20).monitor.state
    assert SimulatedPath(services, saved=saved, rtt=0.6).run(20).states == []


@pytest.mark.parametrize("seconds_dark", [0, 5])
def test_new_leader_reports_a_cluster_unreachable_within_seconds_during_an_outage(seconds_dark):
    services = many_services(200)
    saved = SimulatedPath(services).run(20).fail().run(seconds_dark).monitor.state
    path = SimulatedPath(services, seed=7, saved=saved).fail()
    assert path.run(3).state == "unreachable"
    assert path.run(30).states == ([] if seconds_dark else ["unreachable"])
    assert path.heal().run(12).state == "reachable"


@pytest.mark.slow
@given(seeds, st.sampled_from([24, 48]), st.integers(0, 47), st.floats(0.001, 0.15), failures)
def test_default_deny_with_one_exception_is_not_an_outage(seed, number, index, rtt, result):
    services = many_services(number)
    survivor = [pod.address for found in services.values() for pod in found][index]
    path = SimulatedPath(services, seed=seed, rtt=rtt).run(10)
    path.fail(lambda target: target.address != survivor, result).run(60)
    assert path.run(10).states == ["reachable"]
    assert path.fail(result=result).run(3.5).state == "unreachable"


@pytest.mark.slow
@given(seeds, st.integers(0, 35), failures)
def test_unreachable_cluster_recovers_when_any_one_service_answers(seed, index, result):
    path = SimulatedPath(many_services(36), seed=seed).run(10).fail(result=result).run(10)
    path.fail(lambda target: target.kind.service.name != f"s{index}", result)
    assert path.run(48).state == "reachable"
    assert path.run(30).states == ["reachable", "unreachable", "reachable"]
