"""Reflectors, each of which keeps one resource in sync with the API server.

A reflector runs the steps chosen by :mod:`clusters.kubernetes.list_watch`. It passes each watched
object to a :class:`Sink` before recording its resourceVersion, so the resume point is never ahead
of the cache. A :class:`Supervisor` restarts reflectors that crash.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from typing import Protocol, assert_never

import structlog

from clusters.errors import ClusterError
from clusters.kubernetes.api_errors import Trouble
from clusters.kubernetes.client import (
    ApiRefusedError,
    ApiSession,
    ApiTimeoutError,
    InvalidResponseError,
    ResponseTooLargeError,
    StreamBrokenError,
)
from clusters.kubernetes.freshness import CHECK_SECONDS
from clusters.kubernetes.list_steps import Listing, ListPage, OpenWatch, Relist, Wait
from clusters.kubernetes.list_watch import ListWatch
from clusters.kubernetes.objects import Resource, WatchSettings
from clusters.kubernetes.watch_decoder import ObjectEvent, WatchDecoder, WatchEvent
from clusters.runtime.clock import Clock, Deadline, wait_at_most
from clusters.runtime.counters import Count, Series

_CUSTOM_TURN_SECONDS = 1.0
_log = structlog.get_logger()


class Sink(Protocol):
    """Receives objects from a reflector. Methods run in its task and must not block."""

    async def listed(self, resource: Resource, listing: Listing) -> bool:
        """Apply a full list in short steps and return whether it changed the cache."""
        ...

    def on_event(self, resource: Resource, event: ObjectEvent) -> None:
        """Apply one watch event."""
        ...

    def progressed(self) -> None:
        """Re-evaluate the sync state after a list, watch or wait."""
        ...


class Reflector:
    """Lists and watches one collection until cancelled."""

    def __init__(
        self,
        machine: ListWatch,
        *,
        clock: Clock,
        settings: WatchSettings,
        lists: asyncio.Lock,
        sink: Sink,
        confirm: Callable[[], Awaitable[None]],
    ) -> None:
        """``lists`` is a shared lock that allows one list at a time per API server.

        ``confirm`` raises ClusterError if the server now belongs to a different cluster.
        """
        self.machine = machine
        self._clock = clock
        self._settings = settings
        self._lists = lists
        self._sink = sink
        self._confirm = confirm
        self._logged_reason: str | None = None
        self._woken = asyncio.Event()

    def retry_now(self) -> None:
        """Reset the backoff and end the current wait, if there is one."""
        self.machine.reset_back_off()
        self._woken.set()

    async def run(self, session: ApiSession) -> None:
        """Run until cancelled. Only unexpected exceptions propagate."""
        while True:
            step = self.machine.step(self._now)
            match step:
                case Wait():
                    await self._wait(step.until)
                case ListPage() | OpenWatch() if self.machine.needs_check(self._now):
                    await self._check(session, step.path)
                case ListPage():
                    await self._list_in_turn(session)
                case OpenWatch():
                    await self._watch(session, step)
                case _:  # pragma: no cover
                    assert_never(step)
            self._log_state_change()
            self._sink.progressed()

    @property
    def _now(self) -> float:
        return self._clock.monotonic()

    async def _wait(self, until: float) -> None:
        self._woken.clear()
        await wait_at_most(self._clock, self._woken, until - self._now)

    async def _list_in_turn(self, session: ApiSession) -> None:
        """List while no other resource does. A custom one, which may hang, gives up its turn."""
        await self._lists.acquire()
        with ExitStack() as turn:
            turn.callback(self._lists.release)
            if self.machine.resource.is_custom:
                turn.callback(self._clock.call_later(_CUSTOM_TURN_SECONDS, turn.close).cancel)
            await self._list(session)

    async def _list(self, session: ApiSession) -> None:
        """Fetch pages until the list completes or the state machine backs off."""
        if self.machine.version is not None:
            try:
                await self._confirm()
            except ClusterError as error:
                self.machine.unreachable(error, self._now)
                return
        while isinstance(step := self.machine.step(self._now), ListPage):
            limit = self._settings.page_bytes
            try:
                document = await session.call("GET", step.path, query=step.query, limit=limit)
            except ApiRefusedError as error:
                session.reconnect()
                self.machine.refused(error.status, self._now)
            except ResponseTooLargeError:
                self.machine.page_too_large(self._now)
            except InvalidResponseError:
                self.machine.unreadable(self._now)
            except ClusterError as error:
                self._unanswered(error)
            else:
                listing = self.machine.page(document, self._now)
                if listing is not None:
                    await self._listed(listing)

    def _unanswered(self, error: ClusterError) -> None:
        self.machine.unreachable(error, self._now, timed_out=isinstance(error, ApiTimeoutError))

    async def _listed(self, listing: Listing) -> None:
        changed = await self._sink.listed(self.machine.resource, listing)
        self.machine.applied(self._now)
        name = self.machine.resource.name
        reason = listing.reason
        missed = reason is Relist.AUDIT and listing.silent and changed
        if missed or reason is Relist.TOO_LARGE_VERSION:
            self.machine.counters[Series(Count.HISTORY_REWOUND)] += 1
            _log.warning("watch_history_rewound", resource=name, reason=reason.value)
        _log.debug("listed", resource=name, reason=reason.value, items=len(listing.items))

    async def _check(self, session: ApiSession, path: str) -> None:
        """Make a consistent read, and keep its connection for the next request if it succeeds."""
        query = self.machine.check_query
        limit = self._settings.page_bytes
        try:
            async with Deadline(self._clock, self._now + CHECK_SECONDS):
                document = await session.call("GET", path, query=query, limit=limit)
        except TimeoutError:
            self.machine.check_failed(f"no response within {CHECK_SECONDS} s", self._now)
        except ApiRefusedError as error:
            self.machine.check_refused(error.status, self._now)
        except (InvalidResponseError, ResponseTooLargeError) as error:
            self.machine.check_failed(error.message, self._now)
        except ClusterError as error:
            self.machine.unreachable(error, self._now)
        else:
            self.machine.checked(document, self._now)
            return
        session.reconnect()

    async def _watch(self, session: ApiSession, step: OpenWatch) -> None:
        decoder = WatchDecoder(self._settings.line_bytes)
        try:
            async with session.watch(step.path, step.query) as chunks:
                self.machine.opened(self._now)
                async with Deadline(self._clock, self.machine.deadline) as deadline:
                    reached_end = await self._read(chunks, decoder, deadline)
        except TimeoutError:
            self.machine.timed_out(self._now)
        except ApiRefusedError as error:
            session.reconnect()
            self.machine.refused(error.status, self._now)
        except StreamBrokenError as error:
            _log.debug("watch_broken", resource=self.machine.resource.name, detail=str(error))
            if self._apply_events(decoder.finish()):
                self.machine.ended(self._now, clean=False)
        except ClusterError as error:
            self._unanswered(error)
        else:
            if reached_end and self._apply_events(decoder.finish()):
                self.machine.ended(self._now, clean=True)

    async def _read(
        self, chunks: AsyncIterator[bytes], decoder: WatchDecoder, deadline: Deadline
    ) -> bool:
        """Read the stream to its end. Return False if the state machine stopped early."""
        async for chunk in chunks:
            if not self._apply_events(decoder.feed(chunk)):
                return False
            deadline.move(self.machine.deadline)
        return True

    def _apply_events(self, events: list[WatchEvent]) -> bool:
        for event in events:
            if isinstance(event, ObjectEvent):
                self._sink.on_event(self.machine.resource, event)
            if not self.machine.event(event, self._now):
                return False
        return True

    def _log_state_change(self) -> None:
        """Log once each time the error state changes."""
        trouble: Trouble | None = self.machine.trouble(self._now)
        reason = None if trouble is None else trouble.code
        if reason == self._logged_reason:
            return
        self._logged_reason = reason
        name = self.machine.resource.name
        if trouble is None:
            _log.info("watch_recovered", resource=name)
        else:
            _log.warning(
                "watch_troubled",
                resource=name,
                code=reason,
                detail=trouble.message,
                cure=trouble.cure,
            )


class Supervisor:
    """Restarts named tasks and reports those that keep crashing (rule W16).

    This is the only catch-all handler for watches. Each crash is counted and logged with its
    traceback. Repeated crashes fail the liveness probe, so the kubelet restarts the agent.
    """

    def __init__(self, clock: Clock, *, deaths: int, within: float) -> None:
        """A task counts as failed after ``deaths`` crashes in ``within`` seconds."""
        self._clock = clock
        self._max_crashes = deaths
        self._within = within
        self._crash_times: dict[str, deque[float]] = {}
        self.restarts = 0
        """The total number of task restarts."""

    async def keep(
        self, name: str, job: Callable[[], Awaitable[None]], died: Callable[[], None]
    ) -> None:
        """Run ``job`` until cancelled. Whenever it exits, call ``died`` and restart it."""
        while True:
            try:
                await job()
            except asyncio.CancelledError:
                raise
            except Exception:  # noqa: BLE001  # restart the watch after any error
                _log.exception("watch_task_died", task=name)
            else:
                _log.error("watch_task_ended", task=name)
            times = self._crash_times.setdefault(name, deque(maxlen=self._max_crashes))
            times.append(self._clock.monotonic())
            self.restarts += 1
            died()

    def failed(self) -> tuple[str, ...]:
        """Return the sorted names of the tasks that keep crashing."""
        now = self._clock.monotonic()
        return tuple(
            sorted(
                name
                for name, times in self._crash_times.items()
                if len(times) == self._max_crashes and now - times[0] <= self._within
            )
        )
