"""Apply operator decisions: republish them, drop forgotten clusters and trigger reconciles.

The winning decisions (:mod:`replicator.gossip.origins.decisions`) are recomputed whenever an
origin's decisions change. Only signatures with a currently valid operator certificate are
considered, so all replicas agree and expired keys have no effect. Winners are republished unchanged
in the local origin before any state is dropped. They therefore outlive the origin that delivered
them, and members that forgot each other still converge. No I/O; the replica closes sessions.
"""

from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace
from functools import cache
from operator import attrgetter

from clusters.model import ServiceKey
from clusters.runtime.problem import Problem
from crdt import Change, Origin, pack
from crdt.entries import ADD
from replicator.errors import (
    CheckFailedError,
    NotFoundError,
    ProtocolError,
    RefusedError,
    did_you_mean,
)
from replicator.gossip.origins import unsigned_decisions
from replicator.gossip.origins.decisions import (
    DECISION_LIMIT,
    MEMBER,
    MOST_NUMBER,
    Decision,
    Rules,
    Subject,
    Table,
    Topic,
    counting,
    decision_of,
    holding,
    is_forgotten,
    last_epoch,
    takes,
    within_limit,
)
from replicator.gossip.origins.own_origin import DECISIONS, OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.schema import check_entry, unpack
from replicator.gossip.origins.service_index import ServiceIndex
from replicator.gossip.protocol.messages import Advert, Decided
from replicator.gossip.protocol.signatures import ALWAYS, NEVER, Span, Verifier
from replicator.gossip.replication.decision_limits import check_room, limit_problems, to_publish
from replicator.gossip.replication.decision_reports import (
    DAY_NS,
    REISSUE,
    check_not_ended,
    expiry_problems,
    notice,
    signature_refusal,
)
from replicator.gossip.replication.decision_times import ENDED, DecisionTimes
from replicator.gossip.replication.effects import Changed, Drop, Effect, Remember, Review, Wake
from replicator.gossip.replication.session import Session
from replicator.gossip.replication.subscriptions import Subscriptions
from replicator.gossip.replication.tombstones import Acknowledged

ALIVE_SECONDS = 60.0
"""Forgetting a cluster that was seen within this time produces a warning."""
REPLACED_LIMIT = 256
"""Maximum number of superseded decisions kept in the history."""
REPLACED = "decisions/replaced"
"""Journal key of the superseded decisions."""
ENDING_NS = 30 * DAY_NS
"""Warning period before decisions expire with their operator's certificate."""
_VERDICTS = 8 * DECISION_LIMIT

Reject = Callable[[Session, ProtocolError, float], list[Effect]]
Written = Callable[[], Mapping[str, Iterable[ServiceKey]]]
"""Returns, by cluster, services that are routed here although the replica may lack them."""
type Advertised = Callable[[Session, Advert, float], list[Effect]]


