"""Guarantee 5: routes obey affinity, ``min-ready``, the failover order, drains and weights.

A fault makes it uncertain how many endpoints the agent counts in a cluster. The check therefore
works with the fewest and the most, and demands only what follows from both.

A change takes effect in 4.5 s, and a failback takes 10 s more. Endpoints may stay unused until they
have recovered from a fault, which includes the first 30 s of a round trip that rises to as much as
2 s. Drains and weights are not checked if they overlap or apply to the local cluster.
"""

from math import ceil, inf
from typing import NamedTuple

from testbed.world.cluster import cluster_of
from testbed.world.schedule import PROFILES
from tests.explorer.oracle.routes import tier
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import FAILBACK_SECONDS, NODE_PORT_SECONDS, WRITE_SECONDS

_FOLLOW_SECONDS = WRITE_SECONDS + NODE_PORT_SECONDS


class _Offer(NamedTuple):
    """What one cluster has for a service."""

    clear: set
    """The endpoints that the agent has no reason to avoid."""
    most: float
    """How many endpoints it may count as ready."""
    share: int | None
    """The percentage that the operators leave on, if that is certain."""
    earliest: float
    latest: float
    """The range of the cluster's position in the order of preference."""

    @property
    def is_impaired(self):
        """Whether the agent may avoid endpoints that answer, for loss or in a recovery delay."""
        return self.most > len(self.clear)


class Policy:
    def __init__(self, truth, outages, suspicions, report):
        self._truth, self._outages, self._suspicions = truth, outages, suspicions
        self._report, self._timers = report, Timers(truth.clock)

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        for service in filter(truth.can_write, truth.world.schedule.services):
            clusters = truth.permitted_clusters(service)
            offers = {one.name: self._offer(one, service) for one in clusters}
            for family in truth.world.schedule.families if offers else ():
                self._judge(service, family, offers)

    def _judge(self, service, family, offers):
        truth = self._truth
        backends = truth.backends(service, family)
        for rule, cluster, bound in self._defects(service, backends, offers):
            if rule != "forbidden-used" and self._has_own_port(cluster, service):
                continue  # An endpoint that one port needs is turned on for all of its ports.
            condition = rule, service, family, cluster, truth.changed_at(service)
            if self._timers.held(*condition) >= bound:
                used = truth.describe(service, backends)
                self._report(f"policy/{rule}", f"{cluster}, while {service} uses {used}")

    def _defects(self, service, backends, offers):
        """Yield what is wrong, with which cluster, and for how many seconds it may be so."""
        truth = self._truth
        min_ready = int(truth.cluster.annotation(service, "min-ready") or 1)
        used = {cluster_of(address) for address, _ in backends}
        if truth.has_selector(service):
            used.discard(truth.name)  # Kubernetes lists the local pods.
        for name in sorted(used):
            if not truth.is_in_order(name, service):
                yield "forbidden-used", name, _FOLLOW_SECONDS
        endpoints = set(map(truth.endpoint, truth.pods_behind(service, *backends)))
        for name, offer in offers.items():
            others = [one for other, one in offers.items() if other != name]
            fewest = sum(
                len(one.clear) for one in others if one.share and one.latest < offer.earliest
            )
            most = sum(one.most for one in others if one.earliest < offer.latest)
            if offer.share == 0:
                if name in used and any(one.clear and one.share for one in others):
                    yield "drained-used", name, _FOLLOW_SECONDS
            elif name in used and fewest >= max(min_ready, self._relief(offer, offers)):
                yield "unneeded-used", name, FAILBACK_SECONDS + _FOLLOW_SECONDS
            elif most < min_ready and offer.share == 100 and not offer.clear <= endpoints:
                yield "needed-unused", name, _FOLLOW_SECONDS
            elif most < min_ready and self._ignores_weight(
                service, name, offer, endpoints, backends
            ):
                yield "weight-ignored", name, _FOLLOW_SECONDS

    def _has_own_port(self, name, service):
        """Whether a cluster's pods have a port that those of other clusters lack."""
        lacking = {one for one in self._truth.world.schedule.one_port if one.endswith(service)}
        return bool(lacking) and f"{name}/{service}" not in lacking

    def _relief(self, offer, offers):
        """Return how many clear endpoints earlier clusters may need to replace impaired ones."""
        earlier = {name: one for name, one in offers.items() if one.earliest < offer.latest}
        earlier = {name: one for name, one in earlier.items() if one is not offer}
        if not any(one.is_impaired for one in earlier.values()):
            return 0
        if any(map(self._truth.may_be_congested, earlier)):
            return inf
        return sum(one.most for one in earlier.values()) / 2

    def _ignores_weight(self, service, name, offer, endpoints, backends):
        """A weight leaves its share of the endpoints, rounded up, or all if they serve alone."""
        pods = self._truth.world.clusters[name].ready_pods(service)
        if not offer.share or len(offer.clear) != offer.most or len({p.port for p in pods}) > 1:
            return False
        serves_alone = {cluster_of(address) for address, _ in backends} == {name}
        expected = ceil(len(offer.clear) * (100 if serves_alone else offer.share) / 100)
        return len(offer.clear & endpoints) != expected

    def _offer(self, cluster, service):
        truth, position = self._truth, self._position(cluster.name, service)
        pods = cluster.ready_pods(service)
        share = truth.share(cluster.name, service)
        lists_others = PROFILES[service].publishes_unready and any(
            pod.service == service and pod.state != "ready" for pod in cluster.pods
        )
        if lists_others or truth.is_outdated(cluster.name, service):
            return _Offer(set(), inf, None, *position)
        doubted = {truth.endpoint(pod) for pod in pods if not self._suspicions.is_clear(pod)}
        counted = {truth.endpoint(pod) for pod in pods if not self._outages.scope_of(pod)}
        most = 0 if share == 0 else len(counted)
        return _Offer(counted - doubted, most, share, *position)

    def _position(self, name, service):
        """Return the earliest and the latest tier in which the policy can have a cluster."""
        truth = self._truth
        position = tier(truth, name, service)
        is_nearest = truth.cluster.annotation(service, "failover") == "nearest"
        if not (is_nearest and 0 < position < inf):
            return position, position
        faults = [fault for other in truth.world.clusters for fault in truth.faults(other)]
        if truth.network.overloads or any(fault.latency or fault.is_lossy for fault in faults):
            return 0, 1  # The measured round trips may be in any order.
        return position, position + 0.001  # Either of two equally near clusters can be first.
