"""Runs the routing function for an agent and announces when routes may have changed.

Routes are computed on demand. Only their summaries are stored, for hysteresis and diagnostics.

Every method finishes its update before it announces it, because announcing reads the same state.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from math import inf
from typing import NamedTuple

import structlog

from clusters.model import Endpoints, Priority, Remark, ServiceKey
from clusters.runtime.clock import Clock, pop_due
from clusters.runtime.defects import Defects
from replicator.failover.controllers.changed_copies import Copies
from replicator.failover.controllers.inventory import Inventory
from replicator.failover.controllers.probe_results import NO_RESULTS, ProbeResults
from replicator.failover.controllers.route_inputs import RouteInputs
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.decide import route
from replicator.failover.routing.history import RouteHistory
from replicator.failover.routing.model import (
    PULLED_OUTPUTS,
    DataPath,
    Inputs,
    Memory,
    Output,
    Place,
    Reachability,
    Route,
    RouteOutcome,
    Summary,
)
from replicator.failover.routing.staleness import Policy
from replicator.late import Late

STARTUP_SECONDS = 30.0
"""The longest wait for missing clusters before routes are served to discovery clients."""
_DARK_SECONDS = 5.0
"""Two missed heartbeats show that an unreachable cluster does not merely block probes."""
_REFRESHES = 25
"""Summaries of xDS and discovery routes refreshed per review. Clients do not wait for these.

On a busy node, a much longer step counts as a stall, after which the Lease fence holds all writes.
"""
_log = structlog.get_logger()

type Reroute = Callable[[Collection[ServiceKey], str, Priority | None], None]
"""Takes services to write again, the cluster that caused it ("" for none) and a priority hint."""
type CopiesChanged = Callable[[Collection[ServiceKey], Copies], None]


class NodeIndex:
    """The nodes as of each service's last read. A service that has changed is read again anyway."""

    def __init__(self) -> None:
        self._nodes: dict[str, dict[ServiceKey, tuple[str, ...]]] = {}
        """By cluster. Tuples of interned names take eight bytes for each node of a service."""
        self._unknown: dict[ServiceKey, set[str]] = {}
        """The clusters whose endpoints come from our own slices, which do not record nodes."""

    def update(self, view: ServiceView) -> None:
        """Record the nodes of a service."""
        self.discard(view.key)
        for cluster, endpoints in (*view.remote.items(), (view.cluster, view.local.endpoints)):
            if nodes := Endpoints.of(endpoints).nodes:
                self._nodes.setdefault(cluster, {})[view.key] = nodes
        if clusters := view.incomplete(view.slices):
            self._unknown[view.key] = clusters

    def discard(self, key: ServiceKey) -> None:
        """Forget a service."""
        self._unknown.pop(key, None)
        for services in self._nodes.values():
            services.pop(key, None)  # rule node index

    def services_on(self, cluster: str, nodes: Iterable[str]) -> set[ServiceKey]:
        """Return the services that have an endpoint on one of these nodes of a cluster."""
        wanted = frozenset(nodes)
        services = self._nodes.get(cluster, {})
        return {key for key, own in services.items() if not wanted.isdisjoint(own)}

    def services_on_unknown_nodes(self, cluster: str) -> set[ServiceKey]:
        """Return the services whose endpoints in a cluster are known only from our own slices."""
        return {key for key, clusters in self._unknown.items() if cluster in clusters}


class Preview(NamedTuple):
    """A route, the inputs that it was computed from, and warnings about the policy."""

    route: Route
    inputs: Inputs
    warnings: list[Remark]


