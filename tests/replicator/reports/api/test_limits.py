"""Many clients, slow clients and long lists."""

import asyncio
from contextlib import AsyncExitStack

import aiohttp
import orjson
import pytest

from replicator.errors import UnreachableError
from replicator.formats.refusals import refused
from replicator.gossip.protocol.codec import ANSWER_LIMIT
from replicator.reports.api.client import AgentClient
from replicator.reports.api.discovery import DiscoveryServer
from tests.replicator.reports.api.conftest import LOOPBACK
from tests.support.fake_views import item


@pytest.fixture(autouse=True)
def _ample_descriptors(monkeypatch):
    monkeypatch.setattr("replicator.reports.api.listeners.affordable", lambda wanted, _: wanted)


@pytest.fixture
async def crowd():
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        yield session


@pytest.mark.slow
async def test_watches_cannot_lock_out_commands(operator, crowd):
    base = f"http://{operator.address}"
    async with AsyncExitStack() as stack:
        watches = [
            await stack.enter_async_context(crowd.get(f"{base}/v1/watch")) for _ in range(385)
        ]
        assert [watch.status for watch in watches] == [200] * 384 + [503]
        assert "384 watches" in (await watches[-1].json())["error"]["message"]
        assert "agent" in await asyncio.to_thread(AgentClient(operator.address).status)


@pytest.mark.extended
async def test_200_simultaneous_envoy_polls_from_one_address_are_answered(views, monkeypatch):
    monkeypatch.setattr("replicator.reports.api.listeners._REQUEST_SECONDS", 600)
    views.items = [item()]
    body = b'{"resource_names": ["shop/cart"]}'
    head = (
        f"POST /v3/discovery:endpoints HTTP/1.1\r\nHost: a\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    server = DiscoveryServer(views, LOOPBACK, "fjord")
    await server.start()
    clients = [await asyncio.open_connection("127.0.0.1", server.address.port) for _ in range(200)]
    try:
        for _, writer in clients:
            writer.write(head.encode() + body)
        assert {await reader.readline() for reader, _ in clients} == {b"HTTP/1.1 200 OK\r\n"}
    finally:
        for _, writer in clients:
            writer.close()
        await server.stop()


async def test_a_list_that_takes_longer_than_the_deadline_arrives_whole(views, crowd, monkeypatch):
    loop = asyncio.get_running_loop()
    real_time, skipped = loop.time, []

    def slow_items(_):
        for number in range(10_000):
            if number % 500 == 0:
                skipped.append(2.0)
            yield item(f"10.20.{number // 250}.{number % 250}")

    async def without_pause(seconds, sleep=asyncio.sleep):
        await sleep(min(seconds, 0.001))

    monkeypatch.setattr(loop, "time", lambda: real_time() + sum(skipped))
    monkeypatch.setattr(asyncio, "sleep", without_pause)
    views.routed = slow_items
    server = DiscoveryServer(views, LOOPBACK, "fjord")
    await server.start()
    try:
        async with crowd.get(f"http://{server.address}/prometheus") as response:
            assert len(await response.json()) == 10_000
    finally:
        await server.stop()


async def test_a_query_that_is_too_long_for_a_peer_gets_400(operator, http):
    url = f"http://{operator.address}/v1/at/mesa/services?search={'a' * 5000}"
    async with http.get(url) as response:
        assert response.status == 400
        assert "longer than 4096" in (await response.json())["error"]["message"]


async def test_the_services_of_another_cluster_arrive_in_pages_that_fit_a_link(operator, views):
    offers = [
        {"cluster": row["cluster"], "exported": True, "endpoints": 17, "ready": 17}
        for row in views.clusters()
    ]
    views.service_rows = [
        {"namespace": "n" * 63, "service": f"{number:063}", "clusters": offers}
        for number in range(3000)
    ]
    ask = views.ask

    async def over_a_link(cluster, path):
        status, body = await ask(cluster, path)
        if len(body) > ANSWER_LIMIT:
            return refused(UnreachableError("the response is too large for a peer link"))
        return status, body

    views.ask = over_a_link
    client = AgentClient(operator.address, at="mesa")
    assert await asyncio.to_thread(client.items, "services") == views.service_rows
    assert len(orjson.dumps(views.service_rows)) > ANSWER_LIMIT
