"""A corrupt, full, read-only or locked state directory gives a clear error and is never reset."""

import errno
import os
import resource
import sqlite3
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from replicator.agent.storage.database import explain
from replicator.agent.storage.journal import Journal, StoredBatch
from replicator.errors import JournalError
from replicator.gossip.replication.effects import Store
from tests.support.slow_cases import slow_after_first

NOBODY = 65_534


def batch(first: int, count: int = 400, size: int = 100) -> StoredBatch:
    entries = tuple((b"element %d" % n, n, 0, b"v" * size) for n in range(first, first + count))
    return StoredBatch(1, first + count, first + count, b"head", entries, 0)


def remote(first: int, count: int = 400) -> Store:
    entries = tuple((b"element %d" % n, n, 0, b"w" * 100) for n in range(first, first + count))
    return Store("mesa", b"head", b"record", entries, 0, replace=False)


async def populate(folder: Path) -> None:
    journal = await Journal.open(folder)
    await journal.persist_own(batch(1))
    await journal.persist_remote([remote(1)])
    await journal.remember("uid", b"12345")
    await journal.close()


async def load_error(folder: Path) -> JournalError:
    """The error of opening or loading ``folder``."""
    with pytest.raises(JournalError) as caught:
        await read_all(folder)
    assert caught.value.cure
    return caught.value


async def read_all(folder: Path) -> object:
    journal = await Journal.open(folder)
    try:
        return await journal.load(), await journal.recall("uid")
    finally:
        await journal.close()


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in sorted(folder.glob("*.db"))}


@pytest.mark.parametrize("name", ["own.db", "remote.db"])
@pytest.mark.parametrize("size", [0, 1, 100, 4096, 8192, 20_000])
async def test_a_truncated_journal_is_rejected_and_not_modified(
    tmp_path: Path, name: str, size: int
) -> None:
    await populate(tmp_path)
    os.truncate(tmp_path / name, size)
    before = contents(tmp_path)
    error = await load_error(tmp_path)
    assert error.code == "journal_corrupt"
    assert name in error.message
    assert "move the whole state directory aside" in error.cure
    assert contents(tmp_path) == before


@pytest.mark.extended
@pytest.mark.covers("P29")
@pytest.mark.parametrize("name", slow_after_first(["own.db", "remote.db"]))
async def test_a_flipped_bit_in_a_journal_file_is_detected_or_changes_no_loaded_data(
    tmp_path: Path, name: str
) -> None:
    """Flip a bit in every 397th byte. A flip in free space changes nothing."""
    await populate(tmp_path)
    path = tmp_path / name
    good, expected = path.read_bytes(), await read_all(tmp_path)
    found = 0
    for offset in range(0, len(good), 397):
        damaged = bytearray(good)
        damaged[offset] ^= 0x10
        path.write_bytes(damaged)
        found += await _detected(tmp_path, expected)
    assert found > len(good) / 397 / 2


async def _detected(folder: Path, expected: object) -> bool:
    try:
        seen = await read_all(folder)
    except JournalError as error:
        return error.code in {"journal_corrupt", "journal_newer"}
    assert seen == expected
    return False


async def test_a_text_file_in_place_of_the_journal_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "own.db").write_bytes(b"not a database at all" * 400)
    assert (await load_error(tmp_path)).code == "journal_corrupt"


async def test_a_database_of_another_program_is_rejected(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "own.db")) as other:
        other.execute("CREATE TABLE theirs (a)")
        other.commit()
    assert "no schema" in (await load_error(tmp_path)).message


async def test_a_journal_without_its_schema_row_is_rejected(tmp_path: Path) -> None:
    await populate(tmp_path)
    with closing(sqlite3.connect(tmp_path / "own.db")) as other:
        other.execute("DELETE FROM meta")
        other.commit()
    assert "schema row is missing" in (await load_error(tmp_path)).message


async def test_a_newer_schema_is_rejected_with_both_version_numbers(tmp_path: Path) -> None:
    await populate(tmp_path)
    with closing(sqlite3.connect(tmp_path / "remote.db")) as other:
        other.execute("UPDATE meta SET value = 7")
        other.commit()
    error = await load_error(tmp_path)
    assert error.code == "journal_newer"
    assert "has schema 7, but this release supports up to 1" in error.message


async def test_a_wal_without_its_database_is_rejected(tmp_path: Path) -> None:
    await populate(tmp_path)
    (tmp_path / "own.db").rename(tmp_path / "own.db-wal")
    error = await load_error(tmp_path)
    assert error.code == "journal_corrupt"
    assert not (tmp_path / "own.db").exists()


async def test_a_temporary_file_left_by_a_crash_does_not_prevent_creation(tmp_path: Path) -> None:
    (tmp_path / "own.db.new").write_bytes(b"half")
    assert await read_all(tmp_path) == ((None, []), None)


