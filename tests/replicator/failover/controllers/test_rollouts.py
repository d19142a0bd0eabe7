"""What a plan costs and when it stops, if its service changes during every write.

The planner and the writer are real. ``test_write_scheduling.py`` stops scripted plans.
"""

from dataclasses import replace

import pytest

from clusters.model import Endpoint, Endpoints, Priority
from clusters.names import source_cluster_of
from clusters.runtime.work_queue import WorkQueue
from replicator.failover.controllers.own_slices import ready_addresses
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.support.routing import writer_of
from tests.support.routing_harness import NETWORKS, WEB, RoutingHarness
from tests.support.work import own_calls

SLICE = 100


def pod(cluster, number, generation=0):
    return Endpoint(
        f"10.{NETWORKS[cluster]}.{generation * 128 + number // 250}.{number % 250}", WEB
    )


class Rollout:
    """East's writer of a global Service. ``during_write(number)`` changes its inputs."""

    def __init__(self, pods, *, local=0, fallback=False, **annotations):
        self.region = region = RoutingHarness(fallback=fallback)
        region.remote["west"] = Endpoints(pod("west", number) for number in range(pods))
        region.service(**annotations)
        region.pods(local)
        region.settle()
        self.plans, self.written, self.during_write = 0, [], lambda _: None
        self.queue, plan = WorkQueue(region.clock), region.planner.plan

        def counted(*arguments):
            self.plans += 1
            return plan(*arguments)

        region.planner.plan, region.catalog.apply = counted, self._apply
        self.writer = writer_of(region.planner, self.queue, region.clock)

    async def _apply(self, change):
        if change.kind == "EndpointSlice":
            self.region.store.apply(change)
            self.written.append(change)
            self.during_write(len(self.written))
            self.queue.add(CART)

    def edit(self, changes):
        """Replace west's pods at these places."""
        edits = [edit for at, new in changes.items() for edit in ((at, None), (at, new))]
        self.region.remote["west"] = self.region.remote["west"].edited(edits)

    def replace_pods(self, *places):
        self.edit({at: pod("west", at, generation=1) for at in places})

    async def write_one_plan(self):
        self.queue.add(CART)
        while (key := await self.queue.get()) != CART:
            self.queue.done(key)
        await self.writer.reconcile(CART)
        self.queue.done(CART)

    def ready(self):
        return set().union(*map(ready_addresses, self.region.slices()))


async def outpaced(pods, **given):
    """Return the plans and function calls per write, if each write sees two more slices change."""
    rollout, slices = Rollout(pods, **given), pods // SLICE
    places = (at * SLICE + step for step in range(SLICE) for at in range(slices))
    rollout.replace_pods(*(next(places) for _ in range(slices)))
    rollout.during_write = lambda _: rollout.replace_pods(next(places), next(places))
    with own_calls() as work:
        while len(rollout.written) < 32:
            await rollout.write_one_plan()
    calls = work.calls
    return rollout.plans / len(rollout.written), calls / len(rollout.written)


@pytest.mark.extended
@pytest.mark.parametrize(
    "given", [{}, {"local": 1}, {"local": 1, "fallback": True}], ids=["used", "off", "fallback"]
)
async def test_a_rollout_that_outpaces_the_writer_is_planned_once_for_several_writes(given):
    plans, _ = await outpaced(1_000, **given)
    assert plans <= 1 / 5


@pytest.mark.slow
async def test_a_write_in_a_rollout_costs_under_twice_as_much_at_ten_times_the_size():
    (_, small), (plans, large) = await outpaced(1_000), await outpaced(10_000)
    assert plans <= 1 / 5
    assert large < 2 * small


@pytest.mark.extended
async def test_a_rollout_that_outpaces_the_writer_is_written_completely_once_it_ends():
    rollout = Rollout(1_000, failover="west,north")
    rollout.replace_pods(*range(0, 1_000, SLICE))
    rollout.during_write = lambda n: n < 20 and rollout.replace_pods(n, 500 + n, 999 - n)
    for _ in range(8):
        await rollout.write_one_plan()
    assert rollout.ready() == {one.address for one in rollout.region.remote["west"]}


def drain_west(rollout):
    rollout.region.decide(("drain", Subject("west"), "drained"))


def lose_west(rollout):
    rollout.region.set_unreachable("west")


def lose_last_ready_pods(rollout):
    west = rollout.region.remote["west"]
    rollout.edit({at: replace(one, ready=False, serving=False) for at, one in enumerate(west)})


def roll_back(rollout):
    rollout.edit({at: pod("west", at) for at in (0, SLICE, 2 * SLICE)})


def lose_the_new_pods(rollout):
    rollout.edit({at: pod("west", 1_000 + at) for at in (SLICE, 2 * SLICE)})


def stop_sharing(rollout):
    rollout.region.service(**{"global": "false"})


@pytest.mark.parametrize(
    "event",
    [drain_west, lose_west, lose_last_ready_pods, roll_back, lose_the_new_pods, stop_sharing],
)
async def test_a_rollout_stops_before_a_write_that_newer_inputs_contradict(event):
    rollout = Rollout(3 * SLICE, failover="west,north")
    rollout.replace_pods(0, SLICE, 2 * SLICE)
    rollout.during_write = lambda _: event(rollout)
    await rollout.write_one_plan()
    assert len(rollout.written) == 1


async def test_writes_that_switch_nothing_stop_when_the_last_ready_pod_is_lost():
    rollout = Rollout(3 * SLICE, failover="west,north")
    rollout.edit({at: replace(pod("west", at), pod="renamed") for at in (0, SLICE, 2 * SLICE)})
    rollout.during_write = lambda number: number == 1 and lose_last_ready_pods(rollout)
    for _ in range(2):
        await rollout.write_one_plan()
    second = rollout.written[1]
    assert (source_cluster_of(second.manifest), second.priority) == ("north", Priority.RESTORE)


async def test_a_pod_that_recovers_late_in_a_busy_plan_is_not_turned_off():
    rollout, places = Rollout(4 * SLICE), range(0, 4 * SLICE, SLICE)
    rollout.edit({at: replace(pod("west", at), ready=False, serving=False) for at in places})

    def change(number):
        rollout.replace_pods(number)
        if number == 3:
            rollout.edit({at: pod("west", at) for at in places})

    rollout.during_write = change
    await rollout.write_one_plan()
    assert len(rollout.written) == 3


async def test_pod_churn_does_not_interrupt_the_failover_of_a_large_service():
    rollout = Rollout(3 * SLICE, failover="west,north")
    lose_west(rollout)
    rollout.during_write = rollout.replace_pods
    await rollout.write_one_plan()
    assert (rollout.plans, rollout.ready()) == (1, {"10.3.0.1", "10.3.0.2"})
