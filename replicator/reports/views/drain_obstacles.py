"""Finds out why local clients would keep using a cluster that routing moves them away from."""

from clusters.model import ServiceKey
from clusters.names import derived_name
from replicator.agent.import_pipeline import ImportPipeline
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.model import Output

_BYPASSES = frozenset({"LeftoverEndpoints", "SlicesOfOthers"})
"""The warnings about a global Service whose local endpoints are not all ours to turn off."""


def obstacle(
    imports: ImportPipeline, view: ServiceView, output: Output, cluster: str
) -> str | None:
    """Return what keeps the clients of one output on ``cluster`` whatever the route says."""
    if output.is_pulled:
        return None
    if (
        output is Output.GLOBAL
        and cluster == view.cluster
        and view.local.global_service is not None
    ):
        for remark in view.local.global_service.remarks:
            if remark.reason in _BYPASSES:
                return remark.message.rstrip(".")
    if names := _unmanaged(imports, view, output, cluster):
        return f"EndpointSlices that Replicator does not manage list its pods: {', '.join(names)}"
    if not any(
        written.cluster == cluster and written.has_ready for written in view.slices_of(output)
    ):
        return None
    why = None if imports.writer is None else imports.writer.blocked(view.key)
    return why and f"the EndpointSlices cannot be written: {why}"


def is_shadowed(imports: ImportPipeline, key: ServiceKey, output: Output) -> bool:
    """Whether an output is only planned, so that its clients follow another controller."""
    return not output.is_pulled and imports.shadow is not None and not imports.shadow.writes(key)


def _unmanaged(
    imports: ImportPipeline, view: ServiceView, output: Output, cluster: str
) -> list[str]:
    """Return the slices of others that send the output's clients to the cluster's endpoints."""
    key = view.key
    target = imports.inventory.target
    if target is None or output is Output.SLICES:
        return []
    if output is Output.IMPORT and view.imported is not None and not view.imported.headless:
        key = ServiceKey(key.namespace, derived_name(key))
    slices = target.unmanaged(key)
    if not slices:
        return []
    endpoints = view.local.endpoints if cluster == view.cluster else view.remote.get(cluster, ())
    addresses = {endpoint.address for endpoint in endpoints}
    return sorted(name for name, ready in slices.items() if not ready.isdisjoint(addresses))
