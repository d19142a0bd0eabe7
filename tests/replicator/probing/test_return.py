"""The return from an outage of a cluster in which most pods were already dead."""

import pytest

from replicator.probing.reachability import Result
from replicator.routing.model import Reachability, VerdictScope
from tests.replicator.probing.test_service_reachability import aside, simulated
from tests.support.probing import CART, pods
from tests.support.slow_cases import slow_after_first


def cut_off_among_dead(number, result, seed=0):
    path = simulated(pods(2), number, seed=seed).run(20)
    path.fail(lambda one: one.kind.service != CART, result).run(60)
    assert path.state is Reachability.REACHABLE
    path.silent = True
    assert path.fail().run(20).state is Reachability.UNREACHABLE
    path.silent = False
    return path


@pytest.mark.parametrize("seed", slow_after_first(range(4)))
@pytest.mark.parametrize("result", [Result.REFUSED, Result.TIMEOUT])
def test_a_cluster_returns_within_30_seconds_through_a_pod_that_worked_before(result, seed):
    path = cut_off_among_dead(150, result, seed)
    [survivor] = (one for one in pods(2) if one.address != path.monitor.table.cluster.last.address)
    path.fail(lambda one: one.address != survivor.address, result).run(30)
    assert VerdictScope() not in path.monitor.path.set_aside
    assert CART not in aside(path)


def test_a_cluster_also_returns_if_only_the_pods_that_were_dead_answer():
    path = cut_off_among_dead(20, Result.REFUSED)
    assert path.fail(lambda one: one.kind.service == CART).run(30).state is Reachability.REACHABLE
