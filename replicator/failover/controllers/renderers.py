"""Renders routes as Kubernetes objects. Renderers return writes; they do not route or write."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from clusters.immutable import immutable
from clusters.model import (
    ADDRESS_OF,
    ChangeOp,
    Endpoint,
    Endpoints,
    Manifest,
    ServiceKey,
    SliceChange,
    TurnedOff,
    is_proxy_fallback,
    omitted,
)
from clusters.multicluster.conditions import export_change, instant
from clusters.multicluster.plan import Circumstances, managed, observed_of
from clusters.multicluster.plan import full_plan as import_plan
from clusters.names import NOWHERE, SliceOwner, is_of_global_service, source_cluster_of
from clusters.settings import NamespaceFilter
from clusters.slices.plan import full_plan
from clusters.slices.plan_cache import PlanCaches
from replicator.failover.controllers.service_view import ImportView, ServiceView
from replicator.failover.controllers.write_order import ordered
from replicator.failover.routing.applicability import moves_local_clients
from replicator.failover.routing.members import names_remote_pods
from replicator.failover.routing.model import Output, Reason, Route

type _Socket = tuple[str, int | None, str]


@immutable
class RoutedService:
    """A service with its routes: the input of a renderer."""

    view: ServiceView
    routes: Mapping[Output, Route]
    owned: Sequence[Manifest]
    """Our existing objects for the service."""
    refusal: str = ""
    """Why the service's last write failed."""
    again: Callable[[], None] | None = None
    """Requests another plan, which lets this one defer some slices."""
    keep_import: bool = False
    """The ServiceImport stays although no cluster exports the service."""
    impaired: Collection[str] = ()
    """The clusters that have an unreachable zone."""
    lost_policy: Mapping[str, str] | None = None
    """See :attr:`Circumstances.lost_policy`."""

    @property
    def key(self) -> ServiceKey:
        """The service."""
        return self.view.key


class Renderer(Protocol):
    """Turns the routes of one service into writes."""

    def render(self, routed: RoutedService) -> Sequence[SliceChange]:
        """Return the writes in the order in which they must be made."""
        ...

    def writes(self, key: ServiceKey) -> bool:
        """Whether anything may be written for a service, Events included."""
        ...

    def confirm(self, key: ServiceKey, manifest: Manifest) -> bool:
        """Whether a stored slice is the result of an update in the service's last plan."""
        ...


class ObjectRenderer:
    """Renders the slices of every written output, and the objects of the MCS API."""

    def __init__(
        self,
        namespaces: NamespaceFilter,
        wall_ns: Callable[[], int],
        member: Callable[[str], bool],
        *,
        files: bool = False,
    ) -> None:
        """``member(cluster)`` says whether a cluster may belong to the clusterset.

        ``files`` means that the target is a directory.
        """
        self._files = files
        self._namespaces = namespaces
        self._wall_ns = wall_ns
        self._member = member
        self._slice_memories = PlanCaches()
        self._import_memories = PlanCaches()

    def writes(self, key: ServiceKey) -> bool:
        """See :class:`Renderer`."""
        return self._namespaces.admits_service(key)

    def confirm(self, key: ServiceKey, manifest: Manifest) -> bool:
        """See :class:`Renderer`."""
        caches = self._slice_memories.get(key), self._import_memories.get(key)
        return any(cache is not None and cache.confirm(manifest) for cache in caches)

    def render(self, routed: RoutedService) -> Sequence[SliceChange]:
        """See :class:`Renderer`. All our objects are deleted from an excluded namespace."""
        view = routed.view
        if not self.writes(routed.key):
            return _deletes(managed(routed.owned))
        if Output.SLICES in routed.routes:
            return self._slices(routed, Output.SLICES, routed.owned, NOWHERE)
        global_slices = list[Manifest]()
        rest = list[Manifest]()
        for manifest in routed.owned:
            (global_slices if is_of_global_service(manifest) else rest).append(manifest)
        if Output.GLOBAL in routed.routes and view.local.global_service is not None:
            belonging = SliceOwner(
                proxied=routed.key.name,
                is_global=True,
                headless=view.local.global_service.headless,
                local=view.cluster,
                last_valid=_last_valid(routed, Output.GLOBAL),
                remote_hostnames=names_remote_pods(view.local, Output.GLOBAL),
                name_holders=view.name_holders,
                names_nodes=view.local.global_service.node_local,
                is_file=self._files,
            )
            writes = self._slices(routed, Output.GLOBAL, global_slices, belonging)
        else:
            self._slice_memories.pop(routed.key, None)
            writes = _deletes(global_slices)
        if self._files:
            # These remain from mode `directory`, and would keep forbidden and dead clusters ready.
            # The slices that replace them are not written while their cluster is unconfirmed.
            writes += _deletes(
                [
                    manifest
                    for manifest in rest
                    if source_cluster_of(manifest) not in view.unconfirmed
                ]
            )
        if view.imported is None or (view.imported.merged is None and not rest):
            self._import_memories.pop(routed.key, None)
            return writes
        others = self._import(routed, view.imported, rest)
        if writes and others and others[0].priority < writes[0].priority:
            return others + writes
        return writes + others

    def _slices(
        self,
        routed: RoutedService,
        output: Output,
        owned: Sequence[Manifest],
        belonging: SliceOwner,
    ) -> list[SliceChange]:
        plan = full_plan(
            key=routed.key,
            remote=_rendered(routed, output),
            observed=owned,
            deletable=lambda _: True,  # the route includes every endpoint that must stay
            belonging=belonging,
            memory=self._slice_memories.of(routed.key, owned, routed.again),
        )
        return _ordered(routed, output, plan.changes)

    def _import(
        self, routed: RoutedService, imported: ImportView, owned: Sequence[Manifest]
    ) -> list[SliceChange]:
        view = routed.view
        merged = imported.merged
        if view.yields_import:
            return []
        observed = observed_of(routed.key, owned)
        now = instant(self._wall_ns())
        given = Circumstances(
            deletable=view.may_change_import,
            now=now,
            member=self._member,
            refusal=routed.refusal,
            memory=self._import_memories.of(routed.key, observed.slices, routed.again),
            routed=True,
            last_valid=_last_valid(routed, Output.IMPORT),
            local=view.cluster,
            keep=routed.keep_import,
            lost_policy=routed.lost_policy,
        )
        plan = import_plan(routed.key, merged, _rendered(routed, Output.IMPORT), observed, given)
        writes = _ordered(routed, Output.IMPORT, plan.changes)
        if imported.foreign is not None:
            return writes  # The controller of that import also writes the export's conditions.
        for manifest in owned:
            if manifest["kind"] == "ServiceExport" and imported.confirmed:
                validity = view.local.export_validity
                status = export_change(
                    manifest,
                    validity,
                    merged,
                    cluster=view.cluster,
                    now=now,
                    opts_out=view.local.opts_out,
                )
                writes += [] if status is None else [status]
        return writes


