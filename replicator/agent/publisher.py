"""Seals local changes into batches, persists them, and publishes their heads.

An idle origin publishes immediately; a busy one publishes one head per window. One batch is in
flight at a time, and later changes join the next. A failed journal write is retried until it
succeeds, and the batch is sent only afterwards. It also waits while publishing is not allowed.
"""

import asyncio
from collections.abc import Callable, Mapping

import structlog

from clusters.runtime.clock import Clock
from clusters.runtime.threads import HANG_SECONDS
from crdt import Change, Head
from replicator.agent.storage.database import hanging
from replicator.agent.storage.journal import Journal, StoredBatch
from replicator.errors import JournalError
from replicator.gossip.protocol.codec import encode_head
from replicator.gossip.replication.loop import Loop

_RETRY_SECONDS = 1.0
_ALLOWED_SECONDS = 0.05
_log = structlog.get_logger()


class Publisher:
    """Publishes the local origin."""

    def __init__(
        self,
        loop: Loop,
        journal: Journal,
        clock: Clock,
        announce: Callable[[tuple[Change, ...]], None],
        allowed: Callable[[], bool],
        timed: Callable[[float, float], None],
    ) -> None:
        """``announce`` receives the published changes and must not block.

        Publishing requires ``allowed()``, which :meth:`wake` rechecks. ``timed`` receives two
        durations in seconds per batch: the journal commit, and first change to publication.
        """
        self._loop = loop
        self._journal = journal
        self._clock = clock
        self._announce = announce
        self._allowed = allowed
        self._timed = timed
        self.facts: Callable[[Head], Mapping[str, bytes]] = lambda _: {}
        """Returns the metadata values to commit with a head."""
        self._dirty = asyncio.Event()
        self.failing: JournalError | None = None
        """The current journal error, if writes are failing."""
        self.commit_seconds = 0.0
        """How long the last durable commit took."""
        self.heads = 0
        self._storing_since: float | None = None

    def blocked_seconds(self) -> float | None:
        """Return how long a batch has waited for a journal that fails or hangs, or else None."""
        if self._storing_since is None:
            return None
        seconds = self._clock.monotonic() - self._storing_since
        return seconds if self.failing is not None or seconds >= HANG_SECONDS else None

    def obstacle(self) -> JournalError | None:
        """Return the error or the hang that keeps local changes from being published."""
        if self.failing is None and self.blocked_seconds() is not None:
            return hanging(self._journal.folder)
        return self.failing

    def wake(self) -> None:
        """Make the task check for changes to publish."""
        self._dirty.set()

    @property
    def due(self) -> bool:
        """Whether a batch is pending and may be published now."""
        return self._loop.due and self._allowed()

    async def run(self) -> None:
        """Publish until cancelled. Even an empty cluster publishes a first head."""
        while True:
            if self.due:
                began = self._clock.monotonic()
                await self.publish()
                spent = self._clock.monotonic() - began
                await self._clock.sleep(max(0.0, self._loop.window - spent))
                continue
            self._dirty.clear()
            await self._dirty.wait()

    async def publish(self) -> None:
        """Seal, persist and send the pending changes."""
        loop = self._loop
        batch = loop.replica.own.seal(self._clock.wall_ns())
        stored = StoredBatch(
            epoch=batch.epoch,
            ceiling=batch.ceiling,
            last_stamp=batch.last_stamp,
            head=encode_head(batch.head),
            entries=batch.entries,
            floor=batch.floor,
            facts=self.facts(batch.head),
        )
        self._storing_since = self._clock.monotonic()
        while True:
            try:
                self.commit_seconds = await self._journal.persist_own(stored)  # rule durable
                break
            except JournalError as error:
                if str(self.failing) != str(error):
                    _log.error("own_batch_not_stored", code=error.code, why=str(error))
                self.failing = error
                await self._clock.sleep(_RETRY_SECONDS)
        self.failing = self._storing_since = None
        while not self._allowed():
            await self._clock.sleep(_ALLOWED_SECONDS)
        loop.perform(loop.replica.published(self._clock.monotonic()))
        self.heads += 1
        waited = (self._clock.wall_ns() - batch.head.observed_at) * 1e-9
        self._timed(self.commit_seconds, waited)
        self._announce(batch.changes)
