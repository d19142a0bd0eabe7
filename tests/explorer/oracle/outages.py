"""Decides which dead pods an agent must know about by now, by the bounds in the manual."""

from collections import defaultdict

from tests.explorer.oracle.timers import Timers
from tests.explorer.world.kubernetes import family_of

BOUNDS = {"cluster": 7, "zone": 10, "service": 15, "endpoint": 20}
"""Seconds to detect an outage. The last two count from when clients first use a dead pod."""
_STANDBY_SECONDS = 30
"""A service on standby gets one probe in this time."""
_CHECKPOINT_SECONDS = 16


class Outages:
    def __init__(self, truth):
        self._truth, self._timers = truth, Timers(truth.clock)
        self._evident = {}
        self._accepted_at = {}
        """When each service port and each zone first accepted a probe."""
        self._in_use = set()
        self._blocked = {}
        """The scope of each evident outage of a service in a cluster, which new pods inherit."""
        truth.network.on_probe.append(self._probed)

    def scope_of(self, pod):
        """Return the scope of a pod's outage if it is evident, or None."""
        if self._truth.network.accepts(self._truth.name, pod):
            return None
        return self._evident.get(pod)

    def is_evident(self, service, backend):
        pods = self._truth.pods_behind(service, backend)
        return bool(pods) and all(map(self.scope_of, pods))

    def _probed(self, source, backend, pod, accepted):
        if accepted and source == self._truth.name:
            for what in (pod.zone, (pod.service, family_of(backend[0]), backend[1])):
                self._accepted_at.setdefault((pod.cluster, what), self._truth.clock.now)

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        self._forget_unsaved_successes()
        for service, family in truth.frontends:
            self._in_use.update(
                truth.pods_behind(service, *truth.cluster.backends(service, family))
            )
        published = defaultdict(list)
        for service in truth.world.schedule.services:
            for pod in truth.permitted_pods(service):
                published[pod.cluster].append(pod)
        before, self._evident = self._evident, {}
        for pods in published.values():
            self._review(pods, before)
        self._in_use.clear()

    def _review(self, pods, before):
        """Update the outages among one cluster's pods."""
        truth = self._truth
        dead = [pod for pod in pods if not truth.network.accepts(truth.name, pod)]
        for pod in pods:
            key = pod.cluster, pod.service
            is_dark = "all" in self._fault_scopes(pod)
            if pod not in dead or (self._blocked.get(key) == "cluster" and not is_dark):
                self._blocked.pop(key, None)
        if not dead:
            return
        proven = [pod for pod in pods if self.is_proven(pod)]
        for pod in dead:
            scope = self._detectable_scope(pod, pods, dead, proven)
            key = pod.cluster, pod.service
            if scope and (before.get(pod) == scope or self._is_overdue(pod, scope)):
                self._evident[pod] = scope
                if scope in {"service", "cluster"} and pod in proven:
                    self._blocked.setdefault(key, scope)
            elif key in self._blocked:
                self._evident[pod] = self._blocked[key]

    def _fault_scopes(self, pod):
        faults = (one for one in self._truth.network.faults if one.covers(self._truth.name, pod))
        return {fault.scope for fault in faults if fault.effect in {"drop", "cut", "refuse"}}

    def _is_overdue(self, pod, scope):
        truth = self._truth
        if truth.hindrances(truth.name, "leader", "reads"):
            return False
        if (
            scope in {"cluster", "zone"}
            or pod in self._in_use
            or self._timers.is_running(pod, scope)
        ):
            return self._timers.held(pod, scope) >= BOUNDS[scope]
        turns = 1
        if scope == "endpoint":
            siblings = truth.world.clusters[pod.cluster].ready_pods(pod.service)
            turns = len(siblings) * len(pod.addresses)
        return self._timers.held(pod, scope, "standby") >= BOUNDS[scope] + turns * _STANDBY_SECONDS

    def _detectable_scope(self, pod, pods, dead, proven):
        """Return the widest outage of a dead pod for which probes can find evidence."""
        truth = self._truth
        is_local = pod.cluster == truth.name
        answering = [one for one in proven if not truth.network.effects(truth.name, one)]
        if is_local and not self._can_judge_local_pods(answering):
            return None
        scopes = self._fault_scopes(pod)
        if "all" in scopes and _has_witnesses(pods, proven):
            return "cluster"
        if "zone" in scopes and self._is_zone_detectable(pod, pods, proven, answering):
            return "zone"
        if pod not in proven or truth.is_listed_by_kubernetes(pod):
            return None
        siblings = [one for one in pods if one.service == pod.service]
        if all(one in dead for one in siblings):
            return None if is_local else "service"
        return "endpoint" if self._is_endpoint_detectable(pod, siblings, dead, answering) else None

    def _is_endpoint_detectable(self, pod, siblings, dead, answering):
        failing = {self._endpoint(one) for one in siblings if one not in answering}
        return (
            2 * len(failing) <= len({self._endpoint(one) for one in siblings})
            and all(one in dead for one in siblings if self._endpoint(one) == self._endpoint(pod))
            and any(self._port(one) == self._port(pod) for one in answering)
        )

    def _can_judge_local_pods(self, answering):
        """A leader that reaches two local zones is not the one that is cut off."""
        return len({pod.zone for pod in answering}) >= 2

    def _is_zone_detectable(self, pod, pods, proven, answering):
        inside = [one for one in pods if one.zone == pod.zone]
        return (
            (pod.cluster, pod.zone) in self._accepted_at
            and _has_witnesses(inside, proven)
            and not set(map(self._port, inside)).isdisjoint(map(self._port, answering))
        )

    def is_proven(self, pod):
        """Whether the agent knows a pod, and knows that its port has accepted a probe."""
        service, port = self._port(pod)
        return not self._truth.is_outdated(pod.cluster, service) and all(
            (pod.cluster, (service, family, port)) in self._accepted_at for family in pod.addresses
        )

    def _forget_unsaved_successes(self):
        truth = self._truth
        for takeover in truth.hindrances(truth.name, "leader"):
            failures = truth.hindrances(truth.name, "checkpoint", "writes", "reads")
            saved_until = min(one.began_at for one in (takeover, *failures)) - _CHECKPOINT_SECONDS
            self._accepted_at = {
                what: at
                for what, at in self._accepted_at.items()
                if not saved_until < at <= takeover.began_at
            }

    def _is_behind_node_port(self, pod):
        truth = self._truth
        return pod.cluster != truth.name and pod.cluster in truth.world.schedule.node_ports

    def _endpoint(self, pod):
        return pod.node if self._is_behind_node_port(pod) else pod

    def _port(self, pod):
        """Return a pod's service, and the port number at which the clients reach it."""
        if not self._is_behind_node_port(pod):
            return pod.service, pod.port
        for service in self._truth.world.clusters[pod.cluster].store.list("Service"):
            spec = service["spec"]
            if spec["type"] == "NodePort" and spec.get("selector") == {"app": pod.service}:
                return pod.service, {one["name"]: one["nodePort"] for one in spec["ports"]}["main"]
        return pod.service, None


def _has_witnesses(pods, proven):
    """Whether the failure of these pods says something about their whole zone or cluster."""
    witnesses = [pod for pod in pods if pod in proven]
    services, nodes = {pod.service for pod in witnesses}, {pod.node for pod in witnesses}
    return len(witnesses) == len(pods) or (len(services) >= 2 and len(nodes) >= 2)
