"""TCP relays that add inter-region latency and simulate partitions.

Each ordered pair of regions has one listening port. Bytes in flight are bounded, so backpressure
propagates. End of stream is delayed like data, and connecting costs one round trip.

A partition silently discards new and in-flight data, and new connections get no response. When it
ends, the affected connections are reset, so a stream never continues after a gap.
"""

import asyncio
import socket
import struct
from collections import deque
from collections.abc import Callable, Mapping

from clusters.runtime.clock import Clock, cancel_all

type Ways = tuple[int, ...]
BOTH: Ways = (0, 1)
"""The directions of a connection: from the dialer, and back to it."""
CHUNK = 64 * 1024
_RESET = struct.pack("ii", 1, 0)
"""The ``SO_LINGER`` value that makes close send a reset."""
UNDER_WAY = 4 * 1024 * 1024
"""Bytes in flight per direction, which allows 30 MB/s on the longest link."""

PLACES = {
    "us-east-1": "Virginia",
    "us-west-2": "Oregon",
    "eu-west-1": "Ireland",
    "sa-east-1": "Sao Paulo",
    "ap-northeast-1": "Tokyo",
}
REGIONS = tuple(PLACES)
_ROUND_TRIPS_MS = {
    ("us-east-1", "us-west-2"): 65,
    ("us-east-1", "eu-west-1"): 70,
    ("us-east-1", "ap-northeast-1"): 150,
    ("us-east-1", "sa-east-1"): 115,
    ("us-west-2", "eu-west-1"): 130,
    ("us-west-2", "ap-northeast-1"): 100,
    ("us-west-2", "sa-east-1"): 175,
    ("eu-west-1", "ap-northeast-1"): 210,
    ("eu-west-1", "sa-east-1"): 180,
    ("ap-northeast-1", "sa-east-1"): 260,
}
"""Rounded from published AWS inter-region latency tables, not measured by this project.

Propagation in fibre accounts for about two thirds of each value.
"""


