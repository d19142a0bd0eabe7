"""Assembles the agent's side of the node agents: their orders, and their reports."""

import asyncio
from collections.abc import Awaitable, Callable

from clusters.runtime.clock import Clock
from clusters.runtime.problem import Problem
from replicator.agent.import_pipeline import ImportPipeline
from replicator.dataplane.connections.census import Census, Nodes
from replicator.dataplane.connections.coverage import Coverage
from replicator.dataplane.connections.dispatcher import Dispatcher
from replicator.dataplane.connections.survey import Probes, Survey
from replicator.failover.checkpoint.keeper import Store
from replicator.metrics import Metrics


class OpenConnections:
    """Has the node agents close and count the connections of local clients, and test routes."""

    def __init__(
        self,
        imports: ImportPipeline,
        store: Store,
        nodes: Nodes,
        clock: Clock,
        metrics: Metrics,
        probes: Probes,
    ) -> None:
        router = imports.router
        self._keep = imports.defects.keep
        self._dispatcher = Dispatcher(router, store, clock, imports.queue)
        self._coverage = Coverage()
        self.census = Census(router, self._dispatcher, nodes, self._coverage, clock)
        self._survey = Survey(probes, self._dispatcher, nodes, clock)
        metrics.nodes_not_covered.set_function(lambda: self._coverage.faulty)

    async def run(self, restored: Callable[[], Awaitable[None]]) -> None:
        """Run until cancelled, once the previous leader's verdicts are ``restored``."""
        await restored()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep("writing closing orders", self._dispatcher.run))
            group.create_task(self._keep("querying node agents", self.census.run))
            group.create_task(self._keep("testing routes from nodes", self._survey.run))

    def problems(self) -> list[Problem]:
        """Report the orders that are not written or not carried out, and nodes without a route."""
        return [*self._dispatcher.problems(), *self._coverage.problems(), *self._survey.problems()]
