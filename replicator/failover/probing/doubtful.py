"""Finds the services of a remote cluster that never answered, or whose list is out of date.

Routing treats their endpoints as doubtful; see :mod:`replicator.failover.routing.capacity`.
"""

from collections.abc import Collection
from dataclasses import replace

from clusters.model import ServiceKey
from replicator.failover.probing.groups import Group, ServicePort
from replicator.failover.probing.levels import PORT
from replicator.failover.probing.outage import is_fully_probed
from replicator.failover.probing.refusals import always_refused
from replicator.failover.probing.result import Result
from replicator.failover.probing.table import Table
from replicator.failover.probing.verdicts import never_accepted
from replicator.failover.routing.model import DataPath

_REUSE_SECONDS = 10.0
"""In a shorter outage of a whole cluster, no pod can stop and pass its address to another."""


def with_never_answered(path: DataPath, table: Table, others: Collection[Table]) -> DataPath:
    """Record the services that fail on all ports in one cluster, but work in one of ``others``.

    Those that ``path`` has stay until a port accepts, because a rollout or a change of leader
    leaves their pods without results for a while. A service with a port that probes cannot test is
    left out, because its clients may use only that port.
    """
    tried = set[ServiceKey]().union(*(family.tried for family in table.families.values()))
    failing = {key for key in tried & table.services.keys() if never_accepted(table.services[key])}
    found = frozenset(
        key
        for key in failing | path.never_answered
        if _ports_with_pods(table, key) and not _has_accepted(table, key)
        if is_fully_probed(table, table.services[key])
        if any(_has_accepted(other, key) for other in others)
    )
    refused = always_refused(table) if found else set()
    refusing = {key for key in found if refused.issuperset(_ports_with_pods(table, key))}
    return replace(path, never_answered=found, refusing=found & (refusing | path.refusing))


def with_outdated(path: DataPath, table: Table, heard: float) -> DataPath:
    """Add the services that have lost a pod since the cluster's agent was ``heard``.

    Another pod may take its address and then answer, so they stay until the agent returns.
    """
    failed = [group for group in table.reported if group.outage_began > heard]
    outdated = {
        key
        for group in failed
        if group.status.avoided and group.level is not PORT
        for key in _with_silent_pods(group)
    }
    outdated |= _unprobed_beside([group for group in failed if group.status.down], table)
    cluster = table.cluster
    dark_for = cluster.seen.failed_at - max(cluster.seen.failing_since, heard)
    was_dark = cluster.status.down and dark_for >= _REUSE_SECONDS
    all_outdated = path.all_outdated or (was_dark and bool(_with_silent_pods(cluster)))
    return replace(path, outdated=path.outdated | outdated, all_outdated=all_outdated)


def _unprobed_beside(failed: Collection[Group], table: Table) -> set[ServiceKey]:
    """Return the services with a port that probes cannot test, on the nodes of ``failed`` pods.

    Such a service gets no verdict as a whole, so only the probes of its nodes vouch for it.
    """
    if not (hosts := {target.host for group in failed for target in group.failing}):
        return set()
    publications = table.publications.items()
    return {key for key, published in publications if hosts & published.unprobed_hosts}


def _with_silent_pods(group: Group) -> set[ServiceKey]:
    """A pod that refuses connections still has its address."""
    return {target.kind.service for target in group.failing if target.result is not Result.REFUSED}


def _ports_with_pods(table: Table, key: ServiceKey) -> list[ServicePort]:
    ports = table.services[key].ports if key in table.services else {}
    return [port for port, group in ports.items() if group.size]


def _has_accepted(table: Table, key: ServiceKey) -> bool:
    ports = _ports_with_pods(table, key)
    return any(table.services[key].ports[port].ever_accepted for port in ports)
