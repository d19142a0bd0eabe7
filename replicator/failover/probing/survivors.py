"""Finds the machines that still answer in a cluster or zone whose pods were lost.

They may be served elsewhere, so they do not keep that place in use. A service that has nothing
better uses them instead of its dead pods.

An endpoint without a node or a pod reference is a *machine* if it names a zone, and its service has
pods in that cluster too, as during a migration. A machine keeps its node in use, and keeps the
cluster while all failures lie in one other zone. It does not keep its zone, because probes cannot
tell it from an external address that names the same zone.
"""

from collections.abc import Iterator

from replicator.failover.probing.groups import Certainty, Place, Target
from replicator.failover.probing.table import Table
from replicator.failover.routing.model import VerdictScope


def candidates(table: Table) -> Iterator[Target]:
    """Yield the machines of the places that are down; see :meth:`Table.is_machine`."""
    places = table.cluster, *table.zones.values()
    down = (place for place in places if place.status.down)
    if any(0 < place.by_certainty[Certainty.POD] < len(place.targets) for place in down):
        for key, publication in table.publications.items():
            if publication.is_mixed and key in table.services:
                machines = filter(table.is_machine, table.services[key].targets)
                yield from (target for target in machines if _place(table, target).status.down)


def _place(table: Table, machine: Target) -> Place:
    """Return the cluster if it is down, and otherwise the machine's zone."""
    cluster = table.cluster
    return cluster if cluster.status.down else table.zones.get(machine.zone or "", cluster)


def answering(table: Table) -> frozenset[VerdictScope]:
    """Return the machines that have kept answering while the pods around them failed."""
    return frozenset(
        VerdictScope(service=target.kind.service, address=target.address)
        for target in candidates(table)
        if _place(table, target).seen.fails_unlike(target.seen)
    )
