"""T1, T5 and T9 on real sockets: endless requests, and links that are idle or send slowly.

Two honest agents must keep replicating, and memory use must stay bounded. The agents' clock moves
only when a test advances it.
"""

import asyncio
import gc
import tracemalloc
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest

from replicator.address import TcpAddress
from replicator.config import Peer
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import encode
from replicator.gossip.transport.base import SESSION_PATH, SUBPROTOCOL
from replicator.gossip.transport.dialer import TlsDialer
from replicator.reports.api.listeners import HealthServer
from replicator.reports.api.server import OperatorServer
from testbed.waiting import eventually
from tests.support.certificates import CLUSTERSET, authority, now
from tests.support.clock import FakeClock
from tests.support.fake_views import FakeViews
from tests.support.linked_replica import LinkedReplica
from tests.support.transports import live_tls, loopback_listener, url_of

MIB = 1 << 20
UPGRADE = (
    f"GET {SESSION_PATH} HTTP/1.1\r\nHost: fjord\r\nUpgrade: websocket\r\n"
    "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    f"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: {SUBPROTOCOL}\r\n"
    f"Replicator-Clusterset: {CLUSTERSET}\r\nReplicator-Cluster: mesa\r\n\r\n"
).encode()


def endless(first: bytes, then: Callable[[int], bytes]) -> Callable[[], Iterator[bytes]]:
    """Return a generator function for 64 MiB that start with ``first``."""

    def stream() -> Iterator[bytes]:
        yield first
        sent = number = 0
        while sent < 64 * MIB:
            part = b"".join(then(number + one) for one in range(64))
            sent, number = sent + len(part), number + 64
            yield part

    return stream


START = b"GET / HTTP/1.1\r\n"
REQUESTS = {
    "line": endless(b"GET /", lambda _: b"x" * 1000),
    "method": endless(b"", lambda _: b"G" * 1000),
    "name": endless(START, lambda _: b"x" * 1000),
    "value": endless(START + b"X: ", lambda _: b"x" * 1000),
    "folded": endless(START + b"X: 1", lambda _: b"\r\n " + b"x" * 1000),
    "many": endless(START, lambda number: b"X-%d: %s\r\n" % (number, b"x" * 1000)),
    "small": endless(START, lambda number: b"%d:\r\n" % number),
    "chunks": endless(
        START + b"Transfer-Encoding: chunked\r\n\r\n", lambda _: b"1;" + b"x" * 1000 + b"\r\nx\r\n"
    ),
    "body": endless(START + b"Content-Length: 99999999999\r\n\r\n", lambda _: b"x" * 1000),
}


