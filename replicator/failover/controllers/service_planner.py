"""Routes a service and turns the routes into writes, which the plan writer then executes."""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from clusters.model import ExportValidity, Priority, Remark, ServiceKey, SliceChange
from clusters.names import API_VERSION, IMPORT_KIND
from clusters.runtime.clock import Clock
from clusters.runtime.defects import Guard
from clusters.runtime.problem import Problem
from clusters.runtime.work_queue import WorkQueue
from replicator.failover.controllers.changed_copies import Copies, ObjectChange, OwnObjects
from replicator.failover.controllers.inventory import Inventory
from replicator.failover.controllers.moved_addresses import with_moves_marked
from replicator.failover.controllers.notices.coverage_gaps import CoverageGaps
from replicator.failover.controllers.notices.events import Events, ServiceReport
from replicator.failover.controllers.notices.service_warnings import (
    address_warnings,
    foreign_import_warning,
    import_warnings,
    pod_cidr_warnings,
    service_warnings,
)
from replicator.failover.controllers.renderers import Renderer, RoutedService, rendered_endpoints
from replicator.failover.controllers.router import Router
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.controllers.switches import WriteCheck, follows_routes
from replicator.failover.controllers.unexported_imports import Retention, UnexportedImports
from replicator.failover.controllers.write_order import is_leaving, reaches
from replicator.failover.routing.applicability import moves_local_clients
from replicator.failover.routing.model import Output, Route
from replicator.failover.routing.withdrawals import described
from replicator.units import listed


