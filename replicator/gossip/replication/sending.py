"""Advertise origins to peers and select the next chunks to send on each session.

The local origin is served at its last durable head. Remote origins are served at their last
committed head, once ``startup`` allows relaying. Subscribers receive changes immediately; other
peers learn of them from a ``Heads`` message with the next heartbeat.
"""

from collections import OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from hashlib import blake2b

from crdt import ZERO, Chunk, Head, Origin
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.transfer import Cursor, Served
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import ROOT_MARK_SIZE, encode, pack_plain
from replicator.gossip.protocol.fields import LIST_LIMIT
from replicator.gossip.replication.effects import Effect, Wake
from replicator.gossip.replication.session import Session

CHUNK_BYTES = 15 * 1024
"""Target size of the elements and values in a chunk, about 120 endpoints.

aiohttp compresses frames above 16 KiB in a worker thread, which adds latency on a busy event loop.
"""
PULL_BYTES = 256 * 1024
_CACHED_CHUNKS = 256
_ADVERTS = 1000
"""Maximum number of adverts per message."""


@dataclass(frozen=True, slots=True)
class _EncodedChunk:
    frame: bytes
    to: int
    head: Head | None


def _bounded(chunk: Chunk) -> Chunk:
    """Truncate a chunk to the maximum number of entries per message."""
    if len(chunk.entries) <= LIST_LIMIT:
        return chunk
    entries = chunk.entries[:LIST_LIMIT]
    return Chunk(entries, entries[-1][1], complete=False)


class Outflow:
    """Builds size-limited chunks for sessions and caches their encoding.

    Each pull returns control messages, then deltas, then one snapshot chunk. An initial sync
    therefore does not delay live changes, and completes under any load. Peers at the same cursor
    share a cached chunk, so each change is encoded once.
    """

    def __init__(self, chunk_bytes: int = CHUNK_BYTES) -> None:
        """Chunks contain about ``chunk_bytes``, but always fit at least one entry."""
        self._chunk_bytes = chunk_bytes
        self._cache: OrderedDict[tuple[object, ...], _EncodedChunk] = OrderedDict()
        self.encoded = 0
        """Number of chunks encoded. One encoded chunk can be sent to several peers."""

    def pull(self, session: Session, serve: Callable[[Origin], Served | None]) -> list[bytes]:
        """Return up to about 256 KiB of frames for ``session``, or [] if none are pending.

        ``serve`` returns an origin's servable state. An origin without one leaves the ready queue,
        and must be queued again when it becomes servable.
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
        """Return the origins with data to send, oldest first, and dequeue the rest."""
        due = []
        for origin in list(session.ready):
            cursor = session.cursors.get(origin)
            source = serve(origin)
            if cursor is None or source is None or not cursor.has_work(source.head):
                del session.ready[origin]
            else:
                cursor.aim(source.head)
                due.append((origin, cursor, source))
        return due

    def _next(
        self, session: Session, origin: Origin, cursor: Cursor, source: Served
    ) -> list[bytes]:
        """Return the next chunk of ``origin``, and requeue the origin if more remain."""
        cut = self._encode_chunk(origin, cursor, source)
        cursor.sent(cut.to, cut.head)
        del session.ready[origin]
        if cut.head is None:
            session.ready[origin] = None
            return [cut.frame]
        return [*self._record(session, origin, source), cut.frame]

    @staticmethod
    def _record(session: Session, origin: Origin, source: Served) -> list[bytes]:
        """Return the frame with the head's certificate record, unless it was already sent."""
        if session.records_sent.get(origin) == source.record:
            return []
        session.records_sent[origin] = source.record
        return [encode(source.record)]

    def _encode_chunk(self, origin: Origin, cursor: Cursor, source: Served) -> _EncodedChunk:
        head = source.head
        key = (origin, head.version, head.issued_at, cursor.snapshot, cursor.position)
        known = self._cache.get(key)
        if known is not None:
            return known
        chunk = _bounded(source.since(cursor.position, self._chunk_bytes))
        last = head if chunk.complete else None  # rule C4 head
        transfer = m.Transfer(
            origin=origin,
            epoch=head.epoch,
            snapshot=cursor.snapshot,
            start=cursor.position,
            to=chunk.to,
            entries=tuple(chunk.entries),
            head=last,
        )
        cut = self._cache[key] = _EncodedChunk(encode(transfer), chunk.to, last)
        self.encoded += 1
        if len(self._cache) > _CACHED_CHUNKS:
            self._cache.popitem(last=False)
        return cut


def reach_of(advert: m.Advert | None) -> m.Reach:
    """Return the progress of a peer and its downstream clusters; ZERO without an advert."""
    if advert is None:
        return m.Reach(ZERO, 1)
    return advert.reach or m.Reach(advert.version, 1)


