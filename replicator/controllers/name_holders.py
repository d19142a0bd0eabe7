"""Gives each hostname of a headless global Service to one cluster, if several publish it.

The local pod keeps its name. Among remote pods, the one that is written with the name keeps it.
A clash is recorded in the slices, so that the other pod does not take the name while the holder's
pod is being replaced, not even under a new agent.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import NamedTuple

from clusters.model import Endpoints, Remark, ServiceKey
from clusters.names import ANNOTATION_NAME_HOLDERS, compact_json, is_dns_label, text_of
from clusters.policy import HOSTNAMES, FailoverOrder
from replicator.controllers.inventory import Inventory
from replicator.controllers.service_view import ServiceView
from replicator.routing.members import has_name
from replicator.routing.model import Output
from replicator.units import listed

Clashes = dict[str, tuple[str, ...]]
"""By hostname: the cluster that holds it, and then the others that have published it."""
_MOST_RECORDED = 256
"""Limits the annotation to about 32 KiB. Further names stay with the pod that is written."""


class Named(NamedTuple):
    """The endpoints of a global Service, in which each hostname belongs to one cluster."""

    endpoints: dict[str, Endpoints]
    record: str
    """The value of :data:`~clusters.names.ANNOTATION_NAME_HOLDERS`."""
    warnings: list[Remark]


class NameHolders:
    """Remembers the clashes of each Service that has opted in to remote hostnames."""

    def __init__(self, inventory: Inventory) -> None:
        self._inventory = inventory
        self._clashes: dict[ServiceKey, Clashes] = {}

    def forget(self, key: ServiceKey) -> None:
        """Drop the clashes of a Service that was deleted or has opted out."""
        self._clashes.pop(key, None)

    def assign(
        self, view: ServiceView, endpoints: Mapping[str, Endpoints], failover: FailoverOrder
    ) -> Named:
        """Remove the hostname from each endpoint whose name another cluster holds."""

        def competes(cluster: str) -> bool:
            return cluster == view.cluster or (
                failover.permits(cluster) and self._has_service(view, cluster)
            )

        known = _recorded(view) | self._clashes.pop(view.key, {})
        clashes = {name: found for name, found in known.items() if competes(found[0])}
        denied: dict[str, set[str]] = defaultdict(set)
        warnings = []
        for name, publishers in _publishers(endpoints, competes).items():
            if len(publishers) == 1 and name not in clashes:
                continue
            holder, *twins = clashes.pop(name, None) or (_first_holder(view, name, publishers),)
            # A name may move to a cluster that never shared it.
            if view.cluster in publishers or not publishers.keys() & {holder, *twins}:
                holder, twins = _first_holder(view, name, publishers), [holder, *twins]
            others = sorted(publishers.keys() - {holder})
            for cluster in others:
                denied[cluster].add(name)
            # A pod that starts while the holder terminates is its successor, and no twin.
            twins += others if publishers.get(holder, True) else ()
            if rest := sorted(set(twins) - {holder}):
                clashes[name] = holder, *rest
            if others and rest:
                warnings.append((name, holder, others, holder in publishers))
        if clashes := dict(sorted(clashes.items())[:_MOST_RECORDED]):
            self._clashes[view.key] = clashes
        unique = {cluster: _without(endpoints[cluster], denied[cluster]) for cluster in denied}
        record = compact_json(clashes) if clashes else ""
        return Named({**endpoints, **unique}, record, _clash_warning(warnings))

    def _has_service(self, view: ServiceView, cluster: str) -> bool:
        """Whether a remote cluster still exports the Service, as far as the agent knows."""
        if cluster in view.remote or not view.deletable(cluster):
            return True
        return cluster in self._inventory.others.exports(view.key)


def _publishers(
    endpoints: Mapping[str, Endpoints], competes: Callable[[str], bool]
) -> dict[str, dict[str, bool]]:
    """Return the clusters that publish each hostname, and whether their pod is to stay."""
    found: dict[str, dict[str, bool]] = defaultdict(dict)
    for cluster in filter(competes, sorted(endpoints)):
        for one in filter(has_name, endpoints[cluster]):
            clusters = found[str(one.hostname)]
            clusters[cluster] = clusters.get(cluster, False) or not one.terminating
    return found


def _first_holder(view: ServiceView, name: str, publishers: Mapping[str, bool]) -> str:
    """Choose the local cluster, or else the one that is written with the name, or the first."""
    if view.cluster in publishers:
        return view.cluster
    written = (
        one.cluster
        for one in view.slices_of(Output.GLOBAL)
        if one.cluster in publishers and any(pod.hostname == name for pod in one.published)
    )
    return min(written, default=min(publishers))


def _recorded(view: ServiceView) -> Clashes:
    """Read the clashes from the slices, and skip whatever is malformed."""
    manifests = (one.manifest for one in view.slices_of(Output.GLOBAL))
    texts = (text_of(one, "annotations", ANNOTATION_NAME_HOLDERS) for one in manifests)
    try:
        found = json.loads(next(filter(None, texts), "{}"))
    except (ValueError, RecursionError):
        return {}
    return {
        name: tuple(clusters)
        for name, clusters in (found.items() if isinstance(found, dict) else ())
        if isinstance(clusters, list) and clusters
        if all(isinstance(text, str) and is_dns_label(text) for text in (name, *clusters))
    }


def _without(endpoints: Endpoints, names: set[str]) -> Endpoints:
    return Endpoints(replace(e, hostname=None) if e.hostname in names else e for e in endpoints)


def _clash_warning(clashes: list[tuple[str, str, list[str], bool]]) -> list[Remark]:
    """Describe each name, its holder, the other clusters, and whether the holder has a pod."""
    if not clashes:
        return []
    parts = [
        f"{name} belongs to {holder} and not to {' or '.join(others)}"
        for name, holder, others, _ in sorted(clashes)
    ]
    message = f"Several clusters use the same pod names: {listed(parts, 3)}. "
    message += "Give the StatefulSet a different name or ordinals.start in each cluster."
    if not all(has_pod for *_, has_pod in clashes):
        message += f" To release the name of a pod that will not return, remove {HOSTNAMES} "
        message += "and set it again."
    return [Remark("HostnameClash", message, topic="hostnames")]
