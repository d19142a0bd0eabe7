"""The publisher sends a batch only while it leads and after the journal has stored it."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from crdt import Change, OriginSet, StampClock
from replicator.agent.publisher import Publisher
from replicator.errors import JournalError
from replicator.gossip.origins.elements import ClusterInfo, cluster_element
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.loop import Loop
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.session import Self
from replicator.gossip.replication.startup import Start
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.clock import FakeClock
from tests.support.fake_host import FakeHost
from tests.support.memory_journal import MemoryJournal


class PublisherHarness:
    """A publisher with an in-memory journal and a switch for leadership."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.journal = MemoryJournal()
        self.own = OwnOrigin(
            "fjord", FakeSigner("fjord"), epoch=1, clock=StampClock(), elements=OriginSet()
        )
        me = Self("set", "fjord", "one", "uid", "test")
        self.replica = Replica(me, self.own, FakeVerifier(), [], 0, written=dict)
        self.host = FakeHost()
        loop = Loop(self.replica, self.host, Start(0.0, empty_state=False, configured=frozenset()))
        loop.tick(0.0, 0)
        self.announced: list[tuple[Change, ...]] = []
        self.allowed = False
        self.publisher = Publisher(
            loop,
            self.journal,
            self.clock,
            self.announced.append,
            allowed=lambda: self.allowed,
            timed=lambda _, __: None,
        )
        self.task = asyncio.create_task(self.publisher.run())

    def change_region(self, region: str) -> None:
        about = dict([cluster_element("fjord", ClusterInfo(region, "uid", "1.0"))])
        self.own.state(None, about, self.clock.wall_ns())
        self.publisher.wake()


@pytest.fixture
async def harness() -> AsyncIterator[PublisherHarness]:
    made = PublisherHarness()
    yield made
    made.task.cancel()
    await asyncio.gather(made.task, return_exceptions=True)


async def test_nothing_is_published_without_leadership(harness: PublisherHarness) -> None:
    harness.change_region("north")
    await harness.clock.run_for(5)
    assert not harness.publisher.due
    assert harness.own.published_head is None
    harness.allowed = True
    harness.publisher.wake()
    await harness.clock.run_for(0.1)
    assert harness.own.published_head is not None
    assert harness.publisher.heads == len(harness.announced) == 1


async def test_a_batch_is_not_sent_if_leadership_ends_while_it_is_being_stored(
    harness: PublisherHarness,
) -> None:
    harness.allowed = True
    harness.change_region("north")
    await harness.clock.run_for(0.1)
    former = harness.own.published_head
    harness.journal.fail(JournalError("no room", code="journal_full"))
    harness.change_region("south")
    await harness.clock.settle()
    assert harness.publisher.failing is not None
    harness.allowed = False
    woken = len(harness.host.woken)
    await harness.clock.run_for(5)
    assert harness.publisher.failing is None
    assert harness.publisher.heads == len(harness.announced) == 1
    assert len(harness.host.woken) == woken
    assert harness.own.published_head == former


async def test_a_batch_is_not_sent_until_the_journal_has_stored_it(
    harness: PublisherHarness,
) -> None:
    number, _ = harness.replica.open_session("mesa", dialled=True, now=0.0)
    hello = m.Hello(0, "set", "mesa", "i", "uid", "test", 1 << 20)
    harness.replica.sessions[number].peer = hello
    harness.allowed = True
    harness.journal.fail(JournalError("no room", code="journal_full"))
    harness.change_region("north")
    await harness.clock.settle()
    assert harness.publisher.failing is not None
    assert harness.own.served() is None
    assert harness.host.woken == []
    await harness.clock.run_for(5)
    assert harness.own.served() is not None
