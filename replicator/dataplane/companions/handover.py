"""Keeps the former pods behind a node companion while other clusters move to the new ones. No I/O.

When a selector changes, Kubernetes replaces the endpoints at once, and kube-proxy drops connections
on each node that is left without a pod. Other clusters still send there. So before such an update,
the agent lists the current pods as terminating in *handover slices* of the companion. kube-proxy
uses them only on a node that has no ready pod, and they are never published.

Connections can still fail if the old pods stop within about three seconds or are relabelled, if the
agent cannot write the slice or update the companion, or if a cluster is cut off from updates for
longer than the handover. A companion's first IP family always stays open, because Kubernetes cannot
change it.

Switching the companion to ``externalTrafficPolicy: Cluster`` instead would change the source
address that NetworkPolicies see, and forward from every node. A second companion would need node
ports that a quota or a public Node can forbid.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import NamedTuple

import orjson

from clusters.companion_marks import LABEL_COMPANION, Purpose
from clusters.model import MANAGED_BY, ChangeOp, Manifest, Port, ServiceKey, SliceChange
from clusters.names import LABEL_MANAGED_BY, LABEL_PROXIED, text_of
from clusters.reading.pod_addresses import entries_of
from replicator.dataplane.companions.index import ports_of, shape_of
from replicator.dataplane.companions.retirement import GRACE_SECONDS
from replicator.dataplane.companions.transitions import is_closed, successors

_TERMINATING = {"ready": False, "serving": True, "terminating": True}


class Forwarded(NamedTuple):
    """The pods of one slice to which kube-proxy may forward connections."""

    family: str
    ports: tuple[Port, ...]
    pods: Sequence[tuple[str, str]]
    """The address and node of each."""


class _Kept(NamedTuple):
    manifest: Manifest
    until: float


def is_handover(manifest: Manifest) -> bool:
    """Return whether an EndpointSlice is one that the agent wrote for a node companion."""
    return (
        text_of(manifest, "labels", LABEL_MANAGED_BY) == MANAGED_BY
        and text_of(manifest, "labels", LABEL_COMPANION) == Purpose.NODES
    )


def handover_slices(
    observed: Manifest, updated: Manifest, slices: Iterable[Forwarded]
) -> Iterator[Manifest]:
    """Yield the slices that must exist before a companion is ``updated``."""
    before, after = shape_of(observed), shape_of(updated)
    pairs = list(successors(ports_of(updated), observed))
    if is_closed(updated) or (
        (before.selector, before.publishes_not_ready) == (after.selector, after.publishes_not_ready)
        and all((old.name, old.target) == (new.name, new.target) for old, new in pairs)
    ):
        return
    # kube-proxy matches ports by name, and learns of a new name before Kubernetes updates a slice.
    names = {(old.name, old.protocol): new.name for old, new in pairs}
    for forwarded in slices:
        ports = [
            {"name": names[port.name, port.protocol], "protocol": port.protocol, "port": port.port}
            for port in forwarded.ports
            if (port.name, port.protocol) in names
        ]
        if ports and forwarded.pods:
            yield _slice(observed["metadata"], forwarded, ports)


def _slice(companion: Manifest, source: Forwarded, ports: list[Manifest]) -> Manifest:
    name = companion["name"]
    pods = sorted(source.pods)
    digest = blake2b(orjson.dumps([companion.get("uid"), ports, pods]), digest_size=6).hexdigest()
    owner = {"apiVersion": "v1", "kind": "Service", "name": name, "uid": companion.get("uid")}
    labels = {LABEL_PROXIED: name, LABEL_MANAGED_BY: MANAGED_BY}
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "namespace": companion["namespace"],
            "name": f"{name}-{digest}",
            "labels": labels | {LABEL_COMPANION: Purpose.NODES.value},
            "ownerReferences": [owner],
        },
        "addressType": source.family,
        "ports": ports,
        "endpoints": [
            {"addresses": [address], "nodeName": node, "conditions": dict(_TERMINATING)}
            for address, node in pods
        ],
    }


class Handovers:
    """The handover slices of each companion. Each lasts for a fixed time after its last use."""

    def __init__(self, wake_at: Callable[[ServiceKey, float], None]) -> None:
        """``wake_at`` receives a companion and a time at which it must be planned again."""
        self._wake_at = wake_at
        self._slices: dict[ServiceKey, dict[str, _Kept]] = {}

    def slice_changed(
        self, companion: ServiceKey, name: str, manifest: Manifest | None, now: float
    ) -> None:
        """Store a handover slice, or forget the slice of this name if ``manifest`` is None."""
        if manifest is not None:
            self._slices.setdefault(companion, {})[name] = _Kept(manifest, now + GRACE_SECONDS)
            self._wake_at(companion, now + GRACE_SECONDS)
        elif self._slices.get(companion, {}).pop(name, None) and not self._slices[companion]:
            del self._slices[companion]

    def nodes(self, companion: ServiceKey) -> set[str]:
        """Return the nodes on which a companion still forwards to former pods."""
        slices = self._slices.get(companion, {}).values()
        return {
            str(entry.get("nodeName"))
            for handover in slices
            for _, entry in entries_of(handover.manifest)
        }

    def prepare(
        self, companion: ServiceKey, needed: Iterable[Manifest], now: float
    ) -> Iterator[SliceChange]:
        """Create the ``needed`` slices, or extend the life of those that exist."""
        for manifest in needed:
            name = manifest["metadata"]["name"]
            if (kept := self._slices.get(companion, {}).get(name)) is None:
                yield SliceChange(ChangeOp.CREATE, manifest)
            else:
                self.slice_changed(companion, name, kept.manifest, now)

    def expired(self, companion: ServiceKey, now: float) -> list[SliceChange]:
        """Return the deletions that are due."""
        slices = sorted(self._slices.get(companion, {}).items())
        return [
            SliceChange(ChangeOp.DELETE, handover.manifest)
            for _, handover in slices
            if handover.until <= now
        ]
