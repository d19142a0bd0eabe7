"""Queries the agents of all clusters through one of them."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from replicator.api.client import AgentClient, nonsense
from replicator.console.output import (
    connect,
)
from replicator.errors import ReplicatorError

T = TypeVar("T")


def query_all(agent: str, ask: Callable[[AgentClient], T]) -> dict[str, T | ReplicatorError]:
    """Return each cluster's response or error, the local cluster first.

    ``ask`` also parses the response, so that a malformed one affects only its own cluster.
    """
    clusters = connect(agent).items("clusters")
    ordered = sorted(clusters, key=lambda row: (not row["self"], row["cluster"]))
    found: dict[str, T | ReplicatorError] = {}
    for name in (str(row["cluster"]) for row in ordered):
        try:
            found[name] = ask(connect(agent, name))
        except ReplicatorError as error:
            found[name] = error
        except Exception as error:  # noqa: BLE001 - a malformed response can raise anything
            found[name] = nonsense(name, f"{error!r:.100}")
    return found
