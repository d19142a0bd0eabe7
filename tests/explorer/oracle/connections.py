"""Guarantee 4: no connection outlives its route by more than its delay, or is closed earlier.

Node agents close dead connections within 10 s of the failover, or within 30 s of a later failure,
and working ones within 10 s of their delay. Connections may stay open after a port has changed.
"""

from math import inf

from testbed.world.cluster import cluster_of
from testbed.world.kubernetes import family_of
from testbed.world.schedule import PROFILES
from tests.explorer.oracle.routes import tier
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import DECISIONS, REPLICATION_SECONDS

_TEST_SECONDS = 3
"""A connection that was dead this recently may have failed the node agent's test."""
_CLOSING_SECONDS = 10
_SWEEP_SECONDS = 20
"""A connection that has passed a test must stay silent for up to this much longer."""
_ORDER_SECONDS = 45
"""An order that the agent cannot withdraw expires after this time."""
_PLANNED_SECONDS = 300
"""A planned closing lasts this long."""
_DRAIN_DELAY = "2s"
"""The closing delay of the action ``drain``."""
_DEFAULT_SECONDS = 30
"""The delay if the route has left a whole cluster, and nobody has declared another."""


def _has_left(pod, backends):
    """Whether no new connection goes to a pod's cluster."""
    return all(cluster_of(address) != pod.cluster for address, _ in backends)


