"""T1 and C10: two running agents with the same cluster name and certificate."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import cast

import pytest

from replicator.config import Peer
from replicator.protocol.identity import PeerIdentity
from tests.support.clock import FakeClock
from tests.support.memory_transport import MemoryNetwork
from tests.support.parties import Party
from tests.support.virtual_loop import VirtualClock, in_virtual_time

HONEST = ("fjord", "tundra")
CONVERGENCE_SECONDS = 0.1
"""The deadline for a change between the honest agents."""


class AgentMesh:
    """fjord and tundra, linked to each other and to every agent that claims to be mesa."""

    def __init__(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        self.stack, self.group = stack, group
        self.clock, self.network = VirtualClock(), MemoryNetwork()
        self.parties: dict[str, Party] = {}
        self.tasks: dict[str, list[asyncio.Task[None]]] = {}
        self.urls: dict[str, str] = {}
        self.published = 0

    async def join(self, name: str, cluster: str) -> Party:
        """Start an agent that dials every running honest agent."""
        party = Party(cast("FakeClock", self.clock), cluster, (*HONEST, "mesa"), life=name)
        self.parties[name] = party
        listener = self.network.listener(PeerIdentity("set", cluster))
        await listener.start(party.links.serve)
        self.stack.push_async_callback(listener.stop, 0.1)
        works = [self.tick(party)]
        for other, url in self.urls.items():
            dialer = self.network.dialer(PeerIdentity("set", cluster))
            works.append(party.links.keep_dialled(Peer(other, url), dialer))
        if cluster in HONEST:
            self.urls[cluster] = f"https://memory:{listener.address[1]}"
        self.tasks[name] = [self.group.create_task(work) for work in works]
        return party

    async def end(self, name: str) -> None:
        for task in self.tasks.pop(name):
            task.cancel()
        await self.clock.sleep(0.1)

    async def tick(self, party: Party) -> None:
        while True:
            party.tick()
            if party.loop.due:
                party.seal()
            await self.clock.sleep(0.1)

    async def converge(self) -> None:
        """Check that a change on each honest agent reaches the other in time."""
        self.published += 1
        address = f"10.0.1.{self.published}"
        for name in HONEST:
            self.parties[name].publish(address)
        await self.clock.sleep(CONVERGENCE_SECONDS)
        assert self.parties["fjord"].sees("tundra") == [address]
        assert self.parties["tundra"].sees("fjord") == [address]


@pytest.mark.covers("P32")
@in_virtual_time
async def test_duplicate_agents_report_a_rival_writer_and_the_survivor_wins() -> None:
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
            assert [problem["code"] for problem in problems] == ["rival_writer"]
        await mesh.end("one")
        await mesh.clock.sleep(10.0)
        await mesh.converge()
        stated = ["10.2.0.30"]
        assert [mesh.parties[name].sees("mesa") for name in HONEST] == [stated, stated]
        for name in list(mesh.tasks):
            await mesh.end(name)
