"""Works out which cluster is at fault when several network paths between clusters fail."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

Path = tuple[str, str]
"""The cluster that observes, and the cluster that it observes."""
_WITNESSES = 2
"""One path cannot show which of its ends is at fault."""


class Suspect(NamedTuple):
    """Where a fault lies: the failing connections between clusters, and the cluster to blame.

    Each of ``paths`` is a pair of a source and a target cluster. ``blamed`` is empty if unknown.
    """

    paths: frozenset[Path]
    blamed: str = ""
    """The cluster at fault, or empty if the agents' reports do not show it."""

    @property
    def clusters(self) -> list[str]:
        """The sorted names of all clusters at either end of the failing connections."""
        return sorted({name for path in self.paths for name in path})

    def joins(self, cluster: str, other: str) -> bool:
        """Whether the failing connections include one between two clusters, in either direction."""
        return (cluster, other) in self.paths or (other, cluster) in self.paths


def attribute(faulty: Collection[Path], working: Collection[Path]) -> Iterator[Suspect]:
    """Group failing connections between clusters by cause, and blame a cluster where possible.

    Both arguments hold (source, target) pairs of clusters, and omit pairs that no agent has
    measured. A cluster is blamed if no other reaches it, or if it has a fault with every cluster
    that it was measured against.
    """
    left = set(faulty)
    clusters = Suspect(frozenset(left)).clusters
    reached = {target for _, target in set(working) - left}
    unreached = [
        name
        for name in clusters
        if name not in reached and sum(target == name for _, target in left) >= _WITNESSES
    ]
    if unreached == clusters:
        if left:
            yield Suspect(frozenset(left))
        return
    for name in unreached:
        paths = {
            (source, target)
            for source, target in left
            if target == name or (source == name and target not in unreached)
        }
        left -= paths
        yield Suspect(frozenset(paths), name)
    while left:
        suspect = _most_common(left, faulty, working)
        left -= suspect.paths
        yield suspect


def _partners(cluster: str, paths: Collection[Path]) -> set[str]:
    return {name for path in paths if cluster in path for name in path} - {cluster}


def _most_common(left: set[Path], faulty: Collection[Path], working: Collection[Path]) -> Suspect:
    """Return the failing connections of the cluster that has faults with the most other clusters.

    ``left`` are the (source, target) pairs that have no cause yet. The cluster is blamed only if it
    has faults with more clusters than each of those has, and with every cluster that it was
    measured against.
    """
    counts = {name: len(_partners(name, left)) for name in Suspect(frozenset(left)).clusters}
    common = max(counts, key=counts.__getitem__)
    paths = frozenset(path for path in left if common in path)
    stands_out = all(counts[name] < counts[common] for name in _partners(common, left))
    cleared = _partners(common, working) - _partners(common, faulty)
    return Suspect(paths, common if stands_out and not cleared else "")
