"""The order of the writes that leave one cluster while another replaces its pods."""

import pytest

from clusters.names import source_cluster_of
from replicator.origins.decisions import Subject
from tests.support.routing_harness import RoutingHarness


def during_a_rollout_in_north():
    east = RoutingHarness()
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
