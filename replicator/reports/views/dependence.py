"""Finds the services whose clients depend on one cluster, for the status document."""

from collections import defaultdict
from collections.abc import Collection

from clusters.model import Endpoint, ServiceKey
from replicator.failover.controllers.probe_source import ReportingSource
from replicator.failover.controllers.router import Router
from replicator.failover.probing.ports import probed_numbers
from replicator.failover.routing.doubts import Doubts
from replicator.failover.routing.model import DataPath, Reachability, VerdictScope


def without_alternative(router: Router, doubts: Doubts) -> dict[str, set[ServiceKey]]:
    """Return, by remote cluster, the services that use it and could use no other that works."""
    services_by_cluster = defaultdict[str, set[ServiceKey]](set)
    for key, summaries in router.summaries.items():
        for summary in summaries.values():
            if summary.active == (router.local_cluster,):
                continue
            usable = {*summary.active, *summary.standby}
            usable.difference_update(summary.causes, summary.failing_members)
            for name in doubts.needed(key, summary, usable).difference(summary.members):
                services_by_cluster[name].add(key)
    return services_by_cluster


def overloaded(router: Router, lossy: str) -> set[ServiceKey]:
    """Return the services that use a lossy cluster, and whose local pods time out too.

    Timeouts in another remote cluster prove nothing, because its loss may not be measured yet.
    """
    local = router.paths.get(router.local_cluster, DataPath())
    loss = router.paths.get(lossy, DataPath()).loss
    return {
        key
        for key in filter(loss.affects, local.congested)
        if any(lossy in summary.active for summary in router.summaries.get(key, {}).values())
    }


def unprobed_on_suspect(
    router: Router, cluster: str, served: Collection[ServiceKey]
) -> list[ServiceKey] | None:
    """Return the ``served`` services that probes cannot judge, if all others fail in the cluster.

    Such a cluster may be down, although too few witnesses fail for a verdict on it. Return None
    for any other cluster.
    """
    path = router.paths.get(cluster)
    if path is None or path.state is Reachability.UNREACHABLE:
        return None
    failing = {scope for scope, verdict in path.verdicts.items() if verdict.unreachable}
    if not failing:
        return None
    unprobed = list[ServiceKey]()
    failed = False
    source = ReportingSource(router)
    for key in source.services_of(cluster):
        whole = VerdictScope(service=key)
        targets = [
            endpoint
            for endpoint in source.probeable(cluster, key)
            if endpoint.ready and probed_numbers(endpoint.ports)
        ]
        if not targets or (whole in path.verdicts and whole not in failing):
            unprobed.append(key)
        elif all(_is_covered(key, target, failing) for target in targets):
            failed = True
        elif all(_fails_on_each_probed_port(key, target, failing) for target in targets):
            failed = True
            unprobed.append(key)  # Its other ports keep it there.
        else:
            return None
    return [key for key in unprobed if key in served] if failed else None


def _is_covered(key: ServiceKey, endpoint: Endpoint, failing: set[VerdictScope]) -> bool:
    scopes = (
        VerdictScope(service=key),
        VerdictScope(service=key, address=endpoint.address),
        VerdictScope(node=endpoint.node or ""),
        VerdictScope(zone=endpoint.zone or ""),
    )
    return not failing.isdisjoint(scopes)


def _fails_on_each_probed_port(
    key: ServiceKey, endpoint: Endpoint, failing: set[VerdictScope]
) -> bool:
    return all(
        VerdictScope(service=key, port=port, family=endpoint.family) in failing
        for port in probed_numbers(endpoint.ports)
    )
