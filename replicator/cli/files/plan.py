"""Runs the agent's routing and planning on files, until the planned objects stop changing.

This module only supplies the inputs that an agent gets from its replica and its cluster. Every
cluster counts as reachable and live, and the result is the steady state. It performs no I/O.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import cast

from clusters import names
from clusters.addresses import AllowLists
from clusters.base import Cluster
from clusters.errors import ManifestError
from clusters.folder.manifests import Located
from clusters.model import (
    NO_TARGET_REF,
    ChangeOp,
    Endpoint,
    ExportedService,
    LocalService,
    Manifest,
    ServiceKey,
)
from clusters.multicluster.plan import managed
from clusters.properties import NAMES
from clusters.reading.catalog import ServiceCatalog
from clusters.reading.medium import Medium
from clusters.reading.objects import service_label
from clusters.runtime.clock import SystemClock
from clusters.runtime.defects import Uncontained
from clusters.settings import ExportMode, NamespaceFilter
from clusters.slices.observed import is_proxied, observe
from replicator.cli.files.plan_view import FileView
from replicator.config import Config
from replicator.config.settings import Target
from replicator.errors import InputError
from replicator.failover.controllers.assembly import build_planner
from replicator.failover.controllers.inventory import Inventory, InventorySettings
from replicator.failover.controllers.notices.service_warnings import (
    FOREIGN_IMPORT,
    UNMANAGED_IMPORT,
)
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.controllers.unexported_imports import GRACE_SECONDS
from replicator.failover.routing.evaluation import FAILBACK_SECONDS
from replicator.failover.routing.model import Output
from replicator.failover.routing.withdrawals import Guard
from replicator.formats import Json
from replicator.formats.plan_input import PlanInput

type _Objects = dict[tuple[str, str], Manifest]
_PASSES = 10
"""Enough for a ServiceImport, its dependents, its status and the end of a failback delay."""


@dataclass(slots=True)
class Planned:
    """The planned objects and writes of all services, with warnings about anything skipped."""

    warnings: list[str]
    objects: list[Manifest] = field(default_factory=list)
    by_op: dict[ChangeOp, list[Manifest]] = field(
        default_factory=lambda: {op: [] for op in ChangeOp}
    )

    def add(self, before: _Objects, after: _Objects) -> None:
        """Add the final objects of one service, and the writes that lead to them."""
        for name in sorted(after):
            self.objects.append(after[name])
            if after[name] != before.get(name):
                op = ChangeOp.UPDATE if name in before else ChangeOp.CREATE
                self.by_op[op].append(after[name])
        self.by_op[ChangeOp.DELETE] += (before[name] for name in sorted(before.keys() - after))

    def listing(self) -> Json:
        """Return the resulting objects as a Kubernetes List."""
        return {"apiVersion": "v1", "kind": "List", "items": self.objects}

    def writes(self) -> Json:
        """Return the planned ``creates``, ``updates`` and ``deletes``."""
        return {f"{op.value}s": manifests for op, manifests in self.by_op.items()}


class _SkippingClock(SystemClock):
    """Skips ahead instead of waiting for delays to end."""

    elapsed = 0.0

    def monotonic(self) -> float:
        return self.elapsed


class _FileCluster(ServiceCatalog):
    """The existing objects. The input supplies the local endpoints and exports that they lack."""

    def __init__(
        self, settings: InventorySettings, config: Config | None, existing: Iterable[Located]
    ) -> None:
        is_directory = config is not None and config.source.kind == "directory"
        super().__init__(
            cluster=settings.cluster,
            export=config.source.export if config else ExportMode.SERVICE_EXPORT,
            namespaces=config.source.namespaces if config else NamespaceFilter(),
            multicluster=settings.mcs,
            medium=Medium.DIRECTORY if is_directory else Medium.API_SERVER,
        )
        self.published: dict[ServiceKey, LocalService] = {}
        self._listed: set[tuple[str, str | None]] = set()
        for item in existing:
            try:
                self.upsert(item.manifest, force=True)
            except ManifestError as error:
                raise InputError(f"{item.place}: {error.message}", cure=error.cure) from error
            if item.manifest.get("kind") == "EndpointSlice" and not names.is_imported(
                item.manifest
            ):
                namespace = names.reference(item.manifest).namespace
                self._listed.add((namespace, service_label(item.manifest)[0]))

    def local(self, key: ServiceKey) -> LocalService:
        local = super().local(key)
        published = self.published.get(key)
        if published is None or local.opts_out:
            return local
        if not self.lists_endpoints(local):
            local = replace(local, endpoints=self._with_target_refs(published))
        properties = () if local.export is None else local.export.properties
        described = bool(dict(properties).keys() - NAMES)
        return local if described else replace(local, export=published.export)

    def _with_target_refs(self, published: LocalService) -> tuple[Endpoint, ...]:
        """Take each ``targetRef`` from the written slices, because it is not published."""
        slices = (
            observe(manifest)
            for manifest in self.owned(published.key)
            if manifest["kind"] == "EndpointSlice"
        )
        written = {
            (endpoint.address, endpoint.pod): endpoint.target_ref
            for observed in slices
            if observed.cluster == self.cluster
            for endpoint in observed.published_endpoints()
        }
        return tuple(
            replace(
                endpoint, target_ref=written.get((endpoint.address, endpoint.pod), NO_TARGET_REF)
            )
            for endpoint in published.endpoints
        )

    def lists_endpoints(self, local: LocalService) -> bool:
        """Return whether the objects say which endpoints a local service has."""
        name = (local.global_service and local.global_service.backend) or local.key.name
        return bool(local.endpoints) or (local.key.namespace, name) in self._listed

    def objects(self, key: ServiceKey) -> _Objects:
        """Return the objects of a service that the agent may write."""
        owned = self.owned(key)
        exports = [manifest for manifest in owned if manifest["kind"] == "ServiceExport"]
        return {
            (manifest["kind"], manifest["metadata"]["name"]): manifest
            for manifest in managed(owned) + exports
        }

    def service_import(self, key: ServiceKey) -> Manifest | None:
        return next(
            (manifest for manifest in self.owned(key) if manifest["kind"] == names.IMPORT_KIND),
            None,
        )


class _FileInventory(Inventory):
    """Keeps the slices of the local cluster, like a remote one's, if no file has their source."""

    def read(self, key: ServiceKey, only: str | None = None) -> ServiceView:
        view = super().read(key, only)
        if not self.settings.mcs or self.remote_view.deletable(view.cluster):
            return view
        imported = any(written.cluster == view.cluster for written in view.slices_of(Output.IMPORT))
        listed = cast("_FileCluster", self.source).lists_endpoints(view.local)
        if not listed or (imported and view.local.export is None):
            view.deletable = self.remote_view.deletable
            view.imported = view.imported and self._import_of(view)
        return view


