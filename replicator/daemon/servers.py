"""Runs the listeners for operators, kubelets and discovery clients."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import TYPE_CHECKING

import structlog

from clusters.runtime.lookups import listening_addresses
from replicator.address import TcpAddress
from replicator.agent.leader.election import Leadership
from replicator.config import Config
from replicator.errors import ConfigError
from replicator.reports.api.discovery import DiscoveryServer
from replicator.reports.api.listeners import HealthServer, Site
from replicator.reports.api.server import OperatorServer
from replicator.reports.api.views import AgentViews
from replicator.reports.views.status import Views

if TYPE_CHECKING:
    from replicator.dataplane.xds.server import XdsServer

_DISCONNECT_SECONDS = 20.0
"""How often a leader that is cut off from its API server disconnects its xDS clients."""
_RETRY_SECONDS = 1.0
_log = structlog.get_logger()


async def look_up_listeners(config: Config) -> None:
    """Resolve the names in listening addresses, so that no listener waits for DNS later.

    The listener reports a failure.
    """
    addresses = config.listen, config.operator, config.health, config.discovery
    tcp = [address for address in addresses if isinstance(address, TcpAddress)]
    lookups = (listening_addresses(address.host, address.port) for address in tcp)
    await asyncio.gather(*lookups, return_exceptions=True)


@contextlib.asynccontextmanager
async def serving(
    views: AgentViews, config: Config, health: HealthServer | None = None
) -> AsyncIterator[None]:
    """Serve ``views`` on the configured addresses. Listener errors propagate.

    ``health`` is a running health server, which outlasts the block.
    """
    servers: list[Site] = [OperatorServer(views, config.operator)]
    if health is not None:
        health.views = views
    elif config.health is not None:
        servers.append(HealthServer(views, config.health))
    if config.discovery is not None:
        servers.append(DiscoveryServer(views, config.discovery, config.cluster))
    async with contextlib.AsyncExitStack() as stack:
        for server in servers:
            await server.start()
            stack.push_async_callback(server.stop)
        if config.xds.listen is not None:
            if not isinstance(views, Views):
                # A standby only validates its setup. It has no routes, so it refuses connections.
                await xds_server(config)
            elif (xds := views.parts.xds) is not None:
                routes = views.router
                listening = await stack.enter_async_context(contextlib.AsyncExitStack())
                bound = await listening.enter_async_context(
                    xds.serving(config.xds.listen, routes, routes.defects)
                )
                if views.leadership is not None:
                    serve = partial(xds.serving, bound, routes)
                    task = asyncio.create_task(
                        _disconnect_while_cut_off(views.leadership, listening, serve)
                    )
                    stack.push_async_callback(asyncio.wait, [task])
                    stack.callback(task.cancel)
        yield


async def _disconnect_while_cut_off(
    leadership: Leadership,
    listening: contextlib.AsyncExitStack,
    serve: Callable[[], contextlib.AbstractAsyncContextManager[object]],
) -> None:
    """Restart the xDS listener now and then, so that its clients can find a successor.

    Closing only the streams would not do: a client opens the next one on the same connection.
    """
    while True:
        await leadership.until(lambda: leadership.cut_off)
        if await leadership.until(lambda: not leadership.cut_off, _DISCONNECT_SECONDS):
            continue
        await listening.aclose()
        while True:
            try:
                await listening.enter_async_context(serve())
                break
            except ConfigError as error:
                _log.error("xds_not_listening", why=str(error))
                await leadership.until(lambda: False, _RETRY_SECONDS)


async def xds_server(config: Config) -> XdsServer:
    """Create the xDS server without starting it. Raises :class:`ConfigError`."""
    try:
        from replicator.dataplane.xds.server import XdsServer  # noqa: PLC0415 - an optional dependency
    except ImportError as error:
        raise ConfigError(
            f"xds.listen is set, but the xDS libraries cannot be imported: {error}",
            cure="install crdt-replicator with its extra `xds`, or use the container image",
        ) from error
    return await asyncio.to_thread(XdsServer, config.xds)
