"""A watch on folders that wakes whoever reads files there when something moved.

Waking is only a hint: events can be lost, and a folder can be exchanged under its name.  So every
wait has an end, and the caller compares what is there with what it knows.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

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

from clusters.clock import Clock, race

LOOK_SECONDS = 5.0
"""After how long to look although nothing was reported."""
POLL_SECONDS = 0.5
"""The same where nothing can be watched: a folder is missing, or the system has no room."""
_EVENTS: list[type[FileSystemEvent]] = [
    *(FileCreatedEvent, FileModifiedEvent, FileMovedEvent, FileDeletedEvent),
    *(DirCreatedEvent, DirMovedEvent, DirDeletedEvent),
    FileSystemEvent,
]
"""What the system is asked for: not what readers cause, since we are one.  The last lets all pass
that comes nevertheless, changed rights above all."""

Counts = Callable[[Path], bool]
"""Whether a file is, by its name, one that is read."""


@dataclass(frozen=True, slots=True)
class Moves:
    """What happened in the folders since the last time."""

    placed: frozenset[Path]
    """Files that were renamed into place: those are complete, any other may still be written to."""
    more: bool
    """Whether anything else may have happened."""


class FileWatch(FileSystemEventHandler):
    """Some folders, watched by a thread; made by :func:`watching`."""

    def __init__(
        self, folders: tuple[Path, ...], clock: Clock, counts: Counts, *, recursive: bool
    ) -> None:
        self._counts = counts
        self._folders = folders
        self._clock = clock
        self._recursive = recursive
        self._loop = asyncio.get_running_loop()
        self._moved = asyncio.Event()
        self._placed: set[Path] = set()
        self._more = True
        self._watched: list[tuple[int, int] | None] = []
        self._observer: BaseObserver | None = None

    async def wait(self, within: float = LOOK_SECONDS) -> Moves:
        """Return after the next move, or after ``within`` seconds."""
        if self._observer is None:
            within = min(within, POLL_SECONDS)
        await race(self._moved.wait(), self._clock.sleep(within))
        self.follow()
        moves = Moves(frozenset(self._placed), self._more)
        self._moved.clear()
        self._placed, self._more = set(), self._observer is None
        return moves

    def follow(self) -> None:
        """Watch the folders that have these names now."""
        present = _inodes(self._folders)
        if self._observer is not None and present == self._watched:
            return
        self._more = True
        self.stop()
        if None in present:
            return
        observer = Observer()
        try:
            for folder in self._folders:
                # With a dot, since of a link the link itself would be watched.
                where = f"{folder}{os.sep}."
                observer.schedule(self, where, recursive=self._recursive, event_filter=_EVENTS)
            observer.start()
        except OSError:  # no room for another watch
            observer.stop()  # of those that there was room for
            return
        self._observer, self._watched = observer, present

    def stop(self) -> None:
        """Watch nothing any more."""
        if self._observer is not None:
            self._observer.stop()
            self._observer = None

    def on_any_event(self, event: FileSystemEvent) -> None:
        """See :class:`FileSystemEventHandler`; called in the thread that watches."""
        if isinstance(event, DirModifiedEvent):
            return  # comes with every other event; a folder's own rights count at the next look
        more = event.is_directory or self._counts(Path(os.fsdecode(event.src_path)))
        if not more and isinstance(event, FileCreatedEvent | FileModifiedEvent):
            return  # somebody writes what will be renamed into place
        placed = Path(os.fsdecode(event.dest_path)) if isinstance(event, FileMovedEvent) else None
        # What is not read itself may be a link that leads to what is, as in a mounted ConfigMap.
        more = more or placed is None or not self._counts(placed)
        with contextlib.suppress(RuntimeError):  # The loop may have ended.
            self._loop.call_soon_threadsafe(partial(self._note, placed, more=more))

    def _note(self, placed: Path | None, *, more: bool) -> None:
        if placed is not None:
            self._placed.add(placed)
        self._more |= more
        self._moved.set()


def _not_hidden(path: Path) -> bool:
    return not path.name.startswith(".")


@contextmanager
def watching(
    *folders: Path, clock: Clock, counts: Counts = _not_hidden, recursive: bool = False
) -> Iterator[FileWatch]:
    """Watch ``folders`` as long as this, whether they are there or not."""
    watch = FileWatch(folders, clock, counts, recursive=recursive)
    watch.follow()
    try:
        yield watch
    finally:
        watch.stop()


def _inodes(folders: tuple[Path, ...]) -> list[tuple[int, int] | None]:
    """What tells whether folders are still those of before."""
    found: list[tuple[int, int] | None] = []
    for folder in folders:
        try:
            status = folder.stat()
        except OSError:
            found.append(None)
        else:
            found.append((status.st_dev, status.st_ino))
    return found
