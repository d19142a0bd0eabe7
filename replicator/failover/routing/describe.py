"""Describes a route, for Events, the CLI and the status page."""

from collections.abc import Mapping, Sequence
from itertools import takewhile

from clusters.model import Endpoint, Fallback
from replicator.failover.routing.evaluation import FAILBACK_SECONDS
from replicator.failover.routing.model import (
    ClusterRoute,
    Condition,
    Inputs,
    KeptLossy,
    Need,
    Reason,
    Route,
    RouteOutcome,
    State,
    Summary,
    Writer,
)
from replicator.failover.routing.reasons import WORDING
from replicator.failover.routing.selection import tiers_of
from replicator.units import listed

_MOST_NAMES = 3


def unreachable_zones(cluster: str, zones: Sequence[str]) -> str:
    """Say that these zones of a cluster are unreachable."""
    return _unreachable("zone", cluster, zones)


def unreachable_nodes(cluster: str, nodes: Sequence[str]) -> str:
    """Say that these nodes of a cluster are unreachable."""
    return _unreachable("node", cluster, nodes)


def _unreachable(noun: str, cluster: str, names: Sequence[str]) -> str:
    if len(names) == 1:
        return f"{noun} {names[0]} of {cluster} is unreachable"
    return f"{noun}s {listed(names, _MOST_NAMES)} of {cluster} are unreachable"


def zone_states(part: ClusterRoute) -> dict[str, str]:
    """Return, for display, whether each zone of a cluster gets a service's traffic.

    A zone is active (in use), fallback (used by kube-proxy if no local pod is ready), standby (not
    needed) or excluded (faulty, drained or forbidden).
    """
    states: dict[str, str] = {}
    # Terminating endpoints get traffic only while the cluster has no ready one.
    terminating = part.state is State.ACTIVE and not part.endpoints.ready
    for endpoint in part.endpoints:
        if not endpoint.zone or states.get(endpoint.zone) == State.ACTIVE:
            continue
        if endpoint.ready or (terminating and endpoint.serving):
            states[endpoint.zone] = State.ACTIVE.value
        elif isinstance(endpoint, Fallback):
            states[endpoint.zone] = "fallback"
        elif part.state is State.EXCLUDED or _is_unreachable(part, endpoint):
            states.setdefault(endpoint.zone, State.EXCLUDED.value)
        elif states.get(endpoint.zone) != "fallback":
            states[endpoint.zone] = State.STANDBY.value
    return dict(sorted(states.items()))


def _is_unreachable(part: ClusterRoute, endpoint: Endpoint) -> bool:
    return (
        endpoint.zone in part.unreachable_zones
        or endpoint.node in part.unreachable_nodes
        or endpoint.address in part.unreachable_addresses
    )


def _cause(summary: Summary, cluster: str) -> str:
    if cluster in summary.zones:
        return unreachable_zones(cluster, summary.zones[cluster])
    if cluster in summary.nodes:
        return unreachable_nodes(cluster, summary.nodes[cluster])
    text = f"{cluster} {WORDING[summary.causes[cluster]].state}"
    is_needed = cluster in summary.kept_lossy and summary.outcome is RouteOutcome.FAILOVER
    return f"{text} but is still needed" if is_needed else text


def verdicts_on(cluster: str, part: ClusterRoute, condition: Condition) -> str:
    """Name the verdicts that cover a service's endpoints in a cluster; empty if there are none."""
    if condition.probed.unreachable:
        return f"{cluster} {WORDING[Reason.UNREACHABLE].state}"
    phrases = []
    if condition.stale or condition.outdated:
        phrases.append(f"{cluster} {WORDING[Reason.STALE].state}")
    if condition.probed.service_unreachable:
        phrases.append(f"{cluster} {WORDING[Reason.SERVICE_UNREACHABLE].state}")
    if condition.probed.lossy:
        phrases.append(f"{cluster} {WORDING[Reason.PACKET_LOSS].state}")
    if condition.never_answered:
        phrases.append(f"{cluster} {WORDING[Reason.NEVER_ANSWERED].state}")
    if part.unreachable_zones:
        phrases.append(unreachable_zones(cluster, part.unreachable_zones))
    if part.unreachable_nodes:
        phrases.append(unreachable_nodes(cluster, part.unreachable_nodes))
    if addresses := part.unreachable_addresses:
        phrases.append(f"probes fail at {listed(addresses, _MOST_NAMES)} in {cluster}")
    return "; ".join(phrases)


