"""Zone verdicts on a simulated path."""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import ServiceKey
from replicator.failover.probing.reachability import Result
from replicator.failover.probing.reader import MOST_ZONES
from tests.replicator.failover.probing.zone_layouts import in_zones, services, spread
from tests.support.probing import CART, RETURN_SECONDS, VAULT, SimulatedPath, pods
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.extended

seeds = st.integers(0, 2**32)
failures = st.sampled_from([Result.TIMEOUT, Result.REFUSED, Result.NO_ROUTE])
zone_sets = st.sampled_from(["ab", "abc", "abcd"])
sizes = st.sampled_from([1, 2, 20])
DETECTION_SECONDS = 5.5


def dead_zone(zones="abc"):
    path = SimulatedPath({CART: spread(zones)}).run(5).fail(in_zones("a")).run(10)
    assert path.dead_zones == {"a"}
    return path


@given(seeds, zone_sets, sizes, st.floats(5, 7), st.floats(0.001, 0.15), failures)
def test_dead_zone_is_detected_and_recovers_after_the_recovery_delay(
    seed, zones, size, start, rtt, result
):
    path = SimulatedPath({CART: spread(zones, size)}, seed=seed, rtt=rtt).run(start)
    assert path.fail(in_zones("a"), result).run(DETECTION_SECONDS).dead_zones == {"a"}
    assert path.run(10).heal().run(10).dead_zones == {"a"}
    assert path.run(RETURN_SECONDS - 10).zone_history == [{"a"}, set()]
    assert path.states == ["reachable"]


@given(seeds, failures)
def test_two_zones_that_die_together_are_both_detected(seed, result):
    path = SimulatedPath(services(5, "abcd"), seed=seed).run(5).fail(in_zones("ab"), result)
    assert (path.run(DETECTION_SECONDS).dead_zones, path.states) == ({"a", "b"}, ["reachable"])


@pytest.mark.parametrize("seed", range(4))
def test_dead_zone_is_detected_through_the_only_service_that_spans_zones(seed):
    pinned = {ServiceKey("shop", f"s{n}"): spread("bc"[n % 2], 1, 10 + n) for n in range(200)}
    path = SimulatedPath(pinned | {CART: spread("ab")}, seed=seed).run(20)
    assert path.fail(in_zones("a")).run(DETECTION_SECONDS).dead_zones == {"a"}


@pytest.mark.parametrize("seed", range(8))
def test_dead_zone_is_detected_when_a_policy_blocks_most_services(seed):
    path = SimulatedPath(services(30) | {CART: spread()}, seed=seed)
    path.fail(lambda target: target.kind.service != CART).run(60)
    path.fail(lambda target: target.kind.service != CART or target.zone == "a")
    assert (path.run(DETECTION_SECONDS).zone_history, path.states) == ([{"a"}], ["reachable"])


def test_zone_added_to_a_service_without_a_target_is_monitored():
    path = SimulatedPath(services(40, "ab")).run(10)
    path.publish(CART, spread("ac"))
    assert path.run(5).fail(in_zones("c")).run(DETECTION_SECONDS).dead_zones == {"c"}


@pytest.mark.slow
@given(seeds, zone_sets, st.floats(5, 7), st.booleans(), failures)
def test_zone_tracking_does_not_delay_the_verdict_on_a_whole_cluster_outage(
    seed, zones, start, zone_first, result
):
    path = SimulatedPath({CART: spread(zones)}, seed=seed).run(start)
    if zone_first:
        path.fail(in_zones("a"), result).run(10)
    assert path.fail(result=result).run(2.55).state == "unreachable"
    assert path.run(10).dead_zones == ({"a"} if zone_first else set())
    assert (path.heal().run(14).state, path.dead_zones) == ("reachable", set())


@given(seeds, zone_sets, st.floats(3, 20), failures)
def test_cluster_that_returns_without_one_zone_never_uses_that_zone(seed, zones, dark, result):
    path = SimulatedPath(services(3, zones), seed=seed).run(5).fail(result=result).run(dark)
    assert (path.fail(in_zones("a"), result).run(9).dead_zones, path.state) == (
        {"a"},
        "unreachable",
    )
    assert (path.run(6).state, path.zone_history) == ("reachable", [{"a"}])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "zones", "size"), slow_after_first([(0, "ab", 1), (1, "abc", 2), (2, "abcd", 20)])
)
def test_five_percent_loss_for_thirty_minutes_gives_no_verdict(seed, zones, size):
    rng = Random(seed)
    path = SimulatedPath(services(1 + 3 * seed, zones, size), seed=seed)
    settled = path.fail(lambda _: rng.random() > 0.95**2).run(60).monitor.state
    assert path.run(1800).monitor.state == settled
    assert (path.states, path.zone_history) == (["reachable"], [])


