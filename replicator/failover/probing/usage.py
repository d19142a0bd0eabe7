"""Follows which services of a cluster get traffic, because those are probed more often."""

from collections.abc import Iterator
from itertools import islice
from math import inf

from replicator.failover.probing.groups import Service
from replicator.failover.probing.table import Table
from replicator.failover.routing.source import ProbeTargets

_ROUND_SECONDS = 1.0
_ROUND_SIZE = 256
"""Bounds the work of asking routing about services that have not changed. Empirical."""


class Usage:
    """Tracks which of a cluster's services get traffic, because those are probed more often.

    It asks routing about changed services at once, and about a bounded number of others in turn.
    """

    def __init__(self, cluster: str, source: ProbeTargets, table: Table) -> None:
        self._name = cluster
        self._source = source
        self._table = table
        self._unchecked: Iterator[Service] = iter(())
        self._checked_at = -inf
        self.in_use: dict[Service, None] = {}

    def update(self, now: float) -> list[Service]:
        """Refresh which services get traffic. Return the failing ones that clients need now."""
        table = self._table
        services = list(self._table.changed)
        if now - self._checked_at >= _ROUND_SECONDS:
            self._checked_at = now
            services += self._next_round()
        is_local = self._name == self._source.local_cluster
        for service in services:
            in_use = service.size > 0 and self._source.in_use(self._name, service.key)
            is_witness = is_local and self._source.is_spread(service.key)
            if (in_use, is_witness) != (service.in_use, service.is_witness):
                service.in_use, service.is_witness = in_use, is_witness
                table.changed[service] = None
            if in_use:
                self.in_use[service] = None
            else:
                self.in_use.pop(service, None)
        return [service for service in services if service.failing and self._is_needed(service)]

    def _next_round(self) -> list[Service]:
        if not (services := list(islice(self._unchecked, _ROUND_SIZE))):
            self._unchecked = iter(list(self._table.services.values()))
            services = list(islice(self._unchecked, _ROUND_SIZE))
        return services

    def _is_needed(self, service: Service) -> bool:
        """Whether clients urgently need this failing service to recover in this cluster.

        They do if routing has only unhealthy endpoints left for them, in any cluster. The exception
        is when they already use the service's single pod here, and nothing else.
        """
        clusters = self._source.last_resorts(service.key)
        uses_its_only_pod = service.in_use and service.size <= 1
        return clusters > 1 or (clusters == 1 and not uses_its_only_pod)