def needs_mcs(cluster: str, existing: Iterable[Located]) -> bool:
    """Return whether ``existing`` has a global Service or another object of ``mcs`` mode."""
    objects = _FileCluster(InventorySettings(cluster, mcs=True), None, existing)
    owned = (manifest for key in objects.owned_services() for manifest in objects.owned(key))
    return any(objects.local(key).global_service for key in objects.services()) or any(
        manifest["kind"] != "EndpointSlice"
        or names.is_of_global_service(manifest)
        or is_proxied(manifest)
        for manifest in owned
    )


def plan_objects(
    cluster: str,
    inputs: PlanInput,
    existing: Iterable[Located] = (),
    *,
    mcs: bool = False,
    config: Config | None = None,
) -> Planned:
    """Return what the agent of ``cluster`` would write, with ``config`` or the default settings.

    Raises :class:`InputError` with the location of an invalid object.
    """
    settings = InventorySettings(
        cluster,
        mcs,
        guard=Guard(fresh_for=0),
        allowed=AllowLists(cluster),
        fallback=bool(Target().fallback),
    )
    clock = _SkippingClock()
    if config is not None:
        namespaces = config.target.namespaces
        fallback = bool(config.target.fallback)
        settings = replace(
            settings,
            allowed=config.allowed,
            namespaces=namespaces,
            fallback=fallback,
            files=config.source.kind == "directory" and config.target.mode == "mcs",
        )
    target = _FileCluster(settings, config, existing)
    guessed, warnings = _assumed_exports(inputs, target) if mcs else ({}, [])
    others = FileView(settings, inputs, guessed, clock)
    target.published = others.local
    clusters = (cast("Cluster", target),) * 2
    planner = build_planner(
        settings, clusters, others, clock, defects=Uncontained(clock), inventory_type=_FileInventory
    )
    inventory = planner.inventory
    inventory.listed = True
    inventory.imports_served = mcs and not settings.files
    planned = Planned(warnings + others.warnings)
    for key in sorted(inventory.services() | others.local.keys() | target.owned_services()):
        before = target.objects(key)
        planned.warnings += _settle(key, planner, target, clock)
        after = {
            name: _printable(manifest, before.get(name))
            for name, manifest in target.objects(key).items()
        }
        if key in guessed:  # Only the slices follow from endpoints alone.
            before, after = (
                {name: manifest for name, manifest in objects.items() if name[0] == "EndpointSlice"}
                for objects in (before, after)
            )
        planned.add(before, after)
    return planned


