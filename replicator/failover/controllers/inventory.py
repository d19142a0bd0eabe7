"""Combines the replica, the local cluster and our own slices into one view per service.

An endpoint leaves the view only when its cluster's state is known to be complete. Until then our
slices supply it, so a new agent with empty state routes exactly as its predecessor did.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, NamedTuple

from clusters.addresses import ANYWHERE, AllowLists
from clusters.base import Cluster
from clusters.model import Endpoint, ExportedService, Manifest, ServiceKey
from clusters.multicluster.conditions import instant
from clusters.multicluster.held_import import as_written
from clusters.multicluster.merge import Merged, merge
from clusters.multicluster.plan import foreign_import, is_held, observed_of
from clusters.names import exporters_since, is_of_global_service
from clusters.runtime.clock import Clock
from clusters.runtime.defects import Defects
from clusters.settings import NamespaceFilter
from replicator.failover.controllers.known_policies import KnownPolicies
from replicator.failover.controllers.own_slices import OwnSlices
from replicator.failover.controllers.remote_view import RemoteView
from replicator.failover.controllers.reused_addresses import ReusedAddresses
from replicator.failover.controllers.service_view import ImportView, ServiceView
from replicator.failover.routing.model import Output
from replicator.failover.routing.staleness import Policy, Rule, Staleness
from replicator.failover.routing.withdrawals import Guard, Withdrawals


@dataclass(frozen=True, slots=True)
class InventorySettings:
    """The agent settings that determine which endpoints are imported."""

    cluster: str
    mcs: bool = False
    """The target takes global Services and ServiceImports instead of plain slices."""
    stale: Rule = field(default_factory=Rule)
    guard: Guard = field(default_factory=Guard)
    allowed: AllowLists = ANYWHERE
    namespaces: NamespaceFilter = field(default_factory=NamespaceFilter)
    fallback: bool | Literal["auto"] = False
    files: bool = False
    """The target is a directory, which holds nothing but EndpointSlices."""
    source_directory: bool = False
    """The local endpoints come from a directory."""


class _Merge(NamedTuple):
    exports: Mapping[str, ExportedService]
    manifest: Manifest
    merged: Merged


def routed_services(
    local: str, source: Cluster, slices: OwnSlices
) -> Mapping[str, Iterable[ServiceKey]]:
    """Return the services that have each remote cluster's slices, and the withheld local ones."""

    def withheld() -> Iterator[ServiceKey]:  # Most callers need only the clusters' names.
        yield from (key for key in source.services() if source.local(key).withheld)

    return {**slices.remote_services(local), local: withheld()}


