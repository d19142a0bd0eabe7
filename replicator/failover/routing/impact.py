"""Compares a route with the route that an outage or a drain would cause."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from enum import StrEnum

from replicator.failover.routing.decide import route
from replicator.failover.routing.demands import (
    demands_of,
    groups_of,
    providers_of,
    ready_by_family,
    ready_pods,
)
from replicator.failover.routing.model import ClusterRoute, Inputs, Reason, Route
from replicator.failover.routing.reasons import UNREACHABLE_REASONS

_FAILING = UNREACHABLE_REASONS | {Reason.TERMINATING}
_SET_ASIDE = _FAILING | {Reason.ZERO_WEIGHT, Reason.DRAINED, Reason.STALE}


class Effect(StrEnum):
    """What a cluster's loss, drain or lower weight would do to a service's clients, worst first."""

    LOST = "lost"
    """No working endpoint would be left, at least for one port or address family."""
    STRANDED = "stranded"
    """Traffic would stay on the drained cluster, because no other cluster can serve it."""
    IMMOVABLE = "immovable"
    """Clients would stay, because the endpoints that they use do not follow the route."""
    ROUNDED = "rounded"
    """A weight turns no endpoint off, because the cluster has too few."""
    BELOW_MIN_READY = "below_min_ready"
    MOVED = "moved"


def without(inputs: Inputs, cluster: str) -> Inputs:
    """Return a service's routing inputs as they would be if a cluster were lost."""
    endpoints = {name: offered for name, offered in inputs.endpoints.items() if name != cluster}
    writer = inputs.writer
    if writer is not None and writer.cluster == cluster and writer.heir:
        writer = writer._replace(cluster=writer.heir, heir="")
    return replace(inputs, endpoints=endpoints, writer=writer)


def ready_for_clients(inputs: Inputs, parts: Iterable[ClusterRoute]) -> int:
    """Count routed endpoints as ``min-ready`` does: in the clients' IP family that has fewest."""
    if inputs.mixes_families:
        return sum(ready_pods(part.endpoints) for part in parts)
    counts = sum((ready_by_family(part.endpoints) for part in parts), Counter[str]())
    used = [counts[family] for family in inputs.families if family in counts]
    return min(used or counts.values(), default=0)


def needed_clusters(
    in_use: Iterable[str], working: set[str], providers: Iterable[tuple[str, ...]]
) -> set[str]:
    """Return the clusters ``in_use`` whose loss would leave a port or IP family without endpoints.

    ``working`` names the clusters that can serve. ``providers`` lists, for each port and family,
    the clusters with ready endpoints.
    """
    used = set(in_use)
    needed = set[str]()
    for names in (used | working, *providers):
        serving = working.intersection(names)
        if len(serving) <= 1:
            needed.update(serving or names)
    return needed & used


def effect_of(cluster: str, inputs: Inputs, before: Route, after: Route) -> Effect | None:
    """Return what a cluster's loss or drain does to a service's clients.

    ``before`` and ``after`` are the routes without and with that change. The result is None if the
    clients do not use the cluster.
    """
    if cluster not in before.active:
        return Effect.STRANDED if _serves_while_terminating(cluster, after) else None
    if cluster in after.active:
        last_resort = after.clusters[cluster].reason in _SET_ASIDE
        return Effect.STRANDED if last_resort else Effect.IMMOVABLE
    working = {name for name in after.active if after.clusters[name].reason not in _FAILING}
    demands, _ = demands_of(inputs, groups_of(inputs))
    if needed_clusters([cluster], working, providers_of(inputs, demands)):
        return Effect.LOST
    return Effect.BELOW_MIN_READY if after.summary.below_min_ready else Effect.MOVED


def _serves_while_terminating(cluster: str, route: Route) -> bool:
    """Without any ready endpoint, kube-proxy uses the terminating ones that still serve."""
    if route.active or cluster not in route.clusters:
        return False
    endpoints = route.clusters[cluster].endpoints
    return any(endpoint.serving and endpoint.terminating for endpoint in endpoints)


def is_lost_with(cluster: str, inputs: Inputs) -> bool:
    """Whether a service's clients would have no working endpoint if a cluster went down."""
    return effect_of(cluster, inputs, route(inputs), route(without(inputs, cluster))) is Effect.LOST


def effect_of_weight(cluster: str, inputs: Inputs, before: Route, after: Route) -> Effect | None:
    """Return what lowering a cluster's weight does to a service's clients; None if unaffected."""
    if cluster not in before.active:
        return None
    if after.active == (cluster,):
        # A weight does not override a preference for the local cluster.
        return None if cluster == inputs.local else Effect.STRANDED
    if cluster not in after.active or inputs.true_weights:
        return Effect.MOVED
    ready = {route.clusters[cluster].endpoints.ready for route in (before, after)}
    return Effect.ROUNDED if len(ready) == 1 else Effect.MOVED
