"""Runs the routing function for an agent and announces when routes may have changed.

Routes are computed on demand. Only their summaries are stored, for hysteresis and diagnostics.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import NamedTuple

import structlog

from clusters.clock import Clock
from clusters.model import Endpoint, Endpoints, Fallback, Priority, Remark, ServiceKey
from clusters.names import texts
from clusters.policy import allows_probes
from clusters.reading.exports import PROBE_PROPERTY
from clusters.skipped_ports import skipping
from clusters.slices.published import ANNOTATION_PUBLISHED
from replicator.controllers.inventory import Inventory
from replicator.controllers.own_slices import serving_addresses
from replicator.controllers.probe_results import NO_RESULTS
from replicator.controllers.route_inputs import RouteInputs
from replicator.controllers.service_view import ServiceView
from replicator.controllers.skipped_ports import declared_as_skipped
from replicator.routing.applicability import moves_local_clients
from replicator.routing.decide import route
from replicator.routing.model import DataPath, Inputs, Output, Route, Summary

STARTUP_SECONDS = 30.0
"""The longest wait for missing clusters before routes are served to discovery clients."""
_PULLED = (Output.XDS, Output.DISCOVERY)
_REFRESHES = 200
"""Summaries of discovery routes refreshed per review, to bound the event-loop step."""
_log = structlog.get_logger()

Reroute = Callable[[Collection[ServiceKey], str, Priority | None], None]
"""Takes services to write again, the cluster that caused it ("" for none) and a priority hint."""


class Preview(NamedTuple):
    """A route, the inputs that it was computed from, and warnings about the policy."""

    route: Route
    inputs: Inputs
    warnings: list[Remark]


class Router:
    """Implements the interfaces in :mod:`replicator.routing.source`."""

    def __init__(
        self, inventory: Inventory, clock: Clock, reroute: Reroute, *, restored: Callable[[], bool]
    ) -> None:
        """``restored()`` says whether the checkpoint is applied. No route is served before that."""
        self.inventory = inventory
        self.inputs = RouteInputs(inventory)
        self._clock = clock
        self._reroute = reroute
        self._serve_at = clock.monotonic() + STARTUP_SECONDS
        self.current = False
        self._restored = restored
        self.summaries: dict[ServiceKey, dict[Output, Summary]] = {}
        """The latest route of every output that is written or was requested."""
        self._subscribers: list[Callable[[Collection[ServiceKey]], None]] = []
        self._due: dict[ServiceKey, float] = {}
        self._outdated: set[ServiceKey] = set()
        self._overlaps: dict[ServiceKey, set[str]] = {}
        self._stale_since: dict[str, int] = {}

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
        return self.inventory.listed and self._restored()

    def read(self, key: ServiceKey) -> ServiceView:
        """Return the current state of a service, and drop history that has become obsolete."""
        view = self.inventory.read(key)
        self.inputs.prune(view)
        exists = view.outputs or view.remote or view.slices or view.local.export is not None
        summaries = self.summaries.pop(key, {})
        kept = {o: summaries[o] for o in (*view.outputs, *_PULLED) if exists and o in summaries}
        if kept:
            self.summaries[key] = kept
        return view

    def preview(self, view: ServiceView, output: Output) -> Preview:
        """Return the route that :meth:`evaluate` would choose now, without recording it."""
        now = self._clock.monotonic()
        inputs, warnings = self.inputs.of(view, output)
        previous = self.summaries.get(view.key, {}).get(output) or _as_written(view, output, now)
        return Preview(route(inputs, previous, now), inputs, warnings)

    def outputs(self, view: ServiceView) -> tuple[Output, ...]:
        """Return the outputs of a service that are written, then those that were requested."""
        return tuple(dict.fromkeys((*view.outputs, *self.summaries.get(view.key, ()))))

    def evaluate(self, view: ServiceView, output: Output) -> tuple[Route, list[Remark]]:
        """Route one output and record the result. Also returns warnings about the policy."""
        key = view.key
        result, _, warnings = self.preview(view, output)
        summaries = self.summaries.pop(key, {})
        summaries.pop(output, None)
        # Routes from incomplete inputs must not become history, or a restart would cause failovers.
        complete = output in view.outputs or self.current
        if complete and (result.clusters or output in {Output.GLOBAL, Output.IMPORT}):
            summaries[output] = result.summary
        if summaries:
            self.summaries[key] = summaries
        if result.summary.review_at < self._due.get(key, inf):
            self._due[key] = result.summary.review_at
        if view.overlaps:
            self._overlaps.setdefault(key, set()).update(view.overlaps)
        return result, warnings

    def subscribe(self, changed: Callable[[Collection[ServiceKey]], None]) -> None:
        """Call ``changed`` with services whose routes may have changed."""
        self._subscribers.append(changed)

    def touch(self, keys: Collection[ServiceKey]) -> None:
        """Announce that inputs of these services changed."""
        known = self.summaries
        self._outdated.update(k for k in keys if k in known and known[k].keys() & _PULLED)
        for changed in self._subscribers:
            changed(keys)

    def review(self) -> None:
        """Apply the changes that time causes; call several times a second."""
        inventory, now = self.inventory, self._clock.monotonic()
        self.review_clusters()
        due = set(inventory.withdrawals.review(now))
        for key in [key for key, at in self._due.items() if at <= now]:
            del self._due[key]
            due.add(key)
        pods = inventory.source.pods().keys()
        for key in [key for key, addresses in self._overlaps.items() if not pods >= addresses]:
            del self._overlaps[key]
            due.add(key)
        if due:
            self._reroute(due, "", None)
        for _ in range(min(len(self._outdated), _REFRESHES)):
            view = self.read(self._outdated.pop())
            for output in self.summaries.get(view.key, {}).keys() & _PULLED:
                self.evaluate(view, output)

    def review_clusters(self) -> None:
        """Reroute the services of clusters that went stale, resumed or were forgotten."""
        inventory, now = self.inventory, self._clock.monotonic()
        for cluster in inventory.review(now):
            _log.info("cluster_staleness_changed", cluster=cluster)
            hint = Priority.RESTORE if cluster in inventory.staleness.silent_since else None
            self._reroute(inventory.services_of(cluster), cluster, hint)
        if not self.current and self.loaded:
            known = {*inventory.others.heard_at(), *inventory.written_clusters()}
            # Slices and the journal do not cover every service that a client may request.
            awaited = inventory.staleness.unconfirmed - inventory.unreachable
            if (known >= inventory.others.expected() and not awaited) or now >= self._serve_at:
                self.current = True
                self.touch(())

    @property
    def sets_clusters_aside(self) -> bool:
        """Whether any cluster may be set aside, so that local endpoints affect plain slices."""
        inventory = self.inventory
        decided = inventory.others.rules.settings or inventory.stale_policies()
        return bool(decided or self.inputs.results)

    # ---- probes and checkpoints ----------------------------------------------------------------

    @property
    def paths(self) -> Mapping[str, DataPath]:
        """The latest probe results. A cluster that is left out is unverified."""
        return self.inputs.paths

    def set_paths(self, paths: Mapping[str, DataPath]) -> None:
        """Replace all probe results and reroute the services that they affect."""
        before, former = self.paths, self.inputs.results
        self.inputs.set_paths(paths)
        results = self.inputs.results
        self.inventory.unreachable = frozenset(n for n in results if results[n].common.unreachable)
        for cluster in sorted({*before, *paths}):
            old, new = former.get(cluster, NO_RESULTS), results.get(cluster, NO_RESULTS)
            services = old.differing(new)
            if affected := self.services_of(cluster) if services is None else services:
                self._reroute(affected, cluster, Priority.RESTORE if old.acts or new.acts else None)
            if before.get(cluster, DataPath()).band != paths.get(cluster, DataPath()).band:
                self._reroute(self.inputs.by_distance(), cluster, None)

    def set_link_bands(self, bands: Mapping[str, int]) -> None:
        """Replace the distances that are used where probes have measured none."""
        if bands != self.inputs.link_bands:
            self.inputs.link_bands = bands
            self._reroute(self.inputs.by_distance(), "", None)

    def remote_clusters(self) -> Collection[str]:
        """Return the remote clusters, including those known only from our own slices."""
        others = self.inventory.others
        written = (name for name in self.inventory.written_clusters() if not others.dropped(name))
        return sorted({*others.expected(), *others.heard_at(), *written})

    def services_of(self, cluster: str) -> Collection[ServiceKey]:
        """Return the services of a cluster."""
        if cluster != self.local_cluster:
            return self.inventory.services_of(cluster)
        source = self.inventory.source
        return [key for key in source.services() if source.local(key).export is not None]

    @property
    def local_cluster(self) -> str:
        """The name of the agent's own cluster."""
        return self.inventory.settings.cluster

    def in_use(self, cluster: str, key: ServiceKey) -> bool:
        """Whether clients of a service go to a cluster, or would if it had no fault."""
        summaries = self.summaries.get(key, {}).items()
        used = [out for out, one in summaries if cluster in one.active or cluster in one.causes]
        if used and cluster == self.local_cluster:
            return any(moves_local_clients(self.inventory.source.local(key), out) for out in used)
        return bool(used)

    def would_turn_on(self, key: ServiceKey) -> dict[str, set[str]]:
        """Return the addresses, by cluster, that slices have turned off but the route uses."""
        view, found = self.inventory.read(key), dict[str, set[str]]()
        for output in view.outputs:
            slices = view.slices_of(output)
            turned_off = (
                s for s in slices if ANNOTATION_PUBLISHED in texts(s.manifest, "annotations")
            )
            off = {one.address for s in turned_off for one in s.published if one.ready}
            if off := off and off.difference(*(serving_addresses(s.manifest) for s in slices)):
                for name, part in self.preview(view, output).route.clusters.items():
                    used = (e.address for e in part.endpoints if e.ready or isinstance(e, Fallback))
                    if addresses := off.intersection(used):
                        found.setdefault(name, set()).update(addresses)
        return found

    def last_heard(self, cluster: str) -> float | None:
        """Return the monotonic time of a cluster's last heartbeat; None if there was none."""
        return self.inventory.others.heard_at().get(cluster)

    def probeable(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return the endpoints of one cluster and service that probes may connect to."""
        view = self.inventory.read(key, only=cluster)
        return () if self.opts_out_of_probes(view, cluster) else self._imported(view, cluster)

    def imported(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return the endpoints of one cluster and service that a verdict could move."""
        return self._imported(self.inventory.read(key, only=cluster), cluster)

    def _imported(self, view: ServiceView, cluster: str) -> Sequence[Endpoint]:
        outputs = view.outputs or tuple(self.summaries.get(view.key, ()))
        for output in outputs if self.inventory.target is not None else (Output.DISCOVERY,):
            inputs, _ = self.inputs.of(view, output)
            found, families = inputs.endpoints.get(cluster), inputs.families
            local = cluster == view.cluster
            if found and (local or inputs.policy.failover.permits(cluster)):
                # A local pod might answer in place of a remote one.
                if not local and (inside := self.inventory.in_pod_cidr):
                    found = Endpoints(one for one in found if not inside(one.address))
                if families and any(family not in families for _, family, _ in found.census):
                    found = Endpoints(one for one in found if one.family in families)
                return skipping(self.skipped_ports(view), found)
        return ()

    def skipped_ports(self, view: ServiceView) -> frozenset[str]:
        """Return the names of the ports that a Service in any cluster declares as SSH or MySQL."""
        return declared_as_skipped(view, self.inventory.others.exports(view.key).values())

    def opts_out_of_probes(self, view: ServiceView, cluster: str) -> bool:
        """Whether an annotation forbids probes of one cluster's endpoints of a service."""
        # Only the endpoints' owner and this cluster can opt out. A third cluster has no say.
        exports = self.inventory.others.exports(view.key).get(cluster), view.local.export
        if any(one and (PROBE_PROPERTY, False) in one.properties for one in exports):
            return True
        manifest = view.imported.manifest if view.imported else None
        return manifest is not None and not allows_probes(texts(manifest, "annotations"))

    def stale_since(self) -> dict[str, int]:
        """Return when each stale cluster was last heard, in Unix nanoseconds."""
        now, wall_ns = self._clock.monotonic(), self._clock.wall_ns()
        self._stale_since = {
            cluster: self._stale_since.get(cluster) or wall_ns - int((now - since) * 1e9)
            for cluster, since in self.inventory.staleness.silent_since.items()
        }
        return dict(self._stale_since)

    def restore_stale(self, stale_since: Mapping[str, int]) -> None:
        """Continue from the :meth:`stale_since` of a previous leader."""
        now, wall_ns = self._clock.monotonic(), self._clock.wall_ns()
        self._stale_since = dict(stale_since)
        ages = {cluster: max(0, wall_ns - at) * 1e-9 for cluster, at in stale_since.items()}
        self.inventory.staleness.restore({cluster: now - age for cluster, age in ages.items()})
        self.review_clusters()


def _as_written(view: ServiceView, output: Output, now: float) -> Summary:
    """Recover the previous route from the slices, so that a restart does not cut a hold short."""
    slices = (one for one in view.slices_of(output) if one.has_ready)
    holds = {(one.cluster, str(one.manifest.get("addressType"))): inf for one in slices}
    return Summary(since=now, holds=holds)
