"""Guarantee 1: a service with a live, permitted endpoint is served."""

from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import REPLICATION_SECONDS
from tests.explorer.world.cluster import cluster_of

_HEAVY_LOSS, _LOSS_SECONDS = 0.5, 30
_WRITE_SECONDS = REPLICATION_SECONDS + 1


class Served:
    def __init__(self, truth, outages, report):
        self._truth, self._outages, self._report = truth, outages, report
        self._timers = Timers(truth.clock)

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        if not truth.can_write:
            return
        for service, family in truth.frontends:
            alive = list(filter(truth.is_visibly_alive, truth.permitted_pods(service)))
            if not alive:
                continue
            backends = truth.cluster.backends(service, family)
            for rule, backend, bound in self._defects(service, backends, alive):
                if self._timers.held(rule, service, family, backend) >= bound:
                    used = truth.describe(service, backends)
                    self._report(f"served/{rule}", f"{service} uses {used}; alive: {alive}")

    def _defects(self, service, backends, alive):
        """Yield what is wrong, with which backend, and for how many seconds it may be so."""
        truth = self._truth
        if not backends:
            yield "no-endpoint", None, _WRITE_SECONDS
        for backend in sorted(backends):
            pods = truth.pods_behind(service, backend)
            if not pods:
                if not truth.is_outdated(cluster_of(backend[0]), service):
                    yield "removed-pod", backend, _WRITE_SECONDS
            elif all(map(self._outages.scope_of, pods)):
                # Kubernetes keeps local pods on, so the agent can only add others.
                if not (truth.is_listed_by_kubernetes(pods[0]) and truth.works(service, *backends)):
                    yield f"dead-{self._outages.scope_of(pods[0])}", backend, _WRITE_SECONDS
            elif self._is_lossy(pods[0]) and self._has_capacity(service, alive):
                yield "packet-loss", backend, _LOSS_SECONDS

    def _is_lossy(self, pod):
        faults = self._truth.faults(pod.cluster, within=0)
        is_heavy = any(fault.scope == "all" and fault.loss >= _HEAVY_LOSS for fault in faults)
        return is_heavy and all(fault.loss for fault in faults) and self._outages.is_proven(pod)

    def _has_capacity(self, service, alive):
        nodes = {(pod.cluster, pod.node) for pod in alive if self._truth.is_healthy(pod)}
        return len(nodes) >= int(self._truth.cluster.annotation(service, "min-ready") or 1)
