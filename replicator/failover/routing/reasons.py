"""Declares each routing reason and its explanation, for Events, ``explain`` and ``doctor``."""

from enum import StrEnum
from typing import NamedTuple

from clusters.runtime.problem import Code


class Reason(StrEnum):
    """Why a cluster does or does not get a service's traffic.

    If a cluster gets traffic although its reason is a fault or a drain, no better cluster was
    available.
    """

    LOCAL = "local"
    BALANCED = "balanced"
    """Active because the policy does not prefer the local cluster."""
    FAILOVER = "failover"
    """Active because the preferred clusters have fewer than ``min-ready`` ready endpoints."""
    RECOVERING = "recovering"
    """Active until the preferred clusters have been sufficient for the failback delay."""
    NOT_NEEDED = "not_needed"
    NO_READY_ENDPOINTS = "no_ready_endpoints"
    BELOW_MIN_READY = "below_min_ready"
    """Only as a cause: the local cluster has fewer ready endpoints than ``min-ready``."""
    NOT_LISTED = "not_listed"
    """A strict ``failover`` list does not name the cluster."""
    WRITER = "writer"
    """Active because the service has a single writer, which is in this cluster."""
    NOT_WRITER = "not_writer"
    ZERO_WEIGHT = "zero_weight"
    DRAINED = "drained"
    STALE = "stale"
    WITHDRAWN = "withdrawn"
    """Stale under ``stale.policy: withdraw``: the cluster's slices are deleted."""
    UNREACHABLE = "unreachable"
    ZONE_UNREACHABLE = "zone_unreachable"
    """All ready endpoints are in unreachable zones. As a cause: at least one endpoint is."""
    NODE_UNREACHABLE = "node_unreachable"
    """All ready endpoints are on unreachable nodes. As a cause: at least one endpoint is."""
    SERVICE_UNREACHABLE = "service_unreachable"
    """The service fails probes in a cluster that accepts others."""
    ENDPOINT_UNREACHABLE = "endpoint_unreachable"
    """Each ready endpoint has a verdict of its own. As a cause: at least one has."""
    PACKET_LOSS = "packet_loss"
    NEVER_ANSWERED = "never_answered"
    """The service has failed every probe there, and has accepted one in another cluster."""
    TERMINATING = "terminating"
    """Terminating endpoints still serve, and only stale or unreachable clusters have ready ones."""
    ADDRESS_OVERLAP = "address_overlap"
    """The cluster has ready endpoints, but local pods have the same addresses."""
    ADDRESS_REJECTED = "address_rejected"
    """The cluster has addresses outside the allowed ranges, and no ready endpoint inside them."""
    ADDRESS_FAMILY = "address_family"
    """The cluster has ready endpoints only in an address family that the clients do not use."""


PARTIAL_REASONS = frozenset(
    {Reason.ZONE_UNREACHABLE, Reason.NODE_UNREACHABLE, Reason.ENDPOINT_UNREACHABLE}
)
"""The outages that can leave some of a service's endpoints in a cluster in use."""
UNREACHABLE_REASONS = PARTIAL_REASONS | {Reason.UNREACHABLE, Reason.SERVICE_UNREACHABLE}
NEVER_WORKED = (
    "a last resort under any stale policy, because it has never accepted a probe and its agent "
    "was never heard alive"
)


class Wording(NamedTuple):
    """The text and diagnosis codes that tell users why a cluster does or does not get traffic.

    In the text, ``{}`` stands for the cluster's name.
    """

    state: str = ""
    """Follows the name of a cluster that has this reason."""
    codes: tuple[Code, ...] = ()
    """The findings that explain it, the most telling first."""
    lost: str = ""
    """The part that must recover, if the reason is an outage."""


WORDING: dict[str, Wording] = {
    Reason.LOCAL: Wording("is the local cluster"),
    Reason.BALANCED: Wording("shares the traffic"),
    Reason.FAILOVER: Wording("takes over from the preferred clusters"),
    Reason.RECOVERING: Wording("stays active until the failback delay ends"),
    Reason.NOT_NEEDED: Wording(
        "is not needed while the preferred clusters have enough ready endpoints"
    ),
    Reason.NO_READY_ENDPOINTS: Wording("has no ready endpoints"),
    Reason.BELOW_MIN_READY: Wording("has fewer ready endpoints than min-ready"),
    Reason.NOT_LISTED: Wording("is not in the failover list"),
    Reason.WRITER: Wording("has the single writer"),
    Reason.NOT_WRITER: Wording("does not have the single writer"),
    Reason.ZERO_WEIGHT: Wording("has weight 0"),
    Reason.DRAINED: Wording("is drained"),
    Reason.TERMINATING: Wording("has only terminating endpoints"),
    Reason.STALE: Wording("is stale", ("stale", "nothing_received"), "{}"),
    Reason.WITHDRAWN: Wording("is stale and withdrawn", ("stale", "nothing_received"), "{}"),
    Reason.UNREACHABLE: Wording("is unreachable", ("cluster_unreachable",), "{}"),
    Reason.ZONE_UNREACHABLE: Wording(
        "has ready endpoints only in unreachable zones",
        ("zone_unreachable",),
        "each unreachable zone of {}",
    ),
    Reason.NODE_UNREACHABLE: Wording(
        "has ready endpoints only on unreachable nodes",
        ("node_unreachable",),
        "each unreachable node of {}",
    ),
    Reason.SERVICE_UNREACHABLE: Wording(
        "fails the probes of this service", ("service_unreachable",), "the service in {}"
    ),
    Reason.ENDPOINT_UNREACHABLE: Wording(
        "has endpoints that fail probes",
        ("service_endpoint_unreachable", "node_unreachable"),
        "each failing endpoint in {}",
    ),
    Reason.PACKET_LOSS: Wording("has heavy packet loss", ("packet_loss",), "the path to {}"),
    Reason.NEVER_ANSWERED: Wording(
        "has never answered a probe of this service", ("never_answered",), "the service in {}"
    ),
    Reason.ADDRESS_FAMILY: Wording("has ready endpoints only in another address family"),
    Reason.ADDRESS_OVERLAP: Wording(
        "has ready endpoints only at addresses that local pods have too",
        ("addresses_overlap",),
    ),
    Reason.ADDRESS_REJECTED: Wording(
        "has no ready endpoint in the ranges that `networks` allows",
        ("addresses_not_imported",),
    ),
}


def wording_of(reason: str) -> Wording:
    """Return the text for why a cluster does or does not get traffic.

    The text is empty for a ``reason`` that only newer agents know.
    """
    return WORDING.get(reason, Wording())
