"""Status conditions for ServiceExports and ServiceImports.

``lastTransitionTime`` changes only when a condition's status does. Conditions of other types are
preserved, and an up-to-date status is not written again.

Source: metav1.Condition, mcs-api v0.5.2.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from clusters.model import ChangeOp, ExportValidity, Manifest, SliceChange
from clusters.multicluster.conflicts import messages, reasons
from clusters.multicluster.merge import Merged
from clusters.reading.opt_in import EXPORT_ANNOTATION
from clusters.runtime.json_values import array, mapping

_LONGEST_MESSAGE = 32768
_COMPARED = ("status", "reason", "message")


@dataclass(frozen=True, slots=True)
class Condition:
    """The desired state of one status condition."""

    type: str
    status: bool
    reason: str
    message: str = ""


_INVALID_MESSAGES = {
    ExportValidity.VALID: "",
    ExportValidity.NO_SERVICE: "this namespace has no Service with this name; create the Service",
    ExportValidity.INVALID_TYPE: "a Service of type ExternalName cannot be exported",
}


def instant(wall_ns: int) -> str:
    """Format a time as a Kubernetes timestamp with whole seconds."""
    return datetime.fromtimestamp(wall_ns // 1_000_000_000, UTC).isoformat().replace("+00:00", "Z")


def export_conditions(
    validity: ExportValidity, merged: Merged | None, cluster: str, *, opts_out: bool = False
) -> tuple[Condition, ...]:
    """Return the desired conditions of the ServiceExport in ``cluster``."""
    valid = validity is ExportValidity.VALID
    exported = valid and merged is not None and cluster in merged.offers
    conflicts = merged.conflicts if exported and merged is not None else ()
    ready = Condition("Ready", status=True, reason="Exported")
    if not exported:
        text = (
            "the Service has not been exported to the clusterset yet"
            if valid
            else _INVALID_MESSAGES[validity]
        )
        reason = "Pending" if valid else "Failed"
        ready = Condition("Ready", status=False, reason=reason, message=text)
    if valid and opts_out:
        text = f'the Service or another of its objects has {EXPORT_ANNOTATION}: "false"'
        ready = Condition("Ready", status=False, reason="Failed", message=text)
    return (
        Condition(
            "Valid", status=valid, reason=validity.value, message=_INVALID_MESSAGES[validity]
        ),
        ready,
        Condition(
            "Conflict",
            status=bool(conflicts),
            reason=reasons(conflicts) or "NoConflicts",
            message=messages(conflicts),
        ),
    )


def merge_conditions(
    observed: object, wanted: Sequence[Condition], *, now: str, generation: object
) -> list[Manifest]:
    """Merge the ``wanted`` conditions into the ``observed`` list.

    The result equals ``observed`` if that is up to date. ``now`` is the current :func:`instant`,
    and ``generation`` is the object's ``metadata.generation``, if any.
    """
    existing = {str(item.get("type")): item for item in array(observed) if isinstance(item, dict)}
    for condition in wanted:
        fresh: Manifest = {
            "type": condition.type,
            "status": "True" if condition.status else "False",
            "reason": condition.reason,
            "message": condition.message[:_LONGEST_MESSAGE],
        }
        if type(generation) is int:
            fresh["observedGeneration"] = generation
        before = existing.get(condition.type, {})
        since = before.get("lastTransitionTime")
        same = before.get("status") == fresh["status"] and isinstance(since, str)
        # The CRD of mcs-api v0.1 drops observedGeneration, so its absence is no reason to write.
        current = before.get("observedGeneration") in (None, fresh.get("observedGeneration"))
        if same and current and all(before.get(name) == fresh.get(name) for name in _COMPARED):
            continue
        existing[condition.type] = {**fresh, "lastTransitionTime": since if same else now}
    return list(existing.values())


def export_change(
    manifest: Manifest,
    validity: ExportValidity,
    merged: Merged | None,
    *,
    cluster: str,
    now: str,
    opts_out: bool = False,
) -> SliceChange | None:
    """Return the status update for a ServiceExport, or None if its conditions are up to date."""
    existing = mapping(manifest.get("status"))
    conditions = merge_conditions(
        existing.get("conditions"),
        export_conditions(validity, merged, cluster, opts_out=opts_out),
        now=now,
        generation=manifest["metadata"].get("generation"),
    )
    if conditions == existing.get("conditions"):
        return None
    status = {**existing, "conditions": conditions}
    return SliceChange(ChangeOp.UPDATE, {**manifest, "status": status}, subresource="status")
