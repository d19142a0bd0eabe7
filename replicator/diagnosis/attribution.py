"""Works out which cluster is at fault when several network paths between clusters fail."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

Path = tuple[str, str]
"""The cluster that observes, and the cluster that it observes."""
_WITNESSES = 2
"""One path cannot show which of its ends is at fault."""


class Suspect(NamedTuple):
    """Failing paths between clusters that have one cause, and the cluster at fault if known."""

    paths: frozenset[Path]
    blamed: str = ""
    """The cluster at fault, or empty if the views cannot tell."""

    @property
    def clusters(self) -> list[str]:
        """The clusters at the ends of the paths, sorted."""
        return sorted({name for path in self.paths for name in path})

    def joins(self, one: str, other: str) -> bool:
        """Whether a path between two clusters, in either direction, is among the faulty ones."""
        return (one, other) in self.paths or (other, one) in self.paths


def attribute(faulty: Collection[Path], working: Collection[Path]) -> Iterator[Suspect]:
    """Group failing paths between clusters by cause, and blame a cluster where possible.

    A cluster is blamed if nobody reaches it, or if it has a fault with each of its partners. Paths
    that nobody has measured are in neither argument.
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
    """Return the failing paths of the cluster that has the most failing partners.

    That cluster is blamed only if it has more than each of them, and no partner without a fault.
    """
    counts = {name: len(_partners(name, left)) for name in Suspect(frozenset(left)).clusters}
    common = max(counts, key=counts.__getitem__)
    paths = frozenset(path for path in left if common in path)
    stands_out = all(counts[name] < counts[common] for name in _partners(common, left))
    cleared = _partners(common, working) - _partners(common, faulty)
    return Suspect(paths, common if stands_out and not cleared else "")
