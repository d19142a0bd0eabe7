"""The local Service, or else the import, defines the ports that discovery clients see."""

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from clusters.model import Endpoint, Port
from replicator.dataplane.eds import EDS
from replicator.dataplane.xds.cache import ResourceCache
from replicator.dataplane.xds.names import names_of, parse_name, qualified, suggestions
from replicator.dataplane.xds.resources import CDS, render
from replicator.failover.routing.model import Output
from replicator.failover.routing.ports import first_port, served_ports
from tests.clusters.makers import CART, entry, object_of, slice_of
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import RoutingHarness
from tests.support.xds_routes import pod, route_of

GRPC = {"name": "grpc", "port": 80}
HERE, THERE = "10.1.0.1:5000", "10.2.0.1:5000"


def region(*remote, kind="global", port=GRPC, target="main"):
    """East has a Service with one port and one pod. West has a pod with the ``remote`` ports."""
    east = RoutingHarness()
    east.remote = {"west": [Endpoint("10.2.0.1", tuple(sorted(remote, key=Port.sort_key)))]}
    east.others.view = lambda key: east.remote if key == CART else {}
    spec = {"ports": [port | {"targetPort": target}]}
    east.service(
        spec, {} if kind == "global" else {"replicator.dev/global": "false"}, affinity="none"
    )
    if kind == "exported":
        east.store.put(object_of("ServiceExport", "cart"))
    set_pods(east, port.get("name", ""), "10.1.0.1")
    return east


def set_pods(east, name, *addresses):
    manifest = slice_of("cart-abc", *map(entry, addresses), service="cart")
    east.store.put(manifest | {"ports": [{"name": name, "port": 5000}]})
    east.router.touch([CART])


def hosts(body):
    localities = ClusterLoadAssignment.FromString(body).endpoints
    sockets = (r.endpoint.address.socket_address for one in localities for r in one.lb_endpoints)
    return sorted(f"{one.address}:{one.port_value}" for one in sockets)


def dial(east, target):
    return hosts(render(EDS, parse_name(target), east.router.route(CART, Output.XDS)))


@pytest.mark.parametrize("kind", ["global", "exported"])
@pytest.mark.parametrize(
    "target", ["cart.shop", "cart.shop:grpc", "cart.shop:80", "cart.shop:5000"]
)
@pytest.mark.parametrize(
    ("remote", "expected"),
    [
        ([Port("grpc", 5000), Port("admin", 9100)], [HERE, THERE]),
        ([Port("grpc", 6000)], [HERE, "10.2.0.1:6000"]),
        ([Port("grpc", 6000), Port("admin", 5000), Port("web", 80)], [HERE, "10.2.0.1:6000"]),
        ([Port("rpc", 5000)], [HERE]),
        ([Port("", 5000)], [HERE]),
        ([Port("grpc", 5000, "UDP")], [HERE]),
    ],
    ids=["extra", "renumbered", "number-reused", "renamed", "unnamed", "udp"],
)
def test_remote_ports_are_matched_to_the_local_service_by_name(kind, target, remote, expected):
    assert dial(region(*remote, kind=kind), target) == expected


@pytest.mark.parametrize(("name", "expected"), [("", [HERE, THERE]), ("grpc", [HERE])])
@pytest.mark.parametrize("target", ["cart.shop", "cart.shop:80"])
def test_an_unnamed_local_port_matches_only_unnamed_remote_ports(name, expected, target):
    assert dial(region(Port(name, 5000), port={"port": 80}), target) == expected


@pytest.mark.parametrize("kind", ["global", "exported", "plain"])
@pytest.mark.parametrize("target", ["cart.shop", "cart.shop:80", "cart.shop:5000"])
def test_an_xds_name_resolves_to_the_same_port_without_local_pods(kind, target):
    east = region(Port("grpc", 6000), Port("admin", 5000), kind=kind, target=5000)
    set_pods(east, "grpc")
    assert dial(east, target) == ["10.2.0.1:6000"]


async def test_a_watched_target_port_number_still_resolves_after_the_local_pods_are_gone():
    east = region(Port("grpc", 6000))
    cache = ResourceCache(east.router)
    cache.watch("cart.shop:5000", lambda _: None)
    assert hosts(cache.get(EDS, "cart.shop:5000")) == [HERE, "10.2.0.1:6000"]
    set_pods(east, "grpc")
    assert hosts(cache.get(EDS, "cart.shop:5000")) == ["10.2.0.1:6000"]


