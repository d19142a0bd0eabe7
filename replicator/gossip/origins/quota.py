"""Limits on how much one cluster may publish, enforced by both publisher and receivers.

Usage is computed only from signed state, so all replicas reach the same result. The publisher omits
entries over the quota. A receiver rejects a state over the quota and keeps the previous one.
"""

from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass
from typing import Annotated, NamedTuple

from annotated_types import Ge

from clusters.runtime.problem import Code, Problem
from replicator.gossip.origins.copy_on_write import Layer
from replicator.gossip.origins.elements import place_of
from replicator.gossip.origins.schema import ENDPOINT
from replicator.units import size

OVER_QUOTA: Code = "over_quota"
_NEAR = 0.8
_OWN = 0.95
"""Share of the quota available to Services. The rest is reserved for decisions."""
_OF_ONE_NAMESPACE = 0.7
"""Share of the quota available to one namespace, so that it cannot starve the others."""


class Use(NamedTuple):
    """The quota usage of an origin or namespace."""

    elements: int
    state: int
    objects: int
    namespaces: int


NOTHING = Use(0, 0, 0, 0)


@dataclass(frozen=True, slots=True)
class Quota:
    """Limits on how much one cluster may export. Must be the same on every agent."""

    elements: Annotated[int, Ge(25_000)] = 200_000
    """Maximum number of endpoints, exports and tombstones per cluster. All quotas must be the same
    on every agent. One namespace may use 70% of each quota.
    """
    state: Annotated[int, size("128MiB", "64GiB")] = 256 << 20
    """Maximum size of one cluster's replicated state, in memory and on disk."""
    objects: Annotated[int, Ge(100)] = 50_000
    """Maximum number of objects that one cluster's exports require in an importing cluster: one per
    Service, plus one for each of its port sets and address families.
    """
    namespaces: Annotated[int, Ge(10)] = 5000
    """Maximum number of namespaces that one cluster may export from."""

    def exceeded(self, use: Use, share: float = 1.0) -> str | None:
        """Return the first setting whose limit, scaled by ``share``, is exceeded by ``use``."""
        for name, used in zip(use._fields, use, strict=True):
            if used > share * getattr(self, name):
                return f"limits.quota.{name}"
        return None

    def has_room(self, use: Use, of_one: Use) -> bool:
        """Return whether the cluster's ``use`` and one namespace's ``of_one`` may be published."""
        return not (self.exceeded(use, _OWN) or self.exceeded(of_one, _OF_ONE_NAMESPACE))

    def problem(self, origin: str, use: Use) -> list[Problem]:
        """Report a cluster that is approaching its quota."""
        limit = self.exceeded(use, _NEAR)
        if limit is None:
            return []
        number = getattr(use, limit.removeprefix("limits.quota."))
        message = f"{origin} is using {number}, more than 80% of {limit}"
        cure = f"export less from that cluster, or raise {limit} on every agent"
        return [Problem("near_quota", message, cure)]


DEFAULT_QUOTA = Quota()


def _group(element: bytes, address: str) -> bytes:
    """Return the key shared by the endpoints that count as one object."""
    return (b"6" if ":" in address else b"4") + element.replace(address.encode(), b"", 1)


class Tally:
    """Counts the namespaces and objects that live elements use from the quota."""

    __slots__ = ("_counts", "namespaces", "objects")

    def __init__(self) -> None:
        self._counts: MutableMapping[str | bytes, int] = {}
        self.namespaces = self.objects = 0

    def fork(self) -> Tally:
        """Return a copy-on-write copy in constant time. Do not modify this tally meanwhile."""
        other = Tally()
        other._counts = Layer(self._counts)
        other.namespaces = self.namespaces
        other.objects = self.objects
        return other

    def settle(self) -> None:
        """Commit this fork, which then replaces its parent tally."""
        if isinstance(self._counts, Layer):
            self._counts = self._counts.settled()

    def put(self, element: bytes) -> None:
        """Count an added element."""
        self._move(element, 1)

    def put_endpoints(self, namespace: str, addresses: Mapping[bytes, str]) -> None:
        """Count one or more added endpoints of a namespace, given each element's address."""
        self.namespaces += self._distinct(namespace, len(addresses))
        counts: dict[bytes, int] = {}
        for element, address in addresses.items():
            group = _group(element, address)
            counts[group] = counts.get(group, 0) + 1
        for group, count in counts.items():
            self.objects += self._distinct(group, count)

    def drop(self, element: bytes) -> None:
        """Stop counting a removed element."""
        self._move(element, -1)

    def _move(self, element: bytes, by: int) -> None:
        kind, key, address = place_of(element)
        if key is None:
            return
        self.namespaces += self._distinct(key.namespace, by)
        self.objects += self._distinct(
            _group(element, address) if kind == ENDPOINT else element, by
        )

    def _distinct(self, what: str | bytes, by: int) -> int:
        """Adjust a key's reference count and return the change in the number of distinct keys."""
        before = self._counts.get(what, 0)
        if before + by:
            self._counts[what] = before + by
        else:
            del self._counts[what]
        return (before == 0) - (before + by == 0)
