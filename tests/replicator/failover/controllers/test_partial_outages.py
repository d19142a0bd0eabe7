"""Routes, closings and findings for a blocked service, a dark local zone and a missing family."""

from dataclasses import replace

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.failover.routing.closing import Closing, Stay
from replicator.failover.routing.model import (
    DETAILS,
    Cause,
    DataPath,
    Output,
    Reachability,
    Verdict,
    VerdictScope,
)
from replicator.gossip.origins.decisions import Subject
from replicator.reports.views.explain_routes import ServiceRoutes
from replicator.units import moment
from tests.clusters.makers import CART, entry, slice_of
from tests.replicator.failover.controllers.regions import (
    DELAY,
    NORTH,
    WEST,
    closings,
    findings,
    proxied,
    report_of,
    with_backend,
)
from tests.support.routing_harness import CONTROLLER, WEB, RoutingHarness, unreachable_in

BLOCKED = unreachable_in(service=CART)
DUAL = {"ipFamilies": ["IPv4", "IPv6"]}


@pytest.fixture
def east():
    region = RoutingHarness()
    region.others.staleness = lambda _: 0.0
    return region


def test_blocked_service_leaves_that_cluster_and_doctor_names_the_opt_out(east):
    east.service(affinity="none")
    east.settle()
    east.router.set_paths({"west": BLOCKED})
    assert proxied(east) == NORTH
    assert "west fails the probes of this service" in east.events[-1][1]
    found = findings(east)
    assert found["services_affected"].exit_status == found["service_unreachable"].exit_status == 1
    assert "replicator.dev/probe" in found["service_unreachable"].cure
    east.router.set_paths({})
    assert proxied(east) == WEST | NORTH


def test_verdict_on_another_service_moves_nothing(east):
    east.service(affinity="none")
    east.router.set_paths({"west": unreachable_in(service=ServiceKey("shop", "vault"))})
    assert proxied(east) == WEST | NORTH


@pytest.mark.parametrize("decision", [("drain", "drained"), ("weight", 0)])
def test_blocked_service_moves_to_a_last_resort_that_answers(east, decision):
    east.service(affinity="none")
    east.decide((decision[0], Subject("north"), decision[1]))
    east.router.set_paths({"west": BLOCKED})
    assert proxied(east) == NORTH
    assert "requests may be failing" in findings(east)["services_affected"].cure


def test_blocked_standby_is_a_warning_and_the_fallback_only_if_there_is_no_other():
    east = RoutingHarness(fallback=True)
    east.service()
    east.pods(1)
    east.router.set_paths({"west": BLOCKED})
    assert [one.exit_status for one in findings(east).values()] == [0]
    east.pods(0)
    assert east.proxied() == NORTH
    east.pods(1)
    east.publish(north=0)
    east.settle()
    east.pods(0)
    assert east.proxied() == WEST


@pytest.mark.parametrize(("affinity", "status"), [("none", 1), ("local", 0)])
@pytest.mark.parametrize(
    ("scope", "verdict", "code"),
    [
        (VerdictScope(service=CART), Verdict(Reachability.UNVERIFIED, 1), "service_unverified"),
        (
            VerdictScope("", CART, 80, "IPv4"),
            Verdict(Reachability.UNREACHABLE, 1),
            "service_port_unreachable",
        ),
        (
            VerdictScope(service=CART, address="10.2.0.1"),
            Verdict(Reachability.UNREACHABLE, 1, withheld=True),
            "service_endpoint_unreachable",
        ),
    ],
)
def test_verdicts_that_move_nothing_are_named(east, affinity, status, scope, verdict, code):
    east.service(affinity=affinity)
    east.pods(1)
    before = proxied(east)
    east.router.set_paths({"west": replace(BLOCKED, verdicts={scope: verdict})})
    assert proxied(east) == before
    status = status if verdict.unreachable else 0
    assert {code: one.exit_status for code, one in findings(east).items()} == {code: status}
    assert list(ServiceRoutes(report_of(east), CART).warnings()) == [f"{findings(east)[code]}."]


def test_service_verdict_gives_a_narrow_outage_order_unless_the_cluster_is_dark(east):
    east.service(affinity="none", **DELAY)
    east.router.set_paths({"west": BLOCKED})
    assert set(closings(east, "west").values()) == {Closing(0, outage=True, narrow=True)}
    east.decide(("drain", Subject("west"), "drained"))
    [closing] = set(closings(east, "west").values())
    assert [part.outage for part in closing.parts] == [True, False]
    east.router.set_paths({"west": replace(BLOCKED, state=Reachability.UNREACHABLE)})
    assert set(closings(east, "west").values()) == {Closing(0, outage=True)}


def test_blocked_service_is_no_alternative_for_closed_connections(east):
    east.service(affinity="none", **DELAY)
    east.router.set_paths({"west": BLOCKED, "north": DataPath(Reachability.UNREACHABLE)})
    assert set(closings(east, "north").values()) == {Stay.NO_ALTERNATIVE}


def test_backend_service_leaves_a_dark_local_zone_and_closes_its_connections(east):
    with_backend(east, "ab")
    assert proxied(east) == {"10.1.0.1", "10.1.0.2"}
    assert len(east.probe_source.probeable("east", CART)) == 2
    assert CART in east.probe_source.services_of("east")
    east.set_unreachable_zones(east="b")
    assert proxied(east) == {"10.1.0.1"}
    assert closings(east, "east") == {"10.1.0.1": Stay.IN_USE, "10.1.0.2": Closing(0, outage=True)}
    assert "cluster east: zone b unreachable" in findings(east)["zone_unreachable"].message


