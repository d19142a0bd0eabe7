"""Streams endpoint changes as server-sent events.

A reconnecting client resumes from its last event ID. If that ID has expired, the client gets a
``dropped`` event with the ID to resume from after it lists the endpoints again.

Source: WHATWG HTML, section "Server-sent events".
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any

import orjson
from aiohttp import web

from clusters.runtime.clock import race
from replicator.agent.event_buffer import EventBuffer
from replicator.errors import LaggedError
from replicator.formats import Json
from replicator.reports.api.views import Selection

PLACE = "Last-Event-ID"
"""The header that carries an event ID in requests and responses."""

_RETRY_MILLISECONDS = 1000
_HEADERS = {
    "Content-Type": "text/event-stream",
    "Cache-Control": "no-store",
    "X-Accel-Buffering": "no",
}


class EventStream:
    """One ``/v1/watch`` response, streamed until either side closes it."""

    def __init__(
        self,
        news: EventBuffer[Any],
        place: str,
        chosen: Selection,
        *,
        heartbeat: float,
        write: float,
        closing: asyncio.Event,
    ) -> None:
        """Send the ``chosen`` events after ID ``place`` until ``closing`` is set.

        ``heartbeat`` is the maximum idle time and ``write`` the write timeout, both in seconds.
        """
        self._events = news
        self._last_id = place
        self._chosen = chosen
        self._heartbeat = heartbeat
        self._write_seconds = write
        self._closing = closing
        self._now = asyncio.get_running_loop().time
        self._next_heartbeat = 0.0

    async def serve(self, request: web.Request) -> web.StreamResponse:
        """Serve ``request`` until the stream ends."""
        response = web.StreamResponse(headers=_HEADERS)
        streaming = asyncio.ensure_future(self._respond(request, response))
        await race(streaming, self._closing.wait())
        if not streaming.cancelled():
            streaming.result()
        return response

    async def _respond(self, request: web.Request, response: web.StreamResponse) -> None:
        try:
            await response.prepare(request)
            await self._write(response, f"retry: {_RETRY_MILLISECONDS}\n")
            try:
                await self._stream(response)
            except LaggedError as error:
                event = error.as_problem().to_json()
                self._last_id = self._events.place  # taken before the client lists again
                await self._write(response, f"event: dropped\n{_data(event)}{self._end()}")
        except TimeoutError, ConnectionError:
            if request.transport is not None:
                request.transport.abort()

    async def _stream(self, response: web.StreamResponse) -> None:
        """Send events, with heartbeats that advance the ID even if the filter matches nothing."""
        changes = self._events.after(self._last_id)
        await self._write(response, self._end())
        while True:
            if event := "".join(self._format_events(changes)):
                await self._write(response, event)
            try:
                async with asyncio.timeout_at(self._next_heartbeat):
                    await self._events.beyond(self._last_id)
            except TimeoutError:
                await self._write(response, f": beat\n{self._end()}")
            changes = self._events.after(self._last_id)

    def _format_events(self, changes: Iterable[tuple[str, Json | None]]) -> Iterator[str]:
        """Format the matching events, advancing the last ID past every event."""
        for place, change in changes:
            self._last_id = place
            if change is not None and self._chosen.admits(change["item"], change["origin"]):
                yield _data(change) + self._end()

    def _end(self) -> str:
        return f"id: {self._last_id}\n\n"

    async def _write(self, response: web.StreamResponse, text: str) -> None:
        """Send ``text``, raising TimeoutError if the client has stopped reading."""
        async with asyncio.timeout(self._write_seconds):
            await response.write(text.encode())
        self._next_heartbeat = self._now() + self._heartbeat


def _data(document: Json) -> str:
    return f"data: {orjson.dumps(document, option=orjson.OPT_SORT_KEYS).decode()}\n"
