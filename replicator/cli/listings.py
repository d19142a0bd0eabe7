"""Commands that list or watch an agent's state, such as ``peers`` and ``endpoints``."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING

import click

from replicator.cli.console import tables as c
from replicator.cli.console.caveats import listing_notes, silent_clusters
from replicator.cli.console.options import (
    agent_option,
    at_option,
    cluster_option,
    count_option,
    format_option,
    interval_option,
    namespace_option,
    service_argument,
    watch_option,
)
from replicator.cli.console.output import (
    PEOPLE,
    Format,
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
from replicator.cli.console.suggestions import no_endpoint, service_name, unknown_names
from replicator.errors import CheckFailedError, LaggedError
from replicator.formats import Json
from replicator.reports.api.client import AgentClient
from replicator.reports.api.views import Selection

if TYPE_CHECKING:
    from replicator.formats.endpoints import ChangeEvent
    from replicator.formats.items import EndpointItem

_SIGNS = {"add": "+", "remove": "-"}


def _service_notes(client: AgentClient, items: Sequence[c.Row]) -> list[str]:
    listed = {(offer["cluster"], service_name(row)) for row in items for offer in row["clusters"]}
    return listing_notes(client, Selection(), listed)


def _list_command(
    name: str,
    columns: Sequence[c.Column],
    summary: str,
    rows_of: Callable[[Sequence[c.Row]], Sequence[c.Row]] = list,
) -> click.Command:
    @click.command(name, help=summary)
    @agent_option
    @at_option
    @format_option
    @interval_option
    @count_option
    @watch_option
    def command(
        *,
        agent: str,
        at: str | None,
        output: Format,
        interval: float,
        count: int | None,
        watch: bool,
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

        repeat(refresh, interval, count, watch=watch)

    return command


def change_line(change: ChangeEvent, *, wide: bool) -> str:
    """Format a change as time, sign, origin, service, address, ports, state and latency."""
    item = change["item"]
    parts = [
        c.moment(change["committed_at"]),
        _SIGNS.get(str(change["op"]), c.text(change["op"])),
        c.text(change["origin"]),
        f"{c.text(item['namespace'])}/{c.text(item['service'])}",
        c.text(item["address"]),
        c.ports(item["ports"]),
        c.state(item) if change["op"] == "add" else "gone",
        c.milliseconds(change["convergence_ms"]),
    ]
    if wide:
        parts += [c.text(item["zone"]), c.text(item["tag"])]
    return "  ".join(parts)


def follow(client: AgentClient, chosen: Selection, output: Format, count: int | None) -> None:
    """Print changes as they arrive, up to ``count``. Raises like :meth:`AgentClient.watch`."""
    for note in unknown_names(client, chosen) + silent_clusters(client, chosen.cluster):
        show_note(note)
    changes = client.watch(chosen)
    try:
        for change in islice(changes, count):
            if output in PEOPLE:
                say_wrapped(change_line(change, wide=output is Format.WIDE))
            else:
                show_document(change, output, line=True)
    except LaggedError as error:
        raise CheckFailedError(error.message, cure=error.cure, code=error.code) from error
    finally:
        changes.close()


def _recording(items: Iterable[EndpointItem], seen: set[tuple[str, str]]) -> Iterator[EndpointItem]:
    """Yield ``items``, recording the cluster and service of each in ``seen``."""
    for item in items:
        seen.add((c.tag_cluster(item), service_name(item)))
        yield item


@click.command()
@service_argument
@agent_option
@cluster_option
@format_option
@count_option
@namespace_option
@watch_option
def endpoints(
    *,
    service: str | None,
    agent: str,
    cluster: str | None,
    output: Format,
    count: int | None,
    namespace: str | None,
    watch: bool,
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


@click.command()
@service_argument
@agent_option
@cluster_option
@format_option
@count_option
@namespace_option
def watch(
    *,
    service: str | None,
    agent: str,
    cluster: str | None,
    output: Format,
    count: int | None,
    namespace: str | None,
) -> None:
    """Stream endpoint changes, one per line, until Ctrl-C.

    Never skips a change: the command fails if the reader falls behind or the agent stops.
    """
    follow(connect(agent), selection(service, cluster, namespace), output, count)


peers = _list_command(
    "peers",
    c.PEERS,
    "List peers with their connection state, latency, digest and last error.",
)
clusters = _list_command("clusters", c.CLUSTERS, "List clusters and when each was last seen.")
services = _list_command(
    "services", c.SERVICES, "List services and the clusters that export them.", c.service_rows
)
shadow = _list_command(
    "shadow",
    c.SHADOW,
    "Compare shadow-mode output with the existing EndpointSlices (target.mode: shadow).",
)
