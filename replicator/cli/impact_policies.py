"""Checks whether NetworkPolicies let clients follow the moves that ``impact`` predicts."""

from typing import TYPE_CHECKING

import click

from replicator.cli.console.output import say
from replicator.cli.console.policy_check import check_policies, not_checked_elsewhere, show_policies
from replicator.cli.console.suggestions import service_name
from replicator.reports.diagnosis.policies.report import PolicyReport

if TYPE_CHECKING:
    from replicator.cli.results import ImpactItem

_MOVING = ("moved", "below_min_ready")


def check_moves(ctx: click.Context, agent: str, rows: list[ImpactItem]) -> PolicyReport | None:
    """Check the clusters to which the clients in the command's own cluster would move."""
    moves = {
        (row["clients_in"], service_name(row), cluster)
        for row in rows
        if row["effect"] in _MOVING
        for cluster in row["after"]
        if cluster != row["clients_in"]
    }
    report = check_policies(ctx, agent, moves)
    if report is None:
        return None
    return report._replace(others=tuple(sorted({move[0] for move in moves} - {report.cluster})))


def blocked_now(ctx: click.Context, agent: str) -> list[str]:
    """Describe the policies that block endpoints in use, for a decision that has moved clients."""
    report = check_policies(ctx, agent) if "kube_context" in ctx.meta else None
    if report is None:
        return []
    failing = tuple(policy for policy in report.blocking if policy.failing)
    return [str(finding) for finding in PolicyReport(report.cluster, failing).findings()]


def show_moves(report: PolicyReport | None, *, complete: bool) -> None:
    """Print the policies that would block a move, and the clusters that were not checked."""
    if report is None:
        return
    show_policies(report, complete=complete)
    if report.others:
        say(f"Note: {not_checked_elsewhere(report)}.")
