"""Guarantee 10: the clients of a single-writer service use one remote cluster, the primary's.

Old primaries stay Ready for up to 40 s. Each write is checked, and clients must reach the only
Ready pod within 75 s.
"""

from testbed.world.cluster import PROXIED_NAMES, cluster_of
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import Truth

_FOLLOW_SECONDS = 75
"""Clients return to a deposed writer that stayed Ready only after a minute."""


class Writers:
    def __init__(self, world, name, report):
        self._truth, self._report = Truth(world, name), report
        self._timers = Timers(world.clock)
        if world.schedule.writers:
            self._truth.cluster.store.watchers.append(self._written)

    def _written(self, _, manifest):
        """Judge every write, because a moment with two writers can lose data."""
        if manifest["kind"] != "EndpointSlice":
            return
        for service in self._truth.world.schedule.writers:
            if len(remote := self._ready_clusters(service) - {self._truth.name}) > 1:
                self._report("writer/several", f"{service} is ready in {sorted(remote)}")

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        for service in filter(truth.can_write, truth.world.schedule.writers):
            clusters = truth.world.clusters.values()
            ready = [cluster.name for cluster in clusters if cluster.ready_pods(service)]
            is_known = not any(truth.is_outdated(cluster.name, service) for cluster in clusters)
            is_missed = len(ready) == 1 and ready[0] not in self._ready_clusters(service)
            if is_known and is_missed and self._timers.held(service, *ready) >= _FOLLOW_SECONDS:
                self._report("writer/not-followed", f"{service} has its primary in {ready[0]}")

    def _ready_clusters(self, service):
        return {
            cluster_of(entry["addresses"][0])
            for manifest in self._truth.cluster.store.list("EndpointSlice")
            if manifest["metadata"]["labels"].get("kubernetes.io/service-name")
            == PROXIED_NAMES[service]
            for entry in manifest.get("endpoints") or ()
            if entry["conditions"]["ready"]
        }