@pytest.mark.covers("P29")
@pytest.mark.parametrize("tail", [0, 1, 31, 33, 4000, 4152])
async def test_a_truncated_wal_loses_only_whole_batches(tmp_path: Path, tail: int) -> None:
    journal = await Journal.open(tmp_path / "live")
    for number in range(5):
        await journal.persist_own(batch(number * 10 + 1, count=10))
    folder = tmp_path / "copy"
    folder.mkdir()
    for name in ("own.db", "own.db-wal"):
        (folder / name).write_bytes((tmp_path / "live" / name).read_bytes())
    await journal.close()
    log = folder / "own.db-wal"
    os.truncate(log, log.stat().st_size - tail)
    journal = await Journal.open(folder)
    own, _ = await journal.load()
    await journal.close()
    assert own is not None
    assert len(own.entries) == own.last_stamp - 1
    assert own.last_stamp == (51 if tail == 0 else 41)


async def test_a_file_in_place_of_the_state_directory_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.touch()
    assert (await load_error(path)).code == "journal_not_a_folder"
    assert (await load_error(path / "below")).code == "journal_not_a_folder"


@contextmanager
def unprivileged() -> Iterator[Path]:
    """Yield a world-readable directory while running without root privileges."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        was = os.geteuid()
        try:
            if was == 0:
                os.seteuid(NOBODY)
            yield folder
        finally:
            os.seteuid(was)
            for path in [folder, *folder.rglob("*")]:
                path.chmod(0o755)


async def test_a_read_only_state_directory_is_rejected() -> None:
    with unprivileged() as folder:
        os.seteuid(os.getuid())
        (folder / "state").mkdir(mode=0o555)
        if os.getuid() == 0:
            os.seteuid(NOBODY)
        error = await load_error(folder / "state")
        missing = await load_error(folder / "state" / "below")
    assert error.code == missing.code == "journal_read_only"
    assert "writable" in error.cure


@pytest.mark.covers("P29")
async def test_read_only_journal_files_are_rejected_at_startup() -> None:
    with unprivileged() as folder:
        os.seteuid(os.getuid())
        state = folder / "state"
        await populate(state)
        for path in [state, *state.iterdir()]:
            path.chmod(0o777 if path == state else 0o444)
        if os.getuid() == 0:
            os.seteuid(NOBODY)
        error = await load_error(state)
    assert error.code == "journal_read_only"


@pytest.mark.covers("P29")
async def test_a_disk_error_rolls_back_the_batch_and_the_journal_stays_usable(
    tmp_path: Path,
) -> None:
    """A file size limit simulates the failing disk."""
    journal = await Journal.open(tmp_path)
    await journal.persist_own(batch(1, count=10))
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    size = (tmp_path / "own.db-wal").stat().st_size
    resource.setrlimit(resource.RLIMIT_FSIZE, (size + 8192, limits[1]))
    try:
        with pytest.raises(JournalError, match="disk I/O error") as caught:
            await journal.persist_own(batch(100, count=1000))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert caught.value.cure
    own, _ = await journal.load()
    assert own is not None
    assert (own.last_stamp, len(own.entries)) == (11, 10)
    await journal.persist_own(batch(100, count=1000))
    await journal.close()
    journal = await Journal.open(tmp_path)
    own, _ = await journal.load()
    await journal.close()
    assert own is not None
    assert len(own.entries) == 1010


def _fill(connection: sqlite3.Connection) -> None:
    connection.execute("PRAGMA max_page_count = 3")
    connection.execute("CREATE TABLE t (a)")
    connection.execute("INSERT INTO t VALUES (zeroblob(100000))")


def _write_read_only(connection: sqlite3.Connection) -> None:
    connection.execute("PRAGMA query_only = on")
    connection.execute("CREATE TABLE t (a)")


def _misspell(connection: sqlite3.Connection) -> None:
    connection.execute("SELEKT")


@pytest.mark.parametrize(
    ("work", "code"),
    [
        (_fill, "journal_full"),
        (_write_read_only, "journal_read_only"),
        (_misspell, "journal_failed"),
    ],
)
def test_each_sqlite_error_maps_to_a_code_and_a_fix(
    work: Callable[[sqlite3.Connection], None], code: str
) -> None:
    with closing(sqlite3.connect(":memory:")) as connection:
        with pytest.raises(sqlite3.Error) as caught:
            work(connection)
        error = explain(caught.value, Path("own.db"))
    assert error.code == code
    assert "own.db" in error.message
    assert error.cure


async def test_a_database_locked_by_another_program_is_named_in_the_error(tmp_path: Path) -> None:
    await populate(tmp_path)
    with closing(sqlite3.connect(tmp_path / "own.db", isolation_level=None)) as other:
        other.execute("PRAGMA locking_mode = EXCLUSIVE")
        other.execute("BEGIN EXCLUSIVE")
        error = await load_error(tmp_path)
    assert error.code == "journal_locked"
    assert "own.db" in error.message


_HOLD = """
import asyncio, sys
from pathlib import Path
from replicator.agent.storage.journal import Journal
async def main():
    await Journal.open(Path(sys.argv[1]))
    print("open", flush=True)
    await asyncio.to_thread(sys.stdin.read)
