"""Tells a source directory that was replaced by an empty one from one that was emptied.

Unmounting a volume leaves an empty directory behind, as deleting its last file does. A running
agent sees the difference in the directory's inode. A starting agent has only the UID file and its
journal. :mod:`clusters.folder.source` treats a vacant directory like one that it cannot list.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from clusters.folder.walk import Inode, Walk
from clusters.model import ServiceKey
from clusters.reading.catalog import ServiceCatalog


@dataclass(frozen=True, slots=True)
class FormerRun:
    """What the journal says about the source."""

    uid: str = ""
    published_ns: int | None = None
    """When the journal's state was published, or None if it has no state."""
    addresses: Mapping[ServiceKey, Collection[str]] = field(default_factory=dict)
    """The published services, each with its addresses."""


class Vacancies:
    """The directories below one root whose files are missing, although nobody deleted them."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._inodes: dict[Path, Inode] = {}
        """Each directory's inode at the last scan that did not find it vacant."""
        self._awaited: set[Path] = set()
        """The directories that probably had files before the agent started, and have none since."""
        self._suspects: list[Path] = []
        """The empty subdirectories of the last scan."""
        self._modified_ns = 0
        """The latest modification in the last scan."""

    def await_root(self) -> None:
        """Take the root for vacant until it has a manifest or is known to be mounted."""
        self._awaited.add(self._root)

    def explain_losses(self, former: FormerRun, catalog: ServiceCatalog) -> dict[Path, str]:
        """Return the empty subdirectories as vacant if nothing else explains a lost address.

        Call this once, after the first complete scan.
        """
        is_untouched = former.published_ns is not None and self._modified_ns < former.published_ns
        if not (self._suspects and is_untouched and _lacks_addresses(former, catalog)):
            return {}
        self._awaited.update(self._suspects)
        return {directory: self._error(directory) for directory in self._suspects}

    def review(
        self, walk: Walk, known_files: Iterable[Path], *, is_mounted: bool, lost_uid: bool
    ) -> dict[Path, str]:
        """Return an error for each vacant directory of a full scan.

        ``is_mounted`` says that the root is known to be the source, and ``lost_uid`` that it
        lacks the UID file that would show this.
        """
        occupied = _directories_of((*walk.found, *walk.unreadable)) | walk.unreadable.keys()
        if is_mounted:
            occupied.add(self._root)
        self._awaited = (self._awaited & walk.inodes.keys()) - occupied
        emptied = _directories_of(known_files) - occupied
        vacant = self._awaited | {path for path in emptied if self._is_replaced(path, walk)}
        if lost_uid and self._root in emptied:
            vacant.add(self._root)
        unchanged = {
            directory: inode
            for directory, inode in self._inodes.items()
            if directory in vacant or not walk.covers(directory) or vacant & {*directory.parents}
        }
        if self._root not in vacant:
            unchanged.pop(self._root, None)
        self._inodes = walk.inodes | unchanged
        self._suspects = [directory for directory in walk.empty if directory != self._root]
        self._modified_ns = walk.modified_ns
        outermost = (path for path in sorted(vacant) if vacant.isdisjoint(path.parents))
        return {directory: self._error(directory) for directory in outermost}

    def _is_replaced(self, directory: Path, walk: Walk) -> bool:
        """Whether another directory or a link has taken the place of ``directory`` alone."""
        if directory not in self._inodes or self._inodes[directory] == walk.inodes.get(directory):
            return False
        if directory == self._root:
            return True
        parent = directory.parent
        is_in_same_tree = self._inodes.get(parent) == walk.inodes.get(parent)
        return is_in_same_tree and (directory in walk.inodes or os.path.islink(directory))  # noqa: PTH114 - never raises

    def _error(self, directory: Path) -> str:
        if directory == self._root:
            return (
                f"the directory {directory} was replaced by an empty one or is not mounted, so its "
                "last known content stays in use; restore it, or, if it is empty on purpose, add a "
                "file empty.yaml that holds only a comment"
            )
        return (
            f"the directory {directory} seems to be replaced or not mounted, so its last known "
            "content stays in use; restore it, or remove it if it is empty on purpose"
        )


def _directories_of(paths: Iterable[Path]) -> set[Path]:
    """Return all directories that contain one of ``paths``, at any depth."""
    parents = {path.parent for path in paths}
    return parents.union(*(parent.parents for parent in parents))


def _lacks_addresses(former: FormerRun, catalog: ServiceCatalog) -> bool:
    return any(
        set(addresses) - {endpoint.address for endpoint in catalog.local(key).endpoints}
        for key, addresses in former.addresses.items()
    )
