"""A bounded event buffer; each reader resumes from its last event ID.

The buffer keeps no per-reader state. A reader whose next event has been evicted gets a
``LaggedError``. All calls must come from one event loop.
"""

import asyncio
import re
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from replicator.errors import LaggedError

DEFAULT_LIMIT = 8192
_MAX_BYTES = 32 << 20
_BATCH_SIZE = 256
_NUMBER = re.compile("0|[1-9][0-9]{0,18}")
_CURE = "list the endpoints again, then restart the watch"


class EventBuffer[T]:
    """The most recent events, numbered from 1 since agent startup.

    An event ID (``place``) has the form ``RUN-NUMBER``.
    """

    def __init__(
        self,
        run: str,
        show: Callable[[T], dict[str, Any] | None],
        *,
        limit: int = DEFAULT_LIMIT,
        size: Callable[[T], int] = lambda _: 0,
    ) -> None:
        """Keep up to ``limit`` items, or fewer if their total ``size`` in bytes is too large.

        ``show`` renders an item for readers, or returns None to hide it.
        """
        self._run = run
        self._show = show
        self._limit = limit
        self._size = size
        self._kept: deque[T] = deque()
        self._sizes: deque[int] = deque()
        self._bytes = 0
        self._last = 0
        self._published = asyncio.Event()

    @property
    def place(self) -> str:
        """The ID of the latest event."""
        return f"{self._run}-{self._last}"

    def publish(self, items: Iterable[T], count: int) -> None:
        """Record ``count`` new events without blocking.

        ``items`` may omit the oldest of them, provided that the rest fill the buffer.
        """
        added = list(items)
        sizes = list(map(self._size, added))
        self._kept += added
        self._sizes += sizes
        self._bytes += sum(sizes)
        while len(self._kept) > self._limit or self._bytes > _MAX_BYTES:
            self._kept.popleft()
            self._bytes -= self._sizes.popleft()
        self._last += count
        self._published.set()
        self._published.clear()

    def after(self, place: str) -> list[tuple[str, dict[str, Any] | None]]:
        """Return the next batch of (ID, event) pairs after ``place``, which may be empty.

        Raises :class:`~replicator.errors.LaggedError` if the ID is unknown or events after it were
        evicted.
        """
        seen = self._number(place)
        first = len(self._kept) - (self._last - seen)
        if first < 0:
            raise LaggedError(
                f"this reader is more than {len(self._kept)} changes behind", cure=_CURE
            )
        events = (self._kept[at] for at in range(first, min(first + _BATCH_SIZE, len(self._kept))))
        return [
            (f"{self._run}-{at}", self._show(event)) for at, event in enumerate(events, seen + 1)
        ]

    def _number(self, place: str) -> int:
        run, _, digits = place.rpartition("-")
        if run == self._run and _NUMBER.fullmatch(digits) and int(digits) <= self._last:
            return int(digits)
        raise LaggedError(
            f"unknown event ID {place[:80]!r}; the agent may have restarted", cure=_CURE
        )

    async def beyond(self, place: str) -> None:
        """Wait for an event after ``place``, yielding to the event loop at least once."""
        if place != self.place:
            await asyncio.sleep(0)
        while place == self.place:
            await self._published.wait()
