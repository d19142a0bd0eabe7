"""Renders routes as Kubernetes objects. Planners return writes; they do not route or write."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from clusters.immutable import immutable
from clusters.model import ChangeOp, Endpoints, Manifest, ServiceKey, SliceChange
from clusters.multicluster.conditions import export_change, instant
from clusters.multicluster.plan import Circumstances, managed, observed_of
from clusters.multicluster.plan import full_plan as import_plan
from clusters.names import NOWHERE, SliceOwner, is_joined
from clusters.settings import NamespaceFilter
from clusters.slices.plan import full_plan
from clusters.slices.plan_cache import PlanCaches
from replicator.controllers.route_inputs import moves_local_clients
from replicator.controllers.service_view import ImportView, ServiceView
from replicator.controllers.shared_addresses import without_masking_copies
from replicator.controllers.write_order import ordered
from replicator.routing.model import Output, Reason, Route


@immutable
class Case:
    """The input for planning one service."""

    view: ServiceView
    routes: Mapping[Output, Route]
    owned: Sequence[Manifest]
    """Our existing objects for the service."""
    refusal: str = ""
    """Why the service's last write failed."""
    again: Callable[[], None] | None = None
    """Requests another plan, which lets this one defer some slices."""

    @property
    def key(self) -> ServiceKey:
        """The service."""
        return self.view.key


class Planner(Protocol):
    """Plans the writes of one service."""

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """Return the writes in the order in which they must be made."""
        ...

    def writes(self, key: ServiceKey) -> bool:
        """Whether anything may be written for a service, Events included."""
        ...


class ObjectPlanner:
    """Plans the slices of every written output, and the objects of the MCS API."""

    def __init__(
        self, namespaces: NamespaceFilter, wall_ns: Callable[[], int], member: Callable[[str], bool]
    ) -> None:
        """``member(cluster)`` says whether a cluster may belong to the clusterset."""
        self._namespaces = namespaces
        self._wall_ns = wall_ns
        self._member = member
        self._slice_memories, self._import_memories = PlanCaches(), PlanCaches()

    def writes(self, key: ServiceKey) -> bool:
        """See :class:`Planner`."""
        return self._namespaces.admits_service(key)

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """See :class:`Planner`. All our objects are deleted from an excluded namespace."""
        view = case.view
        if not self.writes(case.key):
            return _deletes(managed(case.owned))
        if Output.SLICES in case.routes:
            return self._slices(case, Output.SLICES, case.owned, NOWHERE)
        joined, rest = list[Manifest](), list[Manifest]()
        for manifest in case.owned:
            (joined if is_joined(manifest) else rest).append(manifest)
        if Output.GLOBAL in case.routes and view.local.joined is not None:
            headless, name = view.local.joined.headless, case.key.name
            belonging = SliceOwner(
                proxied=name,
                joined=True,
                headless=headless,
                local=view.cluster,
                last_valid=_last_valid(case, Output.GLOBAL),
            )
            writes = self._slices(case, Output.GLOBAL, joined, belonging)
        else:
            self._slice_memories.pop(case.key, None)
            writes = _deletes(joined)
        if view.imported is None or (view.imported.merged is None and not rest):
            self._import_memories.pop(case.key, None)
            return writes
        others = self._import(case, view.imported, rest)
        if writes and others and others[0].priority < writes[0].priority:
            return others + writes
        return writes + others

    def _slices(
        self, case: Case, output: Output, owned: Sequence[Manifest], belonging: SliceOwner
    ) -> list[SliceChange]:
        plan = full_plan(
            *(case.key, _rendered(case, output), owned),
            deletable=lambda _: True,  # the route includes every endpoint that must stay
            belonging=belonging,
            memory=self._slice_memories.of(case.key, owned, case.again),
        )
        return _ordered(case, output, plan.changes)

    def _import(
        self, case: Case, imported: ImportView, owned: Sequence[Manifest]
    ) -> list[SliceChange]:
        view, merged = case.view, imported.merged
        observed, now = observed_of(case.key, owned), instant(self._wall_ns())
        given = Circumstances(
            deletable=view.deletable,
            now=now,
            member=self._member,
            refusal=case.refusal,
            memory=self._import_memories.of(case.key, observed.slices, case.again),
            routed=True,
            last_valid=_last_valid(case, Output.IMPORT),
        )
        plan = import_plan(case.key, merged, _rendered(case, Output.IMPORT), observed, given)
        writes = _ordered(case, Output.IMPORT, plan.changes)
        for manifest in owned:
            if manifest["kind"] == "ServiceExport" and imported.confirmed:
                standing = view.local.standing
                status = export_change(manifest, standing, merged, cluster=view.cluster, now=now)
                writes += [] if status is None else [status]
        return writes


def _last_valid(case: Case, output: Output) -> str:
    return case.routes[output].policy.last_valid if output in case.routes else ""


def _rendered(case: Case, output: Output) -> dict[str, Endpoints]:
    """Return the endpoints to write for an output, by source cluster."""
    if output not in case.routes:
        return {}
    route, with_local = case.routes[output], moves_local_clients(case.view, output)
    trimmed = {} if output is Output.SLICES else without_masking_copies(route)
    return {
        name: trimmed.get(name, one.endpoints)
        for name, one in route.clusters.items()
        if one.reason is not Reason.WITHDRAWN and (with_local or name != route.local)
    }


def _ordered(case: Case, output: Output, changes: Sequence[SliceChange]) -> list[SliceChange]:
    if not changes or output not in case.routes:
        return list(changes)
    slices, local = case.view.slices_of(output), moves_local_clients(case.view, output)
    return ordered(changes, case.routes[output], slices, writes_local=local)


def _deletes(manifests: Sequence[Manifest]) -> list[SliceChange]:
    return [SliceChange(ChangeOp.DELETE, manifest) for manifest in manifests]
