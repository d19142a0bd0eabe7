"""Request and response types of ``/v1/impact`` and ``/v1/drain-progress``."""

from typing import NamedTuple, NotRequired, TypedDict

OUTAGE, DRAIN, EVACUATE, WEIGHT = SCENARIOS = "outage", "drain", "evacuate", "weight"


SELECTOR_CAUSE = "they use the Service's own selector; see replicator.dev/backend"
LOAD_BALANCER = "load-balancer"
LOAD_BALANCER_CAUSE = (
    "the load balancer targets only local pods, and AWS keeps them as targets while they are "
    "ready; use instance targets"
)


class WhatIf(NamedTuple):
    """A hypothetical outage or drain, or the weight in force."""

    cluster: str
    scenario: str = OUTAGE
    service: str = ""
    """``NAMESPACE/SERVICE``, or empty for all services."""
    last: bool = False
    """The drain also takes the last ready endpoints."""


class FamilyDoubt(TypedDict):
    """An IP family in which clients would go to a cluster that has never accepted a probe in it.

    `state` is as in the status, or undecided while few probes have failed. `other_failures` means
    that the cluster is in `failing_probes` for another reason too.
    """

    cluster: str
    family: str
    state: str
    other_failures: bool


class ImpactRow(TypedDict):
    """One affected service; the effect is lost, stranded, immovable, below_min_ready or moved.

    A weight can also have the effect rounded. `cause` says why clients stay. The output
    health-service stands for the clients that follow a health Service. `failing_probes` are the
    remaining clusters in which the service, or one of its ports, fails probes. `members` counts
    the cluster's pods that have DNS names of their own, and `members_lose_names` means that the
    change removes those names. The output load-balancer stands for a load balancer that targets
    the pods of a Service with a backend. `ready` counts a dual-stack pod once, as min-ready does.
    In an outage, `answering_members` of the `named_members` in all clusters would still work.
    `no_backup` means that clients move, but to pods that lose packets or fail on a port in use.
    """

    namespace: str
    service: str
    output: str
    effect: str
    before: list[str]
    after: list[str]
    ready: int
    min_ready: int
    cause: NotRequired[str]
    failing_probes: NotRequired[list[str]]
    unverified_families: NotRequired[list[FamilyDoubt]]
    no_backup: NotRequired[bool]
    members: NotRequired[int]
    members_lose_names: NotRequired[bool]
    named_members: NotRequired[int]
    answering_members: NotRequired[int]


class Impact(TypedDict):
    """One page of affected services. Pass `next` as `after` until it is null.

    `automatic` is false if probes would not detect an outage of the cluster.
    """

    items: list[ImpactRow]
    next: str | None
    automatic: bool


class DrainProgress(TypedDict):
    """Whether an agent has received a drain, and how many services it has yet to write."""

    received: bool
    pending: int
    shadowed: int
    error: str | None
    received_by: list[str]
    """The other clusters that have confirmed the drain, also through relays."""
