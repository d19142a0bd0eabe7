"""Runs a real plan writer and planner against a simulated cluster."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

from clusters.model import Endpoint, Endpoints, ExportedService, LocalService, Port, ServiceKey
from clusters.runtime.work_queue import WorkQueue
from clusters.simulated import SimulatedCluster
from replicator.failover.routing.staleness import Policy, Rule
from replicator.gossip.origins.decisions import Rules, Setting, Subject, counting
from tests.support.clock import FakeClock
from tests.support.decisions import decision
from tests.support.routing import FakeRemoteView, StaticCluster, planner_of, writer_of

CART = ServiceKey("shop", "cart")


class WriterHarness:
    """Cluster mesa, which imports shop/cart from scripted remote clusters."""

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
        self.others = FakeRemoteView(
            view=lambda key: self.view if key == CART else {},
            deletable=lambda cluster: cluster in self.known,
            heard_at=lambda: self.fresh_at,
        )
        self.planner = planner_of(
            *(self.cluster, self.others, self.clock, self.queue),
            name="mesa",
            source=StaticCluster(self._local),
            stale=rule,
        )
        self.writer = writer_of(self.planner, self.queue, self.clock, lambda: self.leads)

    def _local(self, key: ServiceKey) -> LocalService:
        pod = Endpoint("10.30.1.1", (Port("http", 8080),))
        return LocalService(key, (pod,) if self.ready_here else (), ExportedService())

    async def decide(self, *decisions: tuple[str, Subject, Setting]) -> None:
        """Replace all decisions with these."""
        self.others.rules = Rules(counting(decision(*one) for one in decisions))
        await self.settle()

    def set_remote(self, *addresses: str, cluster: str = "fjord") -> None:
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
                state = entry["conditions"]
                flags = (state["ready"], state["serving"], state["terminating"])
                found.add((entry["addresses"][0], *flags))
        return found

    async def settle(self) -> None:
        self.queue.add(CART)
        await self.drain_queue()

    async def drain_queue(self) -> None:
        """Let the workers process the queue."""
        for _ in range(20):
            await self.clock.settle()

    async def heartbeat(self, *clusters: str) -> None:
        """Record a heartbeat of each cluster, and review the routes."""
        self.clock.advance(0.5)
        self.fresh_at |= dict.fromkeys(clusters, self.clock.monotonic())
        await self.review()

    async def advance(self, seconds: float, *alive: str) -> None:
        """Advance the clock in steps. The clusters in ``alive`` send a heartbeat every 30 s."""
        until = self.clock.monotonic() + seconds
        step = 30.0 if alive else max(30.0, seconds / 10)
        while self.clock.monotonic() < until:
            self.clock.advance(min(step, until - self.clock.monotonic()))
            self.fresh_at |= dict.fromkeys(alive, self.clock.monotonic())
            await self.review()

    async def review(self) -> None:
        """Review the routes, as the agent does on every tick."""
        self.others.current = self.current
        self.planner.review()
        await self.drain_queue()

    def counters(self) -> dict[str, int]:
        """Return the number of writes by operation."""
        return self.writer.counters().writes


@contextlib.asynccontextmanager
async def running_writer(harness: WriterHarness) -> AsyncIterator[WriterHarness]:
    """Run the harness's cluster and plan writer."""
    running = [
        asyncio.create_task(harness.cluster.run(lambda _: None, harness.queue.notice)),
        asyncio.create_task(harness.writer.run()),
    ]
    try:
        yield harness
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
