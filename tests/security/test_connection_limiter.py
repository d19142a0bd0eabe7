"""T9: idle or slow connections cannot lock other clients out of a listener or leak memory."""

import asyncio
import gc
import resource
import socket
import tracemalloc
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import aiohttp
import pytest

from replicator.address import TcpAddress
from replicator.errors import RefusedError, ReplicatorError
from replicator.gossip.transport.base import Link, LinkClosed
from replicator.gossip.transport.dialer import TlsDialer
from replicator.reports.api.listeners import HealthServer
from replicator.reports.api.server import OperatorServer
from tests.support.certificates import authority, now
from tests.support.fake_views import FakeViews
from tests.support.slow_cases import slow_after_first
from tests.support.transports import TlsTransport, echo, live_tls, loopback_listener, url_of

IDLE_CONNECTIONS = 2000
HTTP = {"health": (HealthServer, "/healthz"), "operator": (OperatorServer, "/v1/status")}
PARTIAL_REQUESTS = [b"", b"GET / HTTP/1.1\r\nHost: 127"]


@pytest.fixture(autouse=True)
def raise_file_limit() -> Iterator[None]:
    """Allow enough file descriptors for both ends of every idle connection."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(
        resource.RLIMIT_NOFILE, (min(hard, max(soft, 2 * IDLE_CONNECTIONS + 500)), hard)
    )
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture
async def stack() -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as entered:
        yield entered


def open_descriptors() -> int:
    return sum(1 for _ in Path("/proc/self/fd").iterdir())


async def open_idle_connections(stack: AsyncExitStack, address: tuple[str, int]) -> None:
    """Open thousands of connections that send nothing or half a request."""
    loop = asyncio.get_running_loop()

    async def connect_once(payload: bytes) -> None:
        one = stack.enter_context(socket.socket())
        one.setblocking(False)  # noqa: FBT003 - takes no name
        with suppress(OSError):
            await loop.sock_connect(one, address)
            await loop.sock_sendall(one, payload)

    for _ in range(IDLE_CONNECTIONS // 100):
        await asyncio.gather(*(connect_once(payload) for payload in PARTIAL_REQUESTS * 50))
        for _ in range(400):  # Let the listener accept them: a full backlog stalls for a second.
            await asyncio.sleep(0)
    await asyncio.sleep(0.1)


@pytest.mark.covers("P61", "T9")
async def test_peer_connects_despite_thousands_of_idle_connections(
    stack: AsyncExitStack, tmp_path: Path
) -> None:
    ca = authority()
    listener = loopback_listener(live_tls(tmp_path / "mesa", ca, "mesa"))
    await listener.start(echo)
    stack.push_async_callback(listener.stop, 1.0)
    before = open_descriptors()
    await open_idle_connections(stack, listener.address)
    assert open_descriptors() - before - IDLE_CONNECTIONS < 300
    async with asyncio.timeout(5.0):
        dialer = TlsDialer(live_tls(tmp_path / "fjord", ca, "fjord"), now)
        link = await dialer.dial(url_of(listener), "mesa", 4.0)
        await link.send(b"hello")
        assert await link.receive() == b"hello"
    await link.close()


@pytest.mark.covers("P61", "T9")
@pytest.mark.parametrize("name", slow_after_first(HTTP))
async def test_http_listeners_respond_despite_thousands_of_idle_connections(
    stack: AsyncExitStack, name: str
) -> None:
    kind, path = HTTP[name]
    server = kind(FakeViews(), TcpAddress("127.0.0.1", 0))
    await server.start()
    stack.push_async_callback(server.stop)
    assert isinstance(server.address, TcpAddress)
    host, port = server.address.host, server.address.port
    before = open_descriptors()
    await open_idle_connections(stack, (host, port))
    assert open_descriptors() - before - IDLE_CONNECTIONS < 300
    timeout = aiohttp.ClientTimeout(total=5.0)
    async with (
        aiohttp.ClientSession(timeout=timeout) as session,
        session.get(f"http://{host}:{port}{path}") as answer,
    ):
        assert answer.status == 200


@pytest.mark.parametrize("leaves", ["listener", "dialer"])
def test_stopping_at_any_point_of_a_handshake_leaks_no_connection(
    tmp_path: Path, leaves: str
) -> None:
    """A socket closed underneath its transport stays registered and breaks the next connection."""
    transport = TlsTransport(tmp_path)

    async def stop_after(turns: int) -> bool:
        listener = transport.listener("mesa")
        await listener.start(echo)
        dial = asyncio.create_task(transport.dialer("fjord").dial(url_of(listener), "mesa", 4.0))
        for _ in range(turns):
            await asyncio.sleep(0)
        if leaves == "dialer":
            dial.cancel()
        else:
            await listener.stop(0.1)
        (link,) = await asyncio.gather(dial, return_exceptions=True)
        if not isinstance(link, BaseException):
            await link.close()
        await listener.stop(0.1)
        return not isinstance(link, BaseException)

    with warnings.catch_warnings(record=True) as found:
        warnings.simplefilter("always")
        linked = [asyncio.run(stop_after(turns)) for turns in range(40)]
        gc.collect()
    assert (linked[0], linked[-1]) == (False, True), "the attempts must span the whole handshake"
    assert [str(one.message) for one in found] == []


@pytest.mark.covers("P61")
async def test_closed_http_connections_are_garbage_collected(stack: AsyncExitStack) -> None:
    server = OperatorServer(FakeViews(), TcpAddress("127.0.0.1", 0))
    await server.start()
    stack.push_async_callback(server.stop)
    assert isinstance(server.address, TcpAddress)
    address = server.address.host, server.address.port

    def ask() -> None:
        with socket.create_connection(address) as one:
            one.sendall(b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            while one.recv(4096):
                pass

    def closed_transports() -> int:
        gc.collect()
        kept = [one for one in gc.get_objects() if isinstance(one, asyncio.Transport)]
        return sum(one.is_closing() for one in kept)

    before = closed_transports()  # Other tests may have left some.
    for _ in range(20):
        await asyncio.to_thread(ask)
    assert closed_transports() <= before + 1


async def leaked_bytes(attempt: Callable[[], Awaitable[None]]) -> int:
    """Return the bytes that ten attempts retain while the cyclic collector is disabled."""
    await attempt()  # Exclude one-time allocations.
    await asyncio.sleep(0.3)
    gc.collect()
    gc.disable()
    tracemalloc.start()
    try:
        for _ in range(10):
            await attempt()
        await asyncio.sleep(0.3)
        return tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
        gc.enable()


@pytest.mark.covers("P61", "T9")
@pytest.mark.parametrize("payload", [b"", b"GET / HTTP/1.1\r\n\r\n", None])
async def test_failed_inbound_handshakes_do_not_leak_memory(
    stack: AsyncExitStack, tmp_path: Path, payload: bytes | None
) -> None:
    listener = loopback_listener(live_tls(tmp_path, authority(), "mesa"), handshakes=(4, 64))
    await listener.start(echo)
    stack.push_async_callback(listener.stop, 1.0)

    async def connect_once() -> None:
        one = socket.create_connection(listener.address)
        if payload is None:  # Stay open until newer connections evict this one.
            stack.enter_context(one)
        else:
            one.sendall(payload)
            one.close()
        await asyncio.sleep(0.01)

    assert await leaked_bytes(connect_once) < 5 * 256 << 10


@pytest.mark.covers("P61")
@pytest.mark.parametrize("who", ["junk", "silent", "another"])
async def test_failed_dials_do_not_leak_memory(
    stack: AsyncExitStack, tmp_path: Path, who: str
) -> None:
    ca = authority()
    listener = loopback_listener(live_tls(tmp_path / "mesa", ca, "mesa"))
    await listener.start(echo)
    stack.push_async_callback(listener.stop, 1.0)
    dialer = TlsDialer(live_tls(tmp_path / "fjord", ca, "fjord"), now)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if who == "junk":
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        else:
            with suppress(OSError):
                await reader.read()
        writer.close()

    server = await stack.enter_async_context(await asyncio.start_server(answer, "127.0.0.1", 0))
    port = server.sockets[0].getsockname()[1]
    url = url_of(listener) if who == "another" else f"https://127.0.0.1:{port}"

    async def dial() -> None:
        with suppress(ReplicatorError):
            await dialer.dial(url, "dune", 0.1)

    assert await leaked_bytes(dial) < 5 * 256 << 10


@pytest.mark.parametrize("how", ["closed here", "closed there", "broken"])
async def test_closed_links_do_not_leak_memory(
    stack: AsyncExitStack, tmp_path: Path, how: str
) -> None:
    async def answer(link: Link) -> None:
        while (frame := await link.receive()) != b"go":
            await link.send(frame)

    ca = authority()
    listener = loopback_listener(live_tls(tmp_path / "mesa", ca, "mesa"))
    await listener.start(answer)
    stack.push_async_callback(listener.stop, 1.0)
    dialer = TlsDialer(live_tls(tmp_path / "fjord", ca, "fjord"), now)

    async def open_and_close() -> None:
        link = await dialer.dial(url_of(listener), "mesa", 5.0)
        await link.send(b"frame")
        assert await link.receive() == b"frame"
        if how == "closed there":
            await link.send(b"go")
            with pytest.raises(LinkClosed):
                await link.receive()
        elif how == "broken":
            link.abort("cut")
        await link.close()

    assert await leaked_bytes(open_and_close) < 10 * 32 << 10


@pytest.mark.covers("P58", "T5")
async def test_dialer_rejects_an_endless_http_response(
    stack: AsyncExitStack, tmp_path: Path
) -> None:
    ca = authority()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            await reader.readuntil(b"\r\n\r\n")
            while not writer.is_closing():
                writer.write(b"HTTP/1.1 100 Continue\r\nX: " + b"x" * 4000 + b"\r\n\r\n")
                await writer.drain()
                await asyncio.sleep(0)  # the other side shares our event loop
        writer.close()

    tls = live_tls(tmp_path / "mesa", ca, "mesa").state.server
    server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=tls)
    await stack.enter_async_context(server)
    dialer = TlsDialer(live_tls(tmp_path / "fjord", ca, "fjord"), now)
    with pytest.raises(RefusedError, match="exceeds the size limit"):
        await dialer.dial(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}", "mesa", 4.0)
