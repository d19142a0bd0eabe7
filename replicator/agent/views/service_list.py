"""Lists the services, each with its endpoint counts and with where its local clients go."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from operator import attrgetter

from clusters.model import ServiceKey
from replicator.api.schema.endpoints import Destination, Offer, ServicePage, ServiceRow
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.remote_origin import RemoteOrigin
from replicator.routing.faults import has_fault
from replicator.routing.model import RouteOutcome, Summary

_SEVERITY = {outcome: rank for rank, outcome in enumerate(RouteOutcome)}
RoutesOf = Callable[[ServiceKey], Collection[Summary]]
"""Returns the routes of a service that have clients."""


def is_affected(route: Summary) -> bool:
    """Whether clients do not go where the policy wants them, or may not reach the true writer."""
    return route.outcome is not RouteOutcome.NORMAL or _has_several_writers(route)


def service_page(
    origins: Sequence[OwnOrigin | RemoteOrigin],
    routes_of: RoutesOf,
    keys: Collection[ServiceKey],
    search: str,
    rows: slice,
    affected: int,
) -> ServicePage:
    """Return some ``rows`` of the services whose names contain every word of ``search``.

    Endpoints are counted only for those rows.
    """
    words = search.lower().split()
    matching = [key for key in keys if not words or all(word in str(key) for word in words)]
    matching.sort(key=attrgetter("namespace", "name"))
    items: list[ServiceRow] = [
        {
            "namespace": key.namespace,
            "service": key.name,
            "clusters": [_offer(origin, key) for origin in origins if origin.index.has(key)],
            "route": _destination(routes_of(key)),
        }
        for key in matching[rows]
    ]
    return {"items": items, "total": len(matching), "affected": affected}


def _has_several_writers(route: Summary) -> bool:
    return route.writer is not None and bool(route.writer.conflict)


def _destination(routes: Collection[Summary]) -> Destination | None:
    if not routes:
        return None
    worst = max(routes, key=lambda route: (_SEVERITY[route.outcome], has_fault(route)))
    return {
        "outcome": worst.outcome.value,
        "active": list(worst.active),
        "fault": has_fault(worst),
        "writer": worst.writer.cluster if worst.writer else None,
        "several_writers": any(map(_has_several_writers, routes)),
    }


def _offer(origin: OwnOrigin | RemoteOrigin, key: ServiceKey) -> Offer:
    endpoints, ready = origin.index.count(key)
    return {
        "cluster": origin.origin,
        "exported": origin.index.export(key) is not None,
        "endpoints": endpoints,
        "ready": ready,
    }
