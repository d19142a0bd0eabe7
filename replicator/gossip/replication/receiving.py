"""Process incoming chunks: validate, stage, commit and notify.

A commit is atomic and immediately visible to readers. Per-change notifications, which feed the
plan writer's queue and the change stream, may follow slightly later. Times are monotonic seconds or
Unix nanoseconds.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import assert_never

from clusters.runtime.problem import Problem
from crdt import Entry, Head, Origin, OriginSet
from replicator.errors import ProtocolError
from replicator.gossip.origins.commits import Commit, Delay
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.quota import OVER_QUOTA
from replicator.gossip.origins.remote_origin import ChunkOutcome, RemoteOrigin, Taken
from replicator.gossip.origins.schema import check_entry
from replicator.gossip.origins.service_index import touched
from replicator.gossip.protocol.codec import encode_head, encode_record
from replicator.gossip.protocol.messages import Transfer
from replicator.gossip.protocol.signatures import OUTLIVED, Verifier
from replicator.gossip.replication.effects import Changed, Effect, Notice, Store
from replicator.gossip.replication.sending import Announcements
from replicator.gossip.replication.session import LAGGING_RELAYED_SECONDS, Session
from replicator.gossip.replication.subscriptions import Subscriptions
from replicator.gossip.replication.writers import Writers


class PendingChanges:
    """Tracks origins whose commits still have undelivered change notifications."""

    def __init__(self, remotes: Mapping[Origin, RemoteOrigin]) -> None:
        """Notifications are discarded for an origin that is removed from ``remotes``."""
        self._remotes = remotes
        self._pending: dict[Origin, RemoteOrigin] = {}

    @property
    def has_more(self) -> bool:
        """Whether :meth:`more` has changes left to deliver."""
        return bool(self._pending)

    def committed(self, remote: RemoteOrigin) -> None:
        """Track ``remote`` if its latest commit left notifications pending."""
        if remote.unreported:
            self._pending[remote.origin] = remote

    def more(self) -> list[Effect]:
        """Return the next batch of notifications, which may be empty.

        Call this while :attr:`has_more` is true, yielding to the event loop between calls.
        """
        if not self._pending:
            return []
        origin, remote = next(iter(self._pending.items()))
        if self._remotes.get(origin) is not remote:
            del self._pending[origin]
            return []
        changes = remote.next_unreported()
        if not remote.unreported:
            del self._pending[origin]
        if not changes:
            return []
        remote.changes += len(changes)
        return [Changed(origin, touched(changes), tuple(changes), None)]


class Receiving:
    """Applies transfers from peers and returns the resulting effects."""

    def __init__(
        self,
        own: OwnOrigin,
        remotes: Mapping[Origin, RemoteOrigin],
        sessions: Mapping[int, Session],
        subscriptions: Subscriptions,
        announcements: Announcements,
        writers: Writers,
        takes: Callable[[Origin, int], bool],
    ) -> None:
        """``takes(origin, epoch)`` returns whether membership decisions allow that epoch."""
        self._own = own
        self._sessions = sessions
        self._subscriptions = subscriptions
        self._announcements = announcements
        self._writers = writers
        self._takes = takes
        self.pending_changes = PendingChanges(remotes)
        self._rejected: dict[Origin, tuple[int, ProtocolError]] = {}
        """The rejected epoch and the error for each origin in :meth:`kept_out`."""
        self.mismatches = 0
        """Number of transfers whose count or root did not match the signed head."""

    def take(
        self, session: Session, chunk: Transfer, verifier: Verifier, now: float, wall_ns: int
    ) -> tuple[list[Effect], bool]:
        """Process a chunk; return its effects and whether operator decisions may have changed.

        Raises :class:`ProtocolError` for an invalid entry, or if a head received directly from its
        origin fails verification.
        """
        remote = self._subscriptions.find(chunk.origin)
        if remote is None or remote.source != session.number:
            return self._from_non_source(session, chunk, verifier, now), False
        if not self._takes(chunk.origin, chunk.epoch):
            return [], False
        if self._subscriptions.is_crowded(remote, session.cluster):
            return self._subscriptions.refuse(remote, now), False
        for element, _, op, value in chunk.entries:
            check_entry(chunk.origin, element, op, value)
        record = remote.record
        try:
            taken = remote.take(chunk, verifier, session.records.get(chunk.origin))
        except ProtocolError as error:
            # An origin that sends an invalid head loses its link. A relay may have accepted the
            # head before a CA was retired, so it is only dropped as the source of this origin.
            if session.cluster == chunk.origin and error.code != OVER_QUOTA:
                raise
            if error.code in {*OUTLIVED, OVER_QUOTA}:
                self._rejected[chunk.origin] = chunk.epoch, error
            notice = self._notice("head_refused", remote, session, code=error.code)
            return [notice, *self._subscriptions.refuse(remote, now)], False
        effects = self._apply_outcome(session, remote, taken, now, wall_ns)
        if taken.outcome is ChunkOutcome.RENEWED and remote.record is not record:
            # Persist the new record so that older keys are still rejected after a restart.
            effects.append(stored(remote, taken.entries, replace=taken.replaced))
        return effects, taken.decided

    def kept_out(self) -> dict[Origin, ProtocolError]:
        """Return the origins whose last head was rejected for key validity or quota."""
        rejections = sorted(self._rejected.items())
        return {
            origin: error for origin, (epoch, error) in rejections if self._takes(origin, epoch)
        }

    def problems(self) -> list[Problem]:
        """Report origins whose updates are being rejected."""
        return [
            Problem(error.code, f"updates from {origin} are rejected: {error.message}", error.cure)
            for origin, error in self.kept_out().items()
        ]

    def _from_non_source(
        self, session: Session, chunk: Transfer, verifier: Verifier, now: float
    ) -> list[Effect]:
        """Handle a chunk from a non-source: an enquiry response, or one sent before a Stop."""
        if chunk.origin not in session.enquiries or chunk.head is None:
            return []
        effects = self._writers.answered(session, chunk.head, verifier, now)
        session.answered = session.answered or chunk.origin == self._own.origin
        return effects

    def _apply_outcome(
        self, session: Session, remote: RemoteOrigin, taken: Taken, now: float, wall_ns: int
    ) -> list[Effect]:
        effects: list[Effect] = []
        match taken.outcome:
            case ChunkOutcome.COMMITTED:
                _confirm_by_head(session, remote, now, wall_ns)
                remote.supply.committed(session.number, now)
                effects += self._subscriptions.prove(remote, now)
                effects += self._committed(remote, taken, now, wall_ns)
            case ChunkOutcome.RENEWED:
                _confirm_by_head(session, remote, now, wall_ns)
                self._rejected.pop(remote.origin, None)
                remote.supply.progressed(now)
                effects += self._announcements.spread(remote.origin, news=False)
            case ChunkOutcome.STAGED:
                remote.supply.progressed(now)
            case ChunkOutcome.IGNORED:
                pass
            case ChunkOutcome.AGAIN:
                effects += self._subscriptions.ask(remote)
            case ChunkOutcome.MISMATCH:
                self.mismatches += 1
                effects += self._subscriptions.prove(remote, now)
                effects.append(self._notice("mismatch", remote, session))
                effects += self._subscriptions.recover(remote, now)
            case ChunkOutcome.EQUIVOCATION:
                effects.append(self._notice("equivocation", remote, session))
                effects += self._subscriptions.ask(remote) if remote.needs_snapshot else []
            case _ as unreachable:
                assert_never(unreachable)
        return effects

    @staticmethod
    def _notice(event: str, remote: RemoteOrigin, session: Session, **fields: object) -> Notice:
        known: dict[str, object] = {"origin": remote.origin, "source": session.cluster}
        return Notice(event, known | fields, serious=True)

    def _committed(
        self, remote: RemoteOrigin, taken: Taken, now: float, wall_ns: int
    ) -> list[Effect]:
        self._rejected.pop(remote.origin, None)
        head = remote.head
        assert head is not None  # noqa: S101 - a commit sets it
        arrived_at = wall_ns + _clock_offset(self._sessions.values(), remote.origin)
        delay = _delay(remote.elements, taken, head, arrived_at)
        seconds = None if delay is None else delay.longest
        remote.commits.add(Commit(head.stamp, wall_ns, seconds, delay))
        remote.changes += len(taken.changes)
        self.pending_changes.committed(remote)
        changed = Changed(
            remote.origin,
            taken.services,
            tuple(taken.changes),
            None if taken.replaced else seconds,
            delay,
        )
        for session in self._sessions.values():
            session.committed(now)
        store = stored(remote, taken.entries, replace=taken.replaced)
        return [store, changed, *self._announcements.spread(remote.origin)]


def stored(remote: RemoteOrigin, entries: tuple[Entry, ...] | None, *, replace: bool) -> Store:
    """Build the effect that persists the origin's latest head with ``entries``."""
    head = remote.head
    record = remote.record
    assert head is not None  # noqa: S101 - accepting a head sets both
    assert record is not None  # noqa: S101 - as above
    return Store(
        remote.origin,
        encode_head(head),
        encode_record(record),
        entries,
        head.floor,
        replace,
    )


