"""Tells the name of a cluster that has yet to join from a mistyped one."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

_Rows = Iterable[Mapping[str, Any]]
_WITHOUT_NUMBERS = str.maketrans("", "", "0123456789")


def similar_cluster(name: str, clusters: _Rows, decisions: _Rows) -> str | None:
    """Return a known cluster of whose name a new ``name`` may be a misspelling."""
    members = [row for row in decisions if row["kind"] == "member"]
    known = {str(row["cluster"]) for row in clusters}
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
