"""``replicator history``: operator decisions, and what happened to a service's endpoints."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from replicator.api.client import AgentClient
from replicator.cli.explain import parse_subject
from replicator.console import tables as c
from replicator.console.caveats import silent_clusters
from replicator.console.changes import value_text
from replicator.console.output import (
    DEFAULT_ADDRESS,
    DEFAULT_INTERVAL,
    PEOPLE,
    AgentOption,
    AtOption,
    CountOption,
    Format,
    FormatOption,
    IntervalOption,
    WatchOption,
    connect,
    repeat,
    say,
    show_document,
    show_note,
    show_rows,
)
from replicator.console.suggestions import no_endpoint
from replicator.formats import Json
from replicator.origins.decisions import ORDERS_PER_MILLISECOND

_Subject = Annotated[
    str | None,
    typer.Argument(
        metavar="NAMESPACE/SERVICE[/ADDRESS]", help="Show what happened to these endpoints."
    ),
]
_GAPS = (
    "every decision in force is listed, but some earlier ones are missing: an agent keeps the "
    "last 256 that it received, and a new pod discards those signed under a removed CA"
)
_REMOVALS = {
    "published": "removed",
    "resynced": "removed earlier, found by a resync",
    "forgotten": "dropped: its cluster was forgotten",
}
_TIMELINE = (
    c.field("AT", "at", c.moment, right=False),
    c.field("ADDRESS", "address"),
    c.field("STAMP", "stamp"),
    c.prose(c.field("EVENT", "event")),
    c.field("CLUSTER", "cluster", wide=True),
    c.field("PORTS", "ports", wide=True),
    c.field("POD", "pod", wide=True),
)


def _has_gaps(history: Sequence[c.Row]) -> bool:
    """Return whether decisions are missing from a subject's consecutive numbering."""
    numbers: dict[tuple[str, ...], set[int]] = {}
    for row in history:
        topic = tuple(str(row[key]) for key in ("kind", "cluster", "service"))
        numbers.setdefault(topic, set()).add(int(row["order"]) % ORDERS_PER_MILLISECOND)
    return any(max(known) > len(known) for known in numbers.values())


def _endpoint_row(item: Json, at: str | None, stamp: str | None, event: str) -> Json:
    return item | {"at": at, "stamp": stamp, "event": event, "ports": c.ports(item["ports"])}


def _change_row(change: Json) -> Json:
    item = change["item"]
    if change["change"] == "removed":
        event = _REMOVALS.get(change["cause"], "removed")
    elif change["change"] == "added":
        event = f"added, {c.state(item)}"
    else:
        before = item | change["before"]
        event = f"{value_text('endpoint', before, item)} -> {value_text('endpoint', item, before)}"
    return _endpoint_row(item, change["committed_at"], change["stamp"], event)


def _decision_row(row: Json) -> Json:
    kind = "" if row["kind"] in {"member", "drain", "evacuate"} else f"{row['kind']} "
    scope = " of ".join(filter(None, (row["service"], row["cluster"]))) or "all clusters"
    event = f"{scope}: {kind}{row['setting']} by {row['by']}"
    if row["until"]:
        event += f" until {c.moment(row['until'])}"
    if row["reason"]:
        event += f" ({row['reason']})"
    if row.get("lapsed"):
        event += "; no longer in force: certificate invalid"
    return {"at": row["at"], "cluster": row["cluster"], "event": event}


def _routing_row(change: Json) -> Json:
    label = "verdict"
    if change["output"]:
        shadow = ", shadow, not applied" if change["shadow"] else ""
        label = f"{change['outcome'].replace('_', ' ')} ({change['output']}{shadow})"
    return {"at": change["at"], "event": f"{label}: {change['message']}"}


def _show_routing_extent(answer: Json) -> None:
    """Say how far back the routes and verdicts go."""
    if answer["routes"]["since"] is None:
        say("This agent has no route for the service, so it lists no failovers or verdicts.")
        return
    for key, subject in (
        ("routes", "Failovers of this cluster's clients"),
        ("verdicts", "Verdicts"),
    ):
        timeline = answer[key]
        limit = ", when this agent began routing the service"
        if timeline["truncated"]:
            limit = "; for earlier ones, see the agent's log and the Events"
        say(f"{subject} are listed since {c.moment(timeline['since'])}{limit}.")


def _show_timeline(answer: Json, output: Format) -> None:
    earlier = [
        _endpoint_row(item, None, item["tag"], f"unchanged, {c.state(item)}")
        for item in answer["unchanged"]
    ]
    rows = [*map(_decision_row, answer["decisions"]), *map(_change_row, answer["items"])]
    if "routes" in answer:
        rows += map(_routing_row, (*answer["verdicts"]["items"], *answer["routes"]["items"]))
    if earlier or rows:
        show_rows(_TIMELINE, earlier + sorted(rows, key=lambda row: int(row["at"])), output)
    if omitted := answer["unchanged_total"] - len(earlier):
        say(f"Unchanged endpoints that are not shown: {omitted}.")
    limit = "; earlier ones do not fit" if answer["truncated"] else ", when this agent started"
    say(f"Changes are listed since {c.moment(answer['since'])}{limit}.")
    say("AT is their arrival here. After a disconnection, only the net change arrives.")
    _show_routing_extent(answer)


def _show_history(client: AgentClient, subject: str | None, output: Format, *, line: bool) -> None:
    if subject is None:
        answer: Json = {"items": client.items("history")}
    else:
        answer = client.endpoint_history(*parse_subject(subject))
        answer["notes"] = silent_clusters(client)
    if output not in PEOPLE:
        show_document(answer, output, line=line)
    elif subject is None:
        show_rows(c.DECISIONS, answer["items"], output)
    else:
        _show_timeline(answer, output)
    for note in answer.get("notes", ()):
        show_note(note)
    if _has_gaps(answer["items" if subject is None else "decisions"]):
        show_note(_GAPS)
    if subject is not None and not (answer["items"] or answer["unchanged"]):
        namespace, name, _ = parse_subject(subject)
        show_note(str(no_endpoint(client, subject, f"{namespace}/{name}")))


def history(
    subject: _Subject = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    at: AtOption = None,
    output: FormatOption = Format.TABLE,
    interval: IntervalOption = DEFAULT_INTERVAL,
    count: CountOption = None,
    *,
    watch: WatchOption = False,
) -> None:
    """List operator decisions, oldest first, with their author, time, reason and expiry.

    With a service or an address, list the changes to its endpoints beside the service's failovers
    and the verdicts and decisions that affect it. An agent remembers recent changes until it
    restarts; --at asks another cluster's agent.
    """
    client = connect(agent, at)

    def refresh() -> None:
        _show_history(client, subject, output, line=watch and output is Format.JSON)

    if watch:
        repeat(refresh, interval, count)
    else:
        refresh()


def register(app: typer.Typer) -> None:
    app.command("history")(history)
