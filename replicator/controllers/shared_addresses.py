"""Handles an address that several clusters publish, such as an external database.

kube-proxy keeps one arbitrary entry per address and port across a Service's slices. A copy that
routing turned off in one cluster's slice could therefore hide the ready copy of another cluster.
Such a copy moves to an annotation, where a new agent can still recover it.
"""

from __future__ import annotations

from itertools import chain
from operator import attrgetter

from clusters.model import Endpoint, Endpoints, TurnedOff, omitted
from replicator.routing.model import Route

_ADDRESS, _READY = attrgetter("address"), attrgetter("ready")


def without_masking_copies(route: Route) -> dict[str, Endpoints]:
    """Omit turned-off copies of addresses in use. Returns only the clusters that share any."""
    found = {}
    in_use: dict[str, set[str]] = {}
    for name, part in route.clusters.items():
        if part.endpoints is part.published:
            continue
        in_use = in_use or {
            active: set(map(_ADDRESS, filter(_READY, route.clusters[active].endpoints)))
            for active in route.active
        }
        own = set(map(_ADDRESS, part.endpoints))
        shared = set(chain.from_iterable(own & in_use[n] for n in in_use if n != name))
        if shared:
            others = (one for n in in_use if n != name for one in route.clusters[n].endpoints)
            ready = {
                s for one in others if one.ready and one.address in shared for s in _sockets(one)
            }
            found[name] = Endpoints(
                omitted(one)
                if isinstance(one, TurnedOff) and not ready.isdisjoint(_sockets(one))
                else one
                for one in part.endpoints
            )
    return found


def _sockets(endpoint: Endpoint) -> list[tuple[str, int | None, str]]:
    return [(endpoint.address, port.port, port.protocol) for port in endpoint.ports or ()]
