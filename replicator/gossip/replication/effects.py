"""Side effects that the replica returns as values and the agent executes in order."""

from dataclasses import dataclass, field

from clusters.model import ServiceKey
from crdt import Change, Entry, Origin
from replicator.gossip.origins.commits import Delay
from replicator.gossip.protocol.messages import Talk


@dataclass(frozen=True, slots=True)
class Store:
    """Persist a remote commit atomically. No fsync is needed because it can be fetched again."""

    origin: Origin
    head: bytes
    record: bytes
    entries: tuple[Entry, ...] | None
    """The entries to write. None, with ``replace``, means the full set, to be read in batches."""
    floor: int
    """Tombstones at or below this stamp are deleted."""
    replace: bool
    """Whether to delete the origin's stored state first."""


@dataclass(frozen=True, slots=True)
class Drop:
    """Delete all stored state of a forgotten cluster."""

    origin: Origin


@dataclass(frozen=True, slots=True)
class Changed:
    """Notify consumers that a commit changed the visible state of ``services``."""

    origin: Origin
    services: frozenset[ServiceKey]
    changes: tuple[Change, ...]
    seconds: float | None
    """Latency from observation at the origin to this commit; None for a snapshot, and for the
    later batches of a large commit."""
    delay: Delay | None = None
    """Gives the latency of each change, also for a snapshot that replaces a known state."""
    forgotten: bool = False
    """Whether a membership decision dropped the elements, which their origin did not remove."""


@dataclass(frozen=True, slots=True)
class Review:
    """Reconcile ``services`` again because a policy changed."""

    services: frozenset[ServiceKey]


@dataclass(frozen=True, slots=True)
class Wake:
    """Wake the sender of session ``number``, which has frames to send."""

    number: int


@dataclass(frozen=True, slots=True)
class Close:
    """Flush pending frames, then close session ``number``."""

    number: int
    code: int
    reason: str


@dataclass(frozen=True, slots=True)
class Remember:
    """Persist a small key-value pair across restarts."""

    key: str
    value: bytes


@dataclass(frozen=True, slots=True)
class Spoken:
    """Deliver a remote query or response received on session ``number``."""

    number: int
    message: Talk


@dataclass(frozen=True, slots=True)
class Notice:
    """Log a structured event. The event name is a constant; details go in ``fields``."""

    event: str
    fields: dict[str, object] = field(default_factory=dict)
    serious: bool = False


Effect = Store | Drop | Changed | Review | Wake | Close | Remember | Spoken | Notice
