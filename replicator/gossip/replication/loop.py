"""The replica's driver, shared by the agent, the simulator and the tests.

The driver passes effects in order to a host that stores and sends, opens the startup gates, and
reports when a batch is due. It takes the time as an argument and never blocks.
"""

from typing import Protocol, assert_never

from clusters.model import ServiceKey
from replicator.gossip.replication.effects import (
    Changed,
    Close,
    Drop,
    Effect,
    Notice,
    Remember,
    Review,
    Spoken,
    Store,
    Wake,
)
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.startup import (
    Start,
    answered_by,
    caught_up_with,
    is_current,
    may_publish,
)

TICK_SECONDS = 0.25
"""Interval of periodic work. It dominates idle CPU use but does not delay changes."""
_WINDOW_SECONDS = 0.010
_WINDOW_PER_CLUSTER_SECONDS = 0.001


class Host(Protocol):
    """Executes a replica's effects. No method may block."""

    def persist(self, effect: Store | Drop | Remember) -> None:
        """Queue a journal write, preserving order."""
        ...

    def notify(self, effect: Changed) -> None:
        """Notify consumers of a committed change."""
        ...

    def review(self, services: frozenset[ServiceKey]) -> None:
        """Queue these Services for reconciliation."""
        ...

    def wake(self, number: int) -> None:
        """Wake the sender of session ``number``, which has frames to send."""
        ...

    def close(self, number: int, code: int, reason: str) -> None:
        """Flush pending frames, then close session ``number``."""
        ...

    def log(self, notice: Notice) -> None:
        """Log an event."""
        ...

    def handle_query(self, effect: Spoken) -> None:
        """Handle a remote query or its response."""
        ...

    def current(self) -> None:
        """Signal that the initial sync is complete, so obsolete endpoints may be deleted."""
        ...


class Loop:
    """Runs a replica's periodic work and dispatches its effects to a host."""

    def __init__(self, replica: Replica, host: Host, begun: Start) -> None:
        self.replica = replica
        self.may_publish = False
        """Whether the first head since startup may be published."""
        self._host = host
        self._begun = begun

    def tick(self, now: float, wall_ns: int) -> None:
        """Run periodic work. Call this every :data:`TICK_SECONDS`."""
        self.perform(self.replica.tick(now, wall_ns))
        announcements = self.replica.announcements
        if self.may_publish and announcements.relaying:
            return
        sessions = self.replica.sessions.values()
        if not self.may_publish:
            self.may_publish = may_publish(self._begun, answered_by(sessions), now)
        caught_up = caught_up_with(sessions, self.replica.remotes)
        self.replica.caught_up |= caught_up
        if not announcements.relaying and is_current(self._begun, caught_up, now):
            self.perform(announcements.begin_relaying())
            self._host.current()

    @property
    def due(self) -> bool:
        """Whether a batch should be sealed, stored and published. Batches never overlap."""
        own = self.replica.own
        return self.may_publish and own.dirty and not own.sealing

    @property
    def window(self) -> float:
        """Minimum seconds between batches, so that under load many changes share one head."""
        clusters = len(self.replica.remotes) + 1
        return max(_WINDOW_SECONDS, clusters * _WINDOW_PER_CLUSTER_SECONDS)

    def perform(self, effects: list[Effect]) -> None:
        """Dispatch the effects to the host in order."""
        host = self._host
        for effect in effects:
            match effect:
                case Wake(number):
                    host.wake(number)
                case Store() | Drop() | Remember():
                    host.persist(effect)
                case Changed():
                    host.notify(effect)
                case Review(services):
                    host.review(services)
                case Close(number, code, reason):
                    host.close(number, code, reason)
                case Spoken():
                    host.handle_query(effect)
                case Notice():
                    host.log(effect)
                case _ as unreachable:
                    assert_never(unreachable)
