"""Decides which parts of the agent's own cluster are probed and may be marked unreachable.

The leader may be the one that is cut off. From there, the healthy parts look like the ones that
fail, so a verdict is *withheld* from routing until the leader has shown that it reaches others.
"""

from collections.abc import Callable, Iterable
from itertools import islice
from math import inf

from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group
from replicator.failover.probing.levels import CLUSTER, NODE, PORT, SERVICE, ZONE
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.result import Result
from replicator.failover.probing.series import CONTRAST_SECONDS, Series
from replicator.failover.probing.table import Table
from replicator.failover.routing.source import ProbeTargets

_RECENT_SECONDS = 1.5
"""An answer counts for this much longer than ``probes.interval``. Heartbeats take two seconds."""


class LocalEligibility(Eligibility):
    """Decides what is probed and can be marked unreachable in the agent's own cluster.

    Traffic is moved away from at most one local zone, and never from the whole cluster.
    """

    def __init__(
        self, source: ProbeTargets, table: Table, contact: Callable[[], float], *, services: bool
    ) -> None:
        """Create the rules for the local cluster, whose probe state is in ``table``.

        ``contact`` returns when another cluster last answered, or infinity if there is no other.
        Without ``services``, only zones can be marked down.
        """
        super().__init__(source.local_cluster, source, services=services)
        self._table = table
        self._contact = contact
        self._other_clusters = Series()
        self._now = -inf
        self._several_zones = self._several_nodes = False

    def update(self, now: float, interval: float) -> object:
        """Note whether other clusters answer, and whether there are several zones and nodes.

        The returned value changes whenever the answers of :meth:`may_mark_down` or
        :meth:`probes_routinely` might have.
        """
        self._now = now
        contact = min(self._contact(), now)
        if now - contact <= _RECENT_SECONDS + max(interval, 1):
            self._other_clusters.accepted(contact, 0.0)
        else:
            self._other_clusters = Series()
        self._several_zones = _are_several(self._table.zones.values())
        self._several_nodes = self.services and _are_several(self._table.nodes.values())
        return self.services, self._several_zones, self._several_nodes

    def heard(self) -> float:
        """Return when the list of local pods was last up to date, which is always now."""
        return self._now

    def may_mark_down(self, group: Group) -> bool:
        """Whether probes are allowed to mark this local zone, node, service or pod as down.

        Services and pods qualify only where routing is able to take traffic off local pods.
        """
        if group.level is CLUSTER or group.level is PORT or not super().may_mark_down(group):
            return False
        inherited = group.probation_began > -inf and group.seen.accepted_at == -inf
        return self._is_movable(group) or group.status.avoided or inherited

    def probes_routinely(self, group: Group) -> bool:
        """Whether this local zone, node, service or port is probed periodically when healthy.

        Zones and nodes are probed only if there are others to compare them with.
        """
        zones = self._several_zones
        nodes = self._several_nodes
        if group.scope.service is None:
            return zones if group.level is ZONE else nodes and group.level is NODE
        if self.services and self._is_movable(group):
            return True
        service = self._table.services.get(group.scope.service)
        return group.is_unverified_port and (zones or nodes or bool(service and service.is_witness))

    def _is_movable(self, group: Group) -> bool:
        key = group.scope.service
        if key is None:
            return True
        service = self._table.services.get(key)
        return service is not None and service.in_use

    def may_move_traffic(self, group: Group) -> bool:
        """Whether routing is allowed to avoid this failed local zone, node, service or pod.

        During the failure, the leader's probes must reach something beyond its own node or zone.
        Otherwise the leader itself might be cut off. A refusal needs no such proof, unless it could
        come from a NetworkPolicy that rejects all of the agent's connections.
        """
        results = {target.result for target in group.failing}
        if group.scope.service and results == {Result.REFUSED} and self._source.without_kubernetes:
            return True
        zones = self._table.zones.values()
        if group.level is ZONE and any(zone.status.avoided for zone in zones):
            return False
        if not group.seen.fails_unlike(self._table.cluster.seen):
            return False
        if group.level is SERVICE and _looks_blocked(group):
            return False
        refuses = group.scope.service and results <= {Result.REFUSED}
        return bool(refuses) or _answering(group, zones) > 1 or self._one_zone_suffices(group)

    def _one_zone_suffices(self, group: Group) -> bool:
        """Whether to trust failed probes of local pods although at most one local zone answers.

        That zone might be the leader's own and be cut off from the rest. An answer from another
        cluster shows that the leader is not isolated.
        """
        zones = self._table.zones.values()
        nodes = self._table.nodes.values()
        answering = _answering(group, nodes)
        connected = group.seen.fails_unlike(self._other_clusters)
        if group.level is ZONE:
            only_other = _count(_others(group, zones)) == _answering(group, zones) == 1
            return connected and only_other and answering >= _count(_others(group, nodes))
        # The nodes of a zone whose verdict is withheld would add up to that verdict.
        if group.level is NODE and any(zone.status.phase is Phase.DOWN for zone in zones):
            return False
        all_but_one = _count(
            islice((node for node in nodes if node.ever_accepted and node.targets), 1, None)
        )
        only_one_node_fails = connected and answering >= all_but_one
        only_zone_answers = not self._several_zones and answering > 1
        return only_one_node_fails or only_zone_answers


def _looks_blocked(service: Group) -> bool:
    """Whether a NetworkPolicy seems to block probes: Ready pods time out on nodes that answer.

    A single pod is taken to be dead, because a mistake then moves only one pod's load.
    """
    if len({target.pod for target in service.failing}) <= 1:
        return False
    if any(target.result is Result.REFUSED for target in service.failing):
        return False  # A policy would drop the probes of that pod too.
    silent = (target for target in service.failing if target.result is Result.TIMEOUT)
    nodes = (group for target in silent for group in target.groups if group.level is NODE)
    since = service.seen.failing_since + CONTRAST_SECONDS
    return any(node.seen.accepted_at >= since and not node.status.down for node in nodes)


def _count(places: Iterable[Group]) -> int:
    """Count zones or nodes, but stop at two, because no rule needs a higher number."""
    return len(list(islice(places, 2)))


def _are_several(places: Iterable[Group]) -> bool:
    return _count(place for place in places if place.size) > 1


def _answering(group: Group, places: Iterable[Group]) -> int:
    """Count, up to two, the zones or nodes that accepted probes while those of ``group`` failed."""
    return _count(place for place in places if group.seen.fails_unlike(place.seen))


def _others(group: Group, places: Iterable[Group]) -> Iterable[Group]:
    """Yield the zones or nodes that have accepted a probe and have pods outside ``group``."""
    return (
        place
        for place in places
        if place.ever_accepted and any(group not in target.groups for target in place.targets)
    )
