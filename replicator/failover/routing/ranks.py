"""Ranks a cluster by how unfit it is for a service's traffic."""

from collections.abc import Iterable, Iterator
from enum import IntEnum
from functools import reduce
from operator import or_
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.failover.routing.model import HEALTHY, Condition, Inputs, Reason, VerdictScope


class Rank(IntEnum):
    """A score of how unfit a cluster is for traffic. Routing uses the lowest-scoring clusters.

    Each fault is one bit of the score, so of two unreachable clusters the undrained one wins. Only
    this module combines or tests the bits.
    """

    USABLE = 0
    DOUBTFUL = 1
    """See :attr:`Condition.doubt`. It counts only if the rest has room."""
    ZERO_WEIGHT = 2
    DRAINED = 4
    RECOVERING = 8
    UNCONFIRMED = 16
    """Probes do not vouch for a drained, zero-weight, recovering or stale cluster's endpoints."""
    STALE = 32
    SERVICE_UNREACHABLE = 64
    """Better than an unreachable cluster, because a policy may block only the agent."""
    UNREACHABLE = 128
    FORBIDDEN = 256
    """Never used, even if the service has no other endpoints."""


WORST_ALLOWED = reduce(or_, (fault for fault in Rank if fault is not Rank.FORBIDDEN), 0)
"""The rank of a cluster that has every fault but is permitted."""
NEVER_USED = Reason.NOT_LISTED, Reason.NOT_WRITER
"""The reasons for which a cluster is forbidden by the service itself, and not by an operator."""


def has_fault(rank: int, fault: Rank) -> bool:
    """Whether a rank includes this fault."""
    return bool(rank & fault)


def has_only(rank: int, faults: Iterable[Rank]) -> bool:
    """Whether a rank includes no fault but these."""
    return not rank & ~reduce(or_, faults, 0)


def is_expected_to_answer(rank: int) -> bool:
    """Whether a cluster of this rank is permitted, and neither unreachable nor stale."""
    return rank < Rank.STALE


def with_any_decision(rank: int) -> int:
    """Add a drain and weight 0 to a rank. They say nothing about a cluster's health."""
    return rank | Rank.ZERO_WEIGHT | Rank.DRAINED


class Ranking(NamedTuple):
    """A cluster's rank, and the reason to report for its worst fault."""

    rank: int
    fault: Reason | None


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
        return (
            Outage(Rank.RECOVERING, silent.reason)
            if scope in condition.probed.recovering
            else silent
        )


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
    cluster = Outage.of(VerdictScope(), condition) if condition.probed.unreachable else NO_OUTAGE
    if not condition.probed.service_unreachable:
        return cluster
    service = Outage.of(VerdictScope(service=key), condition)
    return service if service.rank > cluster.rank else cluster


def rank_of(inputs: Inputs, cluster: str, outage: Outage | None = None) -> Ranking:
    """Score how unfit a cluster is for a service's traffic (0 is healthy); name its worst fault.

    If only part of the cluster is unreachable, pass the ``outage`` that affects its healthiest
    endpoints.
    """
    if cluster != inputs.local and not inputs.policy.failover.permits(cluster):
        return Ranking(Rank.FORBIDDEN, Reason.NOT_LISTED)
    if inputs.writer is not None and inputs.only_cluster not in {"", cluster}:
        return Ranking(Rank.FORBIDDEN, Reason.NOT_WRITER)
    condition = inputs.conditions.get(cluster, HEALTHY)
    outage = outage or outage_of(inputs.key, condition)
    if not (faults := list(_faults(condition, outage))):
        return Ranking(Rank.USABLE, None)
    rank = reduce(or_, (fault for fault, _ in faults), 0)
    # This only orders clusters that are set aside anyway, and an outage says more than it does.
    if condition.probed.doubted and outage.rank <= Rank.RECOVERING and rank > Rank.DOUBTFUL:
        rank |= Rank.UNCONFIRMED
    _, worst_reason = faults[0]
    return Ranking(rank, worst_reason)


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
    # An outage or a stricter stale policy already covers every doubt but packet loss.
    if condition.doubt and (condition.probed.lossy or not (outage.rank or condition.stale)):
        yield Rank.DOUBTFUL, condition.doubt
