"""The monitor's independent records: state fingerprints and effective decisions.

A fingerprint is a sum of hashes, which is cheap to update and compare. Unlike a Merkle root it can
be forged, but the simulation has no attackers. The hashes are process-local and never printed.
"""

from collections.abc import Iterable

from crdt import Change, OriginSet
from replicator.gossip.origins.decisions import (
    MEMBER,
    Decision,
    Subject,
    Table,
    decision_of,
    is_forgotten,
    takes,
)
from replicator.lab.simulation.disk import Disk, Rows

type Mark = tuple[int, int]
"""The number of live elements, and the sum of their (element, value) hashes."""
NOTHING: Mark = (0, 0)


def mark_of(items: Iterable[tuple[bytes, bytes]]) -> Mark:
    """Compute the fingerprint of a set of live elements."""
    hashes = [hash(item) for item in items]
    return len(hashes), sum(hashes)


def moved(mark: Mark, changes: Iterable[Change]) -> Mark:
    """Return the fingerprint after ``changes``."""
    count, total = mark
    for element, before, after, _ in changes:
        if before is not None:
            count = count - 1
            total = total - hash((element, before))
        if after is not None:
            count = count + 1
            total = total + hash((element, after))
    return count, total


def together(mark: Mark, other: Mark) -> Mark:
    """Return the fingerprint of the union of two disjoint states."""
    return mark[0] + other[0], mark[1] + other[1]


def live_mark(elements: OriginSet) -> Mark:
    """Return the fingerprint of a set's live elements."""
    return mark_of((element, value) for element, _, value in elements.live())


def _live(rows: Rows) -> list[tuple[bytes, bytes]]:
    return [(element, value) for element, _, removed, value in rows.values() if not removed]


def counted(me: str, disk: Disk) -> ExpectedDecisions:
    """Return the decisions in effect at startup, from the uncorrupted data on a disk."""
    expected = ExpectedDecisions(me)
    whole = (rows for origin, (_, rows) in disk.remotes.items() if origin not in disk.rotten)
    for rows in (disk.rows, *whole):
        for element, value in _live(rows):
            expected.take(element, value)
    return expected


class ExpectedDecisions:
    """The decisions that must be in effect at one process, computed independently of the core.

    For each subject, the highest-ranked decision that the process ever stored or received wins, and
    the process must republish exactly the winners. Only the decoding is shared with the core.
    """

    __slots__ = ("_me", "changed", "mark", "table")

    def __init__(self, me: str) -> None:
        """``me`` is the cluster of the process."""
        self._me = me
        self.table: Table = {}
        self.mark: Mark = NOTHING
        """The fingerprint of the decisions that the process must publish."""
        self.changed = False
        """Whether the table changed since the monitor last cleared this flag."""

    def take(self, element: bytes, value: bytes) -> None:
        """Record a published element if it is a decision."""
        decision = decision_of(element, value)
        if decision is not None:
            self.decide(decision)

    def decide(self, decision: Decision) -> None:
        """Record a decision without verifying it. The simulation forges none."""
        known = self.table.get(decision.topic)
        if known is None or known.rank < decision.rank:
            self.table[decision.topic] = decision
            before = None if known is None else known.value
            change = Change(decision.element(self._me), before, decision.value, 0)
            self.mark = moved(self.mark, [change])
            self.changed = True

    def _member(self, cluster: str) -> Decision | None:
        return self.table.get((MEMBER, Subject(cluster)))

    def takes(self, cluster: str, epoch: int) -> bool:
        """Whether a remote cluster's state from ``epoch`` may be visible."""
        return takes(self._member(cluster), epoch)

    def forgets(self, cluster: str) -> bool:
        return is_forgotten(self._member(cluster))
