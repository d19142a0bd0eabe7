"""Says how to rid the clients' Service of an IP family that no pod has.

Kubernetes never changes the first family of a Service, and the agent removes none from an import.
"""

from collections.abc import Mapping
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.reports.diagnosis.steps import joined


class ClientService(NamedTuple):
    """The Service to which clients connect."""

    families: tuple[str, ...] = ()
    """In the order of ``ipFamilies``."""
    derived: ServiceKey | None = None
    """Its name, if it holds the clusterset IPs of an import."""
    exported: Mapping[str, tuple[str, ...]] = {}
    """For an import: the families of each cluster's export."""


def removal_step(service: ClientService, family: str) -> str:
    """Return the step after which clients use only the other family; empty if there is none."""
    if service.derived is None:
        if service.families[:1] == (family,):
            return "recreate the clients' Service with only the family that the pods have"
        return "give the clients' Service only the family that the pods have"
    namespace, name = service.derived
    deletion = (
        f"run `kubectl -n {namespace} delete service {name}` in the clients' cluster, "
        "which gives the import a new clusterset IP"
    )
    # An import without the other family gains it once no export has this one, if its cluster can.
    has_other_family = len(service.families) > 1
    if exporters := joined(name for name, own in service.exported.items() if family in own):
        step = f"stop exporting {family} from {exporters}"
        if has_other_family:
            return f"{step}, and then {deletion}"
        return f"{step} if the clients' cluster is dual-stack"
    return deletion if has_other_family else ""