@given(seeds, sizes, st.floats(0, 2), failures)
def test_rolling_restart_gives_no_verdict(seed, size, lag, result):
    current = spread(size=size)
    path = SimulatedPath({CART: current}, seed=seed).run(5)
    for zone in "abc":
        old = {pod.address for pod in current if pod.zone == zone}
        path.fail(lambda target, old=old: target.address in old, result).run(lag)
        current = [pod for pod in current if pod.zone != zone]
        current += [pod for pod in spread(size=size, net=2) if pod.zone == zone]
        path.publish(CART, current)
        path.run(3)
    assert (path.states, path.zone_history) == (["reachable"], [])


@pytest.mark.slow
@given(seeds, st.floats(0, 1), st.floats(1, 20), failures)
def test_policy_that_blocks_the_only_service_of_a_zone_gives_no_verdict(seed, skew, lasts, result):
    path = SimulatedPath({CART: spread("bc"), VAULT: spread("abc", net=2)}, seed=seed).run(10)

    def block(zones):
        return path.fail(lambda one: one.kind.service == VAULT and one.zone in zones, result)

    block("a").run(skew)
    block("abc").run(4 + lasts)
    block("a").run(skew)
    assert (path.heal().run(10).zone_history, path.states) == ([], ["reachable"])


@given(seeds, st.floats(0, 2), failures)
def test_removing_the_only_pod_that_a_policy_admits_gives_no_verdict(seed, lag, result):
    path = SimulatedPath({CART: spread("ab", 1), VAULT: spread("ab", net=2)}, seed=seed)
    path.fail(lambda target: target.kind.service == VAULT, result).run(20)
    path.fail(lambda target: target.kind.service == VAULT or target.zone == "a", result).run(lag)
    path.publish(CART, spread("ab", 1)[1:])
    assert (path.run(20).zone_history, path.states) == ([], ["reachable"])


def test_zone_that_stays_dead_after_a_policy_is_lifted_is_detected():
    path = SimulatedPath({CART: spread("bc"), VAULT: spread("abc", net=2)}).run(10)
    path.fail(lambda target: target.kind.service == VAULT).run(120)
    assert path.fail(in_zones("a")).run(26).zone_history == [{"a"}]


@pytest.mark.slow
@given(seeds, failures)
def test_dead_node_in_a_working_zone_gives_no_verdict(seed, result):
    path = SimulatedPath({CART: spread(size=20)}, seed=seed).run(5)
    assert path.fail(lambda target: target.node in {"a0", "a1"}, result).run(20).zone_history == []


def test_zone_is_not_marked_unreachable_until_it_has_answered_once():
    path = SimulatedPath({CART: spread()}).fail(in_zones("a")).run(60)
    assert (path.zone_history, set(path.monitor.state.zones)) == ([], {"b", "c"})
    assert path.heal().run(13).fail(in_zones("a")).run(DETECTION_SECONDS).dead_zones == {"a"}


@pytest.mark.parametrize("zone", [None, "", "z" * 300])
def test_endpoints_without_a_valid_zone_do_not_affect_zone_verdicts(zone):
    path = SimulatedPath({CART: spread("a") + pods(2, "10.9.0.", zone=zone)}).run(5)
    path.fail(lambda target: target.zone is None).run(20).heal().run(5)
    assert (path.fail(in_zones("a")).run(20).zone_history, path.states) == ([], ["reachable"])


def test_dead_zone_is_detected_when_its_endpoints_have_no_node_names():
    endpoints = [replace(pod, node=None) for pod in spread()] + pods(2, "10.9.0.")
    path = SimulatedPath({CART: endpoints}).run(5)
    assert path.fail(in_zones("a")).run(DETECTION_SECONDS).dead_zones == {"a"}


