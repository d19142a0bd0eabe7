"""Plans the ServiceImport, derived Service and slices of one service in target mode ``mcs``.

Reconciliation takes several passes. The ServiceImport is created first, because its dependents need
its UID. It is updated once the derived Service has a ClusterIP, and its status is written once its
spec is up to date. A pass over the final state plans no writes.

Nothing is removed until the full state of its source cluster is known (rule M9). The ServiceImport
and derived Service stay unchanged while any exporter named in the slices or the import's status is
unknown. Status entries that name no clusterset member are ignored.
The clusterset IP and the derived Service's owner reference and target ports are still repaired.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from clusters import names
from clusters.model import ChangeOp, Endpoint, Manifest, ServiceKey, SliceChange
from clusters.multicluster.derived_service import (
    derived_change,
    derived_repair,
    is_node_local,
    only_retargets,
)
from clusters.multicluster.held_import import as_written
from clusters.multicluster.merge import Merged, carried_by_all
from clusters.multicluster.service_import import (
    address_change,
    described_by,
    import_change,
    is_headless,
    needs_derived,
    needs_ip,
    status_change,
)
from clusters.names import SliceOwner, owner_of, source_cluster_of
from clusters.runtime.json_values import array, mapping
from clusters.slices.observed import is_proxied
from clusters.slices.plan import ENDPOINTS, MOST_ENDPOINTS, Plan
from clusters.slices.plan import full_plan as slices_plan
from clusters.slices.plan_cache import PlanCache


@dataclass(frozen=True, slots=True)
class Observed:
    """The existing managed objects of one service."""

    service_import: Manifest | None = None
    derived: Manifest | None = None
    slices: tuple[Manifest, ...] = ()
    copies: tuple[Manifest, ...] = ()
    """Derived Services of other namespaces that were restored into this one."""


@dataclass(frozen=True, slots=True)
class Circumstances:
    """The context for planning one service."""

    deletable: Callable[[str], bool]
    """Whether a cluster's full state is known, so that endpoints missing from it may be removed."""
    now: str
    """The current time, formatted by :func:`~clusters.multicluster.conditions.instant`."""
    member: Callable[[str], bool] = lambda _: True
    """Whether a cluster could be a member of the clusterset."""
    refusal: str = ""
    """The error from the last write of this service, or "" if it succeeded."""
    memory: PlanCache | None = None
    """The cache from the previous plan of this service."""
    routed: bool = False
    """True if the router supplied the endpoints, so the list is complete and its ports final."""
    last_valid: str = ""
    """See :attr:`~clusters.names.SliceOwner.last_valid`."""
    local: str = ""
    """The name of the local cluster."""
    keep: bool = False
    """Whether the ServiceImport and the derived Service stay if the service has no export."""
    lost_policy: Mapping[str, str] | None = None
    """The policy annotations of a deleted ServiceImport, which its successor gets."""


def observed_of(key: ServiceKey, manifests: Iterable[Manifest]) -> Observed:
    """Group the managed objects of ``key`` by kind, ignoring unmanaged imports and Services."""
    by_kind: dict[str, list[Manifest]] = {}
    for manifest in managed(manifests):
        by_kind.setdefault(str(manifest.get("kind")), []).append(manifest)
    imports = by_kind.get("ServiceImport", [])
    services = [
        service for service in by_kind.get("Service", ()) if names.derived_from(service) == key
    ]
    derived = [
        service for service in services if service["metadata"]["name"] == names.derived_name(key)
    ]
    return Observed(
        service_import=imports[0] if imports else None,
        derived=derived[0] if derived else None,
        slices=tuple(by_kind.get("EndpointSlice", ())),
        copies=tuple(service for service in services if service not in derived),
    )


def foreign_import(manifests: Iterable[Manifest]) -> Manifest | None:
    """Return the ServiceImport among a service's objects, if another controller manages it."""
    imports = (manifest for manifest in manifests if manifest.get("kind") == names.IMPORT_KIND)
    return next((manifest for manifest in imports if not names.is_our_import(manifest)), None)


def managed(manifests: Iterable[Manifest]) -> list[Manifest]:
    """Return the objects of one service that the agent wrote, and may therefore delete.

    Other MCS controllers name their derived Services as we do, so an unmarked one is theirs if the
    ServiceImport is.
    """
    objects = [manifest for manifest in manifests if manifest.get("kind") != "ServiceExport"]
    if foreign_import(objects) is None:
        return objects
    return [
        manifest
        for manifest in objects
        if manifest.get("kind") == "EndpointSlice"
        or names.text_of(manifest, "annotations", names.ANNOTATION_DERIVED) is not None
    ]


def full_plan(
    key: ServiceKey,
    merged: Merged | None,
    endpoints: Mapping[str, Sequence[Endpoint]],
    observed: Observed,
    given: Circumstances,
) -> Plan:
    """Return the ordered writes that make the objects of ``key`` match ``merged``.

    ``endpoints`` is keyed by source cluster and includes the local cluster.
    """
    if not names.can_exist(key):
        return Plan()
    plan = _objects(key, merged, endpoints, observed, given)
    deletes = [SliceChange(ChangeOp.DELETE, manifest) for manifest in observed.copies]
    return Plan((*plan.changes, *deletes), plan.refused) if deletes else plan


