"""Judges the fleet benchmark's runs, and renders them as a page of the manual."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from statistics import mode
from typing import Any, NamedTuple

from bench import misses
from bench.misses import Run
from bench.report import markdown

from .cluster import PODS_PER_BROKEN_POD, ROLLOUT_SECONDS
from .faults import CALM, LIMIT
from .layout import FLEETS
from .runner import IDLE_SECONDS
from .sockets import WINDOW_SECONDS, WINDOWS
from .targets import SOCKETS, Figure, figures

NAME = "fleet"
_TIMES = "failover", "recovery"
"""The figures that share a cell in the table of faults."""


class Row(NamedTuple):
    """One figure's result in one fleet. ``met`` is None without a target."""

    figure: Figure
    size: str
    runs: int
    measured: str
    met: bool | None
    commit: str


def scenario_name(size: str, scenario: str) -> str:
    """Return the key of a scenario's runs in the results."""
    return f"{size}_{scenario}"


def _amount(number: str, figure: Figure) -> str:
    return f"{number}{'' if figure.unit.startswith('%') else ' '}{figure.unit}".strip()


def _measured(figure: Figure, runs: Sequence[Run]) -> str:
    values = sorted(run[figure.key] for run in runs if run[figure.key] is not None)
    ends = dict.fromkeys(f"{value:,g}" for value in values[:1] + values[-1:])
    parts = [_amount(" to ".join(ends), figure)] if values else []
    for run in runs:
        if run[figure.key] is None:
            left = f"{run['left']} of {run['dead']} still used" if figure.key == "failover" else ""
            parts.append(f"{left or 'none'} after {LIMIT} s")
    return "; ".join(parts)


def _meets(figure: Figure, run: Run) -> bool:
    value = run[figure.key]
    return figure.limit is None or (value is not None and value <= figure.limit)


def _label(size: str, figure: Figure) -> str:
    return f"{figure.title} (`{size}`)"


def missed(_: Mapping[str, Any], name: str, run: Run) -> dict[str, str]:
    """Return what a run measured in each row whose target it missed."""
    size, scenario = name.split("_")
    own = (one for one in figures(size) if one.scenario == scenario and one.key in run)
    return {_label(size, one): _measured(one, [run]) for one in own if not _meets(one, run)}


def rows(results: Mapping[str, Any], size: str) -> Iterator[Row]:
    """Compare a fleet's results with its targets."""
    for figure in figures(size):
        runs = results["runs"].get(scenario_name(size, figure.scenario), ())
        if not (runs := [run for run in runs if figure.key in run]):
            continue
        latest = misses.latest(runs)
        met = all(_meets(figure, run) for run in latest)
        measured = _measured(figure, latest)
        _, met = misses.with_kept(_label(size, figure), runs, measured, met=met)
        if figure.key == "against_percent":
            measured += f" at `{latest[-1]['against']}`"
        verdict = None if met and figure.limit is None else met
        yield Row(figure, size, len(latest), measured, verdict, latest[-1]["commit"])


def _heading(size: str) -> str:
    fleet = FLEETS[size]
    return f"{fleet.services:,} services{', all in use' if fleet.all_in_use else ''}"


def _cell(line: Sequence[Row], size: str) -> str:
    parts = (
        row.measured + (" ([open miss](#misses))" if row.met is False else "")
        for row in line
        if row.size == size
    )
    return " / ".join(parts) or "-"


def _target(line: Sequence[Row]) -> str:
    """Give each figure's most common target, followed by those of the fleets that differ."""
    limits: dict[str, dict[str, str]] = {}
    for figure, size, *_ in line:
        limit = "none" if figure.limit is None else _amount(f"{figure.limit:,g}", figure)
        limits.setdefault(figure.key, {})[size] = limit
    parts = []
    for by_size in limits.values():
        usual = mode(by_size.values())
        others = [f"`{size}`: {limit}" for size, limit in by_size.items() if limit != usual]
        parts.append(usual + (f" ({', '.join(others)})" if others else ""))
    return " / ".join(parts).removesuffix(" / none")