class Announcements:
    """Decides which of the replica's origins are served and advertised to peers."""

    def __init__(
        self,
        own: OwnOrigin,
        remotes: Mapping[Origin, RemoteOrigin],
        sessions: Mapping[int, Session],
    ) -> None:
        self.relaying = False
        """Whether remote origins are served. False until the initial sync is complete."""
        self._own = own
        self._remotes = remotes
        self._sessions = sessions
        self._digest: bytes | None = None

    def serve(self, origin: Origin) -> Served | None:
        """Return the durable local state or, once relaying, the committed remote state."""
        if origin == self._own.origin:
            return self._own.served()
        remote = self._remotes.get(origin)
        if not self.relaying:  # rule C9
            return None
        if remote is None or remote.head is None or remote.record is None:
            return None
        return Served(remote.elements.since, remote.head, remote.record)

    def _advert(self, origin: Origin) -> m.Advert | None:
        """Return an advert if the origin is servable or has been confirmed since startup.

        Confirmed origins are advertised before relaying starts, so peers can already subscribe.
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
        """Add the subscribers' progress to an advert that goes to the origin's source.

        Acknowledgements thus reach the origin through any number of relays, one hop per heartbeat.
        Another agent of the local cluster affects the version but not the cluster count.
        """
        origin = advert.origin
        remote = self._remotes.get(origin)
        if remote is None or remote.source != session.number:
            return advert
        least = advert.version
        clusters = 1
        for other in self._sessions.values():
            if origin in other.cursors and other is not session:
                reach = reach_of(other.adverts.get(origin))
                least = min(least, reach.version)
                clusters += reach.clusters * (other.cluster != self._own.origin)
        if clusters == 1:
            return advert
        # Cap the count, which would grow forever if relays of an offline origin form a cycle.
        return replace(advert, reach=m.Reach(least, min(clusters, len(self._remotes))))

    def heard(self, session: Session, former: m.Advert | None, advert: m.Advert) -> None:
        """Forward a subscriber's changed progress to the origin's source."""
        if former is None or reach_of(former) != reach_of(advert):
            self.served_to(session, advert.origin)

    def served_to(self, session: Session, origin: Origin) -> None:
        """Queue an advert to the origin's source because downstream progress may have changed."""
        remote = self._remotes.get(origin)
        source = None if remote is None else self._sessions.get(remote.source or 0)
        if source is not None and source is not session and origin in session.cursors:
            source.pending_adverts.add(origin)

    def tell(self, session: Session, *, always: bool = False) -> None:
        """Send the session's pending adverts, starting with the peer's own origin."""
        order = sorted(
            session.pending_adverts, key=lambda origin: (origin != session.cluster, origin)
        )
        known_adverts = [advert for advert in map(self._advert, order) if advert is not None]
        adverts = [self._with_reach(advert, session) for advert in known_adverts]
        session.pending_adverts -= {advert.origin for advert in adverts}
        starts = range(0, len(adverts), _ADVERTS) or [0] * always
        for start in starts:
            session.say(m.Heads(tuple(adverts[start : start + _ADVERTS])))

    def spread(self, origin: Origin, *, news: bool = True, at_once: bool = False) -> list[Effect]:
        """Wake an origin's subscribers after its served head changed.

        With ``news``, also queue adverts for the next heartbeat. With ``at_once``, send them
        immediately to non-subscribers, which may be waiting for this head.
        """
        if news:
            self._digest = None
        effects: list[Effect] = []
        for number, session in self._sessions.items():
            if session.peer is None:
                continue
            if news:
                session.pending_adverts.add(origin)
            if origin in session.cursors:
                session.ready[origin] = None
                effects.append(Wake(number))
            elif at_once:
                self.tell(session)
                effects.append(Wake(number))
        return effects

    def begin_relaying(self) -> list[Effect]:
        """Start serving remote origins after the initial sync."""
        self.relaying = True
        effects: list[Effect] = []
        for origin in sorted(self._remotes):
            effects += self.spread(origin)
        return effects

    def forget_digest(self) -> None:
        """Invalidate the cached digest after a change other than a new head."""
        self._digest = None

    def digest(self) -> bytes:
        """Return a hash of all heads, which is equal on two replicas when they have converged."""
        if self._digest is None:
            heads = [self._own.published_head, *(remote.head for remote in self._remotes.values())]
            rows = {
                head.origin: (head.origin, *head.version, head.floor, head.count, head.root)
                for head in heads
                if head is not None
            }
            self._digest = blake2b(pack_plain(sorted(rows.values())), digest_size=8).digest()
        return self._digest
