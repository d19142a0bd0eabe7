"""The order of the writes that leave one cluster while another replaces its pods."""

from dataclasses import replace

import pytest

from clusters.names import source_cluster_of
from replicator.failover.routing.model import DataPath, Loss, Reachability
from replicator.gossip.origins.decisions import Subject
from tests.support.routing_harness import RoutingHarness


def during_a_rollout_in_north(zones_of_west=""):
    east = RoutingHarness()
    if zones_of_west:
        east.publish_zones("west", *zones_of_west)
    east.service(affinity="none")
    east.publish(north=10)
    east.settle()
    east.publish(north=19)
    del east.remote["north"][:9]
    return east


def written(east):
    return [source_cluster_of(change.manifest) for change in east.settle()]


@pytest.mark.parametrize(("kind", "setting"), [("drain", "drained"), ("weight", 0)])
def test_working_cluster_is_left_only_after_the_others_list_their_current_pods(kind, setting):
    east = during_a_rollout_in_north()
    east.decide((kind, Subject("west"), setting))
    assert written(east) == ["north", "west"]


def test_unreachable_cluster_is_left_before_another_clusters_rollout_is_written():
    east = during_a_rollout_in_north()
    east.set_unreachable("west")
    assert written(east) == ["west", "north"]


def test_forbidden_cluster_is_left_only_after_the_others_list_their_current_pods():
    east = during_a_rollout_in_north()
    east.service(affinity="none", failover="north")
    assert written(east) == ["north", "west"]


@pytest.mark.parametrize(("dead", "first"), [(1, "north"), (8, "north"), (9, "west")])
def test_dead_zone_is_left_first_unless_a_rollout_has_removed_more_pods(dead, first):
    east = during_a_rollout_in_north("a" * dead + "b")
    east.set_unreachable_zones(west=["a"])
    assert written(east)[0] == first


def test_lossy_cluster_is_left_only_after_the_others_list_their_current_pods():
    east = during_a_rollout_in_north("a" * 10)
    east.router.set_paths({"west": DataPath(Reachability.REACHABLE, loss=Loss(40, severe=True))})
    assert written(east) == ["north", "west"]


def test_drain_waits_for_a_rollout_although_a_third_cluster_is_unreachable():
    east = RoutingHarness()
    east.service(affinity="none")
    east.publish(north=4)
    east.remote["south"] = [replace(east.remote["west"][0], address="10.4.0.1")]
    east.settle()
    east.publish(north=7)
    del east.remote["north"][:3]
    east.set_unreachable("west")
    east.decide(("drain", Subject("south"), "drained"))
    order = written(east)
    assert order.index("north") < order.index("south")


def test_drained_cluster_is_left_only_after_the_terminating_pods_of_another_are_turned_on():
    def terminate(cluster):
        pods = east.remote[cluster]
        east.remote[cluster] = [replace(pod, ready=False, terminating=True) for pod in pods]

    east = RoutingHarness()
    east.service(failover="west,north")
    east.settle()
    terminate("north")
    east.settle()
    east.decide(("drain", Subject("west"), "drained"))
    east.settle()
    terminate("west")
    assert written(east) == ["north", "west"]
