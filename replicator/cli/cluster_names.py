"""Recognizes a cluster name that is probably a mistake: a typo, or the name of a zone."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from replicator.api.client import AgentClient
from replicator.api.views import Selection
from replicator.errors import InputError, ReplicatorError

_WITHOUT_NUMBERS = str.maketrans("", "", "0123456789")


def similar_cluster(client: AgentClient, name: str) -> str | None:
    """Return a known cluster of whose name a new ``name`` may be a misspelling."""
    members = [row for row in client.items("decisions") if row["kind"] == "member"]
    known = {str(row["cluster"]) for row in client.items("clusters")}
    if name in known or any(row["cluster"] == name for row in members):
        return None
    # An admission of a cluster that never connected may itself have been the typo.
    known.update(row["cluster"] for row in members if int(row["epoch"]))
    return next((other for other in sorted(known) if _looks_mistyped(name, other)), None)


def _looks_mistyped(one: str, other: str) -> bool:
    """Whether one character is added, missing, replaced or swapped. Another number is no typo."""
    if one.translate(_WITHOUT_NUMBERS) == other.translate(_WITHOUT_NUMBERS):
        return False
    while one and one[:1] == other[:1]:
        one, other = one[1:], other[1:]
    swapped = one[1:2] + one[:1] + one[2:]
    return other in {one[1:], swapped} or other[1:] in {one, one[1:]}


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
