"""T1: an exception on one link closes that link, and the agent and its other links continue."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest
from structlog.testing import capture_logs

from replicator.config import Peer
from replicator.errors import JournalError, ProtocolError, ReplicatorError
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import Dialer, Link
from testbed.virtual.memory_transport import MemoryNetwork
from tests.support.clock import FakeClock
from tests.support.linked_replica import LinkedReplica


class Panic(BaseException):
    """Like a panic in a compiled extension, this is not an ``Exception``."""


RAISED = [
    *(ValueError, TypeError, KeyError, IndexError, AttributeError, AssertionError, MemoryError),
    *(RecursionError, OverflowError, UnicodeError, OSError, EOFError, ssl.SSLError, TimeoutError),
    *(ProtocolError, JournalError, ReplicatorError, NotImplementedError, StopAsyncIteration, Panic),
]
"""Exceptions that parsing a frame or a certificate could raise."""


class LinkedAgents:
    """The agent fjord, linked to mesa and tundra, on a fake clock."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self.clock = FakeClock()
        self.network = MemoryNetwork()
        self.stack = stack
        names = ("fjord", "mesa", "tundra")
        self.members = {name: LinkedReplica(self.clock, name, names) for name in names}
        self.fjord = self.members["fjord"]
        self.tasks: list[asyncio.Task[None]] = []

    async def start(self, *, dialled: bool, dialer: Dialer | None = None) -> None:
        """Link fjord to the others; ``dialled`` means that fjord opens the links."""
        ports = {}
        for name, member in self.members.items():
            listener = self.network.listener(PeerIdentity("set", name))
            await listener.start(member.links.serve)
            self.stack.push_async_callback(listener.stop, 0.1)
            ports[name] = listener.address[1]
        for other in ("mesa", "tundra"):
            by, to = ("fjord", other) if dialled else (other, "fjord")
            peer = Peer(to, f"https://memory:{ports[to]}")
            through = dialer or self.network.dialer(PeerIdentity("set", by))
            work = self.members[by].links.keep_dialled(peer, through)
            self.tasks.append(asyncio.create_task(work))
        await self.run_for(3)

    async def run_for(self, seconds: int) -> None:
        for _ in range(seconds):
            for member in self.members.values():
                member.tick()
            await self.clock.settle(30)
            self.clock.advance(1.0)
            await self.clock.settle(30)

    def sessions(self, cluster: str) -> list[int]:
        """Return fjord's sessions with a cluster that have completed the handshake."""
        found = self.fjord.replica.sessions.items()
        return [number for number, one in found if one.cluster == cluster and one.peer]


@pytest.fixture
async def agents() -> AsyncIterator[LinkedAgents]:
    async with AsyncExitStack() as stack:
        stack.enter_context(capture_logs())  # Rendering coloured tracebacks is slow.
        made = LinkedAgents(stack)
        yield made
        for task in made.tasks:
            task.cancel()
        await asyncio.gather(*made.tasks, return_exceptions=True)


class FailingDialer:
    """A dialer whose first dials to mesa raise the given exceptions."""

    def __init__(self, dialer: Dialer) -> None:
        self.dialer = dialer
        self.failures: list[BaseException] = []

    async def dial(self, url: str, cluster: str, timeout: float) -> Link:  # noqa: ASYNC109
        if self.failures and cluster == "mesa":
            raise self.failures.pop()
        return await self.dialer.dial(url, cluster, timeout)


@pytest.mark.covers("P51", "T1")
@pytest.mark.parametrize("dialled", [True, False], ids=["dialled", "accepted"])
async def test_exception_while_handling_a_frame_closes_only_that_link(
    agents: LinkedAgents, *, dialled: bool
) -> None:
    await agents.start(dialled=dialled)
    (good,) = agents.sessions("tundra")
    read, failures = agents.fjord.replica.read, [kind("odd") for kind in RAISED]

    def failing(frame: bytes) -> m.Message:
        message = read(frame)
        if isinstance(message, m.Stop):
            raise failures.pop()
        return message

    agents.fjord.replica.read = failing  # type: ignore[method-assign]
    mesa = agents.members["mesa"]
    while failures:
        before = len(failures)
        (bad,) = agents.sessions("mesa")
        (session,) = (s for s in mesa.replica.sessions.values() if s.cluster == "fjord")
        session.say(m.Stop(agents.fjord.replica.own.origin))
        mesa.links.wake(session.number)
        await agents.run_for(1)
        assert len(failures) == before - 1
        assert bad not in agents.fjord.replica.sessions
        while not agents.sessions("mesa"):
            await agents.run_for(10)
    assert agents.sessions("tundra") == [good]
    mesa.publish("10.0.0.9")
    await agents.run_for(3)
    assert agents.fjord.visible_addresses("mesa") == ["10.0.0.9"]
    assert not any(task.done() for task in agents.tasks)


@pytest.mark.covers("P51", "T1")
async def test_exception_while_dialling_is_retried_and_spares_other_links(
    agents: LinkedAgents,
) -> None:
    failing = FailingDialer(agents.network.dialer(PeerIdentity("set", "fjord")))
    failing.failures = [kind("odd") for kind in RAISED if issubclass(kind, Exception)]
    await agents.start(dialled=True, dialer=failing)
    (good,) = agents.sessions("tundra")
    while failing.failures:
        await agents.run_for(1)
    await agents.run_for(3)
    assert agents.sessions("mesa")
    assert agents.sessions("tundra") == [good]
