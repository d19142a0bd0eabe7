"""Predicts the effect of an outage or drain on local clients, and reports a drain's progress."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from heapq import nsmallest

from clusters.model import Endpoints, ServiceKey
from clusters.reading.global_service import TARGETS_BACKEND_PODS
from replicator.agent.import_pipeline import ImportPipeline
from replicator.dataplane.companions.health_services import NO_TAKER
from replicator.errors import UnreachableError
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.probing.prober import Prober
from replicator.failover.routing.applicability import moves_local_clients
from replicator.failover.routing.decide import route
from replicator.failover.routing.demands import ready_by_family, ready_pods
from replicator.failover.routing.doubts import Doubts
from replicator.failover.routing.impact import (
    Effect,
    effect_of,
    effect_of_weight,
    is_lost_with,
    ready_for_clients,
    without,
)
from replicator.failover.routing.model import Inputs, Output, Reachability, Route
from replicator.formats.impact import (
    DRAIN,
    EVACUATE,
    LOAD_BALANCER,
    LOAD_BALANCER_CAUSE,
    OUTAGE,
    SELECTOR_CAUSE,
    WEIGHT,
    DrainProgress,
    FamilyDoubt,
    Impact,
    ImpactRow,
    WhatIf,
)
from replicator.formats.routing import FamilyState
from replicator.gossip.origins import decisions
from replicator.gossip.origins.decisions import FULL_WEIGHT, Traffic, subject_of
from replicator.gossip.replication.decisions import Decisions
from replicator.reports.diagnosis.undrain_advice import SWITCH_OVER
from replicator.reports.views.drain_obstacles import is_shadowed, obstacle
from replicator.reports.views.member_routes import answering_members
from replicator.reports.views.probed_ports import doubts_of
from replicator.reports.views.unverified_families import UnverifiedFamilies

PAGE = 100
"""Services evaluated per request, which bounds the event-loop step and the response size."""
_SHADOW = "the agent is in shadow mode and writes nothing"
_MEMBERS = (
    "StatefulSet members keep their DNS names, which their peers need, so clients that dial "
    "members, as Kafka's do, stay; only traffic through a second Service of those pods moves"
)
_MOVING = frozenset({Effect.MOVED, Effect.BELOW_MIN_READY})
_FAILING_FAMILY = {FamilyState.NEVER_ACCEPTED, FamilyState.PORT_NEVER_ACCEPTED}


@dataclass(frozen=True, slots=True)
class _ProbeDoubts:
    """The probe results at the time of one prediction."""

    doubts: Doubts
    families: UnverifiedFamilies | None

    def add_to(self, row: ImpactRow, inputs: Inputs, after: Route) -> None:
        """Add the failing probes and the unverified IP families of the route after a change."""
        # A service that is lost has no cluster afterwards, but its last resort explains the loss.
        for cluster in after.active:
            fails = self._fails_probes(cluster, after)
            states = self._unverified(cluster, inputs, after)
            if fails or not _FAILING_FAMILY.isdisjoint(states.values()):
                row.setdefault("failing_probes", []).append(cluster)
            for family, state in states.items():
                doubt = FamilyDoubt(
                    cluster=cluster, family=family, state=state.value, other_failures=fails
                )
                row.setdefault("unverified_families", []).append(doubt)

    def _fails_probes(self, cluster: str, after: Route) -> bool:
        if after.clusters[cluster].unreachable_nodes:
            return True
        if self.families and after.key in self.families.cannot_probe(cluster):
            return False
        return bool(self.doubts.about(cluster, after.key))

    def add_unfit_backups(self, row: ImpactRow, leaving: str, before: Route, after: Route) -> None:
        """Mark a row whose clients move to where probes say that they would do worse."""
        if self.doubts.never_accepted(leaving, after.key):
            return  # Probes that are blocked wherever clients go prove nothing.
        fit = self.doubts.fit(after.key, after.active, before.active)
        unfit = set(after.active) - fit
        # Beside a fit cluster, one that the clients use already makes nothing worse.
        if unfit.difference(before.active) or not fit:
            row["no_backup"] = True
            row["failing_probes"] = sorted(unfit.union(row.get("failing_probes", ())))

    def _unverified(self, cluster: str, inputs: Inputs, after: Route) -> dict[str, FamilyState]:
        """Leave out a family whose clients go elsewhere, as each has its own route."""
        states = self.families.of_service(cluster, after.key) if self.families else ()
        return {
            family: state
            for family, state in states
            if not inputs.families or family in inputs.families
            if family in ready_by_family(after.clusters[cluster].endpoints)
        }


def _is_meant_to_move(what: WhatIf, view: ServiceView, output: Output) -> bool:
    """Whether a change concerns these clients. Most of a cluster's own ones stay in a drain."""
    if what.cluster != view.cluster or what.scenario == EVACUATE:
        return True
    return output is Output.DISCOVERY or (output is Output.XDS and what.scenario == WEIGHT)


