"""T1 and C10: two running agents with the same cluster name and certificate."""

import asyncio
from contextlib import AsyncExitStack
from typing import cast

import pytest

from replicator.config import Peer
from replicator.gossip.protocol.identity import PeerIdentity
from testbed.virtual.memory_transport import MemoryNetwork
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.support.clock import FakeClock
from tests.support.linked_replica import LinkedReplica

HONEST = ("fjord", "tundra")
CONVERGENCE_SECONDS = 0.1
"""The deadline for a change between the honest agents."""


class AgentMesh:
    """fjord and tundra, linked to each other and to every agent that claims to be mesa."""

    def __init__(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        self.stack, self.group = stack, group
        self.clock, self.network = VirtualClock(), MemoryNetwork()
        self.members: dict[str, LinkedReplica] = {}
        self.tasks: dict[str, list[asyncio.Task[None]]] = {}
        self.urls: dict[str, str] = {}
        self.published = 0

    async def join(self, name: str, cluster: str) -> LinkedReplica:
        """Start an agent that dials every running honest agent."""
        member = LinkedReplica(cast("FakeClock", self.clock), cluster, (*HONEST, "mesa"), life=name)
        self.members[name] = member
        listener = self.network.listener(PeerIdentity("set", cluster))
        await listener.start(member.links.serve)
        self.stack.push_async_callback(listener.stop, 0.1)
        works = [self.tick(member)]
        for other, url in self.urls.items():
            dialer = self.network.dialer(PeerIdentity("set", cluster))
            works.append(member.links.keep_dialled(Peer(other, url), dialer))
        if cluster in HONEST:
            self.urls[cluster] = f"https://memory:{listener.address[1]}"
        self.tasks[name] = [self.group.create_task(work) for work in works]
        return member

    async def end(self, name: str) -> None:
        for task in self.tasks.pop(name):
            task.cancel()
        await self.clock.sleep(0.1)

    async def tick(self, member: LinkedReplica) -> None:
        while True:
            member.tick()
            if member.loop.due:
                member.seal()
            await self.clock.sleep(0.1)

    async def converge(self) -> None:
        """Check that a change on each honest agent reaches the other in time."""
        self.published += 1
        address = f"10.0.1.{self.published}"
        for name in HONEST:
            self.members[name].publish(address)
        await self.clock.sleep(CONVERGENCE_SECONDS)
        assert self.members["fjord"].visible_addresses("tundra") == [address]
        assert self.members["tundra"].visible_addresses("fjord") == [address]


@pytest.mark.covers("P32", "T1")
@in_virtual_time
async def test_two_writers_of_one_cluster_are_reported_and_the_survivors_state_wins() -> None:
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        mesh = AgentMesh(stack, group)
        for name in HONEST:
            await mesh.join(name, name)
        duplicates = [await mesh.join(name, "mesa") for name in ("one", "two")]
        await mesh.clock.sleep(12.0)
        for number in range(30):
            await mesh.converge()
            duplicates[number % 2].publish(f"10.{number % 2 + 1}.0.{number + 1}")
            await mesh.clock.sleep(1.0)
        for duplicate in duplicates:
            problems = duplicate.replica.writers.problems(mesh.clock.monotonic())
            assert [problem.code for problem in problems] == ["rival_writer"]
        await mesh.end("one")
        await mesh.clock.sleep(10.0)
        await mesh.converge()
        stated = ["10.2.0.30"]
        assert [mesh.members[name].visible_addresses("mesa") for name in HONEST] == [stated, stated]
        for name in list(mesh.tasks):
            await mesh.end(name)
