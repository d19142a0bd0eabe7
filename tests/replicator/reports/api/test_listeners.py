"""Listening on Unix sockets and TCP ports, and graceful shutdown."""

import asyncio
import socket
import stat
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from replicator.address import TcpAddress, UnixAddress
from replicator.errors import ConfigError
from replicator.reports.api.listeners import Site
from replicator.reports.api.server import OperatorServer
from tests.support.fake_views import FakeViews


async def status_over(path: Path) -> int:
    """HTTP status of /v1/status over a socket file."""
    async with (
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(path))) as session,
        session.get("http://localhost/v1/status") as answer,
    ):
        return answer.status


async def test_a_unix_socket_has_mode_0600_and_is_removed_on_stop(tmp_path: Path) -> None:
    path = tmp_path / "op.sock"
    server = OperatorServer(FakeViews(), UnixAddress(str(path)))
    await server.start()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert str(server.address) == f"unix:{path}"
    assert await status_over(path) == 200
    await server.stop()
    assert not path.exists()


async def test_a_stale_unix_socket_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "op.sock"
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    server = OperatorServer(FakeViews(), UnixAddress(str(path)))
    await server.start()
    assert await status_over(path) == 200
    await server.stop()


async def test_a_unix_socket_in_use_is_not_replaced(tmp_path: Path) -> None:
    address = UnixAddress(str(tmp_path / "op.sock"))
    first, second = OperatorServer(FakeViews(), address), OperatorServer(FakeViews(), address)
    await first.start()
    with pytest.raises(ConfigError, match="another process is listening") as caught:
        await second.start()
    assert caught.value.code == "cannot_listen"
    assert await status_over(Path(address.path)) == 200
    await first.stop()


async def test_a_unix_socket_with_a_full_backlog_counts_as_in_use(tmp_path: Path) -> None:
    path = tmp_path / "op.sock"
    with socket.socket(socket.AF_UNIX) as busy, socket.socket(socket.AF_UNIX) as waiting:
        busy.bind(str(path))
        busy.listen(0)
        waiting.connect(str(path))
        server = OperatorServer(FakeViews(), UnixAddress(str(path)))
        with pytest.raises(ConfigError, match="another process is listening"):
            await server.start()
        assert path.is_socket()


async def test_a_regular_file_at_the_socket_path_is_not_removed(tmp_path: Path) -> None:
    path = tmp_path / "notes.txt"
    path.write_text("keep me")
    with pytest.raises(ConfigError, match="not a socket"):
        await OperatorServer(FakeViews(), UnixAddress(str(path))).start()
    assert path.read_text() == "keep me"


async def test_stop_keeps_a_file_that_replaced_the_socket(tmp_path: Path) -> None:
    path = tmp_path / "op.sock"
    server = OperatorServer(FakeViews(), UnixAddress(str(path)))
    await server.start()
    path.unlink()
    path.write_text("somebody else's")
    await server.stop()
    assert path.exists()
    path.unlink()
    await server.stop()


async def test_an_unbindable_socket_path_is_a_config_error(tmp_path: Path) -> None:
    for path in (tmp_path / "missing" / "op.sock", tmp_path / ("x" * 200)):
        with pytest.raises(ConfigError, match="cannot listen on unix:"):
            await OperatorServer(FakeViews(), UnixAddress(str(path))).start()


async def test_a_port_in_use_is_a_config_error() -> None:
    first = OperatorServer(FakeViews(), TcpAddress("127.0.0.1", 0))
    await first.start()
    assert isinstance(first.address, TcpAddress)
    second = OperatorServer(FakeViews(), first.address)
    with pytest.raises(ConfigError, match="cannot listen on 127"):
        await second.start()
    await first.stop()


@pytest.mark.parametrize("host", ["0.0.0.0", "10.0.0.1", "::"])
def test_the_api_rejects_a_non_loopback_listen_address(host: str) -> None:
    with pytest.raises(ConfigError, match="no authentication"):
        OperatorServer(FakeViews(), TcpAddress(host, 7480))


async def request_forever(session: aiohttp.ClientSession) -> None:
    while True:
        async with session.get("/quick") as answer:
            await answer.read()


@pytest.mark.covers("EC56")
async def test_stop_waits_for_running_requests_but_not_idle_connections() -> None:
    asked, answered = asyncio.Event(), asyncio.Event()

    async def slow(_: web.Request) -> web.Response:
        asked.set()
        await answered.wait()
        return web.Response(text="whole")

    async def quick(_: web.Request) -> web.Response:
        return web.Response(text="idle from now on")

    app = web.Application()
    app.router.add_get("/slow", slow)
    app.router.add_get("/quick", quick)
    site = Site(app, TcpAddress("127.0.0.1", 0), grace=60.0, keep_alive=True)
    await site.start()
    async with aiohttp.ClientSession(f"http://{site.address}") as session:
        request = asyncio.create_task(session.get("/slow"))
        await asked.wait()
        async with session.get("/quick") as idle:
            await idle.read()
        stopping = asyncio.create_task(site.stop())
        with pytest.raises(aiohttp.ClientConnectionError):
            await request_forever(session)
        assert not stopping.done()
        answered.set()
        async with await request as answer:
            assert await answer.text() == "whole"
        async with asyncio.timeout(5.0):
            await stopping
