"""Pods that name their cluster in each answer, and a client that counts the answers."""

from collections import Counter
from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web

FJORD = ("10.22.0.1", "10.22.0.2")
MESA = ("10.42.0.1", "10.42.0.2", "10.42.0.3")
REQUESTS = 120


@asynccontextmanager
async def answering_pods():
    async def own_cluster(request):
        address = request.transport.get_extra_info("sockname")[0]
        return web.Response(text="fjord" if address in FJORD else "mesa")

    runner = web.ServerRunner(web.Server(own_cluster))
    await runner.setup()
    try:
        for address in (*FJORD, *MESA):
            await web.TCPSite(runner, address, 8080).start()
        yield
    finally:
        await runner.cleanup()


async def answers(url, host="cart.example.com"):
    """Count the clusters and the error statuses that answer ``REQUESTS`` requests."""
    counts = Counter()
    async with aiohttp.ClientSession(headers={"Host": host}) as session:
        for _ in range(REQUESTS):
            async with session.get(url) as response:
                counts[await response.text() if response.ok else response.status] += 1
    return counts
