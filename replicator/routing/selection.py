"""Chooses clusters for one port and address family, from their numbers of ready endpoints."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from enum import IntEnum
from hashlib import blake2b

from clusters.model import ServiceKey
from clusters.policy import REST, Affinity
from replicator.routing.model import HEALTHY, Condition, Inputs, Reason


class Rank(IntEnum):
    """The order in which routing falls back to clusters that it has set aside.

    A cluster's rank is the sum of its faults, so a drain also counts among unreachable clusters.
    """

    USABLE = 0
    SERVICE_UNREACHABLE = 1
    ZERO_WEIGHT = 2
    DRAINED = 4
    STALE = 8
    UNREACHABLE = 16
    FORBIDDEN = 32
    """Never used, even if the service has no other endpoints."""


def rank_of(inputs: Inputs, cluster: str) -> tuple[int, Reason | None]:
    """Return a cluster's rank, and the worst reason why it is set aside."""
    if cluster != inputs.local and not inputs.policy.failover.permits(cluster):
        return Rank.FORBIDDEN, Reason.NOT_LISTED
    faults = list(_faults(inputs.conditions.get(cluster, HEALTHY)))
    return (sum(rank for rank, _ in faults), faults[0][1]) if faults else (Rank.USABLE, None)


def _faults(condition: Condition) -> Iterator[tuple[Rank, Reason]]:
    if condition.stale and condition.withdraw and condition.withdraw_last:
        yield Rank.FORBIDDEN, Reason.WITHDRAWN
    if condition.drain_last:
        yield Rank.FORBIDDEN, Reason.DRAINED
    if condition.unreachable:
        yield Rank.UNREACHABLE, Reason.UNREACHABLE
    elif condition.stale:
        yield Rank.STALE, Reason.STALE
    if condition.drained:
        yield Rank.DRAINED, Reason.DRAINED
    if not condition.weight:
        yield Rank.ZERO_WEIGHT, Reason.ZERO_WEIGHT
    if condition.service_unreachable:
        yield Rank.SERVICE_UNREACHABLE, Reason.SERVICE_UNREACHABLE


def spread(key: ServiceKey, cluster: str) -> bytes:
    """Return a sort key that orders equally good clusters differently for each service."""
    return blake2b(f"{key} {cluster}".encode(), digest_size=8).digest()


def tiers_of(inputs: Inputs) -> list[list[str]]:
    """Group the clusters in the policy's order of preference. A tier becomes active as a whole."""
    failover, local = inputs.policy.failover, [inputs.local]
    remote = [name for name in inputs.endpoints if name != inputs.local and failover.permits(name)]
    if inputs.policy.affinity is Affinity.NONE:
        return [local + remote]
    if failover.nearest:
        bands = {name: inputs.conditions.get(name, HEALTHY).band for name in remote}
        measured = [name for name in remote if bands[name] is not None]
        measured.sort(key=lambda name: (bands[name], spread(inputs.key, name)))
        tiers = [*([name] for name in measured), [name for name in remote if bands[name] is None]]
    else:
        rest = [name for name in remote if name not in failover.order]
        tiers = [rest if n == REST else [n] for n in failover.order if n != inputs.local]
    return [local, *tiers] if inputs.policy.affinity is Affinity.LOCAL else [*tiers, local]


def select(
    tiers: list[list[str]], candidates: Collection[str], ready: Mapping[str, int], min_ready: int
) -> set[str]:
    """Take the ``candidates`` tier by tier until they have ``min_ready`` ready endpoints."""
    selected: set[str] = set()
    total = 0
    for tier in tiers:
        if total >= min_ready:
            break
        for name in tier:
            if name in candidates:
                selected.add(name)
                total += ready.get(name, 0)
    return selected
