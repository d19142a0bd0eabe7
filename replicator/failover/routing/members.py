"""Keeps the per-pod DNS names of database members, such as StatefulSet pods, in failovers.

In a headless Service or ServiceImport, a pod that is written with its own hostname is a *member*.
Its peers know it by name, and CoreDNS serves that name only while the endpoint is ready. Turning a
member off would therefore remove it from its database instead of moving traffic.

A member stays as its own cluster published it, whatever probes, drains, weights and affinity say.
Only a drain of its service, a withdrawal and a failover list that forbids its cluster turn it off.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from operator import attrgetter

from clusters.model import Endpoint, Endpoints, LocalService, Omitted
from clusters.names import is_dns_label
from clusters.policy import wants_hostnames
from replicator.failover.routing.model import (
    HEALTHY,
    ClusterRoute,
    Condition,
    Inputs,
    Output,
    Reason,
    Route,
    RouteOutcome,
    State,
    Summary,
)

_HOSTNAME = attrgetter("hostname")
_BY_POLICY = frozenset({Reason.NOT_NEEDED, Reason.FAILOVER, Reason.RECOVERING})
"""The reasons that affinity and the failover order give, which do not apply to members."""


def has_name(endpoint: Endpoint) -> bool:
    """Whether an endpoint has a hostname that the API server accepts."""
    return endpoint.hostname is not None and is_dns_label(endpoint.hostname)


def member_names(endpoints: Iterable[Endpoint]) -> set[str]:
    """Return the hostnames that identify a single pod among one cluster's endpoints.

    The pods of a Deployment can share a hostname. A terminating pod and its successor count as one.
    """
    pods: dict[tuple[str, str, bool], str] = {}
    shared = set()
    for endpoint in filter(has_name, filter(_HOSTNAME, endpoints)):
        name = str(endpoint.hostname)
        pod = endpoint.pod or endpoint.address
        if pods.setdefault((name, endpoint.family, endpoint.terminating), pod) != pod:
            shared.add(name)
    return {name for name, _, _ in pods} - shared


def names_remote_pods(local: LocalService, output: Output) -> bool:
    """Whether this is a headless global Service that gives remote pods their own DNS names."""
    service = local.global_service if output is Output.GLOBAL else None
    return service is not None and service.headless and wants_hostnames(service.annotations)


def clusters_with_members(
    endpoints: Mapping[str, Sequence[Endpoint]],
    cluster: str,
    local: LocalService,
    output: Output,
    *,
    headless_import: bool,
) -> frozenset[str]:
    """Return the clusters whose pods have their own DNS names in a headless service.

    Failovers leave such pods ready, so that their names keep resolving. ``cluster`` names the local
    cluster, and ``output`` is how clients find endpoints.
    """
    service = local.global_service
    if service is not None and service.backend and not wants_hostnames(service.annotations):
        return frozenset()  # Peers use the names under the backend, not these copies.
    named: Iterable[str] = ()
    is_headless_import = output is Output.IMPORT and headless_import
    if is_headless_import or names_remote_pods(local, output):
        named = endpoints
    elif output is Output.GLOBAL and service is not None and service.headless:
        named = endpoints.keys() & {cluster}
    return frozenset(name for name in named if member_names(endpoints[name]))


def with_unmatched_members(
    matched: Sequence[Endpoint], published: Sequence[Endpoint]
) -> Sequence[Endpoint]:
    """Return ``matched`` plus the members that match none of the Service's ports.

    Those pods come from ``published``. They are listed without ports, so that their DNS names
    resolve.
    """
    addresses = {endpoint.address for endpoint in matched}
    unmatched = [endpoint for endpoint in published if endpoint.address not in addresses]
    names = member_names(published) if unmatched else ()
    missing = {endpoint.address: endpoint for endpoint in unmatched if endpoint.hostname in names}
    if not missing:
        return matched
    return [*matched, *(replace(endpoint, ports=None) for endpoint in missing.values())]


def are_all_members(endpoints: Endpoints) -> bool:
    """Whether every ready endpoint is a member, so that a failover must leave them all ready."""
    names = member_names(endpoints)
    return all(endpoint.hostname in names for endpoint in endpoints if endpoint.ready)


def without_removed_members(inputs: Inputs) -> Inputs:
    """Keep drained and withdrawn members from becoming a last resort while other members stay.

    A verdict turns no member off, so it leaves no gap that removed members would have to fill.
    """
    conditions = dict(inputs.conditions)
    removed = [name for name in inputs.members if conditions.get(name, HEALTHY).removes_members]
    if not removed:
        return inputs
    present = inputs.members & inputs.endpoints.keys()
    staying = {name for name in present if _may_stay(inputs, name) and inputs.endpoints[name].ready}
    for name in removed:
        if conditions[name].drained and staying:
            conditions[name] = replace(conditions[name], drain_last=True)
        elif staying - {inputs.local}:  # A withdrawal never deletes the last remote slices.
            conditions[name] = replace(conditions[name], withdraw_last=True)
    return replace(inputs, conditions=conditions)


def _may_stay(inputs: Inputs, cluster: str) -> bool:
    """Whether the policy and the decisions leave a cluster's members in DNS."""
    permitted = cluster == inputs.local or inputs.policy.failover.permits(cluster)
    return permitted and not inputs.conditions.get(cluster, HEALTHY).removes_members


