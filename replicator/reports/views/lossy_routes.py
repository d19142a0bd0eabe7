"""Reads from recorded routes what stays on a lossy cluster, and what a drain would leave."""

from collections.abc import Iterable

from clusters.model import ServiceKey
from replicator.failover.routing.model import KeptLossy, Summary
from replicator.formats.routing import Remainder

type Routes = Iterable[tuple[ServiceKey, Summary]]


def kept_on(cluster: str, routes: Routes) -> list[tuple[ServiceKey, KeptLossy]]:
    """Return the routes that use a cluster despite its severe loss, each with the reason."""
    return [
        (key, summary.kept_lossy[cluster])
        for key, summary in routes
        if cluster in summary.kept_lossy
    ]


def smallest_remainders(routes: Routes) -> dict[str, Remainder]:
    """Return, by cluster, the service that a drain would leave the smallest share of its endpoints.

    Only routes count that routing itself would not move for packet loss.
    """
    smallest: dict[str, tuple[float, ServiceKey, int, int]] = {}
    for key, summary in routes:
        counts = {name: (loss.others, loss.total) for name, loss in summary.kept_lossy.items()}
        if majority := summary.majority:
            counts[majority.cluster] = majority.remaining, majority.total
        for name, (remaining, total) in counts.items():
            candidate = remaining / total, key, remaining, total
            smallest[name] = min(candidate, smallest.get(name, candidate))
    return {
        name: {"service": str(key), "endpoints": remaining, "of": total}
        for name, (_, key, remaining, total) in smallest.items()
    }
