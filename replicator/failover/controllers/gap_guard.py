"""Keeps the rest of a plan from removing endpoints whose replacement could not be written."""

from collections.abc import Sequence
from dataclasses import replace

from clusters.model import ChangeOp, Manifest, SliceChange
from clusters.names import LABEL_SERVICE, texts
from clusters.slices.observed import slices_by_name
from replicator.failover.controllers.own_slices import ready_addresses, serving_addresses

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
    if not change.is_barrier and any(write.is_barrier for write in failed):
        return None  # Two writers would be worse than a gap.
    slices = slices_by_name(owned)
    current = slices.pop(change.name, None)
    if current is None or change.kind != "EndpointSlice":
        return change
    others = [manifest for manifest in slices.values() if audience(manifest) == audience(current)]
    writes = (write.manifest for write in failed if write.op is not ChangeOp.DELETE)
    intended = [manifest for manifest in writes if audience(manifest) == audience(current)]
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
            kept = [
                entry for entry in current["endpoints"] if obsolete.isdisjoint(entry["addresses"])
            ]
            return replace(change, op=ChangeOp.UPDATE, manifest={**current, "endpoints": kept})
        if not remaining and seconds < GRACE_SECONDS:
            return None
    return change


def audience(manifest: Manifest) -> Audience:
    """Slices with the same result serve the same clients."""
    return texts(manifest, "labels").get(LABEL_SERVICE), manifest.get("addressType")
