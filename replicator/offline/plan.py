"""Computes the objects and writes for a cluster from ``encode`` or ``snapshot export`` output.

Only endpoints with importable addresses are written (rule E8). If an endpoint appears more than
once, the newest stamp wins. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from clusters import names
from clusters.addresses import opt_in_range
from clusters.errors import ManifestError
from clusters.folder.manifests import Located
from clusters.model import ChangeOp, Endpoint, ExportedService, Manifest, PortSet, ServiceKey
from clusters.multicluster.merge import carried_by_all, merge
from clusters.multicluster.offer import HEADLESS
from clusters.multicluster.plan import Circumstances, observed_of
from clusters.multicluster.plan import full_plan as full_multicluster_plan
from clusters.names import IMPORT_KIND, SliceOwner, exporters_since, owner_of
from clusters.reading.catalog import ServiceCatalog
from clusters.settings import ExportMode, NamespaceFilter
from clusters.slices.plan import ENDPOINTS, MOST_ENDPOINTS, Plan, full_plan
from crdt import Stamp
from replicator.errors import InputError
from replicator.formats import Json
from replicator.formats.items import Item
from replicator.formats.plan_input import PublishedExport
from replicator.origins.elements import endpoint_value, may_be_visible
from replicator.units import plural


@dataclass(slots=True)
class Wanted:
    """The newest endpoint items, indexed by service, source cluster and identity."""

    found: dict[ServiceKey, dict[str, dict[tuple[str, PortSet], Item]]] = field(
        default_factory=dict
    )
    warnings: list[str] = field(default_factory=list)

    def take(self, item: Item) -> None:
        """Record an item, or a warning if its address cannot be imported."""
        cluster = item.stamp.cluster
        if not may_be_visible(item.endpoint.address):
            network = opt_in_range(item.endpoint.address)
            why = (
                f"is imported only where `networks` lists {network}"
                if network
                else "is not an importable address"
            )
            self.warnings.append(f"{item.key} of {cluster}: {item.endpoint.address!a} {why}")
            return
        rows = self.found.setdefault(item.key, {}).setdefault(cluster, {})
        current = rows.get(item.endpoint.identity)
        if current is None or _rank(current) < _rank(item):
            rows[item.endpoint.identity] = item

    def remote(self, key: ServiceKey) -> dict[str, list[Endpoint]]:
        """Return a service's endpoints by source cluster."""
        return {
            cluster: [item.endpoint for item in rows.values()]
            for cluster, rows in self.found.get(key, {}).items()
        }


def _rank(item: Item) -> tuple[Stamp, bytes]:
    """Rank by stamp, then by canonical bytes, as the replicated set does."""
    return (item.stamp, endpoint_value(item.endpoint))


def _always_complete(_: str) -> bool:
    """Treat the input as complete for every cluster."""
    return True


def plan_objects(
    cluster: str,
    items: Iterable[Item],
    existing: Iterable[Located] = (),
    knows: Callable[[str], bool] = _always_complete,
) -> Planned:
    """Plan the EndpointSlices that ``cluster`` would write for remote endpoints.

    Only managed slices in ``existing`` are considered. A source cluster's endpoints are deleted
    only if ``knows`` reports that its state is complete. Raises :class:`InputError` with the
    location of an invalid object.
    """
    wanted = Wanted()
    for item in items:
        if item.stamp.cluster != cluster:
            wanted.take(item)
    catalog = index_of(cluster, existing)
    written = Planned(list(wanted.warnings))
    for key in sorted({*wanted.found, *catalog.owned_services()}):
        remote, observed = wanted.remote(key), catalog.owned(key)
        plan = full_plan(key, remote, observed, deletable=knows)
        written.add(key, observed, plan)
    return written


@dataclass(slots=True)
class Planned:
    """The planned objects and writes of all services, with warnings about anything skipped."""

    warnings: list[str]
    objects: list[Manifest] = field(default_factory=list)
    by_op: dict[ChangeOp, list[Manifest]] = field(
        default_factory=lambda: {op: [] for op in ChangeOp}
    )

    def add(self, key: ServiceKey, observed: Iterable[Manifest], plan: Plan) -> None:
        """Add one service's plan, applied on top of its ``observed`` objects."""
        current = {_named(manifest): manifest for manifest in observed}
        for change in plan.changes:
            self.by_op[change.op].append(change.manifest)
            if change.op is ChangeOp.DELETE:
                current.pop(_named(change.manifest), None)
            else:
                current[_named(change.manifest)] = change.manifest
        self.objects += (current[name] for name in sorted(current))
        self.warnings += [
            (
                f"{key} of {item.cluster}: {plural(item.endpoints, 'endpoint')} not "
                f"written: {item.reason}"
            )
            for item in plan.refused
        ]

    def listing(self) -> Json:
        """Return the resulting objects as a Kubernetes List."""
        return {"apiVersion": "v1", "kind": "List", "items": self.objects}

    def writes(self) -> Json:
        """Return the planned ``creates``, ``updates`` and ``deletes``."""
        return {f"{op.value}s": manifests for op, manifests in self.by_op.items()}


