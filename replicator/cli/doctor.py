"""``replicator doctor``: check all clusters for problems and suggest fixes."""

import time
from collections.abc import Iterator, Mapping
from contextlib import nullcontext
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, cast

import click

from clusters.runtime.problem import Problem
from replicator.cli import left_behind
from replicator.cli.all_agents import query_all
from replicator.cli.console.cluster_checks import check_addresses, check_cluster
from replicator.cli.console.crashing_agents import crashing_agents, explaining_crashes
from replicator.cli.console.options import agent_option, format_option
from replicator.cli.console.output import PEOPLE, Format, connect, say, show_document
from replicator.cli.console.policy_check import (
    NEEDS_CONTEXT,
    check_policies,
    not_checked,
    not_checked_elsewhere,
    policies_json,
)
from replicator.reports.api.views import Selection
from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.coverage import coverage_of
from replicator.reports.diagnosis.entries import Entry, entries_of
from replicator.reports.diagnosis.finding import INCOMPLETE
from replicator.reports.diagnosis.findings import Finding, exit_status
from replicator.reports.diagnosis.policies.report import PolicyReport
from replicator.reports.diagnosis.reports import (
    Diagnosis,
    Reports,
    answered,
    cross_checked,
    diagnosis_of,
    examine,
    failing_from,
    notices_in,
    unchecked,
)
from replicator.reports.diagnosis.wording import names_of
from replicator.units import plural

if TYPE_CHECKING:
    from replicator.cli.results import DoctorItem, DoctorResult
    from replicator.formats.errors import ErrorText

_MAX_BESIDE_FAULTS = 3
"""The number of warnings and notices that are shown while there is a fault."""


def _rows(findings: Mapping[Finding, list[str]]) -> list[DoctorItem]:
    return [
        {
            "cluster": seen[0],
            "seen_in": seen,
            "exit_status": finding.exit_status,
            **cast("ErrorText", Problem.from_json(finding.to_json()).to_json()),
        }
        for finding, seen in findings.items()
    ]


def _show_findings(findings: Mapping[Finding, list[str]], label: str, indent: str = "") -> None:
    for finding, seen in findings.items():
        say(f"{indent}{names_of(seen)}: {'' if finding.exit_status else label}{finding.message}")
        if finding.cure:
            say(f"{indent}    {finding.cure}")


def _show_in_full(
    entries: list[Entry],
    findings: Mapping[Finding, list[str]],
    notices: Mapping[Finding, list[str]],
    *,
    wide: bool,
) -> None:
    items = list(findings.items())
    for entry in entries:
        for line in entry.lines():
            say(line)
        if wide:
            say("    findings:")
            _show_findings(dict(items[number] for number in entry.items), "warning: ", " " * 6)
    ordered = sorted(notices, key=lambda notice: not notice.has(Trait.CLIENT_IMPACT))
    _show_findings({notice: notices[notice] for notice in ordered}, "note: ")


def _show_faults(entries: list[Entry], notices: Mapping[Finding, list[str]]) -> None:
    """Print the faults and failing services, and one line for a few warnings and notices."""
    faults = [entry for entry in entries if entry.exit_status or entry.services["failing"]]
    for line in (line for entry in faults for line in entry.lines()):
        say(line)
    notes = {
        notice: f"{names_of(seen)}: note: {notice.message}" for notice, seen in notices.items()
    }
    helpful = [notice for notice in notes if notice.has(Trait.BESIDE_FAULTS)]
    if not any(entry.services["served"] for entry in faults):
        # The suggestions concern traffic that a fault has moved.
        helpful = [notice for notice in helpful if not notice.has(Trait.SUGGESTION)]
    others = [
        *(notes[notice] for notice in helpful),
        *(entry.headline() for entry in entries if entry not in faults),
    ][:_MAX_BESIDE_FAULTS]
    for line in others:
        say(line)
    hidden = len(entries) + len(notes) - len(faults) - len(others)
    more = f" and {plural(hidden, 'more warning or note', 'more warnings or notes')}"
    say(f"Add -o wide for each agent's findings{more if hidden else ''}.")


def _check_policies(ctx: click.Context, agent: str, statuses: Reports) -> PolicyReport | None:
    """Check the NetworkPolicies of the first cluster."""
    if not isinstance(next(iter(statuses.values()), None), Diagnosis):
        return None
    report = check_policies(ctx, agent, failing_from=partial(failing_from, statuses))
    return report and report._replace(others=tuple(list(statuses)[1:]))


