"""Restores the checkpoint at startup and rewrites it when the agent's state changes.

Every write is conditional on a version that was read and merged first. An unread or unusable
checkpoint is therefore never overwritten, and neither is a newer leader's.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import Protocol

import structlog

from clusters.errors import ClusterError
from clusters.model import ServiceKey
from clusters.runtime.clock import Clock, Deadline
from clusters.runtime.defects import CURE, Defects, Uncontained, describe
from clusters.runtime.problem import Code, Problem
from replicator.failover.checkpoint.document import Checkpoint, CheckpointError, decode, encode
from replicator.failover.checkpoint.file_store import FileStore
from replicator.gossip.origins.decisions import Decision

POLL_SECONDS = 0.25
_AUDIT_SECONDS = 60.0
"""Time between reads that detect a deleted or edited ConfigMap."""
_MAX_RETRY_SECONDS = 15.0
_MAX_STARTUP_RETRY_SECONDS = 1.0
_WAIT_SECONDS = 2.0
_SAVE_SECONDS = 25.0
"""Allows for two writes behind a webhook with the default timeout. The CLI waits for 30 s."""
_RESTORE_SECONDS = 60.0
"""How long read errors may freeze routing. The checkpoint is still applied if they end later."""
_log = structlog.get_logger()


class Store(Protocol):
    """A ConfigMap or a file. Errors are :class:`ClusterError`; ``api_forbidden`` means no RBAC."""

    name: str

    async def read(self) -> Mapping[str, bytes]:
        """Return the entries; none if the object does not exist."""
        ...

    async def write(self, entries: Mapping[str, bytes]) -> bool:
        """Set entries. Return False if the object changed since the last read or write."""
        ...


class Subject(Protocol):
    """The agent whose state is checkpointed."""

    @property
    def leads(self) -> bool:
        """Whether the agent may write."""
        ...

    @property
    def listed(self) -> bool:
        """Whether the API server has answered the agent's initial lists."""
        ...

    def capture(self) -> Checkpoint:
        """Return the current state."""
        ...

    def merge(self, checkpoint: Checkpoint, *, health: bool) -> None:
        """Verify and apply stored decisions, and with ``health`` also the rest of the state."""
        ...


