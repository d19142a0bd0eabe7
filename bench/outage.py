"""Measure what a client sees during outages, on three real clusters with the values of ``init``.

``python -m bench.outage`` has the requirements of ``make install-test``.  It adds each run to
``failover.jsonl``, and exits with 1 if a selected scenario misses its target.
"""

import argparse
import asyncio
import itertools
import sys
import tempfile
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from testbed.install import additions, node_agents, workload
from testbed.install.clusters import Cluster, in_parallel
from testbed.install.scenarios import restore, restore_all_zones
from testbed.install.setups import SETUPS, installed_commit, kept_or_installed
from testbed.install.traffic import Traffic, sending
from testbed.kube import build

from . import (
    machine,
    outage_comparison,
    outage_fleet,
    outage_floor,
    outage_goodput,
    outage_report,
    outage_stress,
    pages,
    render,
)
from .outage_comparison_report import COMPARISON, WITH_NODE_AGENTS
from .outage_floor_report import FLOOR_SCENARIOS
from .outage_report import CALM_SECONDS, STRESS, summarize
from .outage_scenarios import FLEET_SCENARIOS, GOODPUT_SCENARIOS, SCENARIOS, Scenario, Stage
from .results import Results

_NAMES = (*SCENARIOS, COMPARISON, *GOODPUT_SCENARIOS, *FLEET_SCENARIOS, *FLOOR_SCENARIOS, STRESS)
_BEFORE_SECONDS = 3.0


def _watch(traffic: Traffic, scenario: Scenario, start: float, at_least: float) -> None:
    """Wait until the target time has passed and the failures have ended, or the run is over."""
    traffic.between(start, start + max(at_least, scenario.worst or 0))
    while (now := time.monotonic()) < start + scenario.seconds:
        failed = traffic.failures(start)
        if scenario.ends_early and failed and now - failed[-1].began >= CALM_SECONDS:
            return


def _run(clusters: Mapping[str, Cluster], scenario: Scenario, seconds: float) -> dict[str, Any]:
    """Apply a fault to healthy traffic. Time counts from just before the fault is applied."""
    east, routes = clusters["east"], workload.HEALTHY | additions.HEALTHY
    restore_all_zones(east, clusters.values())
    with sending(east, scenario.services, limit=seconds + 900) as traffic:
        restore(traffic, {name: routes[name] for name in scenario.services}, east)
        with scenario.fault(Stage(east, clusters["north"], clusters["west"])) as start:
            _watch(traffic, scenario, start, seconds)
            requests = traffic.between(start - _BEFORE_SECONDS, time.monotonic())
    return summarize(requests, start) | {"success": outage_report.success(requests, start)}


def _stress(
    clusters: Mapping[str, Cluster],
    options: argparse.Namespace,
    results: Results,
    about: Mapping[str, str],
) -> None:
    """Save the totals after each round, so that an interrupted run keeps them."""
    about = {**about, "date": machine.timestamp()}
    for so_far in outage_stress.rounds(clusters, options.stress_minutes, options.longest_pause):
        results.add(STRESS, about, so_far)
        cell = outage_report.stress_cell([so_far])
        sys.stderr.write(f"{cell.row}: {cell.measured}\n")


def _measure(
    clusters: Mapping[str, Cluster], options: argparse.Namespace, results: Results
) -> None:
    in_parallel(workload.deploy, clusters.values())
    east = clusters["east"]
    about = {"commit": installed_commit(east), "kubernetes": east.version()}
    chosen = [name for name in SCENARIOS if name in options.scenario]
    for added, names in itertools.groupby(chosen, lambda name: SCENARIOS[name].additions):
        with added(clusters.values()):
            for name, _ in itertools.product(names, range(options.repetitions)):
                run = partial(_run, clusters, SCENARIOS[name], options.seconds)
                with results.attempting(name):
                    results.measure(name, about, run)
    if COMPARISON in options.scenario:
        outage_comparison.measure(clusters, options.repetitions, results, about)
    for name, scenario in GOODPUT_SCENARIOS.items():
        if name in options.scenario:
            run = partial(outage_goodput.run, clusters, scenario)
            with outage_goodput.deployed(clusters, scenario):
                for _ in range(options.repetitions):
                    with results.attempting(name):
                        results.measure(name, about, run)
    if chosen := [name for name in FLEET_SCENARIOS if name in options.scenario]:
        restore_all_zones(east, clusters.values())
        with outage_fleet.deployed(clusters):
            for turn, name in itertools.product(range(options.repetitions), chosen):
                run = partial(outage_fleet.run, clusters, FLEET_SCENARIOS[name], turn)
                with results.attempting(name):
                    results.measure(name, about, run)
    outage_floor.measure(clusters, options.scenario, options.repetitions, results, about)
    if STRESS in options.scenario and options.stress_minutes:
        _stress(clusters, options, results, about)


async def _on_clusters(options: argparse.Namespace, results: Results) -> None:
    with tempfile.TemporaryDirectory(prefix="replicator-outage-") as directory:
        async with kept_or_installed(Path(directory), SETUPS["routed"]) as clusters:
            with node_agents.switched(clusters.values(), on=True):
                _measure(clusters, options, results)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    add = parser.add_argument
    add("--scenario", action="extend", nargs="+", choices=_NAMES, help="else all")
    add("--repetitions", type=int, default=5, help="runs of each fault")
    add("--seconds", type=float, default=0, help="minimum duration of each fault")
    add("--stress-minutes", type=float, default=60, help="0 skips the stress run")
    add("--longest-pause", type=float, default=3, help="of the starved leader, in seconds")
    pages.add_options(parser, "build/outage")
    options = parser.parse_args()
    if options.repetitions < 1 or options.stress_minutes < 0 or options.longest_pause < 0.1:  # noqa: PLR2004
        parser.error("the minimums are --repetitions 1, --stress-minutes 0, --longest-pause 0.1")
    options.scenario = options.scenario or _NAMES
    return options


def main() -> int:
    """Run the benchmark and print its results."""
    options = _options()
    try:
        results = Results(options.out, outage_report.NAME)
        asyncio.run(_on_clusters(options, results))
    except build.BuildError as error:
        sys.stderr.write(f"{error}\n")
        return 2
    shown = set(options.scenario)
    if COMPARISON in shown:
        shown.add(WITH_NODE_AGENTS)
    selected = {name: runs for name, runs in results.runs.items() if name in shown}
    cells = list(outage_report.cells(selected))
    print(render.text(cells))
    pages.update(options.out)
    return int(bool(results.aborted) or any(cell.met is False for cell in cells))


if __name__ == "__main__":
    raise SystemExit(main())
