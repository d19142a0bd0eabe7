"""Executes write plans against the local cluster.

The work queue decides which service is next and how many are in flight. A service's changes are
written in plan order. When the remaining changes are less urgent than other queued work, the
service returns to the queue and is planned again later, so no stale plan is kept. It also returns
when its inputs change during a plan and the next write switches endpoints the wrong way.

A write that another controller reverts counts as failed, so the backoff keeps the two from
spinning. Events are queued separately and tried once; they never delay or fail their service.

A failed service is retried with a backoff from 5 ms to 60 s, also if a write gets no response in 30
s. These failures differ:

- A 429 or a Retry-After also pauses that priority and lower ones, for at most 1 s (``RESTORE`` and
  ``REROUTE``), 2 s (``LIVE``) or 600 s (``BULK``).
- An unreachable API server pauses all writes, and is tried every 0.25 s.
- An object that is invalid, or whose name is taken, is retried about once a minute, or as soon as
  it changes.
- If another controller keeps changing only the timestamps in a ServiceImport's status, the status
  is rewritten each time, without backoff.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from itertools import accumulate, count
from math import inf
from typing import Any, NamedTuple

import orjson
import structlog

from clusters.base import Apply, Cluster
from clusters.companion_marks import Companion
from clusters.errors import (
    ClusterError,
    ClusterUnavailableError,
    NamespaceUnavailableError,
    WriteError,
)
from clusters.model import ChangeOp, Manifest, Priority, ServiceKey, SliceChange
from clusters.names import ANNOTATION_SINCE, owners
from clusters.runtime.clock import Clock, Deadline, give_way
from clusters.runtime.defects import Defects, describe
from clusters.runtime.pacer import Pacer
from clusters.runtime.problem import Problem
from clusters.runtime.work_queue import WorkQueue
from replicator.failover.controllers.gap_guard import GRACE_SECONDS, guarded
from replicator.failover.controllers.queue_keys import QueuedEvent, event_key, queued
from replicator.failover.controllers.switches import WriteCheck, switches
from replicator.units import spoken

_WRITE_SECONDS = 30.0
"""Allows for a mutating and a validating webhook that each use their default timeout of 10 s."""
_URGENT_BATCH = 16
_BATCH = 8
"""Services planned in a row. Larger batches delay other tasks; smaller ones fall behind them."""
_URGENT_SECONDS = 0.2
"""Cuts a slow agent's urgent batch short, because a stall would suspend its writes."""
_REVERT_WINDOW_SECONDS = 300.0
"""A service's revert count resets after this long without a reverted write."""
_REVERT_THRESHOLD = 3
"""Number of reverted writes at which a service is reported as a problem."""
_FAILED_SECONDS = 180.0
"""How long a failed write counts if no other follows. ReplicatorWritesRefused has this window."""
_LATE_SECONDS = 5.0
"""A change that is queued for longer is reported as a problem."""
_MAX_QUEUED_EVENTS = 10_000
_ANNOTATION_PREFIX = "replicator.dev/"
_REFUSED_SECONDS = 50.0
"""A permanently rejected object is not resent for this long unless it changes. This is below the
longest backoff, so an object is written soon after the user frees its name."""
_log = structlog.get_logger()

Plan = Callable[[ServiceKey, str, Callable[[], None] | None], Sequence[SliceChange]]
"""``plan(key, refusal, again)``: the last write error, and a callback that requeues the key."""
type Recheck = Callable[[ServiceKey], WriteCheck | None]
"""Returns a check of the last plan's writes after a change; None if that takes another plan."""

type _ObjectId = tuple[str, str, str, str]
"""Kind, namespace, name and subresource of an object."""


def _object_id(change: SliceChange) -> _ObjectId:
    metadata = change.manifest["metadata"]
    return (change.manifest["kind"], metadata["namespace"], metadata["name"], change.subresource)


