"""Tombstone garbage collection: when to advance the local origin's floor (GC watermark).

This policy affects cost, never correctness. A replica behind the floor receives a full snapshot, so
deleted elements cannot reappear.

The floor follows the lowest version that members have acknowledged, directly or through a relay. A
member with no acknowledgement for an hour is ignored. At most 10,000 tombstones are retained for
lagging members, or a fifth of the live element count if that is larger. Large collections are split
into short steps.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from crdt import ZERO, Origin, OriginSet, Version
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.replication.session import Session

COLLECT_SECONDS = 10.0
LAG_SECONDS = 3600.0
COLLECTED_AT_ONCE = 1024
"""Maximum tombstones collected per head, because replicas delete them during the commit."""
_SHARE = 5
_ALWAYS_KEPT = 10_000


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """The version of the local origin that a member last acknowledged, and when (monotonic)."""

    version: Version
    at: float
    speaks_for: int = 1
    """Number of clusters covered, including downstream ones. ``version`` is their minimum."""


def subscribers_of(origin: str, sessions: Iterable[Session]) -> set[str]:
    """Return the clusters that receive an origin directly from this agent."""
    return {
        session.cluster
        for session in sessions
        if session.peer is not None and origin in session.cursors
    }


def waited_for(
    members: Mapping[str, Acknowledged], linked: Iterable[str], total: int
) -> list[Acknowledged]:
    """Return the acknowledgements that limit garbage collection.

    Use only the direct subscribers (``linked``) if they cover all ``total`` clusters, and otherwise
    all members. A cluster that is switching relays may briefly be counted twice. The floor can then
    advance early, which costs a lagging member a snapshot.
    """
    present = [members[cluster] for cluster in linked if cluster in members]
    if sum(member.speaks_for for member in present) >= total:
        return present
    return list(members.values())


def new_floor(elements: OriginSet, members: Iterable[Acknowledged], now: float) -> int | None:
    """Return the next floor for the local ``elements``, or None if it cannot advance."""
    if elements.tombstone_count == 0:
        return None
    epoch, bound = elements.version
    for member in members:
        if now - member.at < LAG_SECONDS:
            bound = min(bound, member.version.stamp if member.version.epoch == epoch else 0)
    most = max(_ALWAYS_KEPT, elements.live_count // _SHARE)
    left = max(0, elements.tombstone_count - COLLECTED_AT_ONCE)
    bound = max(bound, elements.floor_keeping(max(most, left)))
    if left:
        bound = min(bound, elements.floor_keeping(left))
    oldest = elements.floor_keeping(elements.tombstone_count - 1)
    return bound if bound >= max(oldest, elements.floor + 1) else None


class Tombstones:
    """Periodically collects the local origin's tombstones."""

    def __init__(
        self,
        own: OwnOrigin,
        remotes: Mapping[Origin, object],
        sessions: Mapping[int, Session],
        acknowledged: dict[str, Acknowledged],
    ) -> None:
        self._own = own
        self._remotes = remotes
        self._sessions = sessions
        self._acknowledged = acknowledged
        self._collect_at = 0.0

    def expect(self, clusters: Iterable[str], now: float) -> None:
        """Retain tombstones until these clusters acknowledge them, for up to an hour."""
        for cluster in clusters:
            self._acknowledged.setdefault(cluster, Acknowledged(ZERO, now))

    def tick(self, now: float, wall_ns: int) -> None:
        """Advance the floor if a collection is due and any tombstones are eligible."""
        if now < self._collect_at:
            return
        self._collect_at = now + COLLECT_SECONDS
        floor = new_floor(self._own.elements, self._waited_for(), now)
        if floor is None:
            return
        self._own.move_floor(floor, wall_ns)
        if self._own.elements.tombstone_count > COLLECTED_AT_ONCE:
            self._collect_at = now

    def _waited_for(self) -> list[Acknowledged]:
        """Return the acknowledgements that limit garbage collection."""
        linked = subscribers_of(self._own.origin, self._sessions.values())
        clusters = self._acknowledged.keys() | self._remotes.keys()
        return waited_for(self._acknowledged, linked, len(clusters))
