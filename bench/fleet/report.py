"""Judges the fleet benchmark's runs, and renders them as a page of the manual."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from bench import misses
from bench.misses import Run

from .cluster import PODS_PER_BROKEN_POD, ROLLOUT_SECONDS
from .faults import CALM, LIMIT
from .layout import FLEETS
from .runner import IDLE_SECONDS
from .sockets import WINDOW_SECONDS, WINDOWS
from .targets import SOCKETS, Figure, figures

NAME = "fleet"


class Row(NamedTuple):
    """One figure's result. ``met`` is None without a target."""

    title: str
    runs: int
    measured: str
    target: str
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
        measured, met = misses.with_kept(_label(size, figure), runs, measured, met=met)
        commit = latest[-1]["against" if figure.key.startswith("against") else "commit"]
        if figure.limit is None:
            yield Row(figure.title, len(latest), measured, "", None if met else False, commit)
        else:
            target = _amount(f"{figure.limit:,g}", figure)
            yield Row(figure.title, len(latest), measured, target, met, commit)


def _section(results: Mapping[str, Any], size: str) -> str:
    fleet, verdicts = FLEETS[size], {True: "yes", False: "no", None: ""}
    table = "".join(
        f"| {row.title} | {row.runs} | {row.measured} | {row.target} | {verdicts[row.met]} | "
        f"`{row.commit}` |\n"
        for row in rows(results, size)
    )
    remotes = "one remote cluster" if len(fleet.remotes) == 1 else "two remote clusters"
    return table and (
        f"## {fleet.services:,} services, {remotes}\n\n"
        f"Each cluster has {sum(fleet.sizes()):,} pods on {fleet.nodes} nodes, and clients use "
        f"{fleet.endpoints_in_use:,} remote endpoints (`--fleet {size}`).\n\n"
        f"| Measurement | Runs | Measured | Target | Met | Commit |\n|---|--:|---|---|---|---|\n"
        f"{table}\n"
    )


def page(results: Mapping[str, Any]) -> str:
    """Return the report as Markdown."""
    machine = results["machine"]
    return f"""# Failover at production size

*Failover* is the time from a fault until no EndpointSlice lists a dead pod as ready. *Recovery* is
the time from the repair until all those pods are listed again. Both are in virtual time, so they
omit kube-proxy and the agent's CPU time; [Failover latency](failover.md) has rows from real
clusters of this size. Each cell gives the range of its runs, which differ in their seeds.

{"".join(_section(results, size) for size in FLEETS)}## Method

`python -m bench.fleet` generates this page and [the raw results]({NAME}.json). It runs whole agents
on the explorer's API server, and reads the written slices, the probes and `status`. The machine had
{machine["cores"]} cores ({machine["cpu"]}).

- **Fleets.** The clients' cluster runs the same services as the remote ones, in three zones. Four
  services in five have two or three pods, and one in 40 has 100 to 300. Every fifth namespace
  blocks probes, and its pods count too when their nodes fail. With one remote cluster, half of the
  services keep it on standby.
- **Faults.** They affect one remote cluster, whose dead pods stay Ready. Faults of services and
  pods affect up to four services together. A fault lasts until no dead pod was used for {CALM} s.
  Meanwhile each service rolls every {ROLLOUT_SECONDS // 60} minutes on average, one pod in
  {PODS_PER_BROKEN_POD} always refuses connections, and as many crash repeatedly.
- **CPU and memory for probing** are the difference from the same idle fleet with probes off, over
  {IDLE_SECONDS} s. Memory is the size of the Python objects, divided by the endpoints of all
  clusters. In small fleets it is mostly a fixed amount.
- **With sockets** (`{SOCKETS}`), three agent processes read and write directories. The leader has
  no pods of its own, and probes one local listener. Its CPU time is the mean of {WINDOWS} periods
  of {WINDOW_SECONDS} s. An increase counts if its best period is above the worst one of the
  checkout that `--against` names.

The model omits API throttling, conntrack, faults in the clients' cluster, leader changes, services
with several ports, and node ports.

{misses.section(results)}"""


def files(results: Mapping[str, Any]) -> dict[str, str]:
    """Return the page, by suffix."""
    return {".md": page(results)}
