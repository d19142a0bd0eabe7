"""Heap trimming, measured in a subprocess."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

HOLES = """
import asyncio, pathlib
from replicator.agent.heap import TRIM_SECONDS, keep_trimmed

def pages():
    return int(pathlib.Path("/proc/self/statm").read_text().split()[1])

async def main():
    loop, now = asyncio.get_running_loop(), 0.0
    loop.time = lambda: now
    keep_trimmed()
    for _ in range(2):
        before = pages()
        kept = [b"x" * 50_000 + bytes(size % 2) for size in range(400)][19::20]
        grown, now = pages() - before, now + TRIM_SECONDS + 1
        for _ in range(3):
            await asyncio.sleep(0)
        print((pages() - before) / grown)

asyncio.run(main())
"""


def printed(program: str) -> list[str]:
    return subprocess.check_output([sys.executable, "-c", program], text=True).split()


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc needs trimming")
def test_freed_heap_memory_is_periodically_returned_to_the_os() -> None:
    assert [float(left) < 0.25 for left in printed(HOLES)] == [True, True]
