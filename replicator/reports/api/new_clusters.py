"""Tells the name of a cluster that has yet to join from a mistyped one."""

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


def _looks_mistyped(name: str, other: str) -> bool:
    """Whether one character is added, missing, replaced or swapped. Another number is no typo."""
    if name.translate(_WITHOUT_NUMBERS) == other.translate(_WITHOUT_NUMBERS):
        return False
    while name and name[:1] == other[:1]:
        name = name[1:]
        other = other[1:]
    swapped = name[1:2] + name[:1] + name[2:]
    return other in {name[1:], swapped} or other[1:] in {name, name[1:]}
