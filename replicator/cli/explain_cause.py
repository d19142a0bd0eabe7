"""Continues the trace of ``replicator explain`` in the other clusters, as ``doctor`` does."""

from __future__ import annotations

from contextlib import suppress

from clusters.problem import Problem
from replicator.console.output import connect, say
from replicator.diagnosis.findings import LATE_SECONDS
from replicator.diagnosis.steps import Trace, not_exported, with_export_cause
from replicator.errors import ReplicatorError
from replicator.formats import Json


def complete_cause(agent: str, document: Json) -> None:
    """Add what the other clusters' agents know about the service's opt-ins to an explanation."""
    if "cause" not in document:  # The agent is too old to trace a service.
        return
    answers = _explanations(agent, document)
    document["failed_opt_ins"] = [
        {"cluster": cluster} | Problem.from_json(row).to_json()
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


def _explanations(agent: str, document: Json) -> dict[str, Json]:
    """Ask only the clusters that answer at once, so that an outage does not delay the command."""
    answers = {str(document["cluster"]): document}
    for cluster in _answering(agent):
        with suppress(ReplicatorError):  # The cause names the clusters that cannot tell.
            if cluster not in answers:
                client = connect(agent, cluster)
                answers[cluster] = client.explain(document["namespace"], document["service"], None)
    return answers


def _answering(agent: str) -> list[str]:
    """Return the agent's own cluster, and the peers whose heartbeats arrive."""
    client = connect(agent)
    own = (row for row in client.items("clusters") if row["self"])
    linked = (row for row in client.items("peers") if row["state"] == "connected")
    heard = (row for row in linked if (row["last_beat_age_seconds"] or 0) <= LATE_SECONDS)
    return [str(row["cluster"]) for row in (*own, *heard)]


def show_cause(document: Json) -> None:
    """Print why clients have no working endpoint, and each opt-in that had no effect."""
    if row := document.get("cause"):
        found = Trace.of(row)
        say(f"{row['services'][0]}: {found.sentence(document['cluster'])}")
        for line in (*found.details, found.cure):
            say(f"    {line}")
        say("")
    for row in document.get("failed_opt_ins", ()):
        say(f"{row['cluster']}: warning: {row['message']}")
        say(f"    {row['cure']}")
        say("")
