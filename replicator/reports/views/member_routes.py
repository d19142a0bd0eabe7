"""Finds the members that keep or lose their DNS names, and those that would answer."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial

from clusters.model import ServiceKey
from replicator.failover.controllers.router import Router
from replicator.failover.routing.model import HEALTHY, Reachability, Route, Summary
from replicator.gossip.origins.decisions import DRAIN, Decision


@dataclass(slots=True)
class ClusterMembers:
    """The fields of :class:`~replicator.formats.routing.Members` for one cluster."""

    services: set[ServiceKey] = field(default_factory=set)
    failing: set[ServiceKey] = field(default_factory=set)
    lost: set[ServiceKey] = field(default_factory=set)
    pods: set[str] = field(default_factory=set)
    only: bool = True


def members_by_cluster(routes: Iterable[tuple[ServiceKey, Summary]]) -> dict[str, ClusterMembers]:
    """Return the clusters that have members, sorted."""
    members = defaultdict[str, ClusterMembers](ClusterMembers)
    for key, summary in routes:
        for name in summary.active:
            if name in summary.members:
                members[name].services.add(key)
            else:
                members[name].only = False
        for name in summary.failing_members:
            members[name].services.add(key)
            members[name].failing.add(key)
        for name in summary.lost_members:
            members[name].lost.add(key)
        for name, hostname in summary.dead_members:
            if name not in summary.lost_members:
                members[name].pods.add(f"{key.namespace}/{hostname}")
    return {name: members[name] for name in sorted(members) if members[name].services}


def drained_members(router: Router, decisions: Iterable[Decision]) -> dict[str, set[ServiceKey]]:
    """Return, by cluster, the services whose healthy members these decisions keep out of DNS."""
    services = defaultdict[str, set[ServiceKey]](set)
    for decision in decisions:
        cluster, key = decision.subject.cluster, decision.subject.key
        if decision.kind != DRAIN or key is None:
            continue
        # Without members elsewhere, the drained ones are a last resort and keep their names.
        if not any(summary.members for summary in router.summaries.get(key, {}).values()):
            continue
        check = partial(_hides_healthy_members, router, cluster, key)
        if router.defects.attempt("checking drained members", key, check):
            services[cluster].add(key)
    return dict(sorted(services.items()))


def _hides_healthy_members(router: Router, cluster: str, key: ServiceKey) -> bool:
    view = router.read(key)
    for output in router.outputs(view):
        preview = router.preview(view, output)
        part = preview.route.clusters.get(cluster)
        if part is None or not part.members or part.endpoints.ready:
            continue
        condition = preview.inputs.conditions.get(cluster, HEALTHY)
        fails = (
            condition.probed.unreachable
            or condition.probed.service_unreachable
            or part.partly_unreachable
        )
        if not fails and not _may_be_down(router, cluster):
            return True
    return False


def answering_members(router: Router, route: Route) -> dict[str, int]:
    """Count, by cluster, the members that have DNS names and are not known to be down."""
    dead = Counter(cluster for cluster, _ in route.summary.dead_members)
    return {
        cluster: part.members - dead[cluster]
        for cluster, part in route.clusters.items()
        if part.keeps_members and part.members > dead[cluster]
        if not _may_be_down(router, cluster)
    }


def _may_be_down(router: Router, cluster: str) -> bool:
    """Whether a cluster's agent is silent, and no probe shows that its pods still run."""
    path = router.paths.get(cluster)
    is_reached = path is not None and path.state is Reachability.REACHABLE
    return cluster in router.inventory.staleness.silent_since and not is_reached
