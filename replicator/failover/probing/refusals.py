"""Finds the ports on which nothing has ever listened, as with a wrong ``targetPort``."""

from replicator.failover.probing.groups import ServicePort
from replicator.failover.probing.result import Result
from replicator.failover.probing.table import Table

_REFUSALS = 3


def refusing_ports(table: Table) -> set[ServicePort]:
    """Return a cluster's service ports that refuse probes and have never accepted one.

    That suggests a wrong ``targetPort``. Nothing is returned if several services refuse and no
    probe of the cluster has ever succeeded, because a firewall is then the likelier cause.
    """
    ports = always_refused(table)
    is_alone = len({port.service for port in ports}) == 1
    return ports if table.cluster.ever_accepted or is_alone else set()


def always_refused(table: Table) -> set[ServicePort]:
    """Return the service ports that have never accepted a probe, and whose pods all refuse."""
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
