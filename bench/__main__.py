"""Runs the benchmarks and prints their results and targets.

``python -m bench`` runs every part except those that need Kubernetes (the last four).
``python -m bench delay xds --docs`` runs two parts and updates only those in the manual.

delay       replication latency, CPU and bytes, compared with etcd and Serf
sustained   sustained throughput, compared with etcd
regions     CPU use with 2 to 20 clusters
scale       an empty agent joins ten clusters with up to 1,000,000 endpoints
xds         latency of an endpoint change to 200 xDS streams
shedding    peer connection success during a burst of anonymous connections
kubernetes  latency, CPU and memory between two real API servers
writes      initial sync, drain and mass failover, compared with a bare client
nodeports   publishing through node ports, compared with a bare client
slices      memory of an agent that writes the EndpointSlices of ten clusters

Serf and the byte and packet counts need root. Everything runs on two cores.
The run fails if a measurement fails or ``delay`` loses a change, but not for a missed target.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import (
    delay,
    kube_node_ports,
    kube_writes,
    kubernetes,
    kubernetes_report,
    machine,
    misses_page,
    regions,
    report,
    scale,
    shedding,
    sustained,
    xds,
)
from bench.network import namespaces
from bench.targets import SCALE_SIZES, SLICE_SIZES

_SEED = 1
_DOCS = Path(__file__).parent.parent / "docs" / "results"


@dataclass(frozen=True, slots=True)
class Run:
    """Options of a benchmark run."""

    quick: bool


def _delay(run: Run) -> dict[str, Any]:
    if run.quick:
        return asyncio.run(delay.measure(None, (1.0, 5.0), 1, 5.0))
    with namespaces() as network:
        return asyncio.run(delay.measure(network, (1.0, 5.0, 20.0), 4, 10.0))


_ROWS: dict[str, Callable[[Run], dict[str, Any]]] = {
    "delay": _delay,
    "sustained": lambda _: asyncio.run(sustained.measure(20.0, _SEED)),
    "regions": lambda _: asyncio.run(regions.measure((2, 5, 10, 20), 30.0)),
    "scale": lambda run: scale.measure(SCALE_SIZES[: 2 if run.quick else None]),
    "xds": lambda _: asyncio.run(xds.measure(200, 200)),
    "shedding": lambda _: shedding.measure(),
    "kubernetes": lambda _: kubernetes.measure(_SEED),
    "writes": lambda run: kube_writes.measure({1000: 1}) if run.quick else kube_writes.measure(),
    "nodeports": lambda run: kube_node_ports.measure(quick=run.quick),
    "slices": lambda _: scale.measure_slices(SLICE_SIZES),
}
_USUAL = tuple(row for row in _ROWS if row not in kubernetes_report.PARTS)
_QUICK = ("delay", "xds")


def measured(rows: Sequence[str], run: Run) -> dict[str, Any]:
    """Run these parts and return the raw results."""
    machine.two_cores()
    results: dict[str, Any] = {"rows": {}, "taken": {}}
    for row in rows:
        print(f"measuring {row} ...", file=sys.stderr, flush=True)
        found, about = machine.beside(lambda row=row: _ROWS[row](run))  # type: ignore[misc]
        results["rows"][row] = found
        results["taken"][row] = about | machine.describe() | {"quick": run.quick}
    return results


def _merged(results: dict[str, Any], path: Path) -> dict[str, Any]:
    """Replace the measured parts in the stored results. ``runs`` keeps those that missed."""
    kept = {"rows": {}, "taken": {}, "runs": {}}
    if path.exists():
        kept |= json.loads(path.read_text(encoding="utf-8"))
    for part, run in report.missed_runs(results):
        kept["runs"].setdefault(part, []).append(run)
    return kept | {key: kept[key] | results[key] for key in ("rows", "taken")}


def save(path: Path, results: dict[str, Any]) -> None:
    """Store results, and regenerate their pages beside them."""
    text = json.dumps(results, indent=1, sort_keys=True) + "\n"
    path.write_text(text, encoding="utf-8")
    for file, page in pages(path.stem, json.loads(text)).items():
        path.with_name(file).write_text(page, encoding="utf-8")
    misses_page.write(path.parent)


def pages(name: str, results: dict[str, Any]) -> dict[str, str]:
    """Return the files generated from the results stored as ``name``."""
    if name == "benchmarks-kubernetes":
        return {f"{name}.md": kubernetes_report.page(results)}
    return {f"{name}.md": report.page(results), **report.pictures(results)}


def _write(results: dict[str, Any]) -> None:
    """Store the measured parts and regenerate their pages."""
    for name, mine in (
        ("benchmarks", report.PARTS),
        ("benchmarks-kubernetes", kubernetes_report.PARTS),
    ):
        chosen = {
            part: {row: found for row, found in results[part].items() if row in mine}
            for part in ("rows", "taken")
        }
        if chosen["rows"]:
            path = _DOCS / f"{name}.json"
            save(path, _merged(chosen, path))


def main(argv: Sequence[str] | None = None) -> int:
    """Run the benchmarks and print the results."""
    parser = argparse.ArgumentParser(
        prog="python -m bench",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", nargs="*", metavar="PART", help="parts to run")
    parser.add_argument("--quick", action="store_true", help="run fewer and shorter parts")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the raw results to FILE")
    parser.add_argument("--docs", action="store_true", help="update these parts in docs/results")
    options = parser.parse_args(argv)
    if unknown := [row for row in options.rows if row not in _ROWS]:
        parser.error(f"unknown part {unknown[0]!r}; choose from {' '.join(_ROWS)}")
    rows = options.rows or (_QUICK if options.quick else _USUAL)
    results = measured(rows, Run(options.quick))
    if options.json is not None:
        text = json.dumps(results, indent=1, sort_keys=True) + "\n"
        options.json.write_text(text, encoding="utf-8")
    print(report.summary(results))
    if "delay" in rows and (lost := delay.lost(results["rows"]["delay"])):
        print(f"error: {lost} changes were lost on the way to another region", file=sys.stderr)
        return 1
    if options.docs:
        _write(results)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
