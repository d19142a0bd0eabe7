"""Syncs a directory of manifests into a :class:`~clusters.reading.catalog.ServiceCatalog`.

A file that is renamed into place is complete, so it is loaded immediately. Any other event triggers
a full scan, and a write or deletion takes effect after 0.1 s without further changes.

A file that fails parsing or validation is counted as an error and keeps its last valid content, so
a partial write never removes endpoints. Content is also kept after permission or I/O errors, for a
dangling link, and if a directory is absent (:mod:`clusters.folder.vacancies`). An object defined in
two files is reported as an error; the first path in sort order wins.

Hidden entries and symlinks to directories are skipped. Pipes and devices are never opened.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import structlog

from clusters.clock import Clock
from clusters.defects import CURE, describe
from clusters.errors import ClusterUnavailableError
from clusters.file_watch import RESCAN_SECONDS, Moves, watching
from clusters.folder.identity import UID_FILE, keep_uid, read_uid
from clusters.folder.manifest_file import (
    GONE,
    ManifestFile,
    ReadOutcome,
    Signature,
    counts,
    read_manifests,
)
from clusters.folder.vacancies import FormerRun, Subdirectory, Vacancies
from clusters.folder.walk import Walk, duplicate_error, stat_files, walk_below
from clusters.model import Manifest, ServiceKey
from clusters.names import Reference
from clusters.reading.catalog import ServiceCatalog, Touched
from clusters.threads import Threads, hang_of

_log = structlog.get_logger()

QUIET_SECONDS = 0.1
"""The time a file must stay unchanged before it is loaded."""

_VOLUME_LINK = "..data"
"""The kubelet's link to the content of a ConfigMap volume, even of an empty one."""

_MAX_PROBLEMS = 20
"""The maximum number of problems in one health report."""


@dataclass(slots=True)
class _File:
    signature: Signature | None = None
    """The signature at the last read, or None if the file must be read again."""
    objects: dict[Reference, Manifest] = field(default_factory=dict)
    error: str | None = None
    """The current error. If the file is invalid, ``objects`` is its last valid content."""
    digest: bytes = b""
    was_valid: bool = False
    is_stray: bool = False
    services: set[ServiceKey] = field(default_factory=set)
    """The services that the file has changed while it has never been valid."""
    seen: Signature | None = None
    """The most recently observed signature, first seen at ``since``."""
    since: float = 0.0

    @property
    def unread(self) -> bool:
        """Whether the file was found but has never been read."""
        return self.seen is not None and self.signature is None and self.error is None


Belongs = Callable[[Path, Manifest | None], bool]
"""A predicate for whether an object in a file is managed. None stands for a corrupt file."""


