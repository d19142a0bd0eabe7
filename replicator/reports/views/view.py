"""The base of all views, and the only place that knows how an agent is wired."""

from collections.abc import Container
from functools import cache, partial

from clusters.model import ServiceKey
from replicator.agent.components import Components as Components  # noqa: PLC0414 - re-exported
from replicator.reports.views.probe_failures import current_failures
from replicator.reports.views.routing_report import RoutingReport
from replicator.reports.views.service_facts import FactReader
from replicator.reports.views.unverified_families import UnverifiedFamilies


class View:
    """Names the components of a leading agent, and creates the readers for one response."""

    def __init__(self, parts: Components) -> None:
        self.parts = parts
        self.config = parts.config
        self.clock = parts.clock
        self.tls = parts.tls
        self.replica = parts.agent.replica
        self.links = parts.agent.links
        self.publisher = parts.agent.publisher
        self.leadership = parts.agent.leadership
        self.feed = parts.agent.feed
        self.remote_view = parts.remote_view
        self.local = parts.local
        self.imports = parts.local.imports
        self.inventory = self.imports.inventory
        self.router = self.imports.router
        self.planner = self.imports.planner
        self.defects = self.imports.defects
        self.failover = parts.failover
        self.prober = parts.failover.prober

    @property
    def waiting(self) -> Container[ServiceKey]:
        """The services that wait for their namespace."""
        return self.imports.writer.waiting if self.imports.writer else ()

    @property
    def routing(self) -> RoutingReport:
        """The client impact across all services."""
        failures = cache(partial(current_failures, self.prober))
        return RoutingReport(
            self.planner,
            self.replica.decisions,
            self.clock,
            failures,
            self.families(),
            self.waiting,
        )

    def facts(self) -> FactReader:
        return FactReader(self.config, self.local, self.prober)

    def families(self) -> UnverifiedFamilies:
        return UnverifiedFamilies(self.prober, self.router, self.parts.can_send)