def with_members(inputs: Inputs, route: Route, previous: Summary | None, now: float) -> Route:
    """Amend a route so that pods with their own DNS names, as in a StatefulSet, stay ready.

    A failover marks endpoints not ready, which would remove the DNS names by which database peers
    find each other. The route's summary is updated to match.
    """
    clusters = dict(route.clusters)
    for name in inputs.members & clusters.keys():
        clusters[name] = _restored(inputs, name, clusters[name])
    kept = {name: part for name, part in clusters.items() if part.keeps_members}
    unmovable = {name for name, part in kept.items() if are_all_members(part.published)}
    for name in unmovable:
        reason = Reason.BALANCED if kept[name].reason in _BY_POLICY else kept[name].reason
        clusters[name] = replace(kept[name], state=State.ACTIVE, reason=reason)
    conditions = {name: inputs.conditions.get(name, HEALTHY) for name in kept}
    dead = {name: _dead_members(conditions[name], part) for name, part in kept.items()}
    lost = {name for name in unmovable if len(dead[name]) == kept[name].members}
    summary = replace(
        route.summary,
        active=tuple(sorted(unmovable.union(route.summary.active))),
        standby=tuple(name for name in route.summary.standby if name not in unmovable),
        still_listed=route.summary.still_listed and inputs.local not in unmovable,
        kept_lossy={
            name: why for name, why in route.summary.kept_lossy.items() if name not in unmovable
        },
        members=tuple(sorted(unmovable)),
        failing_members=tuple(name for name in kept if dead[name] or conditions[name].probed.lossy),
        dead_members=tuple((name, host) for name in kept for host in sorted(dead[name])),
        lost_members=tuple(sorted(lost - {inputs.local})) if kept.keys() - lost else (),
    )
    if unmovable.issuperset(route.summary.active):
        summary = _without_failover(summary, unmovable)
    since = previous.since if previous and _state(previous) == _state(summary) else now
    memory = summary.memory.with_clients_in(summary.active, summary.causes)
    return replace(route, clusters=clusters, summary=replace(summary, since=since, memory=memory))


def _restored(inputs: Inputs, name: str, part: ClusterRoute) -> ClusterRoute:
    """Amend one cluster's routed endpoints so that pods with their own DNS names stay resolvable.

    Those pods get back the readiness that their cluster published. The exceptions are a drain of
    this service, a failover list that forbids the cluster, and a cluster that stopped sending
    heartbeats under the ``withdraw`` policy.
    """
    names = member_names(part.published)
    count = len(
        names.intersection(endpoint.hostname for endpoint in part.published if endpoint.ready)
    )
    if not _may_stay(inputs, name):
        return replace(part, members=count)

    def stays(published: Endpoint, routed: Endpoint) -> bool:
        """An unready member has no name in DNS, so it gives no reason to list a forbidden pod."""
        is_member = published.hostname in names
        return is_member and (published.ready or not isinstance(routed, Omitted))

    endpoints = part.endpoints
    if endpoints is not part.published:
        pairs = zip(part.published, endpoints, strict=True)
        endpoints = Endpoints(own if stays(own, routed) else routed for own, routed in pairs)
    return replace(part, endpoints=endpoints, members=count, keeps_members=count > 0)


def _dead_members(condition: Condition, part: ClusterRoute) -> set[str]:
    """Return the hostnames of one cluster's ready members that are unreachable."""
    is_down = condition.probed.unreachable or condition.probed.service_unreachable
    if not is_down and not part.partly_unreachable:
        return set()
    return member_names(part.published).intersection(
        endpoint.hostname
        for endpoint in part.published
        if endpoint.ready
        if is_down
        or endpoint.zone in part.unreachable_zones
        or endpoint.node in part.unreachable_nodes
        or endpoint.address in part.unreachable_addresses
    )


def _without_failover(summary: Summary, unmovable: set[str]) -> Summary:
    """Remove the ``unmovable`` clusters from the failover that a route summary reports.

    All their ready pods have their own DNS names and so stay ready: no traffic has left them.
    """
    if summary.outcome is not RouteOutcome.FAILOVER:
        return summary
    causes = {name: cause for name, cause in summary.causes.items() if name not in unmovable}
    return replace(
        summary,
        outcome=RouteOutcome.FAILOVER if causes else RouteOutcome.NORMAL,
        causes=causes,
        zones={name: zones for name, zones in summary.zones.items() if name in causes},
        nodes={name: nodes for name, nodes in summary.nodes.items() if name in causes},
    )


def _state(summary: Summary) -> tuple[object, ...]:
    return summary.outcome, summary.active, summary.causes, summary.zones