class Router:
    """Implements :class:`~replicator.failover.routing.source.RouteSource`."""

    def __init__(
        self, inventory: Inventory, clock: Clock, reroute: Reroute, *, restored: Callable[[], bool]
    ) -> None:
        """``restored()`` says whether the checkpoint is applied. No route is served before that."""
        self.inventory = inventory
        self.inputs = RouteInputs(inventory, clock.monotonic, restored)
        self._clock = clock
        self._reroute = reroute
        self._serve_at = clock.monotonic() + STARTUP_SECONDS
        self.current = False
        self._restored = restored
        self.summaries: dict[ServiceKey, dict[Output, Summary]] = {}
        """The latest route of every output that is written or was requested."""
        self.history = RouteHistory(clock.wall_ns)
        self.nodes = NodeIndex()
        self.discards_probes = Late[Callable[[], bool]]("prober")
        """Whether the prober is unable to find outages. The prober needs this router first."""
        self._subscribers: list[Callable[[Collection[ServiceKey]], None]] = []
        self._copy_subscribers: list[CopiesChanged] = []
        self._output_subscribers: list[Callable[[Collection[ServiceKey]], None]] = []
        self.on_route: Callable[[Output, Inputs, Route], None] | None = None
        """Is called with each route that :meth:`evaluate` records."""
        self._due: dict[ServiceKey, float] = {}
        self._outdated: dict[ServiceKey, None] = {}
        self._overlaps: dict[ServiceKey, set[str]] = {}
        self._stale_since: dict[str, int] = {}

    @property
    def defects(self) -> Defects:
        """The agent's contained errors."""
        return self.inventory.defects

    def services(self) -> Collection[ServiceKey]:
        """Return every service that has a route."""
        return self.inventory.services()

    def route(self, key: ServiceKey, output: Output) -> Route:
        """Return the current route of a service."""
        view = self.read(key)
        return replace(self.evaluate(view, output)[0], ports=view.declared_ports)

    @property
    def loaded(self) -> bool:
        """Whether the local cluster and the decisions are known, even if a peer is missing."""
        is_complete = self.inventory.listed and not self.inventory.lacks_custom_resources
        return is_complete and self._restored()

    def read(self, key: ServiceKey) -> ServiceView:
        """Return the current state of a service, and drop history that has become obsolete."""
        view = self.inventory.read(key)
        self.inputs.prune(view)
        exists = view.outputs or view.remote or view.slices or view.local.routed is not None
        summaries = self.summaries.pop(key, {})
        kept = {
            output: summaries[output]
            for output in (*view.outputs, *PULLED_OUTPUTS)
            if exists and output in summaries
        }
        if kept:
            self.summaries[key] = kept
        if len(kept) < len(summaries):
            self.history.note_removal(key, summaries.keys() - kept.keys())
        if exists:
            self.nodes.update(view)
        else:
            self.nodes.discard(key)
            self.history.discard(key)
            if self.current:
                self.inputs.writers.forget(key)
        return view

    def preview(self, view: ServiceView, output: Output) -> Preview:
        """Return the route that :meth:`evaluate` would choose now, without recording it."""
        now = self._clock.monotonic()
        inputs, warnings = self.inputs.of(view, output)
        previous = self.summaries.get(view.key, {}).get(output)
        if previous is None:
            previous = Summary(
                since=now, memory=Memory(self._inherited_holds(view, output, inputs))
            )
        return Preview(route(inputs, previous, now), inputs, warnings)

    def _inherited_holds(
        self, view: ServiceView, output: Output, inputs: Inputs
    ) -> dict[Place, float]:
        """Return the failback holds of an output's first route, which a restart must not end.

        A ready slice shows a failover unless it has members of a database, which always stay ready.
        A route that is not written takes only the running holds of the written one, whose policy
        can differ: plain slices, for example, are ready in every cluster.
        """
        if not output.is_pulled:
            ready = (own_slice for own_slice in view.slices_of(output) if own_slice.has_ready)
            places = (
                Place(own_slice.cluster, str(own_slice.manifest.get("addressType")))
                for own_slice in ready
            )
            return {place: inf for place in places if place.cluster not in inputs.members}
        if not view.outputs:
            return {}
        written = self.summaries.get(view.key, {}).get(view.outputs[0])
        holds = (written or self.preview(view, view.outputs[0]).route.summary).memory.holds
        return {place: until for place, until in holds.items() if until < inf}

    def outputs(self, view: ServiceView) -> tuple[Output, ...]:
        """Return the outputs of a service that are written, then those that were requested."""
        return tuple(dict.fromkeys((*view.outputs, *self.summaries.get(view.key, ()))))

    def evaluate(self, view: ServiceView, output: Output) -> tuple[Route, list[Remark]]:
        """Route one output and record the result. Also returns warnings about the policy."""
        key = view.key
        result, inputs, warnings = self.preview(view, output)
        summaries = self.summaries.pop(key, {})
        previous = summaries.pop(output, None)
        # Routes from incomplete inputs must not become history, or a restart would cause failovers.
        complete = output in view.outputs or self.current
        if complete and (result.clusters or output in {Output.GLOBAL, Output.IMPORT}):
            summaries[output] = result.summary
        if summaries:
            self.summaries[key] = summaries
        if output in summaries or (complete and previous is not None):
            # The outputs of a service would otherwise repeat each other's verdicts.
            if output is min(view.outputs or summaries, default=output):
                self.history.note_verdicts(result, inputs.conditions)
            self.history.note_route(result, output, previous)
            if self.on_route is not None:
                self.on_route(output, inputs, result)
        if summaries.keys() & PULLED_OUTPUTS == {output}:
            self._outdated.pop(key, None)
        review_at = min(result.summary.review_at, view.names_review_at, view.writer_review_at)
        if review_at < self._due.get(key, inf):
            self._due[key] = review_at  # rule held route
        if new := view.overlaps.keys() - self._overlaps.get(key, ()):
            self._overlaps.setdefault(key, set()).update(new)
            self._announce_copies((key,), None)
        if previous is None and output in summaries and output.is_pulled:
            self.touch((key,), () if view.outputs else None, rerouted=False)
        return result, warnings

    def subscribe(self, changed: Callable[[Collection[ServiceKey]], None]) -> None:
        """Call ``changed`` with services whose routes may have changed."""
        self._subscribers.append(changed)

    def subscribe_to_outputs(self, changed: Callable[[Collection[ServiceKey]], None]) -> None:
        """Also call ``changed`` after each write, and when a client first requests a service."""
        self._subscribers.append(changed)
        self._output_subscribers.append(changed)

    def subscribe_to_copies(self, changed: CopiesChanged) -> None:
        """Call ``changed`` with services, and the clusters whose endpoints may have changed."""
        self._copy_subscribers.append(changed)

    def touch(
        self, keys: Collection[ServiceKey], copies: Copies = None, *, rerouted: bool = True
    ) -> None:
        """Announce that inputs of these services changed, or if not ``rerouted``, only slices."""
        known = self.summaries
        pulled = (key for key in keys if key in known and known[key].keys() & PULLED_OUTPUTS)
        self._outdated |= dict.fromkeys(sorted(pulled) if rerouted else ())  # rule pulled route
        for key in keys:
            if key not in known:
                # A service without a route may never be read again, so drop what a query has left.
                self.nodes.discard(key)
                self.inventory.remote_view.forget_deleted(key)
        for changed in self._subscribers if rerouted else self._output_subscribers:
            changed(keys)
        self._announce_copies(keys, copies)

    def _announce_copies(self, keys: Collection[ServiceKey], copies: Copies) -> None:
        for changed in self._copy_subscribers:
            changed(keys, copies)

    def review(self) -> None:
        """Apply the changes that time causes; call several times a second."""
        inventory = self.inventory
        now = self._clock.monotonic()
        self.review_clusters()
        if inventory.has_cilium:
            self._review_dark_clusters(now)
        due: set[ServiceKey] = set()
        pods = inventory.source.pods().keys()
        for key in [key for key, addresses in self._overlaps.items() if not pods >= addresses]:
            del self._overlaps[key]
            due.add(key)  # rule overlap
        fresh = inventory.remote_view.heard_at().keys() - inventory.staleness.unheard
        stale = set(inventory.staleness.silent_since)
        due |= inventory.reused.review(stale, fresh - stale)
        self._announce_copies(due, None)
        due.update(pop_due(self._due, now))
        if due:
            self._reroute(due, "", None)
        for _ in range(min(len(self._outdated), _REFRESHES)):
            del self._outdated[key := next(iter(self._outdated))]
            self.defects.attempt("routing", key, partial(self._refresh, key))

    def _review_dark_clusters(self, now: float) -> None:
        inventory = self.inventory
        before = inventory.dark
        silence = inventory.staleness.silence
        inventory.dark = frozenset(
            name for name in inventory.unreachable if silence.is_silent(name, _DARK_SECONDS, now)
        )
        for cluster in sorted(before ^ inventory.dark):
            self._reroute(inventory.services_of(cluster), cluster, None)

    def _refresh(self, key: ServiceKey) -> None:
        view = self.read(key)
        for output in self.summaries.get(key, {}).keys() & PULLED_OUTPUTS:
            self.evaluate(view, output)

    def review_clusters(self) -> None:
        """Reroute the services of clusters that went stale, resumed or were forgotten."""
        inventory = self.inventory
        now = self._clock.monotonic()
        changed = inventory.review(now)
        # Any read ends a deferral that has run out, after which nothing would write its removal.
        if released := inventory.withdrawals.review(now):
            self._announce_copies(released, None)
            self._reroute(released, "", None)
        for cluster in changed:
            _log.info("cluster_staleness_changed", cluster=cluster)
            services = inventory.services_of(cluster)
            # The cluster's export may start or cease to count for the ports of an import.
            self._announce_copies(services, None)
            if cluster in (stale := inventory.staleness.silent_since):
                self._reroute_urgently(services, cluster, stale)
            else:
                self._reroute(services, cluster, None)
        if not self.current and self.loaded:
            known = {*inventory.remote_view.heard_at(), *inventory.written_clusters()}
            missing = inventory.remote_view.expected() - known
            # Slices and the journal do not cover every service that a client may request.
            awaited = inventory.staleness.unconfirmed - inventory.unreachable
            is_informed = not awaited and all(map(inventory.remote_view.dropped, missing))
            if is_informed or now >= self._serve_at:
                self.current = True
                self.touch(())

    @property
    def sets_clusters_aside(self) -> bool:
        """Whether any cluster may be set aside, so that local endpoints affect plain slices."""
        inventory = self.inventory
        is_stale = inventory.staleness.silent_since or inventory.stale_policies() - {Policy.AVOID}
        decided = inventory.remote_view.rules.settings or is_stale
        return bool(decided or self.inputs.results)

    # ---- probes and checkpoints ----------------------------------------------------------------

    @property
    def paths(self) -> Mapping[str, DataPath]:
        """The latest probe results. A cluster that is left out is unverified."""
        return self.inputs.paths

    def reported_path(self, cluster: str) -> DataPath | None:
        """Return a cluster's probe results as far as operators can rely on them."""
        path = self.paths.get(cluster)
        if path is None or path.state is not Reachability.REACHABLE:
            return path
        if self.discards_probes.get()():
            detail = "this agent keeps stalling, and discards failed probes"
            return replace(path, state=Reachability.UNVERIFIED, since_ns=0, detail=detail)
        return path

    def set_paths(self, paths: Mapping[str, DataPath]) -> None:
        """Replace all probe results and reroute the services that they affect."""
        before = self.paths
        former = self.inputs.results
        self.inputs.set_paths(paths)
        results = self.inputs.results
        self.inventory.unreachable = frozenset(
            cluster for cluster in results if results[cluster].common.unreachable
        )
        for cluster in sorted({*before, *paths}):
            old, new = former.get(cluster, NO_RESULTS), results.get(cluster, NO_RESULTS)
            if old is not new and (affected := self._affected(cluster, old, new)):
                if old.acts or new.acts:
                    self._reroute_urgently(affected, cluster)
                else:
                    self._reroute(affected, cluster, None)
            old_path, new_path = before.get(cluster, DataPath()), paths.get(cluster, DataPath())
            if old_path is not new_path and cluster in self.inventory.staleness.silent_since:
                self._follow_outdated(cluster, old_path, new_path)
            if old_path.band != new_path.band:
                self._reroute(self.inputs.policies.by_distance(), cluster, None)

    def _follow_outdated(self, cluster: str, old: DataPath, new: DataPath) -> None:
        """Reroute the services of a stale cluster whose list probes now judge differently."""
        services = self.inventory.services_of(cluster)
        changed = {key for key in services if old.distrusts_list(key) != new.distrusts_list(key)}
        if changed:
            self._reroute(changed, cluster, None)

    def _reroute_urgently(
        self, services: set[ServiceKey], cluster: str, stale: Collection[str] = ()
    ) -> None:
        """Put the services first that may have no working endpoint without this cluster.

        The others can then be written as they are planned, and need not be planned twice.
        Those that only keep the cluster on standby come last.
        """
        suspect = self.inventory.unreachable | {cluster, *stale}
        served = {key for key in services if self._is_served_outside(key, suspect)}
        self._reroute(services - served, cluster, Priority.RESTORE)
        using = {key for key in served if self._wants(key, cluster)}
        self._reroute(using, cluster, Priority.REROUTE)
        self._reroute(served - using, cluster, Priority.LIVE)

    def _wants(self, key: ServiceKey, cluster: str) -> bool:
        """Whether a service sends traffic to a cluster, or would but for a fault."""
        routes = self.summaries[key].values()
        return any(cluster in summary.active or cluster in summary.causes for summary in routes)

    def _is_served_outside(self, key: ServiceKey, clusters: frozenset[str]) -> bool:
        routes = self.summaries.get(key, {}).values()
        return bool(routes) and all(
            summary.outcome is not RouteOutcome.LAST_RESORT
            and not clusters.issuperset(summary.active)
            for summary in routes
        )

    def _affected(self, cluster: str, old: ProbeResults, new: ProbeResults) -> set[ServiceKey]:
        """Return the services whose routes may change with a cluster's probe results."""
        services = old.differing(new)
        if services is None:
            services = self.inventory.services_of(cluster)
        if nodes := old.differing_nodes(new):
            services |= self.nodes.services_on(cluster, nodes)
            services |= self.nodes.services_on_unknown_nodes(cluster)
            if cluster == self.local_cluster and not self.inventory.settings.mcs:
                # Plain slices are not planned for a local change, so the index may be outdated.
                services |= self.inventory.services_of(cluster)
        return services

    def set_link_bands(self, bands: Mapping[str, int]) -> None:
        """Replace the distances that are used where probes have measured none."""
        if bands != self.inputs.link_bands:
            self.inputs.link_bands = bands
            self._reroute(self.inputs.policies.by_distance(), "", None)

    @property
    def local_cluster(self) -> str:
        """The name of the agent's own cluster."""
        return self.inventory.settings.cluster

    def stale_since(self) -> dict[str, int]:
        """Return when each stale cluster was last heard, in Unix nanoseconds."""
        now = self._clock.monotonic()
        wall_ns = self._clock.wall_ns()
        self._stale_since = {
            cluster: self._stale_since.get(cluster) or wall_ns - int((now - since) * 1e9)
            for cluster, since in self.inventory.staleness.silent_since.items()
        }
        return dict(self._stale_since)

    def restore_stale(self, stale_since: Mapping[str, int]) -> None:
        """Continue from the :meth:`stale_since` of a previous leader."""
        now = self._clock.monotonic()
        wall_ns = self._clock.wall_ns()
        self._stale_since = dict(stale_since)
        ages = {cluster: max(0, wall_ns - at) * 1e-9 for cluster, at in stale_since.items()}
        self.inventory.staleness.restore({cluster: now - age for cluster, age in ages.items()})
        self.review_clusters()
