"""An agent's latest endpoint changes, which ``watch``, ``history`` and ``explain`` read."""

from collections.abc import Iterator
from typing import NamedTuple, cast

from clusters.addresses import ANYWHERE, AllowLists
from clusters.model import ServiceKey
from clusters.runtime.clock import Clock
from crdt import Change, Origin, OriginSet, Stamp
from replicator.agent.event_buffer import DEFAULT_LIMIT, EventBuffer
from replicator.formats import Json
from replicator.formats.endpoints import Cause, PastChange
from replicator.formats.items import item_of
from replicator.gossip.origins.commits import Delay
from replicator.gossip.origins.elements import endpoint_of, may_be_visible, place_of
from replicator.gossip.origins.schema import ENDPOINT


class Committed(NamedTuple):
    """A change that this agent applied. It is rendered as an event only when read."""

    origin: Origin
    change: Change
    at: int
    seconds: float | None
    """The replication latency."""
    cause: Cause


Removed = dict[tuple[ServiceKey, str], dict[Origin, Committed]]
"""The latest removals by service and address, then by cluster."""


def _size(event: Committed) -> int:
    change = event.change
    return len(change.element) + len(change.before or b"") + len(change.after or b"")


class Feed(EventBuffer[Committed]):
    """The latest changes to visible endpoints."""

    def __init__(
        self, clock: Clock, allowed: AllowLists = ANYWHERE, *, limit: int = DEFAULT_LIMIT
    ) -> None:
        """Keep up to ``limit`` changes, and hide endpoints that are not ``allowed``."""
        self._started = clock.wall_ns()
        super().__init__(str(self._started), self._event, limit=limit, size=_size)
        self._clock = clock
        self._allowed = allowed

    def tell(
        self,
        origin: Origin,
        changes: tuple[Change, ...],
        seconds: float | None,
        *,
        delay: Delay | None = None,
        elements: OriginSet | None = None,
        forgotten: bool = False,
    ) -> None:
        """Record an origin's changes. Their latency is ``seconds``, unless ``delay`` gives each.

        ``elements`` is the origin's new state, which tells whether a removal has a tombstone.
        """
        now = self._clock.wall_ns()
        events = []
        for change in changes[-self._limit :]:
            cause: Cause = "published"
            if forgotten:
                cause = "forgotten"
            elif change.after is None and elements is not None:
                cause = "published" if elements.entry(change.element) else "resynced"
            latency = delay.of(change.stamp) if delay and cause == "published" else seconds
            events.append(Committed(origin, change, now, latency, cause))
        self.publish(events, len(changes))

    @property
    def truncated(self) -> bool:
        """Whether any change has been evicted."""
        return self._last > len(self._kept)

    @property
    def since(self) -> int:
        """The time after which every change is still in the buffer."""
        return self._kept[0].at if self.truncated else self._started

    def removed(self) -> Removed:
        """Return the endpoint removals that are still in the buffer."""
        removals = Removed()
        for event in self._kept:
            kind, key, address = place_of(event.change.element)
            if event.change.after is None and kind == ENDPOINT and key is not None:
                removals.setdefault((key, address), {})[event.origin] = event
        return removals

    def newest_first(self, key: ServiceKey, address: str | None) -> Iterator[PastChange]:
        """Yield the changes to a service's endpoints, or to those with one address."""
        for event in reversed(self._kept):
            element, before, after, nanotime = event.change
            _, service, changed = place_of(element)
            if service != key or address not in {None, changed} or not (row := self._event(event)):
                continue
            stamp = Stamp(nanotime, event.origin)
            former = (
                row["item"] if before is None else item_of(key, endpoint_of(element, before), stamp)
            )
            row |= {
                "change": "added" if before is None else "removed" if after is None else "changed",
                "before": {name: old for name, old in former.items() if old != row["item"][name]},
                "cause": event.cause,
                "stamp": str(stamp) if event.cause == "published" else None,
            }
            yield cast("PastChange", row)

    def _event(self, event: Committed) -> Json | None:
        origin, (element, before, after, stamp), committed_ns, seconds, _ = event
        kind, key, _ = place_of(element)
        value = before if after is None else after
        if key is None or value is None or kind != ENDPOINT:
            return None
        endpoint = endpoint_of(element, value)
        allowed = self._allowed.of(origin)
        seen = may_be_visible(endpoint.address, allowed.networks)
        if not seen or not allowed.offers_in(key.namespace):
            return None
        return {
            "op": "remove" if after is None else "add",
            "item": item_of(key, endpoint, Stamp(stamp, origin)) | {"cluster": origin},
            "origin": origin,
            "committed_at": str(committed_ns),
            "convergence_ms": None if seconds is None else round(seconds * 1e3, 3),
        }