class Lane:
    """One direction of one connection."""

    def __init__(self, delay: float, clock: Clock, *, limit: int = UNDER_WAY) -> None:
        """Delay data by ``delay`` seconds, with at most about ``limit`` bytes in flight."""
        self.delay = delay
        """The delay in seconds. A change affects only data received afterwards."""
        self._clock = clock
        self._limit = limit
        self._in_flight: deque[tuple[float, bytes]] = deque()
        self.under_way = 0
        """The number of bytes in flight."""
        self._changed = asyncio.Event()
        self.hole = False
        """Whether all data is discarded."""

    async def carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        """Copy ``source`` to ``sink``. Raise :class:`OSError` if either side fails.

        During a partition, the end of the stream is not passed to ``sink``.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self._take(source))
            group.create_task(self._deliver(sink))

    async def _take(self, source: asyncio.StreamReader) -> None:
        data = b"-"
        while data:
            data = await source.read(CHUNK)
            self._in_flight.append((self._clock.monotonic() + self.delay, data))
            self.under_way += len(data)
            self._changed.set()
            while self.under_way >= self._limit and not self.hole:
                self._changed.clear()
                await self._changed.wait()

    async def _deliver(self, sink: asyncio.StreamWriter) -> None:
        while True:
            while not self._in_flight:
                self._changed.clear()
                await self._changed.wait()
            due, data = self._in_flight[0]
            await self._clock.sleep(max(0.0, due - self._clock.monotonic()))
            self._in_flight.popleft()
            self.under_way -= len(data)
            self._changed.set()
            if self.hole:
                if not data:
                    return
                continue
            if not data:
                sink.write_eof()
                return
            sink.write(data)
            await sink.drain()


class _Connection:
    """An accepted connection and, unless it was partitioned, its upstream connection."""

    def __init__(self, writer: asyncio.StreamWriter, lanes: tuple[Lane, Lane]) -> None:
        self.lanes = lanes
        self.writers = [writer]

    @property
    def hole(self) -> bool:
        """Whether either direction discards data."""
        return any(lane.hole for lane in self.lanes)

    def cut(self, ways: Ways = BOTH) -> None:
        """Start discarding data in these directions."""
        for way in ways:
            self.lanes[way].hole = True

    def end(self) -> None:
        """Flush and close, or reset the connection if it has discarded data."""
        for writer in self.writers:
            if self.hole and not writer.is_closing():
                stream: socket.socket = writer.get_extra_info("socket")
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                writer.transport.abort()
            writer.close()


class DelayingRelay:
    """Forwards connections from one region to another."""

    def __init__(self, target: tuple[str, int], one_way_seconds: float, clock: Clock) -> None:
        self.target = target
        """The destination of new connections."""
        self._base_delay = self._delay = one_way_seconds
        self._clock = clock
        self._is_cut = False
        self._server: asyncio.Server | None = None
        self.connections: dict[_Connection, asyncio.Task[None]] = {}
        """Each connection, including unanswered ones, with the task that handles it."""

    async def start(self) -> int:
        """Listen on a free loopback port and return it."""
        self._server = await asyncio.start_server(self.accept, "127.0.0.1", 0)
        return int(self._server.sockets[0].getsockname()[1])

    async def stop(self) -> None:
        if self._server is None:
            return
        self._server.close()
        await cancel_all(tuple(self.connections.values()))
        await self._server.wait_closed()

    def cut(self, ways: Ways = BOTH) -> None:
        """Discard data in these directions, and leave new connections unanswered."""
        self._is_cut = True
        for connection in self.connections:
            connection.cut(ways)

    def heal(self) -> None:
        """Forward new connections again, and reset those that discarded data."""
        self._is_cut = False
        for connection in self.connections:
            if connection.hole:
                connection.end()

    def slow(self, seconds: float) -> None:
        """Set the delay that is added to the base delay in each direction."""
        self._delay = self._base_delay + seconds
        for connection in self.connections:
            for lane in connection.lanes:
                lane.delay = self._delay

    def reset(self) -> None:
        """Reset all current connections. New ones are still forwarded."""
        for connection in tuple(self.connections):
            connection.cut()
            connection.end()

    async def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward an accepted connection until it closes."""
        task = asyncio.current_task()
        assert task is not None  # noqa: S101 - a handler runs in its task
        connection = _Connection(
            writer, (Lane(self._delay, self._clock), Lane(self._delay, self._clock))
        )
        self.connections[connection] = task
        if self._is_cut:
            connection.cut()
        try:
            await self._carry(connection, reader, writer)
        except* OSError, asyncio.CancelledError:
            connection.cut()  # A side failed or the relay stopped: discard the remaining data.
        finally:
            connection.end()
            del self.connections[connection]

    async def _carry(
        self, connection: _Connection, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        await self._clock.sleep(2 * self._delay)
        if connection.hole:
            while await reader.read(CHUNK):
                pass
            return
        far_reader, far_writer = await asyncio.open_connection(*self.target)
        connection.writers.append(far_writer)
        there, back = connection.lanes
        async with asyncio.TaskGroup() as group:
            group.create_task(there.carry(reader, far_writer))
            group.create_task(back.carry(far_reader, writer))


class RelayMesh:
    """One relay for every ordered pair of regions."""

    def __init__(
        self,
        targets: Mapping[str, tuple[str, int]],
        one_way_ms: Callable[[str, str], float],
        clock: Clock,
    ) -> None:
        """``targets`` holds the listen address of each region's agent."""
        self._targets = targets
        self._relays = {
            (here, there): DelayingRelay(target, one_way_ms(here, there) / 1e3, clock)
            for here in targets
            for there, target in targets.items()
            if here != there
        }
        self._cut: set[tuple[str, str | None]] = set()

    async def start(self) -> dict[tuple[str, str], int]:
        """Start listening and return the port of each (source, destination) pair."""
        return {pair: await relay.start() for pair, relay in self._relays.items()}

    async def stop(self) -> None:
        await asyncio.gather(*(relay.stop() for relay in self._relays.values()))

    async def carry(
        self, here: str, there: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Forward a connection that another listener accepted."""
        await self._relays[here, there].accept(reader, writer)

    def cut(self, region: str, to: str | None = None, *, one_way: bool = False) -> None:
        """Partition ``region`` from ``to`` or all others. ``one_way`` drops only outbound data."""
        self._cut.add((region, to))
        for pair, relay in self._between(region, to):
            relay.cut((pair.index(region),) if one_way else BOTH)

    def heal(self, region: str, to: str | None = None) -> None:
        """Undo the matching :meth:`cut`, except on links that another partition covers."""
        self._cut.discard((region, to))
        others = {pair for cut in self._cut for pair, _ in self._between(*cut)}
        for pair, relay in self._between(region, to):
            if pair not in others:
                relay.heal()

    def slow(self, region: str, to: str | None, seconds: float) -> None:
        """Set the extra one-way delay on the links of ``region``."""
        for _, relay in self._between(region, to):
            relay.slow(seconds)

    def mislead(self, region: str, to: str) -> None:
        """Redirect new connections for ``region`` to ``to``."""
        for (_, there), relay in self._between(region, None):
            if there == region:
                relay.target = self._targets[to]

    def reset(self, region: str) -> None:
        """Reset all connections of ``region``. New ones are still forwarded."""
        for _, relay in self._between(region, None):
            relay.reset()

    def _between(self, region: str, to: str | None) -> list[tuple[tuple[str, str], DelayingRelay]]:
        """Return the relays between ``region`` and ``to``, or all of the region's relays."""
        relays = self._relays.items()
        return [entry for entry in relays if region in entry[0] and (to is None or to in entry[0])]


def one_way_ms(a: str, b: str) -> float:
    """Return half the round-trip time between two regions.

    Raises :class:`KeyError` for a region that is not in :data:`REGIONS`.
    """
    if a == b:
        return 0.0
    pair = (a, b) if (a, b) in _ROUND_TRIPS_MS else (b, a)
    return _ROUND_TRIPS_MS[pair] / 2
