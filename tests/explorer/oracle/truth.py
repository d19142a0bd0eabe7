"""What is true for the clients of one cluster, and what their agent cannot know or do."""

from math import inf

from testbed.world.kubernetes import MAIN_PORT, NAMESPACE
from testbed.world.schedule import PROFILES

REPLICATION_SECONDS = 2
"""A change reaches the clients' slices within this time."""
TAKEOVER_SECONDS = 6
"""A new leader probes for up to 5 s before it writes."""
WRITE_SECONDS = REPLICATION_SECONDS + 1
FAILBACK_SECONDS = 10
NODE_PORT_SECONDS = 1.5
"""An agent publishes a new node port only once kube-proxy has had time to open it."""
NOTICE_SECONDS = 5
"""Probes find within this time that a cluster, a zone or a service answers again."""
RECHECK_SECONDS = 15
"""The same for a node or a pod."""
LEARNING_SECONDS = 30
"""A path that has been slow for this long is no longer mistaken for a dead one."""
LIGHT_LOSS = 0.05
"""A pod that loses no more than this share of its packets counts as answering."""
_RECOVERY_SECONDS, _LONGEST_RECOVERY = 10, 160
_LOSS_WINDOW = 60
_CONGESTION_SECONDS = 150
"""Probes need up to 30 s to see that an overload has ended, and report it for 120 s more."""
_LONGEST_BACKOFF = 60
_INVALID_SECONDS = 50
"""An object that was rejected as invalid is not sent again for this long."""
DECISIONS = ("drain", "close", "weight")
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
        return [one for one in clusters if self.is_in_order(one.name, service)]

    def is_in_order(self, cluster, service):
        """Whether a service's failover order permits a cluster."""
        order = (self.cluster.annotation(service, "failover") or "all").split(",")
        return cluster == self.name or not {cluster, "*", "all", "nearest"}.isdisjoint(order)

    def permitted_pods(self, service):
        """Return the ready pods that the clients may use."""
        return [pod for one in self.permitted_clusters(service) for pod in one.ready_pods(service)]

    def backends(self, service, family):
        """Return the backends that get the clients' new connections."""
        return self.cluster.backends(service, family)

    def has_selector(self, service):
        """Whether the clients get a service's local pods from Kubernetes."""
        return PROFILES[service].kind == "selector"

    def is_listed_by_kubernetes(self, pod):
        return pod.cluster == self.name and self.has_selector(pod.service)

    def is_behind_node_port(self, pod):
        return pod.cluster != self.name and pod.cluster in self.world.schedule.node_ports

    def endpoint(self, pod):
        """Return what the clients connect to: a pod, or the node that it may share."""
        return (pod.cluster, pod.node) if self.is_behind_node_port(pod) else pod

    def port(self, pod):
        """Return a pod's cluster and service, and the port number at which clients reach it."""
        if not self.is_behind_node_port(pod):
            return pod.cluster, pod.service, pod.port
        for service in self.world.clusters[pod.cluster].store.list("Service"):
            spec = service["spec"]
            if spec["type"] == "NodePort" and spec.get("selector") == {"app": pod.service}:
                numbers = {one["name"]: one["nodePort"] for one in spec["ports"]}
                return pod.cluster, pod.service, numbers[MAIN_PORT]
        return pod.cluster, pod.service, None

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

    def disturbances(self, cluster):
        """Return the past and present faults that can make probes of a cluster fail for long."""
        return [one for one in self.faults(cluster) if not 0 < one.loss <= LIGHT_LOSS]

    def lingering_faults(self, cluster):
        """Return the faults that may still affect a cluster, if only by a recovery delay."""
        faults = self.disturbances(cluster)
        ended_by = self.clock.now - recovery_delay(faults)
        return [fault for fault in faults if noticed_at(fault) > ended_by]

    def answers(self, pod):
        """Whether a ready pod would accept a probe now."""
        faults = (one for one in self.network.faults if one.covers(self.name, pod))
        return PROFILES[pod.service].answers_probes and all(
            0 < fault.loss <= LIGHT_LOSS or noticed_at(fault) < self.clock.now for fault in faults
        )

    def looks_like_local_policy(self, silent):
        """Whether these pods are all of a service's several local ones, on a node that answers."""
        if len(silent) < 2 or set(silent) != set(self.cluster.ready_pods(silent[0].service)):
            return False
        nodes = {pod.node for pod in silent}
        neighbours = (pod for pod in self.cluster.pods if pod.node in nodes and pod not in silent)
        return any(pod.state == "ready" and self.answers(pod) for pod in neighbours)

    def overloads(self, cluster, since=-inf):
        """Return the periods in which a cluster had full pods."""
        periods = self.network.overloads
        return [
            period for period in periods if period.cluster == cluster and period.ended_at > since
        ]

    def may_be_congested(self, cluster):
        """Whether the agent may still report an overload. A new leader starts the wait again."""
        takeovers = [one.ended_at for one in self.world.episodes_of(self.name, "leader")]
        for period in self.overloads(cluster):
            until = period.ended_at + _CONGESTION_SECONDS
            for at in takeovers:
                until = max(until, at + _CONGESTION_SECONDS) if at < until else until
            if self.clock.now < until:
                return True
        return False

    def is_visibly_alive(self, pod):
        """Whether a pod works, and the agent has had the chance to see that."""
        if pod.state == "unready" or self.is_outdated(pod.cluster, pod.service):
            return False
        if not PROFILES[pod.service].answers_probes:
            return not self.lingering_faults(pod.cluster)
        recent = [one for one in self.disturbances(pod.cluster) if noticed_at(one) > self.clock.now]
        if pod.state == "terminating":  # It is no longer probed.
            recent = self.lingering_faults(pod.cluster)
        return not any(fault.covers(self.name, pod) for fault in recent)

    def is_healthy(self, pod, *, despite_decisions=False):
        """Whether a pod works and is no last resort."""
        return (
            pod.state == "ready"
            and self.is_visibly_alive(pod)
            and not self.lingering_faults(pod.cluster)
            and not self.overloads(pod.cluster, since=self.clock.now - _LOSS_WINDOW)
            and (despite_decisions or not self.is_decided(pod.cluster, pod.service, *DECISIONS))
        )

    # Operators and agents

    def is_decided(self, cluster, service, *kinds, within=REPLICATION_SECONDS):
        """Whether such a decision of an operator applies, or did so recently."""
        episodes = self.world.episodes_of(cluster, *kinds, service=service)
        return any(one.ended_at > self.clock.now - within for one in episodes)

    def share(self, cluster, service):
        """Return the percentage of a cluster's endpoints that the operators leave on.

        It is None where that is not plain: for decisions that overlap or concern the local cluster,
        and during a leader change, which delays them.
        """
        episodes = self.world.episodes_of(cluster, *DECISIONS, service=service)
        active = [one for one in episodes if one.ended_at == inf]
        if not active:
            return 100
        decision = active[0]
        others = (one for one in episodes if one is not decision)
        is_plain = all(
            one.ended_at < decision.began_at and one.service == decision.service for one in others
        )
        is_delayed = any(self.hindrances(name, "leader") for name in self.world.clusters)
        if cluster == self.name or is_delayed or not is_plain:
            return None
        return int(decision.setting or 0)

    def is_drained_last(self, cluster, service):
        """Whether it is plain that a drain with ``--last`` rules a remote cluster out."""
        drains = self.world.episodes_of(cluster, "drain", "close", service=service)
        is_last = any(drain.is_last and drain.ended_at == inf for drain in drains)
        return is_last and self.share(cluster, service) == 0

    def changed_at(self, service):
        """Return the time of the last operation on a service or decision about it, anywhere."""
        times = []
        for name, cluster in self.world.clusters.items():
            times.append(cluster.workloads[service].changed_at)
            decisions = self.world.episodes_of(name, *DECISIONS, service=service)
            times += [one.began_at if one.ended_at == inf else one.ended_at for one in decisions]
        return max(times)

    def hindrances(self, cluster, *kinds, service="all"):
        """Return the episodes from which an agent may not have recovered yet."""
        episodes = self.world.episodes_of(cluster, *kinds, service=service)
        return [one for one in episodes if self.clock.now < self.recovered_at(one, service)]

    def can_write(self, service):
        kinds = "leader", "reads", "writes", "slices"
        return not self.hindrances(self.name, *kinds, service=service)

    def hindered_since(self, episodes, service="all"):
        """Return since when these episodes have hindered the agent without a break, or now."""
        since = self.clock.now
        for one in sorted(episodes, key=lambda one: self.recovered_at(one, service), reverse=True):
            if self.recovered_at(one, service) > since:
                since = min(since, one.began_at)
        return since

    def is_outdated(self, cluster, service):
        """Whether a service has changed in a cluster while the news could not reach the agent."""
        episodes = self.world.episodes_of(self.name, "reads")
        if cluster != self.name:
            episodes += self.world.episodes_of(self.name, "silence", "leader")
            episodes += self.world.episodes_of(cluster, "silence", "leader", "reads")
            if cluster in self.world.schedule.node_ports:
                episodes += self.world.episodes_of(cluster, "writes")
        since = self.hindered_since(episodes)
        changed_at = self.world.clusters[cluster].workloads[service].changed_at
        return since < self.clock.now and changed_at > since - REPLICATION_SECONDS

    def recovered_at(self, episode, service="all"):
        """Return when an agent works again. Its retries back off for as long as they fail."""
        if episode.kind == "leader":
            return episode.ended_at + TAKEOVER_SECONDS
        kinds = {episode.kind}
        if episode.kind in _WRITES:
            kinds = _WRITES if episode.kind == "writes" else {episode.kind, "writes"}
        failing_since = recovered_at = -inf
        for one in self.world.episodes_of(episode.cluster, *kinds, service=service):
            if one.began_at > recovered_at:  # Otherwise the earlier backoff continues.
                failing_since = one.began_at
            ended_at = one.ended_at + _INVALID_SECONDS * (one.setting == "422")
            backoff = min(ended_at - failing_since, _LONGEST_BACKOFF)
            retried_at = ended_at + backoff + TAKEOVER_SECONDS
            if one is episode:
                break
            recovered_at = max(recovered_at, retried_at)
        return retried_at


def noticed_at(fault):
    """Return by when probes find that the pods behind a fault answer."""
    if fault.effect == "slow":
        return min(fault.ended_at + NOTICE_SECONDS, fault.began_at + LEARNING_SECONDS)
    is_narrow = fault.scope in {"pool", "node", "pod"}
    return fault.ended_at + (RECHECK_SECONDS if is_narrow else NOTICE_SECONDS)


def recovery_delay(faults):
    """Return the longest recovery delay that these faults of one cluster can have earned."""
    if any(fault.is_lossy for fault in faults):
        return _LOSS_WINDOW + _LONGEST_RECOVERY
    return min(_RECOVERY_SECONDS * 2 ** (len(faults) - 1), _LONGEST_RECOVERY)


def _without_port_conflicts(clusters, service):
    """The oldest export decides the port of an import."""

    def age(cluster):
        export = cluster.store.get("ServiceExport", NAMESPACE, service)
        return export["metadata"]["creationTimestamp"], cluster.name

    ports = [one.workloads[service].port for one in sorted(clusters, key=age)]
    return [one for one in clusters if one.workloads[service].port == ports[0]]
