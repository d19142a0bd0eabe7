"""Read-only API views of clusters, services and endpoints.

Every response is a new object, so callers may keep it.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from enum import StrEnum
from functools import partial
from operator import itemgetter

from clusters.model import ServiceKey
from clusters.runtime.defects import CURE
from crdt import Head, Origin, OriginSet, Stamp
from crdt.entries import REMOVE
from replicator.dataplane.eds import priorities
from replicator.errors import NotFoundError, UnreachableError
from replicator.failover.controllers.client_routes import routes_with_clients
from replicator.failover.controllers.own_slices import ready_addresses
from replicator.failover.routing.model import Output, Reason, Route, Summary
from replicator.failover.routing.ports import first_port
from replicator.formats.endpoints import ServicePage, StatedChange, StatedChanges
from replicator.formats.items import EndpointItem, item_of
from replicator.formats.snapshot import OriginSnapshot, SnapshotDocument, encode_raw, lazy_snapshot
from replicator.formats.status import ClusterRow, HeadRow
from replicator.gossip.origins.elements import place_of
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.schema import ENDPOINT
from replicator.gossip.origins.service_index import ServiceIndex
from replicator.gossip.replication.session import (
    LAGGING_DIRECT_SECONDS,
    LAGGING_RELAYED_SECONDS,
)
from replicator.reports.api.views import Selection
from replicator.reports.views.service_list import is_affected, matching, service_row
from replicator.reports.views.view import Components, View

_ITEM_ORDER = itemgetter("address", "tag")
_MS = 1e-6
_CHANGES_BYTES = 64 << 10
_SEE = "run `replicator clusters` to list the known clusters"


class Freshness(StrEnum):
    """The freshness of an origin. It is informational; only the stale policy acts on age."""

    FRESH = "fresh"
    LAGGING = "lagging"
    STALE = "stale"
    UNKNOWN = "unknown"


def state_of(age: float | None, *, direct: bool, stale_after: float) -> Freshness:
    """State of an origin whose freshness last advanced ``age`` seconds ago (None: never)."""
    if age is None:
        return Freshness.UNKNOWN
    if age >= stale_after:
        return Freshness.STALE
    limit = LAGGING_DIRECT_SECONDS if direct else LAGGING_RELAYED_SECONDS
    return Freshness.LAGGING if age >= limit else Freshness.FRESH


def milliseconds(nanoseconds: int) -> float:
    """Convert nanoseconds to milliseconds, rounded to three decimals."""
    return round(nanoseconds * _MS, 3)


class ClusterViews(View):
    """Views of the local and remote origins."""

    def __init__(self, parts: Components) -> None:
        super().__init__(parts)
        self.own = self.replica.own
        self.remotes = self.replica.remotes

    def routes_of(self, key: ServiceKey) -> Collection[Summary]:
        """Return the recorded routes of a service that have clients."""
        return routes_with_clients(self.planner, self.waiting, key).values()

    def _origins(self) -> list[OwnOrigin | RemoteOrigin]:
        known: list[OwnOrigin | RemoteOrigin] = [self.own, *self.remotes.values()]
        return sorted(known, key=lambda origin: origin.origin)

    # ---- clusters ------------------------------------------------------------------------------

    def clusters(self, within: float | None = None) -> list[ClusterRow]:
        """Return one row per known or expected cluster, sorted by name."""
        since = 0 if within is None else self.clock.wall_ns() - int(within * 1e9)
        rows = [self._remote(remote, since) for remote in self.remotes.values()]
        rows.append(self._local())
        known = {row["cluster"] for row in rows}
        missing = self.remote_view.expected() - known
        rows += [self._row(cluster, OriginSet(), None, None) for cluster in missing]
        return sorted(rows, key=itemgetter("cluster"))

    def _row(
        self,
        origin: Origin,
        elements: OriginSet,
        index: ServiceIndex | None,
        head: Head | None,
        offset_ns: int = 0,
    ) -> ClusterRow:
        """Return an origin's common fields. ``offset_ns`` is how far its clock is ahead."""
        is_self = origin == self.own.origin
        info = None if index is None else index.cluster()
        return {
            "cluster": origin,
            "region": None if info is None else info.region,
            "self": is_self,
            "state": (Freshness.FRESH if is_self else Freshness.UNKNOWN).value,
            "elements": elements.live_count,
            "tombstones": elements.tombstone_count,
            "services": 0 if index is None else index.offered,
            "addresses_hidden": 0 if index is None else index.hidden,
            "head": None if head is None else _head(head),
            "head_age_seconds": None if head is None else self._age(head, offset_ns),
            "policy": None if is_self else self.config.stale.policy.value,
            "staleness_seconds": 0.0 if is_self else None,
            "via": None,
            "changes_committed": None,
            "convergence_ms": None,
            "clock_offset_ms": None,
        }

    def _local(self) -> ClusterRow:
        row = self._row(self.own.origin, self.own.elements, self.own.index, self.own.head)
        if (seconds := self.publisher.blocked_seconds()) is not None:
            state = Freshness.STALE if seconds >= self.config.stale.after else Freshness.LAGGING
            row["state"] = state.value
            row["staleness_seconds"] = round(seconds, 3)
        return row

    def _remote(self, remote: RemoteOrigin, since: int) -> ClusterRow:
        origin = remote.origin
        source = self.replica.sessions.get(remote.source or 0)
        direct = source is not None and source.cluster == origin
        offset_ns = source.offset_ns if source is not None and direct else 0
        age = self.remote_view.staleness(origin)
        # As in routing, only a silence that this agent has measured makes a cluster stale.
        stale_after = self.config.stale.after + remote.held_back
        state = state_of(age, direct=direct or not remote.is_relayed, stale_after=stale_after)
        if state is Freshness.FRESH and remote.fresh_at is None:
            state = Freshness.LAGGING  # restored from the journal, not confirmed yet
        delivers = direct or (remote.is_relayed and state is Freshness.FRESH)
        return self._row(origin, remote.elements, remote.index, remote.head, offset_ns) | {
            "state": state.value,
            "staleness_seconds": None if age is None else round(age, 3),
            "via": source.cluster if source is not None and delivers else None,
            "changes_committed": remote.changes,
            "convergence_ms": remote.commits.summary(since),
            "clock_offset_ms": milliseconds(offset_ns) if direct else None,
        }

    def _age(self, head: Head, offset_ns: int) -> float:
        return round(max(0, self.clock.wall_ns() + offset_ns - head.issued_at) * 1e-9, 3)

    # ---- services and endpoints ----------------------------------------------------------------

    def services(
        self,
        search: str = "",
        first: int = 0,
        most: int | None = None,
        *,
        only_affected: bool = False,
        locate: str = "",
    ) -> ServicePage:
        """Return a page of the services whose names contain every word of ``search``."""
        origins = self._origins()
        # An affected service may have clients here although no cluster exports it.
        affected = {
            key for key in self.router.summaries if any(map(is_affected, self.routes_of(key)))
        }
        exported = set[ServiceKey]().union(*(origin.index.all_services() for origin in origins))
        keys = matching(affected if only_affected else exported, search)
        shown = keys[first : None if most is None else first + most]
        page: ServicePage = {
            "items": [service_row(key, origins, self.router, self.routes_of(key)) for key in shown],
            "total": len(keys),
            "affected": len(affected),
        }
        namespace, _, name = locate.partition("/")
        if locate and (wanted := ServiceKey(namespace, name)) in keys:
            page["position"] = keys.index(wanted)
        return page

    def endpoints(self, chosen: Selection) -> Iterator[EndpointItem]:
        """Yield the selected visible endpoints, reading each service's when it is reached."""
        origins = [origin for origin in self._origins() if chosen.cluster in {None, origin.origin}]
        for key in _selected(
            chosen, lambda: {service for origin in origins for service in origin.index.services()}
        ):
            items = [
                item_of(key, endpoint, Stamp(at, origin.origin)) | {"cluster": origin.origin}
                for origin in origins
                for at, endpoint in origin.index.visible(key)
            ]
            yield from sorted(items, key=_ITEM_ORDER)

    def routed(self, chosen: Selection) -> Iterator[EndpointItem]:
        """Like :meth:`endpoints`, with routed conditions.

        An endpoint that is known only from our own slices has timestamp 0.
        """
        if not self.router.current:
            raise UnreachableError(
                "routes are not available yet: the agent is still loading endpoints",
                cure="retry shortly; if this lasts over 30 s, run `replicator doctor`",
                code="routes_not_current",
            )
        for key in _selected(chosen, self.router.services):
            route = partial(self._routed, key, chosen.cluster)
            items = self.router.defects.attempt("serving routes", key, route)
            if items is None and chosen.namespace and chosen.service:
                # After an error, discovery clients keep the endpoints that they have.
                raise UnreachableError(
                    f"internal error in routing {key}", cure=CURE, code="internal"
                )
            yield from self._unrouted(key, chosen.cluster) if items is None else items

    def _routed(self, key: ServiceKey, cluster: str | None) -> list[EndpointItem]:
        route = self.router.route(key, Output.DISCOVERY)
        items: list[EndpointItem] = []
        for name, part in route.clusters.items():
            if cluster in {None, name} and part.reason is not Reason.WITHDRAWN:
                items += self._routed_items(route, name)
        return sorted(items, key=_ITEM_ORDER)

    def _unrouted(self, key: ServiceKey, cluster: str | None) -> Iterator[EndpointItem]:
        """List a service that meets a bug. Its slices say which remote endpoints are ready."""
        written = set[str]().union(*map(ready_addresses, self.router.inventory.owned(key)))
        for item in self.endpoints(Selection(*key, cluster)):
            ready = item["ready"] and (
                item["cluster"] == self.own.origin or item["address"] in written
            )
            yield item | {"ready": ready, "priority": 0 if ready else None, "unrouted": True}

    def _routed_items(self, route: Route, cluster: str) -> Iterator[EndpointItem]:
        origin = self.own if cluster == self.own.origin else self.remotes.get(cluster)
        visible = () if origin is None else origin.index.visible(route.key)
        stamps = {endpoint.identity: at for at, endpoint in visible}
        endpoints = route.clusters[cluster].endpoints
        default_port = first_port(route)
        for endpoint, priority in zip(endpoints, priorities(route, cluster), strict=True):
            item = item_of(route.key, endpoint, Stamp(stamps.get(endpoint.identity, 0), cluster))
            yield item | {"cluster": cluster, "priority": priority, "default_port": default_port}

    def changes(self, cluster: str, after: int) -> StatedChanges:
        """Return a cluster's locally committed changes after timestamp ``after``."""
        origin = self.own if cluster == self.own.origin else self.remotes.get(cluster)
        if origin is None:
            raise NotFoundError(f"unknown cluster {cluster[:80]!r}", cure=_SEE)
        chunk = origin.elements.since(after, _CHANGES_BYTES)
        rows = [_change(cluster, element, stamp, op) for element, stamp, op, _ in chunk.entries]
        items = [row for row in rows if row is not None]
        collected = after < _removals_known_after(origin.elements)
        return {
            "items": items,
            "to": str(chunk.to),
            "complete": chunk.complete and not collected,
            "collected": collected,
            "head": None if origin.head is None else _head(origin.head),
            "raw": [encode_raw(entry) for entry in chunk.entries],
        }

    # ---- snapshot ------------------------------------------------------------------------------

    async def snapshot(self) -> SnapshotDocument:
        """Return all committed state as a document that can be verified offline."""
        origins = [
            OriginSnapshot(origin.head, origin.record, tuple(origin.elements.entries()))
            for origin in self._origins()
            if origin.head is not None and origin.record is not None
        ]
        return lazy_snapshot(
            clusterset=self.config.clusterset,
            trust_domain=self.config.domain,
            cluster=self.config.cluster,
            taken_at=self.clock.wall_ns(),
            origins=origins,
        )


