"""Renders the manual's page about the latest long simulation run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from tests.long.ledger import Run

WANTED = 100_000
_INTRODUCTION = """# Long simulation run

`make sim-long` generates this page from [sim-long.json](sim-long.json); do not edit it.
Each schedule has 60 steps over two to four regions; see [Simulation](../development/simulation.md).
A run counts only if it has no violation, and only while every module that the simulation imports
is unchanged from the commits below.
"""


def clean_schedules(runs: Sequence[Run]) -> int:
    """Return the schedules that count toward the target. One violation voids all parts."""
    return 0 if any(run.violations for run in runs) else sum(run.schedules for run in runs)


def page_of(runs: Sequence[Run]) -> str:
    """Render the parts of one run."""
    clean = clean_schedules(runs)
    verdict = "met" if clean >= WANTED else "not met"
    lines = [
        _INTRODUCTION,
        f"**Target {verdict}:** {clean:,} of {WANTED:,} schedules count.\n",
        "| Seeds | Schedules | Commit | CPU minutes | Violations |\n|---|--:|---|--:|--:|",
    ]
    lines += [
        f"| {run.first} to {run.last} | {run.schedules:,} | `{run.commit}` "
        f"| {run.cpu_seconds / 60:,.1f} | {len(run.violations)} |"
        for run in runs
    ]
    violations = [
        f"- seed {one['seed']}, property {one['rule']}: {one['detail']}; `{one['replay']}`"
        for run in runs
        for one in run.violations
    ]
    lines += ["\n## Violations\n", *(violations or ["None."])]
    lines += _table("Changes and faults", (run.faults for run in runs))
    lines += _table("Totals", (run.totals for run in runs))
    return "\n".join(lines) + "\n"


def _table(title: str, parts: Iterable[Mapping[str, int]]) -> list[str]:
    counts = sum(map(Counter, parts), Counter[str]())
    rows = [f"| {name} | {count:,} |" for name, count in sorted(counts.items())]
    return [f"\n## {title}\n\n| Kind | Count |\n|---|--:|", *rows]