def _content_of(change: SliceChange) -> bytes:
    """Return a digest of the fields of ``change`` that Replicator manages.

    It covers the owners, and the object of a status, because recreating them reverts no write.
    """
    if change.op is ChangeOp.DELETE:
        return b""
    annotations = change.manifest["metadata"].get("annotations") or {}
    managed = {
        name: text for name, text in annotations.items() if name.startswith(_ANNOTATION_PREFIX)
    }
    uids = [owner.get("uid") for owner in owners(change.manifest)]
    if change.subresource:
        uids.append(change.manifest["metadata"].get("uid"))
    return _digest({**change.manifest, "metadata": [managed, uids]})


def _request_of(change: SliceChange) -> bytes:
    """Return a digest of ``change`` without the timestamps that advance until it is stored."""
    metadata = change.manifest["metadata"]
    annotations = {**(metadata.get("annotations") or {}), ANNOTATION_SINCE: ""}
    return _digest({**change.manifest, "metadata": {**metadata, "annotations": annotations}})


def _digest(value: Manifest) -> bytes:
    return blake2b(orjson.dumps(value, option=orjson.OPT_SORT_KEYS), digest_size=16).digest()


def _expire(entries: dict[Any, Any], before: float) -> None:
    """Remove entries up to time ``before``. Values start with their time, oldest first."""
    while entries and entries[first := next(iter(entries))][0] <= before:
        del entries[first]


class WriteTotals(NamedTuple):
    """Successful writes by operation, failed writes by error code, and reverted writes."""

    writes: dict[str, int]
    errors: dict[str, int]
    conflicts: int


def _priorities(changes: Sequence[SliceChange], queued_as: Priority) -> list[Priority]:
    """Return each change's priority: at least that of the later changes, which wait for it."""
    live = max(queued_as, Priority.LIVE)
    own = [live if change.priority is Priority.LIVE else change.priority for change in changes]
    return list(accumulate(reversed(own), min))[::-1]


@dataclass(slots=True)
class _Attempt:
    """The outcome of executing one plan."""

    failing_since: float
    errors: list[str] = field(default_factory=list)
    failed: list[SliceChange] = field(default_factory=list)
    retries: list[Priority] = field(default_factory=list)
    preempted: bool = False
    is_wanted: WriteCheck | None = None
    """Judges a write by the latest inputs, if they changed after the executing plan was made."""
    is_replanned: bool = False
    """Whether ``is_wanted`` comes from a plan, so that its refusal is final."""