def _selected(chosen: Selection, services: Callable[[], Iterable[ServiceKey]]) -> list[ServiceKey]:
    if chosen.namespace is not None and chosen.service is not None:
        return [ServiceKey(chosen.namespace, chosen.service)]
    return sorted(
        key
        for key in services()
        if chosen.namespace in {None, key.namespace} and chosen.service in {None, key.name}
    )


def _removals_known_after(elements: OriginSet) -> int:
    """Return the stamp after which every removal has a tombstone.

    A later epoch may have started from an empty set, without tombstones for the earlier elements.
    """
    oldest = elements.since(0, budget=0).entries if elements.version.epoch > 1 else []
    return max(elements.floor, oldest[0][1] if oldest else 0)


def _change(cluster: str, element: bytes, stamp: int, op: int) -> StatedChange | None:
    """Describe an entry, or return None if it is neither an endpoint nor an export."""
    kind, key, address = place_of(element)
    if key is None:
        return None
    return {
        "op": "remove" if op == REMOVE else "add",
        "tag": str(Stamp(stamp, cluster)),
        "kind": "endpoint" if kind == ENDPOINT else "export",
        "namespace": key.namespace,
        "service": key.name,
        "address": address if kind == ENDPOINT else None,
    }


def _head(head: Head) -> HeadRow:
    return {
        "epoch": str(head.epoch),
        "stamp": str(Stamp(head.stamp, head.origin)),
        "floor": str(head.floor),
        "count": head.count,
        "root": head.root.hex(),
        "issued_at": str(head.issued_at),
    }
