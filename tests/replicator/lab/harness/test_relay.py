"""The TCP relay that injects latency and partitions."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from replicator.lab.harness.relay import CHUNK, DelayingRelay, Lane, RelayMesh
from testbed.waiting import eventually
from tests.support.clock import FakeClock

DELAY = 0.05
TIMEOUT = 10.0


class RecordingSink:
    """A sink that records each write with its time."""

    def __init__(self, clock: FakeClock) -> None:
        self._clock = clock
        self._began = clock.monotonic()
        self.got: list[tuple[float, bytes]] = []
        self.ended_at: float | None = None
        self.may_drain = asyncio.Event()
        self.may_drain.set()

    def write(self, data: bytes) -> None:
        self.got.append((round(self._clock.monotonic() - self._began, 6), data))

    def write_eof(self) -> None:
        self.ended_at = round(self._clock.monotonic() - self._began, 6)

    async def drain(self) -> None:
        await self.may_drain.wait()

    @property
    def data(self) -> bytes:
        return b"".join(data for _, data in self.got)


class LaneHarness:
    """A lane whose source and sink the test controls."""

    def __init__(self, *, limit: int = 1 << 20) -> None:
        self.clock = FakeClock()
        self.source = asyncio.StreamReader()
        self.sink = RecordingSink(self.clock)
        self.lane = Lane(DELAY, self.clock, limit=limit)
        self.task = asyncio.ensure_future(self.lane.carry(self.source, self.sink))


@pytest.fixture
async def harness() -> AsyncIterator[LaneHarness]:
    made = LaneHarness()
    yield made
    made.task.cancel()
    await asyncio.gather(made.task, return_exceptions=True)


async def test_bytes_arrive_after_the_delay_and_not_before(harness: LaneHarness) -> None:
    harness.source.feed_data(b"head")
    await harness.clock.run_for(DELAY - 0.001)
    assert harness.sink.got == []
    assert harness.lane.under_way == 4
    await harness.clock.run_for(0.001)
    assert harness.sink.got == [(DELAY, b"head")]
    assert harness.lane.under_way == 0


async def test_the_relay_delay_does_not_accumulate_over_consecutive_writes(
    harness: LaneHarness,
) -> None:
    for number in range(5):
        harness.source.feed_data(b"%d" % number)
        await harness.clock.run_for(0.01)
    await harness.clock.run_for(DELAY)
    assert harness.sink.got == [(round(DELAY + 0.01 * n, 6), b"%d" % n) for n in range(5)]


async def test_eof_arrives_after_the_data_and_ends_forwarding_in_that_direction(
    harness: LaneHarness,
) -> None:
    harness.source.feed_data(b"last words")
    await harness.clock.settle()
    harness.source.feed_eof()
    await harness.clock.run_for(DELAY)
    assert harness.sink.data == b"last words"
    assert harness.sink.ended_at == DELAY
    await harness.task


async def test_a_blocked_sink_applies_backpressure_to_the_source() -> None:
    harness = LaneHarness(limit=3 * CHUNK)
    harness.sink.may_drain.clear()
    harness.source.feed_data(bytes(10 * CHUNK))
    harness.source.feed_eof()
    await harness.clock.run_for(10.0)
    assert harness.lane.under_way == 3 * CHUNK
    harness.sink.may_drain.set()
    await harness.clock.run_for(10.0)
    assert harness.sink.data == bytes(10 * CHUNK)
    await harness.task


async def test_a_black_hole_drops_in_flight_and_new_bytes(harness: LaneHarness) -> None:
    harness.source.feed_data(b"under way")
    await harness.clock.settle()
    harness.lane.hole = True
    harness.source.feed_data(b"later")
    await harness.clock.run_for(1.0)
    assert harness.sink.got == []
    assert harness.lane.under_way == 0


async def test_a_black_hole_drops_eof(harness: LaneHarness) -> None:
    harness.lane.hole = True
    harness.source.feed_eof()
    await harness.clock.run_for(1.0)
    assert harness.sink.ended_at is None
    await harness.task


# ---- On loopback ---------------------------------------------------------------------------------

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


async def uppercase_echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Echo each line in upper case, and send BYE at EOF."""
    while line := await reader.readline():
        writer.write(line.upper())
    writer.write(b"BYE\n")
    writer.close()


