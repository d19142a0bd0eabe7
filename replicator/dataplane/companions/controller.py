"""Connects the companions to the cluster's watches, the exporter and the plan writer.

Companions share the writer's queue, write path and error reporting. Each has a queue key of its
own, such as ``shop/cart/nodes``, so a refused companion never delays the service's imports.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from math import inf

from clusters import properties
from clusters.base import Cluster
from clusters.companion_marks import Companion, Purpose, companion_of, node_companion_name
from clusters.errors import ClusterError, ClusterUnavailableError, NamespaceUnavailableError
from clusters.model import (
    ChangeOp,
    LocalService,
    Manifest,
    Priority,
    Remark,
    ServiceKey,
    SliceChange,
)
from clusters.names import Reference, is_derived, text_of
from clusters.policy import HEALTH_SERVICE
from clusters.runtime.clock import Clock, give_way
from clusters.runtime.problem import Problem
from clusters.runtime.work_queue import WorkQueue
from replicator.config import Config
from replicator.dataplane.companions.handover import is_handover
from replicator.dataplane.companions.health_services import HealthServices
from replicator.dataplane.companions.node_endpoints import SETTLE_SECONDS
from replicator.dataplane.companions.node_ports import NodePorts
from replicator.dataplane.companions.nodes import name_of_node
from replicator.dataplane.companions.planner import consequence, is_failing
from replicator.dataplane.companions.sources import CompanionPlan, Sources, with_property
from replicator.dataplane.companions.user_annotations import of_node, of_service
from replicator.failover.checkpoint.keeper import Store
from replicator.failover.controllers.exporter import Exporter
from replicator.failover.controllers.notices.events import Events, ServiceReport
from replicator.failover.controllers.notices.lost_annotations import (
    NODE,
    Annotated,
    LostAnnotations,
)
from replicator.failover.controllers.queue_keys import companion_key
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.gossip.replication.replica import Replica
from replicator.late import Late

_STALLED_SECONDS = 20.0
"""The first publication stops waiting for companions after this long without progress."""
_POLL_SECONDS = 0.25
_RECHECK_SECONDS = 60.0
_STEP = 200
_TRANSIENT = frozenset({"conflict", "api_unreachable"})


class Companions:
    """Keeps the companions of one cluster up to date. It observes the cluster's objects."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        config: Config,
        cluster: Cluster,
        replica: Replica,
        planner: ServicePlanner,
        queue: WorkQueue[ServiceKey],
        clock: Clock,
        *,
        exporter: Late[Exporter],
        port_store: Store | None,
    ) -> None:
        """``queue`` is the plan writer's. ``port_store`` carries node ports across agents.

        The exporter is late because it takes this object as its advertiser.
        """
        self._cluster = cluster
        self._queue = queue
        self._clock = clock
        self._shadow = config.target.mode == "shadow"
        self._exports_annotated = config.source.export == "annotated"
        self._may_export = config.source.namespaces.admits
        self._may_import = config.target.namespaces.admits
        self.failed_writes = 0
        self._planner = planner
        self._inventory = planner.inventory
        router = planner.router
        self._sources = Sources(config, lambda key: cluster.local(key).checked())
        self._index = self._sources.index
        self._exporter = exporter
        self.node_ports = NodePorts(
            config.source, self._sources, replica, clock, self._republish, store=port_store
        )
        self.health = HealthServices(self._sources, router)
        self.annotations = LostAnnotations(clock.monotonic)
        self._events = {purpose: Events(clock, f".{purpose}") for purpose in Purpose}
        self._warned: set[Companion] = set()
        self._errors: dict[Companion, ClusterError] = {}
        self._effects: dict[Companion, str] = {}
        """What each of these errors prevents."""
        self._exports: set[ServiceKey] = set()
        self._started = False
        self._health_inputs: object = None
        self._cidrs_checked: tuple[object, float] = None, -inf
        router.subscribe_to_outputs(self._routes_changed)

    def _republish(self, key: ServiceKey) -> None:
        self._exporter.get().queue.add(key)

    # ---- observing the cluster -----------------------------------------------------------------

    def object_changed(self, ref: Reference, manifest: Manifest | None) -> None:
        """See :class:`clusters.base.Observer`."""
        if ref.kind in {"Service", "ServiceImport"}:
            self.annotations.update(ref, self._user_annotations(ref, manifest))
        if ref.kind == "EndpointSlice":
            if self.node_ports.enabled:
                self.node_ports.slice_changed(ServiceKey(ref.namespace, ref.name), manifest)
        elif ref.kind == "Service":
            self._service_changed(ServiceKey(ref.namespace, ref.name), manifest)
        elif ref.kind == "ServiceExport":
            self._export_changed(ServiceKey(ref.namespace, ref.name), manifest)

    def _user_annotations(self, ref: Reference, manifest: Manifest | None) -> Annotated | None:
        """Read an object, unless its namespace is excluded: peers can see what was lost."""
        if manifest is None:
            return None
        is_import = ref.kind == "ServiceImport" or is_derived(manifest)
        if not (self._may_import if is_import else self._may_export)(ref.namespace):
            return None
        return of_service(manifest, exports_annotated=self._exports_annotated)

    def node_changed(self, manifest: Manifest, *, deleted: bool) -> None:
        """See :class:`clusters.base.Observer`."""
        refused = self.node_ports.refuses_ports
        name = name_of_node(manifest)
        self.annotations.update(Reference(NODE, "", name), None if deleted else of_node(manifest))
        changed = self.node_ports.nodes.update(name, None if deleted else manifest)
        self._nodes_changed(changed, refused=refused)

    def nodes_listed(self, manifests: Iterable[Manifest]) -> bool:
        """See :class:`clusters.base.Observer`."""
        refused = self.node_ports.refuses_ports
        manifests = list(manifests)
        self.annotations.replace_nodes(
            {
                Reference(NODE, "", name_of_node(manifest)): of_node(manifest)
                for manifest in manifests
            }
        )
        changed = self.node_ports.nodes.replace_all(manifests)
        self._nodes_changed(changed, refused=refused)
        return bool(changed)

    def _nodes_changed(self, names: Collection[str], *, refused: bool) -> None:
        if names:
            self.node_ports.nodes_changed(names)
        if self._started and self.node_ports.enabled:
            self.node_ports.known_ports.set_exempt_nodes(self.node_ports.nodes.exempt)
        if refused and not self.node_ports.refuses_ports:
            for companion in sorted(self._warned):
                self._enqueue(companion)

    def _service_changed(self, key: ServiceKey, manifest: Manifest | None) -> None:
        changed, companions = self._index.update(key, manifest)
        if manifest is None:
            self._sources.forget(key)
        for companion in companions:
            self._republish(companion.service)
            if companion.purpose is Purpose.NODES:
                self.node_ports.companion_changed(companion.service)
            if manifest is None:
                self._enqueue(companion, Priority.RESTORE)
            elif self._started:
                self._queue.notice(companion_key(companion))
        if changed or companions:
            for companion in sorted(self._sources.pop_dependents(key)):
                self._republish(companion.service)
                self._enqueue(companion)
        if changed:
            self._offer_changed(key)

    def _export_changed(self, key: ServiceKey, manifest: Manifest | None) -> None:
        annotated = bool(manifest and text_of(manifest, "annotations", HEALTH_SERVICE) is not None)
        misplaced = self.health.on_exports
        if (key in self._exports, key in misplaced) != (manifest is not None, annotated):
            (self._exports.discard if manifest is None else self._exports.add)(key)
            (misplaced.add if annotated else misplaced.discard)(key)
            self._offer_changed(key)

    def _offer_changed(self, key: ServiceKey) -> None:
        if self.node_ports.enabled:
            self._republish(key)
        for companion in self._companions_of(key):
            self._enqueue(companion)

    def _companions_of(self, key: ServiceKey) -> Iterator[Companion]:
        """Yield the companions that a service has or may need."""
        asked = self.health.name(key) is not None or key in self.health.on_exports
        for purpose, wanted in (Purpose.NODES, self.node_ports.enabled), (Purpose.HEALTH, asked):
            companion = Companion(key, purpose)
            if (
                wanted
                or self._index.existing(companion)
                or companion in self._warned
                or companion in self._errors
            ):
                yield companion

    def _routes_changed(self, keys: Collection[ServiceKey]) -> None:
        if self._index.owners:
            for key in keys:
                self._attempt("switching the health Service", self._route_changed, key)

    def _attempt(self, task: str, work: Callable[[ServiceKey], object], key: ServiceKey) -> object:
        return self._inventory.defects.attempt(task, key, partial(work, key))

    def _is_awaited(self, key: ServiceKey) -> bool:
        def is_awaited(key: ServiceKey) -> bool:
            self._check_readable(key)
            return self.node_ports.is_awaited(key)

        return bool(self._attempt("planning node ports", is_awaited, key))

    def _check_readable(self, key: ServiceKey) -> None:
        """Raise the defect of a node companion, whose slices give the service its endpoints."""
        self._cluster.local(key._replace(name=node_companion_name(key.name))).checked()

    def _route_changed(self, key: ServiceKey) -> None:
        if self.health.exists(key):
            traffic = self.health.traffic(key)
            companion = Companion(key, Purpose.HEALTH)
            if traffic.drained or not traffic.weight or self.health.is_failing(key):
                self._enqueue(companion, Priority.REROUTE)

    def _enqueue(self, companion: Companion, priority: Priority = Priority.LIVE) -> None:
        if self._started:
            self._queue.add(companion_key(companion), priority=priority)

    # ---- running -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Queue every companion, and then store the node ports. The cluster must be listed."""
        ports = self.node_ports.known_ports
        await ports.load()
        self._started = True
        if self.node_ports.enabled:
            purposes = {companion.purpose for companion in self._index.owners.values()}
            nodes = self.node_ports.nodes
            names = nodes.begin(ports.exempt_nodes, was_publishing=Purpose.NODES in purposes)
            self._nodes_changed(names, refused=False)
        keys = {*self._index.shapes, *self.health.on_exports, *ports.keys()}
        keys.update(companion.service for companion in self._index.owners.values())
        for number, key in enumerate(sorted(keys), 1):
            self._attempt("queueing companions", self._enqueue_first, key)
            if number % _STEP == 0:
                await give_way()
        await ports.save()

    def _enqueue_first(self, key: ServiceKey) -> None:
        awaited = self.node_ports.enabled and self._is_awaited(key)
        for companion in self._companions_of(key):
            self._enqueue(companion, Priority.LIVE if awaited else Priority.BULK)

    async def prepared(self) -> None:
        """Wait until the node companions work, so that the first state lacks no service."""
        if not self.node_ports.enabled:
            return
        progress_at = self._clock.monotonic()
        # Until then, it is not known which Nodes may be published.
        while not self._started and self._clock.monotonic() - progress_at < _STALLED_SECONDS:
            await self._clock.sleep(_POLL_SECONDS / 10)
        awaited = sorted(self._index.shapes)
        waited = False
        while self._clock.monotonic() - progress_at < _STALLED_SECONDS:
            remaining = []
            for number, key in enumerate(awaited, 1):
                refused = self._refusal(Companion(key, Purpose.NODES)) is not None
                if not refused and self._is_awaited(key):
                    remaining.append(key)
                if number % _STEP == 0:
                    await give_way()
            if not remaining:
                await self._clock.sleep(SETTLE_SECONDS if waited else 0.0)
                return
            if len(remaining) < len(awaited):
                progress_at = self._clock.monotonic()
            awaited = remaining
            waited = True
            await self._clock.sleep(_POLL_SECONDS)

    def review(self) -> None:
        """Apply the changes that time causes; called on every tick."""
        node_ports = self.node_ports
        now = self._clock.monotonic()
        node_ports.review()
        for companion in node_ports.pop_due():
            self._enqueue(companion)
        self._review_pod_cidrs(now)
        exporter = self._exporter.get()
        if exporter.synced.is_set():
            for _ in range(min(len(node_ports.unneeded), _STEP)):
                exporter.reconcile(key := node_ports.unneeded.pop())
                node_ports.retirement.begin(key, now)
        for key in node_ports.retirement.review(now):
            self._enqueue(Companion(key, Purpose.NODES), Priority.BULK)
        # A silent cluster need not change any route.
        if (inputs := (self.health.current, self.health.silent())) != self._health_inputs:
            self._health_inputs = inputs
            for key in sorted(filter(self.health.name, self._index.shapes)):
                self._enqueue(Companion(key, Purpose.HEALTH), Priority.REROUTE)

    def _review_pod_cidrs(self, now: float) -> None:
        """Pass the pod CIDRs to routing, and refresh its warnings now and then as Nodes change."""
        inventory = self._inventory
        inventory.in_pod_cidr = self.node_ports.nodes.in_pod_cidr
        checked, at = self._cidrs_checked
        if inventory.in_pod_cidr is not checked and now >= at + _RECHECK_SECONDS:
            self._cidrs_checked = inventory.in_pod_cidr, now
            written = set[ServiceKey]().union(*inventory.written_clusters().values())
            self._queue.add_all(sorted(written), priority=Priority.BULK)

    def published(self, local: LocalService) -> LocalService:
        """Return a service as other clusters should see it."""
        if local.export is None:
            return local
        if self.health.exists(local.key):
            local = with_property(local, properties.HEALTH_SERVICE.name, value=True)
        if not self.node_ports.enabled:
            return local
        self._check_readable(local.key)
        first = not self._exporter.get().synced.is_set()
        return self.node_ports.published(local, first=first)

    # ---- writing -------------------------------------------------------------------------------

    def plan(self, companion: Companion) -> list[SliceChange]:
        """Return the writes and Events for one companion."""
        (key, purpose) = companion
        refusal = self._refusal(companion)
        if purpose is Purpose.NODES:
            plan = self.node_ports.plan(key, self._errors.get(companion))
        elif self.has_check(key):
            plan = self.health.plan(key)
        else:
            return []
        if not self._may_export(key.namespace):
            plan = CompanionPlan(self._undoing(companion, plan.changes))
        gave_up_ports = refusal is None and self._refusal(companion) is not None
        writes = any(change.kind == "Service" for change in plan.changes)
        warnings = list(plan.warnings)
        if not writes or gave_up_ports:
            self._forget_error(companion)
        elif refusal is not None and not isinstance(refusal, NamespaceUnavailableError):
            effect = self._effects[companion]
            warnings.append(Remark("CompanionRefused", f"{effect}: {refusal}.", topic=effect))
        (self._warned.add if warnings else self._warned.discard)(companion)
        self._planner.warn(key, purpose, warnings)
        shape = self._index.shapes.get(key)
        reports = (
            [ServiceReport("v1", "Service", shape.uid, warnings, None)]
            if shape and warnings
            else []
        )
        return [*plan.changes, *self._events[purpose].plan(key, reports, moved=False)]

    def _undoing(self, companion: Companion, changes: Sequence[SliceChange]) -> list[SliceChange]:
        """Keep only the writes that undo this agent's work in a namespace that is now excluded.

        They close its node ports and let its failing checks pass. A health Service stays, because
        a load balancer may still use it.
        """
        existing = self._index.existing(companion)
        ours = {
            name: manifest
            for name, manifest in existing.items()
            if self._sources.has_written(manifest)
        }
        if companion.purpose is Purpose.NODES:
            return list(changes) if ours else []
        failing = {name for name, manifest in ours.items() if is_failing(manifest)}
        return [
            change for change in changes if change.op is ChangeOp.UPDATE and change.name in failing
        ]

    def has_check(self, key: ServiceKey) -> bool:
        """Whether this agent manages health companions for a service; shadow mode does not."""
        return not self._shadow or self._planner.renderer.writes(key)

    def _refusal(self, companion: Companion) -> ClusterError | None:
        """Return the error of the last write, unless a retry is expected to succeed."""
        error = self._errors.get(companion)
        throttled = isinstance(error, ClusterUnavailableError) and error.retry_after > 0
        if error is None or error.code in _TRANSIENT or throttled:
            return None
        return None if self.node_ports.is_reclaiming(companion, error) else error

    async def apply(
        self, others: Callable[[SliceChange], Awaitable[None]], change: SliceChange
    ) -> None:
        """Write companions, their slices and Events to the source; pass the rest to ``others``."""
        companion = companion_of(change.manifest) if change.kind == "Service" else None
        if companion is None:
            ours = change.kind == "Event" or is_handover(change.manifest)
            await (self._cluster.apply if ours else others)(change)
            return
        try:
            await self._cluster.apply(change)
        except ClusterError as error:
            self._errors[companion] = error
            self._effects[companion] = self._effect(companion, change)
            self.failed_writes += not isinstance(error, NamespaceUnavailableError)
            raise
        self._forget_error(companion)

    def _forget_error(self, companion: Companion) -> None:
        self._errors.pop(companion, None)
        self._effects.pop(companion, None)

    def _effect(self, companion: Companion, change: SliceChange) -> str:
        effect = f"Service {change.name} cannot be {change.op.value}d"
        observed = self._index.existing(companion).get(change.name)
        if companion.purpose is Purpose.NODES and (result := consequence(change, observed)):
            return f"{effect}, so {result}"
        return effect

    # ---- reporting -----------------------------------------------------------------------------

    def notes(self, key: ServiceKey) -> Iterator[str]:
        """Describe a service's companions for ``explain``."""
        if not self._may_export(key.namespace):
            return
        yield from self.node_ports.notes(key)
        if self.has_check(key):
            yield from self.health.notes(key)
        elif self.health.name(key) is not None:
            yield f"{HEALTH_SERVICE} has no effect while target.mode is shadow"

    def pending(self, services: Collection[ServiceKey]) -> dict[ServiceKey, ClusterError | None]:
        """Return the services whose health check has yet to be failed, each with its last error."""
        health = self.health
        checks = (key for key in services if health.exists(key) and self.has_check(key))
        return {
            key: self._errors.get(Companion(key, Purpose.HEALTH))
            for key in checks
            if not health.is_failing(key)
            and (switch := health.switch(key)).set_aside
            and (switch.failing or not health.current)
        }

    def problems(self) -> list[Problem]:
        """Report problems of the whole cluster. The plan writer reports refused writes."""
        return [*self.node_ports.problems(), *self.annotations.problems()]