class Decisions:
    """One replica's view of the operator decisions."""

    def __init__(  # noqa: PLR0913 - shares the replica's state
        self,
        *,
        own: OwnOrigin,
        remotes: dict[Origin, RemoteOrigin],
        sessions: dict[int, Session],
        subscriptions: Subscriptions,
        uids: dict[str, str],
        acknowledged: dict[str, Acknowledged],
        verifier: Verifier,
        wall_ns: int,
        written: Written,
    ) -> None:
        """Load the restored decisions and remove forgotten clusters from ``remotes``."""
        self._own = own
        self._remotes = remotes
        self._sessions = sessions
        self._subscriptions = subscriptions
        self._uids = uids
        self._acknowledged = acknowledged
        self.verifier = verifier
        self._verdicts: dict[Decision, Span] = {}
        """Cached validity interval of each decision's certificate."""
        self.wiped: set[str] = set()
        """Clusters whose state was dropped since startup. Their endpoints need not be kept."""
        self.written = written
        self.table: Table = {}
        """The winning decision for each topic, even if its ``until`` time has passed."""
        self.replaced: list[Decision] = []
        """Recently superseded decisions, oldest first, for display only."""
        self.unsigned: Table = {}
        """Local decisions of release 0.1; a signed one on the same topic replaces each."""
        self.holding: Table = {}
        """The winning decisions that have not expired."""
        self._contested: set[Topic] = set()
        """The topics for which some cluster still publishes a superseded decision."""
        self._orders: dict[str, int] | None = None
        """The cached result of :meth:`membership_orders`."""
        self._next_change = ALWAYS.end
        """The next time at which a decision becomes valid or expires."""
        self._last_change = ALWAYS.start
        """The last such time. A clock that is set back across it changes the decisions again."""
        self.times = DecisionTimes()
        self._gather((), wall_ns)
        self._begun = False
        self._at_start: list[Origin] = []
        self._discard_forgotten()

    def adopt(self, unsigned: Table, wall_ns: int) -> None:
        """Apply the journal's unsigned decisions; call this before any session opens."""
        self.unsigned = {
            topic: decision for topic, decision in unsigned.items() if topic not in self.table
        }
        self._gather((), wall_ns)
        self._discard_forgotten()

    def _discard_forgotten(self) -> None:
        for origin in [
            cluster
            for cluster, remote in self._remotes.items()
            if not self.takes(cluster, remote.version.epoch)
        ]:
            del self._remotes[origin]
            self._at_start.append(origin)
            self.wiped.add(origin)

    # ---- effective decisions --------------------------------------------------------------------

    def _gather(self, news: Iterable[Decision], wall_ns: int) -> None:
        """Recompute the winning decisions and the subset that is in effect."""
        kept = [*self.table.values(), *self.times.dormant, *news]
        kept += within_limit(self._own.index.decisions)
        gathered = list(kept)
        for remote in self._remotes.values():
            gathered += within_limit(remote.index.decisions)
        spans = {decision: self._span(decision) for decision in gathered}
        former = self.table
        # These certificates have been in date, so a clock that goes back must not end them.
        begun = set(kept)
        valid = [
            decision
            for decision, span in spans.items()
            if span.holds(max(wall_ns, span.start) if decision in begun else wall_ns)
            if not self.times.has_ended(decision, span.end)
        ]
        self.table = counting(valid)
        self.times.follow(spans, kept, self.table)
        self._contested = {
            decision.topic
            for decision in valid
            if decision.order < self.table[decision.topic].order
        }
        gone = {*former.values(), *valid} - {*self.table.values(), *self.replaced}
        if gone or self.table != former:
            self._replace(gone)
        self._update_active(wall_ns)
        turns = {turn for span in spans.values() for turn in span}
        turns.update(decision.until for decision in (self.unsigned | self.table).values())
        self._next_change = min((turn for turn in turns if turn > wall_ns), default=ALWAYS.end)
        self._last_change = max((turn for turn in turns if turn <= wall_ns), default=ALWAYS.start)

    def _replace(self, decisions: Iterable[Decision]) -> None:
        """Add superseded decisions to the history, deduplicated by their signed content."""
        known = {decision.content: decision for decision in (*decisions, *self.replaced)}
        for decision in self.table.values():
            known.pop(decision.content, None)
        latest = sorted(known.values(), key=attrgetter("at", "order", "content"))
        self.replaced = latest[-REPLACED_LIMIT:]
        self._orders = None

    def recall(self, kept: bytes) -> None:
        """Restore the history of superseded decisions from the journal."""
        decisions = (decision_of(element, value) for element, value in unpack(kept))
        self._replace(decision for decision in decisions if decision is not None)

    def _update_active(self, wall_ns: int) -> None:
        self.holding = {
            topic: decision
            for topic, decision in holding(self.unsigned | self.table, wall_ns).items()
            if not self.times.has_ended(decision, decision.until)
        }
        self._members = {
            topic[1].cluster: decision
            for topic, decision in self.holding.items()
            if topic[0] == MEMBER
        }
        self.rules = Rules(self.holding)
        """The traffic rules currently in effect."""

    def _span(self, decision: Decision) -> Span:
        known = self._verdicts.get(decision)
        if known is None:
            if len(self._verdicts) >= _VERDICTS:
                self._verdicts.clear()
            signed = replace(decision.word, is_stored=True)
            try:
                known = self.verifier.verify_operator(signed)  # rule operator
            except ProtocolError:
                known = NEVER
            self._verdicts[decision] = known
        return known

    def ends(self, decision: Decision) -> int:
        """Return when the decision or its certificate expires (Unix ns); 0 for never."""
        certificate = self._span(decision).end
        end = min(decision.until or certificate, certificate)
        return 0 if end >= ALWAYS.end else end

    def has_lapsed(self, decision: Decision, wall_ns: int) -> bool:
        """Return whether a former decision ended with its certificate, and has no successor."""
        span = self._span(decision)
        if span.holds(wall_ns) and not self.times.has_ended(decision, span.end):
            return False
        known = (*self.table.values(), *self.replaced)
        return not any(
            other.order > decision.order and other.topic == decision.topic for other in known
        )

    def is_cut_short(self, decision: Decision, wall_ns: int) -> bool:
        """Return whether the certificate expires first, or soon if the decision is permanent."""
        end = self.ends(decision)
        return 0 < end < (decision.until or wall_ns + ENDING_NS)

    def ending(self, wall_ns: int) -> list[Decision]:
        """Return the effective decisions that will soon expire with their certificates."""
        signed = (decision for topic, decision in self.holding.items() if topic in self.table)
        soon = (decision for decision in signed if 0 < self.ends(decision) < wall_ns + ENDING_NS)
        matter = (
            decision for decision in soon if decision.has_effect or self._blocks_replay(decision)
        )
        return self.repeatable(
            decision for decision in matter if self.is_cut_short(decision, wall_ns)
        )

    def repeatable(self, decisions: Iterable[Decision]) -> list[Decision]:
        """Return the decisions whose subjects still exist, which an operator can repeat."""
        clusters = cache(self._known_clusters)
        services_of = cache(self.services_of)

        def exists(decision: Decision) -> bool:
            cluster = decision.subject.cluster
            key = decision.subject.key
            if cluster and not self._has_membership(cluster) and cluster not in clusters():
                return False
            if decision.kind != MEMBER and self.forgotten(cluster):
                return False
            return key is None or key in services_of(Subject(cluster))

        return list(filter(exists, decisions))

    def _has_membership(self, cluster: str) -> bool:
        """Return whether an operator has ever forgotten or admitted the cluster."""
        return (MEMBER, Subject(cluster)) in self.table

    def membership_orders(self) -> dict[str, int]:
        """Return the order of each cluster's latest membership decision, even an expired one."""
        if self._orders is None:
            known = (
                decision
                for decision in (*self.table.values(), *self.replaced)
                if decision.kind == MEMBER
            )
            self._orders = {
                decision.subject.cluster: decision.order for decision in counting(known).values()
            }
        return self._orders

    def _blocks_replay(self, decision: Decision) -> bool:
        """Return whether a superseded decision could be replayed after this one expires."""
        end = self._span(decision).end
        former = (
            earlier
            for earlier in self.replaced
            if earlier.topic == decision.topic and earlier.has_effect
        )
        return any(self._span(earlier).end > end for earlier in former)

    def problems(self, wall_ns: int) -> list[Problem]:
        """Report decisions that are unsigned, expire soon or approach their limit."""
        unsigned = unsigned_decisions.problems(self.unsigned)
        return unsigned + self.expiry_problems(wall_ns) + limit_problems(self.table)

    def expiry_problems(self, wall_ns: int) -> list[Problem]:
        """Report decisions that will soon expire with their operator's certificate."""
        expiring = [(decision.by, self.ends(decision)) for decision in self.ending(wall_ns)]
        return expiry_problems(expiring, wall_ns)

    def forgotten(self, cluster: str) -> bool:
        return is_forgotten(self._members.get(cluster))

    def all_forgotten(self) -> list[str]:
        """Return the sorted names of all forgotten clusters."""
        return sorted(filter(self.forgotten, self._members))

    def takes(self, origin: Origin, epoch: int) -> bool:
        """Return whether the cluster's state in ``epoch`` may be accepted, used and relayed."""
        return takes(self._members.get(origin), epoch)

    def refusal(self, cluster: str) -> ProtocolError:
        """Build the error that is sent to a forgotten cluster."""
        by = self._members[cluster].by
        cure = f"if it should rejoin, run `replicator admit {cluster}` against a member cluster"
        detail = f"{cluster} was forgotten by {by}"
        return ProtocolError(detail, cure=cure, code="cluster_forgotten")

    def check(self, cluster: str) -> None:
        """Raise :class:`ProtocolError` (``cluster_forgotten``) for a forgotten remote cluster."""
        if cluster != self._own.origin and self.forgotten(cluster):
            raise self.refusal(cluster)

    def least_epoch(self) -> int:
        """Return the lowest local epoch that peers accept."""
        decision = self._members.get(self._own.origin)
        return 0 if decision is None or is_forgotten(decision) else decision.epoch + 1

    def last_epoch(self) -> int:
        """Return the highest local epoch that peers are guaranteed to accept."""
        decision = self._members.get(self._own.origin)
        return last_epoch(0 if decision is None else decision.epoch)

    # ---- direct exchange with peers -------------------------------------------------------------

    def tell(self, session: Session) -> list[Effect]:
        """Send a peer the decision that admits it.

        Clusters that forgot each other reject each other's origins, so neither would otherwise
        learn that it must open a higher epoch.
        """
        decision = self._members.get(session.cluster)
        me = self._own.origin
        if decision is None or is_forgotten(decision) or session.cluster == me:
            return []
        session.say(Decided(decision.element(me), decision.value))
        return [Wake(session.number)]

    def tell_unpublished(self) -> list[Effect]:
        """Send all peers the winning decisions that the local origin has not published.

        They republish them. To a peer that has made a decision, this confirms its receipt.
        """
        published = self._own.index.decisions
        pending = [
            decision for topic, decision in self.table.items() if published.get(topic) != decision
        ]
        effects: list[Effect] = []
        for session in self._sessions.values():
            if session.peer is None:
                continue
            sent = session.decisions_sent
            unsent = [decision for decision in pending if sent.get(decision.topic) != decision]
            for decision in unsent:
                sent[decision.topic] = decision
                session.say(Decided(decision.element(self._own.origin), decision.value))
            if unsent:
                effects.append(Wake(session.number))
        return effects

    def told(self, session: Session, message: Decided, wall_ns: int) -> list[Decision]:
        """Return the decision in a Decided message if it is valid and wins, otherwise [].

        Raises :class:`ProtocolError` if the entry is malformed or not owned by the peer.
        """
        check_entry(session.cluster, message.element, ADD, message.value)
        decision = decision_of(message.element, message.value)
        if decision is None or not self._span(decision).holds(wall_ns):
            return []
        known = self.table.get(decision.topic)
        if known is None or known.rank <= decision.rank:
            session.decisions_heard[decision.topic] = decision
        return [decision] if known is None or known.rank < decision.rank else []

    def correct(self, session: Session, message: Decided) -> list[Effect]:
        """Reply to a superseded decision with the winning one.

        The peer may be rejecting the local origin and have no other way to receive it.
        """
        told = decision_of(message.element, message.value)
        me = self._own.origin
        known = None if told is None else self.table.get(told.topic)
        if told is None or known is None or known.rank <= told.rank:
            return []
        session.say(Decided(known.element(me), known.value))
        return [Wake(session.number)]

    # ---- decisions submitted by operators -------------------------------------------------------

    def accept(self, decision: Decision, wall_ns: int) -> None:
        """Validate a newly submitted decision.

        Raises :class:`RefusedError` without a valid operator signature (``not_an_operator``), and
        :class:`NotFoundError` for an unknown cluster or Service. Raises :class:`CheckFailedError`
        if the decision is superseded (``overtaken``), has ended (``clock_off``), concerns a
        forgotten cluster's traffic or exceeds the limit (``too_many_decisions``).
        """
        try:
            span = self.verifier.verify_operator(decision.word)
        except ProtocolError as error:
            raise signature_refusal(decision, error) from error
        if not span.holds(wall_ns):
            message = f"the certificate of operator {decision.by} is expired or not yet valid"
            raise RefusedError(message, cure=REISSUE, code="not_an_operator")
        check_not_ended(decision, wall_ns)
        known = self.table.get(decision.topic)
        if known is not None and known.order >= decision.order and known != decision:
            message = f"{known.by} changed the same setting at the same time"
            cure = "check `replicator history`, then retry"
            if known.order == MOST_NUMBER:
                message = f"the decision by {known.by} has the maximum order and cannot be replaced"
                cure = f"add operator/{known.by} to tls.refused on every agent, then retry"
            raise CheckFailedError(message, cure=cure, code="overtaken")
        if decision.topic not in self.unsigned:
            self._check(decision, known)

    def _check(self, decision: Decision, known: Decision | None) -> None:
        cluster = decision.subject.cluster
        if decision.kind != MEMBER:
            self._check_not_forgotten(cluster)
        if known is not None:
            return
        check_room(self.table, decision.topic)
        if cluster and self.is_new(cluster):
            self._check_name(decision)
        self.check_service(decision.subject)

    def _check_name(self, decision: Decision) -> None:
        """Refuse an unknown cluster, unless the decision admits a new one."""
        cluster = decision.subject.cluster
        known = {*self._known_clusters(), *self._members}
        if is_forgotten(decision):
            self.check_known(cluster)
        elif decision.kind != MEMBER:
            suggestion = did_you_mean(cluster, sorted(known))
            start = f"{suggestion} If" if suggestion else "see replicator clusters; if"
            cure = f"{start} {cluster} has yet to join, first run `replicator admit {cluster}`"
            raise NotFoundError(f"no cluster {cluster} is known", cure=cure)

    def check_service(self, subject: Subject) -> None:
        """Raise :class:`NotFoundError` if the subject names a service that its cluster lacks."""
        cluster = subject.cluster
        key = subject.key
        if key is not None and key not in self.services_of(Subject(cluster)):
            owner = f" of {cluster}" if cluster else ""
            message = f"no service {key}{owner} is known here"
            raise NotFoundError(message, cure="see replicator services", code="unknown_service")

    def check_cluster(self, cluster: str) -> None:
        """Like :meth:`check_known`, but raise :class:`CheckFailedError` if it is forgotten."""
        self._check_not_forgotten(cluster)
        self.check_known(cluster)

    def _check_not_forgotten(self, cluster: str) -> None:
        if self.forgotten(cluster):
            told = self.refusal(cluster)
            raise CheckFailedError(told.message, cure=told.cure, code=told.code)

    def _known_clusters(self) -> set[str]:
        admitted = (cluster for cluster in self._members if not self.forgotten(cluster))
        return self._seen_clusters().union(admitted)

    def _seen_clusters(self) -> set[str]:
        return {self._own.origin, *self._uids, *self._acknowledged, *self._remotes, *self.written()}

    def received_by(self, decision: Decision) -> list[str]:
        """Return the remote clusters that have republished a decision, or sent it directly."""
        topic = decision.topic
        held = [(name, remote.index.decisions) for name, remote in self._remotes.items()]
        held += [(session.cluster, session.decisions_heard) for session in self._sessions.values()]
        return sorted({name for name, decisions in held if decisions.get(topic) == decision})

    def is_new(self, cluster: str) -> bool:
        """Return whether a cluster is neither known nor forgotten."""
        return not self._has_membership(cluster) and cluster not in self._known_clusters()

    def check_known(self, cluster: str) -> None:
        """Raise :class:`NotFoundError` for an unknown cluster."""
        known = self._known_clusters()
        if cluster not in known:
            cure = did_you_mean(cluster, sorted(known)) or "see replicator clusters"
            raise NotFoundError(f"no cluster {cluster} is known", cure=cure)

    def alive(self, cluster: str, now: float) -> float | None:
        """Return the seconds since a remote cluster was last seen, or None after a minute."""
        peers = self._sessions.values()
        if any(session.cluster == cluster and session.peer is not None for session in peers):
            return 0.0
        remote = self._remotes.get(cluster)
        seen = None if remote is None else remote.fresh_at
        return now - seen if seen is not None and now - seen < ALIVE_SECONDS else None

    # ---- applying decisions ---------------------------------------------------------------------

    def begin(self, wall_ns: int) -> list[Effect]:
        """Apply the restored decisions at startup. Later calls do nothing."""
        if self._begun:
            return []
        self._begun = True
        self._republish(wall_ns)
        self._fence()
        return self.dropped()

    def dropped(self) -> list[Effect]:
        """Purge forgotten origins from the journal. Must run before any update is accepted."""
        origins = sorted(self._at_start)
        self._at_start = []
        return [Drop(origin) for origin in origins]

    def due(self, wall_ns: int) -> bool:
        """Return whether a decision has become valid or expired since the last evaluation."""
        return not self._last_change <= wall_ns < self._next_change

    def confirm_ends(self, now: float, wall_ns: int) -> list[Effect]:
        """Record the ends that no correction of the clock can undo."""
        return [Remember(ENDED, self.times.dump())] if self.times.confirm(now, wall_ns) else []

    def trust(self, verifier: Verifier) -> None:
        """Use a new verifier, starting with the next :meth:`learn`."""
        self.verifier = verifier
        self._verdicts.clear()

    def learn(
        self,
        news: Iterable[Decision],
        now: float,
        wall_ns: int,
        reject: Reject,
        advertised: Advertised,
    ) -> list[Effect]:
        """Re-evaluate all decisions, including ``news``, then republish and apply the winners.

        ``reject`` closes a session, and ``advertised`` reprocesses an advert.
        """
        former = self.table
        before = self.holding
        replaced = self.replaced
        self._gather(news, wall_ns)
        if self.table != former or len(self.table) > DECISION_LIMIT:
            self._republish(wall_ns)
        self._fence()
        effects: list[Effect] = []
        if self.unsigned.keys() & self.table.keys():
            self.unsigned = {
                topic: decision
                for topic, decision in self.unsigned.items()
                if topic not in self.table
            }
            effects.append(
                Remember(
                    unsigned_decisions.UNSIGNED, unsigned_decisions.dump(self.unsigned.values())
                )
            )
        if self.replaced != replaced:
            kept = [[decision.element(""), decision.value] for decision in self.replaced]
            effects.append(Remember(REPLACED, pack(kept)))
        touched: set[ServiceKey] = set()
        for topic in sorted(before.keys() | self.holding.keys()):
            decision = self.holding.get(topic)
            if decision == before.get(topic):
                continue
            effects.append(notice(topic, decision))
            if topic[0] == MEMBER:
                effects += self._settle(topic[1].cluster, now, reject, advertised)
            elif (
                decision is None or topic not in before or decision.setting != before[topic].setting
            ):
                touched |= self.services_of(topic[1])
        return [*effects, Review(frozenset(touched))] if touched else effects

    def _republish(self, wall_ns: int) -> None:
        """Republish the winning decisions in the local origin, up to the limit."""
        me = self._own.origin
        chosen = to_publish(self.table, self._contested, wall_ns)
        stated = {decision.element(me): decision.value for decision in chosen}
        self._own.state(DECISIONS, stated, wall_ns)

    def _fence(self) -> None:
        """Open a higher epoch if this cluster's readmission requires one."""
        if self.least_epoch() > self._own.epoch:
            self._own.open_epoch(self.least_epoch() - 1)

    def _settle(
        self, cluster: str, now: float, reject: Reject, advertised: Advertised
    ) -> list[Effect]:
        """Apply a membership change: drop state that is no longer accepted and release the UID."""
        effects: list[Effect] = []
        foreign = cluster != self._own.origin
        forgotten = foreign and self.forgotten(cluster)
        if foreign and self._uids.pop(cluster, None) is not None:
            effects.append(Remember(f"uid/{cluster}", b""))
        if forgotten:
            self._acknowledged.pop(cluster, None)
        for origin, remote in sorted(self._remotes.items()):
            if origin == cluster and not self.takes(origin, remote.version.epoch):
                effects += self._drop(remote)
        for session in self._sessions.values():
            if session.cluster == cluster and forgotten and not session.closing:
                effects += reject(session, self.refusal(cluster), now)
            elif session.cluster == cluster and session.peer is not None:
                effects += self.tell(session)
            adverts = [a for origin, a in session.adverts.items() if origin == cluster]
            for advert in adverts:
                effects += advertised(session, advert, now)
        return effects

    def discard_state(self, cluster: str) -> list[Effect]:
        """Drop the state that a copy of a cluster has sent. The cluster's written slices stay."""
        remote = self._remotes.get(cluster)
        effects = [] if remote is None else self._drop(remote)
        self.wiped.discard(cluster)
        return effects

    def _drop(self, remote: RemoteOrigin) -> list[Effect]:
        origin = remote.origin
        effects = self._subscriptions.stop(remote)
        for session in self._sessions.values():
            session.enquiries.discard(origin)
            session.pending_adverts.discard(origin)
        del self._remotes[origin]
        if remote.known:
            self.wiped.add(origin)
            gone = sorted(remote.elements.live())
            changes = tuple(Change(element, value, None, stamp) for element, stamp, value in gone)
            services = frozenset(remote.index.all_services())
            effects += [Drop(origin), Changed(origin, services, changes, None, forgotten=True)]
        return effects

    # ---- affected Services ----------------------------------------------------------------------

    def services_of(self, subject: Subject) -> AbstractSet[ServiceKey]:
        """Return the Services that a decision about ``subject`` may affect in any cluster."""
        if subject.key is not None:
            return {subject.key}
        written = (keys for name, keys in self.written().items() if subject.cluster in {"", name})
        published = (index.all_services() for index in self._indexes(subject.cluster))
        return set[ServiceKey]().union(*published, *written)

    def _indexes(self, cluster: str) -> list[ServiceIndex]:
        """Return the index of a local or remote cluster, or all indexes if ``cluster`` is ""."""
        indexes = [
            remote.index for origin, remote in self._remotes.items() if cluster in ("", origin)
        ]
        if cluster in ("", self._own.origin):
            indexes.append(self._own.index)
        return indexes
