"""Our own EndpointSlices as the last known state of the clusters they came from.

They include the endpoints that routing turned off, so an agent that restarts without its state
directory can still fail over. The ``accept`` and ``networks`` settings also apply to them. While an
exporter's state is unconfirmed, its ServiceImport keeps its type and ports and is not deleted. The
agent still repairs the clusterset IP, a missing derived Service and that Service's owner reference.
"""

from collections.abc import Sequence
from functools import cached_property
from operator import attrgetter, is_

from clusters.addresses import AllowLists
from clusters.model import Endpoint, Manifest, ServiceKey
from clusters.names import (
    ANNOTATION_OMITTED,
    is_dns_label,
    is_of_global_service,
    source_cluster_of,
    texts,
)
from clusters.reading.pod_addresses import entries_of
from clusters.slices.observed import observe
from replicator.gossip.origins.elements import may_be_visible

_MANIFEST = attrgetter("manifest")


def ready_addresses(manifest: Manifest) -> set[str]:
    """Return the first address of every ready endpoint of a slice; tolerates malformed files."""
    return {
        address
        for address, entry in entries_of(manifest)
        if not (isinstance(state := entry.get("conditions"), dict) and state.get("ready") is False)
    }


def serving_addresses(manifest: Manifest) -> set[str]:
    """Return the addresses that kube-proxy may use: ready, fallback and terminating ones."""
    return {address for address, entry in entries_of(manifest) if _is_serving(entry)}


def _is_serving(entry: Manifest) -> bool:
    conditions = entry.get("conditions")
    if not isinstance(conditions, dict) or conditions.get("ready") is not False:
        return True  # An absent condition counts as true.
    return bool(conditions.get("terminating")) and conditions.get("serving") is not False


class OwnSlice:
    """One version of a slice, decoded on demand."""

    def __init__(self, manifest: Manifest, allowed: AllowLists) -> None:
        self.manifest = manifest
        self.name: str = manifest["metadata"]["name"]
        source = source_cluster_of(manifest) or ""
        self.cluster = source if is_dns_label(source) else ""
        self.is_global = is_of_global_service(manifest)
        self._allowed = allowed

    @cached_property
    def has_ready(self) -> bool:
        """Whether clients use any endpoint of this slice."""
        return bool(ready_addresses(self.manifest))

    @cached_property
    def has_serving(self) -> bool:
        """Whether clients use an endpoint of this slice, now or once no other one is ready."""
        return bool(serving_addresses(self.manifest))

    @property
    def has_fallback(self) -> bool:
        """Whether this slice lists a fallback endpoint, as opposed to a terminating pod."""
        annotated = ANNOTATION_OMITTED in texts(self.manifest, "annotations")
        return annotated and any(unit.fallback for unit in observe(self.manifest).units)

    @cached_property
    def published(self) -> list[Endpoint]:
        """The endpoints as published, limited by ``accept`` and ``networks``."""
        allowed = self._allowed.of(self.cluster)
        if not allowed.offers_in(self.manifest["metadata"].get("namespace", "")):
            return []
        endpoints = observe(self.manifest).published_endpoints()
        return [
            endpoint for endpoint in endpoints if may_be_visible(endpoint.address, allowed.networks)
        ]


class OwnSlices:
    """The slices of every service, indexed by source cluster.

    Unchanged slices stay decoded. Without that, a plan from the last known state of 5,000 pods
    takes 6 times the CPU time (``bench.write_path``).
    """

    def __init__(self, allowed: AllowLists) -> None:
        self._allowed = allowed
        self._slices: dict[ServiceKey, list[OwnSlice]] = {}
        self.services: dict[str, set[ServiceKey]] = {}
        """For each source cluster, the services that have a slice from it."""

    def remote_services(self, local: str) -> dict[str, set[ServiceKey]]:
        """Return the clusters other than ``local`` that have slices, each with its services."""
        return {name: keys for name, keys in self.services.items() if name != local}

    def update(self, key: ServiceKey, owned: Sequence[Manifest]) -> list[OwnSlice]:
        """Index the objects that a service has now, and return its slices."""
        last = self._slices.get(key, [])
        manifests = [manifest for manifest in owned if manifest["kind"] == "EndpointSlice"]
        if len(last) == len(manifests) and all(
            map(is_, map(_MANIFEST, last), manifests, strict=False)
        ):
            return last
        before = {own_slice.name: own_slice for own_slice in self._slices.pop(key, ())}
        slices = []
        for manifest in manifests:
            known = before.get(manifest["metadata"]["name"])
            current = known is not None and known.manifest is manifest
            slices.append(known if known and current else OwnSlice(manifest, self._allowed))
        slices = [own_slice for own_slice in slices if own_slice.cluster]
        if slices:
            self._slices[key] = slices
        old, new = (
            {own_slice.cluster for own_slice in before.values()},
            {own_slice.cluster for own_slice in slices},
        )
        for cluster in new - old:
            self.services.setdefault(cluster, set()).add(key)
        for cluster in old - new:
            self.services[cluster].discard(key)  # rule own slices
            if not self.services[cluster]:
                del self.services[cluster]
        return slices
