"""T1 and C10: two agents with one certificate and one name, both at work."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import cast

from replicator.config import Peer
from replicator.protocol.identity import PeerIdentity
from tests.support.clock import FakeClock
from tests.support.memory_transport import MemoryNetwork
from tests.support.parties import Party
from tests.support.virtual_loop import VirtualClock, in_virtual_time

HONEST = ("fjord", "tundra")
PATIENCE = 0.1
"""Seconds of a change between honest agents, twins or not."""


class Town:
    """fjord and tundra, linked with each other and with whoever says to be mesa."""

    def __init__(self, stack: AsyncExitStack, group: asyncio.TaskGroup) -> None:
        self.stack, self.group = stack, group
        self.clock, self.network = VirtualClock(), MemoryNetwork()
        self.parties: dict[str, Party] = {}
        self.tasks: dict[str, list[asyncio.Task[None]]] = {}
        self.urls: dict[str, str] = {}
        self.published = 0

    async def join(self, name: str, cluster: str) -> Party:
        """An agent that dials all honest ones which are there."""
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
        """A change of each honest agent arrives at the other in time."""
        self.published += 1
        address = f"10.0.1.{self.published}"
        for name in HONEST:
            self.parties[name].publish(address)
        await self.clock.sleep(PATIENCE)
        assert self.parties["fjord"].sees("tundra") == [address]
        assert self.parties["tundra"].sees("fjord") == [address]


@in_virtual_time
async def test_p32_two_agents_with_one_identity_are_told_and_the_one_that_stays_loses_nothing() -> (
    None
):
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        town = Town(stack, group)
        for name in HONEST:
            await town.join(name, name)
        twins = [await town.join(name, "mesa") for name in ("one", "two")]
        await town.clock.sleep(12.0)
        for number in range(30):
            await town.converge()
            twins[number % 2].publish(f"10.{number % 2 + 1}.0.{number + 1}")
            await town.clock.sleep(1.0)
        for twin in twins:
            problems = twin.replica.writers.problems(town.clock.monotonic())
            assert [problem["code"] for problem in problems] == ["rival_writer"]
        await town.end("one")
        await town.clock.sleep(10.0)
        await town.converge()
        stated = ["10.2.0.30"]
        assert [town.parties[name].sees("mesa") for name in HONEST] == [stated, stated]
        for name in list(town.tasks):
            await town.end(name)
