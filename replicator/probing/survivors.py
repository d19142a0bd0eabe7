"""Finds the machines that still answer in a cluster or zone whose pods were lost.

They may be served elsewhere, so they do not keep that place in use. A service that has nothing
better uses them instead of its dead pods.
"""

from __future__ import annotations

from collections.abc import Iterator

from replicator.probing.groups import Certainty, Place, Target
from replicator.probing.table import Table
from replicator.routing.model import VerdictScope


def candidates(table: Table) -> Iterator[Target]:
    """Yield the machines of the places that are down; see :meth:`Table.is_machine`."""
    places = table.cluster, *table.zones.values()
    down = (one for one in places if one.status.down)
    if any(0 < one.by_certainty[Certainty.POD] < len(one.targets) for one in down):
        for key, publication in table.publications.items():
            if publication.is_mixed and key in table.services:
                machines = filter(table.is_machine, table.services[key].targets)
                yield from (one for one in machines if _place(table, one).status.down)


def _place(table: Table, machine: Target) -> Place:
    """Return the cluster if it is down, and otherwise the machine's zone."""
    cluster = table.cluster
    return cluster if cluster.status.down else table.zones.get(machine.zone or "", cluster)


def answering(table: Table) -> frozenset[VerdictScope]:
    """Return the machines that have kept answering while the pods around them failed."""
    return frozenset(
        VerdictScope(service=one.kind.service, address=one.address)
        for one in candidates(table)
        if _place(table, one).seen.fails_unlike(one.seen)
    )
