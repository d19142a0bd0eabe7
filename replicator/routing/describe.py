"""Describes a route, for Events, the CLI and the status page."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from clusters.model import Fallback
from replicator.routing.model import ClusterRoute, Reason, RouteOutcome, State, Summary

_FAULTS = {
    Reason.NO_READY_ENDPOINTS: "has no ready endpoints",
    Reason.BELOW_MIN_READY: "has fewer ready endpoints than min-ready",
    Reason.NOT_LISTED: "is not in the failover list",
    Reason.ZERO_WEIGHT: "has weight 0",
    Reason.DRAINED: "is drained",
    Reason.STALE: "is stale",
    Reason.WITHDRAWN: "is stale and withdrawn",
    Reason.UNREACHABLE: "is unreachable",
    Reason.SERVICE_UNREACHABLE: "fails the probes of this service",
    Reason.ENDPOINT_UNREACHABLE: "has endpoints that fail probes",
    Reason.PACKET_LOSS: "has heavy packet loss",
    Reason.ADDRESS_OVERLAP: "has ready endpoints only at addresses that local pods have too",
    Reason.ADDRESS_REJECTED: "has no ready endpoint in the ranges that `networks` allows",
    Reason.TERMINATING: "has only terminating endpoints",
}
_MOST_ZONES = 3


def unreachable_zones(cluster: str, zones: Sequence[str]) -> str:
    """Say that these zones of a cluster are unreachable."""
    if len(zones) == 1:
        return f"zone {zones[0]} of {cluster} is unreachable"
    more = f" and {len(zones) - _MOST_ZONES} more" if len(zones) > _MOST_ZONES else ""
    return f"zones {', '.join(zones[:_MOST_ZONES])}{more} of {cluster} are unreachable"


def zone_states(part: ClusterRoute) -> dict[str, str]:
    """Return active, fallback, standby or excluded for each zone of a cluster, sorted."""
    states: dict[str, str] = {}
    # Terminating endpoints get traffic only while the cluster has no ready one.
    terminating = part.state is State.ACTIVE and not part.endpoints.ready
    for one in part.endpoints:
        if not one.zone or states.get(one.zone) == State.ACTIVE:
            continue
        if one.ready or (terminating and one.serving):
            states[one.zone] = State.ACTIVE.value
        elif isinstance(one, Fallback):
            states[one.zone] = "fallback"
        elif part.state is State.EXCLUDED or one.zone in part.unreachable_zones:
            states.setdefault(one.zone, State.EXCLUDED.value)
        else:
            states.setdefault(one.zone, State.STANDBY.value)
    return dict(sorted(states.items()))


def _cause(summary: Summary, cluster: str) -> str:
    if cluster in summary.zones:
        return unreachable_zones(cluster, summary.zones[cluster])
    return f"{cluster} {_FAULTS[summary.causes[cluster]]}"


def describe(summary: Summary, since: Mapping[str, str] | None = None) -> str:
    """Say where new connections go and why. ``since`` has the times of causes, by cluster."""
    times = {name: f" (since {time})" for name, time in (since or {}).items()}
    causes = " and ".join(_cause(summary, name) + times.get(name, "") for name in summary.causes)
    text = _destination(summary, causes)
    if summary.still_listed:
        text += " Kubernetes still lists the local pods in that zone, so their connections fail."
    return text


def _destination(summary: Summary, causes: str) -> str:
    goes = f"New connections go to {', '.join(summary.active)}"
    if summary.outcome is RouteOutcome.NO_ENDPOINTS:
        return f"Clients have no ready endpoint because {causes or 'no cluster has one'}."
    if summary.outcome is RouteOutcome.LAST_RESORT:
        return f"{goes} as a last resort: {causes}, and no other cluster can serve it."
    if summary.outcome is RouteOutcome.NORMAL:
        return f"{goes}."
    if causes:
        return f"{goes} because {causes}."
    return f"{goes} until the preferred clusters have had enough ready endpoints for 10 s."