def recovery_from(condition: Condition) -> str:
    """Return the words that follow a cluster's name once these verdicts on it have ended."""
    probed = condition.probed
    if probed.unreachable:
        return "is reachable again"
    if condition.stale or condition.outdated:
        return "is no longer stale"
    if probed.lossy:
        return f"no longer {WORDING[Reason.PACKET_LOSS].state}"
    return "has answered a probe" if condition.never_answered else "is reachable again"


def end_of_verdicts(cluster: str, recovery: str, route: Route, condition: Condition) -> str:
    """Say why no verdict covers a service in a cluster any more: it recovered, or the pods went."""
    part = route.clusters.get(cluster)
    if part is None or not part.published.ready:
        return f"{cluster} {WORDING[Reason.NO_READY_ENDPOINTS].state}"
    probed = condition.probed
    if probed.unreachable_zones or probed.unreachable_nodes or probed.unreachable_addresses:
        return f"the ready endpoints in {cluster} are reachable again"
    return f"{cluster} {recovery}"


def why_added(cluster: str, route: Route, inputs: Inputs) -> str | None:
    """Say why a cluster serves together with preferred ones; None if it does not."""
    tiers = takewhile(lambda tier: cluster not in tier, tiers_of(inputs))
    earlier = route.clusters.keys() & {name for tier in tiers for name in tier}
    preferred = sorted(name for name in earlier if route.clusters[name].addition)
    addition = route.clusters[cluster].addition
    if addition is None or not preferred:
        return None
    if addition.need is Need.RELIEF:
        impaired = ", ".join(sorted(addition.clusters)) or "other clusters"
        why = f"because probes fail or failed lately in {impaired}"
    elif earlier.isdisjoint(addition.clusters):
        why = "for some ports or address families"
    else:
        why = f"to reach min-ready {route.policy.min_ready}"
    return f"{cluster} serves alongside {', '.join(preferred)} {why}"


def why_kept(cluster: str, kept: KeptLossy, min_ready: int) -> str:
    """Say why a cluster with severe packet loss still gets a service's traffic."""
    why = f"the others have {kept.others} of {kept.total} endpoints"
    if kept.congested:
        why = f"the pods in {', '.join(kept.congested)} timed out too in the last two minutes"
    elif not kept.others:
        why = "no other cluster can serve its clients"
    elif kept.others < min_ready:
        why += f", and min-ready is {min_ready}"
    return f"{cluster} loses packets but stays in use: {why}"


def single_writer(writer: Writer) -> str:
    """Say where a service's single writer is, and why the service counts as having one."""
    where = f"is in {writer.cluster}" if writer.cluster else "is not known"
    return f"Its writer {where}. It counts as having a single one, because {writer.basis.why}."


def describe(summary: Summary, since: Mapping[str, str] | None = None) -> str:
    """Say where a service's new connections go and why.

    ``since`` gives the time at which each cluster's fault began.
    """
    times = {name: f" (since {time})" for name, time in (since or {}).items()}
    causes = " and ".join(_cause(summary, name) + times.get(name, "") for name in summary.causes)
    text = _destination(summary, causes)
    if summary.still_listed:
        in_zone = summary.zones and not summary.nodes
        pods = "local pods in that zone" if in_zone else "unreachable local pods"
        text += f" The Service still lists the {pods}, so their connections fail."
    return text


def _destination(summary: Summary, causes: str) -> str:
    goes = f"New connections go to {', '.join(summary.active)}"
    if summary.outcome is RouteOutcome.NO_ENDPOINTS:
        reason = causes or "no cluster has one that they can use"
        return f"Clients have no ready endpoint because {reason}."
    if summary.outcome is RouteOutcome.LAST_RESORT:
        return f"{goes} as a last resort: {causes}, and no other cluster can serve it."
    if summary.outcome is RouteOutcome.NORMAL:
        return f"{goes}."
    if causes:
        return f"{goes} because {causes}."
    delay = f"{FAILBACK_SECONDS:.0f} s"
    return f"{goes} until the preferred clusters have had enough ready endpoints for {delay}."
