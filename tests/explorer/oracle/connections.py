"""Guarantee 4: no working connection is closed unless an operator asked. Dead ones are closed."""

from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import REPLICATION_SECONDS
from tests.explorer.world.cluster import cluster_of
from tests.explorer.world.kubernetes import family_of

_TEST_SECONDS = 3
"""A connection that was dead this recently may have failed the node agent's test."""
_CLOSING_SECONDS = 10
_SWEEP_SECONDS = 20
"""A connection that has passed a test must stay silent for up to this much longer."""
_ORDER_SECONDS = 45
"""An order that the agent cannot withdraw expires after this time."""


class Connections:
    def __init__(self, truth, outages, report):
        self._truth, self._outages, self._report = truth, outages, report
        self._node, self._timers = truth.world.nodes[truth.name], Timers(truth.clock)
        self._node.on_reset.append(self._reset)
        self._requested_at = {}
        """When an operator's request last applied to each connection."""
        self._outlived_route = set()
        """The connections that worked while their backend was off."""

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        for connection in self._node.connections.values():
            pod, backends = connection.pod, self._backends(connection)
            if connection.flow.backend in backends:
                continue
            if self._is_requested(connection, backends):
                self._requested_at[connection] = truth.clock.now
            if truth.network.carries(truth.name, pod):
                self._outlived_route.add(connection)
            elif self._must_move(connection, backends):
                bound = _CLOSING_SECONDS + _SWEEP_SECONDS * (connection in self._outlived_route)
                if self._timers.held(connection) > bound:
                    self._report("connections/dead-kept", f"{pod} at {connection.flow.backend}")

    def _backends(self, connection):
        family = family_of(connection.flow.backend[0])
        return self._truth.cluster.backends(connection.pod.service, family)

    def _must_move(self, connection, backends):
        truth, service = self._truth, connection.pod.service
        neighbours = truth.pods_behind(service, connection.flow.backend)
        return (
            self._outages.is_evident(service, connection.flow.backend)
            and not any(truth.network.carries(truth.name, pod) for pod in neighbours)
            and self._node.is_current(connection)
            and truth.cluster.annotation(service, "close-connections-after") != "never"
            and any(map(truth.is_healthy, truth.pods_behind(service, *backends)))
            and self._can_order
        )

    @property
    def _can_order(self):
        return self._truth.can_write and not self._truth.hindrances(self._truth.name, "orders")

    def _is_requested(self, connection, backends):
        """Whether an operator asked to close the connections of a backend that is off."""
        truth, cluster, service = self._truth, connection.pod.cluster, connection.pod.service
        delay = truth.cluster.annotation(service, "close-connections-after")
        if delay == "never" or not (delay or truth.is_decided(cluster, service, "close")):
            return False
        if all(cluster_of(address) != cluster for address, _ in backends):
            return True
        # Within a cluster, a new weight moves connections, but scaling does not.
        weights = truth.world.episodes_of(cluster, "weight", service=service)
        is_new = any(one.began_at > connection.opened_at - REPLICATION_SECONDS for one in weights)
        return is_new or (bool(weights) and connection in self._requested_at)

    def _reset(self, connection):
        truth, pod = self._truth, connection.pod
        for fault in truth.faults(pod.cluster, _TEST_SECONDS):
            if fault.effect in {"drop", "cut"} and fault.covers(truth.name, pod):
                return
        backends = self._backends(connection)
        detail = f"{pod}, while {pod.service} uses {truth.describe(pod.service, backends)}"
        validity = REPLICATION_SECONDS if self._can_order else _ORDER_SECONDS
        requested_at = self._requested_at.get(connection)
        if requested_at is None or truth.clock.now - requested_at > validity:
            self._report("connections/working-closed", detail)
        elif all(self._outages.is_evident(pod.service, backend) for backend in backends):
            self._report("connections/closed-without-alternative", detail)
