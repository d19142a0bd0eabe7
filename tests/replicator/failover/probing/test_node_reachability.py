"""Node verdicts on a simulated path, in a cluster with dozens of nodes."""

from dataclasses import replace

import pytest

from replicator.failover.probing.result import Result
from replicator.failover.routing.model import VerdictScope
from tests.replicator.failover.probing.node_layouts import NODES, fleet, on, pod
from tests.replicator.failover.probing.service_paths import new_leader
from tests.support.probing import CART, VAULT, SimulatedPath


def running(published=None, seed=0):
    return SimulatedPath(published or fleet(), seed=seed, probe_services=True).run(5 + seed / 4)


def scopes(nodes):
    return {VerdictScope(node=name) for name in nodes}


def aside(path):
    return path.monitor.path.set_aside


def dead_pods_in_use(path, is_dead):
    found = aside(path)
    return [
        one
        for key, endpoints in path.source.clusters["west"].items()
        for one in filter(is_dead, endpoints)
        if found.isdisjoint(
            {
                VerdictScope(),
                VerdictScope(zone=one.zone),
                VerdictScope(node=one.node),
                VerdictScope(service=key),
                VerdictScope(service=key, address=one.address),
            }
        )
    ]


@pytest.mark.extended
@pytest.mark.parametrize("result", [Result.TIMEOUT, Result.NO_ROUTE, Result.REFUSED])
@pytest.mark.parametrize("count", [1, 6, 21])
def test_dead_nodes_are_set_aside_within_seven_seconds_and_return_within_twenty(count, result):
    dead = NODES[:count]
    path = running(seed=count % 4).fail(on(dead), result)
    assert aside(path.run(3.9)) == set()
    assert scopes(dead) <= aside(path.run(3.1))
    assert {scope.kind for scope in aside(path.run(20))} <= {"node", "service"}
    assert scopes(dead) <= aside(path.heal().run(9))
    assert path.run(11).monitor.path.verdicts == {}


def test_new_node_without_a_route_is_set_aside_although_it_never_answered():
    published = fleet()
    path = running(published).fail(on({"a9"}))
    for n, key in enumerate(list(published)[:2]):
        path.publish(key, [*published[key], pod(f"10.9.0.{n}", "a9")])
    assert aside(path.run(6)) == scopes({"a9"})


def lone_pods(second):
    others = [pod("10.9.0.2", "a0"), pod("10.9.0.3", "b0")]
    return fleet(4) | {CART: [pod("10.9.0.1", "a9"), *others], VAULT: second}


@pytest.mark.parametrize(
    ("second", "result"),
    [
        ([pod("10.9.1.1", "a9", 3306)], Result.TIMEOUT),
        ([pod("10.9.0.1", "a9"), pod("10.9.0.2", "a0")], Result.TIMEOUT),
        ([pod("10.9.1.1", "a9", 3306)], Result.REFUSED),
    ],
    ids=["one witness", "one pod of two services", "a crashed pod"],
)
def test_pods_that_do_not_show_a_dead_node_are_set_aside_alone(second, result):
    path = running(lone_pods(second)).fail(on({"a9"}), result).run(20)
    assert {scope.kind for scope in aside(path)} == {"endpoint"}


def test_policy_that_blocks_both_services_of_a_node_does_not_condemn_the_node():
    path = running(lone_pods([pod("10.9.1.1", "a9"), pod("10.9.1.2", "b0")]))
    path.fail(lambda one: one.kind.service in {CART, VAULT}).run(30)
    assert {scope.kind for scope in path.ever_failing} == {"service"}


def test_node_with_one_accepting_pod_is_not_set_aside():
    survivor = next(one for found in fleet().values() for one in found if one.node == "a0")
    path = running().fail(lambda one: one.node == "a0" and one.address != survivor.address)
    assert {scope.kind for scope in path.run(30).ever_failing} == {"endpoint"}


def test_node_verdict_ends_when_kubernetes_withdraws_its_pods():
    published = fleet()
    path = running(dict(published)).fail(on({"a0"})).run(10)
    for key, endpoints in published.items():
        path.publish(key, [replace(one, ready=one.node != "a0") for one in endpoints])
    assert aside(path.run(6)) == set()


@pytest.mark.extended
def test_node_verdict_outlasts_a_change_of_leader():
    path = new_leader(fleet(), running().fail(on({"a0"})).run(10)).fail(on({"a0"}))
    assert all(aside(path.run(seconds)) == scopes({"a0"}) for seconds in [0, *[1] * 20])
    assert aside(path.heal().run(16)) == set()


@pytest.mark.extended
@pytest.mark.parametrize("seconds", [4, 40])
@pytest.mark.parametrize(
    "is_dead",
    [on(NODES[:12]), lambda one: one.zone == "a", lambda one: one.address.endswith(".3")],
    ids=["nodes", "zone", "pods"],
)
def test_region_that_returns_in_part_gets_traffic_only_where_it_answers(is_dead, seconds):
    path = running().fail().run(seconds).fail(is_dead)
    assert not any(dead_pods_in_use(path.run(0.5), is_dead) for _ in range(30))
    assert path.state == "reachable"


def test_dead_pod_stays_off_when_its_node_recovers():
    dead = next(one for found in fleet().values() for one in found if one.node == "a0")

    def is_dead(one):
        return one.address == dead.address

    path = running().fail(on({"a0"})).run(10).fail(is_dead)
    assert not any(dead_pods_in_use(path.run(0.5), is_dead) for _ in range(40))
    assert [scope.address for scope in aside(path)] == [dead.address]


def test_without_service_probes_a_node_gets_no_verdict():
    assert SimulatedPath(fleet()).run(5).fail(on({"a0"})).run(20).ever_failing == set()
