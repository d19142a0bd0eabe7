"""Gives each hostname of a headless global Service to one cluster, if several publish it.

The local pod keeps its name. Among remote pods, the one that is written with the name keeps it.
:mod:`replicator.failover.routing.name_claims` reserves the names of twins. The reservations are
recorded in the slices for the next agent, and a user who removes that record releases the withheld
names.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import NamedTuple

from clusters.model import Endpoint, Endpoints, Remark, ServiceKey
from clusters.names import ANNOTATION_NAME_HOLDERS, compact_json, is_dns_label, text_of
from clusters.policy import FailoverOrder
from replicator.failover.controllers.inventory import Inventory
from replicator.failover.controllers.notices.name_warnings import Denial, name_warnings
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.applicability import local_condition
from replicator.failover.routing.members import has_name
from replicator.failover.routing.model import Output
from replicator.failover.routing.name_claims import Listing, NameClaims

_MOST_RECORDED = 256
"""Limits the annotation to about 48 KiB. A new agent leaves further names as they are written."""
_SETTLED = "names:"
"""Starts the key of a cluster's other names."""


class Named(NamedTuple):
    """The endpoints of a global Service, in which each hostname belongs to one cluster."""

    endpoints: dict[str, Endpoints]
    record: str
    """The value of :data:`~clusters.names.ANNOTATION_NAME_HOLDERS`."""
    review_at: float
    warnings: list[Remark]


class NameHolders:
    """Remembers the clashes of each Service that has opted in to remote hostnames."""

    def __init__(self, inventory: Inventory, monotonic: Callable[[], float]) -> None:
        self._inventory = inventory
        self._monotonic = monotonic
        self._services: dict[ServiceKey, tuple[NameClaims, set[str]]] = {}
        """Each Service's claims, and the slices that were last seen with a record of them."""

    def forget(self, key: ServiceKey) -> None:
        """Drop the clashes of a Service that was deleted or has opted out."""
        self._services.pop(key, None)

    def assign(
        self, view: ServiceView, endpoints: Mapping[str, Endpoints], failover: FailoverOrder
    ) -> Named:
        """Remove the hostname from each endpoint whose name another cluster holds."""
        now = self._monotonic()
        records = _records(view)
        claims, marked = self._services.get(view.key) or (_decoded(records.values()), set[str]())
        is_released = any(name in marked and not text for name, text in records.items())
        listings = {
            cluster: self._listing(view, cluster, endpoints.get(cluster, ()), now)
            for cluster in sorted(set(endpoints).union(*claims.clashes.values()))
            if cluster == view.cluster or failover.permits(cluster)
            if cluster in endpoints or not self._inventory.remote_view.dropped(cluster)
        }
        claims.begin(listings, now)
        denials = []
        denied = defaultdict[str, set[str]](set)
        for name, publishers in _publishers(listings).items():
            if len(publishers) == 1 and name not in claims.clashes:
                continue
            if is_released:
                claims.release(name)
            holder = claims.holder(name, publishers, partial(_first_holder, view, name))
            for cluster in set(publishers) - {holder}:
                denials.append(Denial(name, holder, cluster))
                denied[cluster].add(name)
        claims.end()
        record = _encoded(claims)
        if self._inventory.listed:  # Until then, the slices with the record may be missing.
            self._services[view.key] = (
                claims,
                {slice_name for slice_name in records if record and records[slice_name]},
            )
        unique = {cluster: _without(endpoints[cluster], denied[cluster]) for cluster in denied}
        warnings = list(name_warnings(view, denials, claims, listings, now))
        return Named({**endpoints, **unique}, record, claims.review_at, warnings)

    def _listing(
        self, view: ServiceView, cluster: str, endpoints: Iterable[Endpoint], now: float
    ) -> Listing:
        remote_view = self._inventory.remote_view
        names = dict[str, bool]()
        for endpoint in filter(has_name, endpoints):
            name = str(endpoint.hostname)
            names[name] = names.get(name, False) or not endpoint.terminating
        drain = remote_view.rules.service_drain(cluster, view.key)
        if cluster == view.cluster:
            pinned = not local_condition(view.local, Output.GLOBAL, drain).drained
            return Listing(names, now, exports=True, drained=drain.drained, pinned=pinned)
        # The withdrawal guard and our own slices list pods that no heartbeat confirms.
        heard_at = remote_view.heard_at().get(cluster) if view.deletable(cluster) else None
        if heard_at is None:
            return Listing(names, -inf, exports=True, drained=drain.drained, pinned=False)
        exports = cluster in view.remote or cluster in remote_view.exports(view.key)
        return Listing(names, heard_at, exports, drain.drained, pinned=False)


def _publishers(listings: Mapping[str, Listing]) -> dict[str, list[str]]:
    """Return the clusters that publish each hostname."""
    publishers = defaultdict[str, list[str]](list)
    for cluster, listing in listings.items():
        for name in listing.names:
            publishers[name].append(cluster)
    return publishers


def _first_holder(view: ServiceView, name: str, publishers: Sequence[str]) -> str:
    """Choose the local cluster, or else the one that is written with the name, or the first."""
    if view.cluster in publishers:
        return view.cluster
    written = (
        own_slice.cluster
        for own_slice in view.slices_of(Output.GLOBAL)
        if own_slice.cluster in publishers
        and any(pod.hostname == name for pod in own_slice.published)
    )
    return min(written, default=min(publishers))


def _records(view: ServiceView) -> dict[str, str | None]:
    return {
        own_slice.name: text_of(own_slice.manifest, "annotations", ANNOTATION_NAME_HOLDERS)
        for own_slice in view.slices_of(Output.GLOBAL)
    }


def _encoded(claims: NameClaims) -> str:
    record = dict(sorted(claims.clashes.items())[:_MOST_RECORDED])
    if sum(map(len, claims.settled.values())) <= _MOST_RECORDED:
        record |= {
            _SETTLED + cluster: sorted(claims.settled[cluster])
            for cluster in sorted(claims.settled)
        }
    return compact_json(record) if record else ""


def _decoded(records: Iterable[str | None]) -> NameClaims:
    """Read the first record, and skip whatever is malformed."""
    try:
        holders = json.loads(next(filter(None, records), "{}"))
    except ValueError, RecursionError:
        holders = {}
    lists = {
        key: labels
        for key, labels in (holders.items() if isinstance(holders, dict) else ())
        if isinstance(labels, list) and labels
        if all(isinstance(text, str) and is_dns_label(text) for text in labels)
    }
    return NameClaims(
        {key: lists[key] for key in lists if is_dns_label(key)},
        {key.removeprefix(_SETTLED): set(lists[key]) for key in lists if key.startswith(_SETTLED)},
    )


def _without(endpoints: Endpoints, names: set[str]) -> Endpoints:
    return Endpoints(
        replace(endpoint, hostname=None) if endpoint.hostname in names else endpoint
        for endpoint in endpoints
    )
