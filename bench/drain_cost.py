"""Compares the CPU time and API requests of a drain with those of another checkout.

The two checkouts take turns as the importing agent of one real API server. A drain counts from the
command until the agent is idle again, so it includes the work that follows the last slice.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

from bench import machine
from bench.kube_pair import TARGET, Pair
from bench.kube_views import until_ready, watching
from bench.kube_writes import BulkServices
from testbed.agent_programs import ROOT
from testbed.agents import ACCOUNT, ACCOUNT_USER


async def _drain(services: BulkServices, checkout: Path) -> dict[str, Any]:
    """Start a checkout's agent, measure one drain, and undo the drain."""
    pair, plane = services.pair, services.pair.planes[TARGET]
    await pair.replace_agent(TARGET, checkout)
    await _wait_until_all_are_served(services)
    mark, before = await plane.mark(), pair.cpu_seconds(TARGET)
    timed = await services.drain()
    await services.settle()
    used = pair.cpu_seconds(TARGET) - before
    calls = await plane.calls_since(mark, ACCOUNT_USER)
    await services.decide("undrain")
    await _wait_until_all_are_served(services)
    return {
        "commit": machine.commit(checkout),
        "seconds": round(timed["seconds"], 2),
        "cpu_seconds": round(used, 2),
        "requests": Counter(f"{call.verb} {call.resource}" for call in calls),
    }


async def _wait_until_all_are_served(services: BulkServices) -> None:
    await until_ready(services.views, "bulk", len(services.names))
    await services.settle()


async def _compare(options: argparse.Namespace, directory: Path) -> None:
    async with (
        Pair(directory) as pair,
        watching(pair) as views,
        await pair.planes[TARGET].service_account_api(*ACCOUNT) as target,
    ):
        services = BulkServices(pair, views, target, options.services)
        await services.prepare()
        await pair.replace_agent(TARGET, options.against)  # No measured agent creates the slices.
        await _wait_until_all_are_served(services)
        for checkout in (options.against, ROOT) * options.runs:
            print(json.dumps(await _drain(services, checkout)), flush=True)


def main() -> None:
    """Print a line of JSON for each drain."""
    parser = argparse.ArgumentParser(prog="python -m bench.drain_cost", description=__doc__)
    parser.add_argument("--against", type=Path, required=True, help="a checkout of a release")
    parser.add_argument("--services", type=int, default=2000, help="default: %(default)s")
    parser.add_argument("--runs", type=int, default=5, help="per checkout (default: %(default)s)")
    options = parser.parse_args()
    options.against = options.against.resolve()
    if not (options.against / "replicator/__main__.py").is_file():
        parser.error(f"{options.against} has no replicator package; name a checkout of a release")
    if min(options.services, options.runs) < 1:
        parser.error("--services and --runs must be at least 1")
    with tempfile.TemporaryDirectory(prefix="replicator-bench-") as directory:
        asyncio.run(_compare(options, Path(directory)))


if __name__ == "__main__":
    main()