def _last_valid(routed: RoutedService, output: Output) -> str:
    return routed.routes[output].policy.last_valid if output in routed.routes else ""


def rendered_endpoints(routed: RoutedService) -> dict[Output, dict[str, Endpoints]]:
    """Return the endpoints that the slices of each output should have, by source cluster."""
    return {output: _rendered(routed, output) for output in routed.routes}


def _rendered(routed: RoutedService, output: Output) -> dict[str, Endpoints]:
    """Return the endpoints to write for an output, by source cluster."""
    if output not in routed.routes:
        return {}
    route = routed.routes[output]
    with_local = moves_local_clients(routed.view.local, output)
    trimmed = {} if output is Output.SLICES else _without_masking_copies(route)
    return {
        name: trimmed.get(name, part.endpoints)
        for name, part in route.clusters.items()
        if part.reason is not Reason.WITHDRAWN and (with_local or name != route.local)
    }


def _ordered(
    routed: RoutedService, output: Output, changes: Sequence[SliceChange]
) -> list[SliceChange]:
    if not changes or output not in routed.routes:
        return list(changes)
    slices = routed.view.slices_of(output)
    local = moves_local_clients(routed.view.local, output)
    return ordered(
        changes, routed.routes[output], slices, writes_local=local, impaired=routed.impaired
    )


def _deletes(manifests: Sequence[Manifest]) -> list[SliceChange]:
    return [SliceChange(ChangeOp.DELETE, manifest) for manifest in manifests]


def _without_masking_copies(route: Route) -> dict[str, Endpoints]:
    """Omit turned-off copies of addresses in use. Returns only the clusters that share any.

    kube-proxy keeps one arbitrary entry per address and port across a Service's slices. A copy that
    routing turned off in one cluster's slice could therefore hide another cluster's ready or
    fallback copy. Such a copy moves to an annotation, where a new agent can still recover it.
    """
    parts = route.clusters
    if all(part.endpoints is part.published for part in parts.values()):
        return {}
    addresses = {name: set(map(ADDRESS_OF, part.endpoints)) for name, part in parts.items()}
    seen = set[str]()
    shared = set[str]()
    for own in addresses.values():
        shared |= seen & own
        seen |= own
    if not shared:
        return {}
    best: dict[_Socket, int] = {}
    for part in parts.values():
        for endpoint in part.endpoints:
            if endpoint.address in shared:
                for socket in _sockets(endpoint):
                    best[socket] = max(_use(endpoint), best.get(socket, 0))

    def listed(endpoint: Endpoint) -> Endpoint:
        masks = any(best.get(socket, 0) > _use(endpoint) for socket in _sockets(endpoint))
        return omitted(endpoint) if masks and isinstance(endpoint, TurnedOff) else endpoint

    return {
        name: Endpoints(map(listed, part.endpoints))
        for name, part in parts.items()
        if part.endpoints is not part.published and not shared.isdisjoint(addresses[name])
    }


def _use(endpoint: Endpoint) -> int:
    """Return 2 for a ready endpoint, 1 for one that kube-proxy falls back to, and else 0."""
    if endpoint.ready:
        return 2
    return int(is_proxy_fallback(endpoint))


def _sockets(endpoint: Endpoint) -> list[_Socket]:
    return [(endpoint.address, port.port, port.protocol) for port in endpoint.ports or ()]
