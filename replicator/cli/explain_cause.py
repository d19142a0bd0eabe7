"""Continues the trace of ``replicator explain`` in the other clusters, as ``doctor`` does."""

from math import inf
from typing import TYPE_CHECKING, cast

from clusters.runtime.problem import Problem
from replicator.address import parse_address
from replicator.cli.all_agents import ask_each
from replicator.cli.console.output import connect, say
from replicator.errors import ReplicatorError, UnreachableError
from replicator.reports.api.client import AgentClient
from replicator.reports.diagnosis.coverage import coverage_of
from replicator.reports.diagnosis.findings import LATE_SECONDS
from replicator.reports.diagnosis.steps import Trace, not_exported, with_export_cause
from replicator.units import listed

if TYPE_CHECKING:
    from replicator.cli.results import ExplainResult, FailedOptIn
    from replicator.formats.errors import ErrorText
    from replicator.formats.explain import Explanation

_PATIENCE_SECONDS = 2.0


def complete_cause(agent: str, document: ExplainResult) -> None:
    """Add what the other clusters' agents know about the service's opt-ins to an explanation."""
    silences = _silences(agent)
    heard = [cluster for cluster, seconds in silences.items() if seconds <= LATE_SECONDS]
    answers = _explanations(agent, document, heard)
    missing = sorted(silences.keys() - answers.keys())
    coverage = coverage_of(dict.fromkeys(missing, UnreachableError("its agent did not answer")))
    document["complete"] = coverage["complete"]
    document["unchecked"] = coverage["unchecked"]
    if names := listed(missing):
        note = f"{names} did not answer, so a failed export there would not be shown"
        document["notes"].append(note)
    document["failed_opt_ins"] = [
        _failed_opt_in(cluster, row)
        for cluster, answer in answers.items()
        for row in answer.get("failed_opt_ins", ())
    ]
    if row := document["cause"]:
        exports = {
            cluster: not_exported(cluster, answer["export_cure"], answer.get("export_cause"))
            for cluster, answer in answers.items()
            if "export_cure" in answer
        }
        document["cause"] = with_export_cause(Trace.of(row), exports).row(row["services"])


def _failed_opt_in(cluster: str, row: ErrorText) -> FailedOptIn:
    return {"cluster": cluster, **cast("ErrorText", Problem.from_json(row).to_json())}


def _explanations(
    agent: str, document: ExplainResult, clusters: list[str]
) -> dict[str, Explanation]:
    """Ask all ``clusters`` at once, so that frozen agents delay the command only once."""

    def ask(cluster: str) -> Explanation:
        client = AgentClient(parse_address(agent), patience=_PATIENCE_SECONDS, at=cluster)
        return client.explain(document["namespace"], document["service"], None)

    answers = ask_each((cluster for cluster in clusters if cluster != document["cluster"]), ask)
    return {document["cluster"]: document} | {
        name: answer for name, answer in answers.items() if not isinstance(answer, ReplicatorError)
    }


def _silences(agent: str) -> dict[str, float]:
    """Return the seconds since each cluster's link was last heard, and 0 for the agent's own."""
    client = connect(agent)
    silences = {
        str(row["cluster"]): 0.0 if row["self"] else inf for row in client.items("clusters")
    }
    for row in client.items("peers"):
        is_linked = row["state"] == "connected"
        silences[row["cluster"]] = (row["last_beat_age_seconds"] or 0) if is_linked else inf
    return silences


def show_cause(document: ExplainResult) -> None:
    """Print why clients lack endpoints, and each opt-in that had no effect."""
    if row := document.get("cause"):
        trace = Trace.of(row)
        say(f"{row['services'][0]}: {trace.sentence(document['cluster'])}")
        for line in (*trace.details, trace.cure):
            say(f"    {line}")
        say("")
    if message := document.get("out_of_use"):
        say(f"{document['namespace']}/{document['service']}: {message}")
        say("")
    for opt_in in cast("list[FailedOptIn]", document.get("failed_opt_ins", [])):
        say(f"{opt_in['cluster']}: warning: {opt_in['message']}")
        say(f"    {opt_in['cure']}")
        say("")
