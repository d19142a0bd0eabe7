"""Guarantee 1: a service with a live, permitted endpoint is served, unless an excuse applies.

The bounds are the manual's times for overlapping faults.
"""

from testbed.world.cluster import cluster_of
from tests.explorer.oracle.excuses import Excuse, first
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import WRITE_SECONDS

UNEXCUSED = "(violation)"
"""Counts the failing service-seconds that no excuse covers."""
LOSS_SECONDS = 30
_HEAVY_LOSS = 0.5


class Served:
    def __init__(self, truth, outages, impairments, report, excused):
        self._truth, self._outages, self._impairments = truth, outages, impairments
        self._report, self._excused, self._timers = report, excused, Timers(truth.clock)

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        for service in truth.world.schedule.services:
            pods = truth.permitted_pods(service)
            if not any(truth.network.accepts(truth.name, pod) for pod in pods):
                continue
            alive = list(filter(truth.is_visibly_alive, pods))
            excuses = []
            for family in truth.world.schedule.families:
                backends = truth.backends(service, family)
                excuses += self._judge_failures(service, family, backends, alive)
                self._judge_loss(service, backends, alive)
            if excuses:
                self._excused[UNEXCUSED if None in excuses else first(excuses)] += 1

    def _violated(self, rule, service, backends, alive):
        used = self._truth.describe(service, backends)
        self._report(f"served/{rule}", f"{service} uses {used}; alive: {alive}")

    def _judge_failures(self, service, family, backends, alive):
        """Yield the excuse for each way in which connections fail, or None for a violation."""
        for rule, backend, excuse in self._failures(service, backends):
            if excuse in {None, Excuse.WITHIN_BOUND} and (why := self._hindrance(service, alive)):
                yield why
            elif excuse:
                yield excuse
            elif self._timers.held(service, family, backend) < WRITE_SECONDS:
                yield Excuse.WITHIN_BOUND
            else:
                self._violated(rule, service, backends, alive)
                yield None

    def _failures(self, service, backends):
        """Yield what fails, at which backend, and why the agent need not know or cannot help."""
        truth = self._truth
        if not backends:
            yield "no-endpoint", None, None
        for backend in sorted(backends):
            pods = truth.pods_behind(service, backend)
            dead = [pod for pod in pods if not truth.network.accepts(truth.name, pod)]
            if not pods:
                is_outdated = truth.is_outdated(cluster_of(backend[0]), service)
                yield "removed-pod", backend, Excuse.UNPUBLISHED if is_outdated else None
            elif dead:
                rule = f"dead-{self._outages.scope_of(dead[0]) or 'endpoint'}"
                yield rule, backend, self._excuse(pods, dead, backends)

    def _excuse(self, pods, dead, backends):
        """Return why a backend may lead to dead pods, or None."""
        truth, pod = self._truth, dead[0]
        # Kubernetes keeps local pods on, so the agent can only add others.
        if truth.is_listed_by_kubernetes(pod) and truth.works(pod.service, *backends):
            return Excuse.LISTED_BY_KUBERNETES
        if dead != pods:
            return Excuse.SHARED_NODE_PORT
        if any(one.state != "ready" for one in dead):
            return Excuse.NOT_READY
        if excuses := list(filter(None, map(self._outages.excuse, dead))):
            return first(excuses)
        is_news = not self._outages.scope_of(pod) and truth.is_outdated(pod.cluster, pod.service)
        return Excuse.UNPUBLISHED if is_news else None

    def _hindrance(self, service, alive):
        """Return why the agent cannot move a service's clients, or None."""
        truth = self._truth
        if truth.hindrances(truth.name, "leader"):
            return Excuse.LEADER_CHANGE
        if not truth.can_write(service):
            return Excuse.API_FAULT
        if alive:
            return None
        clusters = truth.permitted_clusters(service)
        is_outdated = any(truth.is_outdated(one.name, service) for one in clusters)
        return Excuse.UNPUBLISHED if is_outdated else Excuse.UNSEEN_ALTERNATIVE

    def _judge_loss(self, service, backends, alive):
        must_leave = {}
        for backend in sorted(backends) if self._truth.can_write(service) else ():
            pods = self._truth.pods_behind(service, backend)
            if not pods:
                continue
            if (port := (pods[0].cluster, backend[1])) not in must_leave:
                must_leave[port] = self._must_leave(pods[0])
            if must_leave[port] and self._timers.held("loss", service, backend) >= LOSS_SECONDS:
                self._violated("packet-loss", service, backends, alive)

    def _must_leave(self, pod):
        """Whether a pod's cluster has heavy loss, and the rest can take over."""
        impairments = self._impairments
        if impairments.cluster_loss(pod) < _HEAVY_LOSS:
            return False
        pods = self._truth.permitted_pods(pod.service)
        lossy = [one for one in pods if impairments.cluster_loss(one) >= _HEAVY_LOSS]
        return bool(lossy) and not impairments.why_kept(pod.service, lossy)
