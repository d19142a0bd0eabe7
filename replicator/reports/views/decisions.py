"""Applies the clusterset-wide decisions that operators submit to this agent.

A decision is on disk, or in another cluster, before the response is sent. The response reports its
effect and the clusters that have confirmed it.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import cast

from clusters.model import ServiceKey
from clusters.policy import IMPORT_DEFAULT
from replicator.errors import CheckFailedError, ReplicatorError
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import Output
from replicator.formats.decisions import (
    DecisionRow,
    FormerDecision,
    SignedDecision,
    TakenDecision,
)
from replicator.formats.status import Withdrawn
from replicator.gossip.origins.decisions import (
    ADMITTED,
    DRAIN,
    DRAIN_EXTENSIONS,
    EVACUATE,
    FORGOTTEN,
    MEMBER,
    UNDRAINED,
    UNTOUCHED,
    Decision,
    described,
)
from replicator.gossip.replication.decision_reports import clock_notes
from replicator.reports.diagnosis.undrain_advice import LEAVE_LAST_RESORT
from replicator.reports.views.view import View
from replicator.units import plural

_STORED_SECONDS = 10.0
_CONFIRM_SECONDS = 2.0
_POLL_SECONDS = 0.01
_UNPUBLISHED = "this agent has not published yet, and has reached no other cluster"
_LATER = "it will replicate once a direct or relayed connection is available"


class Operations(View):
    """Lists and applies operator decisions."""

    stored_seconds = _STORED_SECONDS
    """Timeout for writing a decision to the journal."""

    def decisions(self) -> list[DecisionRow]:
        """Return the current decisions.

        ``holds`` is false once a decision has expired, and ``in_force`` is true if it changes the
        default behaviour. ``ends`` is its expiry, no later than that of its certificate.
        """
        # An evacuation and a closing delay are parts of a drain. Only the history has their rows.
        known = self.replica.decisions.table
        topics = (topic for topic in sorted(known) if topic[0] not in DRAIN_EXTENSIONS)
        return [self._described(known[topic]) for topic in topics]

    def _described(self, decision: Decision) -> DecisionRow:
        end = self.replica.decisions.ends(decision) if decision.chain else 0
        holding = self.replica.decisions.holding
        holds = decision.holds(self.clock.wall_ns()) and decision.topic in holding
        drains = decision.kind == DRAIN and holding.get(decision.topic) == decision
        return {
            **cast("SignedDecision", described(decision)),
            "holds": holds,
            "evacuated": drains and (EVACUATE, decision.subject) in holding,
            "in_force": holds and decision.has_effect,
            "ends": str(end) if end else None,
        }

    def history(self) -> list[FormerDecision]:
        """Return current and recently replaced decisions, newest last."""
        unsigned = map(self._described, self.replica.decisions.unsigned.values())
        current = (*map(self._described, self.replica.decisions.table.values()), *unsigned)
        rows: list[FormerDecision] = [
            {**row, "replaced": False, "lapsed": False} for row in current
        ]
        rows += map(self._former, self.replica.decisions.replaced)
        return sorted(rows, key=lambda row: (int(row["at"]), int(row["order"])))

    def _former(self, decision: Decision) -> FormerDecision:
        return {
            **self._described(decision),
            "holds": False,
            "in_force": False,
            "replaced": True,
            "lapsed": self.replica.decisions.has_lapsed(decision, self.clock.wall_ns()),
        }

    async def decide(self, decision: Decision) -> TakenDecision:
        """Apply a decision, persist it, and wait briefly for reachable clusters to confirm it.

        ``told`` lists the clusters that confirmed it, ``untold`` the rest except the decision's
        subject, and ``late`` those in ``untold`` that are connected.

        Raises the errors of :meth:`~replicator.gossip.replication.decisions.Decisions.accept`, and
        ``decision_not_stored`` or ``decision_unconfirmed``.
        """
        register = self.replica.decisions
        received_ns = self.clock.wall_ns()
        register.accept(decision, received_ns)
        about, notes = self._membership(decision)
        self.parts.agent.learn([decision])
        await self._wait_until_stored(decision)
        not_durable = await self.failover.save(decision)
        await self._until(lambda: not self._awaited(decision), _CONFIRM_SECONDS)
        if register.table.get(decision.topic) != decision:
            message = "a concurrent decision by another operator took precedence"
            raise CheckFailedError(message, cure="see replicator history", code="overtaken")
        if decision.kind != MEMBER:
            about, notes = self._traffic(decision)
        unaware = self._unconfirmed(decision)
        confirmed = sorted(self._audience() - set(unaware))
        if not confirmed:
            await self._require_lease()
        pending = [cluster for cluster in unaware if cluster != decision.subject.cluster]
        late = [cluster for cluster in pending if self.links.connected(cluster)]
        if pending and (confirmed or not late):
            notes.append(f"not confirmed yet by {', '.join(pending)}: {_LATER}")
        if decision.has_effect and register.is_cut_short(decision, self.clock.wall_ns()):
            notes.append(
                f"it expires with the certificate of {decision.by}; repeat it with a newer one"
            )
        offsets = {session.cluster: session.offset_ns for session in self.replica.sessions.values()}
        notes += clock_notes(decision, received_ns, offsets)
        return {
            **self._described(decision),
            "about": about,
            "notes": notes,
            "told": confirmed,
            "untold": pending,
            "late": late,
            "durable": not not_durable,
            "checkpoint_error": not_durable or None,
        }

    def release(self, cluster: str | None, key: ServiceKey | None) -> list[Withdrawn]:
        """Apply and return the matching deferred withdrawals. None matches everything."""
        if cluster is not None:
            self.replica.decisions.check_cluster(cluster)
        return cast("list[Withdrawn]", self.planner.release(cluster, key))

    async def _require_lease(self) -> None:
        """Fail unless this agent still leads. If it does not, the decision may end with it."""
        if self.leadership is None or await self.leadership.verify(_CONFIRM_SECONDS):
            return
        raise CheckFailedError(
            "the decision is not confirmed: this agent cannot read its Lease, and no other cluster "
            "has received the decision; it may still take effect later",
            cure="repeat the command in another cluster, or when the API server responds again",
            code="decision_unconfirmed",
        )

    def _membership(self, decision: Decision) -> tuple[str, list[str]]:
        """Return the local effect of a membership decision, and notes for the operator."""
        replica = self.replica
        cluster = decision.subject.cluster
        if decision.setting == ADMITTED and replica.decisions.is_new(cluster):
            return "it is new here, and can be drained or weighted before it connects", []
        if decision.setting == ADMITTED:
            return "if it was forgotten, it rejoins once it has opened a new epoch", []
        if decision.setting != FORGOTTEN:
            return "", []
        if cluster == replica.me.cluster:
            return "all other clusters remove and reject it", ["this agent belongs to that cluster"]
        remote = replica.remotes.get(cluster)
        elements = 0 if remote is None else remote.elements.live_count
        services = 0 if remote is None else len(remote.index.services())
        age = replica.decisions.alive(cluster, self.clock.monotonic())
        notes = []
        if age is not None:
            notes = [f"{cluster} was last seen {age:.0f} s ago; its agent is now rejected"]
        return f"{plural(elements, 'element')} of {plural(services, 'service')} removed here", notes

    def _traffic(self, decision: Decision) -> tuple[str, list[str]]:
        subject = decision.subject
        keys = self.replica.decisions.services_of(subject)
        scope = "all of its services" if subject.cluster else "all services"
        about = f"applies to {scope} (currently {len(keys)})"
        if subject.key is not None:
            about = str(subject.key)
        attempt = partial(self.planner.router.defects.attempt, "checking a decision")
        kept = sorted(
            key for key in keys if attempt(key, partial(self._is_kept, subject.cluster, key))
        )
        if not kept or decision.setting == UNDRAINED:
            return about, []
        which = f"{kept[0]} and {len(kept) - 1} more" if kept[1:] else str(kept[0])
        why = f"no other ready endpoint is left; {LEAVE_LAST_RESORT}"
        return about, [f"still ready in {which}: {why}"]

    def _is_kept(self, cluster: str, key: ServiceKey) -> bool:
        """Return whether another cluster still uses these endpoints as a last resort.

        Only clusters without ready local endpoints need them, and all such clusters have the same
        view.
        """
        traffic_of = self.replica.decisions.rules.traffic
        me = self.replica.me.cluster
        traffic = traffic_of(cluster, key) if cluster else UNTOUCHED
        if not traffic.drained and traffic.weight:
            return False
        indexes = {name: remote.index for name, remote in self.replica.remotes.items()}
        indexes[me] = self.replica.own.index
        serving = {name for name in indexes.keys() - {cluster} if indexes[name].count(key)[1]}
        if serving >= {me, *self.remote_view.expected()} - {cluster}:
            return False
        router = self.planner.router
        inputs, _ = router.inputs.of(router.read(key), Output.DISCOVERY)
        return cluster in route(replace(inputs, policy=IMPORT_DEFAULT)).active

    async def _until(self, condition: Callable[[], bool], seconds: float) -> bool:
        clock = self.clock
        until = clock.monotonic() + seconds
        while not condition():
            if clock.monotonic() >= until:
                return False
            await clock.sleep(_POLL_SECONDS)
        return True

    async def _wait_until_stored(self, decision: Decision) -> None:
        """Wait until the local origin's state is on disk, or another cluster has the decision.

        An agent that waits for its source publishes nothing, and sends decisions directly.
        """
        own = self.replica.own
        stamp = own.clean_stop()

        def durable() -> bool:
            if self.replica.decisions.received_by(decision):
                return True
            head = own.published_head
            return head is not None and (head.stamp >= stamp or not (own.dirty or own.sealing))

        if not await self._until(durable, self.stored_seconds):
            why = self.publisher.obstacle() or _UNPUBLISHED
            message = f"the decision was applied locally but is not stored or replicated yet: {why}"
            raise ReplicatorError(message, cure="see replicator status", code="decision_not_stored")

    def _unconfirmed(self, decision: Decision) -> list[str]:
        """Return the clusters whose origins do not contain ``decision`` yet.

        Every cluster republishes the decisions it learns, so confirmations also arrive through
        relays. If the local cluster is forgotten, a peer's rejection counts as confirmation.
        """
        replica = self.replica
        known = set(replica.decisions.received_by(decision))
        if replica.decisions.forgotten(replica.me.cluster):
            known |= replica.refused_by
        return sorted(self._audience() - known)

    def _audience(self) -> frozenset[str]:
        """Return the listed peers, and the clusters that have linked without being listed."""
        names = (remote.origin for remote in self.remote_view.remotes())
        linked = (name for name in names if self.links.connected(name))
        forgotten = self.replica.decisions.forgotten
        return self.remote_view.expected().union(name for name in linked if not forgotten(name))

    def _awaited(self, decision: Decision) -> list[str]:
        """Return the unconfirmed clusters that were seen recently and are worth waiting for."""
        alive = self.replica.decisions.alive
        now = self.clock.monotonic()
        return [name for name in self._unconfirmed(decision) if alive(name, now) is not None]
