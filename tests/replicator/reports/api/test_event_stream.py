"""``/v1/watch``: live changes, heartbeats, resumption and slow readers."""

import asyncio
import json
import socket

import aiohttp
import pytest

from replicator.address import TcpAddress
from replicator.reports.api.server import OperatorServer
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.fake_views import FakeViews, change


async def line_of(answer: aiohttp.ClientResponse, start: bytes) -> bytes:
    """Return the rest of the next line that begins with ``start``."""
    while line := await answer.content.readline():
        if line.startswith(start):
            return line[len(start) :].rstrip(b"\n")
    raise EOFError


async def test_a_watch_sends_the_retry_interval_and_then_changes(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    async with http.get(f"http://{operator.address}/v1/watch") as answer:
        assert answer.content_type == "text/event-stream"
        assert await answer.content.readline() == b"retry: 1000\n"
        for number in range(3):
            views.publish(change(address=f"10.0.0.{number}"))
        addresses = [
            json.loads(await line_of(answer, b"data: "))["item"]["address"] for _ in range(3)
        ]
        assert addresses == ["10.0.0.0", "10.0.0.1", "10.0.0.2"]


async def test_an_idle_watch_sends_heartbeats(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    async with http.get(f"http://{operator.address}/v1/watch") as answer:
        assert await line_of(answer, b":") == b" beat"
        assert await line_of(answer, b":") == b" beat"
        views.publish(change())
        assert json.loads(await line_of(answer, b"data: ")) == change()


async def test_a_watch_sends_only_changes_that_match_its_query(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    path = "/v1/watch?namespace=shop&service=cart&cluster=mesa"
    async with http.get(f"http://{operator.address}{path}") as answer:
        views.publish(change(origin="fjord"))
        views.publish(change(origin="mesa", service="pay"))
        views.publish(change(origin="mesa", namespace="lab"))
        wanted = change(origin="mesa", address="10.9.9.9")
        views.publish(wanted)
        assert json.loads(await line_of(answer, b"data: ")) == wanted


async def test_a_lagging_reader_gets_a_dropped_event_and_is_disconnected(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    async with http.get(f"http://{operator.address}/v1/watch") as answer:
        await answer.content.readline()
        for _ in range(200):  # All in one loop iteration, so no reader can keep up.
            views.publish(change())
        assert await line_of(answer, b"event: ") == b"dropped"
        error = json.loads(await line_of(answer, b"data: "))
        assert error["code"] == "lagged"
        assert error["cure"]
        assert await answer.content.read() == b"id: 1-200\n\n"


async def test_a_reader_that_stops_reading_is_disconnected() -> None:
    views = FakeViews(watch_limit=50)
    server = OperatorServer(views, TcpAddress("127.0.0.1", 0), write_seconds=0.05)
    await server.start()
    assert isinstance(server.address, TcpAddress)
    with socket.socket() as stuck:
        stuck.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        stuck.setblocking(False)  # noqa: FBT003
        loop = asyncio.get_running_loop()
        await loop.sock_connect(stuck, (server.address.host, server.address.port))
        await loop.sock_sendall(stuck, b"GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await loop.sock_recv(stuck, 20)
        large = change(hostname="h" * 100_000)

        async def change_on() -> None:
            while True:  # until a write hits the agent's connection reset
                views.publish(large)
                await asyncio.sleep(0)
                await loop.sock_sendall(stuck, b"\r\n")

        async with asyncio.timeout(20):
            with pytest.raises(ConnectionError):
                await change_on()
    await server.stop()


async def test_resuming_with_last_event_id_misses_no_change(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    url = f"http://{operator.address}/v1/watch"
    async with http.get(url) as answer:
        views.publish(change(address="10.0.0.1"))
        await line_of(answer, b"data: ")
        last = (await line_of(answer, b"id: ")).decode()
    views.publish(change(address="10.0.0.2"), change(address="10.0.0.3"))
    async with http.get(url, headers={"Last-Event-ID": last}) as answer:
        for address in ("10.0.0.2", "10.0.0.3"):
            assert json.loads(await line_of(answer, b"data: "))["item"]["address"] == address


async def test_the_endpoint_list_returns_the_event_id_to_watch_from(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.publish(change())
    async with http.get(f"http://{operator.address}/v1/endpoints") as answer:
        place = answer.headers["Last-Event-ID"]
    views.publish(change(address="10.0.0.2"))
    url = f"http://{operator.address}/v1/watch"
    async with http.get(url, headers={"Last-Event-ID": place}) as answer:
        assert json.loads(await line_of(answer, b"data: "))["item"]["address"] == "10.0.0.2"


async def test_heartbeats_advance_the_event_id_of_a_filtered_watch(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    async with http.get(f"http://{operator.address}/v1/watch?cluster=mesa") as answer:
        views.publish(change(), change())
        while (event_id := await line_of(answer, b"id: ")) == b"1-0":
            pass
        assert event_id == b"1-2"


async def test_a_filtered_watch_gets_heartbeats_during_unrelated_changes(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    async def change_on() -> None:
        while True:
            views.publish(change())
            await asyncio.sleep(0)

    others = asyncio.ensure_future(change_on())
    async with http.get(f"http://{operator.address}/v1/watch?cluster=mesa") as answer:
        assert await line_of(answer, b":") == b" beat"
    others.cancel()


async def test_an_expired_event_id_gets_a_dropped_event_with_an_id_to_resume_from(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    url = f"http://{operator.address}/v1/watch"
    views.publish(*(change() for _ in range(100)))
    async with http.get(url, headers={"Last-Event-ID": "1-0"}) as answer:
        assert await line_of(answer, b"event: ") == b"dropped"
        last = (await line_of(answer, b"id: ")).decode()
    views.publish(change(address="10.0.0.9"))
    async with http.get(url, headers={"Last-Event-ID": last}) as answer:
        assert json.loads(await line_of(answer, b"data: "))["item"]["address"] == "10.0.0.9"


@in_virtual_time
async def test_stopping_the_server_ends_the_streams_without_waiting(views: FakeViews) -> None:
    loop = asyncio.get_running_loop()
    server = OperatorServer(views, TcpAddress("127.0.0.1", 0))
    await server.start()
    async with aiohttp.ClientSession() as http:
        with loop.paused():
            answer = await http.get(f"http://{server.address}/v1/watch")
            await answer.content.readline()
        began = loop.time()
        await server.stop()
        assert loop.time() == began
        with loop.paused():
            assert await answer.content.read() == b"id: 1-0\n\n"
