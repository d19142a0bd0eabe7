"""Queries see the route that the agent writes, and do not change it."""

from replicator.failover.routing.model import Output
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness


def test_preview_after_a_restart_during_failback_keeps_the_hold_and_records_nothing():
    east = RoutingHarness()
    east.service(affinity="local")
    assert east.active_clusters() == {"west", "north"}
    east.pods(2)
    east.start()
    view = east.router.read(CART)

    previewed = east.router.preview(view, Output.GLOBAL).route

    assert set(previewed.active) == {"east", "west", "north"}
    assert east.router.summaries == {}
    assert previewed == east.router.evaluate(view, Output.GLOBAL)[0]
