"""Figures, table and plot of the outage benchmark, computed from the client's requests."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from math import floor
from statistics import fmean
from typing import Any, NamedTuple

from testbed.install import fleet, fleet_load
from testbed.install.load import FAILED, INTERVAL, TIMEOUT
from testbed.install.traffic import Request, Routes

from . import misses, outage_goodput_report, plots
from .misses import Run
from .outage_goodput_report import BASELINES, RELEASE
from .outage_scenarios import (
    FLEET_SCENARIOS,
    FLEET_SIZES,
    GOODPUT_SCENARIOS,
    SCENARIOS,
    FleetScenario,
    Scenario,
)

NAME = "failover"
STRESS = "stress"
CALM_SECONDS = 5
"""A run may end after this long without a failure."""
_HEADLINES = (
    *("no-agent", "dark", "remote-zone", "dead-pod", "loss-50", "own-zone"),
    *("fleet-node", "fleet-region"),
)
_VERDICTS = {True: "yes", False: "no", None: "not compared"}
_TOLERANCE = 1.25
"""A run may take this multiple of the previous release's worst, because single runs vary widely."""
_PLOTTED = "dark", "pod-network", "remote-agents"
_ABSENCE = 60
"""A cluster with a third of the traffic misses this many requests in a row once in 10**10."""
_ZONE_ABSENCE = 130
"""The same for a zone, which has a sixth of the traffic."""
_BUCKET_SECONDS = 0.5
_STRESS_COUNTS = {
    "verdicts": "verdicts",
    "failovers": "region failovers",
    "zone_failovers": "zone failovers",
    "leader_changes": "unplanned leader changes",
    "closed": "closed connections",
    "silent": "stalled clients",
}


class Row(NamedTuple):
    """One target and its result."""

    fault: str
    measured: str
    target: str
    met: bool | None
    """None if the target depends on runs of the previous release, and there are none."""
    commit: str
    runs: int = 1


def summarize(
    requests: Sequence[Request], start: float, zones: Iterable[str] = ()
) -> dict[str, Any]:
    """Count failures, and the times that a remote cluster or zone stopped receiving traffic.

    ``zones`` names the node of each zone.
    """
    during = [one for one in requests if one.began >= start]
    failed = [one.began - start for one in during if one.reply == FAILED]
    spread = [one for one in during if one.service == "spread"]
    return {
        "seconds": round(requests[-1].began - start, 1),
        "requests": len(during),
        "failed": len(failed),
        "last_failure": max(failed, default=0),
        "failovers": _absences([one.reply for one in spread], ("west", "north"), _ABSENCE),
        "zone_failovers": _absences([one.node for one in spread], zones, _ZONE_ABSENCE),
    }


def strays(requests: Iterable[Request], routes: Routes) -> int:
    """Count the connections that a cluster outside their Service's route answered."""
    return sum(one.reply not in {FAILED, *routes[one.service]} for one in requests)


def _absences(replies: Sequence[str], names: Iterable[str], length: int) -> int:
    return sum(
        not answered and len(list(run)) >= length
        for name in names
        for answered, run in groupby(reply == name for reply in replies)
    )


def success(requests: Iterable[Request], start: float) -> list[tuple[float, float]]:
    """Return the success rate over time of the Services that use remote clusters."""
    return _means(
        (
            (floor((one.began - start) / _BUCKET_SECONDS) + 0.5) * _BUCKET_SECONDS,
            0 if one.reply == FAILED else 100,
        )
        for one in requests
        if one.service != "local"
    )


def _means(points: Iterable[tuple[float, float]]) -> list[tuple[float, float]]:
    groups = defaultdict(list)
    for x, y in points:
        groups[x].append(y)
    return [(x, round(fmean(groups[x]), 1)) for x in sorted(groups)]


def _total(runs: Iterable[Mapping[str, Any]], *keys: str) -> int:
    return sum(run[key] for run in runs for key in keys)


def _row(scenario: Scenario, runs: Sequence[Mapping[str, Any]]) -> Row:
    last = [run["last_failure"] for run in runs]
    if scenario.worst == 0:
        failed, target = _total(runs, "failed"), "no failure"
        measured, met = f"{failed} of {_total(runs, 'requests'):,} connections failed", not failed
    else:
        measured = misses.times(last, 2)
        target = "traffic recovers" if scenario.worst is None else f"{scenario.worst} s worst"
        met = scenario.worst is None or max(last) <= scenario.worst
        if any(run["last_failure"] > run["seconds"] - 2 for run in runs):
            measured, met = "still failing when a run ended", False
        elif scenario.must_fail and not all(run["failed"] for run in runs):
            measured, met = "a run's fault did not affect the client", False
    for applies, what, keys in (
        (scenario.keeps_routes, "failover", ("failovers", "zone_failovers")),
        (scenario.bystanders, "moved connection", ("strays",)),
        (scenario.keeps_leader, "leader change", ("leader_changes",)),
    ):
        if applies:
            count = _total(runs, *keys)
            measured, target = f"{measured}; {what}s: {count}", f"{target}; no {what}"
            met = met and not count
    return Row(scenario.title, measured, target, met, runs[-1]["commit"], len(runs))


