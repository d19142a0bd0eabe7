"""The recorder writes remote origins to the journal in the background and retries failures."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence

import pytest

from crdt import Entry, Origin, OriginSet
from replicator.agent.storage.recorder import GATHER_SECONDS, Recorder
from replicator.errors import JournalError
from replicator.gossip.origins.remote_origin import ChunkOutcome, RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode_head, encode_head, encode_record
from replicator.gossip.replication.effects import Drop, Store
from testbed.signers import FakeVerifier
from tests.support.clock import FakeClock
from tests.support.memory_journal import Disk, MemoryJournal
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

FJORD = "fjord"
FULL = JournalError("no room", code="journal_full")


async def test_a_dropped_origin_is_deleted_and_can_be_stored_again() -> None:
    journal = MemoryJournal(Disk())
    recorder = Recorder(journal, {}, FakeClock())
    mesa, tundra = "mesa", "tundra"

    def stored(origin: Origin, head: bytes) -> None:
        recorder.store(Store(origin, head, b"record", ((head, 1, 0, b""),), 0, replace=True))

    stored(mesa, b"1")
    stored(tundra, b"1")
    assert await recorder.flush()
    stored(mesa, b"2")
    recorder.drop(mesa)
    assert await recorder.flush()
    assert journal.disk.contents.remotes.keys() == {tundra}
    recorder.drop(tundra)
    stored(tundra, b"3")
    assert await recorder.flush()
    assert journal.disk.contents.remotes[tundra].head == b"3"
    assert journal.disk.contents.remotes[tundra].entries.keys() == {b"3"}


async def test_a_failed_deletion_of_an_origin_from_the_journal_is_retried() -> None:
    journal = MemoryJournal(Disk())
    mesh = ReplicaMesh("fjord")
    node, author = mesh["fjord"], ScriptedOrigin(mesh, "mesa")
    node.publish()
    peer = ScriptedPeer(node, "mesa")
    peer.hello()
    author.publish("10.20.1.4")
    peer.serve(author)
    recorder = Recorder(journal, node.replica.remotes, FakeClock())
    (store,) = node.disk.unsynced
    recorder.store(store)
    assert await recorder.flush()
    # A commit fails on a full disk, the origin is dropped, and the drop fails too.
    journal.fail(FULL, times=2)
    recorder.store(store)
    assert not await recorder.flush()
    del node.replica.remotes["mesa"]
    recorder.drop("mesa")
    assert not await recorder.flush()
    assert str(recorder.failing) == "no room"
    assert "mesa" in journal.disk.contents.remotes
    assert await recorder.flush()
    assert journal.disk.contents.remotes == {}
    assert recorder.failing is None


async def test_a_failed_commit_is_retried_only_if_its_origin_still_exists() -> None:
    journal = MemoryJournal(Disk())
    mesh = ReplicaMesh("fjord")
    author = ScriptedOrigin(mesh, "mesa")
    author.publish("10.20.1.4")
    remotes = mesh["fjord"].replica.remotes
    recorder = Recorder(journal, remotes, FakeClock())
    peer = ScriptedPeer(mesh["fjord"], "mesa")
    peer.hello()
    peer.serve(author)
    (store,) = mesh["fjord"].disk.unsynced
    journal.fail(FULL)
    recorder.store(store)
    assert not await recorder.flush()
    kept = remotes.pop("mesa")
    assert await recorder.flush()
    assert journal.disk.contents.remotes == {}
    journal.fail(FULL)
    recorder.store(store)
    assert not await recorder.flush()
    remotes["mesa"] = kept
    assert await recorder.flush()
    assert journal.disk.contents.remotes.keys() == {"mesa"}


class InstrumentedJournal(MemoryJournal):
    """Records the size of each write, and can run a hook before one."""

    def __init__(self) -> None:
        super().__init__(Disk())
        self.sizes: list[int] = []
        self.before: dict[int, Callable[[], None]] = {}

    def _write(self, entries: Sequence[Entry]) -> None:
        self.sizes.append(len(entries))
        self.before.pop(len(self.sizes), lambda: None)()

    async def draft_remote(self, number: int, entries: Sequence[Entry]) -> None:
        self._write(entries)
        await super().draft_remote(number, entries)

    async def finish_remote(self, number: int, commit: Store) -> None:
        self._write(commit.entries)
        await super().finish_remote(number, commit)


class LargeOrigin:
    """A large remote origin and the recorder that stores it."""

    def __init__(self) -> None:
        self.author = ScriptedOrigin(ReplicaMesh(), "mesa")
        self.remote = RemoteOrigin(self.author.own.origin)
        self.journal = InstrumentedJournal()
        remotes = {self.remote.origin: self.remote}
        self.recorder = Recorder(self.journal, remotes, FakeClock(), slice_bytes=5000)

    def take(self, *addresses: str, after: int = 0) -> None:
        """Commit ``addresses`` and queue them for storage."""
        self.author.publish(*addresses)
        transfer = self.author.transfer(after, snapshot=not after)
        taken = self.remote.take(transfer, FakeVerifier(), self.author.record)
        head = self.remote.head
        assert taken.outcome is ChunkOutcome.COMMITTED
        assert head is not None
        packed = encode_head(head), encode_record(self.author.record)
        entries = None if taken.replaced else taken.entries
        self.recorder.keep(Store(head.origin, *packed, entries, head.floor, replace=not after))

    def is_complete(self) -> bool:
        """Return whether the stored entries match the stored head and the latest root."""
        (kept,) = self.journal.disk.contents.remotes.values()
        head = decode_head(kept.head)
        elements = OriginSet.restored(head.version, head.floor, kept.entries.values())
        return (elements.root(), len(elements)) == (self.author.head.root, head.count)


def addresses(count: int) -> list[str]:
    return [f"10.20.{at >> 8}.{at & 255}" for at in range(count)]


@pytest.mark.covers("P44")
async def test_a_large_origin_is_stored_in_chunks() -> None:
    stored = LargeOrigin()
    stored.take(*addresses(200))
    assert await stored.recorder.flush()
    assert stored.is_complete()
    assert sum(stored.journal.sizes) == 201
    assert len(stored.journal.sizes) == 3
    assert max(stored.journal.sizes) < 80


async def test_a_commit_during_a_chunked_write_is_also_stored() -> None:
    for when in (1, 2, 3):
        stored = LargeOrigin()
        stored.take(*addresses(200))

        def later(stored: LargeOrigin = stored) -> None:
            stored.take(*addresses(190), "10.99.0.1", after=stored.author.head.stamp)

        stored.journal.before[when] = later
        assert await stored.recorder.flush()
        assert not stored.journal.before
        assert await stored.recorder.flush()
        assert stored.is_complete()


async def test_a_snapshot_received_during_a_chunked_write_restarts_the_write() -> None:
    stored = LargeOrigin()
    stored.take(*addresses(200))

    def later() -> None:
        own = stored.author.own
        own.move_floor(own.elements.version.stamp, stored.author.wall_ns)
        stored.take(*addresses(100))

    stored.journal.before[1] = later
    assert await stored.recorder.flush()
    assert stored.is_complete()
    assert sum(stored.journal.sizes[1:]) == len(stored.remote.elements)


async def test_a_failed_chunked_write_is_retried() -> None:
    stored = LargeOrigin()
    stored.take(*addresses(200))
    stored.journal.fail(FULL)
    assert not await stored.recorder.flush()
    stored.journal.before[len(stored.journal.sizes) + 3] = lambda: stored.journal.fail(FULL)
    assert not await stored.recorder.flush()
    assert await stored.recorder.flush()
    assert stored.is_complete()


async def test_an_origin_dropped_during_a_chunked_write_is_not_stored() -> None:
    stored = LargeOrigin()
    stored.take(*addresses(200))

    def later() -> None:
        stored.recorder._remotes.clear()
        stored.recorder.keep(Drop(stored.remote.origin))

    stored.journal.before[1] = later
    assert await stored.recorder.flush()
    assert stored.journal.disk.contents.remotes == {}


async def test_the_whole_origin_is_rewritten_after_a_failed_write() -> None:
    mesh = ReplicaMesh()
    author = ScriptedOrigin(mesh, "fjord")
    remote = RemoteOrigin(FJORD)
    journal = MemoryJournal()
    recorder = Recorder(journal, {FJORD: remote}, FakeClock())

    def taken(chunk: m.Transfer) -> Store:
        found = remote.take(chunk, FakeVerifier(), author.record)
        assert found.outcome is ChunkOutcome.COMMITTED
        assert remote.head is not None
        head, record = encode_head(remote.head), encode_record(author.record)
        floor = remote.head.floor
        return Store(FJORD, head, record, found.entries, floor, replace=found.replaced)

    first = author.publish("10.20.1.4", "10.20.1.5")
    journal.fail(JournalError("no room", code="journal_full"))
    recorder.store(taken(author.transfer()))
    assert not await recorder.flush()
    author.publish("10.20.1.4")
    recorder.store(taken(author.transfer(first.stamp, snapshot=False)))
    assert await recorder.flush()
    _, (stored,) = await journal.load()
    again = RemoteOrigin(FJORD)
    head, record = author.head, author.record
    assert again.restore(OriginSet.restored(head.version, head.floor, stored.entries), head, record)


@pytest.fixture
async def recording() -> AsyncIterator[tuple[Recorder, FakeClock, list[list[bytes]]]]:
    """Run a recorder. Yield it, its clock and the heads in each of its transactions."""
    transactions: list[list[bytes]] = []

    class Observed(MemoryJournal):
        async def persist_remote(self, commits: Sequence[Store]) -> None:
            transactions.append([commit.head for commit in commits])
            await super().persist_remote(commits)

    clock = FakeClock()
    recorder = Recorder(Observed(), {}, clock)
    running = asyncio.create_task(recorder.run())
    yield recorder, clock, transactions
    running.cancel()


def commit_of(head: bytes, *, replace: bool = False) -> Store:
    return Store(FJORD, head, b"record", (), 0, replace)


async def test_deltas_share_a_transaction_that_later_deltas_do_not_postpone(recording) -> None:
    recorder, clock, transactions = recording
    for head in (b"1", b"2", b"3", b"4"):
        recorder.store(commit_of(head))
        await clock.run_for(0.6 * GATHER_SECONDS)
    assert transactions == [[b"1", b"2"], [b"3", b"4"]]
    assert clock.sleepers == 0


async def test_a_snapshot_is_written_at_once_after_the_waiting_deltas(recording) -> None:
    recorder, clock, transactions = recording
    recorder.store(commit_of(b"1"))
    recorder.store(commit_of(b"2", replace=True))
    await clock.settle()
    assert transactions == [[b"1", b"2"]]


async def test_a_full_backlog_is_written_at_once_so_that_links_keep_reading(recording) -> None:
    recorder, clock, transactions = recording
    for _ in range(1000):
        recorder.store(commit_of(b"1"))
    room = asyncio.create_task(recorder.room())
    await clock.settle()
    assert room.done()
    assert list(map(len, transactions)) == [1000]


BACKLOG = 512


class StuckOrigin(LargeOrigin):
    """A stored origin, and a recorder whose writes of commits wait for ``disk``."""

    def __init__(self):
        super().__init__()
        self.clock = FakeClock()
        self.recorder = Recorder(self.journal, {self.remote.origin: self.remote}, self.clock)
        self.disk = asyncio.Event()
        self.changes = 0
        persist = self.journal.persist_remote

        async def stuck(commits):
            await self.disk.wait()
            await persist(commits)

        self.journal.persist_remote = stuck

    def change(self, count):
        """Commit ``count`` changes, each of which replaces one of three addresses."""
        for _ in range(count):
            self.changes += 1
            self.take(*addresses(self.changes + 3)[-3:], after=self.remote.head.stamp)


@pytest.fixture
async def stuck():
    """Yield an origin whose journal began a write at the clock's current time."""
    origin = StuckOrigin()
    origin.take(*addresses(3))
    assert await origin.recorder.flush()
    origin.journal.sizes.clear()
    running = asyncio.create_task(origin.recorder.run())
    origin.change(BACKLOG)
    await origin.clock.settle()
    yield origin
    running.cancel()


