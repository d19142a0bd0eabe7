"""The loop around a replica: the same in the agent, in the simulator and in the tests.

Effects go, in order, to a host that stores and sends; the gates after a start open here, and it is
said when a batch is due.  Time is an argument; nothing waits.
"""

from __future__ import annotations

from typing import Protocol, assert_never

from clusters.model import ServiceKey
from replicator.replication.effects import (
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
from replicator.replication.replica import Replica
from replicator.replication.startup import (
    Start,
    answered_by,
    caught_up_with,
    is_current,
    may_publish,
)

TICK_SECONDS = 0.25
"""No change waits for a tick; most of what an agent at rest costs is its ticks."""
_WINDOW_SECONDS = 0.010
_WINDOW_PER_CLUSTER_SECONDS = 0.001


class Host(Protocol):
    """Carries out what a replica wants done; nothing here may block."""

    def keep(self, effect: Store | Drop | Remember) -> None:
        """Have this on disk in time, in the order it came."""
        ...

    def tell(self, effect: Changed) -> None:
        """Consumers see something else."""
        ...

    def review(self, services: frozenset[ServiceKey]) -> None:
        """Decide anew what is written of these."""
        ...

    def wake(self, number: int) -> None:
        """Session ``number`` has something to send."""
        ...

    def close(self, number: int, code: int, reason: str) -> None:
        """Send what waits on session ``number``, then close it."""
        ...

    def note(self, notice: Notice) -> None:
        """Have a person on call able to read this."""
        ...

    def spoken(self, effect: Spoken) -> None:
        """Answer a question from another cluster, or take an answer."""
        ...

    def current(self) -> None:
        """The view is current from now on: what it does not hold may be taken from consumers."""
        ...


class Loop:
    """A replica in time."""

    def __init__(self, replica: Replica, host: Host, begun: Start) -> None:
        """A life that has just ``begun``."""
        self.replica = replica
        self.may_publish = False
        """Whether the first head of this life may be issued."""
        self._host = host
        self._begun = begun

    def tick(self, now: float, wall_ns: int) -> None:
        """Do what is due; to be called every :data:`TICK_SECONDS`."""
        self.perform(self.replica.tick(now, wall_ns))
        announcements = self.replica.announcements
        if self.may_publish and announcements.relaying:
            return
        sessions = self.replica.sessions.values()
        if not self.may_publish:
            self.may_publish = may_publish(self._begun, answered_by(sessions), now)
        caught_up = caught_up_with(sessions, self.replica.remotes)
        if not announcements.relaying and is_current(self._begun, caught_up, now):
            self.perform(announcements.begin_relaying())
            self._host.current()

    @property
    def due(self) -> bool:
        """Whether a batch is to be sealed, stored and published; one at a time."""
        own = self.replica.own
        return self.may_publish and own.dirty and not own.sealing

    @property
    def window(self) -> float:
        """Seconds from one batch to the next: under load many changes share a head."""
        clusters = len(self.replica.remotes) + 1
        return max(_WINDOW_SECONDS, clusters * _WINDOW_PER_CLUSTER_SECONDS)

    def perform(self, effects: list[Effect]) -> None:
        """Hand each effect to the host."""
        host = self._host
        for effect in effects:
            match effect:
                case Wake(number):
                    host.wake(number)
                case Store() | Drop() | Remember():
                    host.keep(effect)
                case Changed():
                    host.tell(effect)
                case Review(services):
                    host.review(services)
                case Close(number, code, reason):
                    host.close(number, code, reason)
                case Spoken():
                    host.spoken(effect)
                case Notice():
                    host.note(effect)
                case _ as unreachable:
                    assert_never(unreachable)
