"""Packet loss on a simulated path."""

from dataclasses import replace
from itertools import cycle

import pytest

from clusters.model import Port
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import Loss
from tests.replicator.failover.probing.service_paths import (
    new_leader,
    of_cart,
    others,
    simulated,
)
from tests.replicator.failover.probing.zone_layouts import services
from tests.support.probing import CART, VAULT, SimulatedPath, losing, pods
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.extended


def loss(path):
    return path.monitor.path.loss


@pytest.mark.parametrize("share", [0.5, 0.75])
@pytest.mark.parametrize("number", [0, 1, 19])
@pytest.mark.parametrize("seed", slow_after_first(range(3)))
def test_heavy_loss_sets_the_cluster_aside_within_27_seconds_until_it_ends(seed, number, share):
    path = losing(simulated(pods(1 + seed), number).run(10), share, seed).run(26)
    assert all(loss(path.run(1)).severe for _ in range(60))
    assert loss(path).services == (() if number else (CART,))
    assert loss(path.heal().run(10)).severe
    assert loss(path.run(12 if number > 1 else 45)) == Loss()


@pytest.mark.parametrize("seed", range(4))
def test_moderate_loss_is_reported_within_two_minutes_and_moves_nothing(seed):
    path = losing(simulated(number=seed).run(10), 0.2, seed).run(120)
    assert (loss(path).percent in {15, 20, 25}, loss(path).severe) == (True, False)
    assert path.monitor.path.set_aside == set()
    assert loss(path.heal().run(30)) == Loss()


def test_routing_gets_the_highest_loss_of_an_episode_and_so_does_the_next_leader():
    path = losing(simulated(number=2).run(10), 0.4).run(60)
    assert 35 <= loss(path).highest <= 50
    assert 65 <= (highest := loss(losing(path, 0.7).run(45)).highest) <= 80
    assert loss(losing(path, 0.4).run(60)).percent <= 50
    assert loss(path).highest == path.monitor.state.path.loss.highest >= highest
    assert loss(losing(path.heal().run(40), 0.4).run(60)).highest <= 50


def test_three_percent_loss_is_not_reported():
    path = losing(simulated(number=2).run(10), 0.03)
    assert {loss(path.run(1)) for _ in range(600)} == {Loss()}


@pytest.mark.parametrize("seed", range(4))
def test_one_dead_flow_in_eight_is_reported_within_two_minutes(seed):
    path = losing(simulated(number=1).run(10), 1 / 8, seed)
    assert any(loss(path.run(1)).percent for _ in range(120))
    assert (loss(path).severe, path.monitor.path.set_aside) == (False, set())


@pytest.mark.parametrize(
    "lost",
    [[True] + [False] * 16, [True, False, False] * 12 + [False] * 64],
    ids=["a little less loss", "clean stretches"],
)
def test_warning_outlasts_the_chance_fluctuations_of_a_steady_loss(lost):
    path, pattern = losing(simulated(number=2).run(10), 0.2).run(120), cycle(lost)
    path.fail(lambda _: next(pattern))
    assert all(loss(path.run(1)).percent for _ in range(120))
    assert loss(path.heal().run(30)) == Loss()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_heavy_loss_gives_no_verdict_on_pods_nodes_or_services(seed):
    path = SimulatedPath(services(6, size=2), probe_services=True, seed=seed).run(10)
    assert losing(path, 0.75, seed).run(90).ever_failing == set()


@pytest.mark.parametrize("seed", slow_after_first(range(6)))
@pytest.mark.parametrize(("place", "name"), [("node", "a0"), ("zone", "a")])
def test_loss_at_one_node_or_zone_does_not_move_the_cluster(seed, place, name):
    published = services(3, "ab" if place == "zone" else "a", 3)
    path = SimulatedPath(published, probe_services=True, seed=seed).run(10)
    losing(path, 0.75, seed, lambda one: getattr(one, place) == name)
    assert not any(loss(path.run(1)).severe for _ in range(90))


def test_services_that_share_their_pods_are_one_witness_of_loss():
    path = SimulatedPath({CART: pods(2), VAULT: pods(2)}, probe_services=True).run(10)
    assert loss(losing(path, 0.5).run(30)).services == (CART, VAULT)


@pytest.mark.parametrize("number", [1, 3])
def test_one_overloaded_service_does_not_make_its_cluster_lossy(number):
    path = losing(simulated(pods(8), number).run(10), 0.7, which=of_cart)
    assert {loss(path.run(1)) for _ in range(150)} == {Loss()}


@pytest.mark.parametrize("seconds", [1, 4, 20])
@pytest.mark.parametrize("prefix", ["10.1.0.1", "10."])
def test_repeated_outages_of_a_pod_or_the_cluster_are_not_packet_loss(prefix, seconds):
    path = simulated(pods(2), 1).run(10)
    for _ in range(5):
        path.fail(lambda one: one.address.startswith(prefix)).run(seconds).heal()
        assert {loss(path.run(1)) for _ in range(10)} == {Loss()}


@pytest.mark.parametrize("seconds", [5, 8, 11])
def test_a_short_outage_of_the_only_probed_service_is_not_packet_loss(seconds):
    mysql = [replace(pod, ports=(Port("mysql", 3306),)) for pod in pods(1)]
    path = SimulatedPath({CART: pods(8), VAULT: mysql}, probe_services=True).run(10)
    path.fail().run(seconds).heal()
    assert {loss(path.run(1)) for _ in range(40)} == {Loss()}


def test_new_leader_keeps_a_lossy_cluster_aside_until_nothing_is_left_to_measure():
    published = {CART: pods(3)} | others(1)
    path = losing(new_leader(published, losing(simulated(number=1).run(10), 0.5).run(30)), 0.5)
    assert all(loss(path.run(1)).severe for _ in range(40))
    for key in published:
        path.publish(key, [])
    assert loss(path.run(32)) == Loss()


def test_lossy_cluster_must_fail_for_longer_to_be_unreachable():
    path = losing(simulated(number=1).run(10), 0.75).run(30).fail()
    assert (path.run(2).state, path.run(2).state) == ("reachable", "unreachable")


@pytest.mark.parametrize("seed", range(3))
def test_cluster_that_returns_over_a_lossy_path_gets_no_verdict_on_its_nodes_or_pods(seed):
    path = SimulatedPath(services(6, size=2), probe_services=True, seed=seed).run(10)
    losing(path.fail().run(5), 0.5, seed).run(30)
    assert {scope.kind for scope in path.ever_failing} <= {"service"}


@pytest.mark.parametrize(("result", "prompt"), [(Result.REFUSED, True), (Result.TIMEOUT, False)])
def test_packet_loss_delays_the_verdict_on_a_silent_pod_but_not_on_a_refusing_one(result, prompt):
    path = losing(SimulatedPath({CART: pods(12)}, probe_services=True).run(10), 0.6).run(30)
    lossy, dead = path.answer, "10.1.0.1"
    path.answer = lambda target: Result.ACCEPTED if target.address == dead else lossy(target)
    path.run(11).probes.clear()
    path.answer = lambda target: result if target.address == dead else lossy(target)
    while not any(probe.target.address == dead for probe in path.probes):
        path.run(0.25)
    assert any(scope.address == dead for scope in path.run(7).monitor.path.set_aside) == prompt