def _named(manifest: Manifest) -> tuple[str, str]:
    return manifest["kind"], manifest["metadata"]["name"]


def index_of(
    cluster: str, existing: Iterable[Located], *, multicluster: bool = False
) -> ServiceCatalog:
    """Index existing objects by service. Raises :class:`InputError` for an invalid object."""
    catalog = ServiceCatalog(
        cluster=cluster,
        export=ExportMode.ALL,
        namespaces=NamespaceFilter(),
        multicluster=multicluster,
    )
    for item in existing:
        try:
            catalog.upsert(item.manifest)
        except ManifestError as error:
            message = f"{item.place}: {error.message}"
            raise InputError(message, cure=error.cure) from error
    return catalog


def plan_multicluster(
    cluster: str,
    items: Iterable[Item],
    exports: Iterable[PublishedExport],
    existing: Iterable[Located] = (),
    *,
    now: str,
    knows: Callable[[str], bool] = _always_complete,
) -> Planned:
    """Plan the ServiceImports, derived Services and EndpointSlices of ``cluster`` in mcs mode.

    Local endpoints are included. A snapshot contains exports, so the whole ServiceImport is
    planned. ``encode`` output contains only endpoints, so only slices are planned, with the
    endpoints' own ports and the existing ServiceImport, if any, as their owner.

    ``now`` is the transition time of changed conditions. See :func:`plan_objects` for ``knows`` and
    errors.
    """
    wanted = Wanted()
    for item in items:
        wanted.take(item)
    published = _newest(exports)
    catalog = index_of(cluster, existing, multicluster=True)
    written = Planned(list(wanted.warnings))
    given = Circumstances(knows, now, owner_first=False)
    for key in sorted({*wanted.found, *published, *catalog.owned_services()}):
        if not names.can_exist(key):
            written.warnings.append(f"{key}: not written: bad_service_name")
            continue
        current = [one for one in catalog.owned(key) if one["kind"] != "ServiceExport"]
        known, endpoints = published.get(key), wanted.remote(key)
        observed = observed_of(key, current)
        merged = merge(known or {}, exporters_since(observed.service_import), now)
        foreign = [one for one in current if _is_foreign(one)]
        if known and foreign:
            written.warnings.append(f"{key}: another controller manages the existing ServiceImport")
        if foreign or (known is None and endpoints):
            carried = endpoints if merged is None else carried_by_all(merged, endpoints)
            plan = _slices(key, carried, current, knows)
        else:
            plan = full_multicluster_plan(key, merged, endpoints, observed, given)
        written.add(key, [one for one in current if one not in foreign], plan)
    return written


def _newest(exports: Iterable[PublishedExport]) -> dict[ServiceKey, dict[str, ExportedService]]:
    """Return the newest export for each service and cluster."""
    found: dict[ServiceKey, dict[str, ExportedService]] = {}
    for published in sorted(exports, key=_stamp):
        found.setdefault(published.key, {})[published.stamp.cluster] = published.export
    return found


def _stamp(published: PublishedExport) -> Stamp:
    return published.stamp


def _is_foreign(manifest: Manifest) -> bool:
    return manifest["kind"] == IMPORT_KIND and not names.is_our_import(manifest)


def _slices(
    key: ServiceKey,
    endpoints: Mapping[str, Sequence[Endpoint]],
    current: Iterable[Manifest],
    knows: Callable[[str], bool],
) -> Plan:
    """Plan only the slices of the existing ServiceImport, whichever controller manages it."""
    objects = list(current)
    imports = [one for one in objects if one["kind"] == IMPORT_KIND]
    spec = imports[0].get("spec") if imports else None
    headless = isinstance(spec, dict) and spec.get("type") == HEADLESS
    return full_plan(
        key,
        endpoints,
        observed_of(key, objects).slices,
        limit=MOST_ENDPOINTS if headless else ENDPOINTS,
        deletable=knows,
        belonging=SliceOwner(
            owner=owner_of(imports[0]) if imports else None,
            proxied=None if headless else names.derived_name(key),
        ),
    )
