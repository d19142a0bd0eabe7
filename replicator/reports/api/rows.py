"""Streams lists of any length as ``{"items": [...]}``, with one item per line.

Neither side buffers a long list. The server yields to the event loop between batches, regardless of
the number of clients.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager
from itertools import islice

import orjson
from aiohttp import web

_BATCH_SIZE = 500
"""Items encoded per event loop iteration."""
_LONG_SECONDS = 0.005
"""Only slower batches are followed by a timed pause, because timers slow down short lists."""
ITEMS = (b'{"items":[', b"\n]}\n")
BARE = (b"[", b"\n]\n")
"""The opening and closing bytes of a list."""


class Rows:
    """Streams the list responses of one server."""

    def __init__(
        self,
        seconds: float,
        ends: tuple[bytes, bytes] = ITEMS,
        progressed: Callable[[web.Request], None] = lambda _: None,
    ) -> None:
        """A client that reads nothing for ``seconds`` is disconnected.

        ``progressed`` is called whenever a client has taken a batch.
        """
        self._progressed = progressed
        self._seconds = seconds
        self._begin, self._end = ends
        self._lock = asyncio.Lock()

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Hold the lock while one batch is built, then yield to other tasks.

        A slow batch is followed by an equally long pause, so all clients together use at most half
        of the agent's time.
        """
        clock = asyncio.get_running_loop().time
        async with self._lock:
            began = clock()
            yield
            spent = clock() - began
            await asyncio.sleep(spent if spent > _LONG_SECONDS else 0)

    async def _lines(self, items: Iterator[object]) -> bytes:
        """Encode the next batch with a comma before each item; empty when none remain."""
        option = orjson.OPT_SORT_KEYS
        async with self.turn():
            part = islice(items, _BATCH_SIZE)
            return b"".join(b",\n" + orjson.dumps(row, option=option) for row in part)

    async def send(
        self,
        request: web.Request,
        items: Iterator[object],
        headers: Mapping[str, str] | None = None,
    ) -> web.StreamResponse:
        """Stream ``items`` as the response to ``request``.

        On failure the connection is aborted, so a truncated list never looks complete.
        """
        part = await self._lines(items)
        if part.count(b"\n") < _BATCH_SIZE or request.method == "HEAD":
            body = self._begin + part[1:] + self._end
            return web.Response(body=body, content_type="application/json", headers=headers)
        return await self._stream(request, self._list(part, items, self._begin, self._end), headers)

    async def send_object(
        self, request: web.Request, document: Mapping[str, object], headers: Mapping[str, str]
    ) -> web.StreamResponse:
        """Stream an object with sorted keys. Values that are iterators become lists."""

        async def parts() -> AsyncIterator[bytes]:
            for number, (key, value) in enumerate(sorted(document.items())):
                yield (b"," if number else b"{") + orjson.dumps(key) + b":"
                if isinstance(value, Iterator):
                    async for part in self._list(await self._lines(value), value, b"[", b"]"):
                        yield part
                else:
                    yield orjson.dumps(value, option=orjson.OPT_SORT_KEYS)
            yield b"}\n"

        if request.method == "HEAD":
            return web.Response(content_type="application/json", headers=headers)
        return await self._stream(request, parts(), headers)

    async def _list(
        self, first: bytes, items: Iterator[object], begin: bytes, end: bytes
    ) -> AsyncIterator[bytes]:
        yield begin + first[1:]
        while part := await self._lines(items):
            yield part
        yield end

    async def _stream(
        self, request: web.Request, parts: AsyncIterator[bytes], headers: Mapping[str, str] | None
    ) -> web.StreamResponse:
        response = web.StreamResponse(headers=headers)
        response.content_type = "application/json"
        try:
            await response.prepare(request)
            async for part in parts:
                async with asyncio.timeout(self._seconds):
                    await response.write(part)
                self._progressed(request)
        except BaseException as error:
            if request.transport is not None:
                request.transport.abort()
            if not isinstance(error, TimeoutError | ConnectionError):
                raise
        return response
