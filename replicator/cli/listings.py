"""Commands that list or watch an agent's state, such as ``peers`` and ``endpoints``."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache

import typer

from replicator.api.client import AgentClient
from replicator.api.views import Selection
from replicator.console import tables as c
from replicator.console.caveats import listing_notes, silent_clusters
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
    NamespaceOption,
    ServiceArgument,
    WatchOption,
    connect,
    repeat,
    say_wrapped,
    selection,
    show_document,
    show_items,
    show_long,
    show_note,
    show_rows,
)
from replicator.console.suggestions import no_endpoint, service_name, unknown_names
from replicator.errors import CheckFailedError, LaggedError
from replicator.formats import Json

_SIGNS = {"add": "+", "remove": "-"}


def _unchanged(rows: Sequence[c.Row]) -> Sequence[c.Row]:
    return rows


def _service_notes(client: AgentClient, items: list[Json]) -> list[str]:
    listed = {(offer["cluster"], service_name(row)) for row in items for offer in row["clusters"]}
    return listing_notes(client, Selection(), listed)


def _list_command(
    name: str,
    columns: Sequence[c.Column],
    rows_of: Callable[[list[Json]], Sequence[c.Row]],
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
            notes = _service_notes(client, items) if name == "services" else []
            if output in PEOPLE:
                show_rows(columns, rows_of(items), output)
            else:
                line = watch and output is Format.JSON
                extra: Json = {"notes": notes} if notes else {}
                show_document({"items": items} | extra, output, line=line)
            for note in notes:
                show_note(note)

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
    for note in unknown_names(client, chosen) + silent_clusters(client, chosen.cluster):
        show_note(note)
    shown = 0
    changes = client.watch(chosen)
    try:
        for change in changes:
            if output in PEOPLE:
                say_wrapped(change_line(change, wide=output is Format.WIDE))
            else:
                show_document(change, output, line=True)
            shown += 1
            if shown == count:
                return
    except LaggedError as error:
        raise CheckFailedError(error.message, cure=error.cure, code=error.code) from error
    finally:
        changes.close()


def _recording(items: Iterable[Json], seen: set[tuple[str, str]]) -> Iterator[Json]:
    """Yield ``items``, recording the cluster and service of each in ``seen``."""
    for item in items:
        seen.add((c.tag_cluster(item), service_name(item)))
        yield item


def endpoints(
    service: ServiceArgument = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    cluster: ClusterOption = None,
    output: FormatOption = Format.TABLE,
    count: CountOption = None,
    *,
    namespace: NamespaceOption = None,
    watch: WatchOption = False,
) -> None:
    """List the endpoints visible to this cluster, or stream their changes with --watch.

    STATE is the readiness that each cluster published. Routing may not use a ready endpoint;
    `replicator explain` shows what clients get.

    Exits 1 if the requested service has no endpoints.
    """
    client = connect(agent)
    chosen = selection(service, cluster, namespace)
    if watch:
        follow(client, chosen, output, count)
        return
    seen = set[tuple[str, str]]()
    items = _recording(client.endpoints(chosen), seen)

    @cache
    def notes() -> list[str]:
        # An unknown service is an error, which has its own suggestion.
        names = Selection(cluster=cluster) if service else chosen
        return ([] if seen else unknown_names(client, names)) + listing_notes(client, chosen, seen)

    if output in PEOPLE:
        show_long(c.ENDPOINTS, c.endpoint_rows(items), output)
    else:
        show_items(items, output, notes)
    for note in notes():
        show_note(note)
    if not seen and service is not None:
        service = f"{chosen.namespace}/{chosen.service}"
        subject = service if cluster is None else f"{service} in {cluster}"
        raise no_endpoint(client, subject, service)


def watch(
    service: ServiceArgument = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    cluster: ClusterOption = None,
    output: FormatOption = Format.TABLE,
    count: CountOption = None,
    namespace: NamespaceOption = None,
) -> None:
    """Stream endpoint changes, one per line, until Ctrl-C.

    Never skips a change: the command fails if the reader falls behind or the agent stops.
    """
    follow(connect(agent), selection(service, cluster, namespace), output, count)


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
    app.command("endpoints")(endpoints)
    app.command("watch")(watch)