def _settle(
    key: ServiceKey, planner: ServicePlanner, target: _FileCluster, clock: _SkippingClock
) -> list[str]:
    """Apply the plans of one service to ``target`` until none has a write. Return the warnings."""
    existing = target.service_import(key)
    warnings = list[str]()
    foreign = existing is not None and not names.is_our_import(existing)
    for number in range(_PASSES):
        clock.elapsed += max(FAILBACK_SECONDS, GRACE_SECONDS)
        changes = [change for change in planner.plan(key) if change.kind != "Event"]
        plans_import = any(change.kind == names.IMPORT_KIND for change in changes)
        if key in planner.foreign_imports or (foreign and plans_import):
            warnings = [f"{key}: another controller manages the existing ServiceImport"]
            changes = [change for change in changes if change.kind != names.IMPORT_KIND]
        for change in changes:
            if change.op is ChangeOp.DELETE:
                target.delete(change.manifest)
            else:
                target.upsert(change.manifest, force=True)
        if number and not changes:  # The first plan may have started a failback delay.
            break
    # A file may lack the IP and the status that tell these two apart.
    covered = FOREIGN_IMPORT, UNMANAGED_IMPORT
    remarks = [remark for remark in planner.warnings.get(key, ()) if remark not in covered]
    return warnings + [f"{key}: {remark.message}" for remark in remarks]


def _printable(manifest: Manifest, before: Manifest | None) -> Manifest:
    """Remove what depends on the API server's response to a create: owner UIDs and the status."""
    if manifest is before:
        return manifest
    metadata = dict(manifest["metadata"])
    if owners := [
        owner for owner in metadata.pop("ownerReferences", None) or () if owner.get("uid")
    ]:
        metadata["ownerReferences"] = owners
    kept = {name: value for name, value in manifest.items() if before or name != "status"}
    return kept | {"metadata": metadata}


def _assumed_exports(
    inputs: PlanInput, target: _FileCluster
) -> tuple[dict[ServiceKey, ExportedService], list[str]]:
    """Describe the imports whose exports the input lacks, so that they carry every named port.

    A global Service without a ServiceImport needs no such description. Also returns warnings.
    """
    described = {stated.key for stated in inputs.exports}
    ports: dict[ServiceKey, dict[str, str]] = {}
    for item in inputs.items:
        if item.key not in described:
            named = {port.name: port.protocol for port in item.endpoint.ports or ()}
            ports.setdefault(item.key, {}).update(named)
    assumed = {}
    warnings = []
    for key, named in ports.items():
        existing = target.service_import(key)
        if existing is None and target.local(key).global_service is not None:
            continue
        if "" in named and len(named) > 1:
            warnings.append(
                f"{key}: an import cannot mix named and unnamed ports, so endpoints may be "
                "missing; name the ports in every cluster, or pass a snapshot"
            )
        # A number that differs from the local export's would lose the merge.
        local = {port.name: port.port for port in target.local(key).ports}
        listed = [
            {"name": name, "port": local.get(name) or number, "protocol": protocol}
            for number, (name, protocol) in enumerate(sorted(named.items()) or [("", "TCP")], 1)
        ]
        spec = (existing or {}).get("spec")
        spec = spec if isinstance(spec, dict) else {}
        properties = (
            ("ports", spec.get("ports") or listed),
            ("type", spec.get("type", "ClusterSetIP")),
        )
        assumed[key] = ExportedService(None, properties)
    return assumed, warnings
