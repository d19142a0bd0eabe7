"""``python3 stream_server.py CLUSTER`` streams that name and the client's port without an end."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress

from aiohttp import web

INTERVAL = 0.2


async def repeat(request: web.Request, send: Callable[[bytes], Awaitable[None]]) -> None:
    line = f"{sys.argv[1]} {request.get_extra_info('peername')[1]}\n".encode()
    with suppress(ConnectionError):
        while True:
            await send(line)
            await asyncio.sleep(INTERVAL)


async def stream(request: web.Request) -> web.StreamResponse:
    response = web.StreamResponse()
    await response.prepare(request)
    await repeat(request, response.write)
    return response


async def websocket(request: web.Request) -> web.StreamResponse:
    response = web.WebSocketResponse()
    await response.prepare(request)
    await repeat(request, response.send_bytes)
    return response


if __name__ == "__main__":
    app = web.Application()
    app.add_routes([web.get("/stream", stream), web.get("/websocket", websocket)])
    web.run_app(app, port=8083, access_log=None)
