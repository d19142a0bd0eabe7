"""Inputs and results of the routing function."""

from collections.abc import Collection, Mapping
from dataclasses import field
from enum import StrEnum
from math import inf
from typing import NamedTuple

from clusters.immutable import immutable
from clusters.model import Endpoints, Port, ServiceKey
from clusters.policy import SINGLE_WRITER, ServicePolicy
from replicator.failover.routing.reasons import Reason as Reason  # noqa: PLC0414 - re-exported


class Output(StrEnum):
    """How clients find a service's endpoints: through a kind of EndpointSlice, xDS or HTTP.

    Each has its own route, because not all of them let routing move clients off local pods.
    """

    GLOBAL = "global"
    """EndpointSlices of a global Service."""
    IMPORT = "import"
    """EndpointSlices of a ServiceImport."""
    SLICES = "slices"
    """Remote EndpointSlices without a Service, as in directory mode."""
    XDS = "xds"
    """Streaming xDS. Weights are passed to the client instead of selecting endpoints."""
    DISCOVERY = "discovery"
    """REST EDS, ``http_sd`` and ``/v1/routed``. Drains also apply to the local cluster."""

    @property
    def is_pulled(self) -> bool:
        """Whether clients request the route from the agent, which writes no object for it."""
        return self in PULLED_OUTPUTS


PULLED_OUTPUTS = (Output.XDS, Output.DISCOVERY)


class State(StrEnum):
    """Whether a cluster receives traffic for a service."""

    ACTIVE = "active"
    STANDBY = "standby"
    """Usable, but the service's policy does not need it."""
    EXCLUDED = "excluded"


class RouteOutcome(StrEnum):
    """Whether a service's traffic is normal, failed over or worse, ordered from best to worst."""

    NORMAL = "normal"
    FAILOVER = "failover"
    """Traffic has moved away from a cluster that the policy would otherwise use."""
    LAST_RESORT = "last_resort"
    """Only drained, stale or unreachable clusters have ready endpoints.

    Clients use those, or terminating endpoints that still serve.
    """
    NO_ENDPOINTS = "no_endpoints"


class Reachability(StrEnum):
    """Whether probes can connect to the pods of a cluster, or to some part of them."""

    UNVERIFIED = "unverified"
    REACHABLE = "reachable"
    UNREACHABLE = "unreachable"


class Cause(StrEnum):
    """Why probes find a cluster's pods unreachable, or cannot tell whether they are reachable."""

    NONE = "none"
    TIMEOUT = "timeout"
    REFUSED = "refused"
    """The cluster is unreachable, but packets from it still arrive."""
    NO_ROUTE = "no_route"
    NO_ANSWER = "no_answer"
    """The cluster is unverified because it is probed in vain."""
    NO_TARGETS = "no_targets"
    """The cluster is unverified because it has nothing to probe."""


DETAILS: Mapping[Cause, str] = {
    Cause.NONE: "",
    Cause.TIMEOUT: "connections to its endpoints time out",
    Cause.REFUSED: "connections to its endpoints are refused",
    Cause.NO_ROUTE: "there is no route to its endpoints",
    Cause.NO_ANSWER: (
        "no current endpoint has accepted a probe; check routes, firewalls and network policies"
    ),
    Cause.NO_TARGETS: "no imported service has a ready TCP endpoint that may be probed",
}
"""The :attr:`DataPath.detail` for each cause. Checkpoints up to 1.4 store only this text."""


class VerdictScope(NamedTuple):
    """What a probe result is about: a cluster, zone, node, service, port or endpoint."""

    zone: str = ""
    service: ServiceKey | None = None
    port: int = 0
    family: str = ""
    address: str = ""
    node: str = ""
    """The value of :attr:`~clusters.model.Endpoint.node`."""

    @property
    def kind(self) -> str:
        """The scope's level: cluster, zone, node, service, port or endpoint."""
        if self.node:
            return "node"
        if self.service is None:
            return "zone" if self.zone else "cluster"
        if self.address:
            return "endpoint"
        return "port" if self.port else "service"


@immutable
class Verdict:
    """Whether probes reach one cluster, zone, node, service, port or endpoint, and since when."""

    state: Reachability = Reachability.UNVERIFIED
    since_ns: int = 0
    """When the state was entered, in Unix nanoseconds; 0 if unknown."""
    outages: int = 0
    """The length of the latest series of closely spaced outages."""
    withheld: bool = False
    """Routing ignores it, because the leader may be isolated or too much would be set aside."""
    recovering: bool = False
    """The scope is unreachable but accepts probes again, and the recovery delay is running."""

    @property
    def unreachable(self) -> bool:
        """Whether the probed pods used to accept connections and no longer do."""
        return self.state is Reachability.UNREACHABLE


