"""``replicator lag``: the replication latency between each pair of clusters.

Changes that arrive together count once, with the latency of the oldest. The figures cover each
pair's last 1,000 arrivals since the receiving agent started.
"""

from __future__ import annotations

from typing import Annotated

import typer

from replicator.cli.all_agents import query_all
from replicator.console import tables as c
from replicator.console.numbers import minutes
from replicator.console.output import (
    DEFAULT_ADDRESS,
    PEOPLE,
    AgentOption,
    Format,
    FormatOption,
    show_document,
    show_note,
    show_rows,
)
from replicator.diagnosis.coverage import coverage_of
from replicator.errors import ReplicatorError
from replicator.formats import Json

_SINCE = typer.Option(
    "--since",
    metavar="MINUTES",
    parser=minutes,
    help="Limit to the last MINUTES, such as 10 or 1h.",
)


_LAG = (
    c.field("FROM", "from"),
    c.field("TO", "to"),
    c.field("P50", "p50", c.milliseconds),
    c.spare(c.field("P95", "p95", c.milliseconds)),
    c.field("P99", "p99", c.milliseconds),
    c.field("MAX", "max", c.milliseconds),
    c.spare(c.field("CHANGES", "count", right=True)),
    c.field("LAST HEARD", "behind_seconds", c.seconds),
)


def _latency_rows(clusters: list[Json]) -> list[Json]:
    """Extract the replication latency per remote cluster from an agent's cluster rows."""
    rows = [
        (row["convergence_ms"] or {})
        | {"from": str(row["cluster"]), "state": row["state"]}
        | {"behind_seconds": row["staleness_seconds"]}
        for row in clusters
        if not row["self"]
    ]
    c.cells(_LAG, rows, wide=True)  # raises if a value is malformed
    return rows


def lag(
    since: Annotated[float | None, _SINCE] = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    output: FormatOption = Format.TABLE,
) -> None:
    """Show the replication latency and the last heartbeat for each pair of clusters."""
    within = None if since is None else 60 * since
    rows: list[Json] = []
    answers = query_all(agent, lambda client: _latency_rows(client.clusters(within)))
    for cluster, result in answers.items():
        if isinstance(result, ReplicatorError):
            show_note(f"no answer from {cluster}: {result}")
        else:
            rows += (row | {"to": cluster} for row in result)
    rows.sort(key=lambda row: (row["from"], row["to"]))
    if output in PEOPLE:
        show_rows(_LAG, rows, output)
    else:
        show_document({"items": rows, **coverage_of(answers)}, output)


def register(app: typer.Typer) -> None:
    app.command("lag")(lag)