class LoopbackNetwork:
    """Creates relays, servers and clients on loopback, with a fake clock."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self._servers: list[asyncio.Server] = []
        self._writers: list[asyncio.StreamWriter] = []
        self.relays: list[DelayingRelay | RelayMesh] = []

    async def serve(self, handler: Handler = uppercase_echo) -> tuple[str, int]:
        server = await asyncio.start_server(handler, "127.0.0.1", 0)
        self._servers.append(server)
        return "127.0.0.1", int(server.sockets[0].getsockname()[1])

    async def relay(self, target: tuple[str, int], delay: float = 0.0) -> tuple[DelayingRelay, int]:
        relay = DelayingRelay(target, delay, self.clock)
        self.relays.append(relay)
        return relay, await relay.start()

    async def dial(self, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        self._writers.append(writer)
        return reader, writer

    async def close(self) -> None:
        for writer in self._writers:
            writer.transport.abort()
        for relay in self.relays:
            await relay.stop()
        for server in self._servers:
            server.close()
            await server.wait_closed()


@pytest.fixture
async def network() -> AsyncIterator[LoopbackNetwork]:
    made = LoopbackNetwork()
    yield made
    await made.close()


async def line_of(reader: asyncio.StreamReader) -> bytes:
    async with asyncio.timeout(TIMEOUT):
        return await reader.readline()


async def test_the_relay_forwards_both_directions_and_supports_half_close(
    network: LoopbackNetwork,
) -> None:
    _, port = await network.relay(await network.serve())
    reader, writer = await network.dial(port)
    writer.write(b"hello\n")
    assert await line_of(reader) == b"HELLO\n"
    writer.write_eof()
    assert await line_of(reader) == b"BYE\n"
    assert await line_of(reader) == b""


async def test_the_first_response_takes_two_round_trips(network: LoopbackNetwork) -> None:
    _, port = await network.relay(await network.serve(), DELAY)
    reader, writer = await network.dial(port)
    writer.write(b"hello\n")
    answer = asyncio.ensure_future(line_of(reader))
    spent = 0.0
    for step in (2 * DELAY, DELAY, DELAY):
        await eventually(lambda: network.clock.sleepers > 0)
        assert network.clock.next_wake == pytest.approx(step)
        assert not answer.done()
        network.clock.advance(step)
        spent += step
    assert await answer == b"HELLO\n"
    assert spent == pytest.approx(4 * DELAY)


async def test_a_megabyte_is_relayed_intact(network: LoopbackNetwork) -> None:
    _, port = await network.relay(await network.serve())
    reader, writer = await network.dial(port)
    lines = [b"%063d\n" % number for number in range(1 << 14)]

    async def send() -> None:
        for line in lines:
            writer.write(line)
            await writer.drain()
        writer.write_eof()

    async with asyncio.timeout(TIMEOUT):
        sending = asyncio.ensure_future(send())
        received = await reader.read(-1)
        await sending
    assert received == b"".join(lines) + b"BYE\n"


async def test_an_unreachable_target_resets_the_client_connection(network: LoopbackNetwork) -> None:
    target = await network.serve()
    _, free = await network.relay(target)
    await network.relays[0].stop()
    relay, port = await network.relay(("127.0.0.1", free))
    reader, _ = await network.dial(port)
    with pytest.raises(ConnectionResetError):
        await line_of(reader)
    await eventually(lambda: len(relay.connections) == 0)


async def test_a_cut_drops_bytes_and_healing_resets_the_connection(
    network: LoopbackNetwork,
) -> None:
    relay, port = await network.relay(await network.serve())
    reader, writer = await network.dial(port)
    writer.write(b"before\n")
    assert await line_of(reader) == b"BEFORE\n"
    relay.cut()
    writer.write(b"lost\n")
    await writer.drain()
    answer = asyncio.ensure_future(line_of(reader))
    await network.clock.settle()
    assert not answer.done()
    relay.heal()
    with pytest.raises(ConnectionResetError):
        await answer
    await eventually(lambda: len(relay.connections) == 0)
    reader, writer = await network.dial(port)
    writer.write(b"after\n")
    assert await line_of(reader) == b"AFTER\n"


async def test_a_connection_during_a_cut_hangs_and_is_freed_when_closed(
    network: LoopbackNetwork,
) -> None:
    dialled = []

    async def note(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        dialled.append(writer)

    relay, port = await network.relay(await network.serve(note))
    relay.cut()
    reader, writer = await network.dial(port)
    writer.write(b"client hello")
    await eventually(lambda: len(relay.connections) == 1)
    answer = asyncio.ensure_future(reader.read())
    await network.clock.settle()
    assert not answer.done()
    writer.close()
    await eventually(lambda: len(relay.connections) == 0)
    assert dialled == []
    assert await answer == b""


async def test_stopping_the_relay_resets_its_open_connections(network: LoopbackNetwork) -> None:
    relay, port = await network.relay(await network.serve())
    reader, writer = await network.dial(port)
    writer.write(b"hello\n")
    assert await line_of(reader) == b"HELLO\n"
    await relay.stop()
    with pytest.raises(ConnectionResetError):
        await line_of(reader)
    assert len(relay.connections) == 0


async def test_stopping_a_relay_before_it_starts_is_a_no_op(network: LoopbackNetwork) -> None:
    relay = DelayingRelay(await network.serve(), 0.0, network.clock)
    network.relays.append(relay)
    await relay.stop()
    reader, writer = await network.dial(await relay.start())
    writer.write(b"hello\n")
    assert await line_of(reader) == b"HELLO\n"


async def test_cutting_a_region_affects_only_its_own_links(network: LoopbackNetwork) -> None:
    targets = {name: await network.serve() for name in ("fjord", "mesa", "tundra")}
    mesh = RelayMesh(targets, lambda _, __: 0.0, network.clock)
    network.relays.append(mesh)
    ports = await mesh.start()
    assert len(ports) == 6

    async def passes(here: str, there: str) -> None:
        reader, writer = await network.dial(ports[here, there])
        writer.write(b"x\n")
        assert await line_of(reader) == b"X\n"

    def connections() -> int:
        return sum(len(relay.connections) for relay in mesh._relays.values())

    async def is_lost(here: str, there: str) -> None:
        before = connections()
        reader, writer = await network.dial(ports[here, there])
        writer.write(b"x\n")
        await eventually(lambda: connections() == before + 1)
        answer = asyncio.ensure_future(reader.read())
        await network.clock.settle()
        assert not answer.done()
        writer.close()
        await eventually(lambda: connections() == before)
        assert await answer == b""

    mesh.cut("mesa")
    await is_lost("fjord", "mesa")
    await is_lost("mesa", "tundra")
    await passes("fjord", "tundra")
    mesh.cut("tundra")
    mesh.heal("mesa")
    await passes("fjord", "mesa")
    await is_lost("mesa", "tundra")
    mesh.heal("tundra")
    await passes("mesa", "tundra")


async def test_a_one_way_cut_drops_only_the_bytes_that_the_region_sends(
    network: LoopbackNetwork,
) -> None:
    heard: dict[str, list[bytes]] = {"fjord": [], "mesa": []}
    ends: dict[str, asyncio.StreamWriter] = {}

    def recording_server(name: str) -> Handler:
        async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            ends[name] = writer
            while line := await reader.readline():
                heard[name].append(line)
            writer.close()

        return listen

    targets = {name: await network.serve(recording_server(name)) for name in heard}
    mesh = RelayMesh(targets, lambda _, __: 0.0, network.clock)
    network.relays.append(mesh)
    ports = await mesh.start()
    from_fjord, to_mesa = await network.dial(ports["fjord", "mesa"])
    from_mesa, to_fjord = await network.dial(ports["mesa", "fjord"])
    await eventually(lambda: len(ends) == 2)
    mesh.cut("mesa", "fjord", one_way=True)
    for writer in (to_mesa, to_fjord, ends["mesa"], ends["fjord"]):
        writer.write(b"x\n")
    await eventually(lambda: heard["mesa"] == [b"x\n"])
    assert await line_of(from_mesa) == b"x\n"
    assert heard["fjord"] == []
    mesh.heal("mesa", "fjord")
    with pytest.raises(ConnectionResetError):
        await line_of(from_fjord)
    assert heard["fjord"] == []


async def test_added_latency_applies_in_both_directions_until_removed(
    network: LoopbackNetwork,
) -> None:
    target = await network.serve()
    mesh = RelayMesh({"fjord": target, "mesa": target}, lambda _, __: 0.0, network.clock)
    network.relays.append(mesh)
    ports = await mesh.start()
    reader, writer = await network.dial(ports["fjord", "mesa"])
    writer.write(b"at once\n")
    assert await line_of(reader) == b"AT ONCE\n"
    mesh.slow("mesa", None, DELAY)
    writer.write(b"slow\n")
    answer = asyncio.ensure_future(line_of(reader))
    for _ in range(2):
        await eventually(lambda: network.clock.sleepers > 0)
        assert network.clock.next_wake == pytest.approx(DELAY)
        network.clock.advance(DELAY)
    assert await answer == b"SLOW\n"
    mesh.slow("mesa", None, 0.0)
    writer.write(b"again\n")
    assert await line_of(reader) == b"AGAIN\n"


async def test_a_reset_ends_connections_and_the_next_dial_is_forwarded(
    network: LoopbackNetwork,
) -> None:
    target = await network.serve()
    mesh = RelayMesh({"fjord": target, "mesa": target}, lambda _, __: 0.0, network.clock)
    network.relays.append(mesh)
    port = (await mesh.start())["fjord", "mesa"]
    for _ in range(2):
        reader, writer = await network.dial(port)
        writer.write(b"x\n")
        assert await line_of(reader) == b"X\n"
        mesh.reset("mesa")
        with pytest.raises(ConnectionResetError):
            await line_of(reader)
