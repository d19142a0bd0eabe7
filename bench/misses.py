"""The rule that a missed target stays in its row until a named change explains it.

A run records its misses when it is saved, so a later change of the target does not erase them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

Run = Mapping[str, Any]

RULE = """A run that misses its target stays in its row, also after runs at later commits, until
`python -m bench.explain_miss` names the change that fixed it."""
_FEWEST_FOR_MEDIAN = 3


def identifier(name: str, run: Run) -> str:
    """Name one run of a scenario, in a form that suits a file name."""
    moment = re.sub(r"[-:]|\+.*", "", run["date"])
    return f"{name}-{moment}" + (f"-seed{run['seed']}" if "seed" in run else "")


def latest(runs: Sequence[Run]) -> list[Run]:
    """Return the runs at the commit that was measured last."""
    return [run for run in runs if run["commit"] == runs[-1]["commit"]]


def with_kept(row: str, runs: Sequence[Run], measured: str, *, met: bool) -> tuple[str, bool]:
    """Add a row's unexplained misses to the result of its latest runs."""
    kept = [run for run in runs if row in run.get("missed", ()) and "explained" not in run]
    for run in kept:
        if run["commit"] != runs[-1]["commit"]:
            measured += f"; missed at `{run['commit']}`: {run['missed'][row]}"
    return measured, met and not kept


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
    """Return the page's section on misses, as Markdown."""
    lines = [
        f"| {row} | {measured} | `{run['commit']}` | {_logs(run)} | {_explanation(run)} |\n"
        for _, run in missed_runs(results)
        for row, measured in run["missed"].items()
    ]
    head = "\n| Row | Measured | Commit | Agents' logs | Fixed by |\n|---|---|---|---|---|\n"
    return f"## Misses\n\n{RULE}\n" + (head + "".join(lines) if lines else "")


def _logs(run: Run) -> str:
    return f"[saved]({run['logs']})" if "logs" in run else "none"


def _explanation(run: Run) -> str:
    if not (explained := run.get("explained")):
        return "unexplained"
    reason = " ".join(explained["reason"].split()).replace("|", r"\|")
    return f"`{explained['change']}`: {reason}"