def _source(shown: Sequence[Row]) -> str:
    counts = " or ".join(map(str, sorted({row.runs for row in shown})))
    runs = "comes from one run" if counts == "1" else f"is the range of {counts} seeded runs"
    commits = " or ".join(sorted({f"`{row.commit}`" for row in shown}))
    return f"Each figure {runs}, at commit {commits}."


def _table(subject: str, shown: Sequence[Row]) -> str:
    """Render figures with one column per fleet, and say which runs they come from."""
    if not shown:
        return "No result is stored."
    order = [figure.title for figure in figures(shown[0].size)]
    lines: dict[str, list[Row]] = {}
    for row in sorted(shown, key=lambda row: order.index(row.figure.title)):
        title, key = row.figure.title, row.figure.key
        lines.setdefault(title.removesuffix(f": {key}") if key in _TIMES else title, []).append(row)
    sizes = list(dict.fromkeys(row.size for row in shown))
    body = [
        [title, *(_cell(line, size) for size in sizes), _target(line)]
        for title, line in lines.items()
    ]
    table = markdown((subject, *map(_heading, sizes), "Target"), body)
    return "\n".join([*table, "", _source(shown)])


def _fleets(shown: Sequence[Row]) -> str:
    body = []
    for size in dict.fromkeys(row.size for row in shown):
        fleet = FLEETS[size]
        counts = len(fleet.remotes), sum(fleet.sizes()), fleet.nodes, fleet.endpoints_in_use
        body.append([_heading(size), f"`{size}`", *(f"{count:,}" for count in counts)])
    counted = "Remote clusters", "Pods per cluster", "Nodes per cluster", "Remote endpoints in use"
    return "\n".join(markdown(("Fleet", "`--fleet`", *counted), body))


def page(results: Mapping[str, Any]) -> str:
    """Return the report as Markdown."""
    machine = results["machine"]
    shown = [row for size in FLEETS for row in rows(results, size)]
    return f"""# Failover at production size

Each cell gives the simulated **failover / recovery** time. A dash means not measured.

{_table("Fault", [row for row in shown if row.figure.key in _TIMES])}

*Failover* is the time from a fault until no EndpointSlice lists a dead pod as ready. *Recovery* is
the time from the repair until all those pods are listed again. Both are in virtual time, so they
omit kube-proxy and the agent's CPU time; [Failover latency](failover.md) has results from real
clusters with 200 services.

## Accuracy and cost of probes

{_table("Measurement", [row for row in shown if row.figure.key not in _TIMES])}

## Method

`python -m bench.fleet` generates this page and [the raw results]({NAME}.json). It runs whole agents
on the explorer's API server, and reads the written slices, the probes and `status`. The machine had
{machine["cores"]} cores ({machine["cpu"]}).

{_fleets(shown)}

- **Fleets.** The clients' cluster runs the same services as the remote ones, in three zones. Four
  services in five have two or three pods, and one in 40 has 100 to 300. Every fifth namespace
  blocks probes, and its pods count too when their nodes fail. With one remote cluster, half of the
  services keep it on standby.
- **Faults.** They affect one remote cluster, whose dead pods stay Ready. Faults of services and
  pods affect up to four services together. A fault lasts until no dead pod was used for {CALM} s.
  Meanwhile each service rolls every {ROLLOUT_SECONDS // 60} minutes on average, one pod in
  {PODS_PER_BROKEN_POD} always refuses connections, and as many crash repeatedly. A verdict on a
  node ends once all its pods are unready, so such a node can return without a recovery delay.
- **CPU and memory for probing** are the difference from the same idle fleet with probes off, over
  {IDLE_SECONDS} s. Memory is the size of the Python objects, divided by the endpoints of all
  clusters. In small fleets it is mostly a fixed amount.
- **With sockets** (`{SOCKETS}`), three agent processes read and write directories. The leader has
  no pods of its own, and probes one local listener. Its CPU time is the mean of {WINDOWS} periods
  of {WINDOW_SECONDS} s. The earlier release, which `--against` names, runs at the same time.

The model omits API throttling, conntrack, faults in the clients' cluster, leader changes, services
with several ports, and node ports.

{misses.section(results)}"""


def files(results: Mapping[str, Any]) -> dict[str, str]:
    """Return the page, by suffix."""
    return {".md": page(results)}
