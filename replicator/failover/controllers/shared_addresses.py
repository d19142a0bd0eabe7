"""Handles an address that several clusters publish, such as an external database.

kube-proxy keeps one arbitrary entry per address and port across a Service's slices. A copy that
routing turned off in one cluster's slice could therefore hide another cluster's ready or fallback
copy. Such a copy moves to an annotation, where a new agent can still recover it.
"""

from operator import attrgetter

from clusters.model import Endpoint, Endpoints, TurnedOff, is_proxy_fallback, omitted
from replicator.failover.routing.model import Route

_ADDRESS = attrgetter("address")
type _Socket = tuple[str, int | None, str]


def without_masking_copies(route: Route) -> dict[str, Endpoints]:
    """Omit turned-off copies of addresses in use. Returns only the clusters that share any."""
    parts = route.clusters
    if all(part.endpoints is part.published for part in parts.values()):
        return {}
    addresses = {name: set(map(_ADDRESS, part.endpoints)) for name, part in parts.items()}
    seen = set[str]()
    shared = set[str]()
    for own in addresses.values():
        shared |= seen & own
        seen |= own
    if not shared:
        return {}
    best: dict[_Socket, int] = {}
    for part in parts.values():
        for endpoint in part.endpoints:
            if endpoint.address in shared:
                for socket in _sockets(endpoint):
                    best[socket] = max(_use(endpoint), best.get(socket, 0))

    def listed(endpoint: Endpoint) -> Endpoint:
        masks = any(best.get(socket, 0) > _use(endpoint) for socket in _sockets(endpoint))
        return omitted(endpoint) if masks and isinstance(endpoint, TurnedOff) else endpoint

    return {
        name: Endpoints(map(listed, part.endpoints))
        for name, part in parts.items()
        if part.endpoints is not part.published and not shared.isdisjoint(addresses[name])
    }


def _use(endpoint: Endpoint) -> int:
    """Return 2 for a ready endpoint, 1 for one that kube-proxy falls back to, and else 0."""
    if endpoint.ready:
        return 2
    return int(is_proxy_fallback(endpoint))


def _sockets(endpoint: Endpoint) -> list[_Socket]:
    return [(endpoint.address, port.port, port.protocol) for port in endpoint.ports or ()]
