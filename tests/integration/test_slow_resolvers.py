"""A resolver that is slow but works neither hides a dead peer nor a moved API server."""

import asyncio
import time
from functools import partial

from aiohttp import web

from clusters.kubernetes.client import ApiSession, ApiUnreachableError, WarningLog
from clusters.kubernetes.connection import ApiConnection
from clusters.runtime.clock import SystemClock
from testbed.kube.ports import free_ports
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from testbed.waiting import eventually
from tests.clusters.kubernetes.kubeconfigs import kubeconfig, write
from tests.integration.failing_disks import PAIR
from tests.support.hangs import SystemResolver


async def test_a_dead_peer_is_not_blamed_on_lookups_that_succeed(tmp_path, capsys, monkeypatch):
    system = SystemResolver(monkeypatch)
    system.answers["peer.test"] = "127.0.0.1"
    async with TlsAgentHarness(tmp_path, PAIR, capsys) as agents:
        agents.host = "peer.test"
        await agents.start_all()
        await agents.stop("sin")

        def last_error():
            return str(agents["iad"].views.connections.peers()[0]["last_error"])

        await eventually(lambda: "no agent is listening" in last_error())
        system.gates["peer.test"] = partial(time.sleep, 1.5)
        for _ in range(40):
            await asyncio.sleep(0.1)
            assert "DNS" not in last_error()
        await agents.stop()


async def test_a_late_answer_replaces_the_api_servers_former_address(tmp_path, monkeypatch):
    [port] = free_ports(1)
    system = SystemResolver(monkeypatch)
    clock = SystemClock()
    path = write(tmp_path / "kubeconfig", kubeconfig({}, server=f"http://api.test:{port}"))
    connection = ApiConnection.from_kubeconfig(path, None, clock=clock, environ={})

    async def version(_):
        return web.json_response({})

    async def answers():
        session = ApiSession(connection, clock, response_timeout=30, warnings=WarningLog())
        async with session:
            for _ in range(10):  # Half of the time for which aiohttp caches an address.
                try:
                    await session.call("GET", "/version", limit=100)
                except ApiUnreachableError:
                    await asyncio.sleep(0.5)
                else:
                    return True
        return False

    app = web.Application()
    app.router.add_get("/version", version)
    for address in ("127.0.0.2", "127.0.0.3"):
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, address, port).start()
        system.answers["api.test"] = address
        system.gates["api.test"] = partial(time.sleep, 0.5)
        try:
            assert await answers(), address
        finally:
            await runner.cleanup()
