"""Assembles and runs a node agent."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import AsyncExitStack, suppress
from functools import partial
from random import Random

import aiohttp
import structlog
from aiohttp import web

from clusters.clock import Clock, SystemClock
from clusters.kubernetes.client import ApiSession, WarningLog
from clusters.kubernetes.connection import ApiConnection
from replicator.errors import ConfigError
from replicator.metrics import CONTENT_TYPE
from replicator.node_agent.api import OrderWatch, ready_endpoints
from replicator.node_agent.closer import Closer
from replicator.node_agent.host import Host, HostError
from replicator.node_agent.metrics import NodeMetrics
from replicator.probing.dialer import dial_tcp

_RECHECK_SECONDS = 15.0
_KUBE_PROXY = "http://127.0.0.1:10256/livez"
_log = structlog.get_logger()


async def run(namespace: str, config_map: str, address: str, port: int) -> None:
    """Run until SIGTERM or SIGINT, and remove the node's rules."""
    clock, metrics, stop = SystemClock(), NodeMetrics(), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    connection = ApiConnection.from_kubeconfig(None, None, clock=clock, environ=os.environ)
    await connection.check()
    async with AsyncExitStack() as stack:
        session = ApiSession(connection, clock, response_timeout=10, warnings=WarningLog())
        await stack.enter_async_context(session)
        host = Host(await stack.enter_async_context(aiohttp.ClientSession()), _KUBE_PROXY)
        await _serve(stack, metrics, address, port)
        ready = partial(ready_endpoints, session)
        closer = Closer(host, ready, dial_tcp, clock, Random(), metrics)  # noqa: S311 - spreading
        async with asyncio.TaskGroup() as group:
            watch = OrderWatch(namespace, config_map, closer.update, clock)
            tasks = [
                group.create_task(watch.run(session)),
                group.create_task(_close_when_covered(host, closer, clock, metrics)),
            ]
            await stop.wait()
            for task in tasks:
                task.cancel()
        with suppress(HostError):
            await host.tidy(now=True)


async def _close_when_covered(
    host: Host, closer: Closer, clock: Clock, metrics: NodeMetrics
) -> None:
    """Wait for the prerequisites. A later failure of the node's programs restarts the pod."""
    logged = ""
    while True:
        try:
            await host.check()
            break
        except HostError as error:
            if str(error) != logged:
                _log.warning(error.code, why=error.message, cure=error.cure)
            logged = str(error)
        await clock.sleep(_RECHECK_SECONDS)
    metrics.covered.set(1)
    _log.info("node_agent_started")
    await closer.run()


async def _serve(stack: AsyncExitStack, metrics: NodeMetrics, address: str, port: int) -> None:
    async def healthz(_: web.Request) -> web.Response:
        return web.Response(text="ok\n")

    async def exposition(_: web.Request) -> web.Response:
        return web.Response(body=metrics.exposition(), headers={"Content-Type": CONTENT_TYPE})

    app = web.Application()
    app.add_routes([web.get("/healthz", healthz), web.get("/metrics", exposition)])
    runner = web.AppRunner(app, access_log=None, keepalive_timeout=10, shutdown_timeout=1)
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    try:
        await web.TCPSite(runner, address, port).start()
    except OSError as error:
        message = f"cannot listen on port {port} of {address}: {error.strerror}"
        raise ConfigError(message, cure="change nodeAgent.port", code="cannot_listen") from error
