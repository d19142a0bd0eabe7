import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from clusters.model import Port
from clusters.policy import GLOBAL_DEFAULT
from replicator.dataplane.eds import EDS, priorities, weighted_hosts
from replicator.dataplane.xds.names import parse_name
from replicator.dataplane.xds.resources import CDS, render
from replicator.failover.routing.model import Output
from tests.clusters.makers import CART
from tests.support.conditions import condition_with
from tests.support.routing_harness import RoutingHarness
from tests.support.xds_routes import pod, route_of


def localities(route, name="cart.shop:grpc"):
    return ClusterLoadAssignment.FromString(render(EDS, parse_name(name), route)).endpoints


def test_locality_weight_is_the_cluster_weight_times_the_number_of_ready_endpoints():
    route = route_of(
        east=[pod("10.1.0.1"), pod("10.1.0.2"), pod("10.1.0.3", ready=False)],
        west=[pod("10.2.0.1", zone="a"), pod("10.2.0.2", zone="b")],
        north=[pod("10.3.0.1")],
        conditions={"west": condition_with(weight=30), "north": condition_with(drained=True)},
    )
    assert [
        (one.locality.region, one.priority, one.load_balancing_weight.value, len(one.lb_endpoints))
        for one in localities(route)
    ] == [("east", 0, 200, 2), ("west", 0, 30, 1), ("west", 0, 30, 1)]


def test_an_address_in_two_clusters_is_listed_once_as_local():
    route = route_of(central=[pod("10.1.0.1")], east=[pod("10.1.0.1")])
    assert [one.locality.region for one in localities(route)] == ["east"]


@pytest.mark.parametrize(
    ("name", "ports", "expected"),
    [
        ("cart.shop:b", [Port("a", 1), Port("b", 2)], [2]),
        ("cart.shop.svc.clusterset.local:1", [Port("a", 1), Port("b", 2)], [1]),
        ("cart.shop", [Port("a", 1), Port("b", 2)], []),
        ("cart.shop", [Port("a", 1, "UDP"), Port("b", 2)], [2]),
        ("cart.shop", [Port("", 1)], [1]),
        ("cart.shop:a", [Port("a", None)], []),
    ],
)
def test_the_xds_resource_name_determines_which_endpoint_port_is_served(name, ports, expected):
    assert parse_name(name).key == ("shop", "cart")
    found = localities(route_of(east=[pod("10.1.0.1", tuple(ports))]), name)
    addresses = [row.endpoint.address for one in found for row in one.lb_endpoints]
    assert [one.socket_address.port_value for one in addresses] == expected


@pytest.mark.parametrize(
    ("port", "http2"),
    [
        (Port("grpc-api", 1), True),
        (Port("api", 1, "TCP", "kubernetes.io/h2c"), True),
        (Port("api", 1, "TCP", "HTTP2"), True),
        (Port("grpc", 1, "TCP", "http"), False),
        (Port("grpc-web", 1), False),
        (Port("http", 1), False),
    ],
)
def test_an_envoy_cluster_uses_http2_only_if_the_service_port_declares_it(port, http2):
    body = render(CDS, parse_name("cart.shop"), route_of(east=[pod("10.1.0.1", (port,))]))
    assert bool(Cluster.FromString(body).typed_extension_protocol_options) == http2


def test_rest_eds_is_local_first_only_without_a_declared_policy():
    inputs = {
        "east": [pod("10.1.0.1", ready=False, serving=False)],
        "north": [pod("10.3.0.1"), pod("10.3.0.2", ready=False, serving=False)],
        "west": [pod("10.2.0.1")],
        "conditions": {"north": condition_with(drained=True)},
    }
    for route, expected in (
        (route_of(**inputs), [0, None, None, 1]),
        (route_of(policy=GLOBAL_DEFAULT, **inputs), [None, None, None, 0]),
    ):
        assert [one for name in route.clusters for one in priorities(route, name)] == expected


def test_rest_eds_lists_a_terminating_endpoint_that_is_the_last_resort():
    east = RoutingHarness()
    east.remote["west"] = [pod("10.2.0.1", ready=False, terminating=True)]
    east.set_unreachable("north")
    assert list(priorities(east.router.route(CART, Output.DISCOVERY), "west")) == [1]


@pytest.mark.parametrize("output", [Output.XDS, Output.DISCOVERY])
def test_terminating_pod_that_still_serves_is_a_last_resort_without_any_outage(output):
    east = RoutingHarness()
    east.remote["north"] = [pod("10.3.0.1", ready=False, serving=False, terminating=True)]
    east.remote["west"] = [pod("10.2.0.1", ready=False, terminating=True)]
    hosts = weighted_hosts(east.router.route(CART, output))
    assert [host.endpoint.address for host in hosts] == ["10.2.0.1"]
    east.remote["north"] = [pod("10.3.0.1")]
    assert [host.cluster for host in weighted_hosts(east.router.route(CART, output))] == ["north"]
