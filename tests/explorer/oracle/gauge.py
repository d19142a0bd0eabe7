"""The gauge behind the service alerts names failing services, and calls no working one unserved.

docs/reference/diagnosis.md lists the same exceptions.

Each leader is scraped every 15 s. The gauge must name a service whose clients have had no working
endpoint for a minute although it has pods. It must not call a service ``unserved`` whose clients
all connect on a path without recent faults.
"""

import re

from testbed.world.schedule import PROFILES
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import WRITE_SECONDS

_SCRAPE_SECONDS = 15
_FAILING_SECONDS = 60
_SERIES = re.compile(
    r'^replicator_service_state\{.*name="(?:shop/)?(\w+)",state="(\w+)"', re.MULTILINE
)


class Gauge:
    def __init__(self, truth, report):
        self._truth, self._report, self._timers = truth, report, Timers(truth.clock)
        self._scrape_at = _SCRAPE_SECONDS

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        services = truth.world.schedule.services
        failing = [one for one in services if self._has_failed_for_long(one)]
        working = [one for one in services if self._has_worked_for_long(one)]
        if truth.clock.now < self._scrape_at or not truth.world.agents.leads(truth.name):
            return
        self._scrape_at = truth.clock.now + _SCRAPE_SECONDS
        states = dict(_SERIES.findall(truth.world.agents[truth.name].views.metrics().decode()))
        for service in failing:
            if service not in states and "others" not in states:
                self._report("gauge/silent", f"{service} has no working endpoint")
        for service in working:
            if states.get(service) == "unserved":
                self._report("gauge/false-alarm", f"{service} is called unserved")

    def _pods_in_use(self, service):
        """Return the pods behind each backend, for each IP family."""
        truth = self._truth
        return [
            [truth.pods_behind(service, one) for one in truth.backends(service, family)]
            for family in truth.world.schedule.families
        ]

    def _has_failed_for_long(self, service):
        truth = self._truth
        used = [pod for family in self._pods_in_use(service) for pods in family for pod in pods]
        if any(truth.network.accepts(truth.name, pod) for pod in used):
            return False
        clusters = truth.permitted_clusters(service)
        if not any(pod.service == service for cluster in clusters for pod in cluster.pods):
            return False
        is_known = not truth.hindrances(truth.name, "leader", "reads") and not any(
            truth.is_outdated(cluster.name, service) for cluster in clusters
        )
        is_noticed = is_known and not any(map(self._hides_its_failure, used))
        return is_noticed and self._timers.held("failing", service) >= _FAILING_SECONDS

    def _hides_its_failure(self, pod):
        """Whether a pod is listed as ready, and probes need not find out that it is dead."""
        truth = self._truth
        return (
            PROFILES[pod.service].skipped
            or pod.cluster == truth.name
            or pod.state != "ready"
            or any(fault.effect == "impair" for fault in truth.network.faults)
        )

    def _has_worked_for_long(self, service):
        truth = self._truth
        for family in self._pods_in_use(service):
            pods = [pod for behind in family for pod in behind]
            if not family or not all(family) or not all(map(self._is_verified, pods)):
                return False
            if PROFILES[service].second_port and all(len(pod.listens) == 1 for pod in pods):
                return False  # The clients of the second port have no endpoint.
        is_known = not truth.hindrances(truth.name, "reads")
        return is_known and self._timers.held("working", service) >= WRITE_SECONDS

    def _is_verified(self, pod):
        truth = self._truth
        works = pod.state == "ready" and truth.network.accepts(truth.name, pod)
        return works and truth.is_visibly_alive(pod) and not truth.lingering_faults(pod.cluster)
