"""A snapshot of one service, and the endpoints that each output may use."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf

from clusters.immutable import immutable
from clusters.model import (
    ADDRESS_OF,
    Endpoint,
    Endpoints,
    ExportedService,
    GlobalService,
    LocalService,
    Manifest,
    PortSet,
    ServiceKey,
)
from clusters.multicluster.merge import Merged, carried_by_all
from clusters.multicluster.service_import import import_families
from clusters.names import Reference
from clusters.reading.combining import port_sets, under_ports
from replicator.failover.controllers.own_slices import OwnSlice
from replicator.failover.routing.members import clusters_with_members, with_unmatched_members
from replicator.failover.routing.model import DeclaredPorts, Output


@immutable
class ImportView:
    """The state of a service's ServiceImport."""

    manifest: Manifest | None
    merged: Merged | None
    """All confirmed exports; None if there are none."""
    effective: Merged | None
    """``merged``, or the import's current type and ports while it must not change."""
    confirmed: bool
    """Every exporting cluster is confirmed, so the local ServiceExport's status may be written."""
    unexported: bool = False
    """The import exists, and every cluster that exported the service is known to have stopped."""
    foreign: Manifest | None = None
    """Another controller's ServiceImport of this name, which ``manifest`` never is."""

    @property
    def spec(self) -> Manifest:
        """The spec of the existing ServiceImport; empty if there is none."""
        spec = None if self.manifest is None else self.manifest.get("spec")
        return spec if isinstance(spec, dict) else {}

    @property
    def headless(self) -> bool:
        """Whether clients use per-pod DNS names instead of a clusterset IP."""
        if self.effective is None:
            return self.spec.get("type") == "Headless"
        return self.effective.headless


