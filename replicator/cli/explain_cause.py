"""Continues the trace of ``replicator explain`` in the other clusters, as ``doctor`` does."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from math import inf

from clusters.problem import Problem
from replicator.api.address import parse_address
from replicator.api.client import AgentClient
from replicator.console.output import connect, say
from replicator.diagnosis.coverage import coverage_of
from replicator.diagnosis.findings import LATE_SECONDS
from replicator.diagnosis.steps import Trace, not_exported, with_export_cause
from replicator.errors import ReplicatorError, UnreachableError
from replicator.formats import Json
from replicator.units import listed

_PATIENCE_SECONDS = 2.0
_MAX_QUERIES = 32


def complete_cause(agent: str, document: Json) -> None:
    """Add what the other clusters' agents know about the service's opt-ins to an explanation."""
    if "cause" not in document:  # The agent is too old to trace a service.
        return
    silences = _silences(agent)
    heard = [cluster for cluster, seconds in silences.items() if seconds <= LATE_SECONDS]
    answers = _explanations(agent, document, heard)
    missing = sorted(silences.keys() - answers.keys())
    document.update(
        coverage_of(dict.fromkeys(missing, UnreachableError("its agent did not answer")))
    )
    if names := listed(missing):
        note = f"{names} did not answer, so a failed export there would not be shown"
        document["notes"].append(note)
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


def _explanations(agent: str, document: Json, clusters: list[str]) -> dict[str, Json]:
    """Ask all ``clusters`` at once, so that frozen agents delay the command only once."""

    def ask(cluster: str) -> Json | None:
        client = AgentClient(parse_address(agent), patience=_PATIENCE_SECONDS, at=cluster)
        try:
            return client.explain(document["namespace"], document["service"], None)
        except ReplicatorError:
            return None

    others = [cluster for cluster in clusters if cluster != document["cluster"]]
    with ThreadPoolExecutor(_MAX_QUERIES) as pool:
        answers = dict(zip(others, pool.map(ask, others), strict=True))
    return {document["cluster"]: document} | {name: one for name, one in answers.items() if one}


def _silences(agent: str) -> dict[str, float]:
    """Return the seconds since each cluster's link was last heard, and 0 for the agent's own."""
    client = connect(agent)
    found = {str(row["cluster"]): 0.0 if row["self"] else inf for row in client.items("clusters")}
    for row in client.items("peers"):
        is_linked = row["state"] == "connected"
        found[row["cluster"]] = (row["last_beat_age_seconds"] or 0) if is_linked else inf
    return found


def show_cause(document: Json) -> None:
    """Print why clients lack endpoints, and each opt-in that had no effect."""
    if row := document.get("cause"):
        found = Trace.of(row)
        say(f"{row['services'][0]}: {found.sentence(document['cluster'])}")
        for line in (*found.details, found.cure):
            say(f"    {line}")
        say("")
    if message := document.get("out_of_use"):
        say(f"{document['namespace']}/{document['service']}: {message}")
        say("")
    for row in document.get("failed_opt_ins", ()):
        say(f"{row['cluster']}: warning: {row['message']}")
        say(f"    {row['cure']}")
        say("")
