"""Which fallback endpoints xDS clients get, and which failback holds their first route has."""

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from clusters.model import Endpoint, Port
from replicator.dataplane.eds import EDS, priorities
from replicator.dataplane.xds.names import parse_name
from replicator.dataplane.xds.resources import render
from replicator.failover.routing.model import (
    Cause,
    DataPath,
    Loss,
    Output,
    Reachability,
    RouteOutcome,
    Verdict,
    VerdictScope,
)
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART, entry, slice_of
from tests.support.routing_harness import WEB, RoutingHarness, unreachable_in

PULLED = pytest.mark.parametrize("output", [Output.XDS, Output.DISCOVERY])
UNTRUSTED = {
    "no route": DataPath(cause=Cause.NO_ANSWER, unanswered=True),
    "service never answered": DataPath(
        Reachability.REACHABLE, verdicts={VerdictScope(service=CART): Verdict()}
    ),
    "packet loss": DataPath(Reachability.REACHABLE, loss=Loss(50, severe=True)),
    "recovering": DataPath(Reachability.UNREACHABLE, recovering=True),
}


def cluster_east(fallback="auto", spec=None, **annotations):
    east = RoutingHarness(fallback=fallback)
    east.service(spec, **{"failover": "west,north", **annotations})
    east.pods(2)
    east.settle()
    return east


def served(east):
    """Return the priority of each cluster in the assignment."""
    body = render(EDS, parse_name("cart.shop:http"), east.router.route(CART, Output.XDS))
    localities = ClusterLoadAssignment.FromString(body).endpoints
    return {one.locality.region: one.priority for one in localities}


@pytest.mark.parametrize("setting", [True, "auto"])
@pytest.mark.parametrize("spec", [None, {"clusterIP": "None"}, {"ipFamilies": ["IPv4", "IPv6"]}])
def test_fallback_setting_serves_the_first_standby_cluster_at_priority_1(setting, spec):
    assert served(cluster_east(setting, spec)) == {"east": 0, "west": 1}


def test_cilium_withholds_fallback_endpoints_from_slices_but_not_from_xds():
    east = cluster_east()
    east.planner.inventory.has_cilium, east.planner.inventory.fallback = True, False
    assert east.active_clusters() == set()
    assert served(east) == {"east": 0, "west": 1}


@pytest.mark.parametrize("setting", [None, False])
def test_assignment_has_no_fallback_without_the_setting(setting):
    assert served(cluster_east(setting)) == {"east": 0}


def test_assignment_has_no_fallback_if_the_service_turns_it_off():
    east = cluster_east()
    east.service(fallback="false")
    assert served(east) == {"east": 0}


def test_rest_eds_gets_no_fallback_endpoints():
    route = cluster_east().router.route(CART, Output.DISCOVERY)
    assert set(priorities(route, "west")) == {None}


def test_drained_or_forbidden_cluster_is_no_fallback():
    east = cluster_east(failover="west")
    east.decide(("drain", Subject("west"), "drained"))
    assert served(east) == {"east": 0}


def test_cluster_in_which_the_service_fails_probes_is_no_fallback():
    """Envoy would send requests there while a local pod still works."""
    east, failing = cluster_east(), unreachable_in(service=CART)
    east.router.set_paths({"west": failing})
    assert served(east) == {"east": 0, "north": 1}
    east.router.set_paths({"west": failing, "north": failing})
    assert served(east) == {"east": 0}


@pytest.mark.parametrize("path", UNTRUSTED.values(), ids=UNTRUSTED)
def test_cluster_that_probes_do_not_trust_is_no_fallback(path):
    east = cluster_east()
    east.router.set_paths({"west": path})
    assert served(east) == {"east": 0, "north": 1}
    east.router.set_paths({"west": path, "north": path})
    assert served(east) == {"east": 0}


def fallback_with_failing_ports(*failing, other_verdicts=()):
    """Return each port's addresses at priority 1. West has a dual-stack pod with two ports."""
    ports = [{"name": "http", "port": 80}, {"name": "metrics", "port": 9100}]
    east = cluster_east(spec={"ports": ports, "ipFamilies": ["IPv4", "IPv6"]}, failover="west")
    both = (*WEB, Port("metrics", 9100))
    local = slice_of("cart-metrics", entry("10.1.0.1"), ports=[ports[1]])
    east.store.put(local)
    east.remote["west"] = [Endpoint("10.2.0.1", both), Endpoint("fd00:2::1", both)]
    scopes = [VerdictScope(service=CART, family=family, port=port) for family, port in failing]
    verdicts = dict.fromkeys(scopes, Verdict(Reachability.UNREACHABLE)) | dict(other_verdicts)
    east.router.set_paths({"west": DataPath(Reachability.REACHABLE, verdicts=verdicts)})
    route = east.router.route(CART, Output.XDS)

    def reserves(port):
        body = render(EDS, parse_name(f"cart.shop:{port}"), route)
        return {
            row.endpoint.address.socket_address.address
            for locality in ClusterLoadAssignment.FromString(body).endpoints
            for row in locality.lb_endpoints
            if locality.priority
        }

    return {port: reserves(port) for port in ("http", "metrics")}


