"""``replicator history``: decisions, route changes, and what happened to a service's endpoints."""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

import click

from clusters.runtime.durations import parse_duration
from replicator.cli.all_agents import ask_each, query_all
from replicator.cli.console import tables as c
from replicator.cli.console.caveats import silent_clusters
from replicator.cli.console.changes import value_text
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
    show_document,
    show_note,
    show_rows,
)
from replicator.cli.console.suggestions import no_endpoint
from replicator.cli.explain import parse_subject
from replicator.cli.history_routes import (
    RouteRecord,
    extent,
    fetch_routes,
    route_rows,
    routing_event,
)
from replicator.errors import InputError, ReplicatorError
from replicator.formats import Json
from replicator.gossip.origins.decisions import EVACUATE, ORDERS_PER_MILLISECOND
from replicator.reports.api.client import AgentClient
from replicator.reports.diagnosis.coverage import coverage_of

if TYPE_CHECKING:
    from replicator.formats.decisions import FormerDecision
    from replicator.formats.endpoints import EndpointHistory, PastChange, RouteChange
    from replicator.formats.items import EndpointItem

_LATEST_NS = 2**63 - 1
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
_OVERVIEW = (
    c.field("AT", "at", c.moment, right=False),
    c.field("CLIENTS IN", "clients_in"),
    c.prose(c.field("SERVICES", "services")),
    c.field("LASTED", "lasted"),
    c.field("UNTIL", "until"),
    c.prose(c.field("EVENT", "event")),
    c.field("ORDER", "order", wide=True, right=True),
)


def _since_ns(since: str | None) -> int:
    """Parse a duration or an ISO 8601 time with a zone into Unix nanoseconds; 0 for None."""
    if since is None:
        return 0
    with suppress(ValueError, OverflowError):
        return max(0, time.time_ns() - int(parse_duration(since) * 1e9))
    with suppress(ValueError):
        start = datetime.fromisoformat(since)
        # Without a zone, the reader may mean local time, while every time that we print is UTC.
        if start.tzinfo is not None:
            return min(max(0, round(start.timestamp() * 1e6) * 1000), _LATEST_NS)
    message = f"--since: {since[:80]!r} is neither a duration nor a time with a zone"
    raise InputError(message, cure="write it like 12h, 2026-03-01T22:00Z or 2026-03-01T23:00+01:00")


def _after[R: c.Row](rows: Sequence[R], since_ns: int, key: str = "at") -> list[R]:
    return [row for row in rows if not since_ns or int(row[key]) >= since_ns]


def _has_gaps(history: Sequence[c.Row]) -> bool:
    """Return whether decisions are missing from a subject's consecutive numbering."""
    numbers: dict[tuple[str, ...], set[int]] = {}
    for row in history:
        topic = tuple(str(row[key]) for key in ("kind", "cluster", "service"))
        numbers.setdefault(topic, set()).add(int(row["order"]) % ORDERS_PER_MILLISECOND)
    return any(max(known) > len(known) for known in numbers.values())


def _endpoint_row(item: EndpointItem, at: str | None, stamp: str | None, event: str) -> Json:
    return {**item} | {"at": at, "stamp": stamp, "event": event, "ports": c.ports(item["ports"])}


def _change_row(change: PastChange) -> Json:
    item = change["item"]
    if change["change"] == "removed":
        event = _REMOVALS.get(change["cause"], "removed")
    elif change["change"] == "added":
        event = f"added, {c.state(item)}"
    else:
        before = {**item} | change["before"]
        event = f"{value_text('endpoint', before, item)} -> {value_text('endpoint', item, before)}"
    return _endpoint_row(item, change["committed_at"], change["stamp"], event)


def _as_requested(decision: FormerDecision) -> FormerDecision:
    """Reword an evacuation's setting, which would claim that the clients have moved."""
    return {**decision, "setting": "requested"} if decision["kind"] == EVACUATE else decision


def _decision_row(decision: FormerDecision) -> Json:
    row = _as_requested(decision)
    kind = "" if row["kind"] in {"member", "drain"} else f"{row['kind']} "
    scope = " of ".join(filter(None, (row["service"], row["cluster"]))) or "all clusters"
    event = f"{scope}: {kind}{row['setting']} by {row['by']}"
    if row["until"]:
        event += f" until {c.moment(row['until'])}"
    if row["reason"]:
        event += f" ({row['reason']})"
    if row.get("lapsed"):
        event += "; no longer in force: certificate invalid"
    return {"at": row["at"], "cluster": row["cluster"], "event": event}


def _routing_row(change: RouteChange) -> Json:
    return {"at": change["at"], "event": routing_event(change)}


def _show_routing_extent(answer: EndpointHistory) -> None:
    """Say how far back the routes and verdicts go."""
    if answer["routes"]["since"] is None:
        say("This agent has no route for the service, so it lists no failovers or verdicts.")
        return
    for timeline, subject in (
        (answer["routes"], "Failovers of this cluster's clients"),
        (answer["verdicts"], "Verdicts"),
    ):
        limit = ", when this agent began routing the service"
        if timeline["truncated"]:
            limit = "; for earlier ones, search the agents' logs"
        say(f"{subject} are listed since {c.moment(timeline['since'])}{limit}.")


