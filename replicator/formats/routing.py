"""The JSON of ``routing`` in ``/v1/status``."""

from enum import StrEnum
from typing import NotRequired, TypedDict


class ServiceSample(TypedDict):
    """A number of services or addresses, and the first few of their names."""

    count: int
    names: list[str]


class RouteSummary(TypedDict):
    """Where traffic goes and why. ``fault``: a cluster is stale, unreachable or unusable.

    ``since`` is the time of the latest cause. ``dated_message`` has each known time beside its
    cause. ``still_listed`` means that Kubernetes lists the pods of an unreachable local zone or
    node. ``since_is_start`` is false if ``since`` is only the last change that the agent saw.
    """

    outcome: str
    active: list[str]
    causes: dict[str, str]
    fault: bool
    since: str
    message: str
    since_is_start: bool
    dated_message: str
    still_listed: bool


class AffectedServices(RouteSummary):
    """Services that share one abnormal route."""

    outputs: list[str]
    services: ServiceSample


class UnreachableZone(TypedDict):
    """A zone of a remote cluster that fails probes while another zone accepts them.

    ``refused`` means that all failing probes are refused.
    """

    zone: str
    since: str
    refused: bool


class LocalZone(UnreachableZone):
    """An unreachable zone of the agent's own cluster. If ``withheld``, routing still uses it."""

    cluster: str
    withheld: bool


class UnreachableNodes(TypedDict):
    """The nodes of a cluster that fail probes while other nodes accept them.

    ``names`` are the first few. ``since`` is the time of the earliest verdict. ``services`` are
    those that have endpoints on these nodes, and ``zones`` are the nodes' zones.
    ``refused`` means that all failing probes are refused.
    """

    count: int
    names: list[str]
    since: str
    services: ServiceSample
    zones: ServiceSample
    refused: bool


class LocalNodes(UnreachableNodes):
    """Unreachable nodes of the agent's own cluster. If ``withheld``, routing still uses them."""

    cluster: str
    withheld: bool


class FailingServices(TypedDict):
    """Services that fail probes in a remote cluster that accepts others.

    ``state`` is unreachable, port_unreachable, endpoint_unreachable, or unverified if no probe was
    ever accepted. ``set_aside`` means that routing avoids all that is listed. ``in_use`` is false
    if the cluster is on standby for these services. ``ports`` are given for a single service;
    for several with two IP families, they name only the families, as in "over IPv6".
    ``since`` is the time of a single service's latest verdict, or of the earliest among several.
    ``endpoints`` are the addresses that fail while others of their service accept.
    ``zones`` and ``nodes`` are where the failing endpoints are; an unknown place is an empty name.
    ``refused`` means that all failing probes are refused.
    """

    state: str
    in_use: bool
    set_aside: bool
    since: str | None
    ports: list[str]
    endpoints: ServiceSample
    zones: ServiceSample
    nodes: ServiceSample
    refused: bool
    services: ServiceSample


class LocalEndpoints(FailingServices):
    """Endpoints of the agent's own cluster that fail probes."""

    cluster: str


class FamilyState(StrEnum):
    """Why probes have not shown that a service works in an IP family."""

    NEVER_ACCEPTED = "never_accepted"
    PORT_NEVER_ACCEPTED = "port_never_accepted"
    UNCHECKED = "unchecked"
    UNDECIDED = "undecided"
    """Too few probes have failed so far. Only predictions have this state."""


class UnverifiedFamily(TypedDict):
    """Services that have never accepted a probe in an IP family that local clients use.

    ``state`` is never_accepted, port_never_accepted if other ports have accepted, or unchecked if
    the agent's own pod lacks the family. ``in_use`` means that clients of that family go there.
    """

    family: str
    state: str
    in_use: bool
    services: ServiceSample


class PacketLoss(TypedDict):
    """The share of probes that time out. It applies to all services, or else to ``only``.

    ``kept`` are the services that still use the cluster although the loss is severe.
    ``crowded`` are those of them whose pods time out in another cluster too.
    ``overloaded`` are the services that stay, and whose local pods time out too.
    ``set_aside`` means that the loss is severe, and that no service is kept.
    """

    percent: int
    since: str
    set_aside: bool
    only: ServiceSample
    overloaded: ServiceSample
    kept: ServiceSample
    crowded: ServiceSample


