"""An in-memory journal with fault injection.

Data is kept in a :class:`Disk`. To simulate a restart, open a second journal on the same disk.
"""

from collections.abc import Iterable, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from pathlib import Path

from crdt import Entry
from replicator.agent.storage.journal import Journal, OwnState, RemoteState, StoredBatch
from replicator.errors import JournalError
from replicator.gossip.replication.effects import Store

_REMOVE = 1


@dataclass(slots=True)
class _Remote:
    head: bytes
    record: bytes
    entries: dict[bytes, Entry] = field(default_factory=dict)


@dataclass(slots=True)
class _Contents:
    version: tuple[int, int, int] | None = None
    head: bytes | None = None
    entries: dict[bytes, Entry] = field(default_factory=dict)
    remotes: dict[str, _Remote] = field(default_factory=dict)
    facts: dict[str, bytes] = field(default_factory=dict)
    draft: dict[bytes, Entry] = field(default_factory=dict)


class Disk:
    """Storage that outlives a journal."""

    def __init__(self) -> None:
        self.contents = _Contents()
        self.locked = False


class MemoryJournal(Journal):
    """An independent implementation of :class:`Journal` that uses no files."""

    def __init__(self, disk: Disk | None = None) -> None:
        """Lock ``disk``, or a new one. Raise ``journal_locked`` if it is in use."""
        self.disk = Disk() if disk is None else disk
        if self.disk.locked:
            message = "the disk is in use by another journal"
            raise JournalError(message, cure="close that one first", code="journal_locked")
        self.disk.locked = True
        self.folder = Path("memory")
        self.commits = 0
        """The number of committed transactions."""
        self._failures: list[JournalError] = []
        self._open = True

    def fail(self, error: JournalError, *, times: int = 1) -> None:
        """Make the next ``times`` writes raise ``error`` without changing anything."""
        self._failures += [error] * times

    def _begin(self) -> _Contents:
        self._check()
        if self._failures:
            raise self._failures.pop(0)
        return deepcopy(self.disk.contents)

    def _commit(self, contents: _Contents) -> None:
        self.disk.contents = contents
        self.commits += 1

    def _check(self) -> None:
        if not self._open:
            message = "the journal is closed"
            raise JournalError(message, cure="open the journal again")

    async def load(self) -> tuple[OwnState | None, list[RemoteState]]:
        self._check()
        contents = self.disk.contents
        own = None
        if contents.version is not None:
            own = OwnState(*contents.version, contents.head, _sorted(contents.entries))
        remotes = [
            RemoteState(cluster, kept.head, kept.record, _sorted(kept.entries))
            for cluster, kept in sorted(contents.remotes.items())
        ]
        return own, remotes

    async def persist_own(self, batch: StoredBatch) -> float:
        contents = self._begin()
        contents.version = (batch.epoch, batch.ceiling, batch.last_stamp)
        contents.head = contents.head if batch.head is None else batch.head
        _apply(contents.entries, batch.entries, batch.floor)
        self._commit(contents)
        return 0.0

    async def persist_remote(self, commits: Sequence[Store]) -> None:
        contents = self._begin()
        for commit in commits:
            kept = _Remote(commit.head, commit.record)
            former = contents.remotes.get(commit.origin)
            if former is not None and not commit.replace:
                kept.entries = former.entries
            _apply(kept.entries, commit.entries or (), commit.floor)
            contents.remotes[commit.origin] = kept
        self._commit(contents)

    async def begin_remote(self) -> int:
        contents = self._begin()
        contents.draft = {}
        self._commit(contents)
        return 1

    async def draft_remote(self, number: int, entries: Sequence[Entry]) -> None:
        contents = self._begin()
        _apply(contents.draft, entries, 0)
        self._commit(contents)

    async def finish_remote(self, number: int, commit: Store) -> None:
        contents = self._begin()
        kept = _Remote(commit.head, commit.record, contents.draft)
        _apply(kept.entries, commit.entries or (), commit.floor)
        contents.remotes[commit.origin], contents.draft = kept, {}
        self._commit(contents)

    async def drop_remote(self, clusters: Iterable[str]) -> None:
        contents = self._begin()
        for origin in clusters:
            contents.remotes.pop(origin, None)
        self._commit(contents)

    async def remember(self, key: str, value: bytes) -> None:
        contents = self._begin()
        contents.facts[key] = value
        self._commit(contents)

    async def recall(self, key: str) -> bytes | None:
        self._check()
        return self.disk.contents.facts.get(key)

    async def close(self) -> None:
        if self._open:
            self._open = False
            self.disk.locked = False


def _apply(kept: dict[bytes, Entry], entries: Sequence[Entry], floor: int) -> None:
    kept.update({entry[0]: entry for entry in entries})
    for element, stamp, op, _ in list(kept.values()):
        if op == _REMOVE and stamp <= floor:
            del kept[element]


def _sorted(entries: dict[bytes, Entry]) -> list[Entry]:
    return sorted(entries.values(), key=lambda entry: entry[1])
