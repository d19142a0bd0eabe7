"""Verdicts on most or all endpoints of a service, and loss that only one service shows."""

import pytest

from replicator.failover.routing.closing import Stay
from replicator.failover.routing.model import (
    DataPath,
    Loss,
    Output,
    Reachability,
    Verdict,
    VerdictScope,
)
from tests.clusters.makers import CART
from tests.replicator.failover.controllers.regions import (
    NORTH,
    WEST,
    closings,
    findings,
    proxied,
    with_backend,
)
from tests.support.routing_harness import RoutingHarness, unreachable_in

LOCAL = {"10.1.0.1", "10.1.0.2"}
OVERLOADED = DataPath(Reachability.REACHABLE, loss=Loss(50, 1, severe=True, services=(CART,)))


@pytest.fixture
def east():
    return RoutingHarness()


def dead(addresses):
    scopes = (VerdictScope(service=CART, address=one) for one in addresses)
    verdicts = dict.fromkeys(scopes, Verdict(Reachability.UNREACHABLE, 1))
    return DataPath(Reachability.REACHABLE, verdicts=verdicts)


ALL_LOCAL = pytest.mark.parametrize(
    "path", [dead(LOCAL), unreachable_in(service=CART)], ids=["endpoints", "service"]
)


def test_99_dead_endpoints_of_100_are_turned_off_and_do_not_count_for_min_ready(east):
    east.publish(west=100)
    east.service(failover="west,north", min_ready="2")
    east.router.set_paths({"west": dead(one.address for one in east.remote["west"][1:])})
    assert proxied(east) == {"10.2.0.1"} | NORTH


def test_a_cluster_whose_endpoints_are_all_dead_is_only_the_last_resort(east):
    east.service(failover="west,north")
    east.router.set_paths({"west": dead(WEST)})
    assert proxied(east) == NORTH
    east.publish(north=0)
    assert proxied(east) == WEST
    assert east.reasons()[-1] == "LastResort"


@ALL_LOCAL
def test_a_backend_service_leaves_all_dead_local_pods_until_nothing_else_is_left(east, path):
    with_backend(east, "aa", failover="west")
    assert proxied(east) == LOCAL
    east.router.set_paths({"east": path})
    assert proxied(east) == WEST
    assert all(one.outage for one in closings(east, "east").values())
    assert "services_affected" in findings(east)
    east.publish(west=0)
    assert proxied(east) == LOCAL


@ALL_LOCAL
def test_a_selector_service_ignores_verdicts_on_its_local_pods_but_its_import_does_not(east, path):
    east.service(failover="west")
    east.pods(2)
    east.settle()
    east.router.set_paths({"east": path})
    assert proxied(east) == LOCAL
    assert east.router.route(CART, Output.GLOBAL).summary.causes == {}
    assert set(closings(east, "east").values()) == {Stay.IN_USE}
    assert "east" not in east.router.route(CART, Output.XDS).active


@pytest.mark.parametrize(("clean", "moves"), [(1, False), (2, True), (3, True)])
def test_loss_at_one_service_moves_it_only_to_endpoints_that_deliver_as_much(east, clean, moves):
    east.publish(west=3, north=clean)
    east.service(affinity="none")
    east.settle()
    east.router.set_paths({"west": OVERLOADED})
    assert east.active_clusters() == ({"north"} if moves else {"north", "west"})
    assert east.reasons() == ["Failover"] * moves
    assert "packet_loss" in findings(east)


def test_move_away_from_loss_is_undone_when_the_other_cluster_becomes_congested(east):
    east.publish(west=3, north=3)
    east.service(affinity="none")
    lossy = DataPath(Reachability.REACHABLE, loss=Loss(50, 1, severe=True))
    east.router.set_paths({"west": lossy})
    assert east.active_clusters() == {"north"}
    congested = DataPath(Reachability.REACHABLE, congested=frozenset({CART}))
    east.router.set_paths({"west": lossy, "north": congested})
    assert east.active_clusters() == {"north", "west"}


def test_loss_at_one_service_adds_the_next_tier_to_a_backup_that_is_too_small(east):
    east.publish(west=5, north=1)
    with_backend(east, "aaaaa", affinity="remote", failover="west,north")
    east.router.set_paths({"west": OVERLOADED})
    assert east.active_clusters(proxied=CART.name) == {"north", "east"}


def test_rising_loss_moves_a_service_to_a_smaller_backup(east):
    east.publish(west=4, north=1)
    east.service(affinity="none")
    for services in ((), (CART,)):
        for peak, active in ((45, {"north", "west"}), (75, {"north"})):
            loss = Loss(40, 1, severe=True, services=services, peak=peak)
            east.router.set_paths({"west": DataPath(Reachability.REACHABLE, loss=loss)})
            assert east.active_clusters() == active


def test_loss_at_one_service_does_not_count_dead_endpoints_of_the_lossy_cluster(east):
    east.publish(west=3, north=2)
    east.service(affinity="none")
    verdicts = dead({"10.2.0.3"}).verdicts
    east.router.set_paths({"west": DataPath(verdicts=verdicts, loss=OVERLOADED.loss)})
    assert proxied(east) == NORTH
