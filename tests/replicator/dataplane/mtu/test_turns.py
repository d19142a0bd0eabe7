"""The schedule of the tests in large clusters, judged by the packets and the status rows."""

import asyncio
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from itertools import pairwise
from random import Random

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.dataplane.mtu.pod_paths import PodPaths
from replicator.failover.probing.prober import Scope
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.support.fake_packets import FakePackets

WEB = (Port(name="http", port=8080, protocol="TCP"),)


class Fleet(FakePackets):
    """A remote cluster and its network, in which connections to ``closed`` time out."""

    def __init__(self):
        super().__init__()
        self.services, self.path_of, self.times = defaultdict(list), {}, defaultdict(list)
        self.reads = self.waiting = self.most_waiting = 0
        self.timeout, self.clock = 3.5, VirtualClock()
        self.paths = PodPaths(self, Scope, self, self.clock, Random(0))

    def add(self, service, nodes, *, ipv6=False):
        """Start a pod on each node, and return their addresses."""
        addresses = []
        for node in nodes:
            high, low = divmod(len(self.path_of), 256)
            address = f"fd00::1:{high}:{low}" if ipv6 else f"10.2.{high}.{low}"
            self.services[ServiceKey("shop", service)] += [Endpoint(address, WEB, node=f"n{node}")]
            self.path_of[address] = node, ipv6
            addresses.append(address)
        return addresses

    def remote_clusters(self):
        return ["mesa"]

    def services_of(self, _cluster):
        return set(self.services)

    def probeable(self, _cluster, key):
        self.reads += 1
        return self.services.get(key, ())

    async def negotiate(self, address, port, seconds):
        if address in self.closed:
            self.waiting += 1
            self.most_waiting = max(self.most_waiting, self.waiting)
            await asyncio.sleep(self.timeout)
            self.waiting -= 1
        else:
            self.times[self.path_of[address]].append(self.clock.monotonic())
        return await super().negotiate(address, port, seconds)

    async def longest_gap(self, seconds):
        """Run, and return the longest time that a reachable path went without a test."""
        self.times.clear()
        start = self.clock.monotonic()
        await asyncio.sleep(seconds)
        return max(
            later - earlier
            for address, path in self.path_of.items()
            if address not in self.closed
            for earlier, later in pairwise([start, *self.times[path], start + seconds])
        )

    def black_holes(self):
        return [row["address"] for row in self.paths.rows() if row["result"] == "black_hole"]


@asynccontextmanager
async def running():
    fleet = Fleet()
    task = asyncio.create_task(fleet.paths.run())
    yield fleet
    assert not task.done()
    task.cancel()


@pytest.mark.slow
@in_virtual_time
async def test_each_path_of_1000_dual_stack_nodes_is_tested_within_five_minutes():
    async with running() as fleet:
        fleet.add("large", range(900))
        fleet.add("large", range(1000), ipv6=True)
        for number in range(2000):
            fleet.add(f"rare{number}", [number if number < 1000 else 0])
        assert await fleet.longest_gap(600) < 280
        assert max(map(len, fleet.times.values())) == 3
        per_second = Counter(int(time) for times in fleet.times.values() for time in times)
        assert max(per_second.values()) <= 30
        assert fleet.reads < 40 * 700


@in_virtual_time
async def test_black_holes_at_new_nodes_with_rare_services_are_reported_one_after_the_other():
    async with running() as fleet:
        for number in range(200):
            fleet.add(f"service{number}", [number])
        await asyncio.sleep(20)
        fleet.limits = dict.fromkeys(fleet.add("rare", [200]) + fleet.add("rarer", [201]), 1400)
        await asyncio.sleep(300)
        for _ in range(2):
            (address,) = fleet.black_holes()
            del fleet.limits[address]
            await asyncio.sleep(30)
        assert fleet.black_holes() == []


@pytest.mark.extended
@in_virtual_time
async def test_slow_tests_delay_no_other_node_and_do_not_withdraw_a_black_hole():
    async with running() as fleet:
        addresses = fleet.add("cart", range(200))
        fleet.closed, fleet.timeout = set(addresses[::2]), 40
        fleet.limits[addresses[51]] = 1400
        assert await fleet.longest_gap(600) < 280
        for _ in range(60):
            assert fleet.black_holes() == [addresses[51]]
            await asyncio.sleep(5)


@in_virtual_time
async def test_hanging_tests_hold_a_limited_number_of_sockets():
    async with running() as fleet:
        fleet.add("cart", [0])
        await asyncio.sleep(10)
        fleet.closed, fleet.timeout = set(fleet.add("dead", range(1, 400))), 200
        await asyncio.sleep(200)
        assert fleet.most_waiting == 128


@in_virtual_time
async def test_a_node_is_tested_through_another_service_if_one_refuses_or_leaves():
    async with running() as fleet:
        fleet.closed = set(fleet.add("a", range(100))[::4])
        fleet.add("b", range(100))
        assert await fleet.longest_gap(400) < 290
        fleet.closed |= {pod.address for pod in fleet.services.pop(ServiceKey("shop", "a"))}
        assert await fleet.longest_gap(400) < 280


@in_virtual_time
async def test_a_link_that_keeps_reconnecting_starves_no_node():
    async with running() as fleet:
        fleet.add("cart", range(100))
        gap = asyncio.create_task(fleet.longest_gap(600))
        while not gap.done():
            fleet.paths.start_again("mesa")
            await asyncio.sleep(20)
        assert gap.result() < 280


@pytest.mark.parametrize("nodes", [2, 50])
@in_virtual_time
async def test_a_dark_region_gets_no_more_tests_than_a_healthy_one(nodes):
    async with running() as dark, running() as healthy:
        healthy.add("cart", range(nodes))
        addresses = dark.add("cart", range(nodes))
        await asyncio.sleep(300)
        dark.closed = set(addresses)
        await asyncio.sleep(720)
        assert len(dark.connected) <= len(healthy.connected) == 4 * nodes
        dark.closed = set()
        assert await dark.longest_gap(300) < 280


@in_virtual_time
async def test_a_firewall_at_all_nodes_sees_three_tests_a_round_and_then_three_a_rest():
    async with running() as fleet:
        fleet.add("cart", range(120))
        fleet.loss = 1
        await asyncio.sleep(150)
        assert len(fleet.connected) == 30
        await asyncio.sleep(450 + 510)
        assert len(fleet.connected) == 120 + 6
        fleet.loss = 0
        await asyncio.sleep(255)
        assert await fleet.longest_gap(300) < 280
