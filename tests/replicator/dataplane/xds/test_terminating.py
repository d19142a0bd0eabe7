"""Which terminating pods xDS and discovery clients get if the clusters' ports differ."""

from dataclasses import replace

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from clusters.model import Endpoint, Port
from replicator.dataplane.eds import EDS
from replicator.dataplane.xds.names import parse_name
from replicator.dataplane.xds.resources import render
from replicator.failover.routing.model import Output
from tests.clusters.makers import CART
from tests.support.routing_harness import WEB, RoutingHarness, unreachable_in
from tests.support.work import counting_calls

METRICS = Port("metrics", 9100)
LEAVING = Endpoint("10.2.0.1", (*WEB, METRICS), ready=False, terminating=True)


@pytest.fixture(params=["nowhere else", "in a dead cluster"])
def east(request):
    """East's pods have only the port ``http``. West's pod has ``metrics`` too, and terminates."""
    east = RoutingHarness()
    ports = [{"name": "http", "port": 80}, {"name": "metrics", "port": 9100}]
    east.service({"ports": ports}, affinity="none")
    east.pods(1)
    east.remote["west"], east.remote["north"] = [LEAVING], []
    if request.param == "in a dead cluster":
        east.remote["north"] = [Endpoint("10.3.0.1", LEAVING.ports)]
        east.router.set_paths({"north": unreachable_in(service=CART)})
    east.settle()
    return east


def assigned(east, port):
    body = render(EDS, parse_name(f"cart.shop:{port}"), east.router.route(CART, Output.XDS))
    rows = (r for one in ClusterLoadAssignment.FromString(body).endpoints for r in one.lb_endpoints)
    return {row.endpoint.address.socket_address.address for row in rows}


def discovered(east):
    parts = east.router.route(CART, Output.DISCOVERY).clusters.values()
    return [one for part in parts for one in part.endpoints if one.ready]


def test_xds_gets_a_terminating_pod_only_on_the_port_that_no_ready_pod_serves(east):
    assert assigned(east, "http") == {"10.1.0.1"}
    assert assigned(east, "metrics") == {LEAVING.address}


def test_discovery_list_has_no_terminating_pod_beside_a_ready_one(east):
    assert [one.address for one in discovered(east)] == ["10.1.0.1"]


def test_terminating_pod_serves_all_its_ports_once_the_ready_pods_are_gone(east):
    east.pods(0)
    assert assigned(east, "http") == assigned(east, "metrics") == {LEAVING.address}
    assert discovered(east) == [replace(LEAVING, ready=True)]


@pytest.mark.parametrize("output", [Output.DISCOVERY, Output.XDS])
def test_the_work_for_terminating_pods_grows_only_in_proportion_to_their_ports(output):
    def calls_with(port_count):
        east = RoutingHarness()
        east.publish(north=0)
        ports = tuple(Port(f"p{number:03}", 1000 + number) for number in range(port_count))
        east.remote["west"] = [replace(LEAVING, ports=ports)]
        with counting_calls() as calls:
            assert east.router.route(CART, output).active == ("west",)
            return calls()

    assert calls_with(100) < 5 * calls_with(25)
