"""Commands that list or watch an agent's state, such as ``peers`` and ``endpoints``."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

import typer

from replicator.api.client import AgentClient
from replicator.api.views import Selection
from replicator.console import tables as c
from replicator.console.output import (
    DEFAULT_ADDRESS,
    DEFAULT_INTERVAL,
    PEOPLE,
    AgentOption,
    AtOption,
    ClusterOption,
    CountOption,
    Format,
    FormatOption,
    IntervalOption,
    ServiceArgument,
    WatchOption,
    connect,
    repeat,
    say,
    selection,
    show_document,
    show_items,
    show_long,
    show_note,
    show_rows,
)
from replicator.console.suggestions import no_endpoint
from replicator.errors import CheckFailedError, LaggedError
from replicator.formats import Json

_SIGNS = {"add": "+", "remove": "-"}

_POLICIES = (
    c.Column("POLICY", lambda row: c.text(row.get("policy"))),
    c.Column("CLUSTER", lambda row: c.text(row.get("cluster") or "all")),
    c.Column("SERVICE", lambda row: c.text(row.get("service") or "all")),
    c.Column("SETTING", lambda row: c.text(row.get("setting"))),
    c.Column("BY", lambda row: c.text(row.get("by"))),
    c.Column("ORDER", lambda row: c.text(row.get("order")), wide=True, right=True),
)


def _unchanged(rows: Sequence[c.Row]) -> Sequence[c.Row]:
    return rows


def _list_command(
    name: str,
    columns: Sequence[c.Column],
    rows_of: Callable[[list[Json]], Sequence[c.Row]] = _unchanged,
) -> Callable[..., None]:
    def command(
        agent: AgentOption = DEFAULT_ADDRESS,
        at: AtOption = None,
        output: FormatOption = Format.TABLE,
        interval: IntervalOption = DEFAULT_INTERVAL,
        count: CountOption = None,
        *,
        watch: WatchOption = False,
    ) -> None:
        client = connect(agent, at)

        def refresh() -> None:
            items = client.items(name)
            if name == "shadow" and not items and client.status().get("shadow") is None:
                message = "this agent is not in shadow mode, so there is nothing to compare"
                cure = "set target.mode to shadow in its settings and restart it"
                raise CheckFailedError(message, cure=cure, code="no_shadow")
            if output in PEOPLE:
                show_rows(columns, rows_of(items), output)
            else:
                line = watch and output is Format.JSON
                show_document({"items": items}, output, line=line)

        if watch:
            repeat(refresh, interval, count)
        else:
            refresh()

    return command


def change_line(change: Json, *, wide: bool) -> str:
    """Format a change as time, sign, origin, service, address, ports, state and latency."""
    item = change.get("item") or {}
    parts = [
        c.moment(change.get("committed_at")),
        _SIGNS.get(str(change.get("op")), c.text(change.get("op"))),
        c.text(change.get("origin")),
        f"{c.text(item.get('namespace'))}/{c.text(item.get('service'))}",
        c.text(item.get("address")),
        c.ports(item.get("ports")),
        c.state(item) if change.get("op") == "add" else "gone",
        c.milliseconds(change.get("convergence_ms")),
    ]
    if wide:
        parts += [c.text(item.get("zone")), c.text(item.get("tag"))]
    return "  ".join(parts)


def follow(client: AgentClient, chosen: Selection, output: Format, count: int | None) -> None:
    """Print changes as they arrive, up to ``count``. Raises like :meth:`AgentClient.watch`."""
    shown = 0
    changes = client.watch(chosen)
    try:
        for change in changes:
            if output in PEOPLE:
                say(change_line(change, wide=output is Format.WIDE))
            else:
                show_document(change, output, line=True)
            shown += 1
            if shown == count:
                return
    except LaggedError as error:
        raise CheckFailedError(error.message, cure=error.cure, code=error.code) from error
    finally:
        changes.close()


_Subject = tuple[str, str | None]
"""A (cluster, service) pair; None means all services."""


def _record_subjects(
    items: Iterable[Json], steered: set[_Subject], seen: set[_Subject]
) -> Iterator[Json]:
    """Yield ``items``, recording their clusters and any ``steered`` services in ``seen``."""
    for item in items:
        cluster = c.tag_cluster(item)
        service = (cluster, f"{item['namespace']}/{item['service']}")
        seen |= {(cluster, None)} | ({service} & steered)
        yield item


def endpoints(
    service: ServiceArgument = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    cluster: ClusterOption = None,
    output: FormatOption = Format.TABLE,
    count: CountOption = None,
    *,
    watch: WatchOption = False,
) -> None:
    """List the endpoints visible to this cluster, or stream their changes with --watch.

    Exits 1 if the requested service has no endpoints.
    """
    client, chosen = connect(agent), selection(service, cluster)
    if watch:
        follow(client, chosen, output, count)
        return
    seen = set[_Subject]()
    if output in PEOPLE:
        rows = [row for row in client.items("decisions") if row["kind"] in {"drain", "weight"}]
        steered = {(row["cluster"], row["service"]) for row in rows}
        show_long(c.ENDPOINTS, _record_subjects(client.endpoints(chosen), steered, seen), output)
        for line in c.in_force([row for row in rows if (row["cluster"], row["service"]) in seen]):
            show_note(f"{line}; the table shows readiness as published, before this decision")
    else:
        show_items(_record_subjects(client.endpoints(chosen), set(), seen), output)
    if not seen and service is not None:
        subject = service if cluster is None else f"{service} in {cluster}"
        raise no_endpoint(client, subject, service)


def watch(
    service: ServiceArgument = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    cluster: ClusterOption = None,
    output: FormatOption = Format.TABLE,
    count: CountOption = None,
) -> None:
    """Stream endpoint changes, one per line, until Ctrl-C.

    Never skips a change: the command fails if the reader falls behind or the agent stops.
    """
    follow(connect(agent), selection(service, cluster), output, count)


def register(app: typer.Typer) -> None:
    commands = (
        (
            "peers",
            c.PEERS,
            _unchanged,
            "List peers with their connection state, latency, digest and last error.",
        ),
        (
            "clusters",
            c.CLUSTERS,
            _unchanged,
            "List clusters and when each was last seen.",
        ),
        (
            "services",
            c.SERVICES,
            c.service_rows,
            "List services and the clusters that export them.",
        ),
        (
            "shadow",
            c.SHADOW,
            _unchanged,
            "Compare shadow-mode output with the existing EndpointSlices (target.mode: shadow).",
        ),
    )
    for name, columns, rows_of, summary in commands:
        app.command(name, help=summary)(_list_command(name, columns, rows_of))
    summary = "List the current drains, weights and stale policies. Deprecated: use history."
    app.command("policies", help=summary)(_list_command("policies", _POLICIES))
    app.command("endpoints")(endpoints)
    app.command("watch")(watch)
