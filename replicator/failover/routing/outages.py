"""Turns off a service's endpoints on unreachable zones, nodes and pods before routing.

An endpoint is as bad as the worst outage that covers it, whatever that outage's scope. In each
cluster and address family, only the best endpoints remain candidates, and they give it its rank.
"""

from dataclasses import replace

from clusters.model import Endpoint, Endpoints, turned_off
from replicator.failover.routing.model import Condition, Inputs, Reason, VerdictScope
from replicator.failover.routing.ranks import NO_OUTAGE, Outage, Rank, outage_of


class Outages:
    """Takes a service's endpoints in unreachable zones, nodes and pods out of routing's choice.

    Such an endpoint remains a candidate only if its cluster has no better one in the same IP
    family.
    """

    def __init__(self, inputs: Inputs) -> None:
        self.inputs = inputs
        """The inputs, with those endpoints turned off that have a better one beside them."""
        self.zones: dict[str, tuple[str, ...]] = {}
        self.nodes: dict[str, tuple[str, ...]] = {}
        self.addresses: dict[str, tuple[str, ...]] = {}
        """The unreachable zones, nodes and addresses that matter to this service, by cluster."""
        self.remaining: dict[str, dict[str, Outage]] = {}
        """For those clusters, by family: the outage that covers the best endpoints."""
        for name, condition in inputs.conditions.items():
            places = condition.probed.unreachable_zones or condition.probed.unreachable_nodes
            partial = places or condition.probed.unreachable_addresses
            if partial and outage_of(inputs.key, condition).rank < Rank.UNREACHABLE:
                self._apply(name, condition)
            if condition.probed.survivors and name in inputs.endpoints:
                self._keep_survivors(name, condition)

    def cause(self, cluster: str) -> Reason:
        """Return whether a zone, a node or only pods are unreachable in an affected cluster."""
        if cluster in self.zones:
            return Reason.ZONE_UNREACHABLE
        return Reason.NODE_UNREACHABLE if cluster in self.nodes else Reason.ENDPOINT_UNREACHABLE

    def _keep_survivors(self, name: str, condition: Condition) -> None:
        """Narrow an unreachable cluster or zone, as a last resort, to the endpoints that answer.

        A survivor in a dead zone is still ready here only if its cluster has nothing better.
        """
        inputs = self.inputs
        survivors = condition.probed.survivors
        alive = (
            endpoint
            for endpoint in inputs.endpoints[name]
            if endpoint.ready and endpoint.address in survivors
            if condition.probed.unreachable or endpoint.zone in condition.probed.unreachable_zones
        )
        served = {
            family_of(inputs, endpoint.family) for endpoint in alive if _is_usable(inputs, endpoint)
        }

        def narrowed(endpoint: Endpoint) -> Endpoint:
            stays = (
                endpoint.address in survivors or family_of(inputs, endpoint.family) not in served
            )
            return endpoint if stays else turned_off(endpoint)

        endpoints = Endpoints(map(narrowed, inputs.endpoints[name]))
        self.inputs = replace(inputs, endpoints={**inputs.endpoints, name: endpoints})

    def _apply(self, name: str, condition: Condition) -> None:
        inputs = self.inputs
        live = [
            endpoint
            for endpoint in inputs.endpoints.get(name, ())
            if endpoint.ready or endpoint.serving
        ]
        if zones := condition.probed.unreachable_zones.intersection(
            endpoint.zone for endpoint in live
        ):
            self.zones[name] = tuple(sorted(zones))
        if nodes := condition.probed.unreachable_nodes.intersection(
            endpoint.node for endpoint in live
        ):
            self.nodes[name] = tuple(sorted(nodes))
        if addresses := condition.probed.unreachable_addresses.intersection(
            endpoint.address for endpoint in live
        ):
            self.addresses[name] = tuple(sorted(addresses))
        if not zones and not nodes and not addresses:
            return
        whole = outage_of(inputs.key, condition)
        outages = {endpoint.address: self._outage(endpoint, condition, whole) for endpoint in live}
        best = self.remaining[name] = {}
        usable = (endpoint for endpoint in live if _is_usable(inputs, endpoint))
        for endpoint in sorted(
            usable, key=lambda endpoint: _preference(endpoint, outages[endpoint.address])
        ):
            best.setdefault(family_of(inputs, endpoint.family), outages[endpoint.address])

        def narrowed(endpoint: Endpoint) -> Endpoint:
            limit = best.get(family_of(inputs, endpoint.family), whole).rank
            return (
                turned_off(endpoint)
                if outages.get(endpoint.address, whole).rank > limit
                else endpoint
            )

        endpoints = Endpoints(map(narrowed, inputs.endpoints[name]))
        self.inputs = replace(inputs, endpoints={**inputs.endpoints, name: endpoints})

    def _outage(self, endpoint: Endpoint, condition: Condition, whole: Outage) -> Outage:
        zone = node = address = NO_OUTAGE
        if endpoint.zone in condition.probed.unreachable_zones:
            zone = Outage.of(VerdictScope(zone=endpoint.zone), condition)
        if endpoint.node in condition.probed.unreachable_nodes:
            node = Outage.of(VerdictScope(node=endpoint.node), condition)
        if endpoint.address in condition.probed.unreachable_addresses:
            scope = VerdictScope(service=self.inputs.key, address=endpoint.address)
            address = Outage.of(scope, condition)
        return max(whole, zone, node, address, key=lambda outage: outage.rank)


def _preference(endpoint: Endpoint, outage: Outage) -> tuple[bool, bool, int]:
    """Return a sort key that puts first the endpoints that are most likely to serve clients.

    A terminating pod that still serves comes after a ready pod, unless the ready pod fails probes.
    """
    return outage.rank > Rank.RECOVERING, not endpoint.ready, outage.rank


def _is_usable(inputs: Inputs, endpoint: Endpoint) -> bool:
    if not endpoint.ready and not endpoint.terminating:
        return False
    if inputs.families and endpoint.family not in inputs.families:
        return False
    if not inputs.ports or endpoint.ports is None:
        return True
    return any((port.name, port.protocol) in inputs.ports for port in endpoint.ports)


def family_of(inputs: Inputs, family: str) -> str:
    """Return the key under which an IP family's endpoints fail over together.

    The key is the family itself, or empty if clients get IPv4 and IPv6 addresses in one list.
    """
    return "" if inputs.mixes_families else family