def _show_timeline(answer: EndpointHistory, output: Format) -> None:
    earlier = [
        _endpoint_row(item, None, item["tag"], f"unchanged, {c.state(item)}")
        for item in answer["unchanged"]
    ]
    rows = [*map(_decision_row, answer["decisions"]), *map(_change_row, answer["items"])]
    rows += map(_routing_row, (*answer["verdicts"]["items"], *answer["routes"]["items"]))
    if earlier or rows:
        show_rows(_TIMELINE, earlier + sorted(rows, key=lambda row: int(row["at"])), output)
    if omitted := answer["unchanged_total"] - len(earlier):
        say(f"Unchanged endpoints that are not shown: {omitted}.")
    limit = "; earlier ones do not fit" if answer["truncated"] else ", when this agent started"
    say(f"Changes are listed since {c.moment(answer['since'])}{limit}.")
    say("AT is their arrival here. After a disconnection, only the net change arrives.")
    _show_routing_extent(answer)


def _overview_row(decision: FormerDecision) -> Json:
    """Put all columns of the table of decisions into a row that fits between route changes."""
    cluster = decision["cluster"] or "all clusters"
    event = f"{decision['kind']} of {cluster}: {decision['setting']} by {decision['by']}"
    if decision["reason"]:
        event += f" ({decision['reason']})"
    return {
        "at": decision["at"],
        "services": decision["service"] or "all",
        "until": c.until(decision),
        "event": event,
        "order": decision["order"],
    }


def _show_overview(
    decisions: list[FormerDecision], records: Mapping[str, RouteRecord], output: Format
) -> None:
    rows: list[Json] = []
    for cluster, record in records.items():
        rows += route_rows(cluster, record, wide=output is Format.WIDE)
    decisions = [*map(_as_requested, decisions)]
    if rows:
        rows += map(_overview_row, decisions)
        show_rows(_OVERVIEW, sorted(rows, key=lambda row: int(row["at"])), output)
    else:
        show_rows(c.DECISIONS, decisions, output)
    if records:
        show_note(" ".join(extent(records)))


def _ask_for_routes(
    agent: str, at: str | None, since_ns: int
) -> dict[str, RouteRecord | ReplicatorError]:
    """Return the record of ``at``, or of every cluster. That of the queried agent comes first."""
    if at is None:
        return query_all(agent, lambda client: fetch_routes(client, since_ns))
    return ask_each([at], lambda name: fetch_routes(connect(agent, name), since_ns))


def _show_all(agent: str, at: str | None, since_ns: int, output: Format, *, line: bool) -> None:
    decisions = connect(agent, at).items("history")
    answers = _ask_for_routes(agent, at, since_ns)
    asked = next(iter(answers), "")
    records: dict[str, RouteRecord] = {}
    for cluster, answer in answers.items():
        if not isinstance(answer, ReplicatorError):
            records[cluster] = answer
        elif cluster == asked:
            raise answer
        else:
            show_note(f"the routes of clients in {cluster} are missing: {answer.message}")
    if output in PEOPLE:
        _show_overview(_after(decisions, since_ns), records, output)
    else:
        document: Json = {"items": _after(decisions, since_ns), **coverage_of(answers)}
        if asked in records:
            document["routes"] = records.pop(asked)
        show_document({**document, "cluster": asked, "other_routes": records}, output, line=line)
    if _has_gaps(decisions):
        show_note(_GAPS)


def _show_subject(
    client: AgentClient, subject: str, since_ns: int, output: Format, *, line: bool
) -> None:
    namespace, name, address = parse_subject(subject)
    answer = client.endpoint_history(namespace, name, address)
    notes = silent_clusters(client)
    has_gaps = _has_gaps(answer["decisions"])
    has_endpoints = bool(answer["items"] or answer["unchanged"])
    answer["items"] = _after(answer["items"], since_ns, "committed_at")
    answer["decisions"] = _after(answer["decisions"], since_ns)
    for timeline in (answer["routes"], answer["verdicts"]):
        timeline["items"] = _after(timeline["items"], since_ns)
    if output in PEOPLE:
        _show_timeline(answer, output)
    else:
        show_document({**answer, "notes": notes}, output, line=line)
    for note in notes:
        show_note(note)
    if has_gaps:
        show_note(_GAPS)
    if not has_endpoints:
        show_note(str(no_endpoint(client, subject, f"{namespace}/{name}")))


@click.command()
@click.argument(
    "subject",
    required=False,
    metavar="[NAMESPACE/SERVICE[/ADDRESS]]",
    help="Show what happened to these endpoints.",
)
@agent_option
@at_option
@format_option
@interval_option
@count_option
@click.option(
    "--since", metavar="TIME", help="Start this long ago or then: 12h, or 2026-03-01T22:00Z."
)
@watch_option
def history(  # noqa: PLR0913 - the options of a command
    *,
    subject: str | None,
    agent: str,
    at: str | None,
    output: Format,
    interval: float,
    count: int | None,
    since: str | None,
    watch: bool,
) -> None:
    """List operator decisions and the route changes of all services, oldest first.

    Shows how long each failover or lack of endpoints lasted, for the clients of every cluster that
    answers, or only for those of --at. Services with the same change share a row; -o wide lists
    each one. The record holds routes, not the errors that clients saw.

    With a service or an address, list the changes to its endpoints beside the service's failovers
    and the verdicts and decisions that affect it. An agent remembers recent changes until it
    restarts; --at asks another cluster's agent.
    """
    since_ns = _since_ns(since)
    client = connect(agent, at)
    line = watch and output is Format.JSON

    def refresh() -> None:
        if subject is None:
            _show_all(agent, at, since_ns, output, line=line)
        else:
            _show_subject(client, subject, since_ns, output, line=line)

    repeat(refresh, interval, count, watch=watch)
