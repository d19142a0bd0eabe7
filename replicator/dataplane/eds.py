"""Renders routes as Envoy ClusterLoadAssignments, for REST EDS, ``export`` and streaming xDS."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from clusters.model import Endpoint, Fallback
from replicator.failover.routing.model import Route, State
from replicator.formats import Json
from replicator.formats.items import parse_endpoint

EDS = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
Target = tuple[str, int]
"""An address and a port."""


class Host(NamedTuple):
    """An endpoint to list in an assignment."""

    cluster: str
    endpoint: Endpoint
    priority: int = 0
    weight: int = 1


def weighted_hosts(route: Route) -> list[Host]:
    """Return the hosts for streaming xDS: the ready endpoints, local ones first."""
    clusters = sorted(route.clusters.items(), key=lambda entry: entry[0] != route.local)
    return [
        Host(name, endpoint, weight=part.weight)
        for name, part in clusters
        if part.state is State.ACTIVE
        for endpoint in part.endpoints
        if endpoint.ready
    ]


def fallback_hosts(route: Route) -> list[Host]:
    """Return the hosts that a streaming xDS client uses by itself if the others fail."""
    return [
        Host(name, _without_ports(published, part.failing_ports), priority=1, weight=part.weight)
        for name, part in route.clusters.items()
        if part.fallback
        for routed, published in zip(part.endpoints, part.published, strict=True)
        if isinstance(routed, Fallback)
    ]


def _without_ports(endpoint: Endpoint, failing: Collection[tuple[str, int]]) -> Endpoint:
    if not failing or endpoint.ports is None:
        return endpoint
    working = (port for port in endpoint.ports if (endpoint.family, port.port) not in failing)
    return replace(endpoint, ports=tuple(working))


def priorities(route: Route, cluster: str) -> Iterator[int | None]:
    """Yield the REST EDS priority of each endpoint of a cluster, or None to leave it out.

    Envoy's panic mode uses unhealthy hosts, so an endpoint that routing turned off is never listed.
    Without a declared policy Envoy does the failover, and needs the unready endpoints for that.
    """
    part = route.clusters[cluster]
    for routed, published in zip(part.endpoints, part.published, strict=True):
        if route.policy.declared:
            yield 0 if routed.ready else None
        elif part.state is State.EXCLUDED or (routed != published and not routed.ready):
            yield None
        else:
            yield int(cluster != route.local)


def routed_hosts(items: Iterable[Mapping[str, Any]]) -> list[Host]:
    """Return the hosts among items of ``/v1/routed``."""
    return [
        Host(item["cluster"], parse_endpoint(dict(item), "/v1/routed"), item["priority"])
        for item in items
        if item["priority"] is not None
    ]


def port_names(hosts: Iterable[Host]) -> set[str]:
    """Return the names of the hosts' numbered ports."""
    return {port.name for host in hosts for port in host.endpoint.ports or () if port.port}


def default_port(items: Sequence[Mapping[str, Any]], local: str) -> str:
    """Return the port of a resource that names none. ``unrouted`` items do not state it."""
    if items and "default_port" in items[0]:
        return str(items[0]["default_port"])
    own = [item for item in items if item["cluster"] == local]
    ports = (port for item in own or items for port in item["ports"] or () if port["port"])
    return min((str(port["name"]) for port in ports), default="")


def rest_assignment(resource: str, hosts: Sequence[Host], default: str | None = None) -> Json:
    """Render ``NAMESPACE/SERVICE[/PORT]``. Without ``default``, the first port by name is used."""
    name = "".join(resource.split("/", 2)[2:]) or default
    if name is None:
        name = min(port_names(hosts), default="")
    targets = []
    for host in hosts:
        ports = host.endpoint.ports or ()
        targets += [(host, port.port) for port in ports if port.port and port.name == name][:1]
    return {"@type": EDS, **assignment(resource, targets)}


def assignment(resource: str, targets: Iterable[tuple[Host, int]]) -> Json:
    """Render hosts with their port numbers, with one locality per cluster and zone.

    gRPC rejects a repeated address or a gap in priorities, and ignores unweighted localities.
    Envoy ignores locality weights by default, so the endpoints carry weights too.
    """
    unique: dict[tuple[str, int], Host] = {}
    for host, port in sorted(
        targets, key=lambda target: (not target[0].endpoint.ready, target[0].priority)
    ):
        unique.setdefault((host.endpoint.address, port), host)
    levels = sorted({host.priority for host in unique.values()})
    localities: dict[tuple[str, str, int], list[Json]] = {}
    for (address, port), host in sorted(unique.items()):
        row = _row((address, port), _health(host.endpoint), host.weight)
        place = host.cluster, host.endpoint.zone or "", levels.index(host.priority)
        localities.setdefault(place, []).append(row)
    return {
        "cluster_name": resource,
        "endpoints": [
            {
                "locality": {"region": cluster, "zone": zone},
                "priority": priority,
                "load_balancing_weight": sum(row["load_balancing_weight"] for row in rows),
                "lb_endpoints": rows,
            }
            for (cluster, zone, priority), rows in sorted(localities.items())
        ],
    }


def departures(targets: Iterable[Target], priorities_in_use: Iterable[int]) -> Json:
    """Return a locality that lists removed hosts as unhealthy, for one update before they go.

    Envoy keeps using a removed host while it passes active health checks, unless discovery has
    failed it first. The lowest priority keeps these hosts from causing panic mode.
    """
    rows = [_row(target, "UNHEALTHY", 1) for target in sorted(targets)]
    return {
        "locality": {"sub_zone": "removed"},
        "priority": max(priorities_in_use, default=-1) + 1,
        "load_balancing_weight": 1,
        "lb_endpoints": rows,
    }


def _row(target: Target, health: str, weight: int) -> Json:
    address = {"socket_address": {"address": target[0], "port_value": target[1]}}
    return {
        "endpoint": {"address": address},
        "health_status": health,
        "load_balancing_weight": weight,
    }


def _health(endpoint: Endpoint) -> str:
    if endpoint.ready:  # With publishNotReadyAddresses a terminating endpoint stays ready.
        return "HEALTHY"
    return "DRAINING" if endpoint.terminating else "UNHEALTHY"
