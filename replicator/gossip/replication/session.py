"""The state of one peer session, from Hello to close.

A session stores one cursor per origin instead of a queue of changes. The next delta is built from
the served state when the socket has room, so superseded changes are coalesced and memory does not
grow with the backlog. Only control messages are queued.

:func:`check_hello` validates the peer, and :func:`surplus_of` resolves duplicate links. The replica
handles everything else.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from crdt import Origin
from replicator.errors import ProtocolError
from replicator.gossip.origins.decisions import Decision, Topic
from replicator.gossip.origins.transfer import Cursor
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import MAJOR, MINOR, encode
from replicator.gossip.protocol.fields import FRAME_LIMIT
from replicator.gossip.protocol.messages import Hello
from replicator.gossip.replication.clocks import ClockFilter, Exchange, exchange

LAGGING_DIRECT_SECONDS = 5.0
LAGGING_RELAYED_SECONDS = 25.0
BEAT_BUSY_SECONDS = 1.0
BEAT_IDLE_SECONDS = 2.0
_BEAT_JITTER_SECONDS = 0.5
HELLO_SECONDS = 5.0
SILENCE_SECONDS = 10.0
"""A link is closed after this long without input (five idle heartbeat intervals)."""
_OUTBOX_LIMIT = 10_000
_OUTBOX_BYTES = 4 << 20
"""The outbox is also limited by size, because a tiny query can cause a 512 KiB response."""
_RECORDS_LIMIT = 16 << 20
"""Maximum bytes of certificates stored per peer. 500 clusters need about 2 MiB."""


class Session:
    """State of one link to one peer."""

    def __init__(self, number: int, cluster: str, *, dialled: bool, now: float) -> None:
        """``cluster`` is the name in the peer's certificate."""
        self.number = number
        self.cluster = cluster
        self.dialled = dialled
        self.opened_at = now
        self.peer: m.Hello | None = None
        """The peer's Hello; None before it arrives and after :meth:`close`."""
        self.closing = False
        """If true, queued frames are still sent but input is ignored."""
        self.rejected: ProtocolError | None = None
        """The error in the Reject message that either side sent."""
        self.answered = False
        """Whether the peer has sent its adverts and answered any enquiry about the local origin."""
        self.adverts: dict[Origin, m.Advert] = {}
        self.named: dict[Origin, None] = {}
        """Advertised origins that are unknown locally and have not been requested yet."""
        self.cursors: dict[Origin, Cursor] = {}
        self.ready: dict[Origin, None] = {}
        """Origins with data to send, oldest first."""
        self.wanting: set[Origin] = set()
        """Origins that this replica subscribes to from the peer."""
        self.enquiries: set[Origin] = set()
        """Origins for which only the signed head was requested from the peer."""
        self.pending_adverts: set[Origin] = set()
        """Origins whose committed version has not been advertised to the peer yet."""
        self.records_sent: dict[Origin, m.Record] = {}
        """The last record sent for each origin since the peer's latest Want."""
        self.records: dict[Origin, m.Record] = {}
        """Records received from the peer, which are untrusted until they verify a head."""
        self.decisions_sent: dict[Topic, Decision] = {}
        """The decisions that were sent directly, because no head could carry them."""
        self.decisions_heard: dict[Topic, Decision] = {}
        """The winning decisions that the peer has sent directly."""
        self.clock = ClockFilter()
        self.heard_at = now
        self.beat_heard_at: float | None = None
        self.keepalive_at: float | None = None
        """When adverts last came in place of a heartbeat; None if a heartbeat has followed."""
        self.peer_digest: bytes | None = None
        self._outbox: deque[bytes] = deque()
        self._outbox_bytes = 0
        self._last_beat: m.Beat | None = None
        self._last_beat_received = 0
        self.beat_due = now
        """Monotonic time of the next heartbeat."""
        self._outbox_overflowed = False

    def say(self, message: m.Message) -> None:
        """Queue a control message.

        If the outbox is full because the peer is not reading, the message is dropped and
        :meth:`overdue` reports that the link must be closed.
        """
        if len(self._outbox) >= _OUTBOX_LIMIT or self._outbox_bytes >= _OUTBOX_BYTES:
            self._outbox_overflowed = True
            return
        self._outbox.append(encode(message))
        self._outbox_bytes += len(self._outbox[-1])

    def close(self, last: m.Message | None = None) -> None:
        """Stop processing input. If given, ``last`` replaces all queued messages."""
        self.closing = True
        self.peer = None
        if last is not None:
            self._outbox.clear()
            self._outbox.append(encode(last))

    def take_outbox(self) -> list[bytes]:
        """Remove and return all queued control frames, in order."""
        frames = list(self._outbox)
        self._outbox.clear()
        self._outbox_bytes = 0
        return frames

    def enquire(self, advert: m.Advert) -> None:
        """Request only the signed head for an advert."""
        self.enquiries.add(advert.origin)
        self.say(m.Want(advert.origin, advert.version))

    def wants(self, want: m.Want) -> None:
        """Start or restart the peer's subscription at the requested version."""
        self.cursors[want.origin] = Cursor(want.version, want.snapshot)
        self.records_sent.pop(want.origin, None)
        self.ready[want.origin] = None

    def keep_record(self, record: m.Record) -> None:
        """Store a record for verifying later heads. Unsolicited records are discarded.

        Raises :class:`ProtocolError` (``too_large``) if the stored certificates exceed the limit.
        """
        if record.origin not in self.wanting and record.origin not in self.enquiries:
            return
        self.records[record.origin] = record
        kept = sum(len(item) for known in self.records.values() for item in known.chain)
        if kept > _RECORDS_LIMIT:
            detail = f"the certificates that {self.cluster} sent exceed {_RECORDS_LIMIT} bytes"
            raise ProtocolError(detail, code="too_large")

    @property
    def has_outbox(self) -> bool:
        return bool(self._outbox)

    def beat_age(self, now: float) -> float:
        """Return the seconds since the last heartbeat, or since the link opened without one."""
        return now - (self.opened_at if self.beat_heard_at is None else self.beat_heard_at)

    def heard_adverts(self, now: float) -> None:
        """Record adverts, with which a peer that withholds its heartbeats keeps the link open."""
        if self.beat_age(now) >= BEAT_IDLE_SECONDS - _BEAT_JITTER_SECONDS:
            self.keepalive_at = now

    def withholds_beats(self, now: float) -> bool:
        """Whether the peer is running, but has stopped confirming its state."""
        if self.keepalive_at is None or self.beat_age(now) < LAGGING_DIRECT_SECONDS:
            return False
        return now - self.keepalive_at <= BEAT_IDLE_SECONDS + 2 * _BEAT_JITTER_SECONDS

    def heard_beat(self, beat: m.Beat, now: float, wall_ns: int) -> None:
        """Record a heartbeat's digest, and a clock sample if it echoes a local heartbeat."""
        self._last_beat = beat
        self._last_beat_received = wall_ns
        self.beat_heard_at = now
        self.keepalive_at = None
        self.peer_digest = beat.digest
        if beat.echo_sent:
            sample = exchange(beat.echo_sent, beat.echo_received, beat.sent_at, wall_ns)
            self.clock.add(sample)

    def committed(self, now: float) -> None:
        """Bring the next heartbeat forward, so that a commit is advertised within a second."""
        self.beat_due = min(self.beat_due, now + BEAT_BUSY_SECONDS)

    def beat(self, digest: bytes, now: float, wall_ns: int) -> m.Beat:
        """Build a heartbeat and schedule the next one at the idle interval."""
        self.beat_due = now + BEAT_IDLE_SECONDS
        last = self._last_beat
        if last is None:
            return m.Beat(wall_ns, 0, 0, digest)
        return m.Beat(wall_ns, last.sent_at, self._last_beat_received, digest)

    @property
    def rtt_ns(self) -> int:
        """Lowest recent round-trip time in nanoseconds; 0 before the first exchange."""
        best = self.clock.best()
        return 0 if best is None else best.rtt_ns

    @property
    def offset_ns(self) -> int:
        """Peer clock minus local clock in nanoseconds; 0 before the first exchange."""
        best = self.clock.best()
        return 0 if best is None else best.offset_ns

    def overdue(self, now: float) -> str | None:
        """Return the close reason if the link has timed out or its outbox has overflowed."""
        if self._outbox_overflowed:
            return "does not read"
        if self.peer is None:
            return "no hello" if now - self.opened_at > HELLO_SECONDS else None
        return "silent" if now - self.heard_at > SILENCE_SECONDS else None


