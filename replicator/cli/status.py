"""``replicator status``: client impact, then the state of one agent and its clusters.

Findings set the exit status. Their causes, as ``doctor`` groups and words them, go to standard
error unless the summary shows them.
"""

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

import click

from replicator.cli.console import tables as c
from replicator.cli.console.options import (
    agent_option,
    at_option,
    count_option,
    format_option,
    interval_option,
    watch_option,
)
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    connect,
    repeat,
    say,
    say_wrapped,
    show_document,
    show_note,
    show_rows,
)
from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.document import routing_of
from replicator.reports.diagnosis.entries import entries_of
from replicator.reports.diagnosis.findings import (
    Finding,
    exit_status,
    findings_of,
    notices_of,
)
from replicator.reports.diagnosis.reports import diagnosis_of, examine, with_unasked
from replicator.units import plural, spoken

if TYPE_CHECKING:
    from replicator.formats.decisions import DecisionRow
    from replicator.formats.routing import RoutingStatus
    from replicator.formats.status import AgentRow, ShadowRow, SideRow
    from replicator.reports.diagnosis.document import StatusResponse


class _Cause(NamedTuple):
    """One of ``doctor``'s entries on one line, and the findings that it explains."""

    text: str
    findings: list[Finding]

    @property
    def is_impact(self) -> bool:
        """Whether it only describes the effect on clients, and so belongs in the summary."""
        return all(finding.has(Trait.CLIENT_IMPACT) for finding in self.findings)


def _causes(status: StatusResponse) -> list[_Cause]:
    """Group one agent's findings by cause, without querying other agents."""
    own = {str(status["agent"]["cluster"]): diagnosis_of(status)}
    clusters_by_finding = examine(own)
    findings = list(clusters_by_finding)
    reports = with_unasked(own, (row["cluster"] for row in status.get("clusters") or []))
    return [
        _Cause(
            "; ".join(filter(None, (entry.headline(), *entry.details, entry.cure))),
            [findings[number] for number in entry.items],
        )
        for entry in entries_of(reports, clusters_by_finding, time.time_ns())
    ]


def summary(status: StatusResponse, causes: Sequence[_Cause] = ()) -> list[tuple[str, str]]:
    """Return the labelled lines above the cluster table."""
    agent = status["agent"]
    peers = status.get("peers") or []
    peers = [peer for peer in peers if peer["state"] != "not_chosen"]
    connected = sum(1 for peer in peers if peer["state"] == "connected")
    clusterset = f"clusterset {agent['clusterset']}"
    region = f", region {agent['region']}" if agent["region"] else ""
    return [
        *_traffic_lines(status, causes),
        ("cluster", f"{agent['cluster']} ({clusterset}{region})"),
        ("agent", _agent_line(agent)),
        *_role_line(agent),
        ("ready", _ready_line(agent)),
        ("converged", _converged_line(status, all_linked=connected == len(peers))),
        ("peers", f"{connected} of {len(peers)} connected"),
        ("source", _side_line(status.get("source"))),
        ("target", _side_line(status.get("target"))),
        *_probes_line(routing_of(status)),
        *_shadow_line(status.get("shadow")),
    ]


def _probes_line(routing: RoutingStatus) -> list[tuple[str, str]]:
    seconds = routing.get("probe_visit_seconds")
    return [("probes", f"visit every endpoint in use within {spoken(seconds)}")] if seconds else []


def _traffic_lines(status: StatusResponse, causes: Sequence[_Cause]) -> list[tuple[str, str]]:
    """Describe client impact. A standby reports none."""
    if not (routing := status.get("routing")):
        return []
    counts = [
        f"{count} {name.replace('_', ' ')}" for name, count in routing["outcomes"].items() if count
    ]
    omitted = Trait.RESTRICTION | Trait.SUGGESTION  # shown under DECIDED, and by `doctor`
    notices = [notice for notice in notices_of(status) if not notice.has(omitted)]
    effects = dict.fromkeys(
        finding for cause in causes if not cause.is_impact for finding in cause.findings
    )
    impact = [finding for finding in (*effects, *notices) if finding.has(Trait.CLIENT_IMPACT)]
    return [
        ("routes", ", ".join(counts) or "none"),
        *(("impact", cause.text) for cause in causes if cause.is_impact),
        *(("impact", finding.message) for finding in impact),
        *(("note", notice.message) for notice in notices if notice not in impact),
    ]


