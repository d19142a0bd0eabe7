"""The rule that a missed target stays open until a named change explains it.

A run records its misses when it is saved, so a later change of the target does not erase them.
If the target itself is given up, the run's record holds the reason under ``target_withdrawn``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from statistics import median
from typing import Any

Run = Mapping[str, Any]

_FEWEST_FOR_MEDIAN = 3


def identifier(name: str, run: Run) -> str:
    """Name one run of a scenario, in a form that suits a file name."""
    moment = re.sub(r"[-:]|\+.*", "", run["date"])
    return f"{name}-{moment}" + (f"-seed{run['seed']}" if "seed" in run else "")


def latest(runs: Sequence[Run]) -> list[Run]:
    """Return the runs at the commit that was measured last."""
    return [run for run in runs if run["commit"] == runs[-1]["commit"]]


def is_open(run: Run) -> bool:
    """Return whether a run missed a target that still holds, and no change has fixed that."""
    return "missed" in run and "explained" not in run and "target_withdrawn" not in run


def with_kept(
    row: str, runs: Sequence[Run], measured: str, *, met: bool | None
) -> tuple[str, bool | None]:
    """Count a row's open misses against the result of its latest runs."""
    kept = [run for run in runs if is_open(run) and row in run["missed"]]
    if met is not False and any(run["commit"] != runs[-1]["commit"] for run in kept):
        measured += " ([earlier miss](#misses))"
    return measured, False if kept else met


def times(seconds: Sequence[float], digits: int) -> str:
    """Summarize the times of a row's runs. Fewer than three are listed."""
    if len(seconds) < _FEWEST_FOR_MEDIAN:
        return " and ".join(f"{one:.{digits}f} s" for one in sorted(seconds))
    return f"{median(seconds):.{digits}f} s median, {max(seconds):.{digits}f} s worst"


def missed_runs(results: Mapping[str, Any]) -> Iterator[tuple[str, Run]]:
    """Yield the identifier and the record of each run that missed a target."""
    for name, runs in results["runs"].items():
        yield from ((identifier(name, run), run) for run in runs if "missed" in run)


def section(results: Mapping[str, Any]) -> str:
    """Return the section with which a benchmark's page points to its misses, as Markdown."""
    if not table(results):
        return "## Misses\n\nNo miss is open.\n"
    return "## Misses\n\n[Missed targets](misses.md) lists this benchmark's misses.\n"


def table(results: Mapping[str, Any]) -> str:
    """Return the open misses and those of withdrawn targets as Markdown; empty without any."""
    listed: dict[tuple[str, str], list[Run]] = {}
    for _, run in missed_runs(results):
        if is_open(run) or "target_withdrawn" in run:
            status = "open" if is_open(run) else f"target withdrawn: {run['target_withdrawn']}"
            for row in run["missed"]:
                listed.setdefault((status, row), []).append(run)
    if not listed:
        return ""
    rows = "".join(
        f"| {row} | {_by_commit(row, runs)} | {status} |\n"
        for (status, row), runs in sorted(listed.items())
    )
    head = "| Measurement | Result, with any saved logs | Status |\n|---|---|---|"
    return f"{head}\n{rows}"


def _by_commit(row: str, runs: Sequence[Run]) -> str:
    return "; ".join(
        f"{', '.join(_with_logs(row, run) for run in group)} at `{commit}`"
        for commit, group in groupby(runs, lambda run: run["commit"])
    )


def _with_logs(row: str, run: Run) -> str:
    measured = run["missed"][row]
    return f"[{measured}]({run['logs']})" if "logs" in run else measured
