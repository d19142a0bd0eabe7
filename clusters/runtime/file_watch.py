"""Watches directories and wakes a reader when files change.

A wake-up is only a hint: events can be lost, and a directory can be replaced. Every wait therefore
has a timeout, and the caller compares the files with its cached state. Starting and stopping a
watch can hang with the disk, so both happen in threads.
"""

import asyncio
import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Lock, Thread
from typing import Any

from watchdog.events import (
    DirCreatedEvent,
    DirDeletedEvent,
    DirModifiedEvent,
    DirMovedEvent,
    FileCreatedEvent,
    FileDeletedEvent,
    FileModifiedEvent,
    FileMovedEvent,
    FileSystemEvent,
    FileSystemEventHandler,
)
from watchdog.observers import Observer
from watchdog.observers.api import BaseObserver

from clusters.runtime.clock import Clock, wait_at_most
from clusters.runtime.reread import Reread

RESCAN_SECONDS = 5.0
"""The rescan interval when no event arrives."""
POLL_SECONDS = 0.5
"""The rescan interval when a directory is missing or a limit of inotify is reached."""
_RENAME_SECONDS = 0.05
"""How long watchdog waits for the second half of a rename. Unpaired halves cause a full scan."""
_OBSERVER_OPTIONS: dict[str, Any] = (
    {"generate_full_events": True} if sys.platform == "linux" else {}
)
"""Without this option, a file that is renamed in from another directory looks newly created."""
_EVENTS: list[type[FileSystemEvent]] = [
    *(FileCreatedEvent, FileModifiedEvent, FileMovedEvent, FileDeletedEvent),
    *(DirCreatedEvent, DirMovedEvent, DirDeletedEvent),
    FileSystemEvent,
]
"""The subscribed event types. Open and close events are excluded because the agent causes them.

The base class at the end passes any other event that arrives, notably permission changes.
"""

type Counts = Callable[[Path], bool]
"""A predicate that selects relevant files by name."""


@dataclass(frozen=True, slots=True)
class Moves:
    """The file system changes since the previous wait."""

    placed: frozenset[Path]
    """Files renamed into place. These are complete; other files may be partly written."""
    more: bool
    """True if other changes may also have occurred."""


