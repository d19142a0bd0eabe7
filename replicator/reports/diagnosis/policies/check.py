"""Runs the NetworkPolicy check on the objects of one cluster.

The CLI checks NetworkPolicies, because an agent would have to watch every pod and policy for a
fault that changes rarely.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial

from clusters.addresses import numeric_key
from clusters.runtime.fairness import names_in_turns
from replicator.formats import Json
from replicator.reports.diagnosis.policies.audience import narrowed, separate_policy
from replicator.reports.diagnosis.policies.blocking import Blocked, Gap, gaps
from replicator.reports.diagnosis.policies.destinations import (
    Destinations,
    ServicePort,
    service_of,
    slice_of,
)
from replicator.reports.diagnosis.policies.ingress import IngressCheck, Published
from replicator.reports.diagnosis.policies.pods import PodIndex, pod_of
from replicator.reports.diagnosis.policies.report import (
    BlockingPolicy,
    FailingFrom,
    PolicyReport,
    pod_names,
)
from replicator.reports.diagnosis.policies.rules import NAME_LABEL, Policy, policy_of
from replicator.reports.diagnosis.policies.suggestion import RuleWriter

type Lister = Callable[[str], Iterable[Json]]
"""Lists a resource, such as ``pods``, in all namespaces."""
type Scope = Collection[tuple[str, str]]
"""The services to check, each with a remote cluster."""
type _Names = tuple[str, ...]


def check(
    cluster: str,
    read: Lister,
    networks: Mapping[str, Sequence[str]],
    scope: Scope | None = None,
    *,
    published: Iterable[tuple[str, str, str]] = (),
    behind_node_ports: bool = False,
    failing_from: FailingFrom = lambda _cluster, _service: (),
) -> PolicyReport:
    """Find the NetworkPolicies that block a failover, listing only the resources needed.

    ``networks`` is the agent's setting. ``published`` has the cluster, service and address of each
    exported endpoint, and is read only if a policy restricts ingress. A malformed object raises
    ValueError, LookupError or TypeError.
    """
    policies = [policy_of(manifest) for manifest in read("networkpolicies")]
    report = PolicyReport(
        cluster,
        restricts_egress=any(policy.egress is not None for policy in policies),
        restricts_ingress=any(policy.ingress is not None for policy in policies),
    )
    endpoints = [
        Published(origin, service, numeric_key(address))
        for origin, service, address in (published if report.restricts_ingress else ())
    ]
    exported = sorted({endpoint.service for endpoint in endpoints if endpoint.cluster == cluster})
    if not report.restricts_egress and not exported:
        return report
    slices = list(filter(None, map(slice_of, read("endpointslices"))))
    remote = [
        endpoint_slice
        for endpoint_slice in slices
        if report.restricts_egress and endpoint_slice.cluster not in {"", cluster}
    ]
    if not exported and not any(
        scope is None or (endpoint_slice.service, endpoint_slice.cluster) in scope
        for endpoint_slice in remote
    ):
        return report
    pods = list(filter(None, map(pod_of, read("pods"))))
    services = dict(map(service_of, read("services")))
    has_imports = any(endpoint_slice.of_import for endpoint_slice in remote)
    imports = dict(map(service_of, read("serviceimports"))) if has_imports else {}
    destinations = Destinations(cluster, pods, services, imports)
    ports = list(destinations.ports(slices)) if remote else []
    pods += {
        server.pod for port in ports for server in port.local if server.pod and not server.pod.name
    }
    index = PodIndex(pods, _namespaces(read, policies, {pod.namespace for pod in pods}))
    if policy_gaps := gaps(
        policies, index, ports if scope is None else list(_within(scope, ports))
    ):
        addresses = (
            (endpoint.cluster, endpoint.address) for port in ports for endpoint in port.remote
        )
        writer = RuleWriter(addresses, networks, index)
        report = report._replace(blocking=_rows(policy_gaps, policies, index, writer))
    if not exported:
        return report
    others = [endpoint for endpoint in endpoints if endpoint.cluster != cluster]
    ingress = IngressCheck(policies, index, others, networks, behind_node_ports=behind_node_ports)
    closed = ingress.closed(
        destinations.servers(exported, slices), destinations, partial(failing_from, cluster)
    )
    return report._replace(closed=tuple(closed))


def _rows(
    policy_gaps: Iterable[Gap], policies: Iterable[Policy], index: PodIndex, writer: RuleWriter
) -> tuple[BlockingPolicy, ...]:
    """Describe each gap with its fix, the most harmful first."""
    by_name = {policy.name: policy for policy in policies}
    describe = cache(lambda blocked: _describe(blocked, writer))
    rows = []
    for name, certain, clients, blocked in policy_gaps:
        policy = by_name[name]
        row = BlockingPolicy(name, pod_names(clients), len(clients), *describe(blocked))
        selector, others = narrowed(policy, clients, index, {})
        if selector != policy.selects.pods:
            row = row._replace(manifest=separate_policy(policy, selector, "egress", row.rule))
        rows.append(
            row._replace(certain=certain, others=pod_names(others), other_count=len(others))
        )
    rows.sort(key=lambda row: (-len(row.failing), not row.certain, -len(row.services), row[:4]))
    return tuple(rows)


def _namespaces(
    read: Lister, policies: list[Policy], names: set[str]
) -> dict[str, Mapping[str, str]]:
    """Return the labels of each namespace. Most policies select namespaces only by name."""
    if all(policy.namespace_labels() <= {NAME_LABEL} for policy in policies):
        return {name: {NAME_LABEL: name} for name in names}
    metadata = (manifest["metadata"] for manifest in read("namespaces"))
    return {namespace["name"]: namespace.get("labels") or {} for namespace in metadata}


def _within(scope: Scope, ports: Iterable[ServicePort]) -> Iterable[ServicePort]:
    for port in ports:
        if remote := [
            endpoint for endpoint in port.remote if (port.service, endpoint.cluster) in scope
        ]:
            yield replace(port, remote=remote)


def _describe(
    blocked: frozenset[Blocked], writer: RuleWriter
) -> tuple[_Names, _Names, _Names, Json]:
    """Summarise blocked endpoints: services, failing services, clusters, and the rule to add."""
    return (
        tuple(names_in_turns({access.service for access in blocked})),
        tuple(names_in_turns({access.service for access in blocked if access.in_use})),
        tuple(sorted({cluster for access in blocked for cluster in access.clusters})),
        writer.rule(blocked),
    )
