"""Figures and table of the benchmark of open connections, computed from the clients' results."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from replicator.routing.decide import FAILBACK_SECONDS
from testbed.install.load import FAILED
from testbed.install.stock import outages
from testbed.install.stock.results import Result, arrival, closings

from . import misses
from .misses import Run

NAME = "connections"
DELAY = 2
"""The closing delay of a drain or a failback, in seconds."""


class Fault(NamedTuple):
    """A reason for connections to move, and its targets with node agents."""

    title: str
    seconds: float | None = None
    """None requires only that the clients move."""
    planned: bool = False
    """Whether only the request in flight may fail."""


FAULTS = {
    "dark": Fault("Region goes dark", 6),
    "leader-killed": Fault("Leader is killed as a region goes dark"),
    "remote-zone": Fault("One remote zone is unreachable"),
    "service": Fault("One service is blocked"),
    "dead-pod": Fault("One remote pod is dead but Ready"),
    "drain": Fault("Drain", DELAY + 10, planned=True),
    "failback": Fault("Local pods return", FAILBACK_SECONDS + DELAY + 10, planned=True),
}
_DIRECT_SECONDS = {("ingress", "dark"): 15, ("ingress", "drain"): DELAY + 20}
"""The targets of clients that bypass kube-proxy. In the other cases they only have to move."""
FALSE_ALARMS: dict[str, tuple[str, outages.FalseAlarm]] = {
    "firewall": ("A firewall admits only the clients", outages.firewall_admits_only_clients),
    "new-connections": ("A path drops only new connections", outages.path_drops_new_connections),
    "terminating": ("A terminating pod stops listening", outages.terminating_pod_stops_listening),
}


class Row(NamedTuple):
    """One result. ``met`` is None without node agents, for which there is no target."""

    fault: str
    client: str
    measured: str
    target: str = "none"
    met: bool | None = None
    runs: int = 1
    commit: str = ""


def summarize(results: Sequence[Result], start: float, target: str) -> dict[str, Any]:
    """Describe how one client moved to ``target``, in seconds since ``start``."""
    moved = arrival(results, target)
    failed = [one.at - start for one in results if one.at >= start and one.cluster == FAILED]
    return {
        "moved": None if moved is None else round(moved - start, 3),
        "last_failure": round(max(failed, default=0), 3),
        "failed": len(failed),
        "answered": sum(one.at >= start for one in results) - len(failed),
        "closed": closings(results),
    }


def _row(fault: Fault, client: str, runs: Sequence[Mapping[str, Any]], *, judged: bool) -> Row:
    times = [run["moved"] for run in runs if run["moved"] is not None]
    failed = max(run["failed"] for run in runs)
    if stayed := len(runs) - len(times):
        measured = f"did not move in {stayed} of {len(runs)} runs"
    else:
        measured = misses.times(times, 1)
    measured += f"; failures in a run: up to {failed}"
    if not judged:
        return Row(fault.title, client, measured)
    if fault.seconds is None:
        return Row(fault.title, client, measured, "moves", not stayed)
    met = not stayed and max(times) <= fault.seconds and not (fault.planned and failed > 1)
    target = f"{fault.seconds:g} s" + ("; one failure" if fault.planned else "")
    return Row(fault.title, client, measured, target, met)


def _survival_row(title: str, kind: str, runs: Sequence[Mapping[str, bool]]) -> Row:
    outcomes = [survived for run in runs for survived in run.values()]
    measured = f"{outcomes.count(False)} of {len(outcomes)} connections lost"
    return Row(title, kind, measured, "none lost", all(outcomes))


def _rows_of(
    name: str, runs: Sequence[Mapping[str, Any]], options: Mapping[str, Any]
) -> Iterator[Row]:
    if name in FAULTS:
        fault = FAULTS[name]
        if options["via"] != "cluster-ip":
            fault = Fault(fault.title, _DIRECT_SECONDS.get((options["via"], name)))
        for client in runs[0]["clients"]:
            seen = [run["clients"][client] for run in runs]
            yield _row(fault, client, seen, judged=options["node_agents"])
    else:
        for kind in ("busy", "idle"):
            yield _survival_row(FALSE_ALARMS[name][0], kind, [run[kind] for run in runs])


def _label(row: Row) -> str:
    return f"{row.fault} ({row.client})"


def missed(options: Mapping[str, Any], name: str, run: Run) -> dict[str, str]:
    """Return what a run measured in each row whose target it missed."""
    own = _rows_of(name, [run], options)
    return {_label(row): row.measured for row in own if row.met is False}


def rows(results: Mapping[str, Any]) -> Iterator[Row]:
    """Compare the results with the targets."""
    for name, runs in results["runs"].items():
        latest = misses.latest(runs)
        for row in _rows_of(name, latest, results["options"]):
            measured, met = misses.with_kept(_label(row), runs, row.measured, met=row.met)
            yield row._replace(
                measured=measured, met=met, runs=len(latest), commit=runs[-1]["commit"]
            )


def files(results: Mapping[str, Any]) -> dict[str, str]:
    """Return the page, by suffix."""
    return {".md": page(results)}


def page(results: Mapping[str, Any]) -> str:
    """Return the report as Markdown."""
    options, verdicts = results["options"], {True: "yes", False: "no", None: ""}
    table = "\n".join(
        f"| {row.fault} | {row.client} | {row.runs} | {row.measured} | {row.target} | "
        f"{verdicts[row.met]} | `{row.commit}` |"
        for row in rows(results)
    )
    closing = f"on, with a closing delay of {DELAY} s" if options["node_agents"] else "off"
    settings = "keepalives and a maximum age" if options["tuned"] else "default settings"
    return f"""# Failover of open connections

Times run from the start of the fault to the first reply from the new cluster after which no
request failed. A blocked query or a silent stream does not count as a failure.
A failback begins {FAILBACK_SECONDS:g} s after the local pods return, which its target includes.

| Fault | Client | Runs | Measured | Target | Met | Commit |
|---|---|---|---|---|---|---|
{table}

Node agents are {closing}. Connections have {settings}.
The clients run in {options["client"]} of the setup `{options["setup"]}` and use \
IPv{options["ip_version"]}
via `{options["via"]}`. Each sends or receives five messages a second.
The idle clients are a gRPC channel, a PostgreSQL transaction and a Redis connection.
Each move is watched for up to {options["seconds"]:g} s.
Three clusters share {results["machine"]["cores"]} cores, with no added latency.

Measured with `python -m bench.outage_connections`.

{misses.section(results)}"""
