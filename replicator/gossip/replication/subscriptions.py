"""Select a source session for each origin, and subscribe with Want and Stop messages.

Replication is pull-based: a peer sends an origin only while the receiver subscribes to it. This
module updates the sessions and origins and returns effects.

An origin joins the replica with its first verified head. Until then it is only a *claim* by the
peers that advertise it. Each peer is asked for a limited number of claims at a time, and a claim is
discarded when no peer advertises it.

Invariant: ``remote.source`` is None or an open session that was sent a Want and no Stop since.
"""

from collections.abc import Callable

from crdt import ZERO, Origin
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.sources import Candidate, ahead, best, keeps
from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.effects import Effect, Notice, Wake
from replicator.gossip.replication.session import Session

CLAIMS = 32
"""Per-peer limit on unverified origins requested at once, and on failed claims kept for retry."""


class Subscriptions:
    """Manages the replica's subscription to each remote origin."""

    def __init__(
        self,
        sessions: dict[int, Session],
        remotes: dict[Origin, RemoteOrigin],
        own: OwnOrigin,
        new_remote: Callable[[Origin], RemoteOrigin],
    ) -> None:
        self._new_remote = new_remote
        self.claimed: dict[Origin, RemoteOrigin] = {}
        """Advertised origins that have no verified head yet."""
        self._sessions = sessions
        self._remotes = remotes
        self._own = own

    def find(self, origin: Origin) -> RemoteOrigin | None:
        """Return a verified or claimed origin, or None if it is unknown."""
        return self._remotes.get(origin) or self.claimed.get(origin)

    def claim(self, session: Session, now: float) -> list[Effect]:
        """Request unknown origins that the peer advertises, up to the claim limit."""
        effects: list[Effect] = []
        room = CLAIMS - sum(claimed.source == session.number for claimed in self.claimed.values())
        while session.named and (room > 0 or session.cluster in session.named):
            mine = session.cluster in session.named
            origin = session.cluster if mine else next(iter(session.named))
            del session.named[origin]
            if self.find(origin) is None:
                room -= 1
                remote = self._new_remote(origin)
                remote.supply.highest = session.adverts[origin].version
                self.claimed[origin] = remote
                effects += self.assign(remote, now)
        return effects

    def prove(self, remote: RemoteOrigin, now: float) -> list[Effect]:
        """Promote a claim to a known origin after one of its heads has been verified."""
        if self.claimed.pop(remote.origin, None) is None:
            return []
        self._remotes[remote.origin] = remote
        source = self._sessions.get(remote.source or 0)
        return [] if source is None else self.claim(source, now)

    def is_crowded(self, remote: RemoteOrigin, cluster: str) -> bool:
        """Return whether the claims staged from ``cluster`` exceed one transfer's size limit."""
        if remote.origin not in self.claimed:
            return False
        ours = {number for number, session in self._sessions.items() if session.cluster == cluster}
        staged = (
            claimed.intake.size for claimed in self.claimed.values() if claimed.source in ours
        )
        return sum(staged) > remote.intake.limit

    def _candidates(self, origin: Origin) -> list[Candidate]:
        """Return the connected peers that can serve ``origin``."""
        candidates = []
        for number, session in sorted(self._sessions.items()):
            writes = session.cluster == origin
            advert = session.adverts.get(origin)
            if session.peer is not None and (advert is not None or writes):
                version = ZERO if advert is None else advert.version
                takes = origin in session.cursors
                candidates.append(
                    Candidate(number, writes, version, session.rtt_ns, session.cluster, takes)
                )
        return candidates

    def _stays(self, remote: RemoteOrigin, avoid: int | None) -> bool:
        """Return whether the source is open and no other session connects to the origin.

        This is a fast path for :func:`~replicator.gossip.origins.sources.keeps` that avoids
        building the candidate list. Adverts are frequent and rarely change the source.
        """
        current = self._sessions.get(remote.source or 0)
        if current is None or current.peer is None or current.number == avoid:
            return False
        cluster = remote.origin
        return not any(
            session.cluster == cluster and session is not current
            for session in self._sessions.values()
        )

    def assign(self, remote: RemoteOrigin, now: float) -> list[Effect]:
        """Select a source for ``remote``, unsubscribing from the previous one if it changes."""
        if remote.source is None and now < remote.supply.retry_at:
            return []
        avoid = remote.supply.avoided(now)
        if self._stays(remote, avoid):
            return []
        candidates = self._candidates(remote.origin)
        current = next(
            (candidate for candidate in candidates if candidate.number == remote.source), None
        )
        if keeps(current, candidates, avoid):
            return []
        chosen = best(candidates, avoid)
        if chosen is None or chosen == remote.source:
            return []
        return self.take_from(remote, chosen, now)

    def take_from(self, remote: RemoteOrigin, number: int, now: float) -> list[Effect]:
        """Make session ``number`` the source of ``remote``."""
        advert = self._sessions[number].adverts.get(remote.origin)
        resumes = advert is not None and remote.may_resume_at(advert.version)
        if not resumes:
            remote.intake.clear()
        effects = self._leave(remote)
        remote.source = number
        remote.supply.progressed(now)
        others = (
            session for other_number, session in self._sessions.items() if other_number != number
        )
        if any(remote.origin in session.cursors for session in others):
            self._sessions[number].pending_adverts.add(remote.origin)  # report downstream progress
        return [*effects, *self.ask(remote)]

    def stop(self, remote: RemoteOrigin) -> list[Effect]:
        """Unsubscribe from ``remote`` and discard its staged entries."""
        remote.intake.clear()
        return self._leave(remote)

    def _leave(self, remote: RemoteOrigin) -> list[Effect]:
        former = self._sessions.get(remote.source or 0)
        remote.source = None
        if former is None:
            return []
        former.wanting.discard(remote.origin)
        former.say(m.Stop(remote.origin))
        return [Wake(former.number)]

    def ask(self, remote: RemoteOrigin) -> list[Effect]:
        """Request ``remote`` from its source, starting at the staged or committed version."""
        session = self._sessions[remote.source or 0]
        session.enquiries.discard(remote.origin)
        session.wanting.add(remote.origin)
        session.say(m.Want(remote.origin, remote.resume(), remote.needs_snapshot))
        return [Wake(session.number)]

    def refuse(self, remote: RemoteOrigin, now: float) -> list[Effect]:
        """Drop a source that sent unusable data, and select another subject to backoff."""
        number = remote.source or 0
        remote.supply.failed(number, now)
        effects = [*self.stop(remote), *self.assign(remote, now)]
        waiting = [
            origin
            for origin, claimed in self.claimed.items()
            if claimed.source is None and claimed.supply.shunned == number
        ]
        for origin in waiting[:-CLAIMS]:
            del self.claimed[origin]  # until a peer advertises it again
        return effects

    def recover(self, remote: RemoteOrigin, now: float) -> list[Effect]:
        """Recover from a digest mismatch with a snapshot: from the same source, then another."""
        if remote.needs_snapshot:
            return self.refuse(remote, now)
        remote.needs_snapshot = True
        return self.ask(remote)

    def release(self, number: int, now: float) -> list[Effect]:
        """Find new sources for the origins that a closed session supplied."""
        effects: list[Effect] = []
        offers = [
            session.adverts for session in self._sessions.values() if session.peer is not None
        ]
        for origin, remote in self._all():
            if remote.source == number:
                remote.source = None
                effects += self.assign(remote, now)
                if remote.source is None:
                    remote.intake.clear()
            if origin in self.claimed and not self._candidates(origin):
                del self.claimed[origin]
            remote.told(adverts[origin].version for adverts in offers if origin in adverts)
        return effects

    def _all(self) -> list[tuple[Origin, RemoteOrigin]]:
        return sorted([*self._remotes.items(), *self.claimed.items()])

    def _is_dead_end(self, remote: RemoteOrigin, now: float) -> bool:
        """Return whether a relay has stopped delivering fresh heads and an alternative exists."""
        source = self._sessions[remote.source or 0]
        relayed = source.cluster != remote.origin
        return relayed and remote.supply.unrenewed(now) and len(self._candidates(remote.origin)) > 1

    def wanted_by(self, session: Session, origin: Origin, now: float) -> list[Effect]:
        """Break a cycle in which two relays subscribe to ``origin`` from each other."""
        remote = self.find(origin)
        if remote is None or remote.source != session.number:
            return []
        if self._own.origin < session.cluster or session.cluster == origin:
            return []
        chosen = best(self._candidates(origin), remote.supply.avoided(now))
        if chosen is None or chosen == session.number:
            return []
        return self.take_from(remote, chosen, now)

    def _is_behind(self, remote: RemoteOrigin, source: int) -> bool:
        """Return whether a peer other than the source advertises a newer version."""
        return remote.version < remote.supply.highest and ahead(
            remote.version, self._candidates(remote.origin), source
        )

    def _seek_proof(self, remote: RemoteOrigin) -> list[Effect]:
        """Request the signed head from each other peer that advertises a newer version."""
        effects: list[Effect] = []
        for number, session in self._sessions.items():
            advert = session.adverts.get(remote.origin)
            if number == remote.source or advert is None or remote.origin in session.enquiries:
                continue
            if advert.version > remote.version:
                session.enquire(advert)
                effects.append(Wake(number))
        return effects

    def watch(self, now: float) -> list[Effect]:
        """Replace stalled sources, and select a source where one is missing or can be improved."""
        effects: list[Effect] = []
        unsettled = (
            (origin, remote)
            for origin, remote in self._all()
            if remote.source is None
            or not remote.supply.settled(remote.version)
            or remote.supply.unrenewed(now)
        )
        for origin, remote in unsettled:
            if remote.supply.forgiven(now) or remote.source is None:
                effects += self.assign(remote, now)
            if remote.source is None:
                continue
            behind = self._is_behind(remote, remote.source)
            overdue = remote.supply.overdue(now, behind=behind)
            proven = remote.head is None or remote.version < remote.supply.proven
            if behind and not proven and remote.supply.doubtful(now):
                effects += self._seek_proof(remote)
            if (overdue and proven) or self._is_dead_end(remote, now):
                silent_for = round(now - remote.supply.progress_at, 3)
                remote.supply.stalled(remote.source, now)
                fields: dict[str, object] = {"origin": origin, "silent_s": silent_for}
                effects += [Notice("source_stalled", fields), *self.assign(remote, now)]
        return effects
