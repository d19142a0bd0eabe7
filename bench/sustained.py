"""Measures sustained throughput from one cluster to all others, compared with etcd.

Five agents connect through the delaying relay. One simulated cluster of 20,000 endpoints attempts
20,000 changes per second, which saturates its agent. Timing stops when all others have the last
change. Then five etcd members run with the same delays, and one is saturated with 256 concurrent
puts.
"""

import asyncio
import tempfile
from pathlib import Path
from typing import Any

from bench import etcd
from bench.worlds import Bench, counter, row_of, started
from clusters.runtime.clock import SystemClock
from replicator.lab.chaos.etcd_members import text
from replicator.lab.harness.processes import Churn
from replicator.lab.harness.relay import REGIONS
from replicator.lab.harness.summary import Reading

_SERVICES, _ENDPOINTS, _FAR_ABOVE = 1000, 20, 20_000.0
_CALM = 5.0
_LATE_SECONDS = 120.0
_AT_ONCE = 256
_PUT = b'{"key":"%s","value":"dXMtZWFzdC0x"}'


type Versions = dict[str, tuple[int, int]]


def _position(reading: Reading, reader: str, origin: str) -> tuple[int, int] | None:
    """Return the (epoch, stamp) of ``origin`` that ``reader`` has committed, if any."""
    rows = reading.get(reader, {}).get("clusters", [])
    head = next((row["head"] for row in rows if row["cluster"] == origin), None)
    if head is None:
        return None
    return int(head["epoch"]), int(head["stamp"].rpartition(":")[2])


def own_versions(reading: Reading) -> Versions:
    """Return each region's own published (epoch, stamp)."""
    return {
        region: position
        for region in reading
        if (position := _position(reading, region, region)) is not None
    }


def reached(reading: Reading, wanted: Versions) -> bool:
    """Whether every region has committed every origin at least up to ``wanted``."""
    for reader in wanted:
        for origin, version in wanted.items():
            position = _position(reading, reader, origin)
            if position is None or position < version:
                return False
    return True


async def _arrived(world: Bench, seconds: float) -> tuple[int, float]:
    """Return the first region's change count and the time until all regions had them all."""
    clock, writer, before, began = world.clock, REGIONS[0], 0, 0.0
    deadline = clock.monotonic() + seconds + _LATE_SECONDS
    while clock.monotonic() < deadline:
        world.check_alive()
        reading = await world.statuses()
        events = counter(reading[writer]) if writer in reading else 0
        began = began or clock.monotonic() * (events > 0)
        over = 0 < events == before and len(reading) == len(REGIONS)
        if over and reached(reading, own_versions(reading)):
            return events, clock.monotonic() - began
        before = events
        await clock.sleep(0.2)
    message = "changes were not committed everywhere in time"
    raise RuntimeError(message)


def _churns(rate: float, seconds: float, seed: int) -> dict[str, Churn]:
    """Return workloads: ``rate`` in the first region and a low rate in the second."""
    return dict.fromkeys(REGIONS, Churn(1, 1, 0.0, seed, 0.0)) | {
        REGIONS[0]: Churn(_SERVICES, _ENDPOINTS, rate, seed, seconds),
        REGIONS[1]: Churn(1, _ENDPOINTS, _CALM, seed, seconds),
    }


async def _bystander(world: Bench) -> dict[str, float]:
    """Return the latency from the second region to the third, in milliseconds."""
    return dict(row_of(await world.status(REGIONS[2]), REGIONS[1])["convergence_ms"])


async def _ours(seconds: float, seed: int) -> dict[str, Any]:
    async with started(_churns(0.0, seconds, seed), direct=False) as world:
        await world.clock.sleep(seconds)
        calm = await _bystander(world)
    async with started(_churns(_FAR_ABOVE, seconds, seed), direct=False) as world:
        events, spent = await _arrived(world, seconds)
        used = sum(world.cpu_seconds(region) for region in REGIONS)
        beside = await _bystander(world)
    return {
        "changes": events,
        "seconds": round(spent, 1),
        "per_second": round(events / spent),
        "others_ms": {"calm": calm, "beside": beside},
        "others_times_calm": round(beside["p50"] / calm["p50"], 2),
        "cpu_us_per_change_and_member": round(1e6 * used / events / len(REGIONS), 1),
    }


class _Putter(asyncio.Protocol):
    """Sends sequential puts over its own connection, with minimal client overhead."""

    def __init__(self, key: int, done: list[int]) -> None:
        self._done = done
        body = _PUT % text(str(key)).encode()
        head = b"POST /v3/kv/put HTTP/1.1\r\nHost: member\r\nContent-Length: %d\r\n\r\n"
        self._request = head % len(body) + body

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the first put."""
        assert isinstance(transport, asyncio.Transport)  # noqa: S101 - it is a stream
        self._transport = transport
        transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        """Count a response, which arrives in one read, and send the next put."""
        if not data.startswith(b"HTTP/1.1 200"):
            self._transport.close()
            return
        self._done[0] += 1
        self._transport.write(self._request)


async def _etcd(program: str, seconds: float) -> dict[str, Any]:
    loop, done = asyncio.get_running_loop(), [0]
    with tempfile.TemporaryDirectory(prefix="replicator-bench-") as folder:
        async with etcd.running(Path(folder), None, SystemClock(), program) as members:
            host, _, port = members.address(REGIONS[0]).rpartition(":")
            made = [
                await loop.create_connection(lambda key=key: _Putter(key, done), host, int(port))  # type: ignore[misc]
                for key in range(_AT_ONCE)
            ]
            await asyncio.sleep(1.0)
            before, began, used = done[0], loop.time(), members.cpu_seconds()
            await asyncio.sleep(seconds)
            puts, spent = done[0] - before, loop.time() - began
            used = members.cpu_seconds() - used
            for transport, _ in made:
                transport.close()
    return {
        "seconds": round(spent, 1),
        "per_second": round(puts / spent),
        "cpu_us_per_change_and_member": round(1e6 * used / max(1, puts) / len(REGIONS), 1),
    }


async def measure(seconds: float, seed: int) -> dict[str, Any]:
    """Return both throughputs and the ratio of Replicator's to etcd's."""
    found: dict[str, Any] = {"skipped": [], "replicator": await _ours(seconds, seed)}
    program = etcd.program()
    if program is None:
        return found | {"skipped": [etcd.MISSING]}
    found["etcd"] = await _etcd(program, seconds)
    ratio = found["replicator"]["per_second"] / max(1, found["etcd"]["per_second"])
    return found | {"times_etcd": round(ratio, 2)}
