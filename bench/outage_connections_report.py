"""Figures of the benchmark of open connections, computed from the clients' results."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from replicator.routing.decide import FAILBACK_SECONDS
from testbed.install.load import FAILED
from testbed.install.stock import outages
from testbed.install.stock.results import Result, arrival, closings

from .render import Cell, times
from .results import Run, Runs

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


def _move(fault: Fault, client: str, runs: Sequence[Run]) -> Cell:
    """Judge one client. Without node agents, it has no target."""
    seen = [run["clients"][client] for run in runs]
    moved = [one["moved"] for one in seen if one["moved"] is not None]
    failed, stayed = max(one["failed"] for one in seen), len(runs) - len(moved)
    measured = f"did not move in {stayed} of {len(runs)} runs" if stayed else times(moved, 1)
    measured += f"; failures in a run: up to {failed}"
    cell = Cell(NAME, f"{fault.title} ({client})", measured, runs)
    if not runs[0]["about"]["options"]["node_agents"]:
        return cell
    if fault.seconds is None:
        return cell._replace(target="moves", met=not stayed)
    met = not stayed and max(moved) <= fault.seconds and not (fault.planned and failed > 1)
    target = f"{fault.seconds:g} s" + ("; one failure" if fault.planned else "")
    return cell._replace(target=target, met=met)


def _survival(title: str, kind: str, runs: Sequence[Run]) -> Cell:
    outcomes = [survived for run in runs for survived in run[kind].values()]
    measured = f"{outcomes.count(False)} of {len(outcomes)} connections lost"
    return Cell(NAME, f"{title} ({kind})", measured, runs, "none lost", all(outcomes))


def cells(runs: Runs) -> Iterator[Cell]:
    """Compare the results with the targets."""
    for name, own in runs.items():
        if fault := FAULTS.get(name):
            if (via := own[0]["about"]["options"]["via"]) != "cluster-ip":
                fault = Fault(fault.title, _DIRECT_SECONDS.get((via, name)))
            yield from (_move(fault, client, own) for client in own[0]["clients"])
        else:
            title, _ = FALSE_ALARMS[name]
            yield from (_survival(title, kind, own) for kind in ("busy", "idle"))