def _check_setup(
    context: str | None,
    namespace: str,
    agent: str,
    statuses: Reports,
    policies: PolicyReport | None,
) -> Iterator[Finding]:
    """Yield the findings for which the user's credentials are needed."""
    if crashing := crashing_agents(context, namespace):
        yield Finding(**asdict(crashing))
    yield from check_cluster(context)
    if (local := next(iter(statuses), "")) in answered(statuses):
        yield from check_addresses(context, local, connect(agent).endpoints(Selection()))
    if policies and policies.unchecked:
        yield Finding("setup_unchecked", not_checked(policies), policies.unchecked_cure)


def _connections_left_behind(
    agent: str, statuses: Reports, notices: Mapping[Finding, list[str]]
) -> dict[Finding, list[str]]:
    """Ask the clusters that have not already said that their open connections stay."""
    noted = [seen for notice, seen in notices.items() if notice.code == left_behind.STAYING]
    clusters = sorted(set(answered(statuses)).difference(*noted))
    rows = left_behind.on_kubernetes(left_behind.find(agent, clusters))
    return {notice: [name] for name, notice in left_behind.notices(rows)}


def _show_unchecked(policies: PolicyReport) -> None:
    """Name the clusters without credentials. One that has policies suggests that all do."""
    if policies.unchecked == NEEDS_CONTEXT:
        say(f"Note: {not_checked(policies)}.")
    elif (policies.restricts_egress or policies.restricts_ingress) and policies.others:
        say(f"Note: {not_checked_elsewhere(policies)}.")


@click.command()
@agent_option
@format_option
@click.pass_context
def doctor(ctx: click.Context, agent: str, output: Format) -> None:
    """Check all clusters, and show one entry per cause, the most harmful to clients first.

    An entry says what is wrong, how services are affected and what to do next. With -o wide, it
    also lists each agent's findings.

    Exits 1 on a fault, and otherwise 3 if a peer or a silent cluster could not be asked. Warnings
    and notes, such as a drain in force, do not change the exit status.

    With --context, or as a kubectl plugin, also check that cluster's MCS CRDs and DNS setup,
    that no remote endpoint lies inside its pod CIDRs, and that its NetworkPolicies admit traffic
    to and from other clusters. Agent pods that keep crashing there are reported too.
    """
    context = ctx.meta.get("kube_context")
    namespace = ctx.meta.get("kube_namespace")
    with explaining_crashes(context, namespace) if namespace else nullcontext():
        answers = query_all(agent, lambda client: diagnosis_of(client.status()))
    statuses = cross_checked(answers)
    findings = examine(statuses)
    policies = _check_policies(ctx, agent, statuses)
    local = list(statuses)[:1]
    if policies:
        findings |= dict.fromkeys(policies.findings(complete=output is Format.WIDE), local)
    if namespace:
        setup = _check_setup(context, namespace, agent, statuses, policies)
        findings |= dict.fromkeys(setup, local)
    notices = notices_in(statuses) | dict.fromkeys(policies.notices() if policies else (), local)
    notices |= _connections_left_behind(agent, statuses, notices)
    entries = entries_of(statuses, findings, time.time_ns())
    if output not in PEOPLE:
        document: DoctorResult = {
            "causes": [asdict(entry) for entry in entries],
            "items": _rows(findings),
            "notices": _rows(notices),
            **coverage_of(answers),
            **policies_json(policies),
        }
        show_document(document, output)
    elif not findings and not notices:
        say(f"Nothing is wrong in {', '.join(statuses)}.")
    elif exit_status([*findings]) and output is not Format.WIDE:
        _show_faults(entries, notices)
    else:
        _show_in_full(entries, findings, notices, wide=output is Format.WIDE)
        if not findings:
            say(f"Replication is healthy in {', '.join(answered(statuses))}.")
    if policies and output in PEOPLE and not exit_status([*findings]):
        _show_unchecked(policies)
    failed = sorted(statuses.keys() - answered(statuses) - set(unchecked(statuses)))
    if failed and output in PEOPLE:
        say(f"No answer from {names_of(failed)}, so problems there may be missing.")
    raise click.exceptions.Exit(exit_status([*findings]) or (INCOMPLETE if failed else 0))