def _agent_line(agent: AgentRow) -> str:
    identity = f"instance {agent['instance']}, epoch {c.text(agent['epoch'])}"
    return f"{agent['version']}, {identity}, since {agent['started_at']}"


def _role_line(agent: AgentRow) -> list[tuple[str, str]]:
    """Describe leader election, if the agent uses it."""
    holder = agent["lease_holder"]
    if holder is None:
        return []
    owner = "this agent" if holder == agent["instance"] else f"instance {c.text(holder)}"
    held = f"the lease is held by {owner}" if holder else "nobody holds the lease"
    return [("role", f"{agent['role']}, {held}")]


def _ready_line(agent: AgentRow) -> str:
    reasons = "; ".join(agent["reasons"])
    word = c.text(agent["ready"])
    return f"{word}: {reasons}" if reasons else word


def _converged_line(status: StatusResponse, *, all_linked: bool) -> str:
    converged = status.get("converged")
    word = "not known yet" if converged is None else "yes" if converged else "no"
    if converged and not all_linked:
        word = "yes, among connected peers"
    transits = (peer["in_transit"] for peer in status.get("peers") or [])
    ages = [transit["seconds"] for transit in transits if transit]
    transit = f", changes in transit for {c.seconds(max(ages))}" if any(ages) else ""
    digest = str(status.get("digest") or "")[:16]
    return f"{word}{transit}" + (f" (digest {digest})" if digest else "")


def _side_line(side: SideRow | None) -> str:
    if side is None:
        return f"{c.text(None)}, not synced"
    ages = [row["last_event_age_seconds"] for row in side["resources"]]
    heard = [age for age in ages if age is not None]
    age = f", last event {c.seconds(max(heard))} ago" if heard else ""
    return f"{side['kind']}, {'synced' if side['synced'] else 'not synced'}{age}"


def _shadow_line(shadow: ShadowRow | None) -> list[tuple[str, str]]:
    """Describe the comparison, if the agent runs in shadow mode."""
    if shadow is None:
        return []
    verb = "agrees" if shadow["services"] == 1 else "agree"
    text = f"{shadow['agree']} of {plural(shadow['services'], 'service')} {verb}"
    late = {side: delay["p50"] for side, delay in shadow["delay_ms"].items()}
    if late["ours"] is not None:
        text += f"; median lag: Replicator {c.milliseconds(late['ours'])}"
        text += f", existing controller {c.milliseconds(late['theirs'])}"
    if shadow["canary"]:
        text += f"; written: {', '.join(shadow['canary'])}"
    return [("shadow", text)]


def _show(
    status: StatusResponse, causes: list[_Cause], decisions: list[DecisionRow], form: Format
) -> None:
    lines = [*summary(status, causes), *(("decided", line) for line in c.in_force(decisions))]
    width = max(len(name) for name, _ in lines)
    for name, text in lines:
        say_wrapped(f"{name.upper():<{width}}  {text}", width + 2)
    say("")
    paths = (routing_of(status)).get("paths") or []
    rows = c.status_rows(status.get("clusters") or [], status.get("peers") or [], paths)
    show_rows(c.STATUS, rows, form)


@click.command()
@agent_option
@at_option
@format_option
@interval_option
@count_option
@watch_option
def status(
    *, agent: str, at: str | None, output: Format, interval: float, count: int | None, watch: bool
) -> None:
    """Show affected services and the state of the agent and its clusters.

    Problems are grouped by cause, as far as this agent can tell. -o wide adds each finding.

    Exits 1 on a fault and 4 if a peer rejects the agent. With --watch -o json, each poll prints one
    line, and the last poll sets the exit status.
    """
    client = connect(agent, at)
    findings: list[Finding] = []

    def poll() -> None:
        document = client.status()
        findings[:] = findings_of(document)
        causes = _causes(document) if findings else []
        if output in PEOPLE:
            standby = document["agent"]["role"] == "standby"
            _show(document, causes, [] if standby else client.items("decisions"), output)
        else:
            show_document(document, output, line=watch and output is Format.JSON)
        has_summary = output in PEOPLE and document.get("routing")
        for cause in causes:
            if not (has_summary and cause.is_impact):
                show_note(cause.text)
        if output is Format.WIDE:
            for finding in findings:
                say(f"FINDING  {finding.message}")

    repeat(poll, interval, count, watch=watch)
    if findings:
        raise click.exceptions.Exit(exit_status(findings))
