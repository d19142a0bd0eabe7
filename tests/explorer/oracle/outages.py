"""Decides which dead pods an agent must know about by now, by the bounds in the manual.

Only the modelled world counts. What the agent chose to probe changes no obligation.
"""

from collections import defaultdict
from typing import NamedTuple

from testbed.world.schedule import PROFILES
from tests.explorer.oracle.excuses import Excuse
from tests.explorer.oracle.proofs import STANDBY_SECONDS
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import LEARNING_SECONDS, WRITE_SECONDS

BOUNDS = {"cluster": 10, "zone": 13, "node": 15, "service": 18, "endpoint": 23}
"""Seconds from an outage until clients have left it."""
_SLOWER_ON_STANDBY = {"node", "endpoint"}


class _Survey(NamedTuple):
    """The ready, permitted pods of one cluster."""

    pods: list
    dead: list
    proven: list
    answering: list
    """The proven pods that would accept a probe."""


class Outages:
    def __init__(self, truth, proofs):
        self._truth, self._proofs, self._timers = truth, proofs, Timers(truth.clock)
        self._evident = {}
        """The scope of the outage of each pod that the agent must know to be dead."""
        self._excuses = {}
        """Why it need not know that of the other dead pods."""
        self._in_use = set()
        self._blocked = {}
        """The scope of each evident outage of a service in a cluster, which new pods inherit."""

    def scope_of(self, pod):
        """Return the scope of a pod's outage if it is evident, or None."""
        if self._truth.network.accepts(self._truth.name, pod):
            return None
        return self._evident.get(pod)

    def is_evident(self, service, backend):
        pods = self._truth.pods_behind(service, backend)
        return bool(pods) and all(map(self.scope_of, pods))

    def excuse(self, pod):
        """Return why the agent need not know that a ready, permitted pod is dead, or None."""
        return self._excuses.get(pod)

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        self._in_use = {
            pod
            for service, family in truth.frontends
            for pod in truth.pods_behind(service, *truth.backends(service, family))
        }
        published = defaultdict(list)
        for service in truth.world.schedule.services:
            for pod in truth.permitted_pods(service):
                published[pod.cluster].append(pod)
        before, self._evident, self._excuses = self._evident, {}, {}
        for pods in published.values():
            self._review(pods, before)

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
        proven = list(filter(self._proofs.has_port, pods))
        survey = _Survey(pods, dead, proven, list(filter(truth.answers, proven)))
        for pod in dead:
            key, scopes = (pod.cluster, pod.service), list(self._detectable_scopes(pod, survey))
            excuses = {scope: self._time_left(pod, scope) for scope in scopes}
            overdue = [scope for scope in scopes if not excuses[scope]]
            if overdue or (scopes and pod in before):  # It stays off if the outage narrows.
                self._evident[pod] = (overdue or scopes)[0]
            elif key in self._blocked:
                self._evident[pod] = self._blocked[key]
            else:
                self._excuses[pod] = excuses[scopes[0]] if scopes else self._why_hidden(pod, survey)
            if overdue and overdue[0] in {"service", "cluster"} and pod in proven:
                self._blocked.setdefault(key, overdue[0])

    def _fault_scopes(self, pod):
        faults = (one for one in self._truth.network.faults if one.covers(self._truth.name, pod))
        return {fault.scope for fault in faults if fault.effect in {"drop", "cut", "refuse"}}

    def _time_left(self, pod, scope):
        """Return why the agent still has time to detect an outage, or None."""
        truth, timers, bound = self._truth, self._timers, BOUNDS[scope] - WRITE_SECONDS
        if hindrances := truth.hindrances(truth.name, "leader", "reads"):
            return Excuse.LEADER_CHANGE if hindrances[0].kind == "leader" else Excuse.API_FAULT
        if excuse := self._why_ambiguous(pod, scope):
            return excuse
        elapsed = counted = timers.held(pod, scope)
        if scope in _SLOWER_ON_STANDBY:
            counted -= STANDBY_SECONDS
            if pod in self._in_use or timers.is_running(pod, scope, "used"):
                counted = max(counted, timers.held(pod, scope, "used"))
        if counted < bound:
            return Excuse.WITHIN_BOUND if elapsed < bound else Excuse.STANDBY
        recent = truth.faults(pod.cluster, within=counted + LEARNING_SECONDS)
        if counted < bound + LEARNING_SECONDS and any(fault.latency for fault in recent):
            return Excuse.SLOW_PATH
        return None

    def _why_ambiguous(self, pod, scope):
        """Return why the probes of a dead pod do not show that it is dead, or None."""
        truth, network = self._truth, self._truth.network
        if any(fault.how == "error" for fault in network.shared_impairments(truth.name, pod)):
            return Excuse.CANNOT_PROBE
        if scope != "endpoint":
            return None
        siblings = truth.world.clusters[pod.cluster].ready_pods(pod.service)
        dead = [other for other in siblings if not network.accepts(truth.name, other)]
        silent = [other for other in dead if not network.carries(truth.name, other)]
        if silent and truth.looks_like_local_policy(dead):
            return Excuse.LOCAL_POLICY
        if pod in silent and any(other in network.shed for other in siblings):
            return Excuse.OVERLOAD
        return None

    def _detectable_scopes(self, pod, survey):
        """Yield the outages of a dead pod for which probes can find evidence, the widest first."""
        truth, faults = self._truth, self._fault_scopes(pod)
        is_local = pod.cluster == truth.name
        # A leader that reaches two local zones is not the one that is cut off.
        judges_places = not is_local or len({one.zone for one in survey.answering}) >= 2
        if "all" in faults and _has_witnesses(survey.pods, survey.proven):
            yield "cluster"
        if judges_places and "zone" in faults and self._is_zone_detectable(pod, survey):
            yield "zone"
        if truth.is_listed_by_kubernetes(pod):
            return
        if (
            judges_places
            and faults & {"zone", "pool", "node"}
            and self._is_node_detectable(pod, survey)
        ):
            yield "node"
        if pod not in survey.proven or self._shares_node_port(pod, survey):
            return
        is_whole_service = all(
            one in survey.dead for one in survey.pods if one.service == pod.service
        )
        if is_whole_service and not is_local:
            yield "service"
        # The bound of a pod does not start again when its siblings die or return.
        if (is_whole_service or self._has_contrast([pod], survey)) and (
            judges_places or self._is_leader_connected(survey)
        ):
            yield "endpoint"

    def _is_leader_connected(self, survey):
        """Whether the leader must reach a local node that is not its own, or a tie-breaker."""
        truth = self._truth
        answering = len({one.node for one in survey.answering})
        if answering >= 2 and len({one.zone for one in survey.pods}) == 1:
            return True
        remote = (
            pod
            for service in truth.world.schedule.services
            for pod in truth.permitted_pods(service)
            if pod.cluster != truth.name
        )
        others = len({one.node for one in survey.proven}) - 1
        reaches_remote = any(self._proofs.has_port(pod) and truth.answers(pod) for pod in remote)
        return reaches_remote and answering >= max(1, min(2, others))

    def _why_hidden(self, pod, survey):
        """Return why no outage of a dead pod is detectable."""
        truth = self._truth
        if truth.is_listed_by_kubernetes(pod):
            return Excuse.LISTED_BY_KUBERNETES
        if not PROFILES[pod.service].answers_probes:
            return Excuse.UNPROBEABLE
        if truth.is_outdated(pod.cluster, pod.service):
            return Excuse.UNPUBLISHED
        if pod not in survey.proven:
            return Excuse.UNPROVEN
        return (
            Excuse.SHARED_NODE_PORT if self._shares_node_port(pod, survey) else Excuse.NO_CONTRAST
        )

    def _shares_node_port(self, pod, survey):
        endpoint = self._truth.endpoint
        siblings = (one for one in survey.pods if one.service == pod.service)
        return any(endpoint(one) == endpoint(pod) and one not in survey.dead for one in siblings)

    def _has_contrast(self, pods, survey):
        """Whether the port of one of these dead pods answers elsewhere in their cluster."""
        port = self._truth.port
        return not set(map(port, pods)).isdisjoint(map(port, survey.answering))

    def _is_node_detectable(self, pod, survey):
        witnesses = [one for one in survey.proven if one.node == pod.node and not one.is_machine]
        return len({one.service for one in witnesses}) >= 2 and self._has_contrast(
            witnesses, survey
        )

    def _is_zone_detectable(self, pod, survey):
        inside = [one for one in survey.pods if one.zone == pod.zone]
        return (
            self._proofs.has_zone(pod)
            and _has_witnesses(inside, survey.proven)
            and self._has_contrast(inside, survey)
        )


def _has_witnesses(pods, proven):
    """Whether the failure of these pods says something about their whole zone or cluster."""
    witnesses = [pod for pod in pods if pod in proven]
    services, nodes = {pod.service for pod in witnesses}, {pod.node for pod in witnesses}
    return len(witnesses) == len(pods) or (len(services) >= 2 and len(nodes) >= 2)