@immutable
class Loss:
    """Packet loss on the path to a cluster."""

    percent: int = 0
    """The share of probes that time out, in steps of 5; 0 if it is too low to report."""
    since_ns: int = 0
    severe: bool = False
    """Routing avoids the cluster."""
    services: tuple[ServiceKey, ...] = ()
    """The only services affected, which share pods or a namespace. Empty if all are."""
    peak: int = 0
    """The highest settled percentage of this severe episode; 0 if only ``percent`` is known."""

    @property
    def highest(self) -> int:
        """The peak percentage of the current severe packet loss; 0 if the loss is not severe.

        Routing uses the peak because the current percentage fluctuates.
        """
        return (self.peak or self.percent) if self.severe else 0

    def affects(self, key: ServiceKey) -> bool:
        """Whether a service loses packets."""
        covers_service = not self.services or key in self.services
        return self.percent > 0 and covers_service


@immutable
class DataPath:
    """What probes have found about the network path to one cluster's pods.

    For the local cluster, only zones, nodes, services and endpoints are judged.
    """

    state: Reachability = Reachability.UNVERIFIED
    since_ns: int = 0
    """When the state was entered, in Unix nanoseconds; 0 if unknown."""
    band: int | None = None
    """Coarse round-trip time class; lower is nearer, None is not measured."""
    detail: str = ""
    """Why the path is unverified or unreachable, as a sentence fragment, only for display."""
    recovering: bool = False
    """The cluster is unreachable but accepts probes again, and the recovery delay is running."""
    verdicts: Mapping[VerdictScope, Verdict] = field(default_factory=dict)
    """The parts of the cluster that fail probes while other parts accept them."""
    loss: Loss = Loss()
    cause: Cause = Cause.NONE
    congested: frozenset[ServiceKey] = frozenset()
    """The services whose working pods time out, or did when they got another cluster's traffic."""
    unchecked: frozenset[VerdictScope] = frozenset()
    """The recovering scopes whose parts probes are still testing."""
    unanswered: bool = False
    """Probes have been sent for a while, and the cluster has never accepted one."""
    survivors: frozenset[VerdictScope] = frozenset()
    """The endpoints without pods that answer although their cluster or zone is unreachable."""
    never_answered: frozenset[ServiceKey] = frozenset()
    """The services that have failed every probe here, and accept them in another cluster."""
    refusing: frozenset[ServiceKey] = frozenset()
    """Those of them that refuse."""
    outdated: frozenset[ServiceKey] = frozenset()
    """The services of which a pod has stopped answering since the cluster's agent fell silent."""
    all_outdated: bool = False
    """The whole cluster has been dark since then, for long enough to replace any pod."""

    def distrusts_list(self, key: ServiceKey) -> bool:
        """Whether the last known endpoints of a service are doubtful if their cluster is stale."""
        if self.all_outdated or key in self.outdated:
            return True
        # If no probe is answered, silence is the only sign of an outage.
        return self.state is not Reachability.REACHABLE

    @property
    def set_aside(self) -> frozenset[VerdictScope]:
        """The unreachable cluster, zones, nodes, services and endpoints that routing avoids.

        A single unreachable port is reported to users but does not move traffic.
        """
        parts = (
            scope
            for scope, verdict in self.verdicts.items()
            if verdict.unreachable and not verdict.withheld and not scope.port
        )
        whole = [VerdictScope()] if self.state is Reachability.UNREACHABLE else []
        return frozenset((*whole, *parts))

    def since(self, scope: VerdictScope) -> int:
        """Return when the cluster, or a part such as a zone, last changed its reachability.

        The time is in Unix nanoseconds, and 0 if unknown.
        """
        if scope == VerdictScope():
            return self.since_ns
        return self.verdicts[scope].since_ns if scope in self.verdicts else 0


