"""``doctor`` names each fault that has moved a client, with the service that it moved.

A fault has moved a client if kube-proxy used a pod during that fault, and has stopped using it.
"""

from math import inf

from testbed.world.kubernetes import NAMESPACE


class Moves:
    def __init__(self, world, report):
        self._world, self._report = world, report
        self._hit = {name: {} for name in world.schedule.clients}
        """For each client, the pods that it used while they were faulty, with their faults."""
        self.judged = set()
        """The faults that had to be named, each as its cluster and scope."""

    def check(self, client, entries):
        """Judge the entries that ``doctor`` shows in a client's cluster."""
        faults = self._world.network.faults
        if any(fault.ended_at < inf for fault in faults):
            return  # After a repair, the client may have no need for the pods that it left.
        used, hit = self._used_pods(client), self._hit[client]
        hit |= {pod: fault for fault in faults for pod in used if fault.covers(client, pod)}
        for pod, fault in hit.items():
            if pod not in used and pod.state == "ready":
                self.judged.add((fault.cluster, fault.scope))
                if not any(_explains(entry, client, fault.cluster, pod) for entry in entries):
                    lines = [entry.lines() for entry in entries]
                    self._report("blame/move-not-named", f"{client} left {pod}: {lines}")

    def _used_pods(self, client):
        world = self._world
        return [
            pod
            for service in world.schedule.services
            for backend in world.clusters[client].backends(service, world.schedule.families[0])
            for pod in world.network.pods_behind(backend)
        ]


def _explains(entry, client, cluster, pod):
    service = f"{NAMESPACE}/{pod.service}"
    if service not in f"{entry.subject} {entry.impact}":
        return False
    if entry.scope in {"cluster", "path"}:  # The fault may be at either end.
        return not {client, cluster}.isdisjoint(entry.clusters)
    part = {"zone": pod.zone, "node": pod.node, "service": service}.get(entry.scope)
    return cluster in entry.clusters and part in entry.parts
