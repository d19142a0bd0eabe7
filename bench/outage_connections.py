"""Measure how soon the open connections of stock clients move, on three real clusters.

``python -m bench.outage_connections`` has the requirements of ``make install-test``.  It adds each
run to ``connections.jsonl``, and exits with 1 if a target is missed.

Times run from the start of the fault to the first reply from the new cluster after which no request
failed. They include a planned move's closing delay, and the wait before a failback. A busy client
sends or receives five messages a second; a blocked query or a silent stream is no failure. The idle
clients are a gRPC channel, a PostgreSQL transaction and a Redis connection.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from testbed.install import node_agents, outages, scenarios, workload
from testbed.install.clusters import Cluster, in_parallel
from testbed.install.scenarios import timed
from testbed.install.setups import SETUPS, installed_commit, kept_or_installed
from testbed.install.stock import outages as stock_outages
from testbed.install.stock import servers
from testbed.install.stock.scenarios import SERVICE, WAYS, Site
from testbed.kube import build
from testbed.nodes import faults

from . import outage_connections_report as report
from . import render
from .outage_connections_report import DELAY, FALSE_ALARMS, FAULTS
from .results import Results

_AFTER_SECONDS = 3.0
"""How long the clients are watched after they have moved, for a second closing."""
_CONDITIONS = "setup", "client", "ip_version", "via", "node_agents", "tuned", "seconds"
"""The options that all runs of one report share."""
_ROUTED_ONLY = "firewall", "dead-pod"
"""Behind node ports, pods on one node share their address."""


@contextmanager
def _failback(site: Site) -> Iterator[float]:
    start = time.monotonic()
    servers.add_local_pods(site.local, SERVICE)
    yield start


def _fault(site: Site, name: str, *, closing: bool) -> AbstractContextManager[float]:
    flags = [f"--close-connections-after={DELAY}s"] if closing else []
    by_name: dict[str, Callable[[], AbstractContextManager[float]]] = {
        "dark": lambda: timed(outages.dark(site.north)),
        "leader-killed": lambda: scenarios.region_goes_dark_as_leader_dies(site.local, site.north),
        "remote-zone": lambda: timed(faults.node_cut_off(site.north.addresses)),
        "service": lambda: stock_outages.service_is_blocked(site),
        "dead-pod": lambda: stock_outages.pod_dies(site),
        "drain": lambda: timed(site.drained(*flags)),
        "failback": lambda: _failback(site),
    }
    return by_name[name]()


def _moves(site: Site, name: str, options: argparse.Namespace) -> dict[str, Any]:
    delay = f"{DELAY}s" if name == "failback" and options.node_agents else None
    target = {"failback": site.client, "dead-pod": servers.SECOND}.get(name, site.spare)
    with (
        site.connected(close_after=delay, tuned=options.tuned) as clients,
        _fault(site, name, closing=options.node_agents) as start,
    ):
        with suppress(AssertionError):  # the report names the clients that stayed
            clients.settle(target, within=options.seconds)
        clients.watch(_AFTER_SECONDS)
        return {
            client: report.summarize(results, start, target)
            for client, results in clients.results.items()
        }


def _run(site: Site, name: str, options: argparse.Namespace) -> dict[str, Any]:
    if name in FAULTS:
        return {"clients": _moves(site, name, options)}
    _, fault = FALSE_ALARMS[name]
    return {
        "busy": stock_outages.survivors(site, fault, idle=False),
        "idle": stock_outages.survivors(site, fault, idle=True),
    }


def _measure(
    clusters: Mapping[str, Cluster], options: argparse.Namespace, results: Results
) -> None:
    site = Site(clusters, options.client, options.ip_version, options.via)
    everywhere = clusters.values()
    about = {"commit": installed_commit(site.local)}
    in_parallel(workload.deploy, everywhere)
    with servers.deployed(everywhere), node_agents.switched(everywhere, on=options.node_agents):
        for _, name in itertools.product(range(options.repetitions), options.scenario):
            with results.attempting(name):
                results.measure(name, about, partial(_run, site, name, options))


async def _on_clusters(options: argparse.Namespace, results: Results) -> None:
    with tempfile.TemporaryDirectory(prefix="replicator-outage-") as directory:
        async with kept_or_installed(Path(directory), SETUPS[options.setup]) as clusters:
            _measure(clusters, options, results)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    add = parser.add_argument
    add(
        "--scenario", action="append", choices=[*FAULTS, *FALSE_ALARMS], help="repeatable; else all"
    )
    add("--setup", choices=SETUPS, default="routed", help="the pod network")
    add("--client", choices=["east", "west"], default="east", help="nftables or iptables mode")
    add("--ip-version", type=int, choices=[4, 6], default=4, help="6 needs shared-cidr-dual")
    add("--via", choices=WAYS, default=WAYS[0], help="how the clients reach the Service")
    add("--node-agents", action=argparse.BooleanOptionalAction, default=True, help="run them")
    add("--tuned", action="store_true", help="use keepalives and a maximum connection age")
    add("--repetitions", type=int, default=5, help="runs of each fault")
    add("--seconds", type=float, default=30, help="how long to wait for the clients to move")
    add("--out", type=Path, default=Path("build/outage"), help="output directory")
    options = parser.parse_args()
    possible = [
        name
        for name in (*FAULTS, *(() if options.tuned else FALSE_ALARMS))
        if options.setup == "routed" or name not in _ROUTED_ONLY
    ]
    options.scenario = options.scenario or possible
    if not set(options.scenario) <= set(possible):
        parser.error(f"with this --setup and --tuned, the scenarios are {', '.join(possible)}")
    if min(options.repetitions, options.seconds) <= 0:
        parser.error("--repetitions and --seconds must be positive")
    if options.ip_version == 6 and not SETUPS[options.setup].topology.dual:  # noqa: PLR2004
        parser.error("--ip-version 6 needs --setup shared-cidr-dual")
    return options


def main() -> int:
    """Run the benchmark and print its results."""
    options = _options()
    conditions = {key: vars(options)[key] for key in _CONDITIONS}
    try:
        results = Results(options.out, report.NAME, conditions)
        asyncio.run(_on_clusters(options, results))
    except build.BuildError as error:
        sys.stderr.write(f"{error}\n")
        return 2
    cells = list(report.cells(results.runs))
    print(f"{render.text(cells)}\n\nOptions: {conditions}")
    return int(bool(results.aborted) or any(cell.met is False for cell in cells))


if __name__ == "__main__":
    raise SystemExit(main())
