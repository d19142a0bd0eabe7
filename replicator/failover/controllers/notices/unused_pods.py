"""Warns about ready pods that would share a service's traffic now, if their ports matched."""

from collections.abc import Iterator

from clusters.model import Remark
from clusters.policy import Affinity, FailoverOrder
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.model import Inputs, Output
from replicator.units import listed, plural

OUT_OF_USE = "PodsOutOfUse"


def unused_pod_warnings(view: ServiceView, output: Output, inputs: Inputs) -> Iterator[Remark]:
    """Yield one warning for all clusters. A service without any ready endpoint has its own."""
    empty = [name for name, usable in inputs.endpoints.items() if not usable]
    if not empty or output not in {Output.GLOBAL, Output.IMPORT}:
        return
    counts = {
        name: count
        for name in sorted(empty)
        if _would_serve(inputs, name) and (count := _ready_pods(view, output, name))
    }
    if counts and any(usable.ready for usable in inputs.endpoints.values()):
        pods = plural(sum(counts.values()), "ready pod is", "ready pods are")
        kind = "ServiceImport" if output is Output.IMPORT else "Service"
        message = f"{pods} out of use now, because the ports in {listed(list(counts))} do not "
        message += f"match those of the clients' {kind}. Give the Service's ports the same names, "
        message += "numbers and protocols in every cluster."
        yield Remark(OUT_OF_USE, message, topic="unused pods")


def _would_serve(inputs: Inputs, cluster: str) -> bool:
    """Whether a cluster is healthy, and not only a standby."""
    policy = inputs.policy
    condition = inputs.conditions[cluster]
    is_turned_off = condition.drained or not condition.weight
    is_failing = condition.probed.unreachable or condition.stale or condition.outdated
    if is_turned_off or is_failing or inputs.only_cluster not in {"", cluster}:
        return False
    if cluster == inputs.local:
        return policy.affinity is not Affinity.REMOTE
    if policy.affinity is Affinity.NONE:
        return policy.failover.permits(cluster)
    local = inputs.endpoints.get(inputs.local)
    stays_local = policy.affinity is Affinity.LOCAL and local is not None and local.ready
    is_first_choice = policy.failover == FailoverOrder() or policy.failover.order[:1] == (cluster,)
    return is_first_choice and not stays_local


def _ready_pods(view: ServiceView, output: Output, cluster: str) -> int:
    merged = view.imported.effective if view.imported else None
    is_in_import = merged is not None and cluster in merged.offers
    if output is Output.IMPORT and not is_in_import:
        return 0
    if cluster in view.unconfirmed or cluster in view.unheard:
        return 0
    published = view.local.endpoints if cluster == view.cluster else view.remote.get(cluster, ())
    ready = (
        endpoint
        for endpoint in published
        if endpoint.ready and endpoint.address not in view.overlaps
    )
    return len({endpoint.pod or endpoint.address for endpoint in ready})
