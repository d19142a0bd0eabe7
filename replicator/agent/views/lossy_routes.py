"""Reads from recorded routes what stays on a lossy cluster, and what a drain would leave."""

from __future__ import annotations

from collections.abc import Iterable

from clusters.model import ServiceKey
from replicator.formats.routing import Remainder
from replicator.routing.model import KeptLossy, Summary

Routes = Iterable[tuple[ServiceKey, Summary]]


def kept_on(cluster: str, routes: Routes) -> list[tuple[ServiceKey, KeptLossy]]:
    """Return the routes that use a cluster despite its severe loss, each with the reason."""
    return [(key, one.kept_lossy[cluster]) for key, one in routes if cluster in one.kept_lossy]


def smallest_remainders(routes: Routes) -> dict[str, Remainder]:
    """Return, by cluster, the service that a drain would leave the smallest share of its endpoints.

    Only routes count that routing itself would not move for packet loss.
    """
    found: dict[str, tuple[float, ServiceKey, int, int]] = {}
    for key, summary in routes:
        counts = {name: (one.others, one.total) for name, one in summary.kept_lossy.items()}
        if majority := summary.majority:
            counts[majority.cluster] = majority.remaining, majority.total
        for name, (remaining, total) in counts.items():
            candidate = remaining / total, key, remaining, total
            found[name] = min(candidate, found.get(name, candidate))
    return {
        name: {"service": str(key), "endpoints": remaining, "of": total}
        for name, (_, key, remaining, total) in found.items()
    }
