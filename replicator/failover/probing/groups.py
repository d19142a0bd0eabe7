"""The failure detector's data model: what is probed, and what can fail together.

A *target* is one port of one endpoint. A *group* is the set of targets in one cluster, zone, node,
service, service port or endpoint. A *verdict* marks a group as unreachable.
"""

from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import chain
from math import inf
from typing import NamedTuple, cast

from clusters.model import ServiceKey
from replicator.failover.probing.levels import ENDPOINT, PLACES, PORT, Level
from replicator.failover.probing.recovery import Phase, Status
from replicator.failover.probing.result import Result
from replicator.failover.probing.series import Series
from replicator.failover.routing.model import VerdictScope

_PROBATION_SECONDS = 2.0
"""How long a group on probation is probed if it keeps failing."""
_REFUSING_SECONDS = 120.0
_SILENT_SECONDS = 30.0
"""How long a new pod may take to listen, and to get its route. Timeouts use up slots in NATs."""

type ProbeQueue = OrderedDict[Target | Group, float]
"""Whatever is probed at the same interval, with the time of its last turn; stalest first."""


class ServicePort(NamedTuple):
    """One port of a service in one IP family. A firewall is expected to treat its pods alike."""

    service: ServiceKey
    port: int
    family: str

    @property
    def scope(self) -> VerdictScope:
        """The key under which routing looks up whether this service port is reachable."""
        return VerdictScope("", *self)


class Certainty(IntEnum):
    """How surely an endpoint runs in the cluster, zone and node where it is published."""

    ADDRESS = 0
    """It names no node, so it may be served elsewhere, like a managed database."""
    NODE = 1
    """It names a node but no pod, like a node port."""
    POD = 2
    """It names a pod on a node."""


@dataclass(slots=True, eq=False)
class Target:
    """One port of one endpoint of a service, with the results of the probes sent there.

    A new pod at the same address gets a new instance, and so inherits no results.
    """

    address: str
    kind: ServicePort
    zone: str | None
    node: str | None
    pod_name: str | None
    port: Group = field(repr=False)
    groups: tuple[Group, ...] = field(repr=False)
    """Widest first. An endpoint has a group only once it has failed."""
    other_ports: tuple[Target, ...] = field(default=(), repr=False)
    seen: Series = field(default_factory=Series)
    result: Result | None = None
    published: bool = True
    is_new: bool = False
    """It was published while this leader was probing."""
    credit_restored_at: float = -inf
    """When it will have earned back the extra probes that suspicions have sent to it."""
    queue: ProbeQueue | None = field(default=None, repr=False)

    @property
    def ever_accepted(self) -> bool:
        """Whether any pod of the service has ever accepted a probe on this port.

        If none has, the port might be closed or blocked, so its failures are no evidence of an
        outage.
        """
        return self.port.ever_accepted

    @property
    def starting(self) -> bool:
        """Whether this is a new pod that has so far failed every probe, as if Ready too early."""
        seen = self.seen
        if not (self.is_new and seen.failures and seen.accepted_at == -inf and self.ever_accepted):
            return False
        limit = _REFUSING_SECONDS if self.result is Result.REFUSED else _SILENT_SECONDS
        return seen.failed_at - seen.failing_since < limit

    @property
    def expected_back(self) -> bool:
        """Whether this failing pod is likely to accept soon, and so is probed every second.

        That holds for a new pod that is not listening yet, and for a port that began to refuse
        connections recently, as a node port does when its pod is new.
        """
        lately = self.seen.failed_at - self.seen.failing_since < _SILENT_SECONDS
        refused_lately = self.result is Result.REFUSED and lately
        return self.starting or (refused_lately and self.ever_accepted)

    @property
    def is_node_port(self) -> bool:
        """Whether the endpoint names a node but no pod, so that its pods can change unseen."""
        return bool(self.node) and not self.pod_name

    @property
    def certainty(self) -> Certainty:
        if not self.node:
            return Certainty.ADDRESS
        return Certainty.POD if self.pod_name else Certainty.NODE

    @property
    def host(self) -> str:
        """The name of the pod's node, or the endpoint's address if it names no node."""
        return self.node or self.address

    @property
    def pod(self) -> str:
        """An identifier of the pod, if possible the same across Services and IP families."""
        if self.pod_name:
            return f"{self.kind.service.namespace}/{self.pod_name}"
        # Each port of a node's address leads to different pods.
        return f"{self.address} {self.kind.port}" if self.node else self.address

    @property
    def endpoint(self) -> Group | None:
        """The probe state of this port's whole endpoint; None unless that has failed lately."""
        return self.groups[-1] if self.groups[-1].level is ENDPOINT else None

    def is_set_aside(self, above: Group | None = None) -> bool:
        """Whether this pod, or its service, node, zone or cluster, is marked unreachable.

        ``above`` names one of those five. If it is given, only the wider ones count.
        """
        for group in self.groups:
            if group is above:
                break
            # Routing does not follow a verdict on a port.
            if group.status.phase is Phase.SET_ASIDE and group is not self.port:
                return True
        return False


