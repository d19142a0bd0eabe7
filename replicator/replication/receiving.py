"""One chunk of an origin, from its arrival to the commit, and whom to tell of it.

The state is taken at once; a reader sees all of it from then on.  Only those that act on each
change (the importer's queue, the stream of changes) come to it a little later.  Times are monotonic
seconds or Unix nanoseconds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import assert_never

from crdt import Entry, Origin
from replicator.errors import ProtocolError
from replicator.origins.commits import Commit
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.quota import OVER_QUOTA
from replicator.origins.remote_origin import Outcome, RemoteOrigin, Taken
from replicator.origins.schema import check_entry
from replicator.origins.service_index import touched
from replicator.protocol.codec import encode_head, encode_record
from replicator.protocol.messages import Transfer
from replicator.protocol.signatures import OUTLIVED, Verifier
from replicator.replication.effects import Changed, Effect, Notice, Store
from replicator.replication.sending import Announcements
from replicator.replication.session import Session
from replicator.replication.subscriptions import Subscriptions
from replicator.replication.writers import Writers


class PendingChanges:
    """The origins whose last commits are not told to the end."""

    def __init__(self, remotes: Mapping[Origin, RemoteOrigin]) -> None:
        """All is told; ``remotes`` are the replica's: what is no more among them is not told of."""
        self._remotes = remotes
        self._untold: dict[Origin, RemoteOrigin] = {}

    @property
    def has_more(self) -> bool:
        """Whether :meth:`more` has something to tell."""
        return bool(self._untold)

    def committed(self, remote: RemoteOrigin) -> None:
        """``remote`` committed: note whether it told all of it."""
        if remote.untold:
            self._untold[remote.origin] = remote

    def more(self) -> list[Effect]:
        """The next slice, in which nothing may have changed.

        To be called again, with a break between, while :attr:`has_more`.
        """
        if not self._untold:
            return []
        origin, remote = next(iter(self._untold.items()))
        if self._remotes.get(origin) is not remote:
            del self._untold[origin]
            return []
        changes = remote.tell()
        if not remote.untold:
            del self._untold[origin]
        if not changes:
            return []
        remote.changes += len(changes)
        return [Changed(origin, touched(changes), tuple(changes), None)]