@immutable
class Probed:
    """What probes say about one service's endpoints in a cluster."""

    unreachable: bool = False
    unreachable_zones: frozenset[str] = frozenset()
    unreachable_nodes: frozenset[str] = frozenset()
    service_unreachable: bool = False
    unreachable_addresses: frozenset[str] = frozenset()
    recovering: frozenset[VerdictScope] = frozenset()
    """The unreachable scopes that answer again."""
    lossy: bool = False
    loss_percent: int = 0
    """The :attr:`Loss.highest` of a lossy cluster."""
    congested: bool = False
    """Working pods of this service time out there, so they cannot take more traffic."""
    unchecked: frozenset[VerdictScope] = frozenset()
    """The recovering scopes whose parts probes are still testing."""
    responsive: bool = False
    """The cluster is unreachable, but refuses or accepts probes, so connections may work."""
    doubted: bool = False
    """Probes fail without setting anything aside, as on a port that never accepted one."""
    failing_ports: frozenset[tuple[str, int]] = frozenset()
    """The IP families and numbers of the ports that fail, if they are the only cause of doubt."""
    unanswered: bool = False
    """See :attr:`DataPath.unanswered`."""
    survivors: frozenset[str] = frozenset()
    """This service's addresses among :attr:`DataPath.survivors`."""


NO_FAULTS = Probed()


@immutable
class Condition:
    """A cluster's health, drain and weight, as they apply to routing one service."""

    probed: Probed = NO_FAULTS
    stale: bool = False
    """The cluster is silent, and only a last resort: by policy, or as it was never seen to work."""
    outdated: bool = False
    """The cluster is stale under ``avoid``, and :meth:`DataPath.distrusts_list` applies."""
    never_answered: bool = False
    """The pods have failed every probe, although the service has answered in another cluster."""
    withdraw: bool = False
    """The stale policy deletes the slices of a stale cluster."""
    withdraw_last: bool = False
    drained: bool = False
    drain_last: bool = False
    """The drain also takes the last ready endpoints."""
    weight: int = 100
    band: int | None = None
    close_after: float | None = None
    """The drain's closing delay in seconds, for a service that has none of its own."""
    always_listed: bool = False
    """Kubernetes lists these local endpoints itself, so clients use them whatever the route is."""
    removes_members: bool = False
    """A drain of this service or a withdrawal applies, so members are routed like other pods."""
    never_worked: bool = False
    """It is stale under any policy, because neither its agent nor its pods ever answered."""

    @property
    def doubt(self) -> Reason | None:
        """Why the endpoints are doubtful, and so get traffic only if the rest is too small."""
        if self.probed.lossy:
            return Reason.PACKET_LOSS
        if self.never_answered:
            return Reason.NEVER_ANSWERED
        return Reason.STALE if self.outdated else None


HEALTHY = Condition()
type Waived = Mapping[str, frozenset[VerdictScope]]


class WriterBasis(StrEnum):
    """Why a service counts as having a single writer."""

    ANNOTATION = "annotation"
    SELECTOR = "selector"
    READINESS = "readiness"
    """Only a guess. Clients prefer the writer's cluster, and leave it as they would any other."""

    @property
    def why(self) -> str:
        """The reason as a clause."""
        return {
            WriterBasis.ANNOTATION: f"it has the annotation {SINGLE_WRITER}",
            WriterBasis.SELECTOR: "it selects a primary",
            WriterBasis.READINESS: "only one of its pods has been Ready for five minutes",
        }[self]


class Writer(NamedTuple):
    """The cluster that takes a service's writes; see :mod:`.succession`."""

    cluster: str
    """Empty if the agent cannot tell."""
    basis: WriterBasis
    heir: str = ""
    """The Ready cluster that would take over if the writer were lost."""
    conflict: str = ""
    """Describes the fault and its fix, if several clusters claim the writes for too long."""


@immutable
class Inputs:
    """The endpoints, policy and cluster health from which one service's route is computed."""

    key: ServiceKey
    local: str
    policy: ServicePolicy
    endpoints: Mapping[str, Endpoints]
    """Permitted endpoints as published, by cluster; the local cluster is included."""
    conditions: Mapping[str, Condition] = field(default_factory=dict)
    """A cluster that is left out is healthy."""
    families: tuple[str, ...] = ()
    """Address families that clients use; empty for all."""
    ports: frozenset[tuple[str, str]] = frozenset()
    """Names and protocols of the ports that clients use; empty for all."""
    expects_local: bool = True
    """False if the service is not meant to have local pods, so remote traffic is no failover."""
    true_weights: bool = False
    """The client applies weights itself, so a weight turns no endpoint off."""
    mixes_families: bool = False
    """The client gets one list of addresses, so the address families cannot fail over apart."""
    ready_only: bool = False
    """The client ignores terminating endpoints, so those that it should use are marked ready."""
    fallback: bool = False
    """The route names endpoints that kube-proxy uses by itself if no local one is ready."""
    unusable: Mapping[str, Reason] = field(default_factory=dict)
    """Why a cluster has no ready endpoint for the clients, if its addresses are the reason."""
    members: frozenset[str] = frozenset()
    """The clusters that have members; see :mod:`replicator.failover.routing.members`."""
    headless: bool = False
    """DNS gives clients every ready address, even one that is not in :attr:`families`."""
    splits_ports: bool = False
    """The client gets a list for each port, so an endpoint can be ready for only some of them."""
    lists_drained: bool = False
    """No Service leads gateways to the slices, so they may list what ``drain --last`` turns off."""
    writer: Writer | None = None
    """None unless the service has a single writer."""
    proxied: bool = False
    """The clients connect to a ClusterIP, which a Service proxy translates."""
    dark: frozenset[str] = frozenset()
    """The unreachable and silent clusters, if omitting an address can end its connections."""

    def probed(self, cluster: str) -> Probed:
        """Return what probes say about the service in a cluster."""
        return self.conditions.get(cluster, HEALTHY).probed

    @property
    def only_cluster(self) -> str:
        """The writer's cluster if clients must use no other one; otherwise empty."""
        if self.writer is None or self.writer.basis is WriterBasis.READINESS:
            return ""
        return self.writer.cluster


