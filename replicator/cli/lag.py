"""``replicator lag``: the replication latency between each pair of clusters.

Changes that arrive together count once, with the latency of the oldest. The figures cover each
pair's last 1,000 arrivals since the receiving agent started.
"""

from math import inf
from typing import TYPE_CHECKING

import click

from clusters.runtime.fairness import in_turns
from replicator.cli.all_agents import query_all
from replicator.cli.console import tables as c
from replicator.cli.console.numbers import minutes
from replicator.cli.console.options import agent_option, format_option
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    say,
    show_document,
    show_note,
    show_rows,
)
from replicator.errors import ReplicatorError
from replicator.formats import Json
from replicator.reports.diagnosis.coverage import coverage_of
from replicator.units import plural

if TYPE_CHECKING:
    from replicator.formats.status import ClusterRow

_MOST_PAIRS = 30
"""The default table has room for all pairs of six clusters."""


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


def _latency_rows(clusters: list[ClusterRow]) -> list[Json]:
    """Extract the replication latency per remote cluster from an agent's cluster rows."""
    rows = [
        (row["convergence_ms"] or {})
        | {"from": str(row["cluster"]), "state": row["state"]}
        | {"behind_seconds": row["staleness_seconds"]}
        for row in clusters
        if not row["self"]
    ]
    # Formatting and sorting raise here if a value is malformed.
    c.cells(_LAG, rows, wide=True)
    return sorted(rows, key=lambda row: (_p99(row), _silence(row)))


def _p99(row: Json) -> float:
    return float(row.get("p99") or 0)


def _silence(row: Json) -> float:
    return inf if row["behind_seconds"] is None else float(row["behind_seconds"])


def _is_late(row: Json) -> bool:
    return bool(row["state"] != "fresh")


def _show_worst(rows: list[Json]) -> None:
    """Print the pairs with late heartbeats, then the slowest, and count the rest.

    One lost cluster is late in all others, so lateness decides only half of the table.
    """
    late = sorted(filter(_is_late, rows), key=_silence, reverse=True)
    first = in_turns(late, lambda row: row["from"])[: _MOST_PAIRS // 2]
    ranked = first + sorted((row for row in rows if row not in first), key=_p99, reverse=True)
    show_rows(_LAG, ranked[:_MOST_PAIRS], Format.TABLE)
    rest = ranked[_MOST_PAIRS:]
    slowest = _p99(rest[0])
    bound = f"a P99 of at most {c.milliseconds(slowest)}" if slowest else "no measured delay"
    say(f"Add -o wide for {plural(len(rest), 'more pair')}, with {bound}.")
    if count := sum(map(_is_late, rest)):
        say(f"Heartbeats are late in {count} of them.")


@click.command()
@click.option(
    "--since", type=minutes, metavar="MINUTES", help="Limit to the last MINUTES, such as 10 or 1h."
)
@agent_option
@format_option
def lag(since: float | None, agent: str, output: Format) -> None:
    """Show the replication latency and the last heartbeat for each pair of clusters.

    With more than 30 pairs, show those with late heartbeats and the slowest, and count the rest.
    -o wide lists every pair.
    """
    within = None if since is None else 60 * since
    rows: list[Json] = []
    answers = query_all(agent, lambda client: _latency_rows(client.clusters(within)))
    for cluster, result in answers.items():
        if isinstance(result, ReplicatorError):
            show_note(f"no answer from {cluster}: {result}")
        else:
            rows += (row | {"to": cluster} for row in result)
    rows.sort(key=lambda row: (row["from"], row["to"]))
    if output is Format.TABLE and len(rows) > _MOST_PAIRS:
        _show_worst(rows)
    elif output in PEOPLE:
        show_rows(_LAG, rows, output)
    else:
        show_document({"items": rows, **coverage_of(answers)}, output)