class FileWatch(FileSystemEventHandler):
    """Watches directories in a background thread. Create it with :func:`watching`."""

    def __init__(
        self, directories: tuple[Path, ...], clock: Clock, counts: Counts, *, recursive: bool
    ) -> None:
        self._is_relevant = counts
        self._directories = directories
        self._clock = clock
        self._recursive = recursive
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()
        self._placed: set[Path] = set()
        self._more = True
        self._watched: list[tuple[int, int] | None] = []
        self._observer: BaseObserver | None = None
        self._is_watching = False
        self._observer_lock = Lock()
        self._is_stopped = False
        self._starts = 0
        """How many watches have started. Changes between two of them caused no event."""
        self._starts_reported = 0
        self.follow = Reread("watch", self._follow, None)
        """Start the watch, or restart it if a directory was replaced."""

    async def wait(self, within: float = RESCAN_SECONDS, shortest_poll: float = 0.0) -> Moves:
        """Wait for the next change, for at most ``within`` seconds, or until a poll is due."""
        if not self._is_watching:
            within = min(within, max(POLL_SECONDS, shortest_poll))
        await wait_at_most(self._clock, self._changed, within)
        self.follow()
        starts = self._starts
        is_unwatched = not self._is_watching
        has_gap = is_unwatched or starts != self._starts_reported
        moves = Moves(frozenset(self._placed), self._more or has_gap)
        self._changed.clear()
        self._placed = set()
        self._more = is_unwatched
        self._starts_reported = starts
        return moves

    def _follow(self) -> None:
        with self._observer_lock:
            present = _inodes(self._directories)
            is_current = self._is_watching and present == self._watched
            if not is_current and not self._is_stopped:
                self._restart(present)

    def _restart(self, present: list[tuple[int, int] | None]) -> None:
        if self._is_watching:
            self._stop_observer()
        if None in present:
            return
        try:
            # The observer outlasts failed attempts, because watchdog leaks the descriptors of one
            # that stops just after its start.
            if self._observer is None:
                self._observer = Observer(**_OBSERVER_OPTIONS)
                self._observer.start()
            for directory in self._directories:
                # The trailing dot watches a symlink's target instead of the link.
                where = f"{directory}{os.sep}."
                self._observer.schedule(
                    self, where, recursive=self._recursive, event_filter=_EVENTS
                )
        except OSError:  # The user's limit of inotify instances or watches is reached.
            if self._observer is not None:
                self._observer.unschedule_all()  # Release the watches that did start.
            return
        self._starts += 1
        self._watched = present
        self._is_watching = True

    def stop(self) -> None:
        """End the watch in the background, because its threads may hang on the disk."""

        def stop_when_idle() -> None:
            with self._observer_lock:
                self._stop_observer()

        self._is_stopped = True
        Thread(target=stop_when_idle, name="watch", daemon=True).start()

    def _stop_observer(self) -> None:
        observer = self._observer
        self._observer = None
        self._is_watching = False
        if observer is not None:
            # watchdog raises this if a subdirectory was moved away and another took its name.
            with contextlib.suppress(KeyError):
                observer.stop()

    def on_any_event(self, event: FileSystemEvent) -> None:
        """Forward an event from the observer thread to the event loop."""
        if isinstance(event, DirModifiedEvent):
            return  # Accompanies every event. The next rescan finds directory permission changes.
        path = Path(os.fsdecode(event.src_path))
        if isinstance(event, DirDeletedEvent) and path in self._directories:
            self._watched = []  # The watch has ended, and a new directory can reuse the inode.
        more = event.is_directory or self._is_relevant(path)
        if not more and isinstance(event, FileCreatedEvent | FileModifiedEvent):
            return  # A temporary file is being written before a rename.
        placed = Path(os.fsdecode(event.dest_path)) if isinstance(event, FileMovedEvent) else None
        # An ignored name may be a symlink to relevant files, as in a mounted ConfigMap.
        more = more or placed is None or not self._is_relevant(placed)
        with contextlib.suppress(RuntimeError):  # The event loop may be closed.
            self._loop.call_soon_threadsafe(partial(self._record, placed, more=more))

    def _record(self, placed: Path | None, *, more: bool) -> None:
        if placed is not None:
            self._placed.add(placed)
        self._more |= more
        self._changed.set()


def _shorten_rename_wait() -> None:
    """Replace watchdog's wait of 0.5 s, for which it has no argument.

    If its thread sees the first half of a rename alone, it sleeps for the whole wait and delivers
    no event, even if the second half arrives at once.
    """
    if sys.platform == "linux":
        from watchdog.observers import inotify_move_event_grouper  # noqa: PLC0415 - only on Linux

        inotify_move_event_grouper.InotifyMoveEventGrouper.delay = _RENAME_SECONDS


def _not_hidden(path: Path) -> bool:
    return not path.name.startswith(".")


@contextmanager
def watching(
    *directories: Path, clock: Clock, counts: Counts = _not_hidden, recursive: bool = False
) -> Iterator[FileWatch]:
    """Watch ``directories`` for the duration of the context. They need not exist yet."""
    _shorten_rename_wait()
    watch = FileWatch(directories, clock, counts, recursive=recursive)
    watch.follow()
    try:
        yield watch
    finally:
        watch.stop()


def _inodes(directories: tuple[Path, ...]) -> list[tuple[int, int] | None]:
    """Return the device and inode of each directory, or None if it is inaccessible."""
    inodes: list[tuple[int, int] | None] = []
    for directory in directories:
        try:
            status = directory.stat()
        except OSError:
            inodes.append(None)
        else:
            inodes.append((status.st_dev, status.st_ino))
    return inodes