class KeptLossy(NamedTuple):
    """Why a cluster with severe packet loss still gets traffic: what the other clusters offer."""

    others: int
    """The ready endpoints in use in clusters without such loss."""
    total: int
    """All ready endpoints in use."""
    congested: tuple[str, ...] = ()
    """Those other clusters in which the service's pods have timed out, sorted."""


class Majority(NamedTuple):
    """A remote cluster whose drain would leave under half of the endpoints that a port uses."""

    cluster: str
    remaining: int
    total: int


class Place(NamedTuple):
    """A cluster's endpoints in one IP family."""

    cluster: str
    family: str


@immutable
class Memory:
    """All that a route passes on to the next choice of endpoints, so that traffic does not flap."""

    holds: Mapping[Place, float] = field(default_factory=dict)
    """Until when each place stays active; infinite while it is needed."""
    waived: Waived = field(default_factory=dict, compare=False)
    """By cluster: the scopes that are used in their recovery delay, for lack of capacity."""
    needs_outdated: bool = field(default=False, compare=False)
    """Avoiding the stale clusters overloaded the others, so it is not tried again."""
    in_use: tuple[str, ...] = field(default=(), compare=False)
    """The clusters that receive traffic."""
    left_as_stale: frozenset[str] = field(default=frozenset(), compare=False)
    """The clusters that the route passed over for being stale."""

    def with_clients_in(self, active: tuple[str, ...], causes: Mapping[str, Reason]) -> Memory:
        """Also remember which clusters a route uses, and why it has left others."""
        left_as_stale = frozenset(name for name, cause in causes.items() if cause is Reason.STALE)
        return Memory(self.holds, self.waived, self.needs_outdated, active, left_as_stale)