def test_pods_of_a_dark_local_zone_are_a_last_resort_and_no_alternative(east):
    with_backend(east, "b", failover="west,north", **DELAY)
    east.set_unreachable_zones(east="b")
    assert proxied(east) == WEST
    dark = DataPath(Reachability.UNREACHABLE)
    east.router.set_paths({"east": unreachable_in("b"), "west": dark, "north": dark})
    assert proxied(east) == {"10.1.0.1"}
    assert set(closings(east, "north").values()) == {Stay.NO_ALTERNATIVE}


def test_selector_service_counts_a_dark_zone_as_unready_and_doctor_says_it_is_listed(east):
    east.service(failover="west,north", min_ready="2")
    east.pods(2, zones="ab")
    east.set_unreachable_zones(east="b")
    assert proxied(east) == {"10.1.0.1", "10.1.0.2"} | WEST
    assert set(closings(east, "east").values()) == {Stay.IN_USE}
    finding = findings(east)["services_affected"]
    assert "Service still lists" in finding.message
    assert (finding.exit_status, "replicator.dev/backend" in finding.cure) == (1, True)
    xds = east.router.route(CART, Output.XDS).clusters["east"]
    assert [one.address for one in xds.endpoints if one.ready] == ["10.1.0.1"]


def test_withheld_local_verdict_moves_nothing_and_is_a_fault(east):
    with_backend(east, "ab")
    verdict = Verdict(Reachability.UNREACHABLE, 1, withheld=True)
    east.router.set_paths({"east": DataPath(verdicts={VerdictScope("b"): verdict})})
    assert proxied(east) == {"10.1.0.1", "10.1.0.2"}
    (finding,) = findings(east).values()
    assert (finding.exit_status, "leader itself may be cut off" in finding.message) == (1, True)


def test_local_pods_of_a_service_that_opted_out_are_not_probed(east):
    east.service(probe="false")
    east.pods(2, zones="ab")
    assert not east.probe_source.probeable("east", CART)


def test_time_of_a_zone_outage_is_not_taken_from_an_earlier_failover(east):
    east.service(failover="west")
    east.publish_zones("west", "a", "b")
    east.settle()
    east.settle(34)
    began = east.clock.wall_ns()
    east.router.set_paths({"west": unreachable_in("a", since_ns=began)})
    causes = (
        f"east has no ready endpoints and zone a of west is unreachable (since {moment(began)})"
    )
    assert findings(east)["services_affected"].message.endswith(causes)
    assert report_of(east).status()["affected"][0]["since"] == str(began)


def test_refused_and_unanswered_probes_name_the_node_port_addresses(east):
    refused = DataPath(Reachability.UNREACHABLE, detail=DETAILS[Cause.REFUSED], cause=Cause.REFUSED)
    east.router.set_paths({"west": refused, "north": DataPath(cause=Cause.NO_ANSWER)})
    found = findings(east)
    assert "nodePortAddresses" in found["cluster_unreachable"].cure
    assert "nodePortAddresses" in found["path_unverified"].cure


def dual_pod(net):
    return [Endpoint(f"10.{net}.0.1", WEB), Endpoint(f"fd00:{net}::1", WEB)]


@pytest.mark.parametrize(
    ("spec", "full", "named"),
    [
        (DUAL, dual_pod(2), "IPv6"),
        (
            {"ports": [{"name": "http", "port": 80}, {"name": "grpc", "port": 90}]},
            [Endpoint("10.2.0.1", (Port("grpc", 9090), *WEB))],
            "port grpc",
        ),
    ],
)
def test_family_or_port_without_an_endpoint_is_named_by_status_explain_and_an_event(
    east, spec, full, named
):
    east.service(spec)
    east.remote["west"] = full
    east.settle()
    east.settle(5)
    assert "SomeClientsHaveNoEndpoints" not in warnings_of(east)
    east.publish(west=0)
    assert "SomeClientsHaveNoEndpoints" not in warnings_of(east)
    east.settle(3)
    text = f"Clients of {named} have no ready endpoint"
    assert text in warnings_of(east)["SomeClientsHaveNoEndpoints"]
    assert text in dict(east.events)["SomeClientsHaveNoEndpoints"]
    assert any(text in one for one in ServiceRoutes(report_of(east), CART).warnings())


def test_family_that_only_local_pods_serve_is_a_warning_beforehand(east):
    east.service(DUAL)
    east.pods(1)
    six = slice_of("cart-six", entry("fd00:1::1"), service="cart") | {"addressType": "IPv6"}
    six["metadata"]["labels"] |= CONTROLLER
    east.store.put(six)
    east.settle()
    east.settle(3)
    assert "IPv6 cannot fail over" in warnings_of(east)["SomeClientsCannotFailOver"]
    east.remote["west"] = dual_pod(2)
    assert warnings_of(east) == {}


def warnings_of(region):
    """Return the routing warnings of the status. ``doctor`` shows the trace of each instead."""
    return {row["reason"]: row["message"] for row in report_of(region).status()["warnings"]}


def test_families_of_a_headless_service_cause_no_warning(east):
    east.service(DUAL | {"clusterIP": "None"})
    east.settle()
    east.settle(5)
    assert findings(east) == {}
