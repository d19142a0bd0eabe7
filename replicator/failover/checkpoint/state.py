"""Captures an agent's state as a checkpoint, and applies a stored one."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from clusters.runtime.clock import Clock
from clusters.runtime.defects import fatal
from clusters.runtime.problem import Problem
from crdt import pack
from replicator.errors import ProtocolError
from replicator.failover.checkpoint.document import Checkpoint
from replicator.failover.controllers.notices.lost_annotations import LostAnnotations
from replicator.failover.controllers.router import Router
from replicator.failover.probing.prober import Prober
from replicator.failover.probing.saved_state import UNANSWERED
from replicator.gossip.origins.decisions import DRAIN, Decision, Subject, Table, counting, holding
from replicator.gossip.replication.decisions import Decisions
from replicator.gossip.replication.identities import Pin


@dataclass(slots=True)
class AgentState:
    """Implements :class:`~replicator.failover.checkpoint.keeper.Subject`."""

    decisions: Decisions
    router: Router
    prober: Prober
    clock: Clock
    learn: Callable[[Sequence[Decision]], None]
    is_leader: Callable[[], bool]
    pins: Callable[[], Mapping[str, Pin]]
    restore_pins: Callable[[Mapping[str, Pin]], None]
    annotations: LostAnnotations
    _rejected: list[Decision] = field(default_factory=list)
    """Stored decisions that failed verification. They stay stored and are tried at every read,
    because the cause may be a wrong trust bundle or clock."""
    _table: Table | None = None
    _dormant: Mapping[Decision, object] | None = None
    _sorted: tuple[Decision, ...] = ()

    @property
    def leads(self) -> bool:
        """Whether the agent may write."""
        return self.is_leader()

    @property
    def listed(self) -> bool:
        """Whether the API server has answered the agent's initial lists."""
        return self.router.inventory.listed

    def capture(self) -> Checkpoint:
        """Return the current state."""
        table = self.decisions.table
        dormant = self.decisions.times.dormant
        if table is not self._table or dormant is not self._dormant:
            self._rejected = [
                decision for decision in self._rejected if decision.topic not in table
            ]
            kept = dict.fromkeys((*table.values(), *self._rejected, *dormant))
            self._table = table
            self._dormant = dormant
            self._sorted = tuple(sorted(kept, key=lambda decision: decision.topic))
        inventory = self.router.inventory
        return Checkpoint(
            decisions=self._sorted,
            history=tuple(self.decisions.replaced),
            paths=self.prober.states(),
            stale_since=self.router.stale_since(),
            link_bands=self.router.inputs.link_bands,
            pins=self.pins(),
            annotations=self.annotations.saved(),
            unanswered=frozenset(
                name for name, path in self.prober.paths.items() if path.unanswered
            ),
            heard=inventory.staleness.acquaintance.heard,
            signers=inventory.remote_view.signers.by_cluster,
            policies=inventory.policies.saved(),
            has_all_policies=inventory.policies.is_complete,
            writers=self.router.inputs.writers.saved,
            failover_lists=self.router.inputs.policies.lists.known.saved(),
        )

    def merge(self, checkpoint: Checkpoint, *, health: bool) -> None:
        """Verify and apply stored decisions, and with ``health`` also the rest of the state."""
        decisions = self.decisions
        current = set(decisions.table.values())
        if news := [decision for decision in checkpoint.decisions if decision not in current]:
            with fatal("applying stored decisions"):
                self.learn(news)
        known = {*decisions.table.values(), *decisions.replaced}
        unused = [decision for decision in (*checkpoint.history, *news) if decision not in known]
        past = dict.fromkeys(filter(self._was_valid, unused))
        decisions.recall(pack([[decision.element(""), decision.value] for decision in past]))
        self._rejected = [
            decision for decision in news if decision not in known and decision not in past
        ]
        self._table = None
        if health:
            self.restore_pins(checkpoint.pins)
            self.annotations.restore(checkpoint.annotations)
            inventory = self.router.inventory
            inventory.remote_view.signers.restore(checkpoint.signers)
            inventory.policies.restore(checkpoint.policies, is_complete=checkpoint.has_all_policies)
            self.router.inputs.policies.lists.known.restore(checkpoint.failover_lists)
            self.router.inputs.writers.restore(checkpoint.writers)
            self._restore_heard(checkpoint)
            self._restore_paths(checkpoint)
            self.router.set_link_bands({**checkpoint.link_bands, **self.router.inputs.link_bands})
            if checkpoint.stale_since:
                self.router.restore_stale({**checkpoint.stale_since, **self.router.stale_since()})

    def _restore_heard(self, checkpoint: Checkpoint) -> None:
        acquaintance = self.router.inventory.staleness.acquaintance
        if checkpoint.heard is None:
            acquaintance.presume(
                (*checkpoint.pins, *checkpoint.link_bands, *checkpoint.stale_since)
            )
        else:
            acquaintance.restore(checkpoint.heard)

    def _restore_paths(self, checkpoint: Checkpoint) -> None:
        unanswered = dict.fromkeys(sorted(checkpoint.unanswered), UNANSWERED)
        self.router.defects.salvage(
            "restoring probe results",
            lambda left_out: self.prober.restore(
                {**unanswered, **checkpoint.without(left_out).paths}
            ),
            checkpoint.services,
            partial(self._restore_paths, checkpoint),
        )

    def _was_valid(self, decision: Decision) -> bool:
        """Whether a trusted operator signed it, with a certificate that may since have expired."""
        try:
            start, _ = self.decisions.verifier.verify_operator(decision.word)
        except ProtocolError:
            return False
        return start <= self.clock.wall_ns()

    def _missing(self) -> list[Decision]:
        """Return the rejected decisions that would have an effect if they were applied.

        A CA rotation also invalidates undone and expired decisions, which need no action.
        """
        if not self._rejected:
            return []
        active = holding(counting(self._rejected) | self.decisions.table, self.clock.wall_ns())
        effective = {topic for topic, decision in active.items() if decision.has_effect}

        def matters(decision: Decision) -> bool:
            # A Service's default weight or stale policy still overrides a wider one.
            overrides = (
                decision.kind != DRAIN
                and (decision.kind, Subject(decision.subject.cluster)) in effective
            )
            return decision.topic in active and (decision.has_effect or overrides)

        return self.decisions.repeatable(filter(matters, self._rejected))

    def problems(self) -> list[Problem]:
        """Report stored decisions that are not applied."""
        return [
            Problem(
                "checkpoint_unverified",
                f"the checkpointed {decision.kind} decision of {decision.by} about "
                f"{'/'.join(filter(None, decision.subject)) or 'all services'} is not applied, "
                "because its signature or certificate failed verification",
                "check tls.trust_bundle, tls.refused and the clock, or repeat or undo the "
                "decision with a valid operator certificate",
            )
            for decision in self._missing()
        ]
