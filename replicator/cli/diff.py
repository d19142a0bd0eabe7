"""``replicator diff``: compare the replicated state of two clusters or files."""

import json
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from clusters.names import is_dns_label
from replicator.cli.console import tables as c
from replicator.cli.console.changes import value_text
from replicator.cli.console.garbage import collection_paused
from replicator.cli.console.options import agent_option, format_option, paths
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    connect,
    escape,
    say,
    show_document,
    show_note,
    show_rows,
)
from replicator.cli.files.compare import IN_TRANSIT, Comparison, Side
from replicator.cli.files.merge import combine
from replicator.cli.files.readable import readable_entry
from replicator.cli.files.state import StatedEntry, parse_entries, parse_head, read_state
from replicator.cli.state_files import read_documents
from replicator.errors import ProtocolError, UnreachableError
from replicator.gossip.origins.decisions import counting, parse
from replicator.reports.api.client import AgentClient, nonsense

if TYPE_CHECKING:
    from replicator.formats.endpoints import StatedChanges


_READ_ATTEMPTS = 3


def _subject(row: c.Row) -> str:
    match row.get("kind"), row.get("element"):
        case "decision", [_, kind, *_]:
            return f"({kind})"
        case "element", element:
            return json.dumps(element)
        case kind, _:
            return c.text(row.get("address") or f"({kind or row['verdict']})")


def _value_column(title: str, key: str, other_key: str) -> c.Column:
    def cell(row: c.Row) -> str:
        if row.get(key) is None:
            return c.NONE
        other = row[other_key] and row[other_key]["value"]
        text = value_text(row["kind"], row[key]["value"], other)
        match row["element"]:
            case ["endpoint", *_, list(ports)] if other is None:
                numbers = [port[1] for port in ports if isinstance(port, list) and port[1:]]
                return f"{text} on {','.join(map(c.text, numbers))}"
            case _:
                return text

    return c.prose(c.Column(title, cell))


_CHANGE = (
    c.field("CHANGE", "change"),
    c.field("CLUSTER", "cluster"),
    c.field("SERVICE", "service"),
    c.Column("ELEMENT", _subject),
    _value_column("FIRST", "before", "after"),
    _value_column("SECOND", "after", "before"),
    c.field("FIRST STAMP", "before.stamp", wide=True),
    c.field("SECOND STAMP", "after.stamp", wide=True),
)
_DELAY = (
    c.field("BEHIND", "behind"),
    c.field("AGE", "seconds", c.seconds),
    c.field("VERDICT", "verdict"),
)


def _open(name: str, agent: str) -> Side:
    if is_dns_label(name) and not Path(name).is_file():
        return _read_heads(name, connect(agent, name))
    states = [read_state(*document, signed_bytes=True) for document in read_documents(name)]
    side = Side.of_file(escape(name), combine(states))
    side.is_edited = any(state.is_edited for state in states)
    return side


def _read_agents(first: Side, second: Side, agent: str) -> None:
    """Fetch the entries of running agents, except for clusters on which two agents agree."""
    agreed = set()
    if first.is_agent and second.is_agent:
        agreed = {name for name, head in first.heads.items() if head == second.heads.get(name)}
    for side in (first, second):
        if side.is_agent:
            for cluster in sorted(side.heads.keys() - agreed):
                _read_entries(side, connect(agent, side.name), cluster)


@click.command()
@click.argument(
    "first_name",
    shell_complete=paths,
    metavar="CLUSTER|FILE",
    help="Cluster name, snapshot, or output of encode or merge.",
)
@click.argument(
    "second_name",
    shell_complete=paths,
    metavar="CLUSTER|FILE",
    help="Cluster name, snapshot, or output of encode or merge.",
)
@agent_option
@format_option
@collection_paused()
def diff(first_name: str, second_name: str, agent: str, output: Format) -> None:
    """Compare the state of two clusters or snapshot files.

    Lists the elements and operator decisions that the second adds, removes or changes, with both
    values. Exits 1 on any difference, except a change of the last 5 seconds that a running agent
    has yet to receive. Otherwise exits 3 if an edited file hides a part.
    """
    began = time.time_ns()
    first, second = _open(first_name, agent), _open(second_name, agent)
    _read_agents(first, second, agent)
    comparison = Comparison(first, second, began)
    rows = list(comparison.rows())
    limits = comparison.limits
    if output not in PEOPLE:
        show_document({"items": rows, "complete": not limits, "notes": limits}, output)
    elif rows:
        has_file = not (first.is_agent and second.is_agent)
        show_rows([*_CHANGE, *(replace(column, wide=has_file) for column in _DELAY)], rows, output)
    elif limits:
        say(f"{first_name} and {second_name} agree in the part that was compared.")
    else:
        say(f"{first_name} and {second_name} have the same state.")
    for limit in limits:
        show_note(limit)
    if any(row["verdict"] != IN_TRANSIT for row in rows):
        raise click.exceptions.Exit(1)
    if comparison.is_unproven:
        raise click.exceptions.Exit(3)


def _read_heads(name: str, client: AgentClient) -> Side:
    """Return an agent's heads and decisions, without its entries."""
    heads = {
        row["cluster"]: parse_head(row["cluster"], row["head"], name)
        for row in client.items("clusters")
        if row["head"] is not None
    }
    history = client.items("history")
    current = (parse(row) for row in history if row["chain"] and not row["replaced"])
    return Side(name, heads, counting(current), is_agent=True)


def _read_entries(side: Side, client: AgentClient, cluster: str) -> None:
    """Add an agent's copy of ``cluster`` to ``side``.

    The read starts again if a new epoch or a collection hid a removal between two pages.
    """
    for _ in range(_READ_ATTEMPTS):
        pages = [client.changes(cluster, 0)]
        while not pages[-1]["complete"]:
            pages.append(client.changes(cluster, int(pages[-1]["to"])))
        entries = [entry for page in pages for entry in _entries(page, side.name)]
        first, head = (parse_head(cluster, pages[at]["head"] or {}, side.name) for at in (0, -1))
        latest = {entry.key: entry for entry in entries}.values()
        kept = [entry for entry in latest if not entry.removed or entry.stamp.nanotime > head.floor]
        if first.epoch == head.epoch and len(kept) == head.count:
            side.heads[cluster] = head
            side.entries += kept
            return
    message = f"the state of {cluster} in {side.name} kept changing while it was read"
    raise UnreachableError(message, cure="compare files from `replicator snapshot export`")


def _entries(page: StatedChanges, name: str) -> list[StatedEntry]:
    try:
        return parse_entries(map(readable_entry, page["raw"]), name)
    except (KeyError, TypeError, ValueError, ProtocolError) as error:
        raise nonsense(name, "an entry cannot be decoded") from error
