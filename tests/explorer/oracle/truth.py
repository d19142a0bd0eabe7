"""What is true for the clients of one cluster, and what their agent cannot know or do."""

from math import inf

from tests.explorer.schedule import PROFILES
from tests.explorer.world.kubernetes import NAMESPACE

REPLICATION_SECONDS = 2
"""A change reaches the clients' slices within this time."""
TAKEOVER_SECONDS = 6
"""A new leader probes for up to 5 s before it writes."""
NOTICE_SECONDS = 5
"""Probes find within this time that a pod answers again."""
_RECOVERY_SECONDS, _LONGEST_RECOVERY = 10, 160
_LOSS_WINDOW = 60
_LONGEST_BACKOFF = 60
_WRITES = ("writes", "slices", "checkpoint", "orders")


class Truth:
    def __init__(self, world, name):
        self.world, self.name, self.clock = world, name, world.clock
        self.cluster, self.network = world.clusters[name], world.network
        schedule = world.schedule
        self.frontends = [(s, family) for s in schedule.services for family in schedule.families]

    # Pods

    def permitted_clusters(self, service):
        """Return the clusters whose pods the clients may use."""
        clusters = [one for one in self.world.clusters.values() if one.workloads[service].exists]
        if PROFILES[service].kind == "import":
            clusters = _without_port_conflicts(clusters, service)
        elif self.cluster not in clusters:
            return []
        order = (self.cluster.annotation(service, "failover") or "all").split(",")
        if {"*", "all", "nearest"}.isdisjoint(order):
            return [one for one in clusters if one.name in {self.name, *order}]
        return clusters

    def permitted_pods(self, service):
        """Return the ready pods that the clients may use."""
        return [pod for one in self.permitted_clusters(service) for pod in one.ready_pods(service)]

    def is_listed_by_kubernetes(self, pod):
        return pod.cluster == self.name and PROFILES[pod.service].kind == "selector"

    def pods_behind(self, service, *backends):
        found = (pod for backend in sorted(backends) for pod in self.network.pods_behind(backend))
        return [pod for pod in found if pod.service == service]

    def works(self, service, *backends):
        """Whether a client can connect to the service through one of these backends."""
        pods = self.pods_behind(service, *backends)
        return any(self.network.accepts(self.name, pod) for pod in pods)

    def describe(self, service, backends):
        words = []
        for backend in sorted(backends):
            pods = "+".join(map(str, self.pods_behind(service, backend))) or backend[0]
            words.append(f"{pods}:{backend[1]}{'' if self.works(service, backend) else '(dead)'}")
        return " ".join(words) or "nothing"

    # Faults

    def faults(self, cluster, within=inf):
        """Return the faults on the way to a cluster, including those that ended recently."""
        return [
            fault
            for fault in (*self.network.faults, *self.network.past_faults)
            if fault.separates(self.name, cluster) and fault.ended_at > self.clock.now - within
        ]

    def lingering_faults(self, cluster):
        """Return the faults that may still affect a cluster, if only by a recovery delay."""
        faults = self.faults(cluster)
        delay = min(_RECOVERY_SECONDS * 2 ** (len(faults) - 1), _LONGEST_RECOVERY)
        if any(fault.loss for fault in faults):
            delay = _LOSS_WINDOW + _LONGEST_RECOVERY
        return self.faults(cluster, delay + NOTICE_SECONDS)

    def is_visibly_alive(self, pod):
        """Whether a pod works, and the agent has had the chance to see that."""
        if pod.state == "unready" or self.is_outdated(pod.cluster, pod.service):
            return False
        if not PROFILES[pod.service].answers_probes:
            return not self.lingering_faults(pod.cluster)
        recent = self.faults(pod.cluster, NOTICE_SECONDS)
        if pod.state == "terminating":  # It is no longer probed.
            recent = self.lingering_faults(pod.cluster)
        return not any(fault.covers(self.name, pod) for fault in recent)

    def is_healthy(self, pod):
        """Whether a pod works and is no last resort."""
        return (
            pod.state == "ready"
            and self.is_visibly_alive(pod)
            and not self.lingering_faults(pod.cluster)
            and not self.is_decided(pod.cluster, pod.service, "drain", "close", "weight")
        )

    # Operators and agents

    def is_decided(self, cluster, service, *kinds, within=REPLICATION_SECONDS):
        """Whether such a decision of an operator applies, or did so recently."""
        episodes = self.world.episodes_of(cluster, *kinds, service=service)
        return any(one.ended_at > self.clock.now - within for one in episodes)

    def hindrances(self, cluster, *kinds):
        """Return the episodes from which an agent may not have recovered yet."""
        episodes = self.world.episodes_of(cluster, *kinds)
        return [one for one in episodes if self.clock.now < self.recovered_at(one)]

    @property
    def can_write(self):
        return not self.hindrances(self.name, "leader", "reads", "writes", "slices")

    def is_outdated(self, cluster, service):
        """Whether a service has changed in a cluster while the news could not reach the agent."""
        episodes = self.world.episodes_of(self.name, "reads")
        if cluster != self.name:
            episodes += self.world.episodes_of(self.name, "silence", "leader")
            episodes += self.world.episodes_of(cluster, "silence", "leader", "reads")
            if cluster in self.world.schedule.node_ports:
                episodes += self.world.episodes_of(cluster, "writes")
        since = now = self.clock.now
        for one in sorted(episodes, key=self.recovered_at, reverse=True):
            if self.recovered_at(one) > since:
                since = min(since, one.began_at)
        changed_at = self.world.clusters[cluster].workloads[service].changed_at
        return since < now and changed_at > since - REPLICATION_SECONDS

    def recovered_at(self, episode):
        """Return when an agent works again. Its retries back off for as long as they fail."""
        if episode.kind == "leader":
            return episode.ended_at + TAKEOVER_SECONDS
        kinds = {episode.kind}
        if episode.kind in _WRITES:
            kinds = _WRITES if episode.kind == "writes" else {episode.kind, "writes"}
        failing_since = recovered_at = -inf
        for one in self.world.episodes_of(episode.cluster, *kinds):
            if one.began_at > recovered_at:  # Otherwise the earlier backoff continues.
                failing_since = one.began_at
            backoff = min(one.ended_at - failing_since, _LONGEST_BACKOFF)
            retried_at = one.ended_at + backoff + TAKEOVER_SECONDS
            if one is episode:
                break
            recovered_at = max(recovered_at, retried_at)
        return retried_at


def _without_port_conflicts(clusters, service):
    """The oldest export decides the port of an import."""

    def age(cluster):
        export = cluster.store.get("ServiceExport", NAMESPACE, service)
        return export["metadata"]["creationTimestamp"], cluster.name

    ports = [one.workloads[service].port for one in sorted(clusters, key=age)]
    return [one for one in clusters if one.workloads[service].port == ports[0]]