def _finding_row(scenario: Scenario, runs: Sequence[Mapping[str, Any]]) -> Row:
    times = [run["named"] for run in runs]
    if None in times:
        measured, met = "not named when a run ended", False
    else:
        measured = misses.times(times, 0)
        met = max(times) <= scenario.worst
    target = f"`doctor` names it within {scenario.worst} s"
    return Row(scenario.title, measured, target, met, runs[-1]["commit"], len(runs))


def _fleet_time(run: Run) -> float:
    return max(run["last_failure"], run["unlisted"])


def comparison(results: Mapping[str, Any], name: str, testbed: str) -> dict[str, Any]:
    """Return what a run records about its clusters, and the previous release's times on them."""
    times = [
        _fleet_time(run)
        for run in results["runs"].get(BASELINES.get(name), ())
        if run["testbed"] == testbed and run["failed"] and not run["left"]
    ]
    return {"testbed": testbed} | ({"previous": times, "against": RELEASE} if times else {})


def _relative_target(runs: Sequence[Run]) -> tuple[str, bool | None]:
    """Judge each run by the previous release's times that it recorded."""
    target = f"{_TOLERANCE} times the worst of"
    if not (compared := [run for run in runs if "previous" in run]):
        return f"{target} the previous release", None
    met = all(_fleet_time(run) <= _TOLERANCE * max(run["previous"]) for run in compared)
    return f"{target} {compared[-1]['against']} ({misses.times(compared[-1]['previous'], 2)})", met


def _fleet_row(scenario: FleetScenario, runs: Sequence[Run]) -> Row:
    last = [_fleet_time(run) for run in runs]
    measured = misses.times(last, 2)
    if scenario.worst is None:
        target, met = _relative_target(runs)
    else:
        target, met = f"{scenario.worst} s worst", max(last) <= scenario.worst
    if (worst := max(runs, key=lambda run: run["left"]))["left"]:
        measured = f"{worst['left']} of {worst['dead']} still used after {worst['seconds']:g} s"
        met = False
    elif not all(run["failed"] for run in runs):
        measured, met = "a run's fault did not affect the client", False
    return Row(scenario.title, measured, target, met, runs[-1]["commit"], len(runs))


def stress_row(run: Mapping[str, Any]) -> Row:
    """Judge a stress run. One without node agents has no figures on open connections."""
    fault = (
        f"{run['seconds'] / 60:.1f} minutes of 5% packet loss, rolling restarts and CPU "
        f"starvation, with pauses of the leader up to {run['longest_pause']:g} s"
    )
    counts = {what: run[key] for key, what in _STRESS_COUNTS.items() if key in run}
    measured = "; ".join(f"{what}: {count}" for what, count in counts.items())
    met = not any(counts.values()) and "missed" not in run
    return Row(fault, measured, "all 0", met, run["commit"])


def _judge(name: str, runs: Sequence[Run]) -> Row:
    if name == STRESS:
        return stress_row(*runs)
    if scenario := GOODPUT_SCENARIOS.get(name):
        judged = outage_goodput_report.judge(scenario, runs)
        return Row(scenario.title, *judged, runs[-1]["commit"], len(runs))
    if name in FLEET_SCENARIOS:
        return _fleet_row(FLEET_SCENARIOS[name], runs)
    return (_finding_row if SCENARIOS[name].finding else _row)(SCENARIOS[name], runs)


def missed(_: Mapping[str, Any], name: str, run: Run) -> dict[str, str]:
    """Return what a run measured, by its row's title, if it missed the target."""
    if name in BASELINES.values():
        return {}
    row = _judge(name, [run])
    return {row.fault: row.measured} if row.met is False else {}


def rows(results: Mapping[str, Any]) -> Iterator[Row]:
    """Compare the unrounded results with the targets. Each stress run has a row of its own."""
    for name in (*SCENARIOS, *FLEET_SCENARIOS, *GOODPUT_SCENARIOS):
        if runs := results["runs"].get(name):
            row = _judge(name, misses.latest(runs))
            measured, met = misses.with_kept(row.fault, runs, row.measured, met=row.met)
            yield row._replace(measured=measured, met=met)
    runs = results["runs"].get(STRESS, [])
    for run in runs:
        if "explained" not in run or run["commit"] == runs[-1]["commit"]:
            yield stress_row(run)


def _stress(results: Mapping[str, Any]) -> str:
    """Return the section on the latest stress runs. Earlier ones are among the misses."""
    if not (runs := misses.latest(results["runs"].get(STRESS, []))):
        return ""
    notes = "".join(
        f"The [raw results]({NAME}.json) explain this miss, which `{fix['change']}` fixed.\n\n"
        for run in runs
        if (fix := run.get("explained"))
    )
    return f"## Stress\n\n{_table(map(stress_row, runs))}\n\n{notes}{_memory(runs[-1])}"


