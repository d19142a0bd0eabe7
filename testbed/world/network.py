"""The pod network and its faults."""

from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from random import Random

from replicator.failover.probing.result import Result
from testbed.world.cluster import Cluster, cluster_of
from testbed.world.kubernetes import Backend
from testbed.world.loop import LoopClock
from testbed.world.pod import Pod
from testbed.world.schedule import PROFILES

_RETRANSMISSION_SECONDS = 1.0
_NEW_STANDBY_SECONDS = 3
_IMPAIRED_LOSS = 0.5
_IMMEDIATE = {"unreachable": Result.NO_ROUTE, "error": Result.LOCAL_ERROR}
_HARMLESS_TO_CLIENTS = frozenset({"blind", "repel", "impair", "lose", "slow"})


def round_trip(source: str, cluster: str) -> float:
    if source == cluster:
        return 0.001
    return 0.06 if "north" in (source, cluster) else 0.02


@dataclass(eq=False)
class Fault:
    effect: str
    """``drop``, ``refuse``, ``blind``, ``repel``, ``lose``, ``slow``, ``cut``; see ``Actions``."""
    cluster: str
    scope: str = "all"
    """Or ``zone``, ``pool``, ``node``, ``service`` or ``pod``."""
    target: object = None
    loss: float = 0.0
    ended_at: float = inf
    began_at: float = 0.0
    latency: float = 0.0

    @property
    def service(self) -> str | None:
        """The only service that the fault affects, or None."""
        if self.scope == "pod":
            return self.target.service
        return self.target if self.scope == "service" else None

    def separates(self, source: str, cluster: str) -> bool:
        """Whether the fault lies between the clients of ``source`` and any part of ``cluster``."""
        if source == cluster and self.scope in {"all", "service"}:
            return False  # These faults are at the cluster's border.
        return self.cluster == cluster or (self.effect == "cut" and self.cluster == source)

    @property
    def is_lossy(self) -> bool:
        """Whether probes fail at random."""
        return self.loss > 0

    def covers(self, source: str, pod: Pod) -> bool:
        return self.separates(source, pod.cluster) and self._includes(pod)

    def _includes(self, pod: Pod) -> bool:
        places = pod, pod.service, pod.node, pod.pool, pod.zone
        return self.scope == "all" or self.target in places


class NamespaceFault(Fault):
    """A fault of all the schedule's own pods in a cluster, which spares those of neighbours."""

    def _includes(self, pod: Pod) -> bool:
        return pod.service in PROFILES


class Overload(Fault):
    """A period in which a service has full pods in a cluster."""

    is_lossy = True

    def separates(self, source: str, cluster: str) -> bool:
        return self.cluster == cluster


@dataclass(eq=False, kw_only=True)
class Impairment(Fault):
    """A fault between a place and the nodes of one cluster's agents. Clients do not notice it."""

    source: str
    nodes: tuple[int, ...]
    how: str
    is_exposed: bool = False
    """Whether no other node could make up for it at some time. Until then it excuses nothing."""

    @property
    def is_lossy(self) -> bool:
        return self.how == "lossy"

    def separates(self, source: str, cluster: str) -> bool:
        return self.is_exposed and (source, cluster) == (self.source, self.cluster)

    def hits(self, source: str, node: int, pod: Pod) -> bool:
        is_on_path = (source, pod.cluster) == (self.source, self.cluster) and node in self.nodes
        return is_on_path and self._includes(pod)


