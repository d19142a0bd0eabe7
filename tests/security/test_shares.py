"""T5, a member that costs more than its share of CPU waits: it keeps an agent from nobody else."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from typing import cast

from hypothesis import given
from hypothesis import strategies as st

from crdt import ZERO, pack
from replicator.config import Peer
from replicator.protocol import messages as m
from replicator.protocol.codec import encode
from replicator.protocol.identity import PeerIdentity
from replicator.transport.base import Link, LinkClosed
from replicator.transport.overload.cpu_shares import AHEAD, LONGEST, SHARE, CpuShares
from tests.support.clock import FakeClock
from tests.support.memory_transport import MemoryNetwork
from tests.support.parties import Party
from tests.support.virtual_loop import VirtualClock, VirtualLoop, in_virtual_time

DEAR = b"\x01" + pack([99, b"x" * 4096])
"""A frame of a newer version; what it costs is up to the test."""
COST = 0.02
"""Seconds of CPU to handle one."""
LINKS = 8


@given(st.lists(st.tuples(st.floats(0, 1), st.floats(0, 0.5)), max_size=50))
def test_a_cluster_gets_its_share_and_a_little_ahead_whatever_it_sends(
    frames: list[tuple[float, float]],
) -> None:
    shares, now, worked = CpuShares(), 0.0, 0.0
    for idle, cost in frames:
        now += idle
        wait = shares.took("mesa", now, now + cost)
        now, worked = now + cost, worked + cost
        assert 0 <= wait <= LONGEST
        assert shares.took("tundra", now, now) == 0
        now += wait
        assert worked <= SHARE * (now + AHEAD) + 1e-6


@given(st.lists(st.floats(0, 1), min_size=1, max_size=LINKS))
def test_a_cluster_gets_no_more_on_many_links_whatever_its_frames_cost(costs: list[float]) -> None:
    """Each link waits by itself, for what all took: also where a frame takes a second."""
    shares, now, worked = CpuShares(), 0.0, 0.0
    due = dict.fromkeys(range(len(costs)), 0.0)
    for _ in range(100):
        link = min(due, key=due.__getitem__)
        now = max(now, due[link])
        due[link] = now + costs[link] + shares.took("mesa", now, now + costs[link])
        now, worked = now + costs[link], worked + costs[link]
        assert worked <= SHARE * (now + AHEAD) + sum(costs)


def test_a_process_that_was_stopped_for_an_hour_holds_nobody_back_for_long() -> None:
    shares = CpuShares()
    assert shares.took("mesa", 0, 3600) == LONGEST
    assert shares.took("mesa", 3610, 3611) == 0
    assert [problem["code"] for problem in shares.problems(3601)] == ["held_back"]
    assert shares.problems(3611) == []


class Crowded:
    """fjord, linked with tundra, which is well, and many times with mesa, which never pauses."""

    def __init__(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        self.stack, self.group = stack, group
        self.clock = VirtualClock()
        self.network = MemoryNetwork()
        names = ("fjord", "tundra")
        self.fjord, self.tundra = (
            Party(cast("FakeClock", self.clock), name, names) for name in names
        )
        self.tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        listener = self.network.listener(PeerIdentity("set", "fjord"))
        await listener.start(self.fjord.links.serve)
        self.stack.push_async_callback(listener.stop, 0.1)
        self.url = f"https://memory:{listener.address[1]}"
        dialer = self.network.dialer(PeerIdentity("set", "tundra"))
        work = self.tundra.links.keep_dialled(Peer("fjord", self.url), dialer)
        self.tasks = [self.group.create_task(one) for one in (work, self.tick())]
        while not self.fjord.linked:
            await self.clock.sleep(0.1)

    async def tick(self) -> None:
        while True:
            for party in (self.fjord, self.tundra):
                party.tick()
            await self.clock.sleep(0.1)

    async def flood(self, number: int, frame: bytes = DEAR) -> None:
        """One link of mesa, on which dear frames come without end, and all is read that is sent."""
        dialer = self.network.dialer(PeerIdentity("set", "mesa"))
        link = await dialer.dial(self.url, "fjord", 1.0)
        hello = m.Hello(0, "set", "mesa", f"i-{number}", "uid-mesa", "test", 1 << 20)
        await link.send(encode(hello))
        self.tasks.append(self.group.create_task(swallow(link)))
        while True:
            await link.send(frame)

    async def slowest(self, changes: int) -> float:
        """The longest that fjord takes to see a change of tundra."""
        longest = 0.0
        for number in range(changes):
            address, began = f"10.0.1.{number + 1}", self.clock.monotonic()
            self.tundra.publish(address)
            while self.fjord.sees("tundra") != [address]:
                await self.clock.sleep(0.005)
            longest = max(longest, self.clock.monotonic() - began)
            await self.clock.sleep(0.1 + number * 0.037)
        return longest


async def swallow(link: Link) -> None:
    with suppress(LinkClosed):
        while True:
            await link.receive()


@in_virtual_time
async def test_p58_a_peer_that_asks_without_end_delays_no_change_of_others_for_long() -> None:
    """Eight links, on each one question after the other whose answer takes 20 ms to make."""
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        town = Crowded(stack, group)
        await town.start()
        loop, replica = cast("VirtualLoop", asyncio.get_running_loop()), town.fjord.replica
        pull = replica.pull
        made = 0.0

        def dear(number: int) -> list[bytes]:
            nonlocal made
            frames = pull(number)
            if frames and replica.sessions[number].cluster == "mesa":
                loop.jump(COST)
                made += COST
            return frames

        replica.pull = dear  # type: ignore[method-assign]
        want = encode(m.Want("fjord", ZERO, snapshot=True))
        town.tasks += [group.create_task(town.flood(number, want)) for number in range(LINKS)]
        await town.clock.sleep(2 * AHEAD)
        began, made = town.clock.monotonic(), 0.0
        assert await town.slowest(12) < 2 * LINKS * COST
        assert made < (SHARE + 0.1) * (town.clock.monotonic() - began)
        (problem,) = town.fjord.links.shares.problems(town.clock.monotonic())
        assert "mesa" in problem["message"]
        for task in town.tasks:
            task.cancel()


@in_virtual_time
async def test_p58_a_peer_that_sends_without_end_delays_no_change_of_others_for_long() -> None:
    """Eight links, on each of them one frame after the other that takes 20 ms."""
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        town = Crowded(stack, group)
        await town.start()
        loop, read = cast("VirtualLoop", asyncio.get_running_loop()), town.fjord.replica.read

        def dear(frame: bytes) -> m.Message:
            if frame == DEAR:
                loop.jump(COST)
            return read(frame)

        town.fjord.replica.read = dear  # type: ignore[method-assign]
        town.tasks += [group.create_task(town.flood(number)) for number in range(LINKS)]
        await town.clock.sleep(2 * AHEAD)
        assert await town.slowest(12) < LINKS * COST + 0.01
        shares = town.fjord.links.shares
        assert shares.waited.keys() == {"mesa"}
        (problem,) = shares.problems(town.clock.monotonic())
        assert "mesa" in problem["message"]
        for task in town.tasks:
            task.cancel()