class Inventory:
    """All services and remote clusters known to one agent."""

    def __init__(
        self,
        settings: InventorySettings,
        clusters: tuple[Cluster, Cluster | None],
        remote_view: RemoteView,
        clock: Clock,
        *,
        slices: OwnSlices,
        owned: Callable[[ServiceKey], Sequence[Manifest]],
        defects: Defects,
    ) -> None:
        """``clusters`` are the source and the target. This object keeps ``slices`` up to date.

        ``owned(key)`` returns our objects for a service: the target's, or those of shadow mode.
        """
        self.settings = settings
        self.source, self.target = clusters
        self.remote_view = remote_view
        self._clock = clock
        self.owned = owned
        self.defects = defects
        self.imports_served = False
        """Whether the target has the ServiceImport CRD."""
        self.has_cilium: bool | None = False
        """Whether API discovery has found Cilium's resources; None until it has answered."""
        self.has_calico = False
        """The same for Calico's, which do not tell whether it runs in eBPF mode."""
        self.dark = frozenset[str]()
        """Under Cilium: the clusters from which neither pods nor agents send anything."""
        self.fallback = settings.fallback is True
        """Whether to write fallback endpoints. Until API discovery resolves ``auto``, the existing
        slices decide, so that a new leader neither removes nor introduces them."""
        self.listed = False
        """Whether the source and the target have been listed and our slices indexed."""
        self.lacks_custom_resources = False
        """Whether the ServiceExports or ServiceImports are still unknown despite :attr:`listed`."""
        self.unreachable: frozenset[str] = frozenset()
        """The clusters that probes have found to be down."""
        self.in_pod_cidr: Callable[[str], bool] | None = None
        """Whether an address is in a local Node's pod CIDR; None if the agent does not know."""
        self.staleness = Staleness(settings.stale, clock.monotonic(), remote_view.heard_at())
        self.withdrawals = Withdrawals(settings.guard, self.staleness.silence)
        self.reused = ReusedAddresses(self.services_of, self._last_known)
        self.policies = KnownPolicies()
        self._slices = slices
        self._merges: dict[ServiceKey, _Merge] = {}
        self._complete: set[str] = set()
        """The clusters whose state was complete before the whole replica was current."""

    def read(self, key: ServiceKey, only: str | None = None) -> ServiceView:
        """Return the current state of a service.

        With ``only``, the endpoints of other remote clusters may be omitted.
        """
        settings = self.settings
        unconfirmed = self.staleness.unconfirmed
        owned = self.owned(key)
        unheard = self.staleness.unheard

        def wanted(cluster: str) -> bool:
            # The guard would take omitted endpoints for a withdrawal.
            return cluster == only or (bool(owned) and self.withdrawals.is_unstable(cluster))

        remote = (
            self.remote_view.view(key)
            if only is None
            else self.remote_view.partial_view(key, wanted)
        )
        if not owned:
            # A failover needs written services at once, but most remote services are not imported.
            self.remote_view.release(key)
            self._merges.pop(key, None)
        # A cluster that was down returns with new pods, so its old addresses must not be kept.
        exempt = unconfirmed | self.unreachable
        slices = self._slices.update(key, owned)
        unstable = set(
            filter(self.withdrawals.is_unstable, {own_slice.cluster for own_slice in slices})
        )
        guarded = [own_slice.manifest for own_slice in slices if own_slice.cluster in unstable]
        held = unconfirmed | self.withdrawals.kept(key, remote, guarded, exempt)
        if unreadable := self.remote_view.unreadable:
            held |= {cluster for cluster, keys in unreadable.items() if key in keys}

        def deletable(cluster: str) -> bool:
            local = cluster == settings.cluster
            return local or (cluster not in held and self.remote_view.deletable(cluster))

        view = ServiceView(
            key=key,
            cluster=settings.cluster,
            local=self.source.local(key).checked(),
            remote=remote,
            owned=owned,
            slices=slices,
            deletable=deletable,
            unconfirmed=unconfirmed,
            pods=self.source.pods(),
            reused=self.reused.of(key),
            unheard=unheard,
            current=self.remote_view.current,
        )
        if self.target is None or not settings.namespaces.admits_service(key):
            return view
        if not settings.mcs:
            view.outputs = (Output.SLICES,)
            return view
        if view.local.global_service is not None and not view.local.global_service.closed:
            view.outputs = (Output.GLOBAL,)
        if self.imports_served:
            view.imported = self._import_of(view)
            if view.imported.merged is not None or view.slices_of(Output.IMPORT):
                view.outputs += (Output.IMPORT,)
        return view

    def may_import(self, key: ServiceKey) -> bool:
        """Whether remote state can affect a service's objects. This is much cheaper than a read."""
        if not self.settings.namespaces.admits_service(key):
            return bool(self.owned(key))
        if self.imports_served or not self.settings.mcs or not self.listed:
            return True
        return self.source.local(key).global_service is not None or bool(self.owned(key))

    def is_import_frozen(self, key: ServiceKey) -> bool:
        """Whether a service has an import that cannot be routed until its resources are listed."""
        return self.lacks_custom_resources and not all(map(is_of_global_service, self.owned(key)))

    def exports_of(self, view: ServiceView) -> Mapping[str, ExportedService]:
        """Return a service's remote exports by cluster."""
        if view.exports is None:
            view.exports = self.remote_view.exports(view.key)
        return view.exports

    def _import_of(self, view: ServiceView) -> ImportView:
        published = self.exports_of(view)
        exports = {name: published[name] for name in published if name not in view.unconfirmed}
        if view.local.export is not None:
            exports[view.cluster] = view.local.export
        objects = [manifest for manifest in view.owned if manifest["kind"] != "EndpointSlice"]
        objects += [own_slice.manifest for own_slice in view.slices_of(Output.IMPORT)]
        observed = observed_of(view.key, objects)
        manifest = observed.service_import
        effective = merged = self._merge(view.key, exports, manifest)
        held = manifest is not None and is_held(
            observed, view.may_change_import, self.remote_view.member
        )
        if merged is not None and manifest and held:
            effective = as_written(merged, manifest, observed.slices)
        confirmed = view.unconfirmed.isdisjoint(published)
        unexported = manifest is not None and merged is None and not held
        return ImportView(
            manifest, merged, effective, confirmed, unexported, foreign_import(objects)
        )

    def _merge(
        self, key: ServiceKey, exports: Mapping[str, ExportedService], manifest: Manifest | None
    ) -> Merged | None:
        """Merge the exports again only if they or the import changed, and not for every pod."""
        last = self._merges.pop(key, None)
        if (
            last is not None and last.manifest is manifest and last.exports == exports
        ):  # rule exports
            self._merges[key] = last
            return last.merged
        since = exporters_since(manifest)
        merged = merge(exports, since, instant(self._clock.wall_ns()))
        # The rank of an exporter that the import does not record yet depends on the time.
        if manifest is not None and merged is not None and merged.since == since:
            self._merges[key] = _Merge(exports, manifest, merged)
        return merged

    def stale_policy(self, key: ServiceKey) -> Policy:
        """Return a service's stale policy: an operator's decision, or else the setting."""
        decided = self.remote_view.rules.stale_policy(key)
        return Policy(decided) if decided else self.settings.stale.policy

    def stale_policies(self) -> set[Policy]:
        """Return the stale policies in use, other than ``keep``."""
        decided = map(Policy, self.remote_view.rules.stale_policies)
        return {self.settings.stale.policy, *decided} - {Policy.KEEP}

    def review(self, now: float) -> list[str]:
        """Update staleness; return the clusters whose services must be routed again."""
        clusters = filter(None, (self.source, self.target))
        if not self.listed and all(cluster.health().synced_or_overdue for cluster in clusters):
            if self.target is not None:
                for key in self.target.owned_services():
                    self.defects.attempt("indexing slices", key, partial(self._index_slices, key))
            self.staleness.acquaintance.presume(self.written_clusters())
            self.listed = self.lacks_custom_resources = True
        if self.lacks_custom_resources:
            self.lacks_custom_resources = bool(self.source.health().overdue)
        refused = self.remote_view.review_refused(self.written_clusters())
        remembered = (*self.written_clusters(), *self.staleness.silent_since)
        heard_at: dict[str, float | None] = {
            name: None for name in remembered if not self.remote_view.dropped(name)
        }
        heard_at.update(self.remote_view.heard_at())
        self.staleness.acquaintance.note(heard_at, self.remote_view.dropped)
        policies = self.stale_policies()
        changed = self.staleness.review(heard_at, now, policies, current=self.remote_view.current)
        if self.remote_view.current:
            return sorted({*changed, *refused})
        before = self._complete
        self._complete = set(filter(self.remote_view.deletable, heard_at))
        return sorted({*changed, *refused, *(self._complete - before)})

    def _last_known(self, cluster: str, key: ServiceKey) -> Iterator[Endpoint]:
        """Yield what a cluster published for a service, also if only our slices still tell."""
        yield from (endpoint for _, endpoint in self.remote_view.stamped(cluster, key))
        if cluster in self.staleness.unheard:
            for own_slice in self._slices.update(key, self.owned(key)):
                if own_slice.cluster == cluster:
                    yield from own_slice.published

    def _index_slices(self, key: ServiceKey) -> None:
        slices = self._slices.update(key, self.owned(key))
        if self.settings.fallback == "auto" and not self.fallback:
            self.fallback = any(own_slice.has_fallback for own_slice in slices)

    def exists(self, key: ServiceKey) -> bool:
        """Whether a cluster may have a service, or clients can still use our objects for it."""
        has_full_view = self.listed and self.remote_view.current
        if not has_full_view or self.remote_view.exports(key):
            return True
        # The slices of a global Service have no clients without that Service.
        if not all(map(is_of_global_service, self.owned(key))):
            return True
        with suppress(Exception):  # The lookup may meet the bug, but is far cheaper than the list.
            local = self.source.local(key)
            return bool(local.uid or local.endpoints or local.export or local.defect)
        return key in self.source.services()

    def written_clusters(self) -> dict[str, set[ServiceKey]]:
        """Return the remote clusters that have slices here, each with its services."""
        return self._slices.remote_services(self.settings.cluster)

    def unknown_clusters(self) -> list[str]:
        """Return clusters that have slices here but are neither configured nor known to a peer."""
        member = self.remote_view.member
        dropped = self.remote_view.dropped
        return sorted(
            cluster
            for cluster in self.written_clusters()
            if not member(cluster) and not dropped(cluster)
        )

    def remote_clusters(self) -> list[str]:
        """Return the remote clusters, including those known only from our own slices."""
        remote_view = self.remote_view
        written = (name for name in self.written_clusters() if not remote_view.dropped(name))
        return sorted({*remote_view.expected(), *remote_view.heard_at(), *written})

    def services_of(self, cluster: str) -> set[ServiceKey]:
        """Return the services that a cluster exports or withholds, or that have its slices."""
        if cluster == self.settings.cluster:
            return set(
                self.defects.select("listing exports", self._is_routed, self.source.services())
            )
        return self.remote_view.services_of(cluster).union(self._slices.services.get(cluster, ()))

    def _is_routed(self, key: ServiceKey) -> bool:
        return self.source.local(key).routed is not None

    def services(self) -> set[ServiceKey]:
        """Return all services that any cluster exports or that have slices here."""
        local = self.services_of(self.settings.cluster)
        return self.remote_view.services().union(local, *self._slices.services.values())
