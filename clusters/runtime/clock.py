"""Injectable clocks, so that waits and deadlines can be tested in virtual time."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from types import TracebackType
from typing import Any, Protocol, Self

_TICK = 1e-6
_ITERATIONS = 8
_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""Keeps counting during system suspend, so a resumed leader sees that its lease has expired."""


def pop_due[K](deadlines: dict[K, float], now: float) -> list[K]:
    """Remove and return the keys whose deadlines have come."""
    due = [key for key, at in deadlines.items() if at <= now]
    for key in due:
        del deadlines[key]
    return due


class Timer(Protocol):
    """A pending :meth:`Clock.call_later`."""

    def cancel(self) -> object: ...


class Clock(Protocol):
    """A time source. Use ``monotonic`` for waits and ages, and ``wall_ns`` only for timestamps."""

    def monotonic(self) -> float:
        """Return seconds on a clock that never jumps."""
        ...

    def wall_ns(self) -> int:
        """Unix time in nanoseconds."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Wait ``seconds`` on the monotonic clock."""
        ...

    def call_later(self, seconds: float, callback: Callable[[], None]) -> Timer:
        """Call ``callback`` after ``seconds``. This is much cheaper than a task that sleeps."""
        ...


class SystemClock:
    """The real clock. Only this class and the CLI read the system time."""

    def monotonic(self) -> float:
        """Return monotonic seconds, including time spent suspended."""
        return time.clock_gettime(_CLOCK)

    def wall_ns(self) -> int:
        return time.time_ns()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def call_later(self, seconds: float, callback: Callable[[], None]) -> Timer:
        return asyncio.get_running_loop().call_later(seconds, callback)


def process_seconds() -> float:
    """CPU seconds that this process has used."""
    return time.process_time()


async def give_way() -> None:
    """Let other work finish before the caller's next long step.

    A live change needs several event loop iterations to get from a peer to the API server. After a
    single yield, each of those iterations would include another long step.
    """
    for _ in range(_ITERATIONS):
        await asyncio.sleep(0)


async def wait_at_most(clock: Clock, event: asyncio.Event, seconds: float) -> None:
    """Wait for ``event``, and set it once ``seconds`` have passed."""
    timer = clock.call_later(seconds, event.set)
    try:
        await event.wait()
    finally:
        timer.cancel()


async def cancel_all(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancel tasks, wait until they have ended, and ignore their errors."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def race(*waits: Awaitable[object]) -> None:
    """Wait for the first awaitable to finish, then cancel and await the rest.

    Their exceptions are not propagated. To get a result, pass a future and inspect it afterwards.
    """
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_all(tasks)


class Deadline:
    """An async context manager that raises TimeoutError at the monotonic time ``at``.

    It works like ``asyncio.timeout_at``, but uses a :class:`Clock`.
    """

    def __init__(self, clock: Clock, at: float) -> None:
        self._clock = clock
        self._at = at
        self._passed = False
        self._cancelling = 0
        self._owner: asyncio.Task[object] | None = None
        self._timer: Timer | None = None

    async def __aenter__(self) -> Self:
        self._owner = asyncio.current_task()
        if self._owner is None:
            raise RuntimeError("Deadline must be used inside an asyncio task")
        self._cancelling = self._owner.cancelling()
        self._start_timer()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._passed and self._owner is not None:
            timed_out = self._owner.uncancel() <= self._cancelling
            if timed_out and kind is not None and issubclass(kind, asyncio.CancelledError):
                raise TimeoutError from error

    def move(self, at: float) -> None:
        """Reschedule the deadline. An earlier time takes effect immediately."""
        earlier = at < self._at
        self._at = at
        if earlier and self._timer is not None and not self._passed:
            self._timer.cancel()
            self._start_timer()

    def _start_timer(self) -> None:
        self._timer = self._clock.call_later(self._at - self._clock.monotonic(), self._check)

    def _check(self) -> None:
        if self._timer is None or self._owner is None:
            return
        if self._at - self._clock.monotonic() > _TICK:
            self._start_timer()
        else:
            self._passed = True
            self._owner.cancel()
