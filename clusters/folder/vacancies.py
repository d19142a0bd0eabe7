"""Tells a source directory that was replaced by an empty one from one that was emptied.

Unmounting a volume leaves an empty directory behind, as deleting its last file does. A running
agent sees the difference in the directory's inode. A starting agent has the UID file, and the
subdirectories' inodes in its journal. :mod:`clusters.folder.source` treats a vacant directory like
one that it cannot list.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from clusters.folder.walk import Inode, Walk
from clusters.model import ServiceKey


class Subdirectory(NamedTuple):
    """Identifies a subdirectory across restarts, which can change device numbers."""

    inode: int
    parent: tuple[int, int]
    """The parent directory's file system ID and inode."""


@dataclass(frozen=True, slots=True)
class FormerRun:
    """What the journal says about the source."""

    uid: str = ""
    published_ns: int | None = None
    """When the journal's state was published, or None if it has no state."""
    services: frozenset[ServiceKey] = frozenset()
    """The published services."""
    subdirectories: Mapping[Path, Subdirectory] = field(default_factory=dict)
    """The subdirectories that had manifests."""


class Vacancies:
    """The directories below one root whose files are missing, although nobody deleted them."""

    def __init__(self, root: Path, started_ns: int) -> None:
        self._root = root
        self._started_ns = started_ns
        self._inodes: dict[Path, Inode] = {}
        """Each directory's inode at the last scan that did not find it vacant."""
        self._awaits_root = False
        """Whether the root probably had files before the agent started, and has none since."""
        self._published_ns = 0
        self._mount_points: set[Path] = set()
        """The subdirectories that the last scan took for bare mount points."""
        self.subdirectories: Mapping[Path, Subdirectory] = {}
        """The subdirectories that have manifests or are vacant, for the journal."""

    def await_root(self) -> None:
        """Take the root for vacant until it has a manifest or is known to be mounted."""
        self._awaits_root = True

    def continue_from(self, former: FormerRun) -> None:
        """Expect manifests in the subdirectories that had some in the agent's last run."""
        self._published_ns = former.published_ns or 0
        self.subdirectories = former.subdirectories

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
        self._awaits_root &= self._root not in occupied
        emptied = _directories_of(known_files) - occupied
        vacant = {path for path in emptied if self._is_replaced(path, walk)}
        expected = (self.subdirectories.keys() & walk.inodes.keys()) - occupied - {self._root}
        self._mount_points = {path for path in expected if self._is_mount_point(path, walk)}
        vacant |= self._mount_points
        if self._awaits_root or (lost_uid and self._root in emptied):
            vacant.add(self._root)
        unchanged = {
            directory: inode
            for directory, inode in self._inodes.items()
            if directory in vacant or not walk.covers(directory) or vacant & {*directory.parents}
        }
        if self._root not in vacant:
            unchanged.pop(self._root, None)
        self._inodes = walk.inodes | unchanged
        self._note_subdirectories(walk, occupied, vacant)
        outermost = (path for path in sorted(vacant) if vacant.isdisjoint(path.parents))
        return {directory: self._error(directory) for directory in outermost}

    def _note_subdirectories(self, walk: Walk, occupied: set[Path], vacant: set[Path]) -> None:
        unknown = vacant | walk.unreadable.keys()
        missed = {
            directory: known
            for directory, known in self.subdirectories.items()
            if not unknown.isdisjoint((directory, *directory.parents))
        }
        present = (occupied & walk.inodes.keys()) - {self._root}
        self.subdirectories = missed | {path: _subdirectory(path, walk) for path in present}

    def _is_mount_point(self, directory: Path, walk: Walk) -> bool:
        """Whether an old directory has taken the place of ``directory`` alone.

        A tool that deletes the last file and creates the directory again leaves a recent one.
        """
        known = self.subdirectories[directory]
        current = _subdirectory(directory, walk)
        is_replaced = current.inode != known.inode and current.parent == known.parent
        is_old = walk.modified_ns[directory] < self._published_ns
        return is_replaced and (is_old or directory in self._mount_points)

    def _is_replaced(self, directory: Path, walk: Walk) -> bool:
        """Whether another directory or a link has taken the place of ``directory`` alone."""
        if directory not in self._inodes or self._inodes[directory] == walk.inodes.get(directory):
            return False
        if directory == self._root:
            return True
        if self._is_recreated(directory, walk):
            return False
        parent = directory.parent
        is_in_same_tree = self._inodes.get(parent) == walk.inodes.get(parent)
        return is_in_same_tree and (directory in walk.inodes or os.path.islink(directory))  # noqa: PTH114 - never raises

    def _is_recreated(self, directory: Path, walk: Walk) -> bool:
        """Whether a deployment has created ``directory`` again, with other files.

        A mount point can hold recent files too, but it is on another device than its volume.
        """
        if directory not in walk.nonempty:
            return False
        former_device, _ = self._inodes[directory]
        device, _ = walk.inodes[directory]
        return device == former_device and walk.modified_ns[directory] > self._started_ns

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


def _subdirectory(directory: Path, walk: Walk) -> Subdirectory:
    _, inode = walk.inodes[directory]
    parent_device, parent_inode = walk.inodes[directory.parent]
    return Subdirectory(inode, (walk.file_systems[parent_device], parent_inode))
