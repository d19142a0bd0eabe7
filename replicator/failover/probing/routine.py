"""Schedules the periodic probes of one cluster, with one queue for each level and interval.

While its cluster answers, a dead address and port is probed only at the endpoint's interval,
because each unanswered connection holds an entry in routers and NATs. There are three exceptions:

- A port that refuses is probed every second for its first 30 s, because its pod may be restarting.
- If a service has no working endpoint left, the leader probes one of its dead ones every second.
- A new pod that fails is rechecked every second, for two minutes or for 30 s of timeouts.
"""

from collections import OrderedDict
from collections.abc import Iterator
from math import inf

from replicator.failover.probing.choice import EARLY_SECONDS
from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group, ProbeQueue, Service, Target
from replicator.failover.probing.levels import (
    CLUSTER,
    ENDPOINT,
    MISSES,
    NODE,
    PAUSE_SECONDS,
    PLACES,
    PORT,
    REST_SECONDS,
    SERVICE,
    TICK_SECONDS,
    Level,
)
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.table import Table

_SLOWDOWN = 1.5
"""At the rate limit, each interval grows by the same multiple of this power of itself.

Long intervals therefore stretch most, and those of clusters and zones hardly at all.
"""
_PLACE_PRIORITY = 4
"""The interval of a place grows this many times less, because its verdict moves many services."""
_UNDER_WIDER_OUTAGE = SERVICE, SERVICE.in_doubt
"""The queue of the services that fail under a wider verdict, until they are down themselves."""
_UNDER_WIDER_OUTAGE_PER_TICK = 2
"""These probes are not urgent, and must not compete with the writes of a failover."""


