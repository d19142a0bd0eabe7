"""Guarantee 2: no write turns off what works in favour of what does not.

The excuses of guarantee 1 apply. Probes do not test a terminating pod, so it is set aside with its
cluster even if it is the last live one. A service's last live pod can look dead if it drops more
than nine SYNs in ten, and dead pods may then replace it until it accepts a probe. If the API server
rejects a service's new endpoints for 30 s, the agent removes the outdated ones anyway, even the
last.
"""

from testbed.world.schedule import PROFILES
from tests.explorer.oracle.truth import NOTICE_SECONDS, REPLICATION_SECONDS

_WATCH_SECONDS = 0.2
_GRACE_SECONDS = 30
"""A service keeps its last endpoints for this long while their replacement cannot be written."""


class Harmless:
    def __init__(self, truth, outages, report):
        self._truth, self._outages, self._report = truth, outages, report
        truth.network.on_probe.append(self._probed)

    def rerouted(self, service, before, after, sent_at):
        """Judge a write that changed a service's backends."""
        truth = self._truth
        permitted = {cluster.name for cluster in truth.permitted_clusters(service)}
        pods = [pod for pod in truth.pods_behind(service, *before) if pod.cluster in permitted]
        if not any(self._was_known_to_work(pod, sent_at) for pod in pods):
            return
        dead = {backend for backend in after if self._outages.is_evident(service, backend)}
        change = f"{service}: {truth.describe(service, before)} -> {truth.describe(service, after)}"
        if not after and self._is_past_grace(service):
            return
        if dead == after:
            self._report("harmless/live-turned-off", change)
        elif dead - before:
            self._report("harmless/dead-turned-on", change)

    def _is_past_grace(self, service):
        truth = self._truth
        failures = truth.world.episodes_of(truth.name, "writes", "slices", service=service)
        return truth.clock.now - truth.hindered_since(failures, service) >= _GRACE_SECONDS

    def _was_known_to_work(self, pod, sent_at):
        truth = self._truth
        declared = (one.workloads[pod.service].declared_at for one in truth.world.clusters.values())
        if any(at > sent_at - _WATCH_SECONDS for at in declared):
            return False  # The write, or the news of the Service, was in flight.
        if pod.state == "terminating":
            # kube-proxy prefers any ready endpoint, including a dead one whose write is rejected.
            return truth.is_visibly_alive(pod) and truth.can_write(pod.service)
        latency = _WATCH_SECONDS if pod.cluster == truth.name else REPLICATION_SECONDS
        if truth.lingering_faults(pod.cluster):
            latency = NOTICE_SECONDS
        return pod.changed_at < sent_at - latency and truth.is_visibly_alive(pod)

    def _probed(self, source, backend, pod, accepted):
        if source == self._truth.name and pod.service in PROFILES and PROFILES[pod.service].skipped:
            self._report("harmless/skipped-port-probed", f"{pod} at {backend}")
