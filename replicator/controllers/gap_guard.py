"""Keeps the rest of a plan from removing endpoints whose replacement could not be written."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from clusters.model import ChangeOp, Manifest, SliceChange
from clusters.names import LABEL_SERVICE, texts
from replicator.controllers.own_slices import ready_addresses, serving_addresses

GRACE_SECONDS = 30.0
"""How long a service keeps its last ready endpoints while their replacement is rejected."""

Audience = tuple[str | None, str | None]
"""A slice's service label and address type."""


def guarded(
    change: SliceChange, failed: Sequence[SliceChange], owned: Sequence[Manifest], seconds: float
) -> SliceChange | None:
    """Return the part of ``change`` that is safe after the ``failed`` writes, or None.

    ``owned`` holds the service's current objects, and its writes have been failing for ``seconds``.
    Endpoints that a failed write would have taken over stay in their slice indefinitely. Other
    endpoints are removed at once, or after :data:`GRACE_SECONDS` if they are the last ready ones.
    The same applies to fallback endpoints.
    """
    slices = {one["metadata"]["name"]: one for one in owned if one["kind"] == "EndpointSlice"}
    current = slices.pop(change.name, None)
    if current is None or change.kind != "EndpointSlice":
        return change
    others = [one for one in slices.values() if audience(one) == audience(current)]
    writes = (one.manifest for one in failed if one.op is not ChangeOp.DELETE)
    intended = [one for one in writes if audience(one) == audience(current)]
    # Some consumers ignore fallback endpoints, so those do not replace ready ones.
    for usable in (ready_addresses, serving_addresses):
        remaining = set() if change.op is ChangeOp.DELETE else usable(change.manifest)
        remaining = remaining.union(*map(usable, others))
        missing = set[str]().union(*map(usable, intended)) - remaining
        removed = usable(current) - remaining
        if not missing or not removed:
            continue
        if moving := removed & missing:
            if moving == removed:
                return None
            obsolete = removed - moving
            kept = [one for one in current["endpoints"] if obsolete.isdisjoint(one["addresses"])]
            return replace(change, op=ChangeOp.UPDATE, manifest={**current, "endpoints": kept})
        if not remaining and seconds < GRACE_SECONDS:
            return None
    return change


def audience(manifest: Manifest) -> Audience:
    """Slices with the same result serve the same clients."""
    return texts(manifest, "labels").get(LABEL_SERVICE), manifest.get("addressType")
