"""Track the progress of sending one origin to one peer (rules C2-C7, C10).

A transfer takes the peer from its committed version (``base``) to the currently served head, as a
delta if possible and otherwise as a snapshot. If the head advances meanwhile, the transfer
continues to the new head. It restarts as a snapshot if tombstones that it needs have been
collected.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from crdt import ZERO, Chunk, Head, Version
from replicator.gossip.protocol import messages as m


@dataclass(slots=True)
class Cursor:
    """Position of one peer in one origin."""

    base: Version
    """The version that the peer is assumed to have committed."""
    snapshot: bool = False
    """Whether the current transfer replaces the peer's state."""
    position: int = field(init=False)
    """Stamp up to which the transfer has been sent."""
    epoch: int = field(init=False)
    first: int = 0
    """The head's stamp when the snapshot's first chunk was built."""
    last_sent: Head | None = None
    """The last head sent."""

    def __post_init__(self) -> None:
        self.position = 0 if self.snapshot else self.base.stamp
        self.epoch = self.base.epoch

    def has_work(self, head: Head) -> bool:
        """Return whether the peer needs any data to reach ``head``.

        At an equal version, the head is sent again if it has a later issue time or a different
        state.
        """
        if self.snapshot or self.base < head.version:
            return True
        if self.base > head.version:
            return False
        last_sent = self.last_sent
        return (
            last_sent is None
            or last_sent.issued_at < head.issued_at
            or not last_sent.same_state(head)
        )

    def aim(self, head: Head) -> None:
        """Point the transfer at ``head``, restarting it if necessary."""
        if self.snapshot:
            if self.first == 0 or self.epoch != head.epoch or head.floor > self.first:
                self._start_snapshot(head)
        elif not self._delta_may_lead_to(head):
            self._start_snapshot(head)
        elif self.epoch != head.epoch:
            self.position = self.base.stamp
            self.epoch = head.epoch

    def _start_snapshot(self, head: Head) -> None:
        self.snapshot = True
        self.position = 0
        self.epoch = head.epoch
        self.first = head.stamp

    def _delta_may_lead_to(self, head: Head) -> bool:
        if self.base == ZERO or head.floor > self.base.stamp:  # rule C7 sender
            return False
        if head.epoch == self.base.epoch:
            return True
        base = head.base
        if base is None or base.epoch != self.base.epoch:
            return False
        return self.base.stamp <= base.stamp <= head.stamp

    def sent(self, to: int, head: Head | None) -> None:
        """Record a sent chunk that ends at ``to``. A ``head`` completes the transfer."""
        self.position = to
        if head is not None:
            self.base = head.version
            self.epoch = head.epoch
            self.snapshot = False
            self.last_sent = head


@dataclass(frozen=True, slots=True)
class Served:
    """The state of an origin that may currently be sent to peers."""

    since: Callable[[int, int], Chunk]
    """Like :meth:`crdt.OriginSet.since`, for exactly the state at ``head``."""
    head: Head
    record: m.Record
