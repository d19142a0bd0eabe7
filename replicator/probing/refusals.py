"""Finds the ports on which nothing has ever listened, as with a wrong ``targetPort``."""

from __future__ import annotations

from collections.abc import Collection

from clusters.model import ServiceKey
from replicator.probing.groups import ServicePort
from replicator.probing.outage import is_fully_probed
from replicator.probing.result import Result
from replicator.probing.table import Table

_REFUSALS = 3


def refusing_ports(table: Table) -> set[ServicePort]:
    """Return a cluster's service ports that refuse probes and have never accepted one.

    That suggests a wrong ``targetPort``. Nothing is returned if several services refuse and no
    probe of the cluster has ever succeeded, because a firewall is then the likelier cause.
    """
    ports = _always_refused(table)
    is_alone = len({port.service for port in ports}) == 1
    return ports if table.cluster.ever_accepted or is_alone else set()


def _always_refused(table: Table) -> set[ServicePort]:
    refused = (
        family.tried for family in table.families.values() if Result.REFUSED in family.results
    )
    return {
        port
        for key in table.services.keys() & set().union(*refused)
        for port, group in table.services[key].ports.items()
        if not group.ever_accepted
        and group.seen.failures >= _REFUSALS
        and {target.result for target in group.targets} - {None} == {Result.REFUSED}
    }


def refusing_alone(
    table: Table, others: Collection[Table], before: frozenset[ServiceKey]
) -> frozenset[ServiceKey]:
    """Return the services that refuse on all ports in one remote cluster, but work in another.

    A NetworkPolicy that rejects only the agent is likely to do so in every cluster, so refusals
    alone move no traffic. The services of ``before`` stay until a port accepts, because a rollout
    or a change of leader leaves their pods without results for a while. A service with a port
    that probes cannot test is left out, because its clients may use only that port.
    """
    refused = _always_refused(table)
    suspects = {port.service for port in refused}
    refusing = {key for key in suspects if refused.issuperset(_ports_with_pods(table, key))}
    return frozenset(
        key
        for key in refusing | before
        if _ports_with_pods(table, key) and not _has_accepted(table, key)
        if is_fully_probed(table, table.services[key])
        if any(_has_accepted(other, key) for other in others)
    )


def _ports_with_pods(table: Table, key: ServiceKey) -> list[ServicePort]:
    ports = table.services[key].ports if key in table.services else {}
    return [port for port, group in ports.items() if group.size]


def _has_accepted(table: Table, key: ServiceKey) -> bool:
    ports = _ports_with_pods(table, key)
    return any(table.services[key].ports[port].ever_accepted for port in ports)
