"""The contract shared by the SQLite journal and the in-memory test journal."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crdt import Entry
from replicator.agent.storage.journal import Journal, OwnState, RemoteState, StoredBatch
from replicator.errors import JournalError
from replicator.gossip.replication.effects import Store
from tests.support.memory_journal import Disk, MemoryJournal

ADD, REMOVE = 0, 1
LARGEST = 2**63 - 1
Open = Callable[[], Awaitable[Journal]]


def batch(
    *entries: Entry, stamp: int = 1, floor: int = 0, head: bytes | None = b"head"
) -> StoredBatch:
    return StoredBatch(1, stamp + 5, stamp, head, entries, floor)


def commit(
    *entries: Entry,
    cluster: str = "mesa",
    head: bytes = b"h",
    floor: int = 0,
    replace: bool = False,
) -> Store:
    return Store(cluster, head, b"record", entries, floor, replace)


@pytest.fixture(params=["sqlite", "memory"])
async def reopen(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Open]:
    """Return a function that closes the current journal and reopens the same storage."""
    disk = Disk()
    current: list[Journal] = []

    async def again() -> Journal:
        if current:
            await current.pop().close()
        kind = request.param
        current.append(
            MemoryJournal(disk) if kind == "memory" else await Journal.open(tmp_path / "state")
        )
        return current[0]

    yield again
    await current[0].close()


async def test_a_new_journal_is_empty(reopen: Open) -> None:
    journal = await reopen()
    assert await journal.load() == (None, [])
    assert await journal.recall("uid") is None


async def test_own_state_survives_a_restart_exactly(reopen: Open) -> None:
    entries = ((b"\x00\xff", 1, ADD, b""), (b"e" * 65_536, LARGEST, ADD, bytes(range(256))))
    await (await reopen()).persist_own(StoredBatch(LARGEST, LARGEST, LARGEST, b"", entries, 0))
    state = OwnState(LARGEST, LARGEST, LARGEST, b"", list(entries))
    assert await (await reopen()).load() == (state, [])


async def test_entries_are_loaded_in_stamp_order(reopen: Open) -> None:
    journal = await reopen()
    await journal.persist_own(
        batch((b"a", 3, ADD, b"x"), (b"c", 1, ADD, b"x"), (b"b", 2, ADD, b"x"))
    )
    own, _ = await journal.load()
    assert own is not None
    assert [entry[1] for entry in own.entries] == [1, 2, 3]


async def test_a_later_entry_replaces_an_earlier_one(reopen: Open) -> None:
    journal = await reopen()
    await journal.persist_own(batch((b"a", 1, ADD, b"x"), (b"b", 2, ADD, b"x")))
    await journal.persist_own(batch((b"a", 3, REMOVE, b"\xc0"), stamp=3, head=b"later"))
    expected = OwnState(1, 8, 3, b"later", [(b"b", 2, ADD, b"x"), (b"a", 3, REMOVE, b"\xc0")])
    assert (await journal.load())[0] == expected


async def test_a_batch_without_a_head_keeps_the_stored_head(reopen: Open) -> None:
    journal = await reopen()
    await journal.persist_own(batch((b"a", 1, ADD, b"x"), head=None))
    own, _ = await journal.load()
    assert own is not None
    assert own.head is None
    await journal.persist_own(batch(head=b"first"))
    await journal.persist_own(batch((b"b", 2, ADD, b"x"), stamp=2, head=None))
    own, _ = await (await reopen()).load()
    assert own is not None
    assert (own.head, own.last_stamp, len(own.entries)) == (b"first", 2, 2)


@pytest.mark.parametrize("floor", [1, 2, 3])
async def test_raising_the_floor_deletes_tombstones_but_no_live_entries(
    reopen: Open, floor: int
) -> None:
    journal = await reopen()
    live = (b"live", 1, ADD, b"x")
    dead = (b"dead", 2, REMOVE, b"\xc0")
    await journal.persist_own(batch(live, dead))
    await journal.persist_own(batch(stamp=4, floor=floor))
    await journal.persist_remote([commit(live, dead)])
    await journal.persist_remote([commit(floor=floor)])
    own, remotes = await (await reopen()).load()
    kept = [live] if floor >= 2 else [live, dead]
    assert own is not None
    assert own.entries == kept
    assert remotes[0].entries == kept


async def test_a_tombstone_at_the_floor_of_its_own_batch_is_not_stored(reopen: Open) -> None:
    journal = await reopen()
    dead = (b"dead", 2, REMOVE, b"\xc0")
    await journal.persist_own(batch(dead, floor=2))
    await journal.persist_remote([commit(dead, floor=2)])
    own, remotes = await journal.load()
    assert own is not None
    assert own.entries == remotes[0].entries == []


async def test_a_remote_delta_adds_to_the_stored_origin_and_a_snapshot_replaces_it(
    reopen: Open,
) -> None:
    journal = await reopen()
    await journal.persist_remote([commit((b"a", 1, ADD, b"x"), (b"b", 2, ADD, b"y"))])
    await journal.persist_remote([commit((b"b", 3, ADD, b"z"), head=b"h2")])
    delta = RemoteState("mesa", b"h2", b"record", [(b"a", 1, ADD, b"x"), (b"b", 3, ADD, b"z")])
    assert await journal.load() == (None, [delta])
    await journal.persist_remote([commit((b"c", 1, ADD, b"w"), head=b"h3", replace=True)])
    snapshot = RemoteState("mesa", b"h3", b"record", [(b"c", 1, ADD, b"w")])
    assert await (await reopen()).load() == (None, [snapshot])


async def test_origins_are_stored_separately_and_loaded_in_name_order(reopen: Open) -> None:
    journal = await reopen()
    entry = (b"same", 1, ADD, b"x")
    await journal.persist_remote([commit(entry, cluster="mesa"), commit(entry, cluster="fjord")])
    await journal.persist_remote([commit(cluster="mesa", replace=True)])
    _, remotes = await journal.load()
    found = [(state.cluster, state.entries) for state in remotes]
    assert found == [("fjord", [entry]), ("mesa", [])]


async def test_commits_in_one_call_are_applied_in_order(reopen: Open) -> None:
    journal = await reopen()
    first, second = (b"a", 1, ADD, b"x"), (b"b", 2, ADD, b"y")
    await journal.persist_remote([commit(first), commit(second, replace=True), commit(first)])
    assert (await journal.load())[1][0].entries == [first, second]


async def test_interleaved_commits_in_one_call_leave_each_origin_at_its_last_head(
    reopen: Open,
) -> None:
    journal = await reopen()
    live, dead = (b"a", 1, ADD, b"x"), (b"b", 3, REMOVE, b"\xc0")
    updated, recent = (b"a", 4, ADD, b"y"), (b"c", 5, REMOVE, b"\xc0")
    await journal.persist_remote(
        [
            commit(live, (b"b", 2, ADD, b"x"), head=b"h1"),
            commit(live, dead, cluster="fjord", head=b"f1"),
            commit(dead, head=b"h2"),
            commit(updated, recent, head=b"h3", floor=3),
        ]
    )
    assert (await journal.load())[1] == [
        RemoteState("fjord", b"f1", b"record", [live, dead]),
        RemoteState("mesa", b"h3", b"record", [updated, recent]),
    ]


async def test_an_origin_written_in_chunks_replaces_the_stored_one_only_when_finished(
    reopen: Open,
) -> None:
    journal = await reopen()
    old, new, last = (b"old", 1, ADD, b"x"), (b"new", 2, ADD, b"y"), (b"last", 4, ADD, b"z")
    gone = (b"gone", 3, REMOVE, b"\xc0")
    await journal.persist_remote([commit(old), commit(old, cluster="tundra")])
    number = await journal.begin_remote()
    await journal.draft_remote(number, [new, gone])
    _, remotes = await journal.load()
    assert [state.entries for state in remotes] == [[old], [old]]
    await journal.persist_remote([commit(old, cluster="fjord")])
    await journal.finish_remote(number, commit(last, head=b"h2", floor=3, replace=True))
    await journal.persist_remote([commit((b"next", 5, ADD, b"w"), head=b"h3")])
    journal = await reopen()
    _, remotes = await journal.load()
    assert [(state.cluster, state.head) for state in remotes] == [
        ("fjord", b"h"),
        ("mesa", b"h3"),
        ("tundra", b"h"),
    ]
    assert [entry[0] for entry in remotes[1].entries] == [b"new", b"last", b"next"]
    assert remotes[0].entries == remotes[2].entries == [old]


async def test_an_unfinished_chunked_write_is_discarded_on_restart(reopen: Open) -> None:
    journal = await reopen()
    old = (b"old", 1, ADD, b"x")
    await journal.persist_remote([commit(old)])
    await journal.draft_remote(await journal.begin_remote(), [(b"half", 2, ADD, b"y")])
    journal = await reopen()
    assert [state.entries for state in (await journal.load())[1]] == [[old]]
    number = await journal.begin_remote()
    await journal.finish_remote(number, commit((b"a", 3, ADD, b"x"), cluster="fjord"))
    number = await journal.begin_remote()
    await journal.finish_remote(number, commit(cluster="tundra"))
    found = [(state.cluster, state.entries) for state in (await journal.load())[1]]
    assert found == [("fjord", [(b"a", 3, ADD, b"x")]), ("mesa", [old]), ("tundra", [])]


async def test_dropping_an_origin_deletes_only_its_data(reopen: Open) -> None:
    journal = await reopen()
    kept = commit((b"b", 3, ADD, b"2"), cluster="tundra")
    await journal.persist_remote([commit((b"a", 3, ADD, b"1")), kept])
    await journal.drop_remote(["mesa", "steppe"])
    journal = await reopen()
    _, remotes = await journal.load()
    assert [state.cluster for state in remotes] == ["tundra"]
    # A later commit for the dropped origin starts from an empty state.
    await journal.persist_remote([commit((b"c", 5, ADD, b"3"))])
    _, remotes = await (await reopen()).load()
    assert remotes[0] == RemoteState("mesa", b"h", b"record", [(b"c", 5, ADD, b"3")])


async def test_key_value_records_can_be_overwritten_and_survive_a_restart(reopen: Open) -> None:
    journal = await reopen()
    await journal.remember("uid/mesa", b"\x00one")
    await journal.remember("uid/fjord", b"")
    await journal.remember("uid/mesa", b"two")
    journal = await reopen()
    assert await journal.recall("uid/mesa") == b"two"
    assert await journal.recall("uid/fjord") == b""
    assert await journal.load() == (None, [])


async def test_a_closed_journal_rejects_calls_and_close_is_idempotent(reopen: Open) -> None:
    journal = await reopen()
    await journal.close()
    await journal.close()
    for call in (
        journal.persist_own(batch()),
        journal.persist_remote([commit()]),
        journal.load(),
        journal.remember("a", b""),
        journal.recall("a"),
    ):
        with pytest.raises(JournalError, match="closed"):
            await call


async def test_a_state_directory_cannot_be_opened_twice(reopen: Open, tmp_path: Path) -> None:
    journal = await reopen()
    with pytest.raises(JournalError, match="in use") as caught:
        await _second(journal, tmp_path / "state")
    assert caught.value.code == "journal_locked"
    assert caught.value.cure
    await journal.persist_own(batch())


async def _second(journal: Journal, folder: Path) -> Journal:
    if isinstance(journal, MemoryJournal):
        return MemoryJournal(journal.disk)
    return await Journal.open(folder)


async def test_concurrent_writes_are_applied_in_call_order(reopen: Open) -> None:
    journal = await reopen()
    calls = [journal.persist_own(batch((b"a", n, ADD, b"%d" % n), stamp=n)) for n in range(1, 20)]
    seconds = await asyncio.gather(*calls)
    assert min(seconds) >= 0.0
    own, _ = await journal.load()
    assert own is not None
    assert (own.last_stamp, own.entries) == (19, [(b"a", 19, ADD, b"19")])


_ENTRY = st.tuples(
    st.sampled_from([b"a", b"b", b"c", b"d"]),
    st.integers(0, 6),
    st.sampled_from([ADD, REMOVE]),
    st.binary(max_size=3),
)
_STEP = st.one_of(
    st.builds(
        lambda entries, floor, stamp: batch(*entries, floor=floor, stamp=stamp),
        st.lists(_ENTRY, max_size=4),
        st.integers(0, 6),
        st.integers(0, 9),
    ),
    st.builds(
        lambda entries, floor, replace, cluster: commit(
            *entries, floor=floor, replace=replace, cluster=cluster
        ),
        st.lists(_ENTRY, max_size=4),
        st.integers(0, 6),
        st.booleans(),
        st.sampled_from(["mesa", "fjord"]),
    ),
)


@pytest.mark.extended
@settings(max_examples=40, deadline=None)
@given(steps=st.lists(_STEP, max_size=8))
async def test_sqlite_and_memory_journals_agree_after_any_writes(
    tmp_path_factory: pytest.TempPathFactory, steps: list[StoredBatch | Store]
) -> None:
    folder = tmp_path_factory.mktemp("state")
    journals = [await Journal.open(folder), MemoryJournal()]
    try:
        for journal in journals:
            for step in steps:
                if isinstance(step, StoredBatch):
                    await journal.persist_own(step)
                else:
                    await journal.persist_remote([step])
        on_disk, in_memory = [_comparable(await journal.load()) for journal in journals]
        assert on_disk == in_memory
    finally:
        for journal in journals:
            await journal.close()


def _comparable(loaded: tuple[OwnState | None, list[RemoteState]]) -> object:
    own, remotes = loaded
    version = own and (own.epoch, own.ceiling, own.last_stamp, own.head)
    entries = own and sorted(own.entries)
    return version, entries, [(r.cluster, r.head, sorted(r.entries)) for r in remotes]


async def test_injected_failures_leave_the_memory_journal_unchanged() -> None:
    journal = MemoryJournal()
    journal.fail(JournalError("no space", code="journal_full"), times=2)
    with pytest.raises(JournalError, match="no space"):
        await journal.persist_own(batch((b"a", 1, ADD, b"x")))
    with pytest.raises(JournalError, match="no space"):
        await journal.persist_remote([commit((b"a", 1, ADD, b"x"))])
    assert await journal.load() == (None, [])
    assert journal.commits == 0
    await journal.persist_own(batch())
    assert journal.commits == 1