class ServicePlanner:
    """Determines the objects that the target should have, and queues services when they change."""

    def __init__(
        self,
        inventory: Inventory,
        queue: WorkQueue[ServiceKey],
        clock: Clock,
        *,
        renderer: Renderer,
        restored: Callable[[], bool],
    ) -> None:
        """``queue`` is the plan writer's. For ``restored``, see :class:`Router`."""
        self.inventory = inventory
        self.withdrawals = inventory.withdrawals
        self.router = Router(inventory, clock, self._reroute, restored=restored)
        self.renderer = renderer
        self.warnings: dict[ServiceKey, list[Remark]] = {}
        """The current warnings of each service that has any."""
        self._warnings: dict[ServiceKey, dict[str, Sequence[Remark]]] = {}
        self.foreign_imports: set[ServiceKey] = set()
        """The services that are not imported, because another controller has their import."""
        self.rerouting: set[ServiceKey] = set()
        """Services that may still have to move traffic away from an excluded cluster."""
        self._queue = queue
        self._clock = clock
        self._events = Events(clock)
        self._gaps = CoverageGaps()
        self._unexported = UnexportedImports()
        self._objects = OwnObjects(renderer)

    def reroute(
        self, services: Collection[ServiceKey], whose: str = "", priority: Priority | None = None
    ) -> None:
        """Update every output of these services. ``whose`` is the only cluster that changed."""
        self._reroute(services, whose, priority, copies=(whose,) if whose else None)

    def _reroute(
        self,
        services: Collection[ServiceKey],
        whose: str,
        priority: Priority | None,
        copies: Copies = (),
    ) -> None:
        self.router.touch(services, copies)
        if self.inventory.target is not None:
            written = sorted(
                self.inventory.defects.select("queueing", self.inventory.may_import, services)
            )
            if not whose:
                self.rerouting.update(written)
            self._queue.add_all(written, whose, priority)

    def owned_changed(self, key: ServiceKey) -> None:
        """Check a service again because one of our objects changed, unless that was planned."""
        change = ObjectChange(None, is_expected=False)
        with Guard():  # The plan meets the same bug, and reports it.
            change = self._objects.changed(key, self.inventory.owned(key))
        self.router.touch((key,), change.copies, rerouted=not change.is_expected)
        if not change.is_expected:
            self._queue.notice(key)

    def review(self) -> None:
        """Queue the services whose routes, Events or deletions have become due."""
        self.inventory.defects.step("reviewing routes", self.router.review)
        self.inventory.defects.step("scheduling Events and deletions", self._queue_due)

    def _queue_due(self) -> None:
        now = self._clock.monotonic()
        self._queue.add_all([*self._unexported.due(now), *self._gaps.due(now)])
        self._queue.add_all(self._events.due())

    def plan(
        self, key: ServiceKey, refusal: str = "", again: Callable[[], None] | None = None
    ) -> Sequence[SliceChange]:
        """Return the changes that a service needs, in write order."""
        view = self.router.read(key)
        self.foreign_imports.discard(key)
        if view.yields_import and self.renderer.writes(key):
            self.foreign_imports.add(key)
        results = {output: self.router.evaluate(view, output) for output in view.outputs}
        routes = {output: route for output, (route, _) in results.items()}
        retention = self._unexported.retention(view, self._clock.monotonic())
        probed = self.router.inputs.results
        impaired = [name for name in probed if probed[name].common.unreachable_zones]
        lost_policy = self.router.inputs.policies.lost_policy(view) if view.imported else None
        routed = RoutedService(
            view, routes, view.owned, refusal, again, retention.keep, impaired, lost_policy
        )
        changes = self.renderer.render(routed)
        # A new leader's first plans precede the discovery of Cilium.
        if changes and self.inventory.has_cilium is not False:
            changes = with_moves_marked(changes, view.owned)
        moved = any(change.priority <= Priority.REROUTE for change in changes)
        leaving = (is_leaving(routes[output], view.slices_of(output)) for output in routes)
        if not moved and not (changes and any(leaving)):
            self.rerouting.discard(key)
        self._objects.planned(view, changes, follow_up=bool(refusal) or key in self.rerouting)
        settings = self.inventory.settings
        if not settings.mcs or not settings.namespaces.admits_service(key):
            return changes
        gaps = self._gaps.warnings(view, routes.items(), self._clock.monotonic())
        for output, gap in gaps.items():
            results[output] = routes[output], [*results[output][1], gap]
        reports = self._reports(view, results, retention)
        self.warn(key, "routes", [warning for report in reports for warning in report.warnings])
        events = [] if settings.files else self._events.plan(key, reports, moved=moved)
        return [*changes, *events] if self.renderer.writes(key) else changes

    def recheck(self, key: ServiceKey) -> WriteCheck | None:
        """Return a check of the last plan's writes against the current routes, without slicing.

        The result is None if other writes may have to come first: traffic has moved since that
        plan, or clients have no endpoint yet where it should go.
        """
        view = self.inventory.read(key)
        planned = self.router.summaries.get(key, {})
        if not view.outputs:
            return None
        routes = {output: self.router.preview(view, output).route for output in view.outputs}
        for output, route in routes.items():
            slices = view.slices_of(output)
            local = moves_local_clients(view.local, output)
            is_served = reaches(route.active, route, slices, writes_local=local)
            if not is_served or route.summary != planned.get(output):
                return None
        return partial(follows_routes, rendered_endpoints(RoutedService(view, routes, view.owned)))

    def warn(self, key: ServiceKey, topic: str, warnings: Sequence[Remark]) -> None:
        """Replace a service's warnings about one topic."""
        topics = self._warnings.pop(key, {}) | {topic: warnings}
        self.warnings.pop(key, None)
        if current := [warning for of_topic in topics.values() for warning in of_topic]:
            self._warnings[key] = topics
            self.warnings[key] = list(dict.fromkeys(current))

    def _reports(
        self,
        view: ServiceView,
        results: Mapping[Output, tuple[Route, list[Remark]]],
        retention: Retention,
    ) -> list[ServiceReport]:
        """Describe the Service and the ServiceImport, as far as they exist and concern us."""
        addresses = list(address_warnings(view, self.inventory.remote_view.rejected(view.key)))
        addresses += pod_cidr_warnings(view, self.inventory.in_pod_cidr)
        reports = []
        own = list(service_warnings(view))
        if Output.GLOBAL in results:
            route, warnings = results[Output.GLOBAL]
            warnings = [*own, *warnings, *addresses]
            reports.append(ServiceReport("v1", "Service", view.local.uid, warnings, route.summary))
        elif own and (view.local.uid or self._is_declared_in_file(view)):
            reports.append(ServiceReport("v1", "Service", view.local.uid, own, None))
        if view.imported is None:
            return reports
        is_foreign = view.key in self.foreign_imports
        if (manifest := view.imported.foreign if is_foreign else view.imported.manifest) is None:
            return reports
        version = manifest.get("apiVersion", API_VERSION)
        uid = manifest["metadata"].get("uid", "")
        if is_foreign:
            warnings = [foreign_import_warning(manifest)]
            reports.append(ServiceReport(version, IMPORT_KIND, uid, warnings, None))
        elif view.imported.unexported:
            # The last export was withdrawn on purpose, which is not an outage.
            reports.append(ServiceReport(version, IMPORT_KIND, uid, retention.warnings, None))
        elif Output.IMPORT in results:
            route, warnings = results[Output.IMPORT]
            warnings = [*import_warnings(view), *warnings, *addresses]
            reports.append(ServiceReport(version, IMPORT_KIND, uid, warnings, route.summary))
        return reports

    def _is_declared_in_file(self, view: ServiceView) -> bool:
        """Whether the Service exists, although it has no UID."""
        exists = view.local.export_validity is not ExportValidity.NO_SERVICE
        return exists and self.inventory.settings.files

    def problems(self) -> list[Problem]:
        """Report lost failover lists, unknown and unconfirmed clusters, and held withdrawals."""
        inventory = self.inventory
        problems = list(self.router.inputs.policies.lists.problems()) if self.router.loaded else []
        if inventory.target is None:
            return problems
        unknown = inventory.unknown_clusters()
        for cluster in unknown:
            services = listed([*map(str, sorted(inventory.services_of(cluster)))], 1)
            message = f"EndpointSlices of {services} come from cluster {cluster}, "
            message += "which no connected agent knows; a backup may have restored them"
            cure = self._unknown_cluster_cure(cluster)
            problems.append(Problem("unknown_cluster_slices", message, cure, clusters=(cluster,)))
        for cluster in sorted(inventory.staleness.doubtful.difference(unknown)):
            message = f"no update from {cluster} since startup; using its last known endpoints"
            cure = f"restore the connection to {cluster}; if it is down, "
            cure += f"`replicator impact {cluster}` shows what a drain would move"
            problems.append(Problem("view_unconfirmed", message, cure, clusters=(cluster,)))
        for key, cluster, removed, written in self.withdrawals.held:
            message = f"{cluster} was stale and then removed {removed} of {written} of {key}'s "
            message += "endpoints; the removal is deferred"
            cure = f"wait for guard.fresh_for; if all that {cluster} removed is really gone, "
            cure += f"run `replicator release {cluster}` in each cluster that reports this"
            problems.append(
                Problem("withdrawal_held", message, cure, clusters=(cluster,), services=(str(key),))
            )
        return problems

    def _unknown_cluster_cure(self, cluster: str) -> str:
        """Offer a drain, which applies in all clusters, only once every peer has been heard."""
        remote_view = self.inventory.remote_view
        heard_at = remote_view.heard_at()
        if unheard := sorted(peer for peer in remote_view.expected() if heard_at.get(peer) is None):
            return f"first restore the connection to {listed(unheard)}, which may know {cluster}"
        return (
            f"if {cluster} has left the clusterset and `replicator impact {cluster}` shows that no "
            f"service needs them, run `replicator drain {cluster}` to turn them off, "
            f"or, if it is to be rejected until you admit it, `replicator forget {cluster}`"
        )

    def release(self, cluster: str | None, key: ServiceKey | None) -> list[dict[str, object]]:
        """Apply deferred removals now and return them. None matches any cluster or service."""
        going = self.withdrawals.release(cluster, key)
        self.reroute({withdrawal.key for withdrawal in going})
        return [described(withdrawal) for withdrawal in going]
