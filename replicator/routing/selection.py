"""Chooses clusters for one port and address family, from their numbers of ready endpoints."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import IntEnum
from hashlib import blake2b
from typing import NamedTuple

from clusters.model import ServiceKey
from clusters.policy import REST, Affinity
from replicator.routing.model import HEALTHY, Condition, Inputs, Reason, VerdictScope


class Rank(IntEnum):
    """A score of how unfit a cluster is for traffic. Routing uses the lowest-scoring clusters.

    Each fault is one bit of the score, so of two unreachable clusters the undrained one wins. A
    cluster that scores below ``STALE`` is expected to answer.
    """

    USABLE = 0
    LOSSY = 1
    """Also a stale cluster under the policy ``avoid``. Both count only if the rest has room."""
    ZERO_WEIGHT = 2
    DRAINED = 4
    RECOVERING = 8
    DOUBTED = 16
    """Probes do not vouch for a drained, zero-weight, recovering or stale cluster's endpoints."""
    STALE = 32
    SERVICE_UNREACHABLE = 64
    """Better than an unreachable cluster, because a policy may block only the agent."""
    UNREACHABLE = 128
    FORBIDDEN = 256
    """Never used, even if the service has no other endpoints."""


class Outage(NamedTuple):
    """The penalty that routing gives to unreachable endpoints, and the reason to report."""

    rank: Rank
    reason: Reason

    @staticmethod
    def of(scope: VerdictScope, condition: Condition) -> Outage:
        """Return the penalty and reason for an unreachable cluster, zone, node, service or pod.

        The penalty is lower if that part already answers probes again.
        """
        silent = _OUTAGES[scope.kind]
        return Outage(Rank.RECOVERING, silent.reason) if scope in condition.recovering else silent


NO_OUTAGE = Outage(Rank.USABLE, Reason.BALANCED)
_OUTAGES = {
    "cluster": Outage(Rank.UNREACHABLE, Reason.UNREACHABLE),
    "zone": Outage(Rank.UNREACHABLE, Reason.ZONE_UNREACHABLE),
    "node": Outage(Rank.UNREACHABLE, Reason.NODE_UNREACHABLE),
    "service": Outage(Rank.SERVICE_UNREACHABLE, Reason.SERVICE_UNREACHABLE),
    "endpoint": Outage(Rank.UNREACHABLE, Reason.ENDPOINT_UNREACHABLE),
}


def outage_of(key: ServiceKey, condition: Condition) -> Outage:
    """Return the worst outage that covers all of a service's endpoints in a cluster."""
    cluster = Outage.of(VerdictScope(), condition) if condition.unreachable else NO_OUTAGE
    if not condition.service_unreachable:
        return cluster
    service = Outage.of(VerdictScope(service=key), condition)
    return service if service.rank > cluster.rank else cluster


def rank_of(
    inputs: Inputs, cluster: str, outage: Outage | None = None
) -> tuple[int, Reason | None]:
    """Score how unfit a cluster is for a service's traffic (0 is healthy); name its worst fault.

    If only part of the cluster is unreachable, pass the ``outage`` that affects its healthiest
    endpoints.
    """
    if cluster != inputs.local and not inputs.policy.failover.permits(cluster):
        return Rank.FORBIDDEN, Reason.NOT_LISTED
    if inputs.writer is not None and inputs.only_cluster not in {"", cluster}:
        return Rank.FORBIDDEN, Reason.NOT_WRITER
    condition = inputs.conditions.get(cluster, HEALTHY)
    outage = outage or outage_of(inputs.key, condition)
    if not (faults := list(_faults(condition, outage))):
        return Rank.USABLE, None
    rank: int = sum(rank for rank, _ in faults)
    if condition.doubted and outage.rank <= Rank.RECOVERING and rank > Rank.LOSSY:
        rank += Rank.DOUBTED
    return rank, faults[0][1]


