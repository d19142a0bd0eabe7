"""Renders xDS resources from a route.

The Listener, Cluster and ClusterLoadAssignment of a port share the name ``SERVICE.NAMESPACE:PORT``.
They exist for every valid name, so a client may start before the service that it calls.
"""

from collections.abc import Callable
from functools import lru_cache

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.health_check_pb2 import HEALTHY
from envoy.config.endpoint.v3.endpoint_components_pb2 import LbEndpoint
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.extensions.filters.http.router.v3.router_pb2 import Router
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2
from envoy.extensions.upstreams.http.v3.http_protocol_options_pb2 import HttpProtocolOptions

from clusters.model import Port
from replicator.dataplane.eds import (
    EDS,
    Target,
    assignment,
    departures,
    fallback_hosts,
    weighted_hosts,
)
from replicator.dataplane.xds.names import Name, selected
from replicator.failover.routing.model import Route
from replicator.failover.routing.ports import home_ports, served_ports
from replicator.formats import Json

CDS = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
LDS = "type.googleapis.com/envoy.config.listener.v3.Listener"
TYPES = (CDS, EDS, LDS)
"""The supported types, in the order in which updates are sent."""

_HTTP2 = frozenset({"grpc", "http2", "h2c", "kubernetes.io/h2c"})
_BREAKERS = "max_connections", "max_pending_requests", "max_requests"
_UNLIMITED = {"thresholds": [{name: {"value": 2**31 - 1} for name in _BREAKERS}]}
"""Clients otherwise stop at 1,024 concurrent calls. Java reads the limit as a signed integer."""


def render(type_url: str, name: Name, route: Route) -> bytes:
    """Return one serialized resource."""
    message = {CDS: _cluster, EDS: _endpoints, LDS: _listener}[type_url](name, route)
    return bytes(message.SerializeToString(deterministic=True))


def _endpoints(name: Name, route: Route) -> ClusterLoadAssignment:
    names = selected(name, route)
    targets = []
    for host in (*weighted_hosts(route), *fallback_hosts(route)):
        ports = (port for port in host.endpoint.ports or () if port.protocol == "TCP")
        targets += [(host, port.port) for port in ports if port.port and port.name in names][:1]
    fields = assignment(name.text, targets)
    return ClusterLoadAssignment(cluster_name=name.text, endpoints=_wrapped(fields["endpoints"]))


def _wrapped(localities: list[Json]) -> list[Json]:
    """Spell out the wrapper types. The constructor needs that, but is faster than parsing JSON."""
    for locality in localities:
        for weighted in (locality, *locality["lb_endpoints"]):
            weighted["load_balancing_weight"] = {"value": weighted["load_balancing_weight"]}
    return localities


@lru_cache(maxsize=8)  # Every Envoy stream makes the same transition.
def with_departures(before: bytes, after: bytes) -> bytes:
    """Return the assignment ``after``, plus the hosts that it removes as unhealthy."""
    old, new = map(ClusterLoadAssignment.FromString, (before, after))
    gone = _hosts(old, lambda row: row.health_status == HEALTHY) - _hosts(new, lambda _: True)
    if not gone:
        return after
    levels = (locality.priority for locality in new.endpoints)
    new.endpoints.add(**_wrapped([departures(gone, levels)])[0])
    return bytes(new.SerializeToString(deterministic=True))


@lru_cache(maxsize=8)
def changes_only_fallback(before: bytes, after: bytes) -> bool:
    """Whether two assignments have the same endpoints at priority 0."""
    old, new = (
        [
            locality
            for locality in ClusterLoadAssignment.FromString(body).endpoints
            if not locality.priority
        ]
        for body in (before, after)
    )
    return old == new


def _hosts(loads: ClusterLoadAssignment, wanted: Callable[[LbEndpoint], bool]) -> set[Target]:
    rows = (row for locality in loads.endpoints for row in locality.lb_endpoints if wanted(row))
    sockets = (row.endpoint.address.socket_address for row in rows)
    return {(socket.address, socket.port_value) for socket in sockets}


def _cluster(name: Name, route: Route) -> Cluster:
    cluster = Cluster(
        name=name.text,
        type="EDS",
        eds_cluster_config={"eds_config": {"ads": {}, "resource_api_version": "V3"}},
        common_lb_config={"locality_weighted_lb_config": {}},
        ignore_health_on_host_removal=True,
        circuit_breakers=_UNLIMITED,
    )
    protocols = _protocols(selected(name, route), route)
    if protocols and protocols <= _HTTP2:
        options = HttpProtocolOptions(explicit_http_config={"http2_protocol_options": {}})
        cluster.typed_extension_protocol_options[options.DESCRIPTOR.full_name].Pack(options)
    return cluster


def _protocols(names: set[str], route: Route) -> set[str]:
    """Return the application protocols of these ports, from the first source that has them."""
    for source in (route.ports.own, route.ports.imported, home_ports(route), served_ports(route)):
        if ports := [port for port in source if port.name in names and port.protocol == "TCP"]:
            return {(port.app_protocol or _protocol_by_name(port)).lower() for port in ports}
    return set()


def _protocol_by_name(port: Port) -> str:
    return "http" if port.name.startswith("grpc-web") else port.name.partition("-")[0]


def _listener(name: Name, _: Route) -> Listener:
    """Return the API listener through which a gRPC client finds the cluster of the same name."""
    rule = {"match": {"prefix": ""}, "route": {"cluster": name.text}}
    host = {"name": name.text, "domains": ["*"], "routes": [rule]}
    manager = http_connection_manager_pb2.HttpConnectionManager(
        stat_prefix=name.text, route_config={"name": name.text, "virtual_hosts": [host]}
    )
    manager.http_filters.add(name="router").typed_config.Pack(Router())
    listener = Listener(name=name.text)
    listener.api_listener.api_listener.Pack(manager)
    return listener