class Remainder(TypedDict):
    """The ``endpoints`` that a service would use after a drain, and how many it uses now."""

    service: str
    endpoints: int
    of: int


class PathRow(TypedDict):
    """The probe verdict on a remote cluster.

    ``blocked`` means that probes are sent but none has succeeded. ``recovering`` means that an
    unreachable cluster accepts probes again. ``serves`` are the services whose clients go to the
    cluster, other than as a last resort.

    ``at_risk`` are the services whose clients go to this cluster and only to blocked ones, or stay
    here for a UDP port although their TCP ports answer only elsewhere.
    ``without_alternative`` are those that use it and could use no other cluster that works.
    ``drain_leaves`` is the worst case among those that a drain would leave too few endpoints.
    ``suspect`` means that all that can be probed there fail, but too few for a verdict on the
    cluster. ``unprobed`` are then those that use it and cannot be probed.

    ``cause`` is timeout, refused or no_route for an unreachable cluster, no_answer or no_targets
    for an unverified one, or none. ``detail`` is for display.
    ``refused`` means that all failing probes are refused.
    """

    cluster: str
    state: str
    since: str | None
    detail: str
    cause: str
    blocked: bool
    unanswered: bool
    """The cluster has never accepted a probe, so failover prefers those that have."""
    never_worked: bool
    """It is also stale and was never heard alive, so it is a last resort under any stale policy."""
    refused: bool
    recovering: bool
    serves: ServiceSample
    at_risk: ServiceSample
    without_alternative: ServiceSample
    suspect: bool
    unprobed: ServiceSample
    unreachable_zones: list[UnreachableZone]
    unreachable_nodes: UnreachableNodes | None
    failing_services: list[FailingServices]
    never_answered: NotRequired[ServiceSample]
    """The services that have failed every probe there, and answer in another cluster."""
    unverified_families: NotRequired[list[UnverifiedFamily]]
    packet_loss: PacketLoss | None
    drain_leaves: Remainder | None


class Members(TypedDict):
    """The ``services`` whose StatefulSet pods in a cluster keep their DNS names.

    ``failing`` are those in which such a pod fails probes. ``only`` means that clients use nothing
    else in that cluster, so a drain of it would move no traffic. In the ``lost`` services, all
    members there fail while another cluster's work. ``pods`` are the dead members of the others.
    """

    cluster: str
    services: ServiceSample
    failing: ServiceSample
    lost: ServiceSample
    pods: ServiceSample
    only: bool


class DrainedMembers(TypedDict):
    """The ``services`` whose healthy members in a cluster have no DNS names, because of a drain."""

    cluster: str
    services: ServiceSample


class ServiceWarning(TypedDict):
    """A Warning Event's reason and message, and the services that currently have it."""

    reason: str
    message: str
    services: ServiceSample


class Restriction(TypedDict):
    """A drain, evacuation or weight in force, whether or not it moves any traffic now.

    ``kind`` is drain, evacuate or weight. A null ``service`` means all services.
    """

    kind: str
    cluster: str
    service: str | None
    setting: str | int
    by: str
    at: str
    ends: str | None
    reason: str
    staying: NotRequired[ServiceSample]
    """The services whose clients here an evacuation has not moved; absent if that is unknown."""


class RoutingStatus(TypedDict):
    """Client impact in one cluster, worst first. ``outcomes`` counts each service once.

    ``fallback_candidate`` is a service that would gain from ``target.fallback``, if that is unset,
    or is ``auto`` and API discovery has found ``cilium``.
    ``fallback_on_calico`` is a service that gets fallback endpoints from ``auto`` on Calico.
    ``probe_visit_seconds`` is the time in which probes visit every endpoint in use; 0 without any.
    """

    outcomes: dict[str, int]
    affected: list[AffectedServices]
    affected_omitted: int
    paths: list[PathRow]
    local_zones: list[LocalZone]
    local_nodes: list[LocalNodes]
    local_endpoints: list[LocalEndpoints]
    members: list[Members]
    drained_members: NotRequired[list[DrainedMembers]]
    warnings: list[ServiceWarning]
    restrictions: list[Restriction]
    restrictions_omitted: int
    fallback_candidate: str | None
    probe_visit_seconds: NotRequired[float]
    cilium: bool
    fallback_on_calico: str | None
