"""Decides which parts of a remote cluster are probed and may be marked unreachable."""

from math import inf

from replicator.failover.probing.groups import Group
from replicator.failover.probing.levels import CLUSTER, ZONE
from replicator.failover.routing.source import ProbeTargets


class Eligibility:
    """Decides which parts of a remote cluster are probed and can be marked unreachable.

    The parts are its zones, nodes, services and pods, and only the probe settings exclude any.
    ``LocalEligibility`` has stricter rules for the agent's own cluster.
    """

    def __init__(self, cluster: str, source: ProbeTargets, *, services: bool) -> None:
        self._name = cluster
        self._source = source
        self.services = services
        """Without this, only the cluster and its zones get verdicts."""

    def update(self, now: float, interval: float) -> object:  # noqa: ARG002 - for the local cluster
        """Refresh the rules on what is probed, and return a value for detecting their changes.

        The probe loop calls this on every pass. The value changes whenever the answers of
        :meth:`may_mark_down` or :meth:`probes_routinely` might have.
        """
        return self.services

    def heard(self) -> float:
        """Return when the remote cluster's agent was last heard from; ``-inf`` if never.

        Our list of that cluster's pods is only as recent as this time.
        """
        heard = self._source.last_heard(self._name)
        return -inf if heard is None else heard

    def may_mark_down(self, group: Group) -> bool:
        """Whether probes are allowed to mark this cluster, zone, node, service or pod as down."""
        return self.services or group.level is CLUSTER or group.level is ZONE

    def probes_routinely(self, group: Group) -> bool:
        """Whether this cluster, zone, node, service or port is probed periodically when healthy.

        For a service, the answer applies to each of its endpoints.
        """
        return self.may_mark_down(group) or group.is_unverified_port

    def may_move_traffic(self, group: Group) -> bool:  # noqa: ARG002 - for the local cluster
        """Whether routing is allowed to avoid this failed cluster, zone, node, service or pod."""
        return True