class Ring:
    """The pod ports of one cluster, zone, node, service, port or pod, to probe round-robin.

    They are kept in a shuffled list. A set would need several times the memory, and each pod port
    is in up to six rings.
    """

    __slots__ = ("_size", "_targets", "_turn")

    def __init__(self) -> None:
        self._targets: list[Target] = []
        self._size = self._turn = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[Target]:
        return (target for target in self._targets if target.published)

    def add(self, target: Target, position: int) -> None:
        """Insert a pod's port into the probing order at ``position``, modulo the length."""
        targets = self._targets
        targets.append(target)
        place = position % len(targets)
        targets[place], targets[-1] = target, targets[place]
        self._size += 1

    def note_withdrawal(self) -> None:
        """Note that a pod port has left this probing order, because its endpoint was removed.

        The entries of removed endpoints are skipped, and later deleted in batches.
        """
        self._size -= 1
        if len(self._targets) > 2 * self._size:
            self._targets = list(self)

    def turns(self, most: int) -> Iterator[Target]:
        """Yield up to ``most`` pod ports to probe next. The following call resumes after them."""
        targets = self._targets
        for _ in range(min(most, len(targets))):
            self._turn = (self._turn + 1) % len(targets)
            if targets[self._turn].published:
                yield targets[self._turn]


@dataclass(slots=True, eq=False)
class Group:
    """The probe results and outage state of one cluster, zone, node, service, port or pod.

    Each of these is a set of pod ports (``targets``) that can fail together.
    """

    level: Level
    scope: VerdictScope
    targets: Ring = field(default_factory=Ring)
    """A target on a port that has never accepted is a member of that port's group alone."""
    size: int = 0
    """The number of its targets, members or not."""
    failing: dict[Target, None] = field(default_factory=dict)
    """The members whose last probe failed."""
    last: Target | None = None
    """The member that accepted last."""
    favoured: Iterator[Target | None] | None = field(default=None, repr=False)
    """In an outage: the member to try first with each further probe, if any."""
    seen: Series = field(default_factory=Series)
    ever_accepted: bool = False
    """It has accepted a probe, from this leader or an earlier one."""
    overdue: bool = False
    """A probe is late, and no other has been accepted since."""
    probation_began: float = -inf
    """When it last had to prove itself; see :attr:`on_probation`."""
    status: Status = field(default_factory=Status)
    outage_began: float = -inf
    """The first failure of its latest outage."""
    witnesses: dict[Target, None] = field(default_factory=dict)
    """The witnesses of its latest outage that are still published."""
    queue: ProbeQueue | None = field(default=None, repr=False)

    @property
    def under_wider_outage(self) -> bool:
        """Whether all pods of this zone, node, service, port or pod lie in a wider outage.

        For example, a service's pods all run in zones that are marked unreachable.
        """
        first = next(self.published, None)
        if first is None or not first.is_set_aside(above=self):
            return False
        # Every pod lies in the cluster, which is the first of its groups.
        if self.level in PLACES or first.groups[0].status.phase is Phase.SET_ASIDE:
            return True
        return all(target.is_set_aside(above=self) for target in self.published)

    @property
    def on_probation(self) -> bool:
        """Whether this zone, node, service or pod is presumed broken until probes have tested it.

        Few failures then suffice to mark it down. That applies after a wider outage, such as that
        of its cluster, and if a previous leader had stopped its traffic.
        """
        seen = self.seen
        if seen.accepted_at >= self.probation_began:
            return False
        has_run_out = seen.failed_at >= self.probation_began + _PROBATION_SECONDS
        return not (seen.interrupted and has_run_out) and bool(self.targets)

    @property
    def is_unverified_port(self) -> bool:
        """Whether this is a service's port on which no pod has ever accepted a probe."""
        return self.level is PORT and not self.ever_accepted

    @property
    def published(self) -> Iterator[Target]:
        """Yield the pod ports that now exist in this cluster, zone, node, service, port or pod.

        A cluster, zone or node leaves out the service ports on which no pod has ever accepted a
        probe.
        """
        return iter(self.targets)


@dataclass(slots=True, eq=False)
class Service(Group):
    """The probe state of one service in one cluster, with that of its ports and endpoints."""

    ports: dict[ServicePort, Group] = field(default_factory=dict)
    endpoints: dict[str, EndpointGroup] = field(default_factory=dict)
    in_use: bool = False
    is_witness: bool = False
    """These local pods must show that a port works, because clients also use remote ones."""

    @property
    def lies_in_failed_places(self) -> bool:
        """Whether all of the service's pods run in zones or on nodes known to be at fault."""
        return all(
            any(
                isinstance(group, Place) and group.localized and group.status.down
                for group in target.groups
            )
            for target in self.published
        )

    @property
    def key(self) -> ServiceKey:
        """The service's namespace and name."""
        return cast("ServiceKey", self.scope.service)

    @property
    def published(self) -> Iterator[Target]:
        """Yield each probed port of each current endpoint of the service."""
        return chain.from_iterable(port.targets for port in self.ports.values())


@dataclass(slots=True, eq=False)
class EndpointGroup(Group):
    """The probe state of one endpoint of a service, kept only during and after its failures."""

    pod_name: str | None = None
    all_ports: tuple[Target, ...] = ()

    @property
    def published(self) -> Iterator[Target]:
        """Yield each probed port that the endpoint still has."""
        return (target for target in self.all_ports if target.published)


@dataclass(slots=True, eq=False)
class Place(Group):
    """The probe results and outage state of a cluster, zone or node.

    It is marked down only on the evidence of failing pods, and only while such pods remain.
    """

    corroborated: bool = False
    """Its latest outage has had two independent witnesses."""
    localized: bool = False
    """In that outage, a port that failed here worked elsewhere, so no policy explains it."""
    unsupported_since: float = inf
    by_certainty: list[int] = field(default_factory=lambda: [0] * len(Certainty))
    """The number of its members with each :class:`Certainty`."""


class Probe(NamedTuple):
    """One TCP connect to attempt: the pod's port to connect to, and the deadlines."""

    target: Target
    started: float
    due: float
    """When the answer is late."""
    timeout: float
    aliases: tuple[Target, ...]
    """All targets with this address and port, because several Services can select one pod."""
    routine: bool
    """No failure has caused it."""
