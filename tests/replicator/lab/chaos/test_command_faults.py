"""Commands of the operator's: the one that mends is run whatever happened."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from replicator.errors import CheckFailedError, InputError
from replicator.lab.chaos.environment import by_command
from replicator.lab.chaos.script import Fault
from tests.replicator.cli.command import run


def fault(folder: Path, breaks: str, mends: str = "true") -> Fault:
    """Both say in the file ``log`` that they ran."""
    log = folder / "log"
    return Fault.model_validate(
        {
            "fault": "command",
            "region": "us-east-1",
            "break": ["sh", "-c", f"echo $$ >> '{log}'; {breaks}"],
            "mend": ["sh", "-c", f"echo mended >> '{log}'; {mends}"],
        }
    )


async def said(folder: Path, lines: int) -> list[str]:
    async with asyncio.timeout(10):
        while True:
            found = (folder / "log").read_text().split() if (folder / "log").exists() else []
            if len(found) >= lines:
                return found
            await asyncio.sleep(0.001)


def state(pid: str) -> str:
    return (Path("/proc") / pid / "stat").read_text().rpartition(") ")[2][0]


async def ended(pid: str) -> None:
    """Wait until a process has ended, and nobody asked how."""
    async with asyncio.timeout(10):
        while state(pid) != "Z":  # noqa: ASYNC110 - the system tells nobody
            await asyncio.sleep(0.001)


async def test_what_breaks_runs_until_the_end_and_then_what_mends(tmp_path: Path) -> None:
    async with by_command(fault(tmp_path, "exec sleep 60")):
        (pid,) = await said(tmp_path, 1)
        os.kill(int(pid), 0)
    assert await said(tmp_path, 2) == [pid, "mended"]
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid), 0)


async def test_what_was_broken_is_mended_when_the_run_is_interrupted(tmp_path: Path) -> None:
    async def broken() -> None:
        async with by_command(fault(tmp_path, "true")):
            await asyncio.Event().wait()

    interrupted = asyncio.create_task(broken())
    await said(tmp_path, 1)
    interrupted.cancel()
    with pytest.raises(asyncio.CancelledError):
        await interrupted
    assert (await said(tmp_path, 2))[1] == "mended"


@pytest.mark.parametrize(
    ("breaks", "mends", "told"),
    [
        ("exit 3", "true", "exited with status 3"),
        ("true", "exit 4", "exited with status 4; manually undo"),
    ],
)
async def test_a_command_that_fails_ends_the_run_after_all_was_mended(
    tmp_path: Path, breaks: str, mends: str, told: str
) -> None:
    async def broken() -> None:
        async with by_command(fault(tmp_path, breaks, mends)):
            (pid,) = await said(tmp_path, 1)
            await ended(pid)

    with pytest.raises(CheckFailedError, match=told):
        await broken()
    assert (await said(tmp_path, 2))[1] == "mended"


async def test_a_file_that_is_no_program_is_told(tmp_path: Path) -> None:
    text = tmp_path / "text"
    text.touch(mode=0o755)
    about = {"fault": "command", "region": "us-east-1", "mend": ["true"], "break": [str(text)]}
    with pytest.raises(InputError, match="cannot be run: Exec format error"):
        async with by_command(Fault.model_validate(about)):
            pass


def test_a_program_that_is_missing_is_told_before_anything_is_started(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    script = tmp_path / "script.yaml"
    script.write_text(
        "faults: [{fault: command, region: us-east-1, break: ['true'], mend: [no-such]}]"
    )
    done = run(capsys, "chaos", script)
    assert done.status == 2
    assert done.error == (
        "command us-east-1 (true) for 10s: program no-such was not found; "
        "add it to PATH or use its full path"
    )
