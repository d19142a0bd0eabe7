"""One namespace neither causes, prevents nor delays the verdicts that move another's traffic."""

from dataclasses import replace

import pytest

from clusters.model import ServiceKey
from replicator.failover.probing import saved_state
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import VerdictScope
from tests.support.probing import CART, VAULT, SimulatedPath, losing, pods
from tests.support.slow_cases import slow_after_first

OTHER, DB = ServiceKey("ci", "other"), ServiceKey("shop", "db")
NODES = "a1", "b1", "c1", "a2", "b2", "c2"
SEEDS = slow_after_first(range(5))


def on_nodes(count, subnet, port=8080):
    return [
        replace(one, node=NODES[n % 6], zone=NODES[n % 6][0], pod=f"pod-{subnet}-{n}")
        for n, one in enumerate(pods(count, f"10.1.{subnet}.", port))
    ]


def team(services, size):
    return {ServiceKey("ci", f"app{n}"): on_nodes(size, 10 + n) for n in range(services)}


SHOP = {CART: on_nodes(6, 1), VAULT: on_nodes(6, 2), DB: on_nodes(1, 3, 3306)}


def running(services, seed=0):
    return SimulatedPath(services, seed=seed, probe_services=True).run(10)


def in_ci(target):
    return target.kind.service.namespace == "ci"


@pytest.mark.extended
@pytest.mark.parametrize("size", [6, 60])
@pytest.mark.parametrize("seed", SEEDS)
def test_loss_in_one_namespace_moves_all_of_its_services_and_no_other(size, seed):
    path = losing(running(team(4, size) | {CART: on_nodes(1, 1)}, seed), 0.6, seed, in_ci)
    for second in range(90):
        loss = path.run(1).monitor.path.loss
        assert loss.severe or second < 25
        assert not loss.percent or set(loss.services) == set(team(4, size))


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_loss_that_spreads_from_one_namespace_to_the_path_moves_the_others_soon(seed):
    path = losing(running(team(4, 6) | SHOP, seed), 0.6, seed, in_ci).run(60)
    loss = losing(path.heal(), 0.6, seed).run(15).monitor.path.loss
    assert (loss.severe, loss.services) == (True, ())


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_mild_loss_in_one_namespace_does_not_keep_the_others_off_a_healed_path(seed):
    path = losing(running(team(4, 6) | SHOP, seed), 0.5, seed).run(60)
    loss = losing(path.heal(), 0.3, seed, in_ci).run(50).monitor.path.loss
    assert not loss.severe or set(loss.services) == set(team(4, 6))


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_mild_loss_on_the_path_after_heavy_loss_in_one_namespace_moves_no_other(seed):
    path = losing(running(team(4, 6) | SHOP, seed), 0.7, seed, in_ci).run(40)
    assert path.monitor.path.loss.severe
    losing(path.heal(), 0.3, seed, in_ci).run(30)
    losing(path.heal(), 0.2, seed)
    for _ in range(60):
        loss = path.run(1).monitor.path.loss
        assert not loss.severe or set(loss.services) == set(team(4, 6))


@pytest.mark.extended
@pytest.mark.parametrize("beside", [[], on_nodes(1, 1), pods(1)], ids=["none", "tiny", "external"])
@pytest.mark.parametrize("seed", SEEDS)
def test_loss_on_the_path_is_found_and_kept_although_one_namespace_dominates(beside, seed):
    path = losing(running(team(4, 12) | {CART: beside}, seed), 0.5, seed, lambda one: one.node)
    path.run(30)
    assert all(path.run(1).monitor.path.loss.severe for _ in range(90))


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_a_neighbour_in_the_only_clean_zone_does_not_hide_the_loss_in_the_others(seed):
    path = running(team(4, 6) | {CART: on_nodes(1, 1)}, seed)
    losing(path, 0.8, seed, lambda one: one.zone != "a")
    assert any(path.run(1).monitor.path.loss.severe for _ in range(90))


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_an_overloaded_namespace_does_not_delay_the_verdict_on_anothers_dead_pod(seed):
    path = losing(running(team(4, 6) | SHOP, seed), 0.8, seed, in_ci).run(20)
    busy, dead = path.answer, VerdictScope(service=CART, address="10.1.1.1")
    path.answer = lambda one: Result.TIMEOUT if one.address == dead.address else busy(one)
    path.probes.clear()
    while not any(probe.target.address == dead.address for probe in path.probes):
        path.run(0.25)
    assert dead in path.run(7).monitor.path.set_aside