def test_a_failing_port_loses_only_its_own_fallback():
    fallback = fallback_with_failing_ports(("IPv4", 9100), ("IPv6", 9100))
    assert fallback == {"http": {"10.2.0.1", "fd00:2::1"}, "metrics": set()}


def test_a_port_that_fails_in_one_family_keeps_its_fallback_in_the_other():
    fallback = fallback_with_failing_ports(("IPv6", 8080))
    assert fallback == {"http": {"10.2.0.1"}, "metrics": {"10.2.0.1", "fd00:2::1"}}


def test_a_cluster_with_a_failing_port_and_another_doubt_is_no_fallback():
    withheld = Verdict(Reachability.UNREACHABLE, withheld=True)
    doubt = {VerdictScope(service=CART, address="10.2.0.1"): withheld}
    fallback = fallback_with_failing_ports(("IPv4", 9100), other_verdicts=doubt)
    assert fallback == {"http": set(), "metrics": set()}


def test_cluster_with_nothing_to_probe_is_a_fallback():
    east = cluster_east()
    east.router.set_paths({"west": DataPath(cause=Cause.NO_TARGETS)})
    assert served(east) == {"east": 0, "west": 1}


def test_family_that_the_service_lacks_is_no_fallback():
    east = cluster_east(spec={"ipFamilies": ["IPv4"]})
    east.remote["west"] = [Endpoint("fd00:2::1", WEB)]
    assert served(east) == {"east": 0, "north": 1}


def addresses_in_use(east, output):
    parts = east.router.route(CART, output).clusters.values()
    return {one.address for part in parts for one in part.endpoints if one.ready}


@PULLED
def test_new_leader_serves_no_address_of_a_family_that_the_service_lacks(output):
    east = cluster_east(None, {"ipFamilies": ["IPv4"]}, affinity="none", failover="west")
    east.remote["west"] = [Endpoint("10.2.0.1", WEB), Endpoint("fd00:2::1", WEB)]
    east.settle()
    east.start()
    assert addresses_in_use(east, output) == {"10.1.0.1", "10.1.0.2", "10.2.0.1"}


def test_new_leader_reports_no_failover_to_a_cluster_that_has_only_the_other_family():
    east = cluster_east(None, {"ipFamilies": ["IPv4"]}, affinity="none")
    east.remote["west"] = [Endpoint("fd00:2::1", WEB)]
    east.settle(11)
    east.start()
    assert east.router.route(CART, Output.GLOBAL).summary.outcome is RouteOutcome.NORMAL


@PULLED
def test_first_client_of_a_database_gets_no_members_that_only_dns_keeps(output):
    east = cluster_east(None, {"clusterIP": "None"}, hostnames="true")
    east.remote["west"] = [Endpoint("10.2.0.1", WEB, hostname="db-1")]
    assert east.active_clusters() == {"west"}
    assert addresses_in_use(east, output) == {"10.1.0.1", "10.1.0.2"}
    east.start()
    assert addresses_in_use(east, output) == {"10.1.0.1", "10.1.0.2"}


@PULLED
def test_new_leader_continues_a_real_failback_hold_for_ten_seconds(output):
    east = cluster_east(None)
    east.pods(0)
    assert east.active_clusters() == {"west"}
    east.pods(1)
    east.start()
    east.settle()
    assert addresses_in_use(east, output) == {"10.1.0.1", "10.2.0.1", "10.2.0.2"}
    east.settle(9.9)
    assert len(addresses_in_use(east, output)) == 3
    east.settle(0.2)
    assert addresses_in_use(east, output) == {"10.1.0.1"}


def test_route_counts_the_fallback_endpoints_of_each_cluster_separately():
    east = cluster_east(failover="all")
    east.publish(west=3, north=1)
    parts = east.router.route(CART, Output.XDS).clusters
    assert {name: one.fallback for name, one in parts.items()} == {"east": 0, "west": 3, "north": 1}


def beside_stale_west(**annotations):
    east = cluster_east(**annotations)
    east.heard["west"] = east.clock.monotonic()
    for _ in range(70):
        east.settle(1)
    assert "west" in east.router.stale_since()
    return east


@pytest.mark.parametrize("affinity", ["local", "none"])
def test_stale_cluster_stays_the_fallback_if_it_is_the_only_backup(affinity):
    east = beside_stale_west(failover="west", affinity=affinity)
    assert served(east) == {"east": 0, "west": 1}


def test_stale_cluster_is_no_fallback_beside_a_healthy_backup():
    assert served(beside_stale_west()) == {"east": 0, "north": 1}


@pytest.mark.parametrize("path", UNTRUSTED.values(), ids=UNTRUSTED)
def test_stale_cluster_that_probes_do_not_trust_is_no_fallback(path):
    east = beside_stale_west(failover="west")
    east.router.set_paths({"west": path})
    assert served(east) == {"east": 0}
