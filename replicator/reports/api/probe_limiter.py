"""Limits how often ``POST /v1/probe`` runs."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from math import inf

from replicator.errors import CheckFailedError

MOST_PENDING = 4
PAUSE_SECONDS = 0.5


class ProbeLimiter:
    """Admits one probe request at a time, with a pause between requests and a short queue."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._pending = 0
        self._next_at = -inf

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait for the caller's turn, or raise ``probe_busy`` if the queue is full."""
        if self._pending >= MOST_PENDING:
            message = f"the agent already has {MOST_PENDING} probe requests to serve"
            raise CheckFailedError(message, cure="probe one service at a time", code="probe_busy")
        loop = asyncio.get_running_loop()
        self._pending += 1
        try:
            async with self._lock:
                await asyncio.sleep(max(0.0, self._next_at - loop.time()))
                try:
                    yield
                finally:
                    self._next_at = loop.time() + PAUSE_SECONDS
        finally:
            self._pending -= 1