@pytest.mark.parametrize(
    ("place", "seconds"), [({}, 3), ({"zone": "a"}, 5), ({"node": "a1"}, 8)], ids=str
)
@pytest.mark.parametrize("claims", [{}, {"zone": "a"}, {"zone": "a", "node": "a1"}], ids=str)
def test_an_external_address_keeps_no_dead_place_in_use(place, seconds, claims):
    path = running(SHOP | {OTHER: pods(1, **claims)})
    path.silent = not place
    path.fail(lambda one: not in_ci(one) and all(getattr(one, k) == place[k] for k in place))
    status = path.run(seconds).monitor.table.place(VerdictScope(**place)).status
    assert all(status.avoided and path.run(1) for _ in range(30))
    path.heal().run(25)
    assert not status.avoided


@pytest.mark.parametrize("addresses", [1, 12, 13])
@pytest.mark.parametrize(("silent", "state"), [(False, "reachable"), (True, "unreachable")])
def test_pods_condemn_a_cluster_whose_other_addresses_answer_only_if_its_agent_is_silent_too(
    addresses, silent, state
):
    path = running(SHOP | {OTHER: pods(addresses)})
    path.silent = silent
    assert path.fail(lambda one: not in_ci(one)).run(10).state == state


def test_a_cluster_whose_dead_pods_are_removed_is_judged_by_its_other_addresses():
    path = running(SHOP | {OTHER: pods(1)})
    path.silent = True
    path.fail(lambda one: not in_ci(one)).run(10).silent = False
    for key in SHOP:
        path.publish(key, [])
    assert path.run(15).states == ["reachable", "unreachable", "reachable"]


@pytest.mark.parametrize(
    ("subnet", "port", "blamed"), [(1, 8080, False), (1, 9090, False), (7, 8080, True)]
)
def test_one_address_is_one_witness(subnet, port, blamed):
    listed = [replace(one, pod=None) for one in on_nodes(6, subnet, port)]
    path = running({CART: SHOP[CART], DB: SHOP[DB], OTHER: listed})
    path.fail(lambda one: one.node == "a1").run(30)
    assert (VerdictScope(node="a1") in path.ever_failing) == blamed


def test_two_pods_on_the_host_network_are_two_witnesses():
    beside = [replace(one, pod=f"other-{one.pod}") for one in on_nodes(6, 1, 9090)]
    path = running({CART: SHOP[CART], DB: SHOP[DB], OTHER: beside})
    assert VerdictScope(node="a1") in path.fail(lambda one: one.node == "a1").run(30).ever_failing


@pytest.mark.extended
@pytest.mark.parametrize(("services", "size"), [(1, 240), (120, 2)])
def test_a_crowd_of_suspects_does_not_delay_the_verdict_in_another_namespace(services, size):
    path = running(team(services, size) | SHOP)
    path.monitor.schedule.limits.urgent_rate = 20
    path.fail(lambda one: in_ci(one) and one.address != "10.1.10.1", Result.REFUSED).run(10)
    crowd, dead = path.answer, VerdictScope(service=CART, address="10.1.1.1")
    path.answer = lambda one: Result.TIMEOUT if one.address == dead.address else crowd(one)
    assert dead in path.run(17).monitor.path.set_aside


@pytest.mark.parametrize("failing", [False, True])
def test_a_namespace_cannot_fill_the_checkpoint(failing, monkeypatch):
    monkeypatch.setattr(saved_state, "SAVED_ENTRIES", 40)
    path = running(team(50, 1) | SHOP).fail(lambda one: failing and in_ci(one)).run(15)
    saved = [scope.service for scope in path.monitor.capture().verdicts if scope.service]
    assert len(saved) == 40
    assert {CART, VAULT} <= set(saved)


def test_the_working_ports_of_many_namespaces_leave_room_for_anothers_faults(monkeypatch):
    monkeypatch.setattr(saved_state, "SAVED_ENTRIES", 40)
    crowd = {ServiceKey(f"team{n}", "app"): on_nodes(1, 10 + n) for n in range(50)}
    dead = {f"10.1.1.{n}" for n in range(1, 13)}
    path = running(crowd | {CART: on_nodes(24, 1)}).fail(lambda one: one.address in dead).run(30)
    assert dead <= {scope.address for scope in path.monitor.capture().verdicts}


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_heavy_loss_on_the_path_still_excuses_the_pods_of_a_small_namespace(seed):
    path = losing(running(team(4, 12) | {CART: on_nodes(2, 1)}, seed), 0.6, seed).run(120)
    assert CART not in {scope.service for scope in path.ever_failing}