class Routine:
    """The queues in which a cluster's zones, nodes, ports and pods await periodic probes."""

    def __init__(self, table: Table, eligibility: Eligibility) -> None:
        self._table = table
        self._eligibility = eligibility
        self._queues: dict[tuple[Level, float], ProbeQueue] = {}
        self.in_use = False
        """Whether clients use any service of the cluster."""

    @property
    def demand(self) -> float:
        """The probes a second that the cluster's periodic probing needs at most.

        The need is lower where one probe serves several queues, such as a pod's and its node's.
        """
        return sum(len(queue) / interval for (_, interval), queue in self._queues.items())

    def visit_seconds(self, now: float, rate: float) -> float:
        """Return the seconds it takes to probe every endpoint that gets traffic; 0 if none does."""
        queue = self._queues.get((ENDPOINT, ENDPOINT.in_use))
        if not queue:
            return 0.0
        return max(ENDPOINT.in_use, len(queue) / rate, now - next(iter(queue.values())))

    def place(self, group: Group, now: float) -> None:
        """Queue a cluster, zone, node, service, port or pod for periodic probes.

        The interval depends on its health and on whether it gets traffic.
        """
        self._move(group, group.level, self._interval(group), now)

    def place_service(self, service: Service, now: float) -> None:
        """Queue the ports and endpoints of a service for periodic probes."""
        interval = inf
        if self._eligibility.probes_routinely(service):
            interval = ENDPOINT.in_use if service.in_use else ENDPOINT.standby
        for port in service.ports.values():
            self.place(port, now)
        queue = self._queues.get((ENDPOINT, interval))
        for target in service.targets:
            if target.queue is queue and queue is not None:
                continue
            # One of its ports stands for an endpoint.
            if all(other.queue is None for other in target.other_ports):
                self._move(target, ENDPOINT, interval, now)

    def _interval(self, group: Group) -> float:
        level = group.level
        key = group.scope.service
        if not group.targets:
            return inf
        is_closed = level is PORT and not group.ever_accepted
        if not is_closed and (group.seen.failures or group.status.phase is not Phase.UP):
            return self._recheck_interval(group)
        if level is ENDPOINT or not self._eligibility.probes_routinely(group):
            return inf
        if is_closed:
            return level.in_use if group.seen.failures < MISSES else REST_SECONDS
        in_use = self._table.services[key].in_use if key else self.in_use
        return level.in_use if in_use else level.standby

    def _recheck_interval(self, group: Group) -> float:
        level = group.level
        phase = group.status.phase
        soon = level in {NODE, SERVICE, ENDPOINT} and any(
            target.expected_back for target in group.failing
        )
        if phase is Phase.RECOVERING or (soon and group.status.down):
            return level.recovering
        if level is not ENDPOINT and not self._eligibility.may_mark_down(group):
            return inf
        if isinstance(group, Service) and phase is Phase.UP and group.under_wider_outage:
            return inf if group.lies_in_failed_places else level.in_doubt
        if level is CLUSTER and group.seen.failed_at - group.seen.failing_since < PAUSE_SECONDS:
            return TICK_SECONDS if group.status.down else level.failing
        return level.failing

    def _move(self, item: Target | Group, level: Level, interval: float, now: float) -> None:
        queue = (
            self._queues.setdefault((level, interval), OrderedDict()) if interval < inf else None
        )
        if queue is item.queue:
            return
        if item.queue is not None:
            del item.queue[item]
        item.queue = queue
        if queue is not None:
            queue[item] = now
            if now - item.seen.probed_at >= interval:
                _to_front(queue, item, now - interval)

    def prioritize(self, wide: Group, now: float) -> None:
        """Probe next the ports and pods of a cluster, zone, node or service that answers again."""
        intervals = {id(queue): interval for (_, interval), queue in self._queues.items()}
        services = self._table.services.values() if wide is self._table.cluster else ()
        ports = (port for service in services for port in service.ports.values())
        for item in (*wide.targets, *ports):
            if item.queue is not None and item.seen.accepted_at < wide.seen.working_since:
                _to_front(item.queue, item, now - intervals[id(item.queue)])

    def refresh(self, target: Target, now: float) -> None:
        """Postpone the next periodic probe of a pod that was just probed.

        The same goes for its port, service, node, zone and cluster, which that probe also tested.
        """
        items: tuple[Target | Group, ...] = (target, *target.groups)
        for item in items:
            # A dead pod must not use up the turns in which its groups would find a live one.
            useful = item.seen.failures or not target.seen.failures
            if item.queue is not None and item.seen.probed_at == now and useful:
                item.queue[item] = now
                item.queue.move_to_end(item)

    def due(self, now: float) -> Iterator[Target | Group]:
        """Yield what is due for a periodic probe, the most overdue first.

        An item is the cluster or a zone, node, service, port or pod. Each is queued again, to be
        due one probe interval later.
        """
        lateness = {key: _lateness(key, queue, now) for key, queue in self._queues.items() if queue}
        under_wider_outage = 0
        while lateness and lateness[key := max(lateness, key=lateness.__getitem__)] >= 0:
            queue = self._queues[key]
            # A probe for another queue may have served this one's first items meanwhile.
            if (late := _lateness(key, queue, now)) < lateness[key]:
                lateness[key] = late
                continue
            item, _ = queue.popitem(last=False)
            if not (item.published if isinstance(item, Target) else item.targets):
                item.queue = None
                continue
            queue[item] = now
            under_wider_outage += key == _UNDER_WIDER_OUTAGE
            if key == _UNDER_WIDER_OUTAGE and under_wider_outage == _UNDER_WIDER_OUTAGE_PER_TICK:
                del lateness[key]
            yield item


def _lateness(key: tuple[Level, float], queue: ProbeQueue, now: float) -> float:
    """Return how overdue the first item of a probe queue is, as a priority; negative if not due."""
    level, interval = key
    late = now + EARLY_SECONDS - next(iter(queue.values()), inf) - interval
    return float(late / interval**_SLOWDOWN) * (_PLACE_PRIORITY if level in PLACES else 1)


def _to_front(queue: ProbeQueue, item: Target | Group, latest: float) -> None:
    queue[item] = min(latest, next(iter(queue.values())))
    queue.move_to_end(item, last=False)