def test_a_remote_port_that_the_local_service_lacks_is_hidden_from_xds_and_discovery():
    east = region(Port("grpc", 5000), Port("admin", 9100))
    assert dial(east, "cart.shop:admin") == dial(east, "cart.shop:9100") == []
    route = east.router.route(CART, Output.XDS)
    assert [name.text for name in names_of(route)] == ["cart.shop:grpc"]
    assert suggestions(route) == ["cart.shop:80 (grpc)"]
    assert served_ports(east.router.route(CART, Output.DISCOVERY)) == {Port("grpc", 5000)}


def test_a_remote_port_does_not_become_the_default_of_rest_eds():
    east = region(Port("grpc", 5000), Port("admin", 9100), kind="exported")
    set_pods(east, "grpc")
    assert first_port(east.router.route(CART, Output.DISCOVERY)) == "grpc"


def test_a_remote_app_protocol_does_not_turn_off_http2_in_the_envoy_cluster():
    route = region(Port("grpc", 5000, "TCP", "http")).router.route(CART, Output.XDS)
    cluster = Cluster.FromString(render(CDS, parse_name("cart.shop"), route))
    assert cluster.typed_extension_protocol_options


def test_without_a_local_service_the_import_defines_the_ports():
    east = RoutingHarness()
    east.remote = {
        "west": [Endpoint("10.2.0.1", (Port("grpc", 5000),))],
        "north": [Endpoint("10.3.0.1", (Port("admin", 9100), Port("grpc", 6000)))],
    }
    admin = {"name": "admin", "port": 90}
    east.exports = {"west": export(1, ports=[GRPC]), "north": export(2, ports=[GRPC, admin])}
    east.settle(11)
    for target in ("cart.shop", "cart.shop:80", "cart.shop:5000", "cart.shop:grpc"):
        assert dial(east, target) == [THERE, "10.3.0.1:6000"]
    assert dial(east, "cart.shop:90") == dial(east, "cart.shop:admin") == ["10.3.0.1:9100"]
    east.exports["north"] = export(2, ports=[GRPC | {"port": 81}, admin])
    east.settle()
    assert dial(east, "cart.shop") == [THERE], "a conflicting port is not in the slices either"


@pytest.mark.parametrize("first", ["east", "north"])
def test_without_any_service_an_extra_port_of_one_cluster_is_not_the_default(first):
    wide = pod("10.2.0.1", (Port("admin", 1), Port("grpc", 5000)))
    route = route_of(west=[wide], **{first: [pod("10.1.0.1", (Port("grpc", 5000),))]})
    assert hosts(render(EDS, parse_name("cart.shop"), route)) == [HERE, THERE]


@pytest.mark.parametrize("port", ["", ":80", ":grpc"])
@pytest.mark.parametrize(
    "host",
    [
        "cart",
        "cart.shop",
        "Cart.Shop",
        "cart.shop.svc",
        "cart.shop.svc.cluster",
        "cart.shop.svc.cluster.local",
        "cart.shop.svc.cluster.local.",
        "cart.shop.svc.clusterset.local",
        "cart.shop.svc.k8s.example.org",
    ],
)
async def test_every_dns_form_of_a_service_name_resolves_to_the_same_endpoints(host, port):
    cache, text = ResourceCache(region(Port("grpc", 5000)).router), qualified(host + port, "shop")
    cache.watch(text, print)
    body = cache.get(EDS, text)
    assert (ClusterLoadAssignment.FromString(body).cluster_name, hosts(body)) == (
        host + port,
        [HERE, THERE],
    )
    cache.unwatch(text, print)
    assert list(cache.problems()) == []


def test_a_namespace_called_svc_and_dotted_service_names_stay_addressable():
    assert parse_name("cart.svc:80").key == ("svc", "cart")
    assert parse_name("cart.svc.svc").key == ("svc", "cart")
    assert parse_name("v1.cart.shop").key == ("shop", "v1.cart")
    assert parse_name("cart.shop.svc").literal == ("svc", "cart.shop")
    assert parse_name(qualified("cart", "")) is None
