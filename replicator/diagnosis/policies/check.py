"""Runs the NetworkPolicy check on the objects of one cluster."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from heapq import nsmallest

from replicator.diagnosis.policies.blocking import Blocked, gaps
from replicator.diagnosis.policies.destinations import (
    Destinations,
    ServicePort,
    service_of,
    slice_of,
)
from replicator.diagnosis.policies.pods import PodIndex, pod_of
from replicator.diagnosis.policies.report import MAX_CLIENTS, BlockingPolicy, PolicyReport
from replicator.diagnosis.policies.rules import NAME_LABEL, Policy, policy_of
from replicator.diagnosis.policies.suggestion import RuleWriter
from replicator.formats import Json

Lister = Callable[[str], Iterable[Json]]
"""Lists a resource, such as ``pods``, in all namespaces."""
Scope = Collection[tuple[str, str]]
"""The services to check, each with a remote cluster."""
_Names = tuple[str, ...]


def check(
    cluster: str, read: Lister, networks: Mapping[str, Sequence[str]], scope: Scope | None = None
) -> PolicyReport:
    """Find the NetworkPolicies that block a failover, listing only the resources needed.

    ``networks`` is the agent's setting. A malformed object raises ValueError, LookupError or
    TypeError.
    """
    policies = [policy_of(one) for one in read("networkpolicies")]
    if all(policy.egress is None for policy in policies):
        return PolicyReport(cluster)
    slices = list(filter(None, map(slice_of, read("endpointslices"))))
    remote = [one for one in slices if one.cluster not in {"", cluster}]
    if not any(scope is None or (one.service, one.cluster) in scope for one in remote):
        return PolicyReport(cluster, restricts_egress=True)
    pods = list(filter(None, map(pod_of, read("pods"))))
    services = dict(map(service_of, read("services")))
    has_imports = any(one.of_import for one in remote)
    imports = dict(map(service_of, read("serviceimports"))) if has_imports else {}
    ports = list(Destinations(cluster, pods, services, imports).ports(slices))
    expected = {one.pod for port in ports for one in port.local if one.pod and not one.pod.name}
    pods += expected
    index = PodIndex(pods, _namespaces(read, policies, {pod.namespace for pod in pods}))
    found = gaps(policies, index, ports if scope is None else list(_within(scope, ports)))
    if not found:
        return PolicyReport(cluster, restricts_egress=True)
    writer = RuleWriter((one for port in ports for one in port.remote), networks, index)
    describe = cache(lambda blocked: _describe(blocked, writer))
    rows = []
    for policy, gap in found.items():
        clients = nsmallest(MAX_CLIENTS, (f"{pod.namespace}/{pod.name}" for pod in gap.clients))
        effects = describe(frozenset(gap.blocked))
        rows.append(BlockingPolicy(policy, tuple(clients), len(gap.clients), *effects))
    rows.sort(key=lambda row: (-len(row.failing), -len(row.services), row.policy))
    return PolicyReport(cluster, tuple(rows), restricts_egress=True)


def _namespaces(
    read: Lister, policies: list[Policy], names: set[str]
) -> dict[str, Mapping[str, str]]:
    """Return the labels of each namespace. Most policies select namespaces only by name."""
    if all(policy.namespace_labels() <= {NAME_LABEL} for policy in policies):
        return {name: {NAME_LABEL: name} for name in names}
    metadata = (one["metadata"] for one in read("namespaces"))
    return {one["name"]: one.get("labels") or {} for one in metadata}


def _within(scope: Scope, ports: Iterable[ServicePort]) -> Iterable[ServicePort]:
    for port in ports:
        if remote := [one for one in port.remote if (port.service, one.cluster) in scope]:
            yield replace(port, remote=remote)


def _describe(
    blocked: frozenset[Blocked], writer: RuleWriter
) -> tuple[_Names, _Names, _Names, Json]:
    """Summarise blocked endpoints: services, failing services, clusters, and the rule to add."""
    return (
        tuple(sorted({one.service for one in blocked})),
        tuple(sorted({one.service for one in blocked if one.in_use})),
        tuple(sorted({cluster for one in blocked for cluster in one.clusters})),
        writer.rule(blocked),
    )
