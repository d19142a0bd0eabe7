"""How wide a verdict is and how long it lasts, beside a database that probes cannot test."""

from dataclasses import replace

import pytest

from clusters.model import ServiceKey
from replicator.failover.probing.result import Result
from tests.replicator.failover.probing.service_paths import (
    FAILURES,
    WHOLE,
    new_leader,
    two_ports,
)
from tests.replicator.failover.probing.zone_layouts import in_zones, spread
from tests.support.probing import CART, RETURN_SECONDS, VAULT, SimulatedPath, pods

DB = ServiceKey("shop", "db")
MYSQL = pods(1, "10.9.0.", 3306, zone="a", node="a0")


def running(services):
    return SimulatedPath(services, probe_services=True).run(15)


def kinds(path):
    return {scope.kind for scope in path.monitor.path.set_aside}


def stayed_narrow(path):
    return (path.states, path.zone_history) == (["reachable"], [])


@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize("database", ["skipped", "opted out", "admits only clients"])
def test_one_dead_pod_is_set_aside_without_its_zone(database, result):
    db = MYSQL if database == "skipped" else pods(1, "10.9.0.", 5432, zone="a", node="a0")
    path = SimulatedPath({CART: spread(size=1), DB: db}, probe_services=True)
    path.source.opted_out = {DB} if database == "opted out" else set()
    path.fail(lambda one: one.kind.service == DB).run(15).fail(in_zones("a"), result).run(60)
    assert (kinds(path), stayed_narrow(path)) == ({"endpoint"}, True)


@pytest.mark.parametrize("result", FAILURES)
@pytest.mark.parametrize("size", [1, 3])
def test_only_probed_service_of_a_connected_cluster_is_set_aside_alone(size, result):
    path = running({CART: spread(size=size), DB: MYSQL}).fail(result=result).run(13)
    assert path.monitor.path.set_aside == {WHOLE}
    before = len(path.run(30).probes)
    assert len(path.run(50).probes) - before < 300
    assert (kinds(path.heal().run(RETURN_SECONDS)), stayed_narrow(path)) == (set(), True)


@pytest.mark.parametrize(
    ("result", "kind"), [(Result.TIMEOUT, "zone"), (Result.REFUSED, "endpoint")]
)
def test_two_pods_of_one_service_condemn_their_zone_unless_they_refuse(result, kind):
    assert kinds(running({CART: spread(), DB: MYSQL}).fail(in_zones("a"), result).run(20)) == {kind}


@pytest.mark.parametrize(("node", "kind"), [("a0", "zone"), ("a1", "node")])
def test_two_services_on_one_node_condemn_only_a_zone_that_has_no_other_node(node, kind):
    db = [replace(MYSQL[0], node=node)]
    path = running({CART: spread(size=1), VAULT: spread(size=1, net=2), DB: db})
    assert kinds(path.fail(in_zones("a")).run(20)) == {kind}


def test_two_services_that_select_the_same_pods_are_one_witness():
    path = running({CART: spread(), VAULT: spread(), DB: MYSQL}).fail(result=Result.REFUSED).run(20)
    assert (kinds(path), stayed_narrow(path)) == ({"service"}, True)


@pytest.mark.parametrize("first", [30000, 20000])
def test_node_ports_of_two_services_on_one_node_are_two_witnesses(first):
    node = {key: pods(1, port=first + n, node="a0") for n, key in enumerate((CART, VAULT))}
    assert kinds(running(node | {DB: MYSQL}).fail().run(3)) == {"cluster"}


def test_silent_agent_is_the_second_witness_until_it_is_heard_again():
    path = running({CART: pods(1), DB: MYSQL}).fail()
    path.silent = True
    assert kinds(path.run(3)) == kinds(path.run(60)) == {"cluster"}
    path.silent = False
    assert all(kinds(path.run(0.25)) for _ in range(20))
    assert kinds(path) == {"service"}


def test_restart_of_the_agent_does_not_widen_the_verdict_on_a_service():
    path = running({CART: pods(1), DB: MYSQL}).fail().run(20)
    path.silent = True
    assert stayed_narrow(path.run(15))


def test_agent_that_exits_as_a_service_fails_is_no_witness_while_its_standby_takes_over():
    path = running({CART: pods(1), DB: MYSQL}).fail()
    path.silent, path.linked = True, False
    path.run(7)
    path.silent, path.linked = False, True
    assert (kinds(path.run(20)), stayed_narrow(path)) == ({"service"}, True)


def test_agent_that_exits_without_a_successor_becomes_the_second_witness():
    path = running({CART: pods(1), DB: MYSQL}).fail()
    path.silent, path.linked = True, False
    assert "cluster" in kinds(path.run(9))


def test_link_that_closed_before_the_last_heartbeat_does_not_delay_a_verdict():
    path = running({CART: pods(1), DB: MYSQL})
    path.linked = False
    path.run(1).fail().silent = True
    assert kinds(path.run(3)) == {"cluster"}


def test_ready_pod_that_does_not_serve_is_no_evidence():
    path = running({CART: spread(size=1)})
    path.publish(CART, [replace(one, serving=one.zone != "a") for one in spread(size=1)])
    assert path.fail(in_zones("a"), Result.REFUSED).run(30).ever_failing == set()


def test_new_pod_without_a_network_does_not_condemn_the_zone_of_its_terminating_predecessor():
    old, *rest = spread(size=1)
    path = running({CART: [old, *rest]}).fail(in_zones("a"))
    leaving = replace(old, ready=False, terminating=True)
    path.publish(CART, [leaving, replace(old, address="10.2.0.1"), *rest])
    assert stayed_narrow(path.run(20))


