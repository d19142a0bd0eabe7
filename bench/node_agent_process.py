"""The measured process of ``bench.node_agent``: one closing, with a node agent's imports.

It prints one line of JSON when the closing returns, and another when the rules are gone.
"""

import asyncio
import json
import os
import sys
import time
from pathlib import Path

import aiohttp

import replicator.dataplane.node_agent.run  # noqa: F401 - for its memory
from replicator.dataplane.node_agent.flows import RULE_SECONDS
from replicator.dataplane.node_agent.host import Host
from replicator.dataplane.node_agent.kube_proxy import KubeProxy
from replicator.dataplane.node_agent.liveness import Liveness
from replicator.dataplane.node_agent.silence import chances

_POLL_SECONDS = 0.25


def _mebibytes(field: str) -> float:
    status = Path("/proc/self/status").read_text(encoding="ascii")
    return int(status.partition(f"{field}:")[2].split()[0]) / 1024


def _cpu_seconds() -> float:
    """Return the CPU time of this process and its programs."""
    return sum(os.times()[:4])


async def _close(port: int, *, outage: bool) -> None:
    async with aiohttp.ClientSession() as http:
        host = Host(KubeProxy(http))
        idle, cpu, began = _mebibytes("VmRSS"), _cpu_seconds(), time.monotonic()
        host.clients()  # Each scan for direct connections reads the routes.
        found = await host.flows(lambda flow: flow.frontend[1] == port)
        if outage:
            results = await host.test(found, chances(len(found)))
            found = [flow for flow in found if results[flow] is Liveness.SILENT]
        if established := [flow for flow in found if flow.established]:
            await host.reset(established)
        await host.forget([flow for flow in found if not flow.established])
        print(json.dumps({"found": len(found), "wall": time.monotonic() - began}), flush=True)
        until = time.monotonic() + (RULE_SECONDS if established else 0)
        while time.monotonic() < until:
            await asyncio.sleep(_POLL_SECONDS)
            await host.tidy()
        await host.tidy(now=True)
        peak = _mebibytes("VmHWM")
        print(json.dumps({"cpu": _cpu_seconds() - cpu, "peak": peak, "growth": peak - idle}))


if __name__ == "__main__":
    asyncio.run(_close(int(sys.argv[1]), outage=sys.argv[2] == "outage"))
