"""Writes remote clusters' commits to the journal in the background.

Commits do not wait for the journal, because peers can resend remote state. A stored version must
never be ahead of its entries (rule C11), so after a failed write the origin is rewritten in full.
The backlog is bounded: link readers wait on :meth:`Recorder.room`. If the disk hangs, they discard
the backlog instead, and its origins are rewritten in full as well.

A full rewrite works like a transfer to a peer. Chunks are read from the live set into a draft,
which replaces the stored origin once a chunk reaches the head. Other origins' commits are written
between chunks.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import assert_never

import structlog

from clusters.runtime.clock import Clock, Deadline, Timer
from clusters.runtime.threads import HANG_SECONDS
from crdt import Origin
from replicator.agent.storage.database import hanging
from replicator.agent.storage.journal import Journal
from replicator.errors import JournalError
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.replication.effects import Drop, Remember, Store
from replicator.gossip.replication.receiving import stored

_BACKLOG = 512
GATHER_SECONDS = 0.25
"""The time for which a commit waits for others to share its transaction.

A transaction and its thread switches cost far more than the few rows of a live change.
"""
SLICE_BYTES = 256 * 1024
"""Bytes of elements and values per chunk of a full rewrite."""
_RETRY_SECONDS = 5.0
_log = structlog.get_logger()


@dataclass(slots=True)
class _Draft:
    """A full rewrite of an origin that is in progress."""

    remote: RemoteOrigin
    number: int
    """The draft's ID in the journal."""
    first: int
    """The head's timestamp at the first chunk. A higher GC floor may hide removals (rule C7)."""
    epoch: int
    replacements: int
    position: int = 0

    def is_valid_for(self, remote: RemoteOrigin | None) -> bool:
        """Return whether the draft is still consistent with ``remote``."""
        if remote is not self.remote or remote.head is None:
            return False
        epoch = remote.head.epoch
        floor = remote.head.floor
        same = (epoch, remote.replacements) == (self.epoch, self.replacements)
        return same and floor <= self.first