def _faults(condition: Condition, outage: Outage) -> Iterator[tuple[Rank, Reason]]:
    if condition.stale and condition.withdraw and condition.withdraw_last:
        yield Rank.FORBIDDEN, Reason.WITHDRAWN
    if condition.drain_last:
        yield Rank.FORBIDDEN, Reason.DRAINED
    if outage.rank:
        yield outage
    if condition.stale and outage.rank < Rank.UNREACHABLE:
        yield Rank.STALE, Reason.STALE
    if condition.drained:
        yield Rank.DRAINED, Reason.DRAINED
    if not condition.weight:
        yield Rank.ZERO_WEIGHT, Reason.ZERO_WEIGHT
    if condition.lossy:
        yield Rank.LOSSY, Reason.PACKET_LOSS
    elif condition.outdated and not condition.stale and not outage.rank:
        yield Rank.LOSSY, Reason.STALE


def spread(key: ServiceKey, cluster: str) -> bytes:
    """Return a sort key that orders equally good clusters differently for each service."""
    return blake2b(f"{key} {cluster}".encode(), digest_size=8).digest()


def tiers_of(inputs: Inputs) -> list[list[str]]:
    """Return a service's clusters in failover order, as sets that get traffic together."""
    tiers = _tiers_by_policy(inputs)
    if inputs.writer is None or not (writer := inputs.writer.cluster):
        return tiers
    if inputs.only_cluster:
        return [[writer]]
    return [[writer], *([name for name in tier if name != writer] for tier in tiers)]


def _tiers_by_policy(inputs: Inputs) -> list[list[str]]:
    failover = inputs.policy.failover
    local = [inputs.local]
    remote = [name for name in inputs.endpoints if name != inputs.local and failover.permits(name)]
    if inputs.policy.affinity is Affinity.NONE:
        return [local + remote]
    rest = _unnamed_tiers(inputs, [name for name in remote if name not in failover.order])
    named = (name for name in failover.order if name != inputs.local)
    tiers = [tier for name in named for tier in (rest if name == REST else [[name]])]
    return [local, *tiers] if inputs.policy.affinity is Affinity.LOCAL else [*tiers, local]


def put_last(inputs: Inputs, clusters: Iterable[str]) -> list[str]:
    """Return those of the clusters that come last in a failover for lack of an answered probe.

    Such a cluster may have no route, or may only block probes. It thus keeps its place in a
    failover list, and its share of a service that always uses remote clusters.
    """
    if inputs.policy.affinity is not Affinity.LOCAL:
        return []
    unanswered = (name for name in clusters if inputs.conditions.get(name, HEALTHY).unanswered)
    return [name for name in unanswered if name not in inputs.policy.failover.order]


def _unnamed_tiers(inputs: Inputs, clusters: list[str]) -> list[list[str]]:
    """Order the clusters that the failover list leaves to us."""
    if not (late := put_last(inputs, clusters)):
        return _by_distance(inputs, clusters)
    others = [name for name in clusters if name not in late]
    return _by_distance(inputs, others) + _by_distance(inputs, late)


def _by_distance(inputs: Inputs, clusters: list[str]) -> list[list[str]]:
    """Apply ``nearest``. Each client cluster orders equally near clusters in its own way."""
    if not inputs.policy.failover.nearest:
        return [clusters]
    bands = {name: inputs.conditions.get(name, HEALTHY).band for name in clusters}
    measured = [name for name in clusters if bands[name] is not None]
    measured.sort(key=lambda name: (bands[name], spread(inputs.key, f"{name} {inputs.local}")))
    return [*([name] for name in measured), [name for name in clusters if bands[name] is None]]


def select(
    tiers: list[list[str]], candidates: Collection[str], ready: Mapping[str, int], min_ready: int
) -> set[str]:
    """Choose clusters in failover order until they have ``min_ready`` ready endpoints together.

    Each list in ``tiers`` holds equally preferred clusters, whose ``candidates`` are all taken at
    once.
    """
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
