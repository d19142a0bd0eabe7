"""Measure how soon gRPC clients of a headless import leave a dark region, on three real clusters.

``python -m bench.headless_grpc`` has the requirements of ``make install-test``. For each client it
prints the time of the last failed call, counted from the start of the outage.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from testbed.install import outages
from testbed.install.clusters import Cluster
from testbed.install.databases import clients, grpc_servers
from testbed.install.databases.grpc_servers import NAME, NAMESPACE
from testbed.install.setups import SETUPS, installed_commit, kept_or_installed

_CLIENTS = {
    "grpc-new": "a new channel for each call",
    "grpc-keepalive": "an open channel with keepalives",
    "grpc": "an open channel with default settings",
}
_QUIET_SECONDS = 10
"""A client has left the region if its last failure is at least this old."""


def _measure(clusters: Mapping[str, Cluster], seconds: float) -> None:
    east = clusters["east"]
    outages.forget_probe_results(east)
    with ExitStack() as stack:
        running = {
            label: stack.enter_context(clients.running(east, NAMESPACE, kind, NAME))
            for kind, label in _CLIENTS.items()
        }
        for client in running.values():
            client.settle(by=clusters)
        with outages.dark(clusters["north"]):
            start = time.monotonic()
            time.sleep(seconds)
            calls = {label: client.since(start) for label, client in running.items()}
    for label, replies in calls.items():
        failed = [at - start for at, reply in replies if reply == clients.FAILED]
        last = max(failed, default=0)
        outcome = "still failing" if last > seconds - _QUIET_SECONDS else "last failure"
        print(f"{label}: {outcome} at {last:.1f} s; {len(failed)} of {len(replies)} calls failed")


async def _run(runs: int, seconds: float) -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with kept_or_installed(Path(directory), SETUPS["routed"]) as clusters:
            print(f"commit {installed_commit(clusters['east'])}")
            with grpc_servers.deployed(clusters.values()):
                for _ in range(runs):
                    _measure(clusters, seconds)


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(prog="python -m bench.headless_grpc", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="default: 3")
    parser.add_argument("--seconds", type=float, default=60, help="of each outage; default: 60")
    options = parser.parse_args()
    asyncio.run(_run(options.runs, options.seconds))


if __name__ == "__main__":
    main()