@pytest.mark.slow
async def test_links_wait_for_a_slow_write_and_nothing_is_rewritten(stuck):
    stuck.change(BACKLOG)
    room = asyncio.create_task(stuck.recorder.room())
    await stuck.clock.run_for(4.9)
    assert (room.done(), stuck.recorder.obstacle()) == (False, None)
    stuck.disk.set()
    await room
    assert await stuck.recorder.flush()
    assert (stuck.is_complete(), stuck.journal.sizes) == (True, [])


@pytest.mark.extended
async def test_a_write_of_a_minute_costs_no_rewrite_while_the_backlog_has_room(stuck):
    stuck.change(BACKLOG - 1)
    await stuck.clock.run_for(60)
    await stuck.recorder.room()
    assert "has not responded" in stuck.recorder.obstacle().message
    stuck.disk.set()
    assert await stuck.recorder.flush()
    assert (stuck.is_complete(), stuck.journal.sizes) == (True, [])
    assert stuck.recorder.obstacle() is None


@pytest.mark.extended
async def test_the_journal_is_whole_again_after_a_hang_that_discarded_the_backlog(stuck):
    stuck.change(BACKLOG)
    room = asyncio.create_task(stuck.recorder.room())
    await stuck.clock.run_for(5.1)
    assert room.done()
    for _ in range(BACKLOG + 10):
        stuck.change(1)
        await stuck.recorder.room()
        assert len(stuck.recorder._waiting) < BACKLOG
    stuck.disk.set()
    await stuck.clock.settle(100)
    assert stuck.is_complete()
