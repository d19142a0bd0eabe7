"""Lists the services, each with its endpoint counts and with where its local clients go."""

from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter

from clusters.model import Endpoint, ServiceKey
from replicator.failover.controllers.router import Router
from replicator.failover.routing.faults import has_fault
from replicator.failover.routing.model import Reachability, RouteOutcome, Summary, VerdictScope
from replicator.failover.routing.reasons import PARTIAL_REASONS
from replicator.formats.endpoints import Destination, Offer, ServiceRow, UnreachablePart
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin

_SEVERITY = {outcome: rank for rank, outcome in enumerate(RouteOutcome)}


def is_affected(route: Summary) -> bool:
    """Whether clients do not go where the policy wants them, or may not reach the true writer."""
    return route.outcome is not RouteOutcome.NORMAL or _has_several_writers(route)


def matching(keys: Collection[ServiceKey], search: str) -> list[ServiceKey]:
    """Return the services whose names contain every word of ``search``, sorted."""
    words = search.lower().split()
    found = (key for key in keys if not words or all(word in str(key) for word in words))
    return sorted(found, key=attrgetter("namespace", "name"))


def service_row(
    key: ServiceKey,
    origins: Sequence[OwnOrigin | RemoteOrigin],
    router: Router,
    routes: Collection[Summary],
) -> ServiceRow:
    """Count a service's endpoints in each cluster, and say where the worst of its routes goes."""
    return {
        "namespace": key.namespace,
        "service": key.name,
        "clusters": [_offer(origin, key, router) for origin in origins if origin.index.has(key)],
        "route": _destination(routes),
    }


def _has_several_writers(route: Summary) -> bool:
    return route.writer is not None and bool(route.writer.conflict)


def _destination(routes: Collection[Summary]) -> Destination | None:
    if not routes:
        return None
    worst = max(routes, key=lambda route: (_SEVERITY[route.outcome], has_fault(route)))
    destination: Destination = {
        "outcome": worst.outcome.value,
        "active": list(worst.active),
        "fault": has_fault(worst),
        "writer": worst.writer.cluster if worst.writer else None,
        "several_writers": any(map(_has_several_writers, routes)),
    }
    if _is_within_clusters(worst):
        destination["within_clusters"] = True
    return destination


def _is_within_clusters(route: Summary) -> bool:
    is_partial = bool(route.causes) and PARTIAL_REASONS.issuperset(route.causes.values())
    all_stay_active = route.causes.keys() <= set(route.active)
    return route.outcome is RouteOutcome.FAILOVER and is_partial and all_stay_active


def _offer(origin: OwnOrigin | RemoteOrigin, key: ServiceKey, router: Router) -> Offer:
    endpoints, ready = origin.index.count(key)
    offer: Offer = {
        "cluster": origin.origin,
        "exported": origin.index.export(key) is not None,
        "endpoints": endpoints,
        "ready": ready,
    }
    path = router.reported_path(origin.origin)
    if path is not None and path.verdicts and path.state is not Reachability.UNREACHABLE:
        published = (endpoint for _, endpoint in origin.index.visible(key) if endpoint.ready)
        part = _unreachable_part(key, published, path.set_aside)
        if part["ready"]:
            offer["unreachable"] = part
    return offer


def _unreachable_part(
    key: ServiceKey, ready: Iterable[Endpoint], failing: Collection[VerdictScope]
) -> UnreachablePart:
    zones: list[str] = []
    nodes: list[str] = []
    others = 0
    service_fails = VerdictScope(service=key) in failing
    addresses = {scope.address for scope in failing if scope.service == key}
    for endpoint in ready:
        if endpoint.zone and VerdictScope(zone=endpoint.zone) in failing:
            zones.append(endpoint.zone)
        elif endpoint.node and VerdictScope(node=endpoint.node) in failing:
            nodes.append(endpoint.node)
        elif service_fails or endpoint.address in addresses:
            others += 1
    return {
        "ready": len(zones) + len(nodes) + others,
        "zones": sorted(set(zones)),
        "nodes": sorted(set(nodes)),
        "others": others,
    }
