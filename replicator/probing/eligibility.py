"""Decides which parts of a remote cluster are probed and may be marked unreachable."""

from __future__ import annotations

from math import inf

from replicator.probing.groups import Group
from replicator.probing.levels import CLUSTER, PORT, ZONE
from replicator.routing.source import ProbeTargets


class Eligibility:
    """Decides which zones, nodes and services of a remote cluster are probed and judged.

    Only the settings limit that. ``LocalEligibility`` has stricter rules for the agent's own
    cluster.
    """

    def __init__(self, cluster: str, source: ProbeTargets, *, services: bool) -> None:
        self._name, self._source = cluster, source
        self.services = services
        """Without this, only the cluster and its zones get verdicts."""

    def update(self, now: float, interval: float) -> object:  # noqa: ARG002 - for the local cluster
        """Refresh the rules at the start of a tick, and return a value that identifies them.

        The value changes whenever :meth:`may_mark_down` or :meth:`probes_routinely` may.
        """
        return self.services

    def heard(self) -> float:
        """Return when the cluster's agent was last heard, which dates our list of its pods."""
        heard = self._source.last_heard(self._name)
        return -inf if heard is None else heard

    def may_mark_down(self, group: Group) -> bool:
        """Whether probes may mark this cluster, zone, node, service or endpoint as down."""
        return self.services or group.level is CLUSTER or group.level is ZONE

    def probes_routinely(self, group: Group) -> bool:
        """Whether a healthy group is probed periodically. For a service: its endpoints."""
        return self.may_mark_down(group) or (group.level is PORT and not group.ever_accepted)

    def may_move_traffic(self, group: Group) -> bool:  # noqa: ARG002 - for the local cluster
        """Whether routing may move traffic away from a group that probes have found down."""
        return True
