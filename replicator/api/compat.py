"""The deprecated parts of the operator API that release 0.1 had."""

from __future__ import annotations

from collections.abc import Iterable

from typing_extensions import TypedDict

from replicator.api.schema.decisions import FormerDecision
from replicator.errors import RefusedError

UNSIGNED_WRITES = {
    "/v1/forget": "forget",
    "/v1/admit": "admit",
    "/v1/policies": "drain|undrain|weight|stale",
}
"""Closed POST routes and the commands that replace them. They let any member decide for all."""


class PolicyRow(TypedDict):
    """A current drain, weight or stale policy; null means all clusters or all Services."""

    policy: str
    cluster: str | None
    service: str | None
    setting: str | int
    by: str
    order: int


def policies(history: Iterable[FormerDecision]) -> list[PolicyRow]:
    """Select the current traffic decisions, signed or not."""
    rows = [
        PolicyRow(
            policy=row["kind"],
            cluster=row["cluster"],
            service=row["service"],
            setting=row["setting"],
            by=row["by"],
            order=int(row["order"]),
        )
        for row in history
        if row["holds"] and row["kind"] != "member"
    ]
    return sorted(rows, key=lambda row: (row["policy"], row["cluster"] or "", row["service"] or ""))


def signature_required(path: str) -> RefusedError:
    """Build the response to a POST on a closed route."""
    return RefusedError(
        f"POST {path} is no longer supported, because decisions need an operator's signature",
        cure=f"run `replicator {UNSIGNED_WRITES[path]} --operator DIR`, "
        "or POST a signed decision to /v1/decisions",
        code="signature_required",
    )
