"""Figures and plot of the outage benchmark, computed from the client's requests."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from math import floor
from statistics import fmean
from typing import Any

from testbed.install.load import FAILED
from testbed.install.traffic import Request

from . import outage_comparison_report, outage_floor_report, outage_goodput_report, plots
from .outage_scenarios import (
    FLEET_SCENARIOS,
    GOODPUT_SCENARIOS,
    SCENARIOS,
    FleetScenario,
)
from .render import Cell, times
from .results import Run, Runs

NAME = "failover"
FROM_TESTS = "failover-tests"
"""The results of the installation tests, which the release check records."""
STRESS = "stress"
CALM_SECONDS = 5
"""A run may end after this long without a failure."""
_PLOTTED = "dark", "remote-zone", "loss-50"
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


_Judgement = tuple[str, str, bool]
"""What was measured, the target, and whether every run met it."""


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


def _judge_failures(worst: float | None, runs: Sequence[Run], *, must_fail: bool) -> _Judgement:
    last = [run["last_failure"] for run in runs]
    target = "traffic recovers" if worst is None else f"{worst} s worst"
    if any(run["last_failure"] > run["seconds"] - 2 for run in runs):
        return "still failing when a run ended", target, False
    if must_fail and not all(run["failed"] for run in runs):
        return "a run's fault did not affect the client", target, False
    return times(last, 2), target, worst is None or max(last) <= worst


def _judge_move(run: Run) -> _Judgement:
    moved, worst = run["moved"], run["worst"]
    target = "clients move" if worst is None else f"{worst} s"
    if failing := [client for client, seconds in moved.items() if seconds is None]:
        return f"{', '.join(failing)} failed again", target, False
    last = max(moved, key=moved.get)
    measured = f"{min(moved.values()):.1f} s to {moved[last]:.1f} s ({last})"
    return measured, target, worst is None or moved[last] <= worst


def _judge_fleet(scenario: FleetScenario, runs: Sequence[Run]) -> _Judgement:
    last = [max(run["last_failure"], run["unlisted"]) for run in runs]
    measured = times(last, 2)
    if scenario.worst is None:
        target, met = "traffic recovers", True
    else:
        target, met = f"{scenario.worst} s worst", max(last) <= scenario.worst
    if (worst := max(runs, key=lambda run: run["left"]))["left"]:
        measured = f"{worst['left']} of {worst['dead']} still used after {worst['seconds']:g} s"
        met = False
    elif not all(run["failed"] for run in runs):
        measured, met = "a run's fault did not affect the client", False
    return measured, target, met


def stress_cell(runs: Sequence[Run]) -> Cell:
    """Add up what the agents did in stress runs."""
    pause = max(run["longest_pause"] for run in runs)
    fault = (
        f"{_total(runs, 'seconds') / 60:.1f} minutes of 5% packet loss, rolling restarts and CPU "
        f"starvation, with pauses of the leader up to {pause:g} s"
    )
    counts = {what: _total(runs, key) for key, what in _STRESS_COUNTS.items()}
    measured = "; ".join(f"{what}: {count}" for what, count in counts.items())
    return Cell(STRESS, fault, measured, runs, "all 0", not any(counts.values()))


def _memory(run: Run) -> Iterator[Cell]:
    """Describe the memory of both kinds of agent in a stress run."""
    for kind, used in run["memory"].items():
        samples = used["lasting"]
        for column, mebibytes in (
            ("Start", samples[0]),
            ("Halfway", samples[len(samples) // 2]),
            ("End", samples[-1]),
            ("Peak in any cluster", used["peak"]),
        ):
            yield Cell("stress-memory", kind.capitalize(), str(mebibytes), [run], column=column)


def cells(runs: Runs) -> Iterator[Cell]:
    """Compare the unrounded results with the targets."""
    for name, scenario in (SCENARIOS | FLEET_SCENARIOS | GOODPUT_SCENARIOS).items():
        if name not in runs:
            continue
        if name in GOODPUT_SCENARIOS:
            table = "goodput"
            measured, target, met = outage_goodput_report.judge(scenario, runs[name])
        elif name in FLEET_SCENARIOS:
            table = "large-faults"
            measured, target, met = _judge_fleet(scenario, runs[name])
        else:
            table = "main-faults"
            measured, target, met = _judge_failures(scenario.worst, runs[name], must_fail=True)
        yield Cell(table, scenario.title, measured, runs[name], target, met)
    yield from outage_comparison_report.cells(runs)
    yield from outage_floor_report.cells(runs)
    if STRESS in runs:
        yield stress_cell(runs[STRESS])
        yield from _memory(runs[STRESS][-1])


def cells_of_tests(runs: Runs) -> Iterator[Cell]:
    """Compare the runs of the installation tests, which carry their titles and targets."""
    for title, own in sorted(runs.items()):
        if "moved" in own[0]:
            table, (measured, target, met) = "open-connections", _judge_move(own[0])
        else:
            table = "other-faults"  # The test itself asserts that its fault had an effect.
            measured, target, met = _judge_failures(own[0]["worst"], own, must_fail=False)
        yield Cell(table, title, measured, own, target, met)


def plot(runs: Runs) -> str:
    """Draw the success rate during faults of a remote region, averaged over runs."""
    series = {
        SCENARIOS[name].title: _means(point for run in runs[name] for point in run["success"])
        for name in _PLOTTED
        if name in runs
    }
    return plots.percentages("Successful new connections; the fault begins at 0 s", series)
