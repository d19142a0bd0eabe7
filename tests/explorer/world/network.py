"""The pod network and its faults."""

from dataclasses import dataclass
from math import inf

from replicator.probing.result import Result
from tests.explorer.schedule import PROFILES
from tests.explorer.world.cluster import cluster_of

_RETRANSMISSION_SECONDS = 1.0


def round_trip(source, cluster):
    if source == cluster:
        return 0.001
    return 0.06 if "north" in (source, cluster) else 0.02


@dataclass(eq=False)
class Fault:
    effect: str
    """``drop``, ``refuse``, ``blind``, ``lose``, ``slow`` or ``cut``; see ``Actions``."""
    cluster: str
    scope: str = "all"
    """Or ``zone``, ``pool``, ``node``, ``service`` or ``pod``."""
    target: object = None
    loss: float = 0.0
    ended_at: float = inf
    began_at: float = 0.0
    latency: float = 0.0

    @property
    def service(self):
        """The only service that the fault affects, or None."""
        if self.scope == "pod":
            return self.target.service
        return self.target if self.scope == "service" else None

    def separates(self, source, cluster):
        """Whether the fault lies between the clients of ``source`` and any part of ``cluster``."""
        if source == cluster and self.scope in {"all", "service"}:
            return False  # These faults are at the cluster's border.
        return self.cluster == cluster or (self.effect == "cut" and self.cluster == source)

    def covers(self, source, pod):
        if not self.separates(source, pod.cluster):
            return False
        places = pod, pod.service, pod.node, pod.pool, pod.zone
        return self.scope == "all" or self.target in places


class Network:
    def __init__(self, clusters, clock, rng):
        self.faults, self.past_faults = [], []
        self.on_probe = []
        """Each is called with a probe's source cluster, backend, pod, and whether it succeeded."""
        self._clusters, self._clock, self._rng = clusters, clock, rng

    def pods_behind(self, backend):
        return self._clusters[cluster_of(backend[0])].pods_behind(backend)

    def effects(self, source, pod):
        return {fault.effect for fault in self.faults if fault.covers(source, pod)}

    def loss(self, source, pod):
        return max((fault.loss for fault in self.faults if fault.covers(source, pod)), default=0)

    def latency(self, source, pod):
        """Return the seconds that faults add to a round trip."""
        return max((one.latency for one in self.faults if one.covers(source, pod)), default=0)

    def carries(self, source, pod):
        """Whether an open connection to a pod works."""
        return self.effects(source, pod) <= {"refuse", "blind", "lose", "slow"}

    def accepts(self, source, pod):
        """Whether a client can open a connection to a pod."""
        return pod.state != "unready" and self.effects(source, pod) <= {"blind", "lose", "slow"}

    async def probe(self, source, address, port, seconds):
        """Connect as the leader of ``source`` does."""
        cluster = cluster_of(address)
        pods = self.pods_behind((address, port))
        pod = self._rng.choice(pods) if pods else None
        result = self._result(source, pod)
        delay = round_trip(source, cluster) + (self.latency(source, pod) if pod else 0)
        while pod and delay < seconds and self._rng.random() < self.loss(source, pod):
            delay += _RETRANSMISSION_SECONDS
        if result is Result.TIMEOUT or delay >= seconds:
            result, delay = Result.TIMEOUT, seconds
        await self._clock.sleep(delay)
        for observer in self.on_probe if pod else ():
            observer(source, (address, port), pod, result is Result.ACCEPTED)
        return result, delay

    def _result(self, source, pod):
        if pod is None or PROFILES[pod.service].clients_only:
            return Result.TIMEOUT
        effects = self.effects(source, pod)
        if effects & {"drop", "cut", "blind"}:
            return Result.TIMEOUT
        return Result.REFUSED if "refuse" in effects or pod.state == "unready" else Result.ACCEPTED
