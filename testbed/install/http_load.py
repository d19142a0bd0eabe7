"""HTTP client: ``python http_load.py SECONDS SLOT NAME=ADDRESS`` in a pod's network namespace.

It sends 20 requests a second, each on a new connection and with a deadline for the whole
exchange. Its arguments and output are those of ``load.py``.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import deque

import aiohttp

INTERVAL = 0.05
DEADLINE = 3.0


async def request(session: aiohttp.ClientSession, target: str) -> str:
    """Make one request and return its line."""
    name, address = target.split("=")
    began = time.monotonic()
    try:
        async with session.get(f"http://{address}/", raise_for_status=True) as response:
            reply = await response.text()
    except (aiohttp.ClientError, TimeoutError):
        reply = "-"
    return f"{began:.4f} {name} {reply}\n"


async def main(seconds: str, _slot: str, target: str) -> None:
    """Send requests for the given number of seconds."""
    pending: deque[asyncio.Task[str]] = deque()
    end = time.monotonic() + float(seconds)
    connector = aiohttp.TCPConnector(force_close=True, limit=0)
    timeout = aiohttp.ClientTimeout(total=DEADLINE)
    async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
        while time.monotonic() < end:
            await asyncio.sleep(INTERVAL)
            pending.append(asyncio.create_task(request(session, target)))
            while pending[0].done():
                sys.stdout.write(pending.popleft().result())
            sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