def _drained(traffic: Traffic, what: WhatIf) -> Traffic:
    return traffic._replace(drained=True, last=what.last, evacuated=what.scenario == EVACUATE)


def _immovable(key: ServiceKey, output: str, cluster: str, ready: int, cause: str) -> ImpactRow:
    return {
        "namespace": key.namespace,
        "service": key.name,
        "output": output,
        "effect": Effect.IMMOVABLE.value,
        "before": [cluster],
        "after": [cluster],
        "ready": ready,
        "min_ready": 1,
        "cause": cause,
    }


def _advise_switchover(row: ImpactRow, inputs: Inputs, cluster: str) -> None:
    is_writer = inputs.writer is not None and inputs.writer.cluster == cluster
    if is_writer and row["effect"] in {Effect.LOST, Effect.STRANDED}:
        row["cause"] = SWITCH_OVER


@dataclass(frozen=True, slots=True)
class DrainViews:
    """Read-only views; a prediction does not change any route."""

    imports: ImportPipeline
    decisions: Decisions
    families: Callable[[], UnverifiedFamilies | None] = lambda: None
    prober: Prober | None = None

    def impact(self, what: WhatIf, after: str) -> Impact:
        """Return the affected services among the next :data:`PAGE` that sort after ``after``."""
        router = self.imports.router
        subject = subject_of(decisions.DRAIN, what.cluster, what.service or None)
        if what.cluster not in router.inventory.remote_clusters():
            self.decisions.check_known(what.cluster)
        if not router.current:
            message = "the agent is still loading the state of other clusters"
            raise UnreachableError(message, cure="retry in 30 s", code="starting")
        self.decisions.check_service(subject)
        start = tuple(after.split("/"))
        keys = nsmallest(PAGE, (key for key in self.decisions.services_of(subject) if key > start))
        local = what.cluster == self.imports.inventory.settings.cluster
        if local and what.scenario == OUTAGE:
            keys = []  # the clients go down with their cluster
        path = router.reported_path(what.cluster)
        doubts = _ProbeDoubts(doubts_of(router, self.prober), self.families())
        return {
            "items": [row for key in keys for row in self._prediction(what, key, doubts)],
            "next": str(keys[-1]) if len(keys) == PAGE else None,
            "automatic": path is not None and path.state is not Reachability.UNVERIFIED,
        }

    def leaves_clients(self, what: WhatIf, key: ServiceKey) -> bool:
        """Whether clients of a service would stay, apart from those that dial members."""
        doubts = _ProbeDoubts(doubts_of(self.imports.router, self.prober), None)
        for row in self._prediction(what, key, doubts):
            keeps_members = bool(row.get("members")) and not row.get("members_lose_names")
            is_immovable = row["effect"] == Effect.IMMOVABLE and not keeps_members
            if is_immovable or row["effect"] == Effect.STRANDED:
                return True
        return False

    def _prediction(self, what: WhatIf, key: ServiceKey, doubts: _ProbeDoubts) -> list[ImpactRow]:
        """Return the rows of a service. One that meets a bug cannot be expected to move."""
        rows = self.imports.router.defects.attempt(
            "predicting", key, lambda: [*self._rows(what, key, doubts)]
        )
        if rows is not None:
            return rows
        output = next(iter(self.imports.router.summaries.get(key, ())), Output.GLOBAL)
        cause = "an internal error prevents a prediction; see `replicator doctor`"
        return [_immovable(key, output.value, what.cluster, 0, cause)]

    def _rows(self, what: WhatIf, key: ServiceKey, doubts: _ProbeDoubts) -> Iterator[ImpactRow]:
        imports = self.imports
        router = imports.router
        inventory = imports.inventory
        view = router.read(key)
        outputs = dict.fromkeys(router.outputs(view))
        if inventory.target is None:
            outputs = outputs or {Output.DISCOVERY: None}
        elif inventory.settings.mcs and view.local.global_service and what.cluster == view.cluster:
            outputs[Output.GLOBAL] = None  # even if another controller manages its endpoints
        if imports.writer is not None and key in imports.writer.waiting:
            outputs = {
                output: None for output in outputs if output not in view.outputs
            }  # no namespace
        for output in outputs:
            if (row := self._row(what, view, output, doubts)) is not None:
                yield row
        if what.cluster == view.cluster:
            yield from self._health_rows(what, key)
            yield from self._load_balancer_rows(what, view)

    def _load_balancer_rows(self, what: WhatIf, view: ServiceView) -> Iterator[ImpactRow]:
        """Report a load balancer that keeps targeting the local pods that an evacuation turns off.

        The AWS Load Balancer Controller follows an unready endpoint's ``targetRef`` to its pod.
        """
        service = view.local.global_service if Output.GLOBAL in view.outputs else None
        if service is None or TARGETS_BACKEND_PODS not in service.remarks:
            return
        if what.scenario != EVACUATE or is_shadowed(self.imports, view.key, Output.GLOBAL):
            return
        _, changed = self._inputs(what, view, Output.GLOBAL)
        part = route(changed).clusters.get(view.cluster)
        if part is None or part.endpoints.ready or not part.published.ready:
            return
        if obstacle(self.imports, view, Output.GLOBAL, view.cluster) is None:
            ready = ready_pods(part.published)
            yield _immovable(view.key, LOAD_BALANCER, view.cluster, ready, LOAD_BALANCER_CAUSE)

    def _health_rows(self, what: WhatIf, key: ServiceKey) -> Iterator[ImpactRow]:
        """Predict where the clients go that follow this cluster's health Service."""
        companions = self.imports.companions
        if companions is None or not companions.has_check(key) or not companions.health.exists(key):
            return
        traffic = companions.health.traffic(key)
        if what.scenario != WEIGHT:
            traffic = traffic._replace(drained=True, last=what.last)
        switch = companions.health.switch(key, {what.cluster: traffic})
        if not switch.set_aside:
            return
        effect = Effect.MOVED if switch.others else Effect.LOST
        row: ImpactRow = {
            "namespace": key.namespace,
            "service": key.name,
            "output": "health-service",
            "effect": effect.value,
            "before": [what.cluster],
            "after": list(switch.others),
            "ready": sum(switch.others.values()),
            "min_ready": 1,
        }
        if not switch.failing:
            row["effect"] = Effect.STRANDED.value
            row["after"] = [what.cluster]
            local = self.imports.inventory.source.local(key)
            row["ready"] = ready_pods(Endpoints.of(local.endpoints))
            row["cause"] = f"the health Service keeps passing, because {NO_TAKER}"
        yield row

    def _row(
        self, what: WhatIf, view: ServiceView, output: Output, doubts: _ProbeDoubts
    ) -> ImpactRow | None:
        cluster = what.cluster
        if not _is_meant_to_move(what, view, output):
            return None
        inputs, changed = self._inputs(what, view, output)
        traffic = self.imports.inventory.remote_view.rules.traffic(cluster, view.key)
        weight = traffic.weight if cluster in changed.conditions else FULL_WEIGHT
        if what.scenario == WEIGHT and weight == FULL_WEIGHT:
            return None
        before, after = route(inputs), route(changed)
        classify = effect_of_weight if what.scenario == WEIGHT and weight else effect_of
        effect = classify(cluster, inputs, before, after)
        # The members of a cluster that is down keep their names too.
        part = (before if what.scenario == OUTAGE else after).clusters.get(cluster)
        members_stay = part is not None and part.keeps_members
        cause = self._cause(what, view, output, effect, members_stay=members_stay)
        if cause is not None and effect is not Effect.LOST:
            effect = Effect.IMMOVABLE
        if members_stay and what.scenario in {DRAIN, EVACUATE} and is_lost_with(cluster, inputs):
            # Members stay by design, but their clients must have others to turn to.
            effect = Effect.STRANDED
        if effect is None:
            return None
        active = () if effect is Effect.LOST else after.active
        row: ImpactRow = {
            "namespace": view.key.namespace,
            "service": view.key.name,
            "output": output.value,
            "effect": effect.value,
            "before": list(before.active),
            "after": list(active),
            "ready": ready_for_clients(inputs, (after.clusters[name] for name in active)),
            "min_ready": inputs.policy.min_ready,
        }
        if effect is Effect.IMMOVABLE:
            row["before"] = row["after"] = sorted({cluster, *before.active})
            row["ready"] = ready_for_clients(inputs, before.clusters.values())
            row["cause"] = cause or SELECTOR_CAUSE
        if part is not None and part.members:
            row["members"] = part.members
            row["members_lose_names"] = not part.endpoints.ready
        if members_stay and what.scenario == OUTAGE:
            self._count_survivors(row, before, after)
        _advise_switchover(row, inputs, cluster)
        doubts.add_to(row, inputs, after)
        if effect in _MOVING:
            doubts.add_unfit_backups(row, cluster, before, after)
        is_harmless = effect in _MOVING and row.keys().isdisjoint(("members", "no_backup"))
        return None if is_harmless and self._applies(what, view.key) else row

    def _count_survivors(self, row: ImpactRow, before: Route, after: Route) -> None:
        """Dead members keep their names, so a route lists more of them than would answer."""
        answering = answering_members(self.imports.router, after)
        named = (part.members for part in before.clusters.values() if part.keeps_members)
        row["named_members"] = sum(named)
        row["answering_members"] = row["ready"] = sum(answering.values())
        row["after"] = sorted(answering)

    def _applies(self, what: WhatIf, key: ServiceKey) -> bool:
        """Whether the drain in question is in force already."""
        traffic = self.imports.inventory.remote_view.rules.traffic(what.cluster, key)
        return what.scenario in {DRAIN, EVACUATE} and traffic == _drained(traffic, what)

    def _inputs(self, what: WhatIf, view: ServiceView, output: Output) -> tuple[Inputs, Inputs]:
        """Return the routing inputs before and after the change."""
        of = self.imports.router.inputs.of
        cluster = what.cluster
        now, _ = of(view, output)
        traffic = self.imports.inventory.remote_view.rules.traffic(cluster, view.key)
        if what.scenario == OUTAGE:
            return now, without(now, cluster)
        if what.scenario == WEIGHT:
            return of(view, output, {cluster: traffic._replace(weight=FULL_WEIGHT)})[0], now
        named = bool(what.service)
        # A shadowed drain has moved nobody, and a drain in force must still report what it costs.
        removes_names = named and cluster in now.members
        is_in_force = self._applies(what, view.key)
        if is_in_force or removes_names or is_shadowed(self.imports, view.key, output):
            undrained = traffic._replace(drained=False, last=False, evacuated=False)
            now, _ = of(view, output, {cluster: undrained}, names_service=named)
        return now, of(view, output, {cluster: _drained(traffic, what)}, names_service=named)[0]

    def _cause(
        self,
        what: WhatIf,
        view: ServiceView,
        output: Output,
        effect: Effect | None,
        *,
        members_stay: bool,
    ) -> str | None:
        """Return why the clients would not follow the route, or None if they would."""
        if effect is not None and is_shadowed(self.imports, view.key, output):
            return _SHADOW
        if what.cluster == view.cluster and not moves_local_clients(view.local, output):
            return _MEMBERS if members_stay else effect and SELECTOR_CAUSE
        if members_stay:
            return _MEMBERS
        return obstacle(self.imports, view, output, what.cluster)

    def progress(self, cluster: str, service: str, order: int) -> DrainProgress:
        """Return how far this agent is with the drain that has this ``order``."""
        subject = subject_of(decisions.DRAIN, cluster, service or None)
        imports = self.imports
        drain = self.decisions.table.get((decisions.DRAIN, subject))
        started = (
            imports.started and imports.inventory.listed and imports.inventory.remote_view.current
        )
        services = self.decisions.services_of(subject)
        shadow = imports.shadow
        pending = imports.planner.rerouting & services
        shadowed = 0 if shadow is None else sum(not shadow.writes(key) for key in services)
        failing = {} if imports.writer is None else imports.writer.failing
        if imports.companions is not None and cluster == imports.inventory.settings.cluster:
            checks = imports.companions.pending(services)
            pending |= checks.keys()
            failing = failing | {key: str(error) for key, error in checks.items() if error}
        failed = min(pending & failing.keys(), default=None)
        error = None if failed is None else f"{failed}: {failing[failed]}"
        received = started and drain is not None and drain.order >= order
        if received and drain is not None and not drain.has_effect:
            received = False
            error = f"{drain.by} has ended the drain"
        elif imports.inventory.lacks_custom_resources:
            received = False
            error = "its agent cannot list the ServiceExports or ServiceImports"
        return {
            "received": received,
            "pending": len(pending),
            "shadowed": shadowed,
            "error": error,
            "received_by": self.decisions.received_by(drain) if received and drain else [],
        }