class Receiving:
    """Takes what sessions send of origins, up to the commit and what follows it."""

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
        """``takes(origin, epoch)`` says whether operators let state of that epoch be taken."""
        self._own = own
        self._sessions = sessions
        self._subscriptions = subscriptions
        self._announcements = announcements
        self._writers = writers
        self._takes = takes
        self.pending_changes = PendingChanges(remotes)
        self._kept_out: dict[Origin, tuple[int, ProtocolError]] = {}
        """Epoch and fault of what :meth:`kept_out` tells."""
        self.mismatches = 0
        """Transfers whose count or root was not the signed one."""

    def take(
        self, session: Session, chunk: Transfer, verifier: Verifier, now: float, wall_ns: int
    ) -> tuple[list[Effect], bool]:
        """Take a chunk; returns what follows, and whether what is decided may have changed.

        Raises :class:`ProtocolError` for what an origin itself sent and what does not verify.
        """
        remote = self._subscriptions.find(chunk.origin)
        if remote is None or remote.source != session.number:
            return self._unasked(session, chunk, verifier, now), False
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
            # What an origin says of itself costs it the link.  A relay may have got it honestly,
            # before a certificate authority was retired: only this origin is not taken from it.
            if session.cluster == chunk.origin and error.code != OVER_QUOTA:
                raise
            if error.code in {*OUTLIVED, OVER_QUOTA}:
                self._kept_out[chunk.origin] = chunk.epoch, error
            notice = self._notice("head_refused", remote, session, code=error.code)
            return [notice, *self._subscriptions.refuse(remote, now)], False
        effects = self._taken(session, remote, taken, now, wall_ns)
        if taken.outcome is Outcome.RENEWED and remote.record is not record:
            # After a restart, too, no earlier key counts.
            effects.append(stored(remote, taken.entries, replace=taken.replaced))
        return effects, taken.decided

    def kept_out(self) -> dict[Origin, ProtocolError]:
        """Origins whose last head was signed with a key that does not count now, or is too much."""
        found = sorted(self._kept_out.items())
        return {origin: error for origin, (epoch, error) in found if self._takes(origin, epoch)}

    def problems(self) -> list[dict[str, str]]:
        """What a person should look at: origins of which nothing new is taken."""
        return [
            {
                "code": error.code,
                "message": f"nothing new of {origin} is taken: {error.message}",
                "cure": error.cure,
            }
            for origin, error in self.kept_out().items()
        ]

    def _unasked(
        self, session: Session, chunk: Transfer, verifier: Verifier, now: float
    ) -> list[Effect]:
        """From a session that is not the source: the answer to an enquiry, or older than a Stop."""
        if chunk.origin not in session.enquiries or chunk.head is None:
            return []
        effects = self._writers.answered(session, chunk.head, verifier, now)
        session.answered = session.answered or chunk.origin == self._own.origin
        return effects

    def _taken(
        self, session: Session, remote: RemoteOrigin, taken: Taken, now: float, wall_ns: int
    ) -> list[Effect]:
        effects: list[Effect] = []
        match taken.outcome:
            case Outcome.COMMITTED:
                remote.supply.committed(session.number, now)
                effects += self._subscriptions.prove(remote, now)
                effects += self._committed(remote, taken, now, wall_ns)
            case Outcome.RENEWED:
                self._kept_out.pop(remote.origin, None)
                remote.supply.progressed(now)
                remote.fresh_at = now
                effects += self._announcements.spread(remote.origin, news=False)
            case Outcome.STAGED:
                remote.supply.progressed(now)
            case Outcome.IGNORED:
                pass
            case Outcome.AGAIN:
                effects += self._subscriptions.ask(remote)
            case Outcome.MISMATCH:
                self.mismatches += 1
                effects += self._subscriptions.prove(remote, now)
                effects.append(self._notice("mismatch", remote, session))
                effects += self._subscriptions.mend(remote, now)
            case Outcome.EQUIVOCATION:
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
        remote.fresh_at = now
        self._kept_out.pop(remote.origin, None)
        head = remote.head
        assert head is not None  # noqa: S101 - a commit sets it
        seconds = None
        if not taken.replaced:
            seconds = convergence(self._sessions.values(), remote.origin, head.observed_at, wall_ns)
        remote.commits.add(Commit(head.stamp, wall_ns, seconds))
        remote.changes += len(taken.changes)
        self.pending_changes.committed(remote)
        changed = Changed(remote.origin, taken.services, tuple(taken.changes), seconds)
        for session in self._sessions.values():
            session.committed(now)
        store = stored(remote, taken.entries, replace=taken.replaced)
        return [store, changed, *self._announcements.spread(remote.origin)]


def stored(remote: RemoteOrigin, entries: tuple[Entry, ...] | None, *, replace: bool) -> Store:
    """What the journal is to keep of the head that was taken last, with these entries."""
    head, record = remote.head, remote.record
    assert head is not None  # noqa: S101 - whatever is taken sets both
    assert record is not None  # noqa: S101
    return Store(
        remote.origin,
        encode_head(head),
        encode_record(record),
        entries,
        head.floor,
        replace,
    )


def confirm(session: Session, remotes: Mapping[Origin, RemoteOrigin], now: float) -> None:
    """A beat of a directly linked origin confirms what is committed of it."""
    remote, advert = remotes.get(session.cluster), session.adverts.get(session.cluster)
    if remote and advert and remote.known and advert.version <= remote.version:
        remote.fresh_at = now


def convergence(sessions: Iterable[Session], cluster: str, observed_at: int, wall_ns: int) -> float:
    """Seconds from observation at ``cluster`` to now on its clock; never negative."""
    offset = 0
    for session in sessions:
        if session.cluster == cluster and session.peer is not None:
            offset = session.offset_ns
    return max(0, wall_ns + offset - observed_at) * 1e-9


def mismatch_problems(remotes: Mapping[Origin, RemoteOrigin]) -> list[dict[str, str]]:
    """What a person should look at: origins that come as another state than was signed."""
    return [
        {
            "code": "digest_mismatch",
            "message": f"what came of {origin} was not what it signed, "
            f"{remote.mismatches} times since the last good state, which stays",
            "cure": "if a snapshot does not end this, restart the agents it came through",
        }
        for origin, remote in sorted(remotes.items())
        if remote.mismatches
    ]