class Network:
    def __init__(
        self, clusters: Mapping[str, Cluster], clock: LoopClock, rng: Random, *, standby: bool
    ) -> None:
        self.faults, self.past_faults, self.overloads = [], [], []
        self.shed = {}
        """The share of its SYNs that each full pod drops."""
        self.external = set()
        """Published addresses that are served outside all clusters, and so always answer."""
        self.leader_node = dict.fromkeys(clusters, 0)
        """Each cluster's agents run on two nodes of their own, 0 and 1."""
        self._standby_from = dict.fromkeys(clusters, 0 if standby else inf)
        self.on_probe = []
        """Each is called with a probe's source cluster, backend, pod, and whether it succeeded."""
        self._clusters, self._clock, self._rng = clusters, clock, rng

    def pods_behind(self, backend: Backend) -> list[Pod]:
        return self._clusters[cluster_of(backend[0])].pods_behind(backend)

    def effects(self, source: str, pod: Pod) -> set[str]:
        return {fault.effect for fault in self.faults if fault.covers(source, pod)}

    def loss(self, source: str, pod: Pod) -> float:
        return max((fault.loss for fault in self.faults if fault.covers(source, pod)), default=0)

    def latency(self, source: str, pod: Pod) -> float:
        """Return the seconds that faults add to a round trip."""
        return max((one.latency for one in self.faults if one.covers(source, pod)), default=0)

    def carries(self, source: str, pod: Pod) -> bool:
        """Whether an open connection to a pod works."""
        return self.effects(source, pod) - {"refuse"} <= _HARMLESS_TO_CLIENTS

    def accepts(self, source: str, pod: Pod) -> bool:
        """Whether a client can open a connection to a pod."""
        return pod.state != "unready" and self.effects(source, pod) <= _HARMLESS_TO_CLIENTS

    # The agents' nodes

    def promote_standby(self, source: str) -> None:
        """Let the standby's node lead. The next standby soon starts on the other one."""
        if self._standby_from[source] < inf:
            self.leader_node[source] ^= 1
            self._standby_from[source] = self._clock.now + _NEW_STANDBY_SECONDS
            self.expose_impairments(source)

    def is_hidden(self, source: str, pod: Pod) -> bool:
        """Whether a fault makes a pod look dead or lossy to every agent, but not to clients."""
        impairments = self.shared_impairments(source, pod)
        is_impaired = any(fault.how != "error" for fault in impairments)
        return is_impaired or not self.effects(source, pod).isdisjoint({"blind", "repel"})

    def shared_impairments(self, source: str, pod: Pod) -> list[Impairment]:
        """Return the impairments on the way to a pod, unless one agent has none."""
        nodes = (0, 1) if self.has_standby(source) else (self.leader_node[source],)
        by_node = [self._impairments(source, node, pod) for node in nodes]
        return [fault for faults in by_node for fault in faults] if all(by_node) else []

    def expose_impairments(self, source: str) -> None:
        if any(fault.effect == "impair" for fault in self.faults):
            for pod in (pod for cluster in self._clusters.values() for pod in cluster.pods):
                for fault in self.shared_impairments(source, pod):
                    fault.is_exposed = True

    def has_standby(self, source: str) -> bool:
        return self._clock.now >= self._standby_from[source]

    def _impairments(self, source: str, node: int, pod: Pod) -> list[Impairment]:
        impairments = (fault for fault in self.faults if fault.effect == "impair")
        return [fault for fault in impairments if fault.hits(source, node, pod)]

    # Probes

    async def probe(
        self, source: str, address: str, port: int, seconds: float
    ) -> tuple[Result, float]:
        """Connect as the leader of ``source`` does."""
        return await self._connect(source, self.leader_node[source], address, port, seconds)

    async def probe_from_standby(
        self, source: str, address: str, port: int, seconds: float
    ) -> tuple[Result, float]:
        """Connect as the standby of ``source`` does."""
        return await self._connect(source, self.leader_node[source] ^ 1, address, port, seconds)

    async def _connect(
        self, source: str, node: int, address: str, port: int, seconds: float
    ) -> tuple[Result, float]:
        cluster = cluster_of(address)
        if address in self.external:
            await self._clock.sleep(delay := round_trip(source, cluster))
            return Result.ACCEPTED, delay
        pods = self.pods_behind((address, port))
        pod = self._rng.choice(pods) if pods else None
        impaired = {fault.how for fault in self._impairments(source, node, pod)} if pod else set()
        if immediate := impaired & _IMMEDIATE.keys():
            await self._clock.sleep(delay := round_trip(source, source))
            return _IMMEDIATE[min(immediate)], delay
        result = Result.TIMEOUT if "timeout" in impaired else self._result(source, pod)
        delay = round_trip(source, cluster) + (self.latency(source, pod) if pod else 0)
        passing = (1 - self.loss(source, pod)) * (1 - self.shed.get(pod, 0)) if pod else 0
        if "lossy" in impaired:
            passing *= 1 - _IMPAIRED_LOSS
        while pod and delay < seconds and self._rng.random() < 1 - passing:
            delay += _RETRANSMISSION_SECONDS
        if result is Result.TIMEOUT or delay >= seconds:
            result, delay = Result.TIMEOUT, seconds
        await self._clock.sleep(delay)
        for observer in self.on_probe if pod else ():
            observer(source, (address, port), pod, result is Result.ACCEPTED)
        return result, delay

    def _result(self, source: str, pod: Pod | None) -> Result:
        if pod is None or (pod.service in PROFILES and PROFILES[pod.service].clients_only):
            return Result.TIMEOUT
        effects = self.effects(source, pod)
        if effects & {"drop", "cut", "blind"}:
            return Result.TIMEOUT
        refuses = effects & {"refuse", "repel"} or pod.state == "unready"
        return Result.REFUSED if refuses else Result.ACCEPTED
