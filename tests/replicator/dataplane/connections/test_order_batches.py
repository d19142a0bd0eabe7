"""When closing orders are written while many services fail over."""

import pytest

from clusters.model import Priority, ServiceKey
from clusters.runtime.work_queue import WorkQueue
from replicator.dataplane.connections.dispatcher import Dispatcher
from replicator.dataplane.node_agent import orders
from tests.clusters.makers import object_of
from tests.support.memory_config_map import MemoryConfigMap
from tests.support.routing_harness import RoutingHarness, annotations


class Outage(RoutingHarness):
    """West has just become unreachable, and the failover of every service is queued."""

    def __init__(self, services):
        super().__init__()
        self.keys = [ServiceKey("shop", f"cart-{number}") for number in range(services)]
        self.others.services = lambda: set(self.keys)
        self.others.services_of = lambda _: set(self.keys)
        for key in self.keys:
            marks = annotations({"global": "true", "affinity": "none"})
            spec = {"selector": {"app": key.name}, "ports": [{"name": "http", "port": 80}]}
            self.store.put(
                object_of("Service", key.name, metadata={"annotations": marks}, spec=spec)
            )
            self.write(key)
        self.queue, self.config_map = WorkQueue(self.clock), MemoryConfigMap("orders")
        self.dispatcher = Dispatcher(self.router, self.config_map.client(), self.clock, self.queue)
        self.set_unreachable("west")
        self.queue.add_all(self.keys, priority=Priority.REROUTE)

    def write(self, key):
        for change in self.planner.plan(key):
            if change.kind != "Event":
                self.store.apply(change)
        self.router.touch((key,))

    async def ordered_after_next(self, seconds=0.0):
        """Write one service's failover, and return the services that then have an order."""
        self.clock.advance(seconds)
        key = await self.queue.get()
        self.write(key)
        self.queue.notice(key)
        self.queue.done(key)
        await self.dispatcher.step()
        return {order.target.service for order in orders.decode(self.config_map.entries).orders}


@pytest.mark.extended
async def test_a_fast_failover_writes_its_first_orders_at_once_and_the_rest_with_the_last():
    east = Outage(50)
    counts = [len(await east.ordered_after_next()) for _ in east.keys]
    assert sorted(set(counts)) == [*range(1, 34), 50]
    assert east.config_map.writes == 34


@pytest.mark.extended
async def test_an_order_of_a_slow_failover_of_forty_services_waits_under_a_second():
    east = Outage(40)
    for written in range(1, 41):
        assert len(await east.ordered_after_next(0.5)) >= written - 1


@pytest.mark.extended
async def test_orders_end_at_once_while_new_ones_are_gathered():
    east = Outage(40)
    for _ in range(35):
        assert await east.ordered_after_next()
    east.set_unreachable()
    assert await east.ordered_after_next() == set()


async def test_a_failover_defers_the_order_of_a_queued_standby_but_not_of_an_idle_service():
    east = Outage(4)
    *in_use, standby, idle = east.keys
    east.write(standby)
    east.write(idle)
    east.queue.clear()
    east.queue.add(standby)
    east.queue.add_all(in_use, priority=Priority.REROUTE)
    assert await east.ordered_after_next() == {in_use[0].name, idle.name}
    assert standby.name in await east.ordered_after_next()


async def _writes_beyond_the_first_orders(services, seconds_each):
    east = Outage(services)
    for _ in range(33):
        await east.ordered_after_next(seconds_each)
    before = east.config_map.writes
    for _ in east.keys[33:]:
        ordered = await east.ordered_after_next(seconds_each)
    assert len(ordered) == services
    return east.config_map.writes - before


@pytest.mark.slow
async def test_four_times_the_services_at_the_same_pace_need_no_more_writes():
    few, many = [await _writes_beyond_the_first_orders(size, 0.008) for size in (50, 200)]
    assert many <= few


@pytest.mark.extended
async def test_a_failover_that_lasts_over_half_a_minute_still_gathers_its_orders():
    east = Outage(60)
    for _ in range(35):
        await east.ordered_after_next(0.9)
    before = east.config_map.writes
    for _ in range(20):
        await east.ordered_after_next(0.01)
    assert east.config_map.writes == before
