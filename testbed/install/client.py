"""Runs in a pod: connects to a Service every 20 ms, and prints which cluster replied and when.

``python3 client.py NAME CLUSTERS TIMES`` connects to port 80 of ``NAME`` until ``TIMES``
consecutive replies come from the comma-separated ``CLUSTERS``, or exits with 1 after a minute.
Requests overlap and time out after a second. Each prints a line when it ends: the time in seconds,
and the reply or ``-``. Uses only the standard library.
"""

from __future__ import annotations

import asyncio
import sys
import time

EVERY = 0.02
LONGEST = 1.0
LIMIT = 60.0


async def ask(name: str) -> str:
    """Make one request on a new connection. Return an empty reply if it fails."""
    try:
        async with asyncio.timeout(LONGEST):
            reader, writer = await asyncio.open_connection(name, 80)
            answer = await reader.read()
            writer.close()
    except (OSError, TimeoutError):
        return ""
    return answer.decode().strip()


async def main(name: str, clusters: str, times: str) -> None:
    """Send requests until the expected clusters reply."""
    wanted, missing = clusters.split(","), int(times)

    async def one() -> None:
        nonlocal missing
        answer = await ask(name)
        sys.stdout.write(f"{time.monotonic():.3f} {answer or '-'}\n")
        sys.stdout.flush()
        missing = missing - 1 if answer in wanted else int(times)

    async with asyncio.timeout(LIMIT), asyncio.TaskGroup() as group:
        while missing > 0:
            group.create_task(one())
            await asyncio.sleep(EVERY)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
