"""Tells the routes that a fault has changed from those that a decision or a lack of pods has."""

from replicator.failover.routing.model import Reason, Summary
from replicator.failover.routing.reasons import UNREACHABLE_REASONS

FAULTS = UNREACHABLE_REASONS | {
    Reason.PACKET_LOSS,
    Reason.NEVER_ANSWERED,
    Reason.STALE,
    Reason.WITHDRAWN,
}
_UNUSABLE = frozenset({Reason.ADDRESS_OVERLAP, Reason.ADDRESS_REJECTED, Reason.ADDRESS_FAMILY})


def has_fault(summary: Summary) -> bool:
    """Whether a fault affects a route, as opposed to a drain or a lack of pods."""
    return not (FAULTS | _UNUSABLE).isdisjoint(summary.causes.values())