@pytest.mark.parametrize("zones", ["ab", "abc"])
@pytest.mark.parametrize("unready", [False, True])
def test_zone_verdict_ends_with_its_pods_and_returns_when_new_ones_fail(zones, unready):
    path = dead_zone(zones)
    away = [replace(pod, ready=pod.zone != "a") for pod in spread(zones)]
    path.publish(CART, [pod for pod in away if pod.ready or unready])
    path.run(120).publish(CART, spread(zones, net=2))
    assert path.run(DETECTION_SECONDS + 2).zone_history == [{"a"}, set(), {"a"}]
    assert path.heal().run(RETURN_SECONDS).dead_zones == set()


def test_verdict_on_an_empty_zone_expires_and_returns_if_its_dead_endpoints_do():
    path = dead_zone()
    path.publish(CART, [pod for pod in spread() if pod.zone != "a"])
    path.silent = True
    assert path.run(310).dead_zones == {"a"}
    path.silent = False
    assert path.run(1).dead_zones == set()
    path.publish(CART, spread())
    assert path.run(DETECTION_SECONDS).dead_zones == {"a"}


def test_verdict_expires_when_the_whole_cluster_has_nothing_to_probe():
    path = dead_zone()
    path.publish(CART, [])
    assert (path.run(310).dead_zones, path.state) == (set(), "unverified")


def test_repeated_zone_outage_doubles_the_recovery_delay_and_new_failures_restart_it():
    path = SimulatedPath({CART: spread(size=20)}).run(5).fail(in_zones("a")).run(10)
    path.heal().run(13).fail(in_zones("a")).run(15)
    path.heal().run(15).fail(in_zones("a")).run(12)
    assert path.heal().run(19).dead_zones == {"a"}
    assert path.run(4).zone_history == [{"a"}, set(), {"a"}, set()]


@pytest.mark.parametrize("seconds_dead", [0, 1, 10])
def test_new_leader_reports_a_dead_zone_as_unreachable_before_it_writes_slices(seconds_dead):
    published = services(50, "abcd")
    saved = SimulatedPath(published).run(20).fail(in_zones("a")).run(seconds_dead).monitor.state
    path = SimulatedPath(published, seed=7, saved=saved).fail(in_zones("a"))
    while path.monitor.unconfirmed:
        path.run(0.05)
    assert (path.dead_zones, path.now < 1005) == ({"a"}, True)
    assert path.run(30).dead_zones == {"a"}
    assert path.heal().run(12).dead_zones == set()


def test_new_leader_confirms_healthy_zones_at_once():
    saved = SimulatedPath({CART: spread("abcd")}).run(5).monitor.state
    path = SimulatedPath({CART: spread("abcd")}, saved=saved)
    assert not path.run(0.3).monitor.unconfirmed
    assert path.run(10).monitor.state == saved


def test_timeouts_around_a_stalled_event_loop_give_no_verdict():
    path = SimulatedPath({CART: spread()}).run(5).fail(in_zones("a"))
    for _ in range(10):
        path.run(2).now += 1.5
    assert path.heal().run(5).zone_history == []


def test_zones_tracked_per_cluster_are_capped_and_current_zones_replace_old_ones():
    path = SimulatedPath({CART: []})
    for generation in range(4):
        path.publish(CART, spread([f"{generation}-{n}" for n in range(100)], 1))
        path.run(15)
    zones = path.monitor.state.zones
    assert (len(zones), {name[0] for name in zones}) == (MOST_ZONES, {"3"})


@pytest.mark.slow
@given(seeds, st.integers(0, 35), st.integers(0, 1), failures)
def test_zone_with_one_accepting_pod_does_not_become_unreachable(seed, service, pod, result):
    published = services(36, size=2)
    survivor = published[ServiceKey("shop", f"s{service}")][pod].address
    path = SimulatedPath(published, seed=seed).run(10)
    path.fail(lambda target: target.zone == "a" and target.address != survivor, result)
    assert path.run(20).zone_history == []


@pytest.mark.parametrize("service", [0, 17, 35])
def test_zone_with_one_accepting_pod_does_not_stay_unreachable(service):
    published = services(36)
    survivor = published[ServiceKey("shop", f"s{service}")][0].address
    path = SimulatedPath(published).run(10).fail(in_zones("a")).run(10)
    path.fail(lambda target: target.zone == "a" and target.address != survivor)
    assert path.run(120).zone_history == [{"a"}, set()]
    assert path.zone_transitions[-1][0] < 1020 + 50
