"""Decides when a node companion that is not published any more may be deleted. No I/O.

Other clusters use its node ports until they have received the change and their proxies have
followed. Deleting it earlier would break connections and free the ports for another Service.
"""

from dataclasses import dataclass
from math import inf

from clusters.model import ServiceKey
from crdt import ZERO, Head, Version
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.tombstones import subscribers_of, waited_for

GRACE_SECONDS = 20.0
"""The wait after the last acknowledgement. It exceeds the default of ``guard.fresh_for``."""


@dataclass(slots=True)
class _Retiring:
    since: float
    former_head: Head | None
    version: Version | None = None
    """A local version without the node ports; None until one is sealed."""
    delete_at: float = inf
    released: bool = False


class Retirement:
    """Follows the acknowledgements for each retiring companion."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._retiring: dict[ServiceKey, _Retiring] = {}

    def begin(self, key: ServiceKey, now: float) -> None:
        """Start waiting, unless already started. The local origin must already hold the change."""
        self._retiring.setdefault(key, _Retiring(now, self._replica.own.head))

    def cancel(self, key: ServiceKey) -> None:
        """Stop waiting, because the companion is gone or needed again."""
        self._retiring.pop(key, None)

    def is_released(self, key: ServiceKey) -> bool:
        """Return whether the companion may be deleted."""
        return key in self._retiring and self._retiring[key].released

    def review(self, now: float) -> list[ServiceKey]:
        """Return the services whose companions have just been released."""
        if not self._retiring:
            return []
        own = self._replica.own
        acknowledged = self._acknowledged()
        released = []
        for key, retiring in self._retiring.items():
            sealed = not own.dirty or own.head is not retiring.former_head
            if retiring.version is None and own.head is not None and sealed:
                retiring.version = own.head.version
            if retiring.version is not None and (
                acknowledged is None or acknowledged >= retiring.version
            ):
                retiring.delete_at = min(retiring.delete_at, now + GRACE_SECONDS)
            if now >= retiring.delete_at and not retiring.released:
                retiring.released = True
                released.append(key)
        return released

    def _members(self) -> set[str]:
        replica = self._replica
        known = {*replica.acknowledged, *replica.remotes} - {replica.own.origin}
        return {name for name in known if not replica.decisions.forgotten(name)}

    def _acknowledged(self) -> Version | None:
        """Return the version that every other cluster has; None if there is no other cluster."""
        replica = self._replica
        members = self._members()
        told = {
            name: acknowledgement
            for name, acknowledgement in replica.acknowledged.items()
            if name in members
        }
        linked = subscribers_of(replica.own.origin, replica.sessions.values())
        awaited = waited_for(told, linked, len(members))
        if sum(acknowledgement.speaks_for for acknowledgement in awaited) < len(members):
            return ZERO
        return min((acknowledgement.version for acknowledgement in awaited), default=None)

    def overdue(self, now: float) -> tuple[list[ServiceKey], list[str]]:
        """Return the services that have waited long for acknowledgements, and from whom."""
        late = {
            key: retiring.version
            for key, retiring in self._retiring.items()
            if retiring.version
            and retiring.delete_at == inf
            and now - retiring.since >= GRACE_SECONDS
        }
        if not late:
            return [], []
        told = self._replica.acknowledged
        needed = min(late.values())
        behind = (
            name for name in self._members() if name not in told or told[name].version < needed
        )
        return sorted(late), sorted(behind)