@dataclass(slots=True)
class ServiceView:
    """The replicated, local and written state of one service at one moment."""

    key: ServiceKey
    cluster: str
    """Name of the local cluster."""
    local: LocalService
    remote: Mapping[str, Sequence[Endpoint]]
    owned: Sequence[Manifest]
    slices: Sequence[OwnSlice]
    deletable: Callable[[str], bool]
    """Whether a cluster's state is known to be complete, so endpoints missing from it are gone."""
    unconfirmed: frozenset[str]
    pods: Mapping[str, Mapping[Reference, str]]
    reused: Mapping[str, Collection[str]] = field(default_factory=dict)
    """By stale cluster: the addresses that another cluster has given to another service."""
    unheard: frozenset[str] = frozenset()
    """Clusters whose replicated state comes from the journal and may be older than the slices."""
    outputs: tuple[Output, ...] = ()
    """The outputs that are written as slices."""
    imported: ImportView | None = None
    overlaps: dict[str, tuple[str, str]] = field(default_factory=dict)
    """Addresses dropped by :meth:`endpoints`, with their remote cluster and the local pod."""
    name_holders: str = ""
    """The hostname clashes to record in the slices; it is set when the global Service is routed."""
    names_review_at: float = inf
    """When that record may change without any change to the service."""
    writer_review_at: float = inf
    """When the service's single writer may change without any change to the service."""
    current: bool = True
    """Whether the initial sync is complete."""
    exports: Mapping[str, ExportedService] | None = None
    """The remote exports, once :meth:`Inventory.exports_of` has decoded them."""

    def may_change_import(self, exporter: str) -> bool:
        """Whether an exporter's state may change or delete the ServiceImport.

        During the initial sync, a peer that is not heard yet may have taken over the export.
        """
        is_known = self.current or exporter == self.cluster
        return is_known and self.deletable(exporter)

    @property
    def yields_import(self) -> bool:
        """Whether another controller's import serves the clients, who use no slice of ours."""
        if self.imported is None or self.imported.foreign is None or self.imported.merged is None:
            return False
        return not self.slices_of(Output.IMPORT)

    def slices_of(self, output: Output) -> Sequence[OwnSlice]:
        """Return the slices that hold the last known state for an output."""
        if output in {Output.GLOBAL, Output.IMPORT}:
            is_global = output is Output.GLOBAL
            return [own_slice for own_slice in self.slices if own_slice.is_global == is_global]
        if output is Output.SLICES or not self.outputs:
            return self.slices
        return self.slices_of(self.outputs[0])

    def endpoints(self, output: Output, only: str | None = None) -> dict[str, Endpoints]:
        """Return the endpoints that an output may use, by cluster, the local one included.

        With ``only``, those of other clusters may be incomplete.
        """
        by_cluster = dict(self.remote)
        slices = self.slices_of(output)
        if only is not None:
            slices = [own_slice for own_slice in slices if own_slice.cluster == only]
        sources = {own_slice.cluster for own_slice in slices}
        withheld = self.unconfirmed if output in self.outputs else frozenset()
        for cluster in withheld | (self.unheard & sources):
            by_cluster.pop(cluster, None)
        if self._counts_local(output):
            by_cluster[self.cluster] = self.local.endpoints
        published = by_cluster
        if output is Output.IMPORT:
            merged = None if self.imported is None else self.imported.effective
            by_cluster = {} if merged is None else carried_by_all(merged, by_cluster)
            published = {
                name: published[name] for name in by_cluster if merged and name in merged.offers
            }
        by_cluster = self._under_service_ports(output, by_cluster)
        for name in self.members(output, published):
            by_cluster[name] = with_unmatched_members(by_cluster[name], published[name])
        incomplete = self.incomplete(slices)
        last_known: dict[str, list[Endpoint]] = {}
        if incomplete:
            for own_slice in slices:
                if own_slice.cluster in incomplete:
                    last_known.setdefault(own_slice.cluster, []).extend(own_slice.published)
        for cluster, kept in self._under_service_ports(output, last_known).items():
            by_cluster[cluster] = _completed(by_cluster.get(cluster, ()), kept)
        return {
            name: self._without_local_pods(name, self._without_reused(name, endpoints))
            for name, endpoints in by_cluster.items()
        }

    def members(
        self, output: Output, by_cluster: Mapping[str, Sequence[Endpoint]]
    ) -> frozenset[str]:
        """Return the clusters that have members of a database among these endpoints."""
        headless = self.imported is not None and self.imported.headless
        return clusters_with_members(
            by_cluster, self.cluster, self.local, output, headless_import=headless
        )

    def incomplete(self, slices: Sequence[OwnSlice]) -> set[str]:
        """Return the clusters for which these slices may list endpoints that the replica lacks."""
        sources = {own_slice.cluster for own_slice in slices}
        return {name for name in sources if name in self.unheard or not self.deletable(name)}

    def global_service(self, output: Output) -> GlobalService | None:
        """Return the global Service that an output follows; None if it follows the import."""
        return None if output in {Output.IMPORT, Output.SLICES} else self.local.global_service

    def families(self, output: Output) -> tuple[str, ...]:
        """Return the address families that the clients of an output use; empty for all."""
        if (service := self.global_service(output)) is not None:
            return service.families
        if self.imported is None or self.imported.headless:
            return ()
        declared = tuple(self.imported.spec.get("ipFamilies") or ())
        if declared or output is not Output.IMPORT:
            return declared
        # An older CRD drops ipFamilies. A clusterset IP that no export can serve must still show.
        families = import_families(self.imported.spec)
        merged = self.imported.effective
        return families if merged is not None and merged.lacks(families) else ()

    def _counts_local(self, output: Output) -> bool:
        service = self.local.global_service
        if output is Output.GLOBAL and service is not None:
            # Without a selector or backend, local endpoints are leftovers that nothing updates.
            return service.selects or service.backend is not None
        return self.local.routed is not None

    def _under_service_ports(
        self, output: Output, by_cluster: Mapping[str, Sequence[Endpoint]]
    ) -> dict[str, Sequence[Endpoint]]:
        if output in {Output.IMPORT, Output.SLICES}:
            return dict(by_cluster)
        if self.local.global_service is None:
            return self._under_import_ports(by_cluster)
        carried = partial(matching_ports, self.local.global_service)
        offered = {ports for endpoints in by_cluster.values() for ports in port_sets(endpoints)}
        if all(ports != () and carried(ports) == ports for ports in offered):
            return dict(by_cluster)
        return {cluster: under_ports(by_cluster[cluster], carried) for cluster in by_cluster}

    def _under_import_ports(
        self, by_cluster: Mapping[str, Sequence[Endpoint]]
    ) -> dict[str, Sequence[Endpoint]]:
        """Give discovery clients without a local Service the same ports as the import's slices."""
        merged = None if self.imported is None else self.imported.effective
        if merged is None or self.local.ports or not merged.ports:
            return dict(by_cluster)
        exported = {
            cluster: by_cluster[cluster] for cluster in by_cluster if cluster in merged.offers
        }
        return {**by_cluster, **carried_by_all(merged, exported)}

    @property
    def declared_ports(self) -> DeclaredPorts:
        """The ports that the local Service and the ServiceImport define."""
        local = self.local
        merged = None if self.imported is None else self.imported.effective
        if merged is None or local.global_service is not None:
            return DeclaredPorts(local.ports, local.target_ports)
        if local.ports:
            return DeclaredPorts(local.ports, local.target_ports, merged.ports)
        return DeclaredPorts(merged.decider.ports, (), merged.ports, merged.decider.cluster)

    def _without_reused(self, cluster: str, endpoints: Sequence[Endpoint]) -> Sequence[Endpoint]:
        """Drop the addresses of a stale cluster that would lead to another service."""
        if not (reused := self.reused.get(cluster)):
            return endpoints
        return [endpoint for endpoint in endpoints if endpoint.address not in reused]

    def _without_local_pods(self, cluster: str, endpoints: Sequence[Endpoint]) -> Endpoints:
        """Drop remote addresses that would lead to a pod of this cluster."""
        pods = self.pods
        if (
            cluster == self.cluster
            or not pods
            or pods.keys().isdisjoint(map(ADDRESS_OF, endpoints))
        ):
            return Endpoints.of(endpoints)
        for endpoint in endpoints:
            if endpoint.address in pods:
                self.overlaps[endpoint.address] = cluster, min(pods[endpoint.address].values())
        return Endpoints(endpoint for endpoint in endpoints if endpoint.address not in pods)


def matching_ports(service: GlobalService, ports: PortSet) -> PortSet:
    """Return the ports that the Service has by name and protocol; all if it lists none."""
    if ports is None or not service.ports:
        return ports
    own = {(port.name, port.protocol) for port in service.ports}
    return tuple(port for port in ports if (port.name, port.protocol) in own)


def _completed(published: Sequence[Endpoint], kept: Sequence[Endpoint]) -> Sequence[Endpoint]:
    """Add the last known endpoints that ``published`` lacks."""
    missing = {endpoint.identity: endpoint for endpoint in kept}
    for endpoint in published:
        missing.pop(endpoint.identity, None)
    return [*published, *missing.values()] if missing else published