class PlanWriter:
    """Writes remote endpoints into the local cluster."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        cluster: Cluster,
        queue: WorkQueue[ServiceKey],
        plan: Plan,
        clock: Clock,
        *,
        apply: Apply,
        writes: Callable[[], bool],
        recheck: Recheck = lambda _: None,
        timed: Callable[[float], None] = lambda _: None,
        defects: Defects | None = None,
    ) -> None:
        """Execute the changes that ``plan`` returns, with ``apply``.

        While ``writes()`` is false, keys are discarded; the caller must requeue them when it
        becomes true. ``timed`` receives each reconcile's duration in seconds, including writes.
        """
        self._cluster = cluster
        self._send = apply
        self._queue = queue
        self._plan = plan
        self._recheck = recheck
        self._clock = clock
        self._routine = Pacer(clock)
        self._urgent = Pacer(clock, _URGENT_SECONDS)
        self._may_write = writes
        self._timed = timed
        self._defects = defects or Defects(clock)
        self.overloaded = False
        """Whether the agent's load score is high; this slows all writes except failovers."""
        self.events: dict[ServiceKey, SliceChange] = {}
        """Unwritten Events by their queue key."""
        self._failed_attempts: dict[ServiceKey, _Attempt] = {}
        self.waiting: dict[ServiceKey, str] = {}
        """Services that wait for their namespace, with the reason."""
        self.failing: dict[ServiceKey, str] = {}
        """Services whose last write failed, with the error."""
        self._last_failed: dict[ServiceKey, tuple[float]] = {}
        """Time of each service's failed write that no successful one has followed, oldest first."""
        self._refused: dict[_ObjectId, tuple[float, bytes, str]] = {}
        """Time, digest and error of recent permanent rejections, oldest first."""
        self._written: dict[_ObjectId, tuple[float, bytes]] = {}
        """Time and digest of recent writes, oldest first."""
        self._reverts: dict[ServiceKey, tuple[float, int]] = {}
        """Time of the last reverted write, and the number of recent reverts, per service."""
        self._conflicts = 0
        self._synced = False
        """Whether the initial list is complete. Queue delays are not reported until then."""
        self._writes: dict[str, int] = {}
        self._errors: dict[str, int] = {}

    def usable(self, namespace: str) -> None:
        """Requeue the services that were waiting for ``namespace`` to become writable."""
        for key in sorted(key for key in self.waiting if key.namespace == namespace):
            self._queue.notice(key)

    async def run(self) -> None:
        """Process the queue until cancelled. A service is never reconciled concurrently."""
        await self._cluster.wait_synced()
        self._synced = True
        self._queue.demote_live()  # The initial list reported every Service as a live change.
        self._queue.add_all(sorted(self._cluster.owned_services()), priority=Priority.BULK)
        async with asyncio.TaskGroup() as group:
            for number in count(1):
                key = await self._queue.get()
                group.create_task(self._work(key))
                urgent = self._queue.flow(key).priority < Priority.LIVE
                if number % (_URGENT_BATCH if urgent else _BATCH) == 0:
                    await give_way()

    async def _work(self, key: ServiceKey) -> None:
        task, service = self._task_of(key)
        try:
            with self._defects.guard(task, service) as guard:
                await self.reconcile(key)
            if guard.error is None:
                return
            self._count_error("internal")
            if service is None or self._defects.exists(service):
                self.failing[key] = f"{describe(guard.error)}; please report this bug"
                self._queue.retry(key)
            else:
                self.failing.pop(key, None)
                self._queue.forget(key)
        finally:
            self._queue.done(key)

    @staticmethod
    def _task_of(key: ServiceKey) -> tuple[str, ServiceKey | None]:
        """Return what a queue key writes, and for which service."""
        subject = queued(key)
        if isinstance(subject, QueuedEvent):
            return "writing Events", None
        if isinstance(subject, Companion):
            return f"writing the {subject.purpose} companion", subject.service
        return "writing", subject

    async def reconcile(self, key: ServiceKey) -> None:
        """Plan and write ``key``, and requeue it if work remains."""
        await self._turn(self._queue.flow(key).priority)
        self.waiting.pop(key, None)
        event = self.events.pop(key, None)
        began = self._clock.monotonic()
        previous = self._failed_attempts.get(key)
        attempt = _Attempt(previous.failing_since if previous else began)
        if self._may_write():
            if event is not None:
                await self._write_event(event)
            else:
                changes = self._changes(key)
                if changes and self._queue.flow(key).priority is not Priority.LIVE:
                    await asyncio.sleep(0)  # Planning a whole batch in a row takes less CPU time.
                await self._execute(key, changes, attempt)
                self._timed(self._clock.monotonic() - began)
        if attempt.failed or not attempt.preempted:
            self._conclude(key, attempt)

    async def _turn(self, priority: Priority) -> None:
        await (self._urgent if priority < Priority.LIVE else self._routine).turn()

    def _conclude(self, key: ServiceKey, attempt: _Attempt) -> None:
        self.failing.pop(key, None)
        self._failed_attempts.pop(key, None)
        if attempt.errors:
            self.failing[key] = attempt.errors[-1]
        if attempt.failed:
            self._failed_attempts[key] = _Attempt(attempt.failing_since, attempt.errors)
        if attempt.retries:
            self._queue.retry(key, self._queue.flow(key).cluster, min(attempt.retries))
        elif self._is_uncontested(key):
            self._queue.forget(key)

    def _changes(self, key: ServiceKey) -> list[SliceChange]:
        """Plan ``key``, queue its Events, and return the other changes."""
        flow = self._queue.flow(key)
        refusal = self.failing.get(key, "")
        # Requeueing skips the backoff, so a failing service is planned in one batch.
        again = None if refusal else partial(self._queue.add, key, flow.cluster, flow.priority)
        changes = []
        for change in self._plan(key, refusal, again):
            if change.kind != "Event":
                changes.append(change)
            elif len(self.events) >= _MAX_QUEUED_EVENTS:
                self._event_failed(change, "too many Events are queued")
            else:
                own_key = event_key(QueuedEvent(change.namespace, change.name))
                self.events[own_key] = change
                self._queue.add(own_key, priority=Priority.BULK)
        self._queue.pop_changed(key)
        return changes

    def _is_obsolete(self, key: ServiceKey, change: SliceChange, attempt: _Attempt) -> bool:
        """Whether the inputs have changed so that the rest of a plan must not be written.

        Starting again after every change would keep a busy service from reaching its last writes,
        which turn dead endpoints off. Even planning after every change would make a large rollout
        delay all other services, so that is left for the writes that a recheck cannot confirm.
        """
        if self._queue.pop_changed(key):
            attempt.is_wanted = self._recheck(key)
            attempt.is_replanned = False
        elif attempt.is_wanted is None:
            return False
        owned = self._cluster.owned(key)
        if attempt.is_wanted is not None and attempt.is_wanted(change, owned):
            return False
        if attempt.is_replanned:
            return True
        newer = self._changes(key)
        if not attempt.failed and any(
            newer_change.priority is Priority.RESTORE for newer_change in newer
        ):
            return True  # The endpoints that this plan turned on are already gone.
        attempt.is_wanted = switches(newer, owned).include
        attempt.is_replanned = True
        return not attempt.is_wanted(change, owned)

    async def _execute(
        self, key: ServiceKey, changes: Sequence[SliceChange], attempt: _Attempt
    ) -> None:
        flow = self._queue.flow(key)
        for planned, priority in zip(changes, _priorities(changes, flow.priority), strict=True):
            if planned is not changes[0]:
                await self._turn(priority)  # The service may have to be planned again.
            if not self._may_write():
                return
            # A new plan would start with the failed write again and never get past it.
            yields = not attempt.failed and self._queue.preempts(key, priority)
            if yields or (planned is not changes[0] and self._is_obsolete(key, planned, attempt)):
                attempt.preempted = True
                self._queue.add(key, flow.cluster, priority)
                return
            change = self._guarded(key, planned, attempt) if attempt.failed else planned
            if change is not planned:
                attempt.retries.append(priority)
            if change is None:
                continue
            content = _content_of(change)
            if (known := self._cached_rejection(change)) is not None:
                attempt.failed.append(change)
                attempt.errors.append(known)
                attempt.retries.append(Priority.BULK)
            elif self._was_reverted(key, change, content):
                attempt.failed.append(change)
                attempt.retries.append(priority)
            elif not await self._write(key, change, content, priority, attempt):
                return

    def _guarded(
        self, key: ServiceKey, planned: SliceChange, attempt: _Attempt
    ) -> SliceChange | None:
        """Return the part of a change that is safe after the failed ones, or None."""
        seconds = self._clock.monotonic() - attempt.failing_since
        change = guarded(planned, attempt.failed, self._cluster.owned(key), seconds)
        # The grace must not end on a rejection that is only remembered.
        if change is None and seconds < GRACE_SECONDS:
            for failed in attempt.failed:
                self._refused.pop(_object_id(failed), None)
        return change

    async def _write(
        self,
        key: ServiceKey,
        change: SliceChange,
        content: bytes,
        priority: Priority,
        attempt: _Attempt,
    ) -> bool:
        """Write one change and record the outcome. Return whether the plan can continue."""
        began = self._clock.monotonic()
        self._written.pop(_object_id(change), None)  # A failed write may still have been applied.
        try:
            await self._apply(change)
        except NamespaceUnavailableError as error:
            self.waiting[key] = error.code
            self._reverts.pop(key, None)  # The objects were deleted with their namespace.
            return False
        except WriteError as error:
            self._write_failed(key, change, error, attempt)
            attempt.retries.append(priority if error.retryable else Priority.BULK)
            if not error.retryable:
                self._refused.pop(_object_id(change), None)
                self._refused[_object_id(change)] = (
                    self._clock.monotonic(),
                    _request_of(change),
                    str(error),
                )
        except ClusterUnavailableError as error:
            self._write_failed(key, change, error, attempt)
            attempt.retries.append(priority)
            self._slow_down(key, error, priority, began)
            overdue = began - attempt.failing_since >= GRACE_SECONDS
            return not error.retry_after and (error.code != "timeout" or overdue)
        else:
            self._remember(_object_id(change), content)
            self._last_failed.pop(key, None)
            overloaded = self.overloaded and self._queue.flow(key).priority >= Priority.LIVE
            self._queue.slots.succeeded(
                key.namespace,
                began,
                self._clock.monotonic(),
                backlog=len(self._queue),
                overloaded=overloaded,
            )
        return True

    def _slow_down(
        self, key: ServiceKey, error: ClusterUnavailableError, priority: Priority, began: float
    ) -> None:
        now = self._clock.monotonic()
        if not error.retry_after:
            self._queue.slots.failed(key.namespace, began, now, again=key in self.failing)
            return
        self._queue.concurrency.rejected(began, now)
        unreachable = error.code == "api_unreachable"
        urgent = priority < Priority.LIVE
        if not (unreachable or urgent):
            self._queue.pause(error.retry_after, priority)
            return
        self._queue.pause(error.retry_after)
        self._queue.forget(key)  # The pause paces these retries; a backoff would delay recovery.
        if not unreachable:
            self._queue.concurrency.failover_throttled(now)

    async def _apply(self, change: SliceChange) -> None:
        try:
            async with Deadline(self._clock, self._clock.monotonic() + _WRITE_SECONDS):
                await self._send(change)
        except TimeoutError as error:
            message = f"no response within {_WRITE_SECONDS:.0f} s"
            raise ClusterUnavailableError(message, code="timeout") from error
        self._writes[change.op.value] = self._writes.get(change.op.value, 0) + 1

    async def _write_event(self, event: SliceChange) -> None:
        try:
            await self._apply(event)
        except ClusterError as error:
            self._event_failed(event, str(error))

    def _event_failed(self, event: SliceChange, why: str) -> None:
        self._count_error("event")
        _log.warning("event_not_written", namespace=event.namespace, object=event.name, why=why)

    def _count_error(self, reason: str) -> None:
        self._errors[reason] = self._errors.get(reason, 0) + 1

    def _was_reverted(self, key: ServiceKey, change: SliceChange, content: bytes) -> bool:
        """Return whether this write was recently reverted; true only once, so a retry proceeds."""
        object_id = _object_id(change)
        at, written = self._written.get(object_id, (0.0, None))
        if content != written or (now := self._clock.monotonic()) - at >= _REVERT_WINDOW_SECONDS:
            return False
        del self._written[object_id]
        if self._is_uncontested(key):
            self._queue.forget(key)
        self._reverts[key] = now, self._reverts.get(key, (now, 0))[1] + 1
        self._conflicts += 1
        if not change.subresource:  # No client depends on a status.
            self._count_error("reverted")
        _log.warning("write_undone", service=str(key), object=object_id[2], kind=object_id[0])
        return True

    def _is_uncontested(self, key: ServiceKey) -> bool:
        """Return whether ``key`` has had no recently reverted write."""
        at, _ = self._reverts.get(key, (-inf, 0))
        if self._clock.monotonic() - at < _REVERT_WINDOW_SECONDS:
            return False
        self._reverts.pop(key, None)
        return True

    def _remember(self, object_id: _ObjectId, content: bytes) -> None:
        now = self._clock.monotonic()
        self._written[object_id] = now, content
        _expire(self._written, now - _REVERT_WINDOW_SECONDS)

    def _cached_rejection(self, change: SliceChange) -> str | None:
        """Return the error if this exact object recently got a permanent rejection."""
        if not self._refused:
            return None
        _expire(self._refused, self._clock.monotonic() - _REFUSED_SECONDS)
        rejection = self._refused.get(_object_id(change))
        if rejection is None or rejection[1] != _request_of(change):
            return None
        return rejection[2]

    def _write_failed(
        self, key: ServiceKey, change: SliceChange, error: ClusterError, attempt: _Attempt
    ) -> None:
        """Count the failure, and log it unless the previous attempt failed the same way."""
        attempt.failed.append(change)
        attempt.errors.append(str(error))
        self._count_error(error.code)
        now = self._clock.monotonic()
        self._last_failed.pop(key, None)
        self._last_failed[key] = (now,)
        _expire(self._last_failed, now - _FAILED_SECONDS)
        previous = self._failed_attempts.get(key)
        if previous is not None and str(error) in previous.errors:
            return
        _log.warning(
            "write_refused",
            service=str(key),
            op=change.op.value,
            object=change.name,
            reason=error.code,
            why=str(error),
        )

    def blocked(self, key: ServiceKey) -> str | None:
        """Return why the writes of a service fail or do not last, or None if they work."""
        if not self._is_uncontested(key) and self._reverts[key][1] >= _REVERT_THRESHOLD:
            return "another controller reverts the writes"
        return self.failing.get(key)

    def all_blocked(self) -> set[ServiceKey]:
        """Return the services whose writes fail or do not last."""
        return set(filter(self.blocked, {*self.failing, *self._reverts}))

    def last_failed(self) -> set[ServiceKey]:
        """Return the services whose last write failed recently, even if it is no longer needed."""
        _expire(self._last_failed, self._clock.monotonic() - _FAILED_SECONDS)
        return set(self._last_failed)

    def problems(self) -> list[Problem]:
        problems = []
        for cluster, (length, seconds) in sorted(self._queue.waits().items()):
            if self._synced and seconds >= _LATE_SECONDS:
                message = f"{cluster} changes faster than this agent can write: "
                message += f"queue length {length}, longest wait {spoken(seconds)}"
                cure = "other clusters' changes are still written; to find the churn, run "
                cure += f"`replicator watch --cluster {cluster}`"
                problems.append(Problem("written_late", message, cure))
        for key, why in sorted(self.failing.items()):
            message = f"cannot write {key}: {why}"
            reason = "" if isinstance(queued(key), ServiceKey) else "companion"
            problems.append(Problem("write_refused", message, services=(str(key),), reason=reason))
        for key, (_, times) in sorted(self._reverts.items()):
            if times >= _REVERT_THRESHOLD and not self._is_uncontested(key):
                message = f"another controller recently reverted {times} writes for {key}"
                cure = f"stop the controller that edits Replicator's objects in {key.namespace};"
                cure += " their managedFields show the last writer"
                problems.append(Problem("write_undone", message, cure, services=(str(key),)))
        for key, why in sorted(self.waiting.items()):
            message = f"{key} is not written yet: {why}"
            cure = f"create the namespace {key.namespace} if you want this Service imported"
            problems.append(Problem("imports_waiting", message, cure, services=(str(key),)))
        return problems

    @property
    def tally(self) -> tuple[int, int]:
        """Counts since startup of successful writes, and of failed or reverted writes."""
        failed = sum(
            errors for why, errors in self._errors.items() if why not in {"event", "reverted"}
        )
        return sum(self._writes.values()), failed + self._conflicts

    def counters(self) -> WriteTotals:
        """Return the running totals since startup."""
        return WriteTotals(dict(self._writes), dict(self._errors), self._conflicts)
