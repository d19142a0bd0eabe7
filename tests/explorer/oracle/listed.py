"""Guarantee 5 for a careless consumer, which uses every listed address whatever its conditions.

After 3 s, no slice lists a cluster that the failover list forbids or that is drained with
``--last``, apart from ready members. Only histories have such drains.
"""

from testbed.world.cluster import PROXIED_NAMES, cluster_of
from testbed.world.schedule import PROFILES
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import WRITE_SECONDS


class Listed:
    def __init__(self, truth, report):
        self._truth, self._report = truth, report
        self._timers = Timers(truth.clock)

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        schedule = truth.world.schedule
        for service in filter(truth.can_write, schedule.services | schedule.members):
            if PROFILES[service].kind != "import" and not truth.cluster.workloads[service].exists:
                continue  # Slices without a Service have no consumers.
            for cluster, address in sorted(self._forbidden_addresses(service).items()):
                if self._timers.held(service, cluster) >= WRITE_SECONDS:
                    self._report("policy/forbidden-listed", f"{service} lists {address}")

    def _forbidden_addresses(self, service):
        """Return a listed address of each cluster that must have none."""
        truth = self._truth
        addresses = {}
        for manifest in truth.cluster.store.list("EndpointSlice"):
            labels = manifest["metadata"]["labels"]
            if labels.get("kubernetes.io/service-name") != PROXIED_NAMES[service]:
                continue
            for entry in manifest.get("endpoints") or ():
                address = entry["addresses"][0]
                cluster = cluster_of(address)
                keeps_its_name = "hostname" in entry and entry["conditions"]["ready"]
                is_drained = truth.is_drained_last(cluster, service) and not keeps_its_name
                if is_drained or not truth.is_in_order(cluster, service):
                    addresses[cluster] = address
        return addresses