@pytest.mark.parametrize(
    ("dark", "wide", "narrow"), [("a", "zone", "endpoint"), ("abc", "cluster", "service")]
)
def test_verdict_from_one_witness_narrows_when_a_bystander_arrives(dark, wide, narrow):
    path = running({CART: spread(size=1)}).fail(in_zones(dark)).run(6)
    assert kinds(path) == {wide}
    path.publish(DB, MYSQL)
    assert all(kinds(path.run(0.25)) for _ in range(24))
    assert kinds(path) == {narrow}


@pytest.mark.parametrize("dark", ["a", "abc"])
def test_verdict_outlasts_rollouts_and_leaders_and_ends_when_the_last_witness_is_withdrawn(dark):
    services = {CART: spread(), VAULT: spread(net=2), DB: MYSQL}
    old = running(services).fail(in_zones(dark)).run(6)
    verdict = old.monitor.path.set_aside
    path = new_leader(services, old).fail(in_zones(dark)).run(20)
    path.publish(CART, spread(net=3))
    path.publish(VAULT, spread(net=4))
    path.run(20).publish(VAULT, [])
    assert all(path.run(1).monitor.path.set_aside == verdict for _ in range(20))
    path.publish(CART, [])
    assert {scope.service for scope in path.run(6).monitor.path.set_aside} <= {CART, VAULT}


def test_port_that_never_accepted_does_not_prolong_the_verdict_on_a_cluster():
    path = running({CART: pods(2)}).fail().run(5)
    path.publish(VAULT, pods(2, "10.2.0."))
    path.publish(CART, [])
    assert (path.run(7).state, path.monitor.path.set_aside) == ("unverified", {WHOLE})


@pytest.mark.parametrize("size", [1, 2])
def test_zone_of_a_service_that_runs_only_there_is_condemned_unless_it_has_a_bystander(size):
    services = {CART: spread("a", size), VAULT: spread("b", 1, net=2)}
    assert "zone" in kinds(running(dict(services)).fail(in_zones("a")).run(5))
    assert kinds(running(services | {DB: MYSQL}).fail(in_zones("a")).run(13)) == {"service"}


def test_new_leader_keeps_a_verdict_while_it_knows_only_one_of_the_witnesses():
    known, late = {CART: spread(), DB: MYSQL}, {VAULT: spread(net=2)}
    old = running(known | late).fail(result=Result.REFUSED).run(6)
    path = new_leader(known, old).fail(result=Result.REFUSED).run(3)
    path.publish(VAULT, late[VAULT])
    assert (path.run(20).state, path.states) == ("unreachable", [])


@pytest.mark.parametrize("dark", ["a", "abc"])
def test_new_leader_keeps_a_verdict_whose_second_witness_has_moved_to_a_new_port(dark):
    services = {CART: spread(size=1), VAULT: spread(size=1, net=2)}
    old = running(dict(services)).fail(in_zones(dark)).run(6)
    verdict = old.monitor.path.set_aside
    moved = pods(1, port=8443)[0].ports
    services[VAULT] = [replace(pod, ports=moved) for pod in spread(dark, size=1, net=3)]
    old.publish(VAULT, services[VAULT])
    path = new_leader(services, old.run(20)).fail(in_zones(dark))
    assert all(path.run(1).monitor.path.set_aside == verdict for _ in range(30))


@pytest.mark.parametrize(("dark", "narrow"), [("a", "endpoint"), ("abc", "service")])
def test_new_leader_narrows_a_verdict_from_one_witness_when_a_bystander_has_arrived(dark, narrow):
    services = {CART: spread(size=1)}
    old = running(dict(services)).fail(in_zones(dark)).run(6)
    path = new_leader(services | {DB: MYSQL}, old).fail(in_zones(dark))
    assert kinds(path.run(15)) == {narrow}


def test_blocked_service_that_looks_like_a_dark_zone_has_a_verdict_for_its_next_pods():
    path = running({CART: spread("a"), VAULT: spread("b", net=2)}).fail(in_zones("a")).run(10)
    assert kinds(path) == {"zone", "service"}


def test_service_that_leaves_a_dark_zone_needs_no_recovery_delay():
    path = running({CART: spread("a"), VAULT: spread(net=2)}).fail(in_zones("a")).run(20)
    path.publish(CART, spread("b", net=3))
    assert {scope.kind for scope in path.run(5).ever_failing} == {"zone"}


@pytest.mark.parametrize("dark", ["a", "abc"])
def test_large_service_stays_off_when_a_new_leader_finds_it_to_be_the_only_witness(dark):
    """The checkpoints of earlier releases do not say how many witnesses a verdict had."""
    cart = [replace(pod, ports=two_ports()[0].ports) for pod in spread(size=4)]
    old = running({CART: cart, VAULT: spread(net=2), DB: MYSQL})
    old.fail(in_zones(dark), Result.REFUSED).run(6)
    saved = replace(old.monitor.state, corroborated=frozenset())
    path = SimulatedPath({CART: cart, DB: MYSQL}, saved=saved, probe_services=True)
    path.fail(in_zones(dark), Result.REFUSED)
    while kinds(path.run(0.25)) <= {"zone", "cluster"}:
        assert kinds(path)
    expected = (
        {WHOLE} if dark == "abc" else {WHOLE._replace(address=one.address) for one in cart[:4]}
    )
    assert {scope for scope in path.monitor.path.set_aside if scope.service != VAULT} == expected
