"""One working service must not send the clients of hundreds of dead ones back to a dark place."""

from dataclasses import replace

import pytest

from clusters.model import ServiceKey
from replicator.failover.routing.model import VerdictScope
from tests.support.probing import SimulatedPath, pods

SURVIVOR = ServiceKey("shop", "survivor")


def crowd_of(services, nodes):
    return {
        ServiceKey("shop", f"api-{n}"): [
            replace(pod, node=f"node-{(3 * n + index) % nodes}" if nodes else None)
            for index, pod in enumerate(pods(3, f"10.{41 + n // 250}.{n % 250}.", zone="a"))
        ]
        for n in range(services)
    }


def darken_and_add_survivor(crowd, in_two_zones, *, has_nodes=False):
    """Return a path and the scope of its verdict, once the survivor is published there.

    ``has_nodes`` says whether the survivor and the endpoints of zone b name a node.
    """
    services = dict(crowd)
    for n, key in enumerate(list(crowd)[:in_two_zones]):
        node = f"node-b{n % 50}" if has_nodes else None
        services[key] = crowd[key] + pods(2, f"10.{61 + n // 250}.{n % 250}.", zone="b", node=node)
    scope = VerdictScope(zone="a" if in_two_zones else "")
    path = SimulatedPath(services, probe_services=True).run(12)
    path.fail(lambda one: one.zone == "a" and one.kind.service != SURVIVOR)
    run_until(path, lambda found: scope in found.set_aside)
    path.publish(SURVIVOR, pods(1, "10.9.0.", zone="a", node="spare" if has_nodes else None))
    return path, scope


def darken(crowd, in_two_zones, *, has_nodes=False):
    """Return a path and the scope of its verdict, once the survivor has answered there."""
    path, scope = darken_and_add_survivor(crowd, in_two_zones, has_nodes=has_nodes)
    run_until(path, lambda found: scope in found.unchecked)
    return path, scope


def run_until(path, condition):
    assert any(condition(path.run(0.25).monitor.path) for _ in range(240))


def without_verdict(crowd, found):
    aside = set(found.set_aside)
    return [
        pod.address
        for key, dead in crowd.items()
        for pod in dead
        if VerdictScope(service=key) not in aside
        and VerdictScope(service=key, address=pod.address) not in aside
        and not (pod.node and VerdictScope(node=pod.node) in aside)
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("services", "nodes", "in_two_zones", "has_nodes"),
    [
        pytest.param(400, 0, 0, False, id="smaller-cluster"),
        pytest.param(700, 0, 0, False, id="cluster"),
        pytest.param(700, 50, 0, False, id="cluster-with-nodes"),
        pytest.param(700, 50, 0, True, id="cluster-of-pods"),
        pytest.param(700, 0, 1, False, id="zone"),
        pytest.param(700, 50, 700, True, id="spread-of-pods"),
        pytest.param(300, 0, 300, False, id="spread"),
    ],
)
def test_a_place_with_one_survivor_returns_only_when_its_dead_pods_have_verdicts(
    services, nodes, in_two_zones, has_nodes
):
    crowd = crowd_of(services, nodes)
    path, scope = darken(crowd, in_two_zones, has_nodes=has_nodes)
    # Routing can use a place as soon as its retest ends, even before its recovery delay does.
    run_until(path, lambda found: scope not in found.unchecked or scope not in found.set_aside)
    # The last few services are not awaited. Here, that can be the only one that spans two zones.
    awaited = dict(list(crowd.items())[in_two_zones == 1 :])
    assert len(without_verdict(awaited, path.monitor.path)) == 0
    assert scope not in path.run(11).monitor.path.set_aside


@pytest.mark.slow
def test_a_place_returns_after_40_seconds_if_the_rate_limit_prevents_the_verdicts():
    crowd = crowd_of(300, 0)
    path, scope = darken(crowd, 0)
    limits = path.monitor.schedule.limits
    limits.urgent_rate = limits.routine_rate = 12
    assert scope in path.run(39).monitor.path.set_aside
    assert scope not in path.run(3).monitor.path.set_aside
    assert without_verdict(crowd, path.monitor.path)


@pytest.mark.extended
def test_a_place_in_which_everything_answers_again_returns_after_the_usual_delay():
    path, scope = darken(crowd_of(300, 0), 0)
    assert scope not in path.heal().run(11).monitor.path.set_aside


@pytest.mark.slow
def test_a_survivor_without_a_node_leaves_a_zone_of_dead_pods_off_and_its_cluster_on():
    """It may be served elsewhere. ``tests/explorer/test_machines.py`` checks its clients."""
    path, zone = darken_and_add_survivor(crowd_of(700, 50), 700)
    assert all(set(path.run(1).monitor.path.set_aside) == {zone} for _ in range(60))
    assert path.states == ["reachable"]