class Folder:
    """Watches one directory and keeps its catalog up to date."""

    def __init__(
        self,
        root: Path,
        catalog: ServiceCatalog,
        clock: Clock,
        announce: Callable[[Touched], None],
        *,
        belongs: Belongs | None = None,
        writers: Threads | None = None,
    ) -> None:
        """``announce`` is called after every catalog change.

        Set ``belongs`` for a target directory. Unmanaged files are then ignored, a corrupt file
        counts as deleted, and a missing directory is created. A hang of its ``writers`` is reported
        like one of a scan.
        """
        self.root = root
        self.catalog = catalog
        self.synced = asyncio.Event()
        """Set after the first complete scan."""
        self.uid: str | None = None
        """The content of the directory's UID file, if any, used to restore it after deletion."""
        self.former = FormerRun()
        """What the agent's last run knew, with the UID of this run."""
        self.vacancies = Vacancies(root, clock.wall_ns())
        self.record_subdirectories: Callable[[Mapping[Path, Subdirectory]], None] = lambda _: None
        """Receives the subdirectories that the next run should expect, after each full scan."""
        self.file_errors = 0
        """The number of times a file was rejected since startup."""
        self.ignored: list[str] = []
        """Warnings about paths that are not read."""
        self._clock = clock
        self._notify = announce
        self._belongs = belongs
        self._files: dict[Path, _File] = {}
        self._holders: dict[Reference, set[Path]] = {}
        self._duplicates: set[Reference] = set()
        self._unreadable: dict[Path, str] = {}
        self._missing: str | None = None
        self._was_damaged = False
        """Keeps :attr:`damaged` set until the files that have become readable are loaded."""
        self._uid_lost = False
        """True if the UID file was missing at the last full scan."""
        self._logged: set[str] = set()
        """The current problems that have already been logged."""
        self._last_event: float | None = None
        self._lock = asyncio.Lock()
        self._reader = Threads("scan", clock)
        self._writers = writers

    # ---- health --------------------------------------------------------------------------------

    @property
    def current_error(self) -> str | None:
        """The current directory and file errors, one per line, or None."""
        problems = list(self._problems())
        # File names can contain newlines and invalid UTF-8.
        lines = [
            problem.encode("utf-8", "backslashreplace").decode().replace("\n", "\\n")
            for problem in problems[:_MAX_PROBLEMS]
        ]
        if len(problems) > _MAX_PROBLEMS:
            lines.append(f"{len(problems) - _MAX_PROBLEMS} more problems; see the agent's log")
        return "\n".join(lines) or None

    @property
    def partial(self) -> bool:
        """Whether some content is unknown, because it has been invalid or unreadable throughout."""
        return self.damaged or any(self._unknown_files())

    @property
    def damaged(self) -> bool:
        """Whether the unknown content is more than stray files."""
        return self._was_damaged or self._has_damage()

    @property
    def is_recovering(self) -> bool:
        """Whether the damage is repaired, but the repaired files are not all loaded yet."""
        return self._was_damaged and not self._has_damage()

    def _has_damage(self) -> bool:
        has_damaged_file = any(not file.is_stray for file in self._unknown_files())
        return bool(self._unreadable) or has_damaged_file

    def _unknown_files(self) -> Iterator[_File]:
        failed = (file for file in self._files.values() if file.error is not None)
        return (file for file in failed if not (file.was_valid or file.objects))

    @property
    def partial_services(self) -> frozenset[ServiceKey]:
        """The services of files that have had an invalid address throughout."""
        invalid = (file for file in self._files.values() if not file.was_valid)
        return frozenset(key for file in invalid for key in file.services)

    def _problems(self) -> Iterator[str]:
        writes_hang = self._writers is not None and self._writers.hangs
        if self._reader.hangs or writes_hang:
            yield f"{hang_of(f'the directory {self.root}')}; check its disk"
        if self._missing is not None:
            yield self._missing
        yield from self._unreadable.values()
        errors = {path: file.error for path, file in self._files.items() if file.error is not None}
        yield from (errors[path] for path in sorted(errors))
        for ref in sorted(self._duplicates):
            yield duplicate_error(ref, sorted(self._holders[ref]))
        for key, error in self._defects().items():
            yield f"cannot read the files of {key} in {self.root}: {describe(error)}; {CURE}"

    def _defects(self) -> dict[ServiceKey, Exception]:
        """Return a target's unreadable services. The exporter handles those of a source."""
        return {} if self._belongs is None else self.catalog.defects()

    @property
    def last_event_age(self) -> float | None:
        """Seconds since the last observed change, or None before the first."""
        return None if self._last_event is None else self._clock.monotonic() - self._last_event

    # ---- watching ------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Watch the directory until cancelled, waiting for it if it is missing."""
        with watching(self.root, clock=self._clock, counts=counts, recursive=True) as watch:
            moves = Moves(frozenset(), more=True)
            due = 0.0
            while True:
                now = self._clock.monotonic()
                full = moves.more or not moves.placed or now >= due
                if full:
                    for key in self._defects():
                        self._notify(self.catalog.reread(key))
                settled = await self._scan(moves.placed, full=full)
                rest = now + (RESCAN_SECONDS if settled else QUIET_SECONDS)
                due = rest if full else min(due, rest)
                moves = await watch.wait(max(0.0, due - self._clock.monotonic()))

    async def take(self, path: Path, contents: ManifestFile) -> None:
        """Update the catalog after the agent itself wrote or deleted a file."""
        async with self._lock:
            file = self._files.setdefault(path, _File())
            if contents.outcome is ReadOutcome.ABSENT:
                self._replace_objects(path, self._files.pop(path), {})
            else:
                self._apply_read(path, file, contents)

    def managed_signature(self, path: Path) -> Signature | None:
        """Return the last known signature of a file if it contains a managed object."""
        file = self._files.get(path)
        return file.signature if file is not None and file.objects else None

    def _check_root(self) -> str | None:
        try:
            if self._belongs is not None:
                self.root.mkdir(parents=True, exist_ok=True)
            os.stat(f"{self.root}/.")  # noqa: PTH116 - Path drops the dot that requires a directory
        except FileNotFoundError:
            cure = (
                "restore it (its last known content stays in use)" if self._files else "create it"
            )
            return f"the directory {self.root} does not exist; {cure}"
        except (FileExistsError, NotADirectoryError):
            return f"{self.root} is not a directory; replace it with one"
        except OSError as error:
            return f"cannot list {self.root}: {error.strerror}; give the agent read permission"
        return None

    def _walk(self) -> Walk:
        """Scan the whole directory tree."""
        self._missing = self._check_root()
        self._uid_lost = self.uid is not None and not os.path.lexists(self.root / UID_FILE)
        walk = walk_below(self.root)
        if self._belongs is not None:  # A dangling link in a target is replaced like a lost file.
            walk.unreadable = {
                path: error
                for path, error in walk.unreadable.items()
                if not os.path.islink(path)  # noqa: PTH114 - never raises
            }
        elif self._missing is None:
            is_mounted = not walk.found and self._is_mounted()
            lost_uid = self.uid is not None and not is_mounted
            walk.unreadable |= self.vacancies.review(
                walk, self._files, is_mounted=is_mounted, lost_uid=lost_uid
            )
        return walk

    def _is_mounted(self) -> bool:
        """Whether a hidden entry shows that this is the source, and not just its mount point."""
        if os.path.isdir(self.root / _VOLUME_LINK):  # noqa: PTH112 - never raises
            return True
        try:
            return read_uid([self.root]) == (self.uid or self.former.uid)
        except ClusterUnavailableError:
            return self.uid is not None

    async def _find(self, placed: frozenset[Path], *, full: bool) -> Walk:
        """Stat every file if ``full``, otherwise only the ``placed`` files."""
        if full:
            walk = await self._reader.run(self._walk)
            self._unreadable = walk.unreadable
            self.ignored = sorted(walk.ignored)
            self.record_subdirectories(self.vacancies.subdirectories)
            return walk
        return await self._reader.run(stat_files, placed, self.root)

    async def _scan(self, placed: frozenset[Path], *, full: bool) -> bool:
        """Load the ``placed`` files and, if ``full``, all other changes that have settled.

        Returns False if some changes are still pending.
        """
        async with self._lock:
            self._was_damaged = self.damaged
            walk = await self._find(placed, full=full)
            now = self._clock.monotonic()
            settled = True
            gone: list[Path] = []
            for path in sorted({*self._files, *walk.found} if full else walk.found):
                file = self._files.setdefault(path, _File())
                seen = walk.found.get(path, GONE)
                complete = path in placed and seen is not GONE
                unknown = seen is GONE and (self._missing is not None or not walk.covers(path))
                if seen == file.signature or unknown:
                    file.seen = None
                elif seen != file.seen and not complete:
                    file.seen = seen
                    file.since = now
                    settled = False
                elif now - file.since < QUIET_SECONDS * 0.99 and not complete:
                    settled = False
                elif seen is GONE:
                    gone.append(path)
                else:
                    file.seen = seen
                    settled = await self._load(path, file) and settled
            for path in gone:  # Delete last, so that a rename never removes objects.
                self._replace_objects(path, self._files.pop(path), {})
            has_unread = any(file.unread for file in self._files.values())
            self._was_damaged &= has_unread or self._missing is not None
            self._log_new_problems()
            if settled and self._missing is None:
                # A scan of renamed files alone says nothing about the files that it skipped.
                if not self.synced.is_set() and not has_unread:
                    self.synced.set()
                if self.uid and self._uid_lost and self.root not in self._unreadable:
                    # Restore it only after changes settle, so that `rm -r` can finish.
                    self._uid_lost = False
                    await self._reader.run(keep_uid, self.root, self.uid)
            return settled

    def _log_new_problems(self) -> None:
        """Log the problems that are new since the last scan."""
        problems = set(self._problems())
        for problem in sorted(problems - self._logged):
            _log.warning("folder_problem", detail=problem)
        self._logged = problems

    # ---- loading -------------------------------------------------------------------------------

    async def _load(self, path: Path, file: _File) -> bool:
        """Load one file. Return False if it changed after the scan."""
        reading = partial(read_manifests, path, file.digest, strict=self._belongs is None)
        read = await self._reader.run(reading)
        if read.outcome is ReadOutcome.ABSENT or read.signature not in {None, file.seen}:
            return False
        self._apply_read(path, file, read)
        return True

    def _apply_read(self, path: Path, file: _File, read: ManifestFile) -> None:
        """Update the file's state and the catalog from the result of a read."""
        self._last_event = self._clock.monotonic()
        known = file.signature, file.error
        file.signature = read.signature
        if read.outcome is ReadOutcome.SAME:
            return
        file.digest = read.digest
        file.error = read.error
        file.is_stray = read.is_stray
        if read.outcome is ReadOutcome.GOOD:
            objects, file.error = self._objects(path, read)
            self._replace_objects(path, file, objects)
            file.was_valid = True
        elif read.objects and not file.was_valid:
            # After a restart there is no last good content, so use the valid addresses.
            self._replace_objects(path, file, self._objects(path, read)[0])
        elif self._belongs is not None:
            if not self._belongs(path, None):
                file.error = None
            if read.outcome is ReadOutcome.BROKEN:
                self._replace_objects(path, file, {})
        if file.error is not None and known != (file.signature, file.error):
            self.file_errors += 1

    def _objects(
        self, path: Path, read: ManifestFile
    ) -> tuple[dict[Reference, Manifest], str | None]:
        """Return the objects to load from a file, and an error if one is duplicated."""
        objects: dict[Reference, Manifest] = {}
        error = None
        for ref, located in read.objects:
            manifest = located.manifest
            if self._belongs is not None and not self._belongs(path, manifest):
                continue
            if ref in objects:
                error = f"{located.place}: {ref} is defined twice and the last is used; remove one"
            objects[ref] = _unversioned(manifest)
        return objects, error

    def _replace_objects(self, path: Path, file: _File, objects: dict[Reference, Manifest]) -> None:
        before = file.objects
        file.objects = objects
        for ref in sorted({*before, *objects}):
            holders = self._holders.setdefault(ref, set())
            (holders.add if ref in objects else holders.discard)(path)
            (self._duplicates.add if len(holders) > 1 else self._duplicates.discard)(ref)
            if holders:
                first = min(holders)
                held = objects if first == path else self._files[first].objects
                touched = self.catalog.upsert(held[ref])
                if file.error and not file.was_valid:
                    file.services |= touched.local
                if not file.error:
                    for error in touched.errors:
                        _log.warning("folder_problem", detail=f"{first}: {error}")
                self._notify(touched)
            else:
                del self._holders[ref]
                self._notify(self.catalog.delete(before[ref]))


def _unversioned(manifest: Manifest) -> Manifest:
    """Drop the UID and resourceVersion, which do not change when a user edits a dump."""
    metadata = dict(manifest["metadata"])
    for name in ("resourceVersion", "uid"):
        metadata.pop(name, None)
    return {**manifest, "metadata": metadata}
