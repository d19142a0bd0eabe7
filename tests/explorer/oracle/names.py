"""Guarantee 8: a published member of a headless Service keeps its DNS name.

A new member has its name within 3 s, unless ``unpublished``, ``leader-change`` or ``api-fault``
applies.
"""

from testbed.world.cluster import PROXIED_NAMES
from testbed.world.schedule import PROFILES
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import WRITE_SECONDS, Truth

_IN_FLIGHT_SECONDS = 12
"""A write that was right when it was planned can land this much later on a slow API server."""


class Names:
    def __init__(self, world, name, report):
        self._truth, self._report = Truth(world, name), report
        self._timers, self._named = Timers(world.clock), set()

    def tick(self):
        truth, before, self._named = self._truth, self._named, set()
        self._timers.next_round()
        for service in truth.world.schedule.members:
            records = self._records(service)
            for pod in self._members(service):
                seconds = self._timers.held("published", pod)
                if all((pod.hostname, one) in records for one in pod.addresses.values()):
                    self._named.add(pod)
                elif pod in before and seconds >= _IN_FLIGHT_SECONDS:
                    self._report("names/lost", f"in {truth.name}, {pod.hostname} of {pod}")
                elif self._can_be_written(pod) and self._timers.held("no", pod) >= WRITE_SECONDS:
                    self._report("names/missing", f"in {truth.name}, {pod.hostname} of {pod}")

    def _records(self, service):
        """Return the hostnames and addresses that CoreDNS serves under a Service."""
        return {
            (entry.get("hostname"), address)
            for one in self._truth.cluster.store.list("EndpointSlice")
            if one["metadata"]["labels"].get("kubernetes.io/service-name") == PROXIED_NAMES[service]
            for entry in one.get("endpoints") or ()
            if entry["conditions"]["ready"]
            for address in entry["addresses"]
        }

    def _members(self, service):
        """Yield the pods that must have a name, leaving out each stated exception."""
        truth, profile = self._truth, PROFILES[service]
        if profile.kind != "import" and not truth.cluster.workloads[service].exists:
            return
        for name, cluster in truth.world.clusters.items():
            is_offered = cluster.workloads[service].exists and truth.is_in_order(name, service)
            if is_offered and not self._is_drained(name, service):
                pods = (pod for pod in cluster.pods if pod.service == service)
                yield from (p for p in pods if p.state == "ready" or profile.publishes_unready)

    def _is_drained(self, cluster, service):
        """Whether a drain names the service. A drain of the whole cluster is no exception."""
        drains = self._truth.world.episodes_of(cluster, "drain", "close", service=service)
        now = self._truth.clock.now
        return any(one.service == service and one.ended_at > now for one in drains)

    def _can_be_written(self, pod):
        """Whether the agent can know of a new member, and can write its name."""
        truth = self._truth
        is_delayed = any(truth.hindrances(name, "leader") for name in truth.world.clusters)
        is_known = not is_delayed and not truth.is_outdated(pod.cluster, pod.service)
        return is_known and truth.can_write(pod.service)