@immutable
class Summary:
    """Which clusters get a service's traffic and why, for reports: a route without endpoints."""

    outcome: RouteOutcome = RouteOutcome.NORMAL
    active: tuple[str, ...] = ()
    """Clusters that receive traffic, sorted."""
    causes: Mapping[str, Reason] = field(default_factory=dict)
    """The clusters that make the outcome abnormal, each with its fault."""
    below_min_ready: bool = False
    """The active clusters together have fewer ready endpoints than the policy asks for."""
    since: float = 0.0
    """When the outcome, its causes or the active clusters changed, on the monotonic clock."""
    memory: Memory = field(default_factory=Memory)
    zones: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The sorted zones of each cluster whose cause is :attr:`Reason.ZONE_UNREACHABLE`."""
    still_listed: bool = False
    """Kubernetes still sends clients to the pods of an unreachable local zone or node."""
    nodes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The sorted nodes of each cluster whose cause is :attr:`Reason.NODE_UNREACHABLE`."""
    standby: tuple[str, ...] = field(default=(), compare=False)
    """The usable clusters with ready endpoints that the policy does not need, sorted."""
    providers: tuple[tuple[str, ...], ...] = field(default=(), compare=False)
    """The clusters with ready endpoints, for each port and address family."""
    kept_lossy: Mapping[str, KeptLossy] = field(default_factory=dict, compare=False)
    """The active clusters that have severe packet loss, sorted."""
    members: tuple[str, ...] = field(default=(), compare=False)
    """The clusters whose ready endpoints are all members that keep their names, sorted."""
    failing_members: tuple[str, ...] = field(default=(), compare=False)
    """The clusters in which members keep their names although probes fail there, sorted."""
    dead_members: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The cluster and hostname of each such member that is unreachable."""
    lost_members: tuple[str, ...] = field(default=(), compare=False)
    """The remote clusters in which every ready endpoint is such a member, while others work."""
    majority: Majority | None = field(default=None, compare=False)
    emptied: Mapping[str, float] = field(default_factory=dict, compare=False)
    """When each usable cluster lost its last ready endpoint, if this agent saw that happen."""
    failing_since: float | None = field(default=None, compare=False)
    """When the clients lost their last endpoint, if this agent saw that happen."""
    reserves: tuple[str, ...] = field(default=(), compare=False)
    """The unused clusters that would take over as a last resort and are expected to answer."""
    unfit: tuple[str, ...] = field(default=(), compare=False)
    """The unused, permitted clusters that have pods, none of which could take over."""
    prefers_remote: bool = field(default=False, compare=False)
    """The affinity is ``remote``, so local pods are only a backup."""
    writer: Writer | None = field(default=None, compare=False)

    @property
    def review_at(self) -> float:
        """When to recompute the route to end a failover; infinite if no failback delay runs."""
        return min(self.memory.holds.values(), default=inf)


class Need(StrEnum):
    """The rule by which routing added a cluster."""

    POLICY = "policy"
    """The preferred clusters have fewer than ``min-ready`` endpoints for a port."""
    RELIEF = "relief"
    """It takes load from endpoints that fail probes or have just recovered."""


class Addition(NamedTuple):
    """Why routing added a cluster. The clusters that one step adds share one instance."""

    need: Need
    clusters: Collection[str]
    """All clusters that the policy chose for that port, or the clusters that need relief."""


@immutable
class ClusterRoute:
    """Whether and why one cluster gets a service's traffic, with its endpoints as routed."""

    state: State
    reason: Reason
    endpoints: Endpoints
    """Every endpoint of the cluster; those that routing turned off are not ready or serving.

    Those that clients must never use are :class:`~clusters.model.Omitted`.
    """
    published: Endpoints
    """The same endpoints in the same order, with the conditions that the cluster published."""
    weight: int = 100
    """Traffic per endpoint, in percent of a full share."""
    fallback: int = 0
    """The number of :attr:`endpoints` that are a :class:`~clusters.model.Fallback`."""
    unreachable_zones: tuple[str, ...] = ()
    """The unreachable zones in which the cluster has ready or serving endpoints, sorted."""
    unreachable_addresses: tuple[str, ...] = ()
    """The ready or serving addresses that have a verdict of their own, sorted."""
    unreachable_nodes: tuple[str, ...] = ()
    """The unreachable nodes on which the cluster has ready or serving endpoints, sorted."""
    members: int = 0
    """The number of ready pods that have DNS names of their own."""
    keeps_members: bool = False
    """Those pods stay ready, whatever the state is."""
    addition: Addition | None = field(default=None, compare=False)
    """Why routing selected ready endpoints of this cluster; None if it selected none."""
    failing_ports: frozenset[tuple[str, int]] = frozenset()
    """The IP families and port numbers on which the fallback endpoints must not be used."""

    @property
    def partly_unreachable(self) -> bool:
        """Whether any endpoint in the cluster is unreachable, alone or with its node or zone."""
        return bool(self.unreachable_zones or self.unreachable_nodes or self.unreachable_addresses)


@immutable
class DeclaredPorts:
    """The ports that the Service and ServiceImport declare, for xDS and ``http_sd`` clients.

    See :mod:`replicator.failover.routing.ports`.
    """

    own: tuple[Port, ...] = ()
    """The ports of the local Service, or else those of the import's oldest export."""
    targets: tuple[Port, ...] = ()
    """The local Service's ports with their numeric ``targetPort``."""
    imported: tuple[Port, ...] = ()
    """The ports of the ServiceImport."""
    cluster: str = ""
    """The cluster that declares ``own``; empty for the local one."""


@immutable
class Route:
    """The routing decision for one service: which endpoints, in any cluster, local clients use."""

    key: ServiceKey
    local: str
    """Name of the cluster whose clients are routed."""
    policy: ServicePolicy
    clusters: Mapping[str, ClusterRoute]
    """Clusters that have endpoints, the local one included, sorted by name."""
    summary: Summary = Summary()
    ports: DeclaredPorts = field(default_factory=DeclaredPorts)

    @property
    def active(self) -> tuple[str, ...]:
        """Names of the clusters that receive traffic."""
        return tuple(name for name, part in self.clusters.items() if part.state is State.ACTIVE)