@dataclass(frozen=True, slots=True)
class Self:
    """The local replica's identity, as sent in its Hello."""

    clusterset: str
    cluster: str
    instance: str
    uid: str
    software: str
    minor: int = MINOR
    """The local minor protocol version."""

    def hello(self) -> Hello:
        return Hello(
            minor=self.minor,
            clusterset=self.clusterset,
            cluster=self.cluster,
            instance=self.instance,
            uid=self.uid,
            software=self.software,
            frame_limit=FRAME_LIMIT,
        )


def id_conflict(cluster: str) -> ProtocolError:
    """Build the error that is sent to a cluster whose UID is not the pinned one."""
    detail = f"cluster ID {cluster} is already used by a cluster with a different UID"
    cure = (
        "if the cluster's source directory was replaced, restore .replicator-uid in it and "
        f"restart its agent; if the cluster was rebuilt, run `replicator forget {cluster}`, then "
        f"`replicator admit {cluster}`, against another cluster's agent; if two clusters share the "
        "ID, rename one"
    )
    return ProtocolError(detail, cure=cure, code="cluster_id_conflict")


def check_hello(me: Self, session: Session, hello: Hello, uids: Mapping[str, str]) -> None:
    """Validate the peer's Hello, or raise :class:`ProtocolError`.

    The codes are ``bad_frame``, ``protocol_version`` (more than one minor version apart),
    ``clusterset_mismatch``, ``identity_mismatch`` (the certificate and Hello differ),
    ``peer_is_self_or_duplicate`` and ``cluster_id_conflict`` (``uids`` pins a different, non-empty
    UID).
    """
    if session.peer is not None:
        raise ProtocolError("received a second Hello in one session", code="bad_frame")
    if abs(hello.minor - me.minor) > 1:
        raise _too_far_apart(me, hello)
    if hello.clusterset != me.clusterset:
        detail = f"this agent belongs to clusterset {me.clusterset}, not {hello.clusterset}"
        raise ProtocolError(detail, code="clusterset_mismatch")
    if hello.cluster != session.cluster:
        detail = (
            f"the certificate identifies {session.cluster}, but the Hello claims {hello.cluster}"
        )
        raise ProtocolError(detail, code="identity_mismatch")
    if hello.instance == me.instance:
        raise ProtocolError(
            "the agent connected to itself; check the peer URLs", code="peer_is_self_or_duplicate"
        )
    if uids.get(hello.cluster, "") not in {"", hello.uid}:
        raise id_conflict(hello.cluster)
    if hello.cluster == me.cluster:
        detail = (
            "the peer is a second agent of this cluster; run one agent per cluster, or set "
            "lease.enabled on all of them"
        )
        raise ProtocolError(detail, code="peer_is_self_or_duplicate")


