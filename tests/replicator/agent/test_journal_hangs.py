"""An agent that starts or stops waits for a slow journal, but not for one that hangs."""

import asyncio

import pytest

from replicator.agent.storage import database, journal
from replicator.agent.storage.journal import Journal, StoredBatch
from replicator.errors import JournalError
from tests.support.clock import FakeClock
from tests.support.hangs import Gate


def batch(stamp=1):
    return StoredBatch(1, stamp, stamp, b"head", (), 0)


def behind(gates, work):
    """Return ``work``, with each call waiting for the next of ``gates``."""
    remaining = iter(gates)

    def gated(*arguments):
        next(remaining, lambda: None)()
        return work(*arguments)

    return gated


async def test_final_writes_have_no_limit_while_each_takes_under_eight_seconds(
    tmp_path, monkeypatch
):
    clock = FakeClock()
    opened = await Journal.open(tmp_path, clock)
    gates = [Gate() for _ in range(3)]
    monkeypatch.setattr(journal, "_store_own", behind(gates, journal._store_own))
    writes = asyncio.gather(*(opened.persist_own(batch(stamp=stamp)) for stamp in (1, 2, 3)))
    flush = asyncio.create_task(opened.unless_hung(writes))
    for gate in gates:
        with gate:
            await gate.reached()
            await clock.run_for(7.9)
    await flush
    assert (await opened.load())[0].last_stamp == 3
    await opened.close()


async def test_closing_leaves_a_write_of_eight_seconds_behind_and_keeps_the_lock(
    tmp_path, monkeypatch
):
    clock = FakeClock()
    opened = await Journal.open(tmp_path, clock)
    with Gate() as gate:
        monkeypatch.setattr(journal, "_store_own", behind([gate], journal._store_own))
        write = asyncio.create_task(opened.persist_own(batch()))
        await gate.reached()
        await clock.run_for(5)
        closing = asyncio.create_task(opened.close())
        await clock.run_for(2.9)
        assert not closing.done()
        await clock.run_for(0.2)
        assert closing.done()
        with pytest.raises(JournalError, match="is in use"):
            await Journal.open(tmp_path)
    await write
    await opened.close()


@pytest.mark.parametrize(
    ("owner", "step", "seconds"),
    [(journal, "_lock_directory", 8), (database.Database, "_open", 60)],
)
@pytest.mark.parametrize("holds_lease", [True, False])
async def test_only_the_holder_of_a_lease_gives_up_opening_a_journal_that_hangs(
    tmp_path, monkeypatch, owner, step, seconds, holds_lease
):
    clock = FakeClock()
    with Gate() as gate:
        work = (lambda _: None) if holds_lease else getattr(owner, step)
        monkeypatch.setattr(owner, step, behind([gate], work))
        opening = asyncio.create_task(Journal.open(tmp_path, clock, holds_lease=holds_lease))
        await gate.reached()
        await clock.run_for(seconds - 0.1)
        assert not opening.done()
        await clock.run_for(1)
        assert opening.done() is holds_lease
    if holds_lease:
        with pytest.raises(JournalError, match=f"{tmp_path} has not responded"):
            await opening
    else:
        await (await opening).close()