@pytest.mark.parametrize(("earlier", "state"), [(0, "unreachable"), (20, "reachable")])
def test_a_pod_that_died_before_its_agent_fell_silent_does_not_condemn_the_cluster(earlier, state):
    path = running({CART: pods(10), OTHER: on_nodes(1, 1)}).fail(in_ci).run(earlier)
    path.silent = True
    assert path.run(40).states[-1] == state
    assert path.fail().run(3).state == "unreachable"


def test_a_pod_that_dies_long_after_its_agent_does_not_condemn_the_cluster():
    path = running({CART: pods(10), OTHER: on_nodes(1, 1)})
    path.silent = True
    assert path.run(30).fail(in_ci).run(30).states == ["reachable"]


@pytest.mark.parametrize(("addresses", "state"), [(0, "unreachable"), (1, "reachable")])
def test_pods_that_refuse_do_not_take_an_answering_address_with_them(addresses, state):
    path = running(team(2, 2) | {CART: pods(addresses)}).fail(in_ci, Result.REFUSED)
    assert path.run(30).states[-1] == state


@pytest.mark.parametrize(("zone", "survivors"), [("a", 2), ("b", 0), (None, 0)])
def test_a_zone_of_dead_pods_is_unreachable_and_the_machines_in_it_are_survivors(zone, survivors):
    path = running(SHOP | {CART: SHOP[CART] + pods(2, zone=zone)})
    found = path.fail(lambda one: one.node and one.zone == "a").run(15).monitor.path
    assert VerdictScope(zone="a") in found.set_aside
    assert len(found.survivors) == survivors
    healed = path.heal().run(40).monitor.path
    assert not healed.set_aside | healed.survivors


@pytest.mark.extended
@pytest.mark.parametrize("size", [1, 6])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_healthy_service_stays_while_the_rest_of_its_namespace_loses_packets(size, seed):
    lossy = team(6, 6)
    path = running(lossy | {OTHER: on_nodes(size, 4), CART: on_nodes(1, 1)}, seed)
    losing(path, 0.7, seed, lambda one: one.kind.service in lossy)
    assert all(OTHER not in path.run(1).monitor.path.loss.services for _ in range(40))
    loss = path.monitor.path.loss
    assert (loss.severe, set(loss.services)) == (True, set(lossy))


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_each_of_thirty_lossy_services_in_one_namespace_is_set_aside_soon(seed):
    path = losing(running(team(30, 2) | {CART: on_nodes(1, 1)}, seed), 0.6, seed, in_ci)
    loss = path.run(25).monitor.path.loss
    assert (loss.severe, set(loss.services)) == (True, set(team(30, 2)))


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_a_namespace_returns_once_it_has_only_the_mild_loss_of_the_path(seed):
    path = losing(running(team(4, 6) | SHOP, seed), 0.7, seed, in_ci).run(40)
    assert not losing(path.heal(), 0.2, seed).run(60).monitor.path.loss.severe


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_a_namespace_whose_loss_eases_is_reported_with_the_current_percentage(seed):
    path = losing(running(team(4, 6) | SHOP, seed), 0.8, seed, in_ci).run(40)
    loss = losing(path.heal(), 0.33, seed, in_ci).run(60).monitor.path.loss
    assert loss.percent < 30


def test_a_lost_cluster_is_unreachable_and_its_machine_survives_only_while_it_answers():
    [machine] = pods(1, zone="a")
    path = running(SHOP | {CART: [*SHOP[CART], machine]})
    path.silent = True
    assert path.fail(lambda one: one.node).run(3).state == "unreachable"
    assert [one.address for one in path.run(30).monitor.path.survivors] == [machine.address]
    assert not path.fail().run(10).monitor.path.survivors
    assert path.heal().run(25).states == ["reachable", "unreachable", "reachable"]


@pytest.mark.parametrize("heartbeat_age", [0, 1, 1.5, 1.9])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_missed_heartbeat_does_not_delay_the_verdict_on_a_dark_cluster_with_few_pods(
    heartbeat_age, seed
):
    by_hand = {key: [replace(one, pod=None) for one in own] for key, own in team(40, 6).items()}
    path = running(by_hand | {CART: on_nodes(2, 1), VAULT: on_nodes(2, 2)}, seed)
    path.silent = True
    assert path.run(heartbeat_age).fail().run(2).state == "unreachable"
