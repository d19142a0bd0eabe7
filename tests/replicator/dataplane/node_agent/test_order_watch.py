"""A node agent's watch of its orders, after an outage of the API server."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from clusters.kubernetes.client import ApiSession, WarningLog
from replicator.dataplane.node_agent.api import OrderWatch
from tests.support.backend_harness import PlainConnection
from tests.support.clock import FakeClock
from tests.support.scripted_api import ScriptedApi, eventually

pytestmark = pytest.mark.extended


def listing(version):
    return {"kind": "ConfigMapList", "metadata": {"resourceVersion": version}, "items": []}


@asynccontextmanager
async def watching():
    """Yield the server, the watch, and its open stream from version 500."""
    clock, connection = FakeClock(), PlainConnection()
    session = ApiSession(connection, clock, response_timeout=10, warnings=WarningLog())
    async with ScriptedApi(clock) as api, session:
        connection.url = api.url
        watch = OrderWatch("system", "orders", lambda _: None, clock)
        task = asyncio.create_task(watch.run(session))
        try:
            (await api.next()).answer(listing("500"))
            yield api, watch, await (await api.next()).stream()
        finally:
            task.cancel()
            await asyncio.wait([task])


async def check_after_outage(api, stream):
    await api.time_passes(6)
    await stream.end()
    resumed = await api.next()
    assert resumed.is_watch
    resumed.refuse(503)
    check = await api.next(within=11)
    assert check.is_check
    assert check.query["fieldSelector"] == "metadata.name=orders"
    return check


@pytest.mark.parametrize(("version", "resumes"), [("499", False), ("500", True)])
async def test_a_node_agent_lists_after_an_outage_only_if_the_server_was_restored(version, resumes):
    async with watching() as (api, _, stream):
        (await check_after_outage(api, stream)).answer(listing(version))
        assert (await api.next()).is_watch == resumes


async def test_failed_checks_do_not_keep_orders_from_a_node_agent():
    async with watching() as (api, watch, first):
        stream = first
        for _ in range(2):
            (await check_after_outage(api, stream)).refuse(500)
            stream = await (await api.next()).stream()
            await eventually(lambda: not watch.obstacle)
