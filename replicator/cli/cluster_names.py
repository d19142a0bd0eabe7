"""Recognizes the name of a zone where a command expects that of a cluster."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from replicator.errors import InputError, ReplicatorError
from replicator.reports.api.client import AgentClient
from replicator.reports.api.views import Selection


@contextmanager
def recognizing_zones(client: AgentClient, name: str | None) -> Iterator[None]:
    """Replace an unknown_cluster error if ``name`` is the zone of a known endpoint."""
    try:
        yield
    except InputError as error:
        if error.code != "unknown_cluster" or not name or not (owner := _owner(client, name)):
            raise
        message = f"{name} is a zone of {owner}, and zones cannot be drained or weighted"
        cure = "name a whole cluster, or move the pods out of that zone"
        raise InputError(message, cure=cure, code=error.code) from error


def _owner(client: AgentClient, zone: str) -> str | None:
    with suppress(ReplicatorError):  # The caller has a more useful error.
        rows = client.endpoints(Selection())
        return next((str(row["cluster"]) for row in rows if row.get("zone") == zone), None)
    return None
