"""The replica: the state machine that coordinates all origins and sessions. No I/O.

Its inputs are frames, clock readings and local changes; its outputs are effects. A single task owns
it. Peer input never raises an exception: a protocol violation closes that peer's session and leaves
replicated state intact.

Stamping is in ``own_origin`` and verification in ``signatures``. The host stores and logs.
"""

from collections.abc import Callable, Iterable, Mapping

from clusters.runtime.problem import ForeignCode
from replicator.errors import ProtocolError
from replicator.gossip.origins.decisions import Decision
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode
from replicator.gossip.protocol.signatures import Verifier
from replicator.gossip.replication.decisions import Decisions, Written
from replicator.gossip.replication.effects import Close, Effect, Notice, Remember, Spoken, Wake
from replicator.gossip.replication.identities import Identities, Pin
from replicator.gossip.replication.receiving import Receiving, confirm
from replicator.gossip.replication.sending import Announcements, Outflow, reach_of
from replicator.gossip.replication.session import (
    Self,
    Session,
    check_hello,
    id_conflict,
    surplus_of,
)
from replicator.gossip.replication.subscriptions import Subscriptions
from replicator.gossip.replication.tombstones import Acknowledged, Tombstones
from replicator.gossip.replication.writers import Writers

REISSUE_SECONDS = 10.0
ORIGIN_LIMIT = 4096
"""Maximum number of origins that one peer may advertise or subscribe to."""
_POLICY_VIOLATION = 1008
_NORMAL = 1000


