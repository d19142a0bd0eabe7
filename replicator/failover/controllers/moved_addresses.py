"""Keeps Cilium from losing an address that leaves one slice while another still lists it.

Cilium (1.20) deletes such a backend unless it handles both slices in one batch, and restores it
only with the next write of the other slice. That happens when the ports of a Service change, and
when one of two clusters withdraws an address that both have published.

The slice that keeps the address therefore gets an annotation before the address leaves. No desired
slice has that annotation, so a later plan removes it, even under another leader.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain
from operator import itemgetter

from clusters.model import ChangeOp, Manifest, SliceChange
from clusters.names import ANNOTATION_MOVING, LABEL_PROXIED, text_of, texts
from clusters.reading.pod_addresses import entries_of
from clusters.slices.observed import slices_by_name


def with_moves_marked(
    changes: Sequence[SliceChange], owned: Sequence[Manifest]
) -> Sequence[SliceChange]:
    """Amend a service's writes so that each slice which keeps a leaving address is written last."""
    writes = {change.name: change for change in changes if change.kind == "EndpointSlice"}
    current = slices_by_name(owned)
    planned = current | {
        name: {} if write.op is ChangeOp.DELETE else write.manifest
        for name, write in writes.items()
    }
    leaving = set[tuple[str | None, str]]().union(
        *(_backends(current[name]) - _backends(planned[name]) for name in writes.keys() & current)
    )
    if not leaving:
        return changes
    addresses = {address for _, address in leaving}
    marked = {
        name: _marked(manifest)
        for name, manifest in planned.items()
        if _lists_any(manifest, addresses) and not leaving.isdisjoint(_backends(manifest))
    }
    amended = [
        SliceChange(ChangeOp.UPDATE, manifest, priority=changes[0].priority)
        for name, manifest in marked.items()
        if name not in writes
    ]
    for change in changes:
        if change.kind != "EndpointSlice" or (manifest := marked.get(change.name)) is None:
            amended.append(change)
        elif change.name not in current or _content(manifest) != _content(current[change.name]):
            amended.append(replace(change, manifest=manifest))
    return amended


def _lists_any(manifest: Manifest, addresses: set[str]) -> bool:
    """Skip most slices without a loop in Python. The API server requires ``addresses``."""
    listed = map(itemgetter("addresses"), manifest.get("endpoints") or ())
    return not addresses.isdisjoint(chain.from_iterable(listed))


def _backends(manifest: Manifest) -> set[tuple[str | None, str]]:
    """Return each listed address with the Service that leads to it."""
    if not (entries := entries_of(manifest)):
        return set()
    service = text_of(manifest, "labels", LABEL_PROXIED)
    return {(service, address) for address, _ in entries}


def _marked(manifest: Manifest) -> Manifest:
    annotations = texts(manifest, "annotations") | {ANNOTATION_MOVING: "true"}
    return manifest | {"metadata": manifest["metadata"] | {"annotations": annotations}}


def _content(manifest: Manifest) -> tuple[object, ...]:
    metadata = texts(manifest, "labels"), texts(manifest, "annotations")
    return manifest.get("endpoints"), manifest.get("ports"), *metadata