asyncio.run(main())
"""


def _holder(folder: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", _HOLD, str(folder)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


@pytest.mark.extended
async def test_a_second_agent_is_rejected_with_the_pid_of_the_first(tmp_path: Path) -> None:
    with _holder(tmp_path) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == "open\n"
        error = await load_error(tmp_path)
        assert error.code == "journal_locked"
        assert f"process {other.pid}" in error.message
        (tmp_path / "agent.pid").write_text("?")
        assert "another agent" in (await load_error(tmp_path)).message
        other.kill()
    assert await read_all(tmp_path) == ((None, []), None)


@pytest.mark.slow
async def test_the_wal_stays_under_24_mib_during_repeated_writes_and_is_removed_on_close(
    tmp_path: Path,
) -> None:
    journal = await Journal.open(tmp_path)
    for _ in range(60):
        await journal.persist_remote([remote(1, count=3000)])
    size = (tmp_path / "remote.db-wal").stat().st_size
    await journal.close()
    assert size < 24 << 20
    assert not (tmp_path / "remote.db-wal").exists()


async def test_a_head_and_its_entries_are_written_in_one_transaction(tmp_path: Path) -> None:
    journal = await Journal.open(tmp_path)
    good = Store("mesa", b"head 1", b"record", ((b"e", 1, 0, b"v"),), 0, replace=False)
    bad = Store("mesa", b"head 2", b"record", ((b"e", 2, 0, b"w"),), 0, replace=False)
    await journal.persist_remote([good])
    other = sqlite3.connect(tmp_path / "remote.db")
    other.execute(
        "CREATE TRIGGER full BEFORE INSERT ON entries WHEN NEW.stamp = 2"
        " BEGIN SELECT RAISE(ABORT, 'no room'); END"
    )
    other.commit()
    with pytest.raises(JournalError):
        await journal.persist_remote([bad])
    other.execute("DROP TRIGGER full")
    other.commit()
    other.close()
    _, (stored,) = await journal.load()
    assert (stored.head, stored.entries) == (b"head 1", [(b"e", 1, 0, b"v")])
    await journal.close()


async def test_a_large_batch_is_stored_within_the_999_variables_of_sqlite_3_31(
    tmp_path, monkeypatch
):
    connect = sqlite3.connect

    def with_old_limit(*arguments, **options):
        connection = connect(*arguments, **options)
        connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 999)
        return connection

    async def stored(folder):
        journal = await Journal.open(folder)
        await journal.persist_own(batch(1, 1300))
        await journal.persist_remote([remote(1, 1300)])
        await journal.close()
        return await read_all(folder)

    expected = await stored(tmp_path / "new")
    monkeypatch.setattr(sqlite3, "connect", with_old_limit)
    assert await stored(tmp_path / "old") == expected


LARGE_CHANGE = """
import asyncio, sys
from pathlib import Path
from replicator.agent.storage.journal import Journal, StoredBatch

async def main(folder):
    journal = await Journal.open(folder)
    for size in (300, 200):
        entries = tuple((b"element %d" % n, n, 0, b"v" * size) for n in range(1, 20_001))
        await journal.persist_own(StoredBatch(1, 20_001, 20_001, b"head", entries, 0))
    await journal.load()
    await journal.close()

asyncio.run(main(Path(sys.argv[1])))
"""


@pytest.mark.slow
def test_a_large_change_needs_no_temporary_directory(tmp_path):
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    os.utime(scratch, ns=(0, 0))  # SQLite unlinks its temporary files, which leaves this trace.
    command = [sys.executable, "-c", LARGE_CHANGE, str(tmp_path / "state")]
    subprocess.run(command, env=os.environ | {"SQLITE_TMPDIR": str(scratch)}, check=True)
    assert scratch.stat().st_mtime_ns == 0


async def test_a_journal_that_cannot_be_looked_up_is_not_replaced_with_an_empty_one(
    tmp_path, monkeypatch
):
    await populate(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.glob("*.db")}
    failing, stat = {str(path) for path in before}, os.stat

    def fail_once(path, **options):
        if str(path) in failing:
            failing.remove(str(path))
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", fail_once)
    assert "Input/output error" in str(await load_error(tmp_path))
    assert before
    assert {path: path.read_bytes() for path in before} == before