def _memory(latest: Run) -> str:
    """Describe the memory of both kinds of agent in a stress run."""
    table = "".join(
        f"| {kind.capitalize()} | {own[0]} | {own[len(own) // 2]} | {own[-1]} | {used['peak']} |\n"
        for kind, used in latest.get("memory", {}).items()
        for own in [used["lasting"]]
    )
    return table and (
        "Six stock clients hold connections throughout, with node agents. One\n"
        "cluster's agents never restart. Their resident memory, in MiB:\n\n"
        f"| Agent | Start | Halfway | End | Peak in any cluster |\n|---|--:|--:|--:|--:|\n{table}\n"
    )


def files(results: Mapping[str, Any]) -> dict[str, str]:
    """Return the page and its plot, by suffix."""
    picture = plot(results)
    return {".md": page(results)} | ({".svg": picture} if picture else {})


def plot(results: Mapping[str, Any]) -> str | None:
    """Draw the success rate during faults of a remote region, if any ran, averaged over runs."""
    series = {
        SCENARIOS[name].title: _means(
            point for run in misses.latest(runs) for point in run["success"]
        )
        for name in _PLOTTED
        if (runs := results["runs"].get(name))
    }
    title = "Successful new connections; the fault begins at 0 s"
    return plots.percentages(title, series) if series else None


def _table(shown: Iterable[Row]) -> str:
    head = "| Fault | Runs | Measured | Target | Met | Commit |\n|---|---|---|---|---|---|\n"
    return head + "\n".join(
        f"| {row.fault} | {row.runs} | {row.measured} | {row.target} | "
        f"{_VERDICTS[row.met]} | `{row.commit}` |"
        for row in shown
    )


def _goodput(runs: Mapping[str, Sequence[Run]]) -> str:
    """Return the section on goodput, where the baseline release follows each row."""
    shown: list[Row] = []
    for name in GOODPUT_SCENARIOS:
        baseline = BASELINES[name]
        shown += rows({"runs": {name: runs.get(name)}})
        if baseline in runs:
            row = _judge(name, runs[baseline])
            shown.append(row._replace(fault=f"{row.fault} ({RELEASE})"))
    return f"## Goodput\n\n{_table(shown)}\n\n{outage_goodput_report.METHOD}\n\n" if shown else ""


def page(results: Mapping[str, Any]) -> str:
    """Return the report as Markdown."""
    others = [name for name in (*SCENARIOS, *FLEET_SCENARIOS) if name not in _HEADLINES]
    opening, remaining = (
        _table(rows({"runs": {name: results["runs"].get(name) for name in names}}))
        for names in (_HEADLINES, others)
    )
    options = results["options"]
    shown = [run for runs in results["runs"].values() for run in misses.latest(runs)]
    versions = " or ".join(sorted({run["kubernetes"] for run in shown}))
    loads = [load for run in shown for load in run.get("load", ())]
    load = f" The load average was {min(loads):g} to {max(loads):g}." if loads else ""
    picture = f"![Client success over time]({NAME}.svg)\n\n" if plot(results) else ""
    return f"""# Failover latency

Times run from the start of the fault to the last failed new connection. The clusters share a few
services, unless a row gives a number.

{opening}

{picture}## Other faults

{remaining}

{_goodput(results["runs"])}{_stress(results)}## Method

Three Kubernetes {versions} clusters share {results["machine"]["cores"]} cores, with no added
latency.{load}
The client's cluster and the failing region
have two nodes in two zones; the cluster in iptables mode has one.
The chart has the values that `init` writes, a NodePort for peers and an xDS listener. kube-proxy
has its default `minSyncPeriod` of {options["proxy_sync_ms"]} ms, and uses nftables unless noted.
When a local zone goes dark, Kubernetes takes about 50 s to mark its pods unready, and
Services with a selector wait for that.

A client opens {1 / INTERVAL:g} connections a second to each of up to four Services, with a
timeout of {TIMEOUT:g} s and no retries. A connection counts at the time it began. The plot covers
the three Services that use remote clusters. A failover is counted when a cluster answers none of
{_ABSENCE} consecutive requests, or a zone none of {_ZONE_ABSENCE}.

At 200 services, both remote clusters publish {sum(FLEET_SIZES):,} endpoints on {fleet.NODES}
invented nodes in three zones, all in use. Their EndpointSlices are written by hand, so dead
endpoints stay Ready, and one listener per cluster answers for all addresses. The client opens
{fleet_load.RATE} connections a second to the affected Services in turn. These rows end with the
last failed connection or with the last slice that lists a dead endpoint as ready, whichever is
later. After a verdict on a zone or a region, the writes of 200 services and kube-proxy's updates
saturate the shared cores, so these two rows depend on the machine's speed. They are therefore
judged against the previous release, measured first on the same running clusters.

`python -m bench.outage` watches each run at least until its target time, and for {CALM_SECONDS} s
after the last failure. It generates this page and [the raw results]({NAME}.json).

{misses.section(results)}"""
