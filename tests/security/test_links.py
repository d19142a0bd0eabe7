"""T1, a link ends a link: whatever a peer makes fail, the agent and its other links live on."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest
from structlog.testing import capture_logs

from replicator.config import Peer
from replicator.errors import JournalError, ProtocolError, ReplicatorError
from replicator.protocol import messages as m
from replicator.protocol.identity import PeerIdentity
from replicator.transport.base import Dialer, Link
from tests.support.clock import FakeClock
from tests.support.memory_transport import MemoryNetwork
from tests.support.parties import Party


class Panic(BaseException):
    """What compiled code raises when it gives up: no ``Exception``."""


RAISED = [
    *(ValueError, TypeError, KeyError, IndexError, AttributeError, AssertionError, MemoryError),
    *(RecursionError, OverflowError, UnicodeError, OSError, EOFError, ssl.SSLError, TimeoutError),
    *(ProtocolError, JournalError, ReplicatorError, NotImplementedError, StopAsyncIteration, Panic),
]
"""What reading a frame or a certificate might raise, by mistake or not."""


class Town:
    """fjord, which is linked with mesa and tundra, in time that stands still until told."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self.clock = FakeClock()
        self.network = MemoryNetwork()
        self.stack = stack
        names = ("fjord", "mesa", "tundra")
        self.parties = {name: Party(self.clock, name, names) for name in names}
        self.fjord = self.parties["fjord"]
        self.tasks: list[asyncio.Task[None]] = []

    async def start(self, *, dialled: bool, dialer: Dialer | None = None) -> None:
        """Link fjord with the others, dialled by fjord or by them."""
        ports = {}
        for name, party in self.parties.items():
            listener = self.network.listener(PeerIdentity("set", name))
            await listener.start(party.links.serve)
            self.stack.push_async_callback(listener.stop, 0.1)
            ports[name] = listener.address[1]
        for other in ("mesa", "tundra"):
            by, to = ("fjord", other) if dialled else (other, "fjord")
            peer = Peer(to, f"https://memory:{ports[to]}")
            through = dialer or self.network.dialer(PeerIdentity("set", by))
            work = self.parties[by].links.keep_dialled(peer, through)
            self.tasks.append(asyncio.create_task(work))
        await self.live(3)

    async def live(self, seconds: int) -> None:
        for _ in range(seconds):
            for party in self.parties.values():
                party.tick()
            await self.clock.settle(30)
            self.clock.advance(1.0)
            await self.clock.settle(30)

    def sessions(self, cluster: str) -> list[int]:
        """The sessions of fjord with a cluster that said hello."""
        found = self.fjord.replica.sessions.items()
        return [number for number, one in found if one.cluster == cluster and one.peer]


@pytest.fixture
async def town() -> AsyncIterator[Town]:
    async with AsyncExitStack() as stack:
        stack.enter_context(capture_logs())  # tracebacks in colour take their time
        made = Town(stack)
        yield made
        for task in made.tasks:
            task.cancel()
        await asyncio.gather(*made.tasks, return_exceptions=True)


class Odd:
    """A dialer whose first answers, and the links it makes, fail in whatever way is asked."""

    def __init__(self, dialer: Dialer) -> None:
        self.dialer = dialer
        self.failures: list[BaseException] = []

    async def dial(self, url: str, cluster: str, timeout: float) -> Link:  # noqa: ASYNC109
        if self.failures and cluster == "mesa":
            raise self.failures.pop()
        return await self.dialer.dial(url, cluster, timeout)


@pytest.mark.parametrize("dialled", [True, False], ids=["dialled", "accepted"])
async def test_p51_whatever_a_frame_makes_fail_ends_its_link_alone(
    town: Town, *, dialled: bool
) -> None:
    await town.start(dialled=dialled)
    (good,) = town.sessions("tundra")
    read, failures = town.fjord.replica.read, [kind("odd") for kind in RAISED]

    def odd(frame: bytes) -> m.Message:
        message = read(frame)
        if isinstance(message, m.Stop):
            raise failures.pop()
        return message

    town.fjord.replica.read = odd  # type: ignore[method-assign]
    mesa = town.parties["mesa"]
    while failures:
        before = len(failures)
        (bad,) = town.sessions("mesa")
        (session,) = (s for s in mesa.replica.sessions.values() if s.cluster == "fjord")
        session.say(m.Stop(town.fjord.replica.own.origin))
        mesa.links.wake(session.number)
        await town.live(1)
        assert len(failures) == before - 1
        assert bad not in town.fjord.replica.sessions
        while not town.sessions("mesa"):
            await town.live(10)
    assert town.sessions("tundra") == [good]
    mesa.publish("10.0.0.9")
    await town.live(3)
    assert town.fjord.sees("mesa") == ["10.0.0.9"]
    assert not any(task.done() for task in town.tasks)


async def test_p51_whatever_a_dial_makes_fail_is_one_more_dial_without_an_answer(
    town: Town,
) -> None:
    odd = Odd(town.network.dialer(PeerIdentity("set", "fjord")))
    odd.failures = [kind("odd") for kind in RAISED if issubclass(kind, Exception)]
    await town.start(dialled=True, dialer=odd)
    (good,) = town.sessions("tundra")
    while odd.failures:
        await town.live(1)
    await town.live(3)
    assert town.sessions("mesa")
    assert town.sessions("tundra") == [good]
