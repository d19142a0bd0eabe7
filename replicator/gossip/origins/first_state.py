"""Builds the local origin's first state while its services are being exported.

The first batch holds the whole cluster. Hashing and indexing it when it is sealed would block the
event loop for about 30 ms per thousand elements.
"""

from collections.abc import Sequence

from clusters.addresses import LOCAL
from crdt import Change, Entry, OriginSet, Version
from crdt.entries import REMOVE
from replicator.gossip.origins.service_index import ServiceIndex


class FirstState:
    """The elements and index of a batch that has no predecessor. No reader sees them yet."""

    def __init__(self) -> None:
        self.elements = OriginSet()
        self.index = ServiceIndex(self.elements, LOCAL)

    def add(self, entries: Sequence[Entry]) -> None:
        """Apply newly stamped entries of distinct elements, in stamp order."""
        changes = []
        for element, stamp, op, value in entries:
            before = self.elements.get(element)
            changes.append(
                Change(
                    element, before[1] if before else None, None if op == REMOVE else value, stamp
                )
            )
        self.elements.advance(entries, version=Version(0, entries[-1][1]), floor=0)
        self.index.apply(changes)
