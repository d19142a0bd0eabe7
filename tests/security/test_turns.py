"""T5, a member that changes more than can be written: others' changes are written as in calm."""

from __future__ import annotations

import asyncio
import tracemalloc
from contextlib import suppress
from itertools import cycle
from typing import cast

import pytest

from clusters.clock import Clock
from clusters.concurrency import Concurrency
from clusters.errors import NamespaceUnavailableError, WriteError
from clusters.model import ChangeOp, Endpoint, Port, ServiceKey, SliceChange
from clusters.names import LABEL_SERVICE
from clusters.simulated import SimulatedCluster
from clusters.work_queue import WorkQueue
from replicator.agent.views.health import readable
from replicator.controllers.importer import Importer
from tests.integration.kubernetes_bed import bed_of
from tests.support.routing import Remotes, planning_of
from tests.support.virtual_loop import VirtualClock, VirtualLoop, in_virtual_time

ANSWER = 0.1
"""Seconds until an API server answers a write."""
CART = ServiceKey("shop", "cart")
CHURNED = [ServiceKey("flood", f"s{number}") for number in range(4000)]


class Limited(SimulatedCluster):
    """An API server with a fixed write latency."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(cluster="fjord", seed=1, services=1, endpoints=1, churn=0, clock=clock)
        self.clock = clock

    async def apply(self, change: SliceChange) -> None:
        await self.clock.sleep(ANSWER)
        await super().apply(change)


class Town:
    """fjord, which writes what mesa and tundra state."""

    def __init__(self, planning: float) -> None:
        self.clock = VirtualClock()
        self.stated: dict[ServiceKey, dict[str, list[Endpoint]]] = {}
        self.cluster = Limited(self.clock)
        self.queue: WorkQueue[ServiceKey] = WorkQueue(self.clock, concurrency=Concurrency(8))

        def view(key):
            cast("VirtualLoop", asyncio.get_running_loop()).jump(planning)
            return self.stated.get(key, {})

        self.planning = planning_of(self.cluster, Remotes(view=view), self.clock, self.queue)
        self.importer = Importer(self.cluster, self.queue, self.planning.plan, self.clock)

    def state(self, cluster: str, key: ServiceKey, number: int) -> str:
        address = f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
        self.stated.setdefault(key, {})[cluster] = [Endpoint(address, (Port("http", 80),))]
        return address

    async def flood(self, many: int, whose: str = "mesa") -> None:
        """4,000 services a second are changed by mesa, or here, ``many`` with each commit."""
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
        """The longest that a change of ``cluster`` takes until it is written.

        It is queued in the turn of ``whose``, if that is another one.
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


@in_virtual_time
async def test_p58_a_member_that_causes_thousands_of_problems_hides_none_of_another_kind() -> None:
    town = Town(0)
    for key in CHURNED:
        town.importer.waiting[key] = "no_namespace"
    town.importer.failing[CART] = "refused"
    shown = readable(town.importer.problems())
    assert len(shown) < 30
    assert sum(problem["code"] == "write_refused" for problem in shown) == 1
    assert shown[-1]["message"].startswith("3980 more")


@pytest.mark.parametrize("many", [40, 400])
@pytest.mark.parametrize("planning", [0.0003, 0.005])
def test_p58_a_member_that_changes_thousands_of_services_delays_nobody_elses_writes(
    many: int, planning: float
) -> None:
    """Whether the API server is the bottleneck or our own time is."""

    @in_virtual_time
    async def run() -> None:
        town = Town(planning)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(town.importer.run())]
            calm = await town.slowest(3)
            assert town.importer.problems() == []
            tasks.append(group.create_task(town.flood(many)))
            await town.clock.sleep(6)
            assert await town.slowest(8) <= 2 * calm
            found = town.importer.problems()
            assert found
            assert all("mesa" in problem["message"] for problem in found)
            for task in tasks:
                task.cancel()

    run()


@pytest.mark.parametrize("whose", ["mesa", ""], ids=["of another cluster", "of this one"])
def test_p58_a_tenant_that_changes_thousands_of_services_delays_no_other_namespace(
    whose: str,
) -> None:
    """It was 79 seconds, also for a service that has just lost its last endpoint here."""

    @in_virtual_time
    async def run() -> None:
        town = Town(0.0003)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(town.importer.run())]
            tasks.append(group.create_task(town.flood(40, whose)))
            await town.clock.sleep(6)
            for changes in (1, 8):
                assert await town.slowest(changes, whose=whose) < 0.5
            for task in tasks:
                task.cancel()

    run()


@in_virtual_time
async def test_p58_what_changes_during_a_first_sync_is_written_as_in_calm() -> None:
    """Of one cluster thousands of services are new here, and one changes."""
    town = Town(0.002)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(town.importer.run())
        calm = await town.slowest(3, "mesa")
        for number, key in enumerate(CHURNED):
            town.state("mesa", key, number)
        town.queue.add_all(CHURNED, "mesa")
        town.queue.add_all([CART, *CHURNED])
        began = town.clock.monotonic()
        assert await town.slowest(25, "mesa") <= calm + 0.02
        seconds = town.clock.monotonic() - began
        assert len(town.cluster.owned_services()) > 0.9 * 50 * seconds
        task.cancel()


@in_virtual_time
async def test_p51_what_one_service_makes_fail_keeps_no_other_from_being_written() -> None:
    town = Town(0)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(town.importer.run())
        town.stated[CHURNED[0]] = {"mesa": cast("list[Endpoint]", [object()])}
        town.queue.add_all(CHURNED[:1], "mesa")
        assert await town.slowest(3) < 1
        assert [one["code"] for one in town.importer.problems()] == ["write_refused"]
        town.state("mesa", CHURNED[0], 1)
        town.queue.add_all(CHURNED[:1], "mesa")
        await town.clock.sleep(1)
        assert town.importer.problems() == []
        assert len(town.cluster.owned(CHURNED[0])) == 1
        task.cancel()


@in_virtual_time
async def test_p58_services_that_cannot_be_written_leave_nothing_when_they_are_gone() -> None:
    """A member may name ever new ones, for days."""
    town = Town(0)
    refusals = cycle([WriteError("no", retryable=False), NamespaceUnavailableError("no")])
    town.cluster.refuse = lambda _: next(refusals)
    for number in range(200):
        key = ServiceKey("flood", f"s{number}")
        town.state("mesa", key, number)
        await town.importer.reconcile(key)
        del town.stated[key]
        await town.importer.reconcile(key)
        await town.clock.sleep(60)
    assert town.importer.problems() == []
    assert len(town.importer._refused) <= 10


async def test_p58_services_that_wait_for_a_namespace_take_no_room_in_the_cluster() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()

        async def flood(first: int) -> None:
            for number in range(first, first + 1000):
                name = f"s{number}"
                metadata = {"namespace": "nowhere", "name": name, "labels": {LABEL_SERVICE: name}}
                manifest = {"kind": "EndpointSlice", "metadata": metadata}
                with suppress(NamespaceUnavailableError):
                    await bed.cluster.apply(SliceChange(ChangeOp.CREATE, manifest))

        await flood(0)
        tracemalloc.start()
        try:
            await flood(1000)
            held, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert held < 50_000
