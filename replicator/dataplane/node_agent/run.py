"""Assembles and runs a node agent."""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Container
from contextlib import AsyncExitStack, suppress
from functools import partial
from random import Random

import aiohttp
import structlog

from clusters.kubernetes.client import ApiSession, WarningLog
from clusters.kubernetes.connection import ApiConnection
from clusters.runtime.clock import Clock, SystemClock, race
from clusters.runtime.threads import use_daemon_threads
from replicator.dataplane.node_agent.api import OrderWatch, ready_endpoints
from replicator.dataplane.node_agent.closer import Closer
from replicator.dataplane.node_agent.connects import Connects
from replicator.dataplane.node_agent.data_plane import api_service
from replicator.dataplane.node_agent.firewall import FirewallError
from replicator.dataplane.node_agent.host import Host, HostError
from replicator.dataplane.node_agent.kube_proxy import KubeProxy
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.dataplane.node_agent.report import Report, count_open
from replicator.dataplane.node_agent.server import application, serving
from replicator.failover.probing.dialer import dial_tcp

_RECHECK_SECONDS = 15.0
_log = structlog.get_logger()


class NodeAgent:
    """Closes connections once the node meets the prerequisites, and reports on both."""

    def __init__(
        self, host: Host, closer: Closer, watch: OrderWatch, clock: Clock, metrics: NodeMetrics
    ) -> None:
        self._host = host
        self._closer = closer
        self._watch = watch
        self._clock = clock
        self._metrics = metrics
        self._obstacle = "its node agent is starting"
        self._proxy_obstacle = ""
        """The error of the last data plane check, after the node had met the prerequisites."""

    async def run(self) -> None:
        """Run until cancelled."""
        while not isinstance(await self._check(self._host.check), FirewallError | None):
            await self._clock.sleep(_RECHECK_SECONDS)
        _log.info("node_agent_started")
        # Behind a firewall that refuses some packets, the closer still does what it can.
        async with asyncio.TaskGroup() as group:
            group.create_task(self._closer.run())
            while self._obstacle:
                await self._clock.sleep(_RECHECK_SECONDS)
                await self._check(self._host.check_firewall)

    async def _check(self, check: Callable[[], Awaitable[None]]) -> HostError | None:
        """Record and return the obstacle that a check finds."""
        try:
            await check()
        except HostError as error:
            if error.message != self._obstacle:
                _log.warning(error.code, why=error.message, cure=error.cure)
            self._obstacle = error.message
            return error
        self._obstacle = ""
        self._metrics.covered.set(1)
        return None

    async def monitor(self) -> None:
        """Check the data plane until cancelled, because it can change on a running node."""
        while True:
            await self._clock.sleep(_RECHECK_SECONDS)
            await self._check_data_plane()

    async def _check_data_plane(self) -> None:
        if self._obstacle:
            return
        try:
            await self._host.check_data_plane()
        except HostError as error:
            if error.message != self._proxy_obstacle:
                _log.warning(error.code, why=error.message, cure=error.cure)
            self._proxy_obstacle = error.message
        else:
            self._proxy_obstacle = ""
        self._metrics.covered.set(int(not self._proxy_obstacle))

    async def report(self, count: bool, agents: Container[str] | None = None) -> Report:  # noqa: FBT001 - a callback
        """Describe the node agent, and scan the conntrack table only if ``count`` is set.

        :func:`count_open` describes ``agents``.
        """
        if count:
            await self._check_data_plane()
        obstacle = self._obstacle or self._proxy_obstacle or self._watch.obstacle
        if obstacle:
            return Report(self._clock.wall_ns(), obstacle)
        try:
            open_connections, direct = (
                await count_open(self._host, agents) if count else ((), False)
            )
        except HostError as error:
            return Report(self._clock.wall_ns(), error.message)
        return Report(self._clock.wall_ns(), "", self._closer.kept(), open_connections, direct)


async def run(namespace: str, config_map: str, address: str, port: int) -> None:
    """Run until SIGTERM or SIGINT, and remove the node's rules."""
    clock = SystemClock()
    metrics = NodeMetrics()
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    use_daemon_threads()
    connection = ApiConnection.from_kubeconfig(None, None, clock=clock, environ=os.environ)
    checking = asyncio.create_task(connection.check())
    await race(checking, stop.wait())
    if checking.cancelled():
        return
    checking.result()
    async with AsyncExitStack() as stack:
        session = ApiSession(connection, clock, response_timeout=10, warnings=WarningLog())
        await stack.enter_async_context(session)
        proxy = KubeProxy(await stack.enter_async_context(aiohttp.ClientSession()))
        host = Host(proxy, api_service(os.environ))
        ready = partial(ready_endpoints, session)
        closer = Closer(host, ready, clock, Random(), metrics)  # noqa: S311 - spreading
        watch = OrderWatch(namespace, config_map, closer.update, clock)
        agent = NodeAgent(host, closer, watch, clock, metrics)
        connects = Connects(lambda: watch.permitted, dial_tcp, clock)
        app = application(metrics, lambda: watch.token, agent.report, connects.connect)
        await stack.enter_async_context(serving(app, address, port))
        tasks = list(map(asyncio.create_task, (watch.run(session), agent.run(), agent.monitor())))
        await race(stop.wait(), *tasks)
        with suppress(HostError):
            await host.tidy(now=True)
        for task in tasks:
            if not task.cancelled():
                task.result()