def confirm(session: Session, remotes: Mapping[Origin, RemoteOrigin], now: float) -> None:
    """Mark a directly connected origin as fresh on a heartbeat, if its state is up to date."""
    remote = remotes.get(session.cluster)
    advert = session.adverts.get(session.cluster)
    if remote and advert and remote.known and advert.version <= remote.version:
        remote.fresh_at = now
        remote.is_relayed = False


def _confirm_by_head(session: Session, remote: RemoteOrigin, now: float, wall_ns: int) -> None:
    """Mark an origin as fresh, because its head has just been accepted."""
    was_silent = remote.fresh_at is None or now - remote.fresh_at >= LAGGING_RELAYED_SECONDS
    remote.fresh_at = now
    remote.is_relayed = session.cluster != remote.origin
    if remote.is_relayed and remote.head is not None:
        remote.relay_delay.note(remote.head.issued_at, wall_ns, after_silence=was_silent)


def _clock_offset(sessions: Iterable[Session], cluster: str) -> int:
    """Return how far a directly connected cluster's clock is ahead, in nanoseconds."""
    offset = 0
    for session in sessions:
        if session.cluster == cluster and session.peer is not None:
            offset = session.offset_ns
    return offset


def _delay(elements: OriginSet, taken: Taken, head: Head, arrived_at: int) -> Delay | None:
    """Time a commit, unless it is a first state or has no newer entry, as after a collection."""
    first = elements.since(taken.former_stamp, budget=0).entries
    if not first or (taken.replaced and not taken.former_stamp):
        return None
    return Delay(first[0][1], head.observed_at, arrived_at)


def mismatch_problems(remotes: Mapping[Origin, RemoteOrigin]) -> list[Problem]:
    """Report origins whose received state does not match their signed head."""
    return [
        Problem(
            "digest_mismatch",
            f"state received for {origin} did not match its signed digest "
            f"{remote.mismatches} times; still using the last verified state",
            "if the next snapshot does not fix this, restart the relaying agents",
        )
        for origin, remote in sorted(remotes.items())
        if remote.mismatches
    ]
