"""The node agent's HTTP server: health, metrics and the requests of the agent."""

import asyncio
import hmac
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager

import orjson
from aiohttp import web
from aiohttp.typedefs import Handler

from replicator.dataplane.node_agent import connects, report
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.errors import ConfigError
from replicator.failover.probing.result import Result
from replicator.gossip.transport.overload.connection_limiter import (
    UNHEARD,
    Caller,
    ConnectionLimiter,
    affordable,
    listen,
)
from replicator.metrics import CONTENT_TYPE

_MAX_CONNECTIONS = 64
_REQUEST_SECONDS = 10.0


def application(
    metrics: NodeMetrics,
    token: Callable[[], bytes],
    reporting: Callable[[bool, list[str] | None], Awaitable[report.Report]],
    connecting: Callable[[str, bool], Awaitable[Result]],
) -> web.Application:
    """Create the routes.

    ``reporting`` takes whether to count connections, and the addresses in :data:`report.DIRECT`.
    ``connecting`` takes an endpoint's name, and whether to complete the handshake.
    """
    one_scan = asyncio.Lock()

    async def healthz(_: web.Request) -> web.Response:
        return web.Response(text="ok\n")

    async def exposition(_: web.Request) -> web.Response:
        return web.Response(body=metrics.exposition(), headers={"Content-Type": CONTENT_TYPE})

    def authenticate(request: web.Request) -> None:
        given = request.headers.get("Authorization", "").encode(errors="replace")
        if not token() or not hmac.compare_digest(given, b"Bearer " + token()):
            raise web.HTTPUnauthorized

    async def answer(request: web.Request) -> web.Response:
        authenticate(request)
        query = request.query
        agents = query[report.DIRECT].split(",") if report.DIRECT in query else None
        async with one_scan:
            fields = (await reporting("count" in query, agents))._asdict()
        body = orjson.dumps(fields, default=list)
        return web.Response(body=body, content_type="application/json")

    async def connect(request: web.Request) -> web.Response:
        authenticate(request)
        full_handshake = connects.FULL_HANDSHAKE in request.query
        try:
            return web.Response(text=await connecting(request.query.get("to", ""), full_handshake))
        except connects.RefusedError as error:
            raise web.HTTPForbidden(text=f"{error}\n") from error

    app = web.Application(middlewares=[_one_request])
    app.router.add_get("/healthz", healthz)
    app.router.add_get("/metrics", exposition)
    app.router.add_get(report.PATH, answer)
    app.router.add_post(connects.PATH, connect)
    return app


@web.middleware
async def _one_request(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Keep clients from reusing a connection that the limiter is about to close."""
    response = await handler(request)
    response.force_close()
    return response


@asynccontextmanager
async def serving(app: web.Application, address: str, port: int) -> AsyncIterator[int]:
    """Serve during the block and yield the port, or raise :class:`ConfigError` if it is taken.

    Any pod can connect, so every connection stays subject to the limiter's deadline and eviction.
    """
    try:
        listening = await listen(address, port)
    except OSError as error:
        message = f"cannot listen on port {port} of {address}: {error.strerror}"
        raise ConfigError(message, cure="change nodeAgent.port", code="cannot_listen") from error
    runner = web.AppRunner(app, access_log=None, logger=UNHEARD, shutdown_timeout=1)
    limit = affordable(_MAX_CONNECTIONS, 16)
    limiter = ConnectionLimiter(limit, limit // 2 + 1, _REQUEST_SECONDS, limit)

    async def serve(caller: Caller) -> None:
        assert runner.server is not None  # noqa: S101 - the runner is set up first
        loop = asyncio.get_running_loop()
        caller.transport, _ = await loop.connect_accepted_socket(runner.server, caller.connection)

    async with AsyncExitStack() as stack:
        stack.enter_context(listening)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        stack.callback(limiter.close)
        accepting = asyncio.create_task(limiter.accept(listening, serve))
        stack.push_async_callback(asyncio.wait, [accepting])
        stack.callback(accepting.cancel)
        yield listening.getsockname()[1]