def _too_far_apart(me: Self, hello: Hello) -> ProtocolError:
    ours, theirs = f"{MAJOR}.{me.minor}", f"{MAJOR}.{hello.minor}"
    older, step = (me.cluster, me.minor) if me.minor < hello.minor else (hello.cluster, hello.minor)
    detail = (
        f"{hello.cluster} ({hello.software[:64]}) uses protocol {theirs} and {me.cluster} "
        f"({me.software}) uses {ours}; agents must be at most one minor version apart: upgrade "
        f"{older} to a release that uses {MAJOR}.{step + 1}"
    )
    return ProtocolError(detail, code="protocol_version")


def surplus_of(me: Self, session: Session, sessions: Iterable[Session]) -> list[Session]:
    """Return the duplicate links to close after a Hello, leaving one per peer instance.

    If both sides dialled, the link from the smaller (cluster, instance) is kept, so both sides
    close the same one. If one side dialled twice, it has abandoned the older link.
    """
    hello = session.peer
    assert hello is not None  # noqa: S101 - the caller has just set it
    peer = hello.cluster, hello.instance
    duplicates = [
        other
        for other in sessions
        if other is not session
        and other.peer is not None
        and (other.peer.cluster, other.peer.instance) == peer
    ]
    stays = session.dialled == ((me.cluster, me.instance) < peer)
    if not stays and any(twin.dialled != session.dialled for twin in duplicates):
        return [session]
    return duplicates


def clock_offsets(sessions: Iterable[Session], me: str) -> dict[str, Exchange]:
    """Return the best recent clock sample for each connected remote cluster."""
    measured = {
        session.cluster: session.clock.best()
        for session in sessions
        if session.peer is not None and session.cluster != me
    }
    return {cluster: best for cluster, best in measured.items() if best is not None}