def _objects(
    key: ServiceKey,
    merged: Merged | None,
    endpoints: Mapping[str, Sequence[Endpoint]],
    observed: Observed,
    given: Circumstances,
) -> Plan:
    existing = observed.service_import
    held = is_held(observed, given.deletable, given.member)
    if merged is None:
        return _removal(key, endpoints if given.routed else {}, observed, given, held=held)
    if existing is None:
        main = import_change(key, merged, None, observed.derived, given.refusal, given.lost_policy)
        return Plan(_present(main))
    if existing["metadata"].get("deletionTimestamp") is not None:
        return Plan()
    if held:
        merged = as_written(merged, existing, observed.slices)
    if not given.routed:
        endpoints = carried_by_all(merged, endpoints)
    if held:
        rest = _slices(key, merged, endpoints, observed, given)
        return Plan((*rest.changes, *_repairs(key, observed, endpoints)), rest.refused)
    main = import_change(key, merged, existing, observed.derived, given.refusal, given.lost_policy)
    rest = _dependents(key, merged, endpoints, observed, given)
    status = None
    if main is None:
        status = status_change(
            merged,
            existing,
            refusal=given.refusal,
            now=given.now,
        )
    return Plan(_present(main, *rest.changes, status), rest.refused)


def is_held(
    observed: Observed, deletable: Callable[[str], bool], member: Callable[[str], bool]
) -> bool:
    """Whether the import must not change because an exporter's current state is unknown."""
    return not all(map(deletable, _exporters(observed, member)))


def _present(*changes: SliceChange | None) -> tuple[SliceChange, ...]:
    return tuple(change for change in changes if change is not None)


def _repairs(
    key: ServiceKey, observed: Observed, endpoints: Mapping[str, Sequence[Endpoint]]
) -> tuple[SliceChange, ...]:
    """Keep the clusterset IP of a held or kept import working.

    After a restore the derived Service may be missing, have a new IP, or name a stale owner UID,
    for which the garbage collector would delete it.
    """
    existing = observed.service_import
    derived = observed.derived
    if existing is None or existing["metadata"].get("deletionTimestamp") is not None:
        return ()
    described = described_by(existing)
    owner = owner_of(existing)
    if described is None or not needs_derived(described):
        return ()
    if derived is None or is_headless(derived) != described.headless:
        return _present(
            derived_change(key, described, derived, owner, endpoints=endpoints.values())
        )
    repair = derived_repair(derived, owner, endpoints.values())
    return _present(repair, address_change(existing, derived))


def _dependents(
    key: ServiceKey,
    merged: Merged,
    endpoints: Mapping[str, Sequence[Endpoint]],
    observed: Observed,
    given: Circumstances,
) -> Plan:
    """Plan the writes for the derived Service and the slices."""
    existing = observed.service_import
    derived = observed.derived
    owner = None if existing is None else owner_of(existing)
    change = None
    if needs_derived(merged):
        change = derived_change(
            key, merged, derived, owner, given.refusal, endpoints=endpoints.values()
        )
    elif derived is not None:
        change = SliceChange(ChangeOp.DELETE, derived)
    slices = _slices(key, merged, endpoints, observed, given)
    # Member names and failovers must not wait for a write that a quota or a webhook may hold up.
    if merged.headless or only_retargets(change, derived):
        return Plan(_present(*slices.changes, change), slices.refused)
    return Plan(_present(change, *slices.changes), slices.refused)


def _slices(
    key: ServiceKey,
    merged: Merged,
    endpoints: Mapping[str, Sequence[Endpoint]],
    observed: Observed,
    given: Circumstances,
) -> Plan:
    existing = observed.service_import
    return slices_plan(
        key,
        endpoints,
        observed.slices,
        # A headless import fills each slice up to the API server's maximum.
        limit=MOST_ENDPOINTS if merged.headless else ENDPOINTS,
        deletable=lambda cluster: given.routed or given.deletable(cluster),
        belonging=SliceOwner(
            owner=None if existing is None else owner_of(existing),
            proxied=names.derived_name(key) if needs_ip(merged) else None,
            headless=merged.headless,
            local=given.local,
            last_valid=given.last_valid,
            names_nodes=is_node_local(merged, observed.derived),
        ),
        memory=given.memory,
    )


def _exporters(observed: Observed, member: Callable[[str], bool]) -> set[str]:
    """Return the source clusters named by the existing slices and the ServiceImport status."""
    status = {} if observed.service_import is None else observed.service_import.get("status")
    listed = array(mapping(status).get("clusters"))
    named = {str(item.get("cluster")) for item in listed if isinstance(item, dict)}
    sources = {source_cluster_of(manifest) for manifest in observed.slices}
    return {*filter(member, named), *filter(None, sources)}


def _removal(
    key: ServiceKey,
    kept: Mapping[str, Sequence[Endpoint]],
    observed: Observed,
    given: Circumstances,
    *,
    held: bool,
) -> Plan:
    """Plan the removal of an unexported service: slices, derived Service, then ServiceImport."""
    existing = observed.service_import
    derived = observed.derived
    described = None if existing is None else described_by(existing)
    headless = described.headless if described else is_headless(derived)
    proxied = not headless and (derived is not None or any(map(is_proxied, observed.slices)))
    plan = slices_plan(
        key,
        kept,
        observed.slices,
        limit=ENDPOINTS if proxied else MOST_ENDPOINTS,
        deletable=lambda cluster: given.routed or given.deletable(cluster),
        belonging=SliceOwner(
            owner=None if existing is None else owner_of(existing),
            proxied=names.derived_name(key) if proxied else None,
            headless=headless,
            local=given.local,
            last_valid=given.last_valid,
        ),
    )
    if held:
        return Plan((*plan.changes, *_repairs(key, observed, kept)), plan.refused)
    if given.keep and existing is not None:
        status = status_change(None, existing, refusal="", now=given.now)
        rest = _repairs(key, observed, kept) or _present(status)
        return Plan((*plan.changes, *rest), plan.refused)
    obsolete = [manifest for manifest in (derived, existing) if manifest is not None]
    deletes = (SliceChange(ChangeOp.DELETE, manifest) for manifest in obsolete)
    return Plan((*plan.changes, *deletes), plan.refused)
