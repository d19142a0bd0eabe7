"""HTTP client: ``python -m testbed.install.http_load SECONDS SLOT NAME=ADDRESS``.

It sends 20 requests a second, each on a new connection and with a deadline for the whole
exchange. It runs in a pod's network namespace, with the arguments and output of ``load.py``.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import deque

import aiohttp

from .load import FAILED, INTERVAL, source_port

DEADLINE = 3.0


async def request(target: str, port: int) -> str:
    """Make one request from this source port, and return its line."""
    name, address = target.split("=")
    connector = aiohttp.TCPConnector(force_close=True, local_addr=("0.0.0.0", port))
    began, timeout = time.monotonic(), aiohttp.ClientTimeout(total=DEADLINE)
    try:
        async with (
            aiohttp.ClientSession(connector=connector, timeout=timeout) as session,
            session.get(f"http://{address}/", raise_for_status=True) as response,
        ):
            reply = await response.text()
    except (aiohttp.ClientError, TimeoutError):
        reply = FAILED
    return f"{began:.4f} {name} {reply}\n"


async def main(seconds: str, slot: str, target: str) -> None:
    """Send requests for the given number of seconds."""
    pending: deque[asyncio.Task[str]] = deque()
    end = time.monotonic() + float(seconds)
    while time.monotonic() < end:
        await asyncio.sleep(INTERVAL)
        port = source_port(int(time.monotonic() / INTERVAL), int(slot))
        pending.append(asyncio.create_task(request(target, port)))
        while pending[0].done():
            sys.stdout.write(pending.popleft().result())
        sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