class Connections:
    def __init__(self, truth, outages, suspicions, report):
        self._truth, self._outages, self._report = truth, outages, report
        self._suspicions = suspicions
        self._node, self._timers = truth.world.nodes[truth.name], Timers(truth.clock)
        self._node.on_reset.append(self._reset)
        self._requested_at = {}
        """When an operator's request last applied to each connection."""
        self._due_at = {}
        """When the delay of such a request was last seen to be over, or about to be."""
        self._off_since = {}
        """When each service last stopped using each backend."""
        self._moved_at = {}
        """When a drain, a weight or a failback last applied to each pod's direct connections."""
        self._outlived_route = set()
        """The connections that worked while their backend was off."""

    def stop(self):
        self._node.on_reset.remove(self._reset)

    def turned_off(self, service, backends):
        for backend in backends:
            self._off_since[service, backend] = self._truth.clock.now

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        for connection in self._node.connections.values():
            pod, backends = connection.pod, self._backends(connection)
            if connection.flow.backend in backends:
                continue
            if connection.is_direct:
                if self._is_requested(connection, backends) and self._has_moved(connection):
                    self._moved_at[pod] = truth.clock.now
                continue
            if self._is_requested(connection, backends):
                self._follow_request(connection, backends)
            if truth.network.carries(truth.name, pod):
                self._outlived_route.add(connection)
            elif self._must_move(connection, backends):
                bound = _CLOSING_SECONDS + _SWEEP_SECONDS * (connection in self._outlived_route)
                if self._timers.held(connection) > bound:
                    self._report("connections/dead-kept", f"{pod} at {connection.flow.backend}")

    def _delay(self, pod):
        truth = self._truth
        if not self._has_declared_delay(pod):
            return _DEFAULT_SECONDS
        delay = truth.cluster.annotation(pod.service, "close-connections-after")
        return float((delay or _DRAIN_DELAY).removesuffix("s"))

    def _has_moved(self, connection):
        """Whether a pod is drained or has lost its traffic, and is not merely on standby."""
        truth, pod = self._truth, connection.pod
        if any(truth.is_decided(pod.cluster, pod.service, kind) for kind in ("drain", "close")):
            return True
        off_since = self._off_since.get((pod.service, connection.flow.backend), -inf)
        return truth.clock.now - off_since <= self._delay(pod) + _PLANNED_SECONDS

    def _follow_request(self, connection, backends):
        truth, pod, backend = self._truth, connection.pod, connection.flow.backend
        now, seconds = truth.clock.now, self._delay(pod)
        self._requested_at[connection] = now
        if now + 1 >= self._off_since[pod.service, backend] + seconds:
            self._due_at[connection] = now
        cause = self._peaceful_cause(connection, backends)
        if cause and self._has_alternative(connection, backends):
            changed_at = truth.changed_at(pod.service)
            if self._timers.held(connection, changed_at) > seconds + _CLOSING_SECONDS:
                self._report(f"connections/{cause}-kept", f"{pod} at {backend}")

    def _peaceful_cause(self, connection, backends):
        """Return why a connection's pod is off, if that is a drain or the policy and no fault."""
        truth, pod = self._truth, connection.pod
        is_suspected = any(
            self._suspicions.about(name, pod.service) for name in truth.world.clusters
        )
        if is_suspected or not truth.is_healthy(pod, despite_decisions=True):
            return ""
        if truth.share(pod.cluster, pod.service) == 0:
            return "drained" if self._has_declared_delay(pod) else ""
        is_decided = truth.is_decided(pod.cluster, pod.service, *DECISIONS)
        if is_decided or truth.hindrances(pod.cluster, "silence") or not _has_left(pod, backends):
            return ""
        ports = {one.workloads[pod.service].port for one in truth.world.clusters.values()}
        if len(ports) > 1:
            return ""  # An import leaves out the backends of a conflicting port.
        # A working connection is not given up for a remote pod that has never answered a probe.
        is_home = all(cluster_of(address) == truth.name for address, _ in backends)
        is_proven = is_home or PROFILES[pod.service].answers_probes
        return "left" if is_proven and self._node_was_watched(connection) else ""

    def _node_was_watched(self, connection):
        """A leader that cannot read the slices does not learn that kube-proxy used a fallback."""
        truth = self._truth
        episodes = truth.world.episodes_of(truth.name, "reads")
        return not any(
            episode.began_at <= connection.opened_at <= truth.recovered_at(episode)
            for episode in episodes
        )

    def _has_declared_delay(self, pod):
        truth = self._truth
        delay = truth.cluster.annotation(pod.service, "close-connections-after")
        return bool(delay) or truth.is_decided(pod.cluster, pod.service, "close")

    def _backends(self, connection):
        family = family_of(connection.flow.backend[0])
        return self._truth.cluster.backends(connection.pod.service, family)

    def _must_move(self, connection, backends):
        truth, service = self._truth, connection.pod.service
        neighbours = truth.pods_behind(service, connection.flow.backend)
        return (
            self._outages.is_evident(service, connection.flow.backend)
            and not any(truth.network.carries(truth.name, pod) for pod in neighbours)
            and truth.cluster.annotation(service, "close-connections-after") != "never"
            and self._has_alternative(connection, backends)
        )

    def _has_alternative(self, connection, backends):
        """Whether the agent can send a connection's client to a healthy pod."""
        truth, service = self._truth, connection.pod.service
        return (
            self._node.is_current(connection)
            and any(map(truth.is_healthy, truth.pods_behind(service, *backends)))
            and self._can_order(service)
        )

    def _can_order(self, service):
        truth = self._truth
        return truth.can_write(service) and not truth.hindrances(truth.name, "orders")

    def _is_wanted(self, pod, backends):
        """Whether the policy ranks a pod's cluster no lower than one that is in use."""
        truth, service = self._truth, pod.service
        position = tier(truth, pod.cluster, service)
        used = (tier(truth, cluster_of(address), service) for address, _ in backends)
        return truth.is_in_order(pod.cluster, service) and any(position <= other for other in used)

    def _is_requested(self, connection, backends):
        """Whether a delay, declared or not, applies to a connection whose backend is off."""
        truth, pod = self._truth, connection.pod
        cluster, service = pod.cluster, pod.service
        if truth.cluster.annotation(service, "close-connections-after") == "never":
            return False
        if not self._has_declared_delay(pod):
            # A drain and a weight close nothing by themselves, and a terminating pod has its grace.
            is_moved = truth.share(cluster, service) == 0 and self._is_wanted(pod, backends)
            return _has_left(pod, backends) and not is_moved and pod.state != "terminating"
        if _has_left(pod, backends):
            return True
        # Within a cluster, a new weight moves connections, but scaling does not.
        weights = truth.world.episodes_of(cluster, "weight", service=service)
        is_new = any(one.began_at > connection.opened_at - REPLICATION_SECONDS for one in weights)
        continues = connection.is_direct or connection in self._requested_at
        return is_new or (bool(weights) and continues)

    def _reset(self, connection):
        truth, pod = self._truth, connection.pod
        for fault in truth.faults(pod.cluster, _TEST_SECONDS):
            if fault.effect in {"drop", "cut"} and fault.covers(truth.name, pod):
                return
        backends = self._backends(connection)
        detail = f"{pod}, while {pod.service} uses {truth.describe(pod.service, backends)}"
        validity = REPLICATION_SECONDS if self._can_order(pod.service) else _ORDER_SECONDS
        if connection.is_direct:
            if truth.clock.now - self._moved_at.get(pod, -inf) > validity:
                self._report("connections/direct-closed", detail)
        elif truth.clock.now - self._requested_at.get(connection, -inf) > validity:
            self._report("connections/working-closed", detail)
        elif truth.clock.now - self._due_at.get(connection, -inf) > validity:
            self._report("connections/closed-early", detail)
        elif all(self._outages.is_evident(pod.service, backend) for backend in backends):
            self._report("connections/closed-without-alternative", detail)