class Recorder:
    """Writes remote commits to the journal in batches."""

    def __init__(
        self,
        journal: Journal,
        remotes: dict[Origin, RemoteOrigin],
        clock: Clock,
        slice_bytes: int = SLICE_BYTES,
        timed: Callable[[float], None] = lambda _: None,
    ) -> None:
        """``remotes`` is the replica's live mapping, which full rewrites read.

        ``timed`` receives the duration in seconds of each batch of commits.
        """
        self._timed = timed
        self._slice_bytes = slice_bytes
        self._journal = journal
        self._remotes = remotes
        self._clock = clock
        self._waiting: list[Store] = []
        self._facts: dict[str, bytes] = {}
        self._torn: set[Origin] = set()
        """Origins whose stored state is incomplete and needs a full rewrite."""
        self._draft: _Draft | None = None
        self._dropped: set[Origin] = set()
        self._wake = asyncio.Event()
        self._gathering: Timer | None = None
        self._room = asyncio.Event()
        self._room.set()
        self._stepping = asyncio.Lock()
        self._write_began: float | None = None
        self.failing: JournalError | None = None

    def obstacle(self) -> JournalError | None:
        """Return the hang or the error that keeps remote changes from being stored."""
        if self._writing_seconds() >= HANG_SECONDS:
            return hanging(self._journal.folder)
        return self.failing

    def _writing_seconds(self) -> float:
        return 0.0 if self._write_began is None else self._clock.monotonic() - self._write_began

    def keep(self, effect: Store | Drop | Remember) -> None:
        """Queue the journal write for an effect."""
        match effect:
            case Store():
                self.store(effect)
            case Drop(origin):
                self.drop(origin)
            case Remember(key, value):
                self.remember(key, value)
            case _ as unreachable:
                assert_never(unreachable)

    def store(self, commit: Store) -> None:
        """Queue one commit. Its write starts within :data:`GATHER_SECONDS`."""
        if commit.entries is None:
            self._torn.add(commit.origin)
        else:
            self._waiting.append(commit)
        if len(self._waiting) >= _BACKLOG:
            self._room.clear()
        if commit.replace or self._torn or not self._room.is_set():
            self._wake.set()
        elif self._gathering is None:
            self._gathering = self._clock.call_later(GATHER_SECONDS, self._wake.set)

    def drop(self, origin: Origin) -> None:
        """Queue an origin's deletion and discard its pending commits."""
        self._waiting = [store for store in self._waiting if store.origin != origin]
        self._torn.discard(origin)
        self._dropped.add(origin)
        self._wake.set()

    def remember(self, key: str, value: bytes) -> None:
        """Queue a metadata write."""
        self._facts[key] = value
        self._wake.set()

    async def room(self) -> None:
        """Wait until the backlog is below its limit. Discard it if a write hangs."""
        while not self._room.is_set():
            patience = HANG_SECONDS - self._writing_seconds()
            if patience <= 0:
                self._discard_backlog()
                return
            with suppress(TimeoutError):
                async with Deadline(self._clock, self._clock.monotonic() + patience):
                    await self._room.wait()

    def _discard_backlog(self) -> None:
        origins = {store.origin for store in self._waiting}
        if not origins <= self._torn:
            _log.warning("remote_commits_postponed", why=str(hanging(self._journal.folder)))
        self._torn |= origins  # rule C11 discarded
        self._waiting = []
        self._room.set()

    async def run(self) -> None:
        """Write queued work until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if not await self.step():
                await self._clock.sleep(_RETRY_SECONDS)
                self._wake.set()
            elif self._torn:
                self._wake.set()

    async def flush(self) -> bool:
        """Write all queued work. On a journal error, set :attr:`failing` and return False."""
        good = await self.step()
        while good and self._torn:
            good = await self.step()
        return good

    async def step(self) -> bool:
        """Write the queued work and one chunk of a full rewrite. Return False on error."""
        async with self._stepping:  # A flush may overlap with the task.
            return await self._step()

    async def _written[T](self, write: Awaitable[T]) -> T:
        """Await one call of the journal, and note for how long it has been running."""
        self._write_began = self._clock.monotonic()
        try:
            return await write
        finally:
            self._write_began = None

    async def _step(self) -> bool:
        if self._gathering is not None:
            self._gathering.cancel()
            self._gathering = None
        batch = self._waiting
        self._waiting = []
        facts = self._facts
        self._facts = {}
        dropped = self._dropped
        self._dropped = set()
        self._room.set()
        commits = [store for store in batch if store.origin not in self._torn]
        try:
            for key, value in sorted(facts.items()):
                await self._written(self._journal.remember(key, value))
            if dropped:
                await self._written(self._journal.drop_remote(sorted(dropped)))
            if commits:
                began = self._clock.monotonic()
                await self._written(self._journal.persist_remote(commits))
                self._timed(self._clock.monotonic() - began)
            await self._store_slice()
        except JournalError as error:
            self._torn |= {store.origin for store in batch}  # rule C11 torn
            self._facts = {**facts, **self._facts}
            self._dropped |= dropped
            self._draft = None
            if str(self.failing) != str(error):
                _log.error("remote_commit_not_stored", code=error.code, why=str(error))
            self.failing = error
            return False
        self.failing = None
        return True

    async def _store_slice(self) -> None:
        """Write the next chunk of a pending full rewrite."""
        self._torn = {
            cluster
            for cluster in self._torn
            if cluster in self._remotes and self._remotes[cluster].known
        }
        if not self._torn:
            return
        draft = self._draft
        if draft is None or not draft.is_valid_for(self._remotes.get(draft.remote.origin)):
            number = await self._written(self._journal.begin_remote())
            draft = self._draft = self._new_draft(number)
        if draft is None:
            return
        remote = draft.remote
        chunk = remote.elements.since(draft.position, self._slice_bytes)
        if chunk.complete:
            await self._finish(draft, stored(remote, tuple(chunk.entries), replace=True))
        else:
            draft.position = chunk.to
            await self._written(self._journal.draft_remote(draft.number, chunk.entries))

    async def _finish(self, draft: _Draft, last: Store) -> None:
        # Later commits are not in the draft, so they must be stored as deltas.
        self._draft = None
        self._torn.discard(draft.remote.origin)
        try:
            await self._written(self._journal.finish_remote(draft.number, last))
        except JournalError:
            self._torn.add(draft.remote.origin)
            raise

    def _new_draft(self, number: int) -> _Draft | None:
        """Return a draft for the first origin that needs a rewrite, if it still exists."""
        remote = self._remotes.get(min(self._torn)) if self._torn else None
        if remote is None or remote.head is None:
            return None
        head = remote.head
        return _Draft(remote, number, head.stamp, head.epoch, remote.replacements)
