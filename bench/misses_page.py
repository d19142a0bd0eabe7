"""Lists the missed targets of all benchmarks on one page."""

from __future__ import annotations

import json
from pathlib import Path

from . import misses
from .failover_cost import report as cost_report

_TITLES = {
    "failover": "Failover latency",
    "connections": "Open connections",
    "fleet": "Failover at production size",
    "failover-cost": "The cost of a failover",
    "benchmarks": "Benchmarks",
    "benchmarks-kubernetes": "Benchmarks on Kubernetes",
}
"""By the name of the raw results and of their page."""
_OPENING = """# Missed targets

A miss stays open, even if later runs meet the target, until a named change fixes its cause. The raw
results of each benchmark also keep the fixed ones.
"""
_UNRECORDED = "## Other measurements\n"
"""From this heading on, the page is edited directly, for runs that have no raw results."""


def page(directory: Path) -> str:
    """Return the page for the raw results in a directory."""
    sections = []
    for name, title in _TITLES.items():
        if not (path := directory / f"{name}.json").is_file():
            continue
        results = json.loads(path.read_text(encoding="utf-8"))
        if name == cost_report.NAME:
            results = cost_report.with_growth_miss(results)
        if table := misses.table(results):
            sections.append(f"## {title}\n\nSee the [method and results]({name}.md).\n\n{table}")
    if (current := directory / "misses.md").is_file():
        _, heading, rest = current.read_text(encoding="utf-8").partition(_UNRECORDED)
        if heading:
            sections.append(heading + rest)
    return "\n".join([_OPENING, *(sections or ["No miss is open.\n"])])


def write(directory: Path) -> None:
    """Regenerate the page beside the raw results."""
    (directory / "misses.md").write_text(page(directory), encoding="utf-8")
