"""T5: a cluster or namespace with more changes than can be written does not delay the others."""

import asyncio
import tracemalloc
from contextlib import suppress
from itertools import cycle
from typing import cast

import pytest

from clusters.errors import NamespaceUnavailableError, WriteError
from clusters.model import ChangeOp, Endpoint, Port, ServiceKey, SliceChange
from clusters.names import LABEL_SERVICE
from clusters.runtime.clock import Clock
from clusters.runtime.concurrency import Concurrency
from clusters.runtime.work_queue import WorkQueue
from clusters.simulated import SimulatedCluster
from replicator.reports.views.health import readable
from testbed.virtual.virtual_loop import VirtualClock, VirtualLoop, in_virtual_time
from tests.support.backend_harness import running_backend
from tests.support.routing import FakeRemoteView, planner_of, writer_of
from tests.support.slow_cases import slow_after_first

WRITE_SECONDS = 0.1
"""Seconds until an API server answers a write."""
CART = ServiceKey("shop", "cart")
CHURNED = [ServiceKey("flood", f"s{number}") for number in range(4000)]


class SlowCluster(SimulatedCluster):
    """An API server with a fixed write latency."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(cluster="fjord", seed=1, services=1, endpoints=1, churn=0, clock=clock)
        self.clock = clock

    async def apply(self, change: SliceChange) -> None:
        await self.clock.sleep(WRITE_SECONDS)
        await super().apply(change)


class ImportingAgent:
    """The plan writer of fjord, which writes the endpoints of mesa and tundra."""

    def __init__(self, planning: float) -> None:
        self.clock = VirtualClock()
        self.stated: dict[ServiceKey, dict[str, list[Endpoint]]] = {}
        self.cluster = SlowCluster(self.clock)
        self.queue: WorkQueue[ServiceKey] = WorkQueue(self.clock, concurrency=Concurrency(8))

        def view(key):
            cast("VirtualLoop", asyncio.get_running_loop()).jump(planning)
            return self.stated.get(key, {})

        self.planner = planner_of(self.cluster, FakeRemoteView(view=view), self.clock, self.queue)
        self.writer = writer_of(self.planner, self.queue, self.clock)

    def state(self, cluster: str, key: ServiceKey, number: int) -> str:
        address = f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
        self.stated.setdefault(key, {})[cluster] = [Endpoint(address, (Port("http", 80),))]
        return address

    async def flood(self, many: int, whose: str = "mesa") -> None:
        """Change 4,000 services per second, ``many`` per commit, queued for ``whose``."""
        number = 0
        while True:
            keys = [CHURNED[(number + one) % len(CHURNED)] for one in range(many)]
            for key in keys:
                number += 1
                self.state("mesa", key, number)
            self.queue.add_all(keys, whose)
            await self.clock.sleep(many / 4000)

    async def slowest(
        self, changes: int, cluster: str = "tundra", whose: str | None = None
    ) -> float:
        """Return the longest time until a change of ``cluster`` is written.

        The change is queued for the cluster ``whose``, if that is given.
        """
        longest = 0.0
        for number in range(changes):
            address, began = self.state(cluster, CART, number), self.clock.monotonic()
            self.queue.add_all([CART], cluster if whose is None else whose)
            while not any(
                address in endpoint["addresses"]
                for manifest in self.cluster.owned(CART)
                for endpoint in manifest["endpoints"]
            ):
                await self.clock.sleep(0.001)
            longest = max(longest, self.clock.monotonic() - began)
            await self.clock.sleep(0.1 + number * 0.0137)
        return longest


@pytest.mark.covers("P58", "T5")
@in_virtual_time
async def test_thousands_of_missing_namespace_problems_do_not_hide_a_refused_write() -> None:
    fjord = ImportingAgent(0)
    for key in CHURNED:
        fjord.writer.waiting[key] = "no_namespace"
    fjord.writer.failing[CART] = "refused"
    shown = readable(fjord.writer.problems())
    assert len(shown) < 30
    assert sum(problem.code == "write_refused" for problem in shown) == 1
    assert shown[-1].message.startswith("3980 more")


@pytest.mark.covers("P58", "T5")
@pytest.mark.parametrize("many", slow_after_first([40, 400]))
@pytest.mark.parametrize("planning", [0.0003, 0.005])
def test_mass_churn_in_one_cluster_does_not_delay_writes_for_another(
    many: int, planning: float
) -> None:
    """The bottleneck is either the API server or the planning time."""

    @in_virtual_time
    async def run() -> None:
        fjord = ImportingAgent(planning)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(fjord.writer.run())]
            baseline = await fjord.slowest(3)
            assert fjord.writer.problems() == []
            tasks.append(group.create_task(fjord.flood(many)))
            await fjord.clock.sleep(6)
            assert await fjord.slowest(8) <= 2 * baseline
            found = fjord.writer.problems()
            assert found
            assert all("mesa" in problem.message for problem in found)
            for task in tasks:
                task.cancel()

    run()


@pytest.mark.covers("P58", "T5")
@pytest.mark.parametrize("whose", ["mesa", ""], ids=["remote", "local"])
def test_mass_churn_in_one_namespace_does_not_delay_writes_for_another(
    whose: str,
) -> None:

    @in_virtual_time
    async def run() -> None:
        fjord = ImportingAgent(0.0003)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(fjord.writer.run())]
            tasks.append(group.create_task(fjord.flood(40, whose)))
            await fjord.clock.sleep(6)
            for changes in (1, 8):
                assert await fjord.slowest(changes, whose=whose) < 0.5
            for task in tasks:
                task.cancel()

    run()


@pytest.mark.covers("P58")
@in_virtual_time
async def test_initial_sync_does_not_delay_live_changes() -> None:
    """One service changes while thousands from the same cluster are written for the first time."""
    fjord = ImportingAgent(0.002)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(fjord.writer.run())
        baseline = await fjord.slowest(3, "mesa")
        for number, key in enumerate(CHURNED):
            fjord.state("mesa", key, number)
        fjord.queue.add_all(CHURNED, "mesa")
        fjord.queue.add_all([CART, *CHURNED])
        began = fjord.clock.monotonic()
        assert await fjord.slowest(25, "mesa") <= baseline + 0.02
        seconds = fjord.clock.monotonic() - began
        assert len(fjord.cluster.owned_services()) > 0.9 * 50 * seconds
        task.cancel()


@pytest.mark.covers("P51", "T1")
@in_virtual_time
@pytest.mark.defects
async def test_exception_in_one_service_does_not_block_writes_of_others() -> None:
    fjord = ImportingAgent(0)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(fjord.writer.run())
        fjord.stated[CHURNED[0]] = {"mesa": cast("list[Endpoint]", [object()])}
        fjord.queue.add_all(CHURNED[:1], "mesa")
        assert await fjord.slowest(3) < 1
        assert [one.code for one in fjord.writer.problems()] == ["write_refused"]
        fjord.state("mesa", CHURNED[0], 1)
        fjord.queue.add_all(CHURNED[:1], "mesa")
        await fjord.clock.sleep(1)
        assert fjord.writer.problems() == []
        assert len(fjord.cluster.owned(CHURNED[0])) == 1
        task.cancel()


@pytest.mark.covers("P58", "T5")
@in_virtual_time
async def test_write_failures_of_deleted_services_are_not_retained() -> None:
    """A peer can keep creating services with new names."""
    fjord = ImportingAgent(0)
    refusals = cycle([WriteError("no", retryable=False), NamespaceUnavailableError("no")])
    fjord.cluster.refuse = lambda _: next(refusals)
    for number in range(200):
        key = ServiceKey("flood", f"s{number}")
        fjord.state("mesa", key, number)
        await fjord.writer.reconcile(key)
        del fjord.stated[key]
        await fjord.writer.reconcile(key)
        await fjord.clock.sleep(60)
    assert fjord.writer.problems() == []
    assert len(fjord.writer._refused) <= 10


@pytest.mark.covers("P58")
async def test_writes_to_a_missing_namespace_retain_no_memory() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()

        async def flood(first: int) -> None:
            for number in range(first, first + 1000):
                name = f"s{number}"
                metadata = {"namespace": "nowhere", "name": name, "labels": {LABEL_SERVICE: name}}
                manifest = {"kind": "EndpointSlice", "metadata": metadata}
                with suppress(NamespaceUnavailableError):
                    await backend.cluster.apply(SliceChange(ChangeOp.CREATE, manifest))

        await flood(0)
        tracemalloc.start()
        try:
            await flood(1000)
            held, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert held < 50_000
