"""The return from an outage of a cluster in which most pods are dead."""

from dataclasses import replace

import pytest

from clusters.model import ServiceKey
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import Reachability, VerdictScope
from tests.replicator.failover.probing.service_paths import aside, simulated
from tests.support.probing import CART, SimulatedPath, pods


def cut_off_among_dead(number, result, seed=0):
    path = simulated(pods(2), number, seed=seed).run(20)
    path.fail(lambda one: one.kind.service != CART, result).run(60)
    assert path.state is Reachability.REACHABLE
    path.silent = True
    assert path.fail().run(20).state is Reachability.UNREACHABLE
    path.silent = False
    return path


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("result", [Result.REFUSED, Result.TIMEOUT])
def test_a_cluster_returns_within_30_seconds_through_a_pod_that_worked_before(result, seed):
    path = cut_off_among_dead(150, result, seed)
    [survivor] = (one for one in pods(2) if one.address != path.monitor.table.cluster.last.address)
    path.fail(lambda one: one.address != survivor.address, result).run(30)
    assert VerdictScope() not in path.monitor.path.set_aside
    assert CART not in aside(path)


@pytest.mark.extended
def test_a_cluster_also_returns_if_only_the_pods_that_were_dead_answer():
    path = cut_off_among_dead(20, Result.REFUSED)
    assert path.fail(lambda one: one.kind.service == CART).run(30).state is Reachability.REACHABLE


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("place", "result"),
    [
        ("cluster", Result.REFUSED),
        ("cluster", Result.TIMEOUT),
        ("silent cluster", Result.TIMEOUT),
        ("zone", Result.TIMEOUT),  # Refusals at services that run nowhere else give it no verdict.
    ],
)
def test_a_working_service_that_a_wide_verdict_missed_returns_within_25_seconds(
    place, result, seed
):
    """The place has more services than the sample before its verdict has pods."""
    crowd = {
        ServiceKey("shop", f"api-{n}"): pods(1, f"10.41.{n // 20}.{n % 20 + 1}", zone="a")
        for n in range(600)
    }
    services, scope = crowd, VerdictScope()
    if place == "zone":
        spread = next(iter(crowd))
        services = crowd | {spread: crowd[spread] + pods(2, zone="b")}
        scope = VerdictScope(zone="a")

    def crash(survivor):
        path = SimulatedPath(services, seed=seed, probe_services=True)
        path.source.standby = set(crowd)
        path.run(12)
        path.silent, path.probes = place == "silent cluster", []
        path.fail(lambda one: "10.41." in one.address and one.kind.service != survivor, result)
        return path

    # A rehearsal shows which service the leader tries last. That one survives.
    tried = [probe.target.kind.service for probe in crash(None).run(25).probes]
    *_, survivor = dict.fromkeys([*tried, *crowd])

    path = crash(survivor).run(8)
    assert scope in path.monitor.path.set_aside
    assert scope not in path.run(17).monitor.path.set_aside
    assert aside(path) >= set(list(crowd)[1:]) - {survivor}
    assert survivor not in aside(path)


def test_a_service_that_returns_unready_inherits_no_verdict_from_its_clusters_outage():
    path = simulated(pods(1), 3).run(20)
    path.silent = True
    assert path.fail().run(60).state is Reachability.UNREACHABLE
    path.silent = False
    path.publish(CART, [replace(pod, ready=False, serving=False) for pod in pods(1)])
    assert path.heal().run(30).state is Reachability.REACHABLE
    assert path.monitor.path.verdicts == {}
    path.publish(CART, pods(1))
    for _ in range(10):
        assert path.run(0.5).monitor.path.verdicts == {}
    assert CART in aside(path.fail(lambda target: target.kind.service == CART).run(15))
