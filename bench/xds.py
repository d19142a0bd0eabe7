"""Measures the time from an endpoint change until xDS clients have it.

The clock starts when a manifest is renamed in a real agent's source directory, so it includes
reading and routing the change. Each stream has its own connection. All clients run in this process.
"""

import asyncio
import contextlib
import tempfile
import time
from pathlib import Path
from typing import Any

import grpc

from bench.agents import Agents, running
from clusters.runtime.clock import SystemClock
from replicator.dataplane.eds import EDS
from replicator.lab.harness.relay import REGIONS
from testbed.ads import AdsClient
from testbed.kube.ports import free_ports

_REGION = REGIONS[0]
_NAMES = [f"{_REGION}-{number}.shop:http" for number in range(5)]
_OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]
_PAUSE_SECONDS = 0.25


class _XdsAgents(Agents):
    xds_address = ""

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        xds = {"listen": self.xds_address} if region == _REGION else {}
        return super().config(region, ports) | {"xds": xds}


async def _arrival(client: AdsClient, address: bytes) -> float:
    while True:
        response = await client.call.read()
        arrived = time.monotonic()
        await client.reply(response)
        if any(address in resource.value for resource in response.resources):
            return arrived


async def measure(streams: int, changes: int) -> dict[str, Any]:
    """Return latency percentiles over every pair of a change and a stream."""
    clock, clients, delays = SystemClock(), list[AdsClient](), list[float]()
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(120 + changes):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        agents = _XdsAgents(directory, None, clock, REGIONS[:2])
        agents.xds_address = f"127.0.0.1:{free_ports(1)[0]}"
        await stack.enter_async_context(running(agents, clock))
        for _ in range(streams):
            channel = grpc.aio.insecure_channel(agents.xds_address, _OWN_CONNECTION)
            clients.append(AdsClient(await stack.enter_async_context(channel)))
            stack.callback(clients[-1].call.cancel)
            await clients[-1].subscribe(EDS, _NAMES)
            await clients[-1].receive()
        cpu_before = agents.cpu_seconds()
        for number in range(changes):
            address = f"10.9.{number >> 8}.{number & 255}".encode()
            arrivals = asyncio.gather(*(_arrival(client, address) for client in clients))
            await clock.sleep(_PAUSE_SECONDS)
            began = await agents.change(_REGION, number)
            delays += [1e3 * (arrived - began) for arrived in await arrivals]
        cpu_seconds = agents.cpu_seconds() - cpu_before
    delays.sort()
    return {
        "streams": streams,
        "changes": changes,
        "p50_ms": round(delays[len(delays) // 2], 1),
        "p99_ms": round(delays[int(0.99 * len(delays))], 1),
        "cpu_ms_per_change": round(1e3 * cpu_seconds / changes, 1),
    }
