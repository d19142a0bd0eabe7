"""Decides how long a ServiceImport outlives its last export.

Replacing an exported Service withdraws its export for a moment. Deleting the import then would
change the clusterset IP and erase the user's policy in every importing cluster.
"""

from collections.abc import Sequence
from typing import NamedTuple

from clusters.model import Manifest, Remark, ServiceKey
from clusters.names import ANNOTATION_EXPORTED, ANNOTATION_SINCE, exported_names, texts
from clusters.policy import PREFIX
from clusters.runtime.clock import pop_due
from replicator.failover.controllers.service_view import ServiceView

GRACE_SECONDS = 10.0
"""Half of the time in which the MCS conformance suite expects an import to be deleted."""
_KEPT_FOR_POLICY = Remark(
    "ImportWithoutExports",
    "No cluster exports this service, so its ServiceImport has no endpoints. The import is kept "
    f"because it has your {PREFIX} annotations. If the service will not return, delete the import.",
)


class Retention(NamedTuple):
    """Whether an import without exports stays, and the warnings about it."""

    keep: bool = False
    warnings: Sequence[Remark] = ()


class UnexportedImports:
    """Times the grace period of each import without exports. A new leader starts it again."""

    def __init__(self) -> None:
        self._ends: dict[ServiceKey, float] = {}
        self._due: dict[ServiceKey, float] = {}

    def due(self, now: float) -> list[ServiceKey]:
        """Return the services whose grace period has ended since the last call."""
        return pop_due(self._due, now)

    def retention(self, view: ServiceView, now: float) -> Retention:
        """Decide about a service's import, and start or cancel its grace period."""
        end = self._ends.pop(view.key, now + GRACE_SECONDS)
        imported = view.imported
        if imported is None or imported.manifest is None or not imported.unexported:
            return Retention()
        if imported.manifest["metadata"].get("deletionTimestamp") is not None:
            return Retention()
        if view.current:
            self._ends[view.key] = end
        # Without its Service, as after an interrupted deletion, the import has no IP to keep.
        if now < end and any(manifest.get("kind") == "Service" for manifest in view.owned):
            self._due[view.key] = end
            return Retention(keep=True)
        if _has_policy(imported.manifest):
            return Retention(keep=True, warnings=[_KEPT_FOR_POLICY])
        return Retention()


def _has_policy(manifest: Manifest) -> bool:
    """Whether the user has set any of our annotations, even a misspelled one."""
    _, copied = exported_names(manifest)
    written = {ANNOTATION_EXPORTED, ANNOTATION_SINCE, *copied}
    return any(name.startswith(PREFIX) for name in texts(manifest, "annotations").keys() - written)
