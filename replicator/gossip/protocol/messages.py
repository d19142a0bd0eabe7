"""Peer protocol messages as immutable data classes.

Fields are declared in wire order. Times are Unix nanoseconds on the sender's wall clock. The codec
defines the encoding and the limits.
"""

from dataclasses import dataclass

from crdt import Entry, Head, Origin, Version


@dataclass(frozen=True, slots=True)
class Hello:
    """The first message that each side must send."""

    minor: int
    """Minor protocol version. An older peer ignores unknown fields and message types."""
    clusterset: str
    cluster: str
    instance: str
    """Random per-process ID that distinguishes agents of the same cluster."""
    uid: str
    """UID of the cluster's kube-system namespace."""
    software: str
    frame_limit: int


@dataclass(frozen=True, slots=True)
class Record:
    """The certificate chain (DER, leaf first) used to verify an origin's heads."""

    origin: Origin
    key_id: bytes
    chain: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Reach:
    """The combined replication progress of a relay and all clusters downstream of it."""

    version: Version
    """Lowest version committed by any of these clusters."""
    clusters: int
    """Number of clusters covered, including the relay."""


@dataclass(frozen=True, slots=True)
class Advert:
    """The version of one origin that the sender has committed."""

    origin: Origin
    version: Version
    floor: int
    mark: bytes
    """Prefix of the Merkle root. Different prefixes at one version indicate conflicting states."""
    reach: Reach | None = None
    """Downstream progress, which a relay reports only to its source for this origin."""


@dataclass(frozen=True, slots=True)
class Heads:
    """Announces and acknowledges the versions committed since the previous Heads message."""

    adverts: tuple[Advert, ...]


@dataclass(frozen=True, slots=True)
class Want:
    """Subscribes to an origin's updates after ``version``, until a Stop message.

    ``snapshot`` requests the full state even if a delta is possible, as after a root mismatch.
    """

    origin: Origin
    version: Version
    snapshot: bool = False


@dataclass(frozen=True, slots=True)
class Stop:
    """Cancels the subscription to an origin."""

    origin: Origin


@dataclass(frozen=True, slots=True)
class Transfer:
    """A chunk of an origin's entries with stamps in (``start``, ``to``], in stamp order.

    The last chunk of a transfer carries ``head``; ``to`` is then the head's stamp and the receiver
    may commit. A snapshot replaces the receiver's state, and a delta updates it.
    """

    origin: Origin
    epoch: int
    snapshot: bool
    start: int
    to: int
    entries: tuple[Entry, ...]
    head: Head | None


@dataclass(frozen=True, slots=True)
class Beat:
    """A heartbeat. The timestamps of two heartbeats give the round-trip time and clock offset.

    ``echo_sent`` is the peer's last ``sent_at`` and ``echo_received`` is its arrival time; both are
    0 until a heartbeat arrives. Equal digests on both sides prove convergence.
    """

    sent_at: int
    echo_sent: int
    echo_received: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class Decided:
    """Carries the operator decision that admits the receiver's cluster.

    The decision is sent directly because the receiver may be rejecting the sender's origin.
    """

    element: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class Question:
    """An operator API request that the sender forwards on behalf of a user."""

    number: int
    """Request ID, chosen by the sender and echoed in the response."""
    path: str


@dataclass(frozen=True, slots=True)
class Answer:
    """The HTTP status and body of the response to a :class:`Question`."""

    number: int
    status: int
    body: bytes
    """JSON response body."""


@dataclass(frozen=True, slots=True)
class Reject:
    """Reports the error for which the sender is closing the connection."""

    code: str
    detail: str


@dataclass(frozen=True, slots=True)
class Unknown:
    """A message type from a newer minor version. It is counted and ignored."""

    kind: int


Talk = Question | Answer
"""Remote query messages. Replication does not depend on them."""
Message = Hello | Record | Heads | Want | Stop | Transfer | Beat | Reject | Decided | Talk | Unknown
