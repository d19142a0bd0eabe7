"""Finds the services that cannot take more traffic in one cluster.

Routing avoids a cluster that still answers only if the others have room for its traffic; see
:mod:`replicator.failover.routing.capacity`. A service has none where its :mod:`.congestion` is
evident.

With more than 16 services, the whole cluster's share of timeouts counts for each. If the timeouts
are confined to one namespace, the share counts for the services that have them, and only while
another cluster may pass its traffic on, so that a past spike blocks no failover.

Local pods are measured while another cluster loses packets or recovers. ``doctor`` calls only their
congestion overload, because remote timeouts may be packet loss. It advises no drain while
congestion prevents a move.
"""

from collections.abc import Iterator
from math import inf

from clusters.model import ServiceKey
from replicator.failover.probing.congestion import Congestion
from replicator.failover.probing.groups import Group, Probe, Target
from replicator.failover.probing.levels import PORT
from replicator.failover.probing.packet_loss import LossMeter
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.result import Result
from replicator.failover.probing.table import Table

_REVIEW_SECONDS = 1.0
"""Each change is routed and checkpointed, so changes are reported in batches."""
_REPORT_SECONDS = 120.0
"""A report outlasts its evidence by this long, because undoing a move ends the congestion.

A move that overloads this cluster is therefore tried again only about every two minutes.
"""
_MANY_SERVICES = 16
"""A congested service draws about five extra probes a second, so more may exceed the rate limit."""


class Headroom:
    """Tracks which services of one cluster are overloaded, so that no more traffic moves there."""

    def __init__(self, table: Table, saved: frozenset[ServiceKey]) -> None:
        self._table = table
        self.congested = saved
        self.may_get_traffic = False
        """Whether another cluster that still answers passes its traffic on, or soon may."""
        self._evident_at: dict[ServiceKey, float] = {}
        self._reviewed_at = -inf

    def accepted(self, target: Target, started: float, *, slower: bool) -> None:
        """Record a successful probe, and count the pod's preceding timeouts as overload.

        Call this before ``Table.accepted``, which resets the pod's failures. ``slower`` says that
        the network path has become slower, which explains those timeouts instead.
        """
        seen = target.seen
        if seen.failures and target.result is Result.TIMEOUT and not slower:
            self._count(target, seen.failures, seen.failing_since, started)
        if (congestion := self._table.congestion.get(target.kind.service)) is not None:
            congestion.accepted()

    def timed_out(self, target: Target, probe: Probe) -> None:
        """Count a probe's timeout as overload if the pod has already accepted a later probe.

        Otherwise :meth:`accepted` counts the timeout at the pod's next success.
        """
        if probe.started <= target.seen.accepted_at and target.seen.rtt < probe.timeout:
            self._count(target, 1, probe.started, target.seen.accepted_at)

    def _count(self, target: Target, count: int, began: float, ended: float) -> None:
        in_outage = any(
            group.status.phase is not Phase.UP and began <= group.seen.working_since
            for group in target.groups
        )
        if target.ever_accepted and not in_outage:
            congestion = self._table.congestion.setdefault(target.kind.service, Congestion())
            congestion.timed_out(target.pod if target.port.size > 1 else None, count, began, ended)

    @property
    def has_many_services(self) -> bool:
        """Whether the cluster has too many services to measure the overload of each in time."""
        return len(self._table.services) > _MANY_SERVICES

    def review(self, now: float, meter: LossMeter) -> None:
        """Update :attr:`congested`, the overloaded services, and forget overloads that ended.

        If the cluster has too many services to measure each, and ``meter`` shows timeouts
        throughout the cluster, all services count as overloaded. Timeouts in one namespace count
        only while another cluster may pass its traffic on, or a past spike would block a failover.
        """
        if self._reviewed_at == -inf:
            self._evident_at = dict.fromkeys(self.congested, now)
        for key, congestion in list(self._table.congestion.items()):
            if congestion.has_ended(now):
                del self._table.congestion[key]
            elif congestion.is_evident:
                self._evident_at[key] = now
        if now - self._reviewed_at >= _REVIEW_SECONDS:
            if self.has_many_services and meter.is_widespread:
                self._evident_at |= dict.fromkeys(self._table.services, now)
            elif self.has_many_services and self.may_get_traffic:
                self._evident_at |= dict.fromkeys(meter.lossy_services, now)
            self._reviewed_at = now
            oldest = now - _REPORT_SECONDS
            self._evident_at = {key: at for key, at in self._evident_at.items() if at > oldest}
            self.congested = frozenset(self._evident_at)

    def wanted(self, now: float) -> Iterator[Group]:
        """Yield the services and ports to probe for overload before traffic fails over to them."""
        table = self._table
        if not self.may_get_traffic:
            return
        for key in table.congestion:
            if key not in self.congested and key in table.services:
                yield table.services[key]
        if now != self._reviewed_at:
            return
        for service in table.services.values():
            if service.key in self.congested:
                continue
            for port in service.ports.values():
                if (
                    port.queue is None
                    and now - port.seen.probed_at >= PORT.in_use - _REVIEW_SECONDS
                ):
                    yield port