class Replica:
    """The complete replication state of one agent."""

    read = staticmethod(decode)
    """The frame decoder. The simulator overrides it to decode a broadcast frame only once."""

    def __init__(
        self,
        me: Self,
        own: OwnOrigin,
        verifier: Verifier,
        remotes: list[RemoteOrigin],
        wall_ns: int,
        new_remote: Callable[[str], RemoteOrigin] = RemoteOrigin,
        *,
        written: Written,
    ) -> None:
        """Start from the state restored from the journal in ``own`` and ``remotes``.

        ``new_remote`` creates the origin for a newly discovered cluster. ``written`` returns the
        clusters that have slices here; operators may decide about those too.
        """
        self.me = me
        self.own = own
        self.verifier = verifier
        self.remotes = {remote.origin: remote for remote in remotes}
        self.sessions: dict[int, Session] = {}
        self.caught_up: frozenset[str] = frozenset()
        """The peers that supplied their own current state during the initial sync."""
        self.uids: dict[str, str] = {me.cluster: me.uid}
        """Each cluster's UID, pinned when its signed state was first committed."""
        self.refused_by: set[str] = set()
        """Peers whose latest response said that this cluster is forgotten."""
        self.vouching = True
        """Whether the local origin is known to be current. If not, no heartbeat is sent and the
        head is not re-signed, so peers see the cluster go stale."""
        self.serves_journal = True
        """Whether a restored head may be re-signed, which makes it available to peers."""
        self.announcements = Announcements(own, self.remotes, self.sessions)
        self._subscriptions = Subscriptions(self.sessions, self.remotes, own, new_remote)
        self.claimed = self._subscriptions.claimed
        self.outflow = Outflow()
        self._next_number = 1
        self._reissue_at = 0.0
        self.acknowledged: dict[str, Acknowledged] = {}
        """The version of the local origin that each member has committed."""
        self._tombstones = Tombstones(own, self.remotes, self.sessions, self.acknowledged)
        self.decisions = Decisions(
            own=own,
            remotes=self.remotes,
            sessions=self.sessions,
            subscriptions=self._subscriptions,
            uids=self.uids,
            acknowledged=self.acknowledged,
            verifier=verifier,
            wall_ns=wall_ns,
            written=written,
        )
        self.identities = Identities(me.cluster, self.uids, self.decisions)
        self.writers = Writers(
            own, self.remotes, self._subscriptions.take_from, self.decisions.last_epoch
        )
        self.receiving = Receiving(
            own=own,
            remotes=self.remotes,
            sessions=self.sessions,
            subscriptions=self._subscriptions,
            announcements=self.announcements,
            writers=self.writers,
            takes=self.decisions.takes,
        )

    def expect_members(self, clusters: Iterable[str], now: float) -> None:
        """Retain tombstones until these clusters acknowledge them, for up to an hour."""
        present = (cluster for cluster in clusters if not self.decisions.forgotten(cluster))
        self._tombstones.expect(present, now)

    # ---- sessions ------------------------------------------------------------------------------

    def open_session(self, cluster: str, *, dialled: bool, now: float) -> tuple[int, list[Effect]]:
        """Start a session with the authenticated ``cluster`` and queue the Hello."""
        number = self._next_number
        self._next_number += 1
        session = self.sessions[number] = Session(number, cluster, dialled=dialled, now=now)
        session.say(self.me.hello())
        return number, [*self.decisions.dropped(), Wake(number)]

    def close_session(self, number: int, now: float) -> list[Effect]:
        """Remove a disconnected session and find new sources for its origins."""
        session = self.sessions.pop(number, None)
        if session is None:
            return []
        for origin in session.cursors:
            self.announcements.served_to(session, origin)
        return self._subscriptions.release(number, now)

    def _close(
        self, session: Session, code: int, reason: str, now: float, last: m.Message | None = None
    ) -> list[Effect]:
        """Close the link after sending ``last``, and ignore any further input from it."""
        session.close(last)
        close = Close(session.number, code, reason)
        return [close, *self._subscriptions.release(session.number, now)]

    def receive(self, number: int, frame: bytes, now: float, wall_ns: int) -> list[Effect]:
        """Process one frame. A protocol error closes the session and changes nothing else."""
        session = self.sessions.get(number)
        if session is None or session.closing:
            return []
        session.heard_at = now
        try:
            message = self.read(frame)
            return self._handle(session, message, now, wall_ns)
        except ProtocolError as error:
            return self._reject(session, error, now)

    def end(self, number: int, reason: str, now: float) -> list[Effect]:
        """Close session ``number`` normally, which allows an immediate reconnect."""
        session = self.sessions[number]
        return [] if session.closing else self._close(session, _NORMAL, reason, now)

    def _reject(self, session: Session, error: ProtocolError, now: float) -> list[Effect]:
        session.rejected = error
        # str(error) includes the remediation hint, which the rejected peer needs.
        last = m.Reject(error.code, str(error))
        fields: dict[str, object] = {"peer": session.cluster, "code": last.code}
        notice = Notice("peer_rejected", {**fields, "detail": last.detail}, serious=True)
        return [notice, *self._close(session, _POLICY_VIOLATION, error.code, now, last)]

    def _handle(
        self, session: Session, message: m.Message, now: float, wall_ns: int
    ) -> list[Effect]:
        if isinstance(message, m.Reject):
            session.rejected = ProtocolError(message.detail, code=ForeignCode(message.code))
            if message.code == "cluster_forgotten":
                self.refused_by.add(session.cluster)
            fields: dict[str, object] = {"peer": session.cluster, "code": message.code}
            fields["detail"] = message.detail
            notice = Notice("rejected_by_peer", fields, serious=True)
            return [notice, *self._close(session, _NORMAL, message.code, now)]
        if isinstance(message, m.Hello):
            return self._hello(session, message, now)
        if session.peer is None:
            detail = f"{session.cluster} sent a message before its Hello"
            raise ProtocolError(detail, code="hello_expected")
        if isinstance(message, m.Question | m.Answer):
            return [Spoken(session.number, message)]
        return self._dispatch(session, message, now, wall_ns)

    def _dispatch(
        self, session: Session, message: m.Message, now: float, wall_ns: int
    ) -> list[Effect]:
        match message:
            case m.Heads():
                return self._heads(session, message, now)
            case m.Want():
                return self._want(session, message, now)
            case m.Stop():
                self.announcements.served_to(session, message.origin)
                session.cursors.pop(message.origin, None)
            case m.Record():
                session.keep_record(message)
            case m.Decided():
                news = self.decisions.told(session, message, wall_ns)
                if news:
                    return self.learn(news, now, wall_ns)
                return self.decisions.correct(session, message)
            case m.Transfer():
                return self._transfer(session, message, now, wall_ns)
            case m.Beat():
                session.heard_beat(message, now, wall_ns)
                confirm(session, self.remotes, now)
            case _:
                pass  # unknown message type from a newer version
        return []

    @staticmethod
    def _bound(number: int) -> None:
        if number > ORIGIN_LIMIT:
            detail = f"the session refers to more than {ORIGIN_LIMIT} origins"
            raise ProtocolError(detail, code="too_large")

    def _hello(self, session: Session, hello: m.Hello, now: float) -> list[Effect]:
        self.identities.note(session.cluster, hello, now)
        check_hello(self.me, session, hello, self.uids)
        self.decisions.check(hello.cluster)
        session.peer = hello
        effects = self._bind(session)
        self.refused_by.discard(session.cluster)
        for surplus in surplus_of(self.me, session, self.sessions.values()):
            effects += self._close(surplus, _NORMAL, "duplicate_link", now)
        if session.closing:
            return effects
        session.pending_adverts = {self.own.origin, *self.remotes}
        self.announcements.tell(session, always=True)
        effects += self.decisions.tell(session)
        for remote in self.remotes.values():
            if remote.origin == session.cluster:
                remote.supply.retry_at = now  # skip the backoff now that the origin is connected
                effects += self._subscriptions.assign(remote, now)
        return [*effects, Wake(session.number)]

    def _bind(self, session: Session) -> list[Effect]:
        """Pin the peer's UID once its state has been committed. A Hello alone is not enough."""
        cluster = session.cluster
        remote = self.remotes.get(session.cluster)
        uid = "" if session.peer is None else session.peer.uid
        if not uid or self.uids.get(cluster) or remote is None or not remote.known:
            return []
        self.uids[cluster] = uid
        return [Remember(f"uid/{cluster}", uid.encode())]

    def restore_pins(self, pins: Mapping[str, Pin], now: float) -> list[Effect]:
        """Apply a previous leader's pins. Learn its decisions first.

        If the checkpoint is read late, a copy may have connected and been pinned already.
        """
        effects: list[Effect] = []
        for cluster, uid in self.identities.unreleased(pins).items():
            if self.identities.conflicts(cluster, uid):
                effects += self.decisions.discard_state(cluster)
            self.uids[cluster] = uid
            effects.append(Remember(f"uid/{cluster}", uid.encode()))
        for session in self.sessions.values():
            cluster = session.cluster
            hello = session.peer
            if hello and not session.closing and self.identities.conflicts(cluster, hello.uid):
                effects += self._reject(session, id_conflict(cluster), now)
        return effects

    # ---- announcements and wants ---------------------------------------------------------------

    def _heads(self, session: Session, heads: m.Heads, now: float) -> list[Effect]:
        effects: list[Effect] = []
        session.heard_adverts(now)
        for advert in heads.adverts:
            former = session.adverts.get(advert.origin)
            session.adverts[advert.origin] = advert
            self._bound(len(session.adverts))
            if advert.origin == self.own.origin:
                reach = reach_of(advert)
                told = Acknowledged(reach.version, now, reach.clusters)
                self.acknowledged[session.cluster] = told
                effects += self.writers.advertised(session, advert)
            elif advert.origin != self.me.cluster:
                self.announcements.heard(session, former, advert)
                effects += self._advertised(session, advert, now)
        effects += self._subscriptions.claim(session, now)
        session.answered = session.answered or self.own.origin not in session.enquiries
        return effects

    def _advertised(self, session: Session, advert: m.Advert, now: float) -> list[Effect]:
        remote = self._subscriptions.find(advert.origin)
        if advert.origin == self.own.origin:
            return []
        if not self.decisions.takes(advert.origin, advert.version.epoch):
            return []
        if remote is None:
            session.named[advert.origin] = None
            return []
        remote.supply.highest = max(remote.supply.highest, advert.version)
        assigned = self._subscriptions.assign(remote, now)
        return [*assigned, *self.writers.advertised(session, advert)]

    def _want(self, session: Session, want: m.Want, now: float) -> list[Effect]:
        session.wants(want)
        self._bound(len(session.cursors))
        self.announcements.served_to(session, want.origin)
        return [Wake(session.number), *self._subscriptions.wanted_by(session, want.origin, now)]

    def _transfer(
        self, session: Session, chunk: m.Transfer, now: float, wall_ns: int
    ) -> list[Effect]:
        effects, decided = self.receiving.take(session, chunk, self.verifier, now, wall_ns)
        effects += self._bind(session)
        return [*effects, *self.learn((), now, wall_ns)] if decided else effects

    def learn(self, news: Iterable[Decision], now: float, wall_ns: int) -> list[Effect]:
        """Re-evaluate and apply the operator decisions, including the new ones in ``news``."""
        self.announcements.forget_digest()
        return self.decisions.learn(news, now, wall_ns, self._reject, self._advertised)

    def trust(self, verifier: Verifier, now: float, wall_ns: int) -> list[Effect]:
        """Switch to a new verifier and re-verify the known decisions."""
        self.verifier = verifier
        self.decisions.trust(verifier)
        return self.learn((), now, wall_ns)

    # ---- own changes ---------------------------------------------------------------------------

    def published(self, now: float) -> list[Effect]:
        """Send the last sealed batch. Call this once the batch is durable."""
        is_first = not self.own.has_published
        opened = self.own.published()
        self._reissue_at = now + REISSUE_SECONDS
        for session in self.sessions.values():
            session.committed(now)
        return self.announcements.spread(self.own.origin, at_once=opened or is_first)

    @property
    def _may_reissue(self) -> bool:
        is_published = self.own.head is not None and not self.own.sealing
        return is_published and self.vouching and self.serves_journal

    def reissue_now(self, wall_ns: int) -> list[Effect]:
        """Re-sign the published head, unless there is none or a batch is being persisted."""
        if not self._may_reissue:
            return []
        is_first = not self.own.has_published
        self.own.reissue(wall_ns)
        return self.announcements.spread(self.own.origin, news=is_first, at_once=is_first)

    # ---- sending and time ----------------------------------------------------------------------

    def pull(self, number: int) -> list[bytes]:
        """Return the next frames for session ``number``. Call until the result is empty."""
        session = self.sessions.get(number)
        return [] if session is None else self.outflow.pull(session, self.announcements.serve)

    def tick(self, now: float, wall_ns: int) -> list[Effect]:
        """Send heartbeats, re-sign the head, replace stalled sources and close dead links."""
        effects = self.decisions.begin(wall_ns)
        effects += self.decisions.confirm_ends(now, wall_ns)
        if self.decisions.due(wall_ns):
            effects += self.learn((), now, wall_ns)
        self._tombstones.tick(now, wall_ns)
        due = now >= self._reissue_at or self.own.signed_by_former_key
        if due and self._may_reissue:
            self._reissue_at = now + REISSUE_SECONDS
            effects += self.reissue_now(wall_ns)
        for number, session in list(self.sessions.items()):
            reason = None if session.closing else session.overdue(now)
            if reason is not None:
                effects += self._close(session, _NORMAL, reason, now)
            elif session.peer is not None and now >= session.beat_due and not session.has_outbox:
                # Without heartbeats, an empty list of adverts keeps the link open.
                self.announcements.tell(session, always=not self.vouching)
                beat = session.beat(self.announcements.digest(), now, wall_ns)
                if self.vouching:
                    session.say(beat)
                effects.append(Wake(number))
        return [*effects, *self._subscriptions.watch(now)]
