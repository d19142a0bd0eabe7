"""The targets and the page of the failover cost benchmark."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from bench import misses
from bench.misses import Run

NAME = "failover-cost"
FLEETS = {
    "4": "4, all in use",
    "200-full": "200, all in use",
    "200": "200, half in use",
    "2000": "2,000, half in use",
}
_CPU_RATIO, _FENCED_SECONDS, _GROWTH = 0.6, 0.5, 10
_SIMULATED = {
    "cpu_seconds": ("CPU (s)", 2),
    "first_order": ("First order (s)", 2),
    "median_order": ("Median order (s)", 2),
    "last_order": ("Last order (s)", 2),
    "order_writes": ("Order writes", 0),
    "order_kb": ("Orders sent (kB)", 1),
}
_THROTTLED = {
    "last_slice": ("Last slice (s)", 1),
    "cpu_seconds": ("CPU (s)", 2),
    "fenced": ("Fenced (s)", 2),
    "lease_requests": ("Lease requests", 0),
    "takeovers": ("Takeovers", 0),
}
_PAGE = """# The cost of a failover

A remote region goes dark, and the leader writes EndpointSlices and closing orders for node agents.
Each cell shows the median at `{against}`, and then that of this release, from the same run.

{summary}

`python -m bench.failover_cost --against CHECKOUT` generates this page and
[the raw results](failover-cost.json). The machine has {cores} cores ({cpu}).

## By number of services

Whole agents run on the model of [Failover at production size](fleet.md), without HTTP or TLS to
the API server. The leader's CPU time passes on the virtual clock, as if it had one core. A service
is *in use* if it sends traffic to the region; the others keep the region on standby.

Times start at the verdict. CPU time ends with the last slice in use. The order times are those of
the services in use.

{simulated}

## With a CPU limit

The leader writes 200 services to a real API server, and sends real probes to two remote clusters
that are both in use. It has a standby, and an xDS client of every service. A cgroup limits only the
leader. No kube-proxy runs.

Times start at the fault, so they include its detection. *Fenced* is the time in which a write
waited for the Lease. The leader works meanwhile, so the last slice follows from its CPU time and
its limit. After a takeover, the standby finishes the failover without a limit.

{throttled}

{misses}"""


def _medians(runs: Sequence[Run], figure: str) -> list[float]:
    return [
        median(fault[figure] for run in runs for fault in run[side]) for side in ("theirs", "ours")
    ]


def missed(_: Mapping[str, Any], name: str, run: Run) -> dict[str, str]:
    """Return what a run measured for each target that it missed."""
    theirs, ours = _medians([run], "cpu_seconds")
    if name == "2000" and ours > _CPU_RATIO * theirs:
        return {"CPU time at 2,000 services": f"{ours / theirs:.2f} of the earlier commit's"}
    if (
        name == "250m"
        and (worst := max(fault["fenced"] for fault in run["ours"])) > _FENCED_SECONDS
    ):
        return {"Time fenced at 250m": f"{worst:.2f} s"}
    return {}


def _pair(values: Sequence[float], digits: int) -> str:
    return " → ".join(f"{value:.{digits}f}" for value in values)


def _table(
    subject: str, rows: Mapping[str, Sequence[Run]], columns: Mapping[str, tuple[str, int]]
) -> str:
    head = [subject, "Faults", *(title for title, _ in columns.values()), "Load", "Commit"]
    lines = [head, ["---"] * len(head)]
    for title, all_runs in rows.items():
        runs = misses.latest(all_runs)
        cells = [
            _pair(_medians(runs, figure), digits) if figure in runs[0]["ours"][0] else "-"
            for figure, (_, digits) in columns.items()
        ]
        faults, load = sum(len(run["ours"]) for run in runs), max(max(run["load"]) for run in runs)
        lines.append([title, str(faults), *cells, str(load), f"`{runs[-1]['commit']}`"])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _growth_factors(runs: Mapping[str, Sequence[Run]]) -> list[float]:
    if not runs.keys() >= {"200", "2000"}:
        return []
    small, large = (_medians(misses.latest(runs[size]), "order_kb") for size in ("200", "2000"))
    return [many / few for few, many in zip(small, large, strict=True)]


def _summary(runs: Mapping[str, Sequence[Run]]) -> str:
    rows = [("Measurement", "Result", "Target"), ("---",) * 3]
    if "2000" in runs:
        cpu = _pair(_medians(misses.latest(runs["2000"]), "cpu_seconds"), 2)
        rows.append(("CPU time at 2,000 services", f"{cpu} s", f"{_CPU_RATIO} of the earlier time"))
    if growth := _pair(_growth_factors(runs), 1):
        subject = "Bytes of orders for ten times the services"
        rows.append((subject, f"{growth} times", f"{_GROWTH} times"))
    if "250m" in runs:
        fenced = _pair(_medians(misses.latest(runs["250m"]), "fenced"), 2)
        subject = "Writes held by the Lease fence at 250m of CPU"
        rows.append((subject, f"{fenced} s", f"{_FENCED_SECONDS} s worst"))
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def with_growth_miss(results: Mapping[str, Any]) -> Mapping[str, Any]:
    """Add the miss of the growth target, which no single run can record."""
    runs = results["runs"]
    if not (factors := _growth_factors(runs)) or factors[-1] <= _GROWTH:
        return results
    miss = {"Growth of the orders' bytes": f"{factors[-1]:.1f} times"}
    return {"runs": {**runs, "growth": [{**runs["2000"][-1], "missed": miss}]}}


def files(results: Mapping[str, Any]) -> dict[str, str]:
    """Return the page."""
    runs = results["runs"]
    simulated = {title: runs[name] for name, title in FLEETS.items() if name in runs}
    limits = sorted(runs.keys() - FLEETS.keys(), key=lambda name: -int(name.removesuffix("m")))
    throttled = {name: runs[name] for name in limits}
    page = _PAGE.format(
        **results["options"],
        **results["machine"],
        summary=_summary(runs),
        simulated=_table("Services", simulated, _SIMULATED),
        throttled=_table("Limit", throttled, _THROTTLED),
        misses=misses.section(with_growth_miss(results)),
    )
    return {".md": page}
