"""With publishNotReadyAddresses, a dead pod stays ready when Kubernetes notices its death."""

from dataclasses import replace

import pytest

from tests.support.probing import CART, RETURN_SECONDS, VAULT, SimulatedPath, pods

DEAD = "10.1.0.2"
STATES = {"unready": {"serving": False}, "terminating": {"terminating": True}}


def placed(endpoints, service):
    return [
        replace(one, pod=f"{service}-{n}", node=f"node-{n}", zone=f"zone-{n // 2}")
        for n, one in enumerate(endpoints, 1)
    ]


CARTS, VAULTS = placed(pods(3), "cart"), placed(pods(3, "10.1.1."), "vault")
FAULTS = {
    "endpoint": lambda target: target.address == DEAD,
    "service": lambda target: target.kind.service == CART,
    "node": lambda target: target.node == "node-2",
    "zone": lambda target: target.zone == "zone-1",
}


def is_off(path, pod=CARTS[1]):
    return any(
        scope.service in {None, CART}
        and (scope.address, scope.node, scope.zone)
        in {("", "", ""), (pod.address, "", ""), ("", pod.node, ""), ("", "", pod.zone)}
        for scope in path.monitor.path.set_aside
    )


def found_dead_and_marked(fault, state="unready"):
    path = SimulatedPath({CART: CARTS, VAULT: VAULTS}, probe_services=True).run(20)
    assert fault in {
        scope.kind for scope in path.fail(FAULTS[fault]).run(30).monitor.path.set_aside
    }
    for key, endpoints in ((CART, CARTS), (VAULT, VAULTS)):
        dead = {t.address for t in path.monitor.table.cluster.failing}
        marked = [replace(e, **STATES[state]) if e.address in dead else e for e in endpoints]
        path.publish(key, marked)
    return path


@pytest.mark.extended
@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("fault", FAULTS)
def test_a_dead_pod_that_is_marked_stays_off_until_it_answers(fault, state):
    path = found_dead_and_marked(fault, state)
    assert all(is_off(path.run(2)) for _ in range(170))
    assert not is_off(path.heal().run(RETURN_SECONDS))


@pytest.mark.parametrize("fault", FAULTS)
def test_a_dead_unready_pod_stays_off_under_a_new_leader(fault):
    old = found_dead_and_marked(fault).run(5)
    new = SimulatedPath(old.source.clusters["west"], saved=old.monitor.state, probe_services=True)
    assert all(is_off(new.fail(FAULTS[fault]).run(2)) for _ in range(30))


@pytest.mark.parametrize("fault", ["service", "node", "zone"])
def test_a_dead_unready_pod_stays_off_when_the_pods_around_it_return(fault):
    path = found_dead_and_marked(fault).run(5).fail(FAULTS["endpoint"])
    assert all(is_off(path.run(1)) for _ in range(60))
    assert {scope.address for scope in path.monitor.path.set_aside} == {DEAD}


def test_the_starting_replacement_of_a_dead_pod_is_neither_off_nor_probed():
    path = found_dead_and_marked("endpoint").run(5)
    path.publish(CART, [CARTS[0], replace(CARTS[1], pod="new", serving=False), CARTS[2]])
    path.run(1).probes.clear()
    assert not is_off(path.run(30))
    assert DEAD not in {probe.target.address for probe in path.probes}
