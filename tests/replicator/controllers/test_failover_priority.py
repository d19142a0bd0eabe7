"""The priority with which a probe verdict queues a service, before the service is planned."""

import pytest

from clusters.model import Priority
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness


def priority_after(east, *unreachable):
    east.settle()
    queue = east.planner._queue
    queue.clear()
    east.set_unreachable(*unreachable)
    return queue._dirty[CART]


def region(local_pods=0, **annotations):
    east = RoutingHarness()
    east.service(**annotations)
    east.pods(local_pods)
    east.set_unreachable()
    return east


@pytest.mark.parametrize("local_pods", [0, 2])
def test_a_service_with_another_cluster_in_use_waits_for_those_without_one(local_pods):
    east = region(local_pods, affinity="none")
    assert priority_after(east, "north") is Priority.REROUTE


def test_a_service_that_loses_its_only_cluster_in_use_goes_first():
    assert priority_after(region(failover="west,north"), "west") is Priority.RESTORE


def test_a_service_that_loses_all_its_clusters_at_once_goes_first():
    assert priority_after(region(affinity="none"), "west", "north") is Priority.RESTORE


def test_a_service_on_its_last_resorts_goes_first_when_one_recovers():
    east = region(affinity="none")
    east.set_unreachable("west", "north")
    assert priority_after(east, "north") is Priority.RESTORE
