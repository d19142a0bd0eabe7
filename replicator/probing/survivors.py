"""Finds the machines that still answer in a cluster which was lost with its pods and its agent.

They may be served elsewhere, so they do not keep the cluster in use. A service that has no other
cluster uses them instead of its dead pods.
"""

from __future__ import annotations

from collections.abc import Iterator

from replicator.probing.groups import Target
from replicator.probing.table import Table
from replicator.routing.model import VerdictScope


def candidates(table: Table) -> Iterator[Target]:
    """Yield the machines of a cluster that is down; see :meth:`Table.is_machine`."""
    cluster = table.cluster
    if cluster.status.down and 0 < cluster.by_certainty[2] < len(cluster.targets):
        for key, publication in table.publications.items():
            if publication.is_mixed and key in table.services:
                yield from filter(table.is_machine, table.services[key].targets)


def answering(table: Table) -> frozenset[VerdictScope]:
    """Return the machines that have kept answering while the cluster's pods failed."""
    return frozenset(
        VerdictScope(service=one.kind.service, address=one.address)
        for one in candidates(table)
        if table.cluster.seen.fails_unlike(one.seen)
    )