class TlsAgents:
    """fjord and tundra replicate over TLS, and the attacker holds mesa's certificate."""

    def __init__(self, stack: AsyncExitStack, directory: Path) -> None:
        self.stack = stack
        self.clock = FakeClock()
        issuer = authority()
        names = ("fjord", "tundra", "mesa")
        self.tls = {name: live_tls(directory / name, issuer, name) for name in names}
        self.fjord, self.tundra = (LinkedReplica(self.clock, name, names[:2]) for name in names[:2])
        self.listener = loopback_listener(self.tls["fjord"], admit=self.fjord.links.admit)
        self.published = 0
        self.addresses: dict[str, tuple[str, int]] = {}

    async def start(self) -> None:
        await self.listener.start(self.fjord.links.serve)
        self.stack.push_async_callback(self.listener.stop, 0.5)
        self.addresses["peers"] = self.listener.address
        for name, kind in (("health", HealthServer), ("operators", OperatorServer)):
            server = kind(FakeViews(), TcpAddress("127.0.0.1", 0))
            await server.start()
            self.stack.push_async_callback(server.stop)
            assert isinstance(server.address, TcpAddress)
            self.addresses[name] = server.address.host, server.address.port
        dialer = TlsDialer(self.tls["tundra"], now)
        dial = self.tundra.links.keep_dialled(Peer("fjord", url_of(self.listener)), dialer)
        task = asyncio.create_task(dial)
        self.stack.push_async_callback(asyncio.wait, [task])
        self.stack.callback(task.cancel)
        await eventually(lambda: self.fjord.visible_addresses("tundra") == ["10.0.0.1"])

    def advance(self, seconds: float) -> None:
        self.clock.advance(seconds)
        for member in (self.fjord, self.tundra):
            member.tick()

    async def converge(self) -> None:
        """Check that a change on each agent reaches the other while the clock stands still."""
        self.published += 1
        address = f"10.0.1.{self.published}"
        self.fjord.publish(address)
        self.tundra.publish(address)
        await eventually(lambda: self.fjord.visible_addresses("tundra") == [address])
        await eventually(lambda: self.tundra.visible_addresses("fjord") == [address])

    async def connect(self, to: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        tls = self.tls["mesa"].state.client if to == "peers" else None
        return await asyncio.open_connection(*self.addresses[to], ssl=tls)

    async def upgraded(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await self.connect("peers")
        writer.write(UPGRADE)
        assert b" 101 " in await reader.readuntil(b"\r\n\r\n")
        return reader, writer


@pytest.fixture
async def agents(tmp_path: Path) -> AsyncIterator[TlsAgents]:
    async with AsyncExitStack() as stack:
        made = TlsAgents(stack, tmp_path)
        await made.start()
        await made.converge()
        yield made


async def send_until_closed(writer: asyncio.StreamWriter, stream: Iterator[bytes]) -> int:
    """Send until the server closes the connection, and return the bytes sent."""
    taken = 0
    with suppress(OSError):
        for part in stream:
            writer.write(part)
            await writer.drain()
            taken += len(part)
            await asyncio.sleep(0)
    writer.transport.abort()
    return taken


@pytest.mark.covers("P61", "T9")
@pytest.mark.parametrize("to", ["peers", "health", "operators"])
async def test_endless_requests_are_cut_off_while_replication_continues(
    agents: TlsAgents, caplog: pytest.LogCaptureFixture, to: str
) -> None:
    gc.collect()
    tracemalloc.start()
    try:
        callers = [(await agents.connect(to), stream()) for stream in REQUESTS.values()]
        before = tracemalloc.get_traced_memory()[0]
        attack = asyncio.gather(
            *(send_until_closed(writer, stream) for (_, writer), stream in callers)
        )
        await agents.converge()
        taken = await asyncio.wait_for(attack, 20)
        peak = tracemalloc.get_traced_memory()[1] - before
        del callers
        await asyncio.sleep(0.2)
        gc.collect()
        left = tracemalloc.get_traced_memory()[0] - before
    finally:
        tracemalloc.stop()
    assert caplog.records == []
    await agents.converge()
    assert max(taken) < 2 * MIB, dict(zip(REQUESTS, taken, strict=True))
    assert peak < 2 * MIB * len(REQUESTS)
    assert left < MIB


def frame(opcode: int, size: int, *, final: bool = True) -> bytes:
    """Return the header of a WebSocket frame of ``size`` bytes, with an all-zero mask."""
    return bytes([opcode | final << 7, 0xFF]) + size.to_bytes(8, "big") + bytes(4)


BINARY, CONTINUATION = 2, 0
PING = b"\x89\x81" + bytes(4) + b"x"


def repeated(first: bytes, again: bytes) -> Iterator[bytes]:
    yield first
    while True:
        yield again


SLOW_STREAMS: dict[str, Callable[[], Iterator[bytes]]] = {
    "silence": lambda: repeated(b"", b""),
    "a frame, byte by byte": lambda: repeated(frame(BINARY, 1000), b"x"),
    "fragments": lambda: repeated(
        frame(BINARY, 1, final=False) + b"x", frame(CONTINUATION, 1, final=False) + b"x"
    ),
    "empty fragments": lambda: repeated(
        frame(BINARY, 0, final=False), frame(CONTINUATION, 0, final=False)
    ),
    "pings": lambda: repeated(b"", PING),
}


@pytest.mark.covers("P61", "T9")
@pytest.mark.parametrize("greets", [False, True])
async def test_link_that_never_completes_a_message_is_closed_at_its_deadline(
    agents: TlsAgents, *, greets: bool
) -> None:
    """All slow streams run at the same time, each on its own link."""
    sessions = agents.fjord.replica.sessions.values()
    streams = []
    for what, stream in SLOW_STREAMS.items():
        reader, writer = await agents.upgraded()
        agents.stack.callback(writer.transport.abort)
        if greets:
            hello = encode(m.Hello(0, "set", "mesa", what, "uid-mesa", "test", MIB))
            writer.write(frame(BINARY, len(hello)) + hello)
        streams.append((reader, writer, stream()))
    await eventually(lambda: len(sessions) == 1 + len(streams))
    await eventually(lambda: not greets or all(session.peer for session in sessions))

    step, deadline = 0.25, 10 if greets else 5
    for _ in range(int(deadline / step) - 1):
        for _, writer, parts in streams:
            writer.write(next(parts))
        agents.advance(step)
        await agents.converge()
    assert len(sessions) == 1 + len(streams)

    agents.advance(2 * step)
    async with asyncio.timeout(60):
        for reader, _, _ in streams:
            with suppress(OSError):
                await reader.read()
    await eventually(lambda: len(sessions) == 1)
    assert [session.cluster for session in sessions] == ["tundra"]
    await agents.converge()
