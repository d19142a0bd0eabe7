"""Finds the warnings that follow from routes and probes, in every target mode."""

from collections.abc import Iterator

from clusters.model import Remark, ServiceKey
from clusters.policy import PROBE
from replicator.failover.controllers.router import Router
from replicator.failover.controllers.single_writers import SEVERAL_WRITERS
from replicator.failover.routing.model import Reachability
from replicator.failover.routing.staleness import Policy


def route_warnings(router: Router) -> Iterator[tuple[ServiceKey, Remark]]:
    """Yield each service with several writers, or with doubtful endpoints in one cluster."""
    for key, summaries in router.summaries.items():
        for summary in summaries.values():
            if summary.writer is not None and summary.writer.conflict:
                yield key, Remark(SEVERAL_WRITERS, summary.writer.conflict)
    inventory = router.inventory
    for cluster, path in router.paths.items():
        suspects = path.never_answered | path.outdated
        if path.all_outdated and path.state is Reachability.REACHABLE:
            suspects |= inventory.services_of(cluster)
        for key in sorted(suspects):
            summaries = router.summaries.get(key, {})
            is_used = any(cluster in summary.active for summary in summaries.values())
            for warning in doubt_warnings(router, cluster, key, is_used=is_used):
                yield key, warning


def doubt_warnings(
    router: Router, cluster: str, key: ServiceKey, *, is_used: bool
) -> Iterator[Remark]:
    """Say why a service's endpoints in a cluster are doubtful, and whether clients use them.

    Packet loss, recovery delays and a cluster that is still dark have their own findings.
    """
    if (path := router.paths.get(cluster)) is None:
        return
    use = "Clients still use them." if is_used else "Clients do not use them now."
    if key in path.never_answered:
        failed, suspects = "failed", f"the routes, firewalls and network policies of {cluster}"
        if key in path.refusing:
            failed = "refused"
            suspects = f"the Service's targetPort in {cluster}, and where the pods listen"
        yield Remark(
            "PodsNeverAnswered",
            f"The pods in {cluster} are doubtful: they have {failed} every probe, although those "
            f"in another cluster answer. {use} Check {suspects}. If a policy blocks only the "
            f'agent, admit it or set {PROBE}: "false".',
        )
    inventory = router.inventory
    policy = inventory.stale_policy(key)
    is_stale = policy is Policy.AVOID and inventory.staleness.is_stale(cluster, policy)
    if is_stale and path.state is Reachability.REACHABLE and path.distrusts_list(key):
        yield Remark(
            "EndpointsOutdated",
            f"The endpoints in {cluster} are doubtful: pods there have stopped answering since its "
            f"agent fell silent, so other pods may have their addresses. {use} Restore the agent "
            f"of {cluster} or the link to it.",
        )
