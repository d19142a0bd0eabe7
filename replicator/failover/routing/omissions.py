"""Leaves endpoints out of the slices where turning them off would not move their clients.

Cilium and Calico's eBPF mode keep a flow on its backend for as long as a slice lists that backend,
whatever its conditions. When the address is removed, they move UDP flows, and Cilium's balancing by
packet also resets TCP connections. kube-proxy treats a removed endpoint like a turned-off one.

An endpoint with both protocols usually stays, because a slice that is out of use drops its UDP
ports instead; see :mod:`clusters.slices.manifest`.
"""

from collections.abc import Collection
from dataclasses import replace

from clusters.model import Endpoint, Endpoints, PortSet, TurnedOff, omitted
from replicator.failover.routing.closing import Closing, backends_of, usable_backends, verdicts
from replicator.failover.routing.model import ClusterRoute, Inputs, Route, State


def with_omissions(inputs: Inputs, route: Route) -> Route:
    """Omit the endpoints that UDP flows must leave, and those of :attr:`Inputs.dark` clusters."""
    clusters = dict(route.clusters)
    for name, part in route.clusters.items():
        protocols = list(map(_protocols, part.endpoints.port_sets))
        if {"UDP"} in protocols:
            clusters[name] = replace(part, endpoints=part.endpoints.converted(_without_unused_udp))
        if any("UDP" in used for used in protocols) and not inputs.policy.keeps_connections:
            clusters[name] = _without(clusters[name], _dead_beside_others(part))
    for name, addresses in _hanging(inputs, route).items():
        clusters[name] = _without(clusters[name], addresses)
    return replace(route, clusters=clusters)


def _without(part: ClusterRoute, addresses: Collection[str]) -> ClusterRoute:
    if not addresses:
        return part
    endpoints = Endpoints(
        omitted(endpoint) if endpoint.address in addresses else endpoint
        for endpoint in part.endpoints
    )
    return replace(part, endpoints=endpoints)


def _protocols(ports: PortSet) -> set[str]:
    return {port.protocol for port in ports or ()}


def _without_unused_udp(endpoint: Endpoint) -> Endpoint:
    """Omit an unused endpoint that has only UDP ports. A flow would never leave a fallback."""
    is_used = endpoint.ready or endpoint.serving
    return endpoint if is_used or _protocols(endpoint.ports) != {"UDP"} else omitted(endpoint)


def _dead_beside_others(part: ClusterRoute) -> set[str]:
    """Return the unreachable addresses with a UDP port, in a cluster whose slices are in use.

    A stuck flow never recovers, whereas a TCP client reconnects. A pod that is only unready, or
    that a weight has turned off, keeps both.
    """
    if part.state is not State.ACTIVE or not part.partly_unreachable:
        return set()
    return {
        endpoint.address
        for endpoint in part.endpoints
        if isinstance(endpoint, TurnedOff) and "UDP" in _protocols(endpoint.ports)
        if endpoint.zone in part.unreachable_zones
        or endpoint.node in part.unreachable_nodes
        or endpoint.address in part.unreachable_addresses
    }


def _hanging(inputs: Inputs, route: Route) -> dict[str, set[str]]:
    """Return the addresses in dark clusters to which all connections may be closed."""
    if not (dark := sorted(inputs.dark & route.clusters.keys())):
        return {}
    by_cluster = verdicts(inputs, route, usable_backends(inputs, route))
    hanging: dict[str, set[str]] = {}
    for name in dark:
        addresses = hanging[name] = set()
        kept = set[str]()
        for endpoint in route.clusters[name].endpoints:
            rules = [by_cluster[name][backend] for backend in backends_of(endpoint)]
            # Nothing tests the connections first, so the weaker evidence does not suffice.
            closes = (isinstance(rule, Closing) and not rule.narrow for rule in rules)
            (addresses if rules and all(closes) else kept).add(endpoint.address)
        addresses -= kept
    return hanging
