"""An importer and its planning over a simulated cluster."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

from clusters.model import Endpoint, Endpoints, ExportedService, LocalService, Port, ServiceKey
from clusters.simulated import SimulatedCluster
from clusters.work_queue import WorkQueue
from replicator.controllers.importer import Importer
from replicator.origins.decisions import Rules, Setting, Subject, counting
from replicator.routing.staleness import Policy, Rule
from tests.support.clock import FakeClock
from tests.support.decisions import decision
from tests.support.routing import Remotes, StaticCluster, planning_of

CART = ServiceKey("shop", "cart")


class Bed:
    """An importer over a simulated cluster whose refusals are scripted."""

    def __init__(
        self,
        policy: Policy = Policy.KEEP,
        *,
        withdraw_last: bool = False,
        cluster: SimulatedCluster | None = None,
        stored: tuple[str, ...] = (),
    ) -> None:
        self.clock = FakeClock()
        rule = Rule(policy, 60.0, 600.0, withdraw_last)
        self.ready_here = False
        self.current = True
        self.fresh_at: dict[str, float | None] = dict.fromkeys(stored)
        self.cluster = cluster or SimulatedCluster(
            cluster="mesa", seed=1, services=1, endpoints=1, churn=0.0, clock=self.clock
        )
        self.view: dict[str, Sequence[Endpoint]] = {}
        self.known = {"fjord"}
        self.queue: WorkQueue[ServiceKey] = WorkQueue(self.clock)
        self.leads = True
        self.others = Remotes(
            view=lambda key: self.view if key == CART else {},
            deletable=lambda cluster: cluster in self.known,
            heard_at=lambda: self.fresh_at,
        )
        self.planning = planning_of(
            *(self.cluster, self.others, self.clock, self.queue),
            name="mesa",
            source=StaticCluster(self._local),
            stale=rule,
        )
        self.importer = Importer(
            self.cluster, self.queue, self.planning.plan, self.clock, writes=lambda: self.leads
        )

    def _local(self, key: ServiceKey) -> LocalService:
        pod = Endpoint("10.30.1.1", (Port("http", 8080),))
        return LocalService(key, (pod,) if self.ready_here else (), ExportedService())

    async def decide(self, *decisions: tuple[str, Subject, Setting]) -> None:
        """Have these decisions hold, and nothing else."""
        self.others.rules = Rules(counting(decision(*one) for one in decisions))
        await self.settle()

    def offer(self, *addresses: str, cluster: str = "fjord") -> None:
        self.view[cluster] = Endpoints(Endpoint(a, (Port("http", 8080),)) for a in addresses)

    @property
    def written(self) -> list[str]:
        slices = self.cluster.owned(CART)
        return [a for s in slices for e in s["endpoints"] for a in e["addresses"]]

    @property
    def conditions(self) -> set[tuple[str, bool, bool, bool]]:
        """(address, ready, serving, terminating) of everything written."""
        found = set()
        for manifest in self.cluster.owned(CART):
            for entry in manifest["endpoints"]:
                told = entry["conditions"]
                flags = (told["ready"], told["serving"], told["terminating"])
                found.add((entry["addresses"][0], *flags))
        return found

    async def settle(self) -> None:
        self.queue.add(CART)
        await self.quiet()

    async def quiet(self) -> None:
        """Let the workers finish what is queued."""
        for _ in range(20):
            await self.clock.settle()

    async def hear(self, *clusters: str) -> None:
        """A sign of life of each, and a look at what it changes."""
        self.clock.advance(0.5)
        self.fresh_at |= dict.fromkeys(clusters, self.clock.monotonic())
        await self.review()

    async def pass_by(self, seconds: float, *alive: str) -> None:
        """Time passes, in a few looks; ``alive`` give a sign of life every 30 s."""
        until = self.clock.monotonic() + seconds
        step = 30.0 if alive else max(30.0, seconds / 10)
        while self.clock.monotonic() < until:
            self.clock.advance(min(step, until - self.clock.monotonic()))
            self.fresh_at |= dict.fromkeys(alive, self.clock.monotonic())
            await self.review()

    async def review(self) -> None:
        """As the agent does with every tick."""
        self.others.current = self.current
        self.planning.review()
        await self.quiet()

    def counters(self) -> dict[str, int]:
        """Writes by operation."""
        return self.importer.counters().writes


@contextlib.asynccontextmanager
async def at_work(made: Bed) -> AsyncIterator[Bed]:
    """A bed whose importer runs."""
    running = [
        asyncio.create_task(made.cluster.run(lambda _: None, made.queue.notice)),
        asyncio.create_task(made.importer.run()),
    ]
    try:
        yield made
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
