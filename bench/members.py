"""The processes that are measured: how those of others are run, and what each uses."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from collections.abc import Sequence
from pathlib import Path

import aiohttp

_STOP_SECONDS = 10.0
_TICKS = os.sysconf("SC_CLK_TCK")


def cpu_seconds(pid: int) -> float:
    """CPU time that a process has used since it began."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _TICKS


def status_of(folder: Path) -> dict[str, int]:
    """The numbers that the kernel has of the process or thread of a folder in /proc."""
    found = re.findall(r"(?m)^(\w+):\s+(\d+)\b", (folder / "status").read_text(encoding="utf-8"))
    return {name: int(number) for name, number in found}


def wake_ups(pid: int) -> dict[str, int]:
    """How often the first thread of a process went to sleep, and how often its others."""
    slept = {
        int(task.name): status_of(task)["voluntary_ctxt_switches"]
        for task in Path(f"/proc/{pid}/task").iterdir()
    }
    return {"loop": slept.pop(pid), "threads": sum(slept.values())}


async def scraped(port: int) -> dict[str, float]:
    """The metrics of an agent, by series."""
    async with aiohttp.request("GET", f"http://127.0.0.1:{port}/metrics") as answer:
        lines = [line.rsplit(" ", 1) for line in (await answer.text()).splitlines()]
    return {name: float(value) for name, value in lines if not name.startswith("#")}


class Processes:
    """One process a region, each in a folder of its own, ended by its pid."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._running: dict[str, asyncio.subprocess.Process] = {}

    def home(self, region: str) -> Path:
        """The folder that a region's program runs in."""
        home = self._folder / region
        home.mkdir(parents=True, exist_ok=True)
        return home

    async def launch(self, region: str, command: Sequence[str]) -> None:
        """Run it; what it says goes to the file ``log`` in its folder."""
        home = self.home(region)
        with (home / "log").open("ab") as log:
            self._running[region] = await asyncio.create_subprocess_exec(
                *command,
                cwd=home,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def check_alive(self) -> None:
        """Raise :class:`RuntimeError` with the end of its log if a program ended by itself."""
        for region, process in self._running.items():
            if process.returncode is not None:
                lines = (self.home(region) / "log").read_text(errors="replace").splitlines()
                message = f"the program of {region} ended by itself: {' / '.join(lines[-3:])}"
                raise RuntimeError(message)

    def cpu_seconds(self) -> float:
        """CPU time of all of them."""
        return sum(cpu_seconds(process.pid) for process in self._running.values())

    async def stop(self) -> None:
        """End all of them, by force after a while."""
        for process in self._running.values():
            with contextlib.suppress(ProcessLookupError):
                process.terminate()
        try:
            async with asyncio.timeout(_STOP_SECONDS):
                for process in self._running.values():
                    await process.wait()
        except TimeoutError:
            for process in self._running.values():
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
