"""Context managers that inject faults into local agents, without root.

Link faults are injected in the relays. Relays carry streams, so they can delay, discard and reset
traffic, but cannot drop single packets.

A one-way cut therefore passes data for longer than real TCP would. The errors of ``disk-full`` and
``no-memory`` differ from those of a full disk or an OOM kill, because both are process limits.
"""

import asyncio
import contextlib
import random
import resource
import shutil
import signal
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any

from replicator.gossip.transport.certificate_authority import CLUSTER_DAYS
from replicator.lab.chaos.environment import by_command
from replicator.lab.chaos.script import Fault, Kind
from replicator.lab.chaos.skewed_clock import set_clock
from replicator.lab.chaos.world import ChaosWorld

type Injector = Callable[[ChaosWorld, Fault], AbstractAsyncContextManager[None]]

_CERTIFICATE_SECONDS = 5.0
_DAY_SECONDS = 86400
"""The expiring certificate stays valid long enough for the agent to reload it."""
_RUNS = 0.05
_RESTS = 0.45
"""Seconds for which a throttled agent alternately runs and is paused."""
_LOG_HEADROOM = 64 * 1024
"""Bytes allowed beyond the log's current size, so the agent can still log on a full disk."""


@asynccontextmanager
async def _in_background(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


@asynccontextmanager
async def _cut(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    one_way = fault.fault is Kind.ONE_WAY_CUT
    world.relays.cut(fault.region, fault.to, one_way=one_way)
    yield
    world.relays.heal(fault.region, fault.to)


@asynccontextmanager
async def _delay(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    world.relays.slow(fault.region, fault.to, fault.by or 0.0)
    yield
    world.relays.slow(fault.region, fault.to, 0.0)


@asynccontextmanager
async def _stutter(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    rng = random.Random(0)  # noqa: S311 - the same pauses each time

    async def pause() -> None:
        while True:
            world.relays.slow(fault.region, fault.to, fault.by or 0.0)
            await world.clock.sleep(_RUNS)
            world.relays.slow(fault.region, fault.to, 0.0)
            await world.clock.sleep(rng.expovariate(1.0))

    async with _in_background(pause()):
        yield
    world.relays.slow(fault.region, fault.to, 0.0)


@asynccontextmanager
async def _wrong_address(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    world.relays.mislead(fault.region, fault.to or fault.region)
    world.relays.reset(fault.region)
    yield
    world.relays.mislead(fault.region, fault.region)
    world.relays.reset(fault.region)


@asynccontextmanager
async def _kill(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    await world.kill_agent(fault.region)
    if fault.fault is Kind.STATE_LOST:
        shutil.rmtree(world.home(fault.region) / "state", ignore_errors=True)  # may not exist
    yield
    await world.restart_agent(fault.region)


@asynccontextmanager
async def _stop(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    world.signal(fault.region, signal.SIGSTOP)
    try:
        yield
    finally:
        world.signal(fault.region, signal.SIGCONT)


@asynccontextmanager
async def _throttle(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    async def beat() -> None:
        while True:
            world.signal(fault.region, signal.SIGSTOP)
            await world.clock.sleep(_RESTS)
            world.signal(fault.region, signal.SIGCONT)
            await world.clock.sleep(_RUNS)

    try:
        async with _in_background(beat()):
            yield
    finally:
        world.signal(fault.region, signal.SIGCONT)


@asynccontextmanager
async def _limited(pid: int, what: int, most: int) -> AsyncIterator[None]:
    """Apply a resource limit to a process. A restarted process does not inherit it."""
    soft, hard = resource.prlimit(pid, what)
    resource.prlimit(pid, what, (most, hard))
    yield
    with contextlib.suppress(ProcessLookupError):
        resource.prlimit(pid, what, (soft, hard))


def _no_memory(world: ChaosWorld, fault: Fault) -> AbstractAsyncContextManager[None]:
    pid = world.pid(fault.region)
    pages = int((Path("/proc") / str(pid) / "statm").read_text(encoding="ascii").split()[0])
    return _limited(pid, resource.RLIMIT_AS, pages * resource.getpagesize())


def _disk_full(world: ChaosWorld, fault: Fault) -> AbstractAsyncContextManager[None]:
    most = (world.home(fault.region) / "agent.log").stat().st_size + _LOG_HEADROOM
    return _limited(world.pid(fault.region), resource.RLIMIT_FSIZE, most)


@asynccontextmanager
async def _clock(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    path = world.home(fault.region) / "clock.json"
    by = fault.by or 0.0
    if fault.fault is Kind.CLOCK_STEP:
        set_clock(path, by)
    else:
        set_clock(path, 0.0, by)
    yield
    set_clock(path, 0.0)


@asynccontextmanager
async def _certificate_ended(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    """The fault starts once the certificate has expired and no link can be established."""
    world.certify(fault.region, _CERTIFICATE_SECONDS / _DAY_SECONDS)
    await world.clock.sleep(_CERTIFICATE_SECONDS + 1)
    world.relays.reset(fault.region)
    yield
    world.certify(fault.region, CLUSTER_DAYS)


@asynccontextmanager
async def _region_lost(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    await world.kill_agent(fault.region)
    world.relays.cut(fault.region)
    world.set_pod_network(fault.region, up=False)
    yield
    await world.forget(fault.region)


@asynccontextmanager
async def _pod_network_cut(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    world.set_pod_network(fault.region, up=False)
    yield
    world.set_pod_network(fault.region, up=True)


@asynccontextmanager
async def _region_dark(world: ChaosWorld, fault: Fault) -> AsyncIterator[None]:
    async with _cut(world, fault), _pod_network_cut(world, fault):
        yield


FAULTS: dict[Kind, Injector] = {
    Kind.CUT: _cut,
    Kind.ONE_WAY_CUT: _cut,
    Kind.DELAY: _delay,
    Kind.STUTTER: _stutter,
    Kind.WRONG_ADDRESS: _wrong_address,
    Kind.KILL: _kill,
    Kind.STOP: _stop,
    Kind.THROTTLE: _throttle,
    Kind.NO_MEMORY: _no_memory,
    Kind.DISK_FULL: _disk_full,
    Kind.STATE_LOST: _kill,
    Kind.CLOCK_STEP: _clock,
    Kind.CLOCK_DRIFT: _clock,
    Kind.CERTIFICATE_ENDED: _certificate_ended,
    Kind.SECOND_WRITER: lambda world, fault: world.twin(fault.region),
    Kind.REGION_LOST: _region_lost,
    Kind.REGION_DARK: _region_dark,
    Kind.POD_NETWORK_CUT: _pod_network_cut,
    Kind.COMMAND: lambda _, fault: by_command(fault),
}


class Victims(ChaosWorld):
    """Implements :class:`~replicator.lab.chaos.run.Victim` for local agents."""

    def program(self, region: str) -> Sequence[str]:
        """Return the command for an agent with a simulated clock and pod network."""
        del region
        return (sys.executable, "-m", "replicator.lab.chaos.agent")

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        """Enable probes. This is safe only because :meth:`program` opens no probe sockets."""
        return super().config(region, ports) | {"probes": {"enabled": True}}

    def broken(self, fault: Fault) -> AbstractAsyncContextManager[None]:
        return FAULTS[fault.fault](self, fault)
