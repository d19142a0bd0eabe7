"""Sending: what peers are told of each origin, and the chunks of it that a session is sent next.

An origin is served as of its last durable head (our own) or its last committed one (others, once
relaying).  Peers hear of it in ``Heads``: at once by whoever wants it, with the beat by the others.
Whether the view is current is decided elsewhere (``startup``).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from hashlib import blake2b

from crdt import ZERO, Chunk, Head, Origin
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.remote_origin import RemoteOrigin
from replicator.origins.transfer import Cursor, Served
from replicator.protocol import messages as m
from replicator.protocol.codec import ROOT_MARK_SIZE, encode, pack_plain
from replicator.protocol.fields import LIST_LIMIT
from replicator.replication.effects import Effect, Wake
from replicator.replication.session import Session

CHUNK_BYTES = 15 * 1024
"""Of elements and values: some 120 endpoints.

Frames above 16 KiB are compressed by aiohttp in another thread, for which a busy loop waits long.
"""
PULL_BYTES = 256 * 1024
_CACHED_CHUNKS = 256
_ADVERTS = 1000
"""Adverts in one message."""


@dataclass(frozen=True, slots=True)
class _Cut:
    frame: bytes
    to: int
    head: Head | None


def _bounded(chunk: Chunk) -> Chunk:
    """A chunk, or as much of it as a message may hold."""
    if len(chunk.entries) <= LIST_LIMIT:
        return chunk
    entries = chunk.entries[:LIST_LIMIT]
    return Chunk(entries, entries[-1][1], complete=False)


class Outflow:
    """Cuts bounded chunks for the sessions, and holds the small cache of encoded ones.

    Chunks are taken in turn: control messages first, then live deltas, then one chunk of one bulk
    transfer per call, so a bootstrap delays nobody's news and ends under any load.  A chunk cut for
    one peer is kept and given to every other peer at the same cursor, so a change is encoded once.
    """

    def __init__(self, chunk_bytes: int = CHUNK_BYTES) -> None:
        """Nothing cut yet; chunks hold about ``chunk_bytes``, but one entry at least."""
        self._chunk_bytes = chunk_bytes
        self._cuts: OrderedDict[tuple[object, ...], _Cut] = OrderedDict()
        self.encoded = 0
        """Chunks encoded; each may have gone to several peers."""

    def pull(self, session: Session, serve: Callable[[Origin], Served | None]) -> list[bytes]:
        """The next frames for ``session``, about 256 KiB; empty when nothing waits.

        ``serve`` gives what may be served of an origin now.  An origin that may not is forgotten
        here: whoever changes that marks it ready again.
        """
        frames = session.take_outbox()
        if session.closing:
            return frames
        if not session.ready:
            return frames
        budget = PULL_BYTES - sum(map(len, frames))
        bulk: list[tuple[Origin, Cursor, Served]] = []
        for origin, cursor, source in self._due(session, serve):
            if cursor.snapshot:
                bulk.append((origin, cursor, source))
            elif budget > 0:
                sent = self._next(session, origin, cursor, source)
                frames += sent
                budget -= sum(map(len, sent))
        for due in bulk[:1]:
            frames += self._next(session, *due)
        return frames

    @staticmethod
    def _due(
        session: Session, serve: Callable[[Origin], Served | None]
    ) -> list[tuple[Origin, Cursor, Served]]:
        """What is ready, longest waiting first; what has nothing to send is taken off the list."""
        due = []
        for origin in list(session.ready):
            cursor, source = session.cursors.get(origin), serve(origin)
            if cursor is None or source is None or not cursor.has_work(source.head):
                del session.ready[origin]
            else:
                cursor.aim(source.head)
                due.append((origin, cursor, source))
        return due

    def _next(
        self, session: Session, origin: Origin, cursor: Cursor, source: Served
    ) -> list[bytes]:
        """The next chunk of ``origin``, which then waits behind the others."""
        cut = self._cut(origin, cursor, source)
        cursor.sent(cut.to, cut.head)
        del session.ready[origin]
        if cut.head is None:
            session.ready[origin] = None
            return [cut.frame]
        return [*self._record(session, origin, source), cut.frame]

    @staticmethod
    def _record(session: Session, origin: Origin, source: Served) -> list[bytes]:
        """The record of a head, unless it was sent before."""
        if session.records_sent.get(origin) == source.record:
            return []
        session.records_sent[origin] = source.record
        return [encode(source.record)]

    def _cut(self, origin: Origin, cursor: Cursor, source: Served) -> _Cut:
        head = source.head
        key = (origin, head.version, head.issued_at, cursor.snapshot, cursor.position)
        known = self._cuts.get(key)
        if known is not None:
            return known
        chunk = _bounded(source.since(cursor.position, self._chunk_bytes))
        last = head if chunk.complete else None  # rule C4 head
        bounds = (cursor.snapshot, cursor.position, chunk.to)
        transfer = m.Transfer(origin, head.epoch, *bounds, tuple(chunk.entries), last)
        cut = self._cuts[key] = _Cut(encode(transfer), chunk.to, last)
        self.encoded += 1
        if len(self._cuts) > _CACHED_CHUNKS:
            self._cuts.popitem(last=False)
        return cut


def reach_of(advert: m.Advert | None) -> m.Reach:
    """What an advert says of those who take its origin through who sent it; one is not all told."""
    if advert is None:
        return m.Reach(ZERO, 1)
    return advert.reach or m.Reach(advert.version, 1)


class Announcements:
    """What is served to peers and what they are told of it; the state is the replica's."""

    def __init__(
        self,
        own: OwnOrigin,
        remotes: Mapping[Origin, RemoteOrigin],
        sessions: Mapping[int, Session],
    ) -> None:
        """Serve and tell of the replica's own parts."""
        self.relaying = False
        """False until the view is known to be current: remote origins are not served before."""
        self._own = own
        self._remotes = remotes
        self._sessions = sessions
        self._digest: bytes | None = None

    def serve(self, origin: Origin) -> Served | None:
        """What may be served of an origin: ours once durable, others' committed once relaying."""
        if origin == self._own.origin:
            return self._own.served()
        remote = self._remotes.get(origin)
        if not self.relaying:  # rule C9
            return None
        if remote is None or remote.head is None or remote.record is None:
            return None
        return Served(remote.elements.since, remote.head, remote.record)

    def _advert(self, origin: Origin) -> m.Advert | None:
        """What may be advertised of an origin: what may be served, and what was met in this life.

        The latter also before relaying, so that peers know whom to ask once it begins.
        """
        served = self.serve(origin)
        head = None if served is None else served.head
        remote = self._remotes.get(origin)
        if head is None and remote is not None and remote.fresh_at is not None:
            head = remote.head
        if head is None:
            return None
        return m.Advert(origin, head.version, head.floor, head.root[:ROOT_MARK_SIZE])

    def _with_reach(self, advert: m.Advert, session: Session) -> m.Advert:
        """Speak for those who take the origin from us too, to whom we take it from.

        So acknowledgements reach the owner through any number of relays, each with the next beat.
        Another agent of our own cluster is waited for, and no cluster more.
        """
        origin = advert.origin
        remote = self._remotes.get(origin)
        if remote is None or remote.source != session.number:
            return advert
        least, clusters = advert.version, 1
        for other in self._sessions.values():
            if origin in other.cursors and other is not session:
                reach = reach_of(other.adverts.get(origin))
                least = min(least, reach.version)
                clusters += reach.clusters * (other.cluster != self._own.origin)
        if clusters == 1:
            return advert
        # Where sources go round in a ring, for an origin that is gone, the number would grow.
        return replace(advert, reach=m.Reach(least, min(clusters, len(self._remotes))))

    def heard(self, session: Session, former: m.Advert | None, advert: m.Advert) -> None:
        """A peer that takes an origin from us has come further: tell whom we take it from."""
        if former is None or reach_of(former) != reach_of(advert):
            self.served_to(session, advert.origin)

    def served_to(self, session: Session, origin: Origin) -> None:
        """Whom we speak for may be another: tell whom ``origin`` is taken from, with the beat."""
        remote = self._remotes.get(origin)
        source = None if remote is None else self._sessions.get(remote.source or 0)
        if source is not None and source is not session and origin in session.cursors:
            source.untold.add(origin)

    def tell(self, session: Session, *, always: bool = False) -> None:
        """Tell ``session`` what it was not told yet; first of its own origin, the news for it."""
        order = sorted(session.untold, key=lambda origin: (origin != session.cluster, origin))
        found = [advert for advert in map(self._advert, order) if advert is not None]
        adverts = [self._with_reach(advert, session) for advert in found]
        session.untold -= {advert.origin for advert in adverts}
        starts = range(0, len(adverts), _ADVERTS) or [0] * always
        for start in starts:
            session.say(m.Heads(tuple(adverts[start : start + _ADVERTS])))

    def spread(self, origin: Origin, *, news: bool = True, at_once: bool = False) -> list[Effect]:
        """A served head moved: wake whoever wants it; of ``news`` tell the others with the beat.

        Or ``at_once``, for news that those who do not want it may be waiting for.
        """
        if news:
            self._digest = None
        effects: list[Effect] = []
        for number, session in self._sessions.items():
            if session.peer is None:
                continue
            if news:
                session.untold.add(origin)
            if origin in session.cursors:
                session.ready[origin] = None
                effects.append(Wake(number))
            elif at_once:
                self.tell(session)
                effects.append(Wake(number))
        return effects

    def begin_relaying(self) -> list[Effect]:
        """The view is current: serve what is known of other origins from now on."""
        self.relaying = True
        effects: list[Effect] = []
        for origin in sorted(self._remotes):
            effects += self.spread(origin)
        return effects

    def forget_digest(self) -> None:
        """What is held changed in another way than by a head that moved."""
        self._digest = None

    def digest(self) -> bytes:
        """Hash over all served heads: equal on two replicas exactly when they agree."""
        if self._digest is None:
            heads = [self._own.published_head, *(one.head for one in self._remotes.values())]
            rows = {
                head.origin: (head.origin, *head.version, head.floor, head.count, head.root)
                for head in heads
                if head is not None
            }
            self._digest = blake2b(pack_plain(sorted(rows.values())), digest_size=8).digest()
        return self._digest
