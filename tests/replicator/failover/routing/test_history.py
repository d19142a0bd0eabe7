"""The record of past routes and verdicts, and its limits."""

from dataclasses import replace

import pytest

from clusters.model import ServiceKey
from replicator.failover.routing.history import MOST_CHANGES
from replicator.failover.routing.model import (
    DataPath,
    Loss,
    Output,
    Reachability,
    Verdict,
    VerdictScope,
)
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness, unreachable_in

FAILOVER = "New connections go to west because east has no ready endpoints."


@pytest.fixture
def east():
    region = RoutingHarness()
    region.service(failover="west,north")
    region.pods(1)
    region.settle()
    return region


def messages(timeline):
    return [change.message for change in timeline.changes]


def fail_over(east):
    east.pods(0)
    east.settle(1)
    return east.router.route(CART, Output.GLOBAL)


def test_a_failover_without_a_verdict_and_its_end_are_recorded(east):
    assert messages(east.router.history.of(CART).routes) == []
    fail_over(east)
    east.pods(1)
    east.settle(1)
    east.settle(11)
    first, _, last = messages(east.router.history.of(CART).routes)
    assert (first, last) == (FAILOVER, "New connections go to east.")


@pytest.mark.parametrize("changes", [MOST_CHANGES, MOST_CHANGES + 1])
def test_a_flapping_standby_displaces_only_verdicts_and_the_record_says_so(east, changes):
    start = east.clock.wall_ns()
    fail_over(east)
    for number in range(changes):
        east.set_unreachable(*([] if number % 2 else ["north"]))
        east.settle(1)
    history, overflows = east.router.history.of(CART), changes > MOST_CHANGES
    assert (messages(history.routes), history.routes.since_ns) == ([FAILOVER], start)
    assert (len(history.verdicts.changes), history.verdicts.truncated) == (MOST_CHANGES, overflows)
    assert history.verdicts.since_ns == start + overflows * 2 * 10**9


def test_a_flapping_and_then_deleted_neighbour_leaves_a_services_record_whole(east):
    route, history, other = fail_over(east), east.router.history, ServiceKey("preview", "web")
    for _ in range(100 * MOST_CHANGES):
        history.note_route(replace(route, key=other), Output.GLOBAL, None)
    assert len(history.of(other).routes.changes) == MOST_CHANGES
    history.discard(other)
    own, gone = history.of(CART).routes, history.of(other).routes
    assert (messages(own), own.truncated) == ([FAILOVER], False)
    assert len(gone.changes) == MOST_CHANGES
    assert gone.changes[-1].ended_ns is not None


def test_only_later_deletions_displace_the_past_of_a_deleted_service(east, monkeypatch):
    monkeypatch.setattr("replicator.failover.routing.history.MOST_DELETED", 2)
    normal, history = east.router.route(CART, Output.GLOBAL), east.router.history
    moved = fail_over(east)
    recreated, oldest, healthy, *latest = (ServiceKey("preview", name) for name in "abcde")
    for key in (recreated, oldest, healthy, *latest):
        route = normal if key == healthy else moved
        history.note_route(replace(route, key=key), Output.GLOBAL, None)
        history.discard(key)
        history.discard(key)
        if key == recreated:
            history.note_route(replace(normal, key=key), Output.GLOBAL, None)
    assert history.changed().keys() == {CART, recreated, *latest}
    assert messages(history.of(recreated).routes) == [FAILOVER, "New connections go to east."]
    assert history.of(latest[0]).left == {}


DEAD_POD = {VerdictScope(service=CART, address="10.2.0.1"): Verdict(Reachability.UNREACHABLE)}


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (unreachable_in("a"), ["zone a of west is unreachable"]),
        (unreachable_in(nodes=["a"]), ["node a of west is unreachable"]),
        (unreachable_in(service=CART), ["west fails the probes of this service"]),
        (DataPath(verdicts=DEAD_POD), ["probes fail at 10.2.0.1 in west"]),
        (DataPath(loss=Loss(50, severe=True)), ["west has heavy packet loss"]),
        (unreachable_in("c", nodes=["c"], service=ServiceKey("shop", "pay")), []),
    ],
)
def test_only_verdicts_that_cover_a_services_endpoints_are_recorded(east, path, expected):
    east.publish_zones("west", "a", "b")
    east.remote["west"] = [replace(one, node=one.zone) for one in east.remote["west"]]
    east.router.set_paths({"west": path})
    east.settle()
    assert messages(east.router.history.of(CART).verdicts) == expected


@pytest.mark.extended
def test_a_short_fault_outlasts_longer_restarts_of_its_own_service(east):
    fail_over(east)
    east.set_unreachable("west")
    east.settle(1)
    east.set_unreachable()
    for _ in range(2 * MOST_CHANGES):
        east.pods(1)
        east.settle(1)
        east.settle(11)
        east.pods(0)
        east.settle(1)
        east.settle(60)
    timeline = east.router.history.of(CART).routes
    assert len(timeline.kept()) == 2 * MOST_CHANGES
    assert any("west is unreachable" in change.message for change in timeline.gravest)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (DataPath(Reachability.UNREACHABLE), "west is reachable again"),
        (unreachable_in("a"), "west is reachable again"),
        (DataPath(loss=Loss(50, severe=True)), "west no longer has heavy packet loss"),
    ],
)
def test_the_end_of_a_verdict_says_what_has_recovered(east, path, expected):
    east.publish_zones("west", "a", "b")
    for current in (path, DataPath(Reachability.REACHABLE)):
        east.router.set_paths({"west": current})
        east.settle()
    assert messages(east.router.history.of(CART).verdicts)[1:] == [expected]


def test_a_cluster_is_not_called_reachable_again_when_only_its_dead_pods_have_gone(east):
    east.publish_zones("west", "a", "b")
    east.router.set_paths({"west": unreachable_in("a")})
    east.settle()
    east.publish_zones("west", "b")
    east.settle()
    ended = messages(east.router.history.of(CART).verdicts)[-1]
    assert ended == "the ready endpoints in west are reachable again"
