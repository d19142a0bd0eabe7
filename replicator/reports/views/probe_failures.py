"""Reads how the pods under each verdict fail now, which decides what an operator should check."""

from collections.abc import Iterable

from replicator.failover.probing.groups import Target
from replicator.failover.probing.prober import Prober
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import Cause, VerdictScope

_CAUSES = {
    Result.NO_ROUTE: Cause.NO_ROUTE,
    Result.TIMEOUT: Cause.TIMEOUT,
    Result.REFUSED: Cause.REFUSED,
}
"""Refusals are last, because they rule out a routing fault only if every failing pod refuses."""


def current_failures(prober: Prober, cluster: str) -> dict[VerdictScope, Cause]:
    """Return how the latest probes failed in a cluster, and in each part that has a verdict."""
    if (monitor := prober.monitors.get(cluster)) is None:
        return {}
    table = monitor.table
    causes = {group.scope: _cause_of(group.failing) for group in (table.cluster, *table.reported)}
    if monitor.path.cause is Cause.NO_ANSWER:  # A port that never accepted is not "failing".
        targets = (target for service in table.services.values() for target in service.published)
        causes[VerdictScope()] = _cause_of(targets)
    return {scope: cause for scope, cause in causes.items() if cause is not None}


def _cause_of(targets: Iterable[Target]) -> Cause | None:
    results = {target.result for target in targets}
    return next((cause for result, cause in _CAUSES.items() if result in results), None)