class Keeper:
    """Keeps one agent and its stored checkpoint in step."""

    def __init__(
        self,
        store: Store,
        subject: Subject,
        owner: str,
        clock: Clock,
        defects: Defects | None = None,
    ) -> None:
        self._defects = defects or Uncontained(clock)
        self._store = store
        self._file = store if isinstance(store, FileStore) else None
        self._place = store.name if self._file else f"ConfigMap {store.name}"
        self._log_fields = {"file" if self._file else "configmap": store.name}
        self._subject = subject
        self._owner = owner
        self._clock = clock
        self.restored = asyncio.Event()
        """Set once the checkpoint is applied, or known to be absent, unreadable or unusable."""
        self._give_up_at = clock.monotonic() + _RESTORE_SECONDS
        self._error: ClusterError | CheckpointError | None = None
        self._stored = Checkpoint()
        self._read_due = -inf
        self._ever_read = False
        self._lock = asyncio.Lock()

    @property
    def failing(self) -> ClusterError | CheckpointError | None:
        """Why the checkpoint is not in step: its file hangs, or the last attempt failed."""
        hang = self._file.hang() if self._file else None
        return hang or self._error

    async def run(self) -> None:
        """Synchronize until cancelled, backing off after errors."""
        if self._file and not self.restored.is_set():  # A file's read has no timeout.
            self._clock.call_later(self._give_up_at - self._clock.monotonic(), self.restored.set)
        delay = POLL_SECONDS
        while True:
            await self._sync()
            limit = _MAX_RETRY_SECONDS if self.restored.is_set() else _MAX_STARTUP_RETRY_SECONDS
            delay = POLL_SECONDS if self._error is None else min(2 * delay, limit)
            await self._clock.sleep(delay)

    async def flush(self, seconds: float = _WAIT_SECONDS) -> None:
        """Synchronize now, giving up after ``seconds``."""
        with suppress(TimeoutError):
            async with Deadline(self._clock, self._clock.monotonic() + seconds):
                await self._sync()

    async def save(self, decision: Decision) -> str:
        """Store a decision that the agent has applied. Return why that failed, or ""."""
        await self.flush(_SAVE_SECONDS)
        if not self._subject.leads:
            return "this agent is no longer the leader"
        if decision in self._stored.decisions:
            return ""
        return f"{self._place}: {self.failing or 'the write is not confirmed yet'}"

    def problems(self) -> list[Problem]:
        """Report a checkpoint that cannot be read or written, starting with the impact."""
        error = self.failing
        warnings = self._file.problems() if self._file else []
        if error is None:
            return warnings
        code: Code = error.code if isinstance(error, CheckpointError) else "checkpoint_failing"
        impact = "drains and failover state may be lost if all agent pods are replaced"
        if self._file:
            impact = "failover state may be lost if the agent restarts"
        if not self.restored.is_set():
            impact = "EndpointSlices are not updated until the checkpoint is read, or for 60 s"
        message = f"{impact}: {self._place}: {error.message}"
        return [Problem(code, message, error.cure), *warnings]

    async def _sync(self) -> None:
        with self._defects.guard("checkpointing") as guard:
            await self._synchronize()
        if guard.error is not None:
            self.restored.set()
            self._fail(ClusterError(describe(guard.error), cure=CURE))

    async def _synchronize(self) -> None:
        async with self._lock:
            # A starting API server denies everything until it has loaded the RBAC rules.
            listed = self._subject.listed
            try:
                if not await self._attempt() and not await self._attempt():
                    cure = "set lease.enabled if this cluster runs more than one agent"
                    self._fail(ClusterError("another writer keeps changing it", cure=cure))
                    return
            except (ClusterError, CheckpointError) as error:
                final = error.code == "api_forbidden" or self._clock.monotonic() >= self._give_up_at
                if (listed and final) or isinstance(error, CheckpointError):
                    self.restored.set()
                self._fail(error)
            else:
                if self._error is not None:
                    _log.info("checkpoint_recovered", **self._log_fields)
                self._error = None

    def _fail(self, error: ClusterError | CheckpointError) -> None:
        if self._error is None or self._error.code != error.code:
            _log.warning("checkpoint_failing", **self._log_fields, code=error.code, why=str(error))
        self._error = error

    async def _attempt(self) -> bool:
        """Read if due and write if needed. Return False after a write conflict."""
        now = self._clock.monotonic()
        if now >= self._read_due:
            self._stored = Checkpoint()
            self._stored = decode(await self._store.read(), self._owner)
            self._subject.merge(self._stored, health=not self._ever_read)
            self._read_due = now + _AUDIT_SECONDS
            self._ever_read = True
            self.restored.set()
        wanted = self._subject.capture()
        if wanted == self._stored:
            self._stored = wanted  # The next comparison then skips the parts that are the same.
            return True
        entries = self._encode(wanted)
        if not self._subject.leads:
            return True
        # A write that fails or is cancelled may still have been applied.
        due = self._read_due
        self._read_due = -inf
        if not await self._store.write(entries):
            return False
        self._stored = wanted
        self._read_due = due
        return True

    def _encode(self, wanted: Checkpoint) -> Mapping[str, bytes]:
        """Leave out the probe results that meet a bug, so that decisions are still saved."""

        def without(services: frozenset[ServiceKey]) -> dict[str, bytes] | CheckpointError:
            try:
                return encode(wanted.without(services), self._owner)
            except CheckpointError as error:
                return error

        entries = self._defects.salvage(
            "saving probe results", without, wanted.services, self._retry
        )
        if isinstance(entries, CheckpointError):
            raise entries
        return entries or encode(replace(wanted, paths={}), self._owner)

    def _retry(self) -> None:
        self._stored = replace(self._stored, paths={})
