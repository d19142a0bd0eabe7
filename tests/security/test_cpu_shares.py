"""T5: a peer that exceeds its share of CPU time is throttled, so it cannot starve other peers."""

import asyncio
from contextlib import AsyncExitStack, suppress
from typing import cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt import ZERO, pack
from replicator.config import Peer
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import encode
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import Link, LinkClosed
from replicator.gossip.transport.overload.cpu_shares import AHEAD, LONGEST, SHARE, CpuShares
from testbed.virtual.memory_transport import MemoryNetwork
from testbed.virtual.virtual_loop import VirtualClock, VirtualLoop, in_virtual_time
from tests.support.clock import FakeClock
from tests.support.linked_replica import LinkedReplica

EXPENSIVE_FRAME = b"\x01" + pack([99, b"x" * 4096])
"""A frame of an unknown type, whose handling time the test sets."""
COST = 0.02
"""Seconds of CPU time per expensive frame."""
LINKS = 8


@given(st.lists(st.tuples(st.floats(0, 1), st.floats(0, 0.5)), max_size=50))
def test_cluster_cpu_time_is_limited_to_its_share_plus_a_burst(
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
def test_cluster_cpu_share_does_not_grow_with_its_number_of_links(costs: list[float]) -> None:
    """Each link waits for the time that all links used, even if one frame takes a second."""
    shares, now, worked = CpuShares(), 0.0, 0.0
    due = dict.fromkeys(range(len(costs)), 0.0)
    for _ in range(100):
        link = min(due, key=due.__getitem__)
        now = max(now, due[link])
        due[link] = now + costs[link] + shares.took("mesa", now, now + costs[link])
        now, worked = now + costs[link], worked + costs[link]
        assert worked <= SHARE * (now + AHEAD) + sum(costs)


def test_throttling_after_an_hour_long_process_pause_is_capped() -> None:
    shares = CpuShares()
    assert shares.took("mesa", 0, 3600) == LONGEST
    assert shares.took("mesa", 3610, 3611) == 0
    assert [problem.code for problem in shares.problems(3601)] == ["held_back"]
    assert shares.problems(3611) == []


class FloodedAgents:
    """fjord has one link to an honest tundra, and several on which mesa sends continuously."""

    def __init__(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        self.stack, self.group = stack, group
        self.clock = VirtualClock()
        self.network = MemoryNetwork()
        names = ("fjord", "tundra")
        self.fjord, self.tundra = (
            LinkedReplica(cast("FakeClock", self.clock), name, names) for name in names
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
            for member in (self.fjord, self.tundra):
                member.tick()
            await self.clock.sleep(0.1)

    async def flood(self, number: int, frame: bytes = EXPENSIVE_FRAME) -> None:
        """Open a link as mesa, send ``frame`` endlessly and discard all responses."""
        dialer = self.network.dialer(PeerIdentity("set", "mesa"))
        link = await dialer.dial(self.url, "fjord", 1.0)
        hello = m.Hello(0, "set", "mesa", f"i-{number}", "uid-mesa", "test", 1 << 20)
        await link.send(encode(hello))
        self.tasks.append(self.group.create_task(discard_frames(link)))
        while True:
            await link.send(frame)

    async def slowest(self, changes: int) -> float:
        """Return the longest time that a change of tundra takes to reach fjord."""
        longest = 0.0
        for number in range(changes):
            address, began = f"10.0.1.{number + 1}", self.clock.monotonic()
            self.tundra.publish(address)
            while self.fjord.visible_addresses("tundra") != [address]:
                await self.clock.sleep(0.005)
            longest = max(longest, self.clock.monotonic() - began)
            await self.clock.sleep(0.1 + number * 0.037)
        return longest


async def discard_frames(link: Link) -> None:
    with suppress(LinkClosed):
        while True:
            await link.receive()


@pytest.mark.covers("P58", "T5")
@in_virtual_time
async def test_flood_of_snapshot_requests_barely_delays_other_peers() -> None:
    """Eight links send requests continuously, and each response takes 20 ms to build."""
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        agents = FloodedAgents(stack, group)
        await agents.start()
        loop, replica = cast("VirtualLoop", asyncio.get_running_loop()), agents.fjord.replica
        pull = replica.pull
        made = 0.0

        def expensive(number: int) -> list[bytes]:
            nonlocal made
            frames = pull(number)
            if frames and replica.sessions[number].cluster == "mesa":
                loop.jump(COST)
                made += COST
            return frames

        replica.pull = expensive  # type: ignore[method-assign]
        want = encode(m.Want("fjord", ZERO, snapshot=True))
        agents.tasks += [group.create_task(agents.flood(number, want)) for number in range(LINKS)]
        await agents.clock.sleep(2 * AHEAD)
        began, made = agents.clock.monotonic(), 0.0
        assert await agents.slowest(12) < 2 * LINKS * COST
        assert made < (SHARE + 0.1) * (agents.clock.monotonic() - began)
        (problem,) = agents.fjord.links.shares.problems(agents.clock.monotonic())
        assert "mesa" in problem.message
        for task in agents.tasks:
            task.cancel()


@pytest.mark.covers("P58", "T5")
@in_virtual_time
async def test_flood_of_expensive_frames_barely_delays_other_peers() -> None:
    """Eight links send frames continuously, and each frame takes 20 ms to handle."""
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        agents = FloodedAgents(stack, group)
        await agents.start()
        loop, read = cast("VirtualLoop", asyncio.get_running_loop()), agents.fjord.replica.read

        def expensive(frame: bytes) -> m.Message:
            if frame == EXPENSIVE_FRAME:
                loop.jump(COST)
            return read(frame)

        agents.fjord.replica.read = expensive  # type: ignore[method-assign]
        agents.tasks += [group.create_task(agents.flood(number)) for number in range(LINKS)]
        await agents.clock.sleep(2 * AHEAD)
        assert await agents.slowest(12) < LINKS * COST + 0.01
        shares = agents.fjord.links.shares
        assert shares.waited.keys() == {"mesa"}
        (problem,) = shares.problems(agents.clock.monotonic())
        assert "mesa" in problem.message
        for task in agents.tasks:
            task.cancel()
