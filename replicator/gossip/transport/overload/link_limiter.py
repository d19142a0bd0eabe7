"""Limits the number of established links. No I/O."""

from collections import Counter
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Interval

from replicator.gossip.origins.quota import DEFAULT_QUOTA, Quota
from replicator.gossip.transport.base import Refusal

_BUSY_SECONDS = 10.0
_FULL_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class Bounds:
    """Limits on the resources that peers may use."""

    links: Annotated[int, Interval(ge=1, le=100_000)] = 1024
    """Number of open links at which new clusters are rejected. Clusters that are already connected
    may connect until the total is twice this number.
    """
    links_per_peer: Annotated[int, Interval(ge=4, le=10_000)] = 8
    """Maximum number of links from one cluster, across all its agents."""
    quota: Quota = DEFAULT_QUOTA


class LinkLimiter:
    """Limits established links per cluster and in total.

    A peer over the limit is asked to retry later. Connected clusters get a higher total limit,
    because they may be replacing a broken link that this agent has not detected yet.
    """

    def __init__(self, bounds: Bounds) -> None:
        self._bounds = bounds
        self._links: Counter[str] = Counter()

    def take(self, cluster: str) -> Refusal | None:
        """Reserve a link for ``cluster``, or return a rejection without reserving one."""
        bounds = self._bounds
        existing = self._links[cluster]
        if existing >= bounds.links_per_peer:
            message = f"{cluster} already has {existing} links, the maximum per cluster"
            cure = (
                "stop other clients that use this cluster's certificate, or raise "
                "limits.links_per_peer"
            )
            return Refusal(429, "busy", message, cure, _BUSY_SECONDS)
        total = self._links.total()
        if total >= bounds.links * (2 if existing else 1):
            message = f"there are {total} links already, and limits.links is {bounds.links}"
            return Refusal(503, "shedding", message, "raise limits.links", _FULL_SECONDS)
        self._links[cluster] += 1
        return None

    def give_back(self, cluster: str) -> None:
        """Release a link reserved with :meth:`take`."""
        self._links[cluster] -= 1
        if not self._links[cluster]:
            del self._links[cluster]
