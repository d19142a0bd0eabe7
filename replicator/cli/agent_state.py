"""Reads a running agent's state for ``diff``, with the queries that other clusters may send."""

from typing import TYPE_CHECKING

from replicator.cli.files.compare import Side
from replicator.cli.files.readable import readable_entry
from replicator.cli.files.state import StatedEntry, parse_entries, parse_head
from replicator.errors import ProtocolError, UnreachableError
from replicator.gossip.origins.decisions import counting, parse
from replicator.reports.api.client import AgentClient, nonsense

if TYPE_CHECKING:
    from replicator.formats.endpoints import StatedChanges

_ATTEMPTS = 3


def read_heads(name: str, client: AgentClient) -> Side:
    """Return an agent's heads and decisions, without its entries."""
    heads = {
        row["cluster"]: parse_head(row["cluster"], row["head"], name)
        for row in client.items("clusters")
        if row["head"] is not None
    }
    history = client.items("history")
    current = (parse(row) for row in history if row["chain"] and not row["replaced"])
    return Side(name, heads, counting(current), is_agent=True)


def read_entries(side: Side, client: AgentClient, cluster: str) -> None:
    """Add an agent's copy of ``cluster`` to ``side``.

    The read starts again if a new epoch or a collection hid a removal between two pages.
    """
    for _ in range(_ATTEMPTS):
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
