"""How much one cluster may state: the same for the one that states it and for all that take it.

It is counted on signed state alone, so what one replica accepts another accepts from it.  An owner
leaves out what would be too much; a replica that is offered more keeps the last good state.
"""

from __future__ import annotations

from collections.abc import MutableMapping
from dataclasses import dataclass
from typing import Annotated, NamedTuple

from annotated_types import Ge

from replicator.origins.elements import place_of
from replicator.origins.layer import Layer
from replicator.origins.schema import ENDPOINT
from replicator.units import size

OVER_QUOTA = "over_quota"
_NEAR = 0.8
_OWN = 0.95
"""What an owner's services may take; decisions always find room in the rest."""
_OF_ONE_NAMESPACE = 0.7
"""What one namespace of an owner may take: whoever may fill it leaves room for the others."""


class Use(NamedTuple):
    """What an origin takes up."""

    elements: int
    state: int
    objects: int
    namespaces: int


NOTHING = Use(0, 0, 0, 0)


@dataclass(frozen=True, slots=True)
class Quota:
    """What one cluster may state; the same in all agents of a clusterset."""

    elements: Annotated[int, Ge(25_000)] = 200_000
    """Endpoints, exports and tombstones that one cluster may state; the same in all agents, as are
    the other quotas.  One namespace may take 70 % of each."""
    state: Annotated[int, size("128MiB", "64GiB")] = 256 << 20
    """Their bytes, in memory and on disk."""
    objects: Annotated[int, Ge(100)] = 50_000
    """What they make others write: one for each service, and for each of its sets of ports."""
    namespaces: Annotated[int, Ge(10)] = 5000
    """Namespaces they are in."""

    def exceeded(self, use: Use, share: float = 1.0) -> str | None:
        """Which limit ``use`` is above, or above that share of."""
        for name, used in zip(use._fields, use, strict=True):
            if used > share * getattr(self, name):
                return f"limits.quota.{name}"
        return None

    def has_room(self, use: Use, of_one: Use) -> bool:
        """Whether an owner may state that much, and ``of_one`` namespace of it."""
        return not (self.exceeded(use, _OWN) or self.exceeded(of_one, _OF_ONE_NAMESPACE))

    def problem(self, origin: str, use: Use) -> list[dict[str, str]]:
        """What a person should look at: a cluster that comes near its quota."""
        limit = self.exceeded(use, _NEAR)
        if limit is None:
            return []
        number = getattr(use, limit.removeprefix("limits.quota."))
        message = f"{origin} states {number}, more than four fifths of {limit}"
        cure = f"export less there, or raise {limit} in every agent"
        return [{"code": "near_quota", "message": message, "cure": cure}]


DEFAULT_QUOTA = Quota()


class Tally:
    """In how many namespaces live elements are, and how many objects they make others write."""

    __slots__ = ("_counts", "namespaces", "objects")

    def __init__(self) -> None:
        """Of nothing."""
        self._counts: MutableMapping[str | bytes, int] = {}
        self.namespaces = self.objects = 0

    def fork(self) -> Tally:
        """The same, to be changed while this one stays as it is; takes no time."""
        other = Tally()
        other._counts = Layer(self._counts)
        other.namespaces, other.objects = self.namespaces, self.objects
        return other

    def settle(self) -> None:
        """Take the place of the tally that this one is a fork of."""
        if isinstance(self._counts, Layer):
            self._counts = self._counts.settled()

    def put(self, element: bytes) -> None:
        """An element is live from now on."""
        self._move(element, 1)

    def drop(self, element: bytes) -> None:
        """An element is live no more."""
        self._move(element, -1)

    def _move(self, element: bytes, by: int) -> None:
        kind, key, address = place_of(element)
        if key is None:
            return
        self.namespaces += self._distinct(key.namespace, by)
        if kind == ENDPOINT:
            family = b"6" if ":" in address else b"4"
            element = family + element.replace(address.encode(), b"", 1)
        self.objects += self._distinct(element, by)

    def _distinct(self, what: str | bytes, by: int) -> int:
        """Count one more or less of ``what``; returns how many more there are to tell apart."""
        before = self._counts.get(what, 0)
        if before + by:
            self._counts[what] = before + by
        else:
            del self._counts[what]
        return (before == 0) - (before + by == 0)
