"""The repeated tests of the paths to pods, and their findings."""

import asyncio
from contextlib import asynccontextmanager
from random import Random

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.dataplane.mtu.echo import Method, Reply
from replicator.dataplane.mtu.pod_paths import INTERVAL_SECONDS, PodPaths
from replicator.failover.probing.prober import Scope
from replicator.reports.diagnosis.findings import assess, notices_of
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.support.fake_packets import FakePackets, RateLimitedPackets

WEB = (Port(name="http", port=8080, protocol="TCP"),)
PODS = [Endpoint(f"10.2.0.{n}", WEB, node=f"node{n}") for n in range(1, 7)]


class Mesa:
    """One remote cluster with one service, and the tests of its paths."""

    def __init__(self, endpoints, packets=None):
        self.endpoints, self.packets, self.scope = endpoints, packets or FakePackets(), Scope()
        self.failing_over, self.reads = False, 0
        arguments = self, lambda: self.scope, self.packets, VirtualClock(), Random(0)
        self.paths = PodPaths(*arguments, is_failing_over=lambda: self.failing_over)

    def remote_clusters(self):
        return ["mesa"]

    def services_of(self, _cluster):
        return [ServiceKey("shop", "cart")]

    def probeable(self, _cluster, _key):
        self.reads += 1
        return self.endpoints

    async def after(self, rounds):
        """Return the findings and notices after some rounds."""
        await asyncio.sleep(rounds * INTERVAL_SECONDS)
        status = {"mtu": list(self.paths.rows())}
        return assess(status) + notices_of(status)


@asynccontextmanager
async def running(endpoints, packets=None):
    mesa = Mesa(endpoints, packets)
    task = asyncio.create_task(mesa.paths.run())
    yield mesa
    assert not task.done()
    task.cancel()


@in_virtual_time
async def test_a_black_hole_at_one_node_is_reported_steadily_until_it_is_repaired():
    async with running(PODS) as mesa:
        assert await mesa.after(2) == []
        assert len(mesa.packets.connected) == 6
        mesa.packets.limits["10.2.0.5"] = 1400
        (found,) = await mesa.after(19)
        assert (found.code, found.about, found.exit_status) == ("path_mtu", "mesa", 1)
        assert "10.2.0.5 on node node5" in found.message
        assert "MTU of 1400" in found.cure
        assert [await mesa.after(1) for _ in range(10)] == [[found]] * 10
        mesa.packets.limits.clear()
        assert await mesa.after(1) == []


@in_virtual_time
async def test_no_service_is_read_during_a_failover_and_the_tests_resume_after_it():
    async with running(PODS[:1]) as mesa:
        mesa.failing_over, mesa.packets.limits = True, {PODS[0].address: 1400}
        assert (await mesa.after(2), mesa.reads) == ([], 0)
        mesa.failing_over = False
        assert await mesa.after(1)


@in_virtual_time
async def test_a_black_hole_ends_with_its_endpoint_or_when_probes_are_turned_off():
    async with running(PODS[:1]) as mesa:
        mesa.packets.limits = {one.address: 1400 for one in PODS}
        assert await mesa.after(1)
        mesa.endpoints = []
        assert await mesa.after(1) == []
        mesa.endpoints = PODS
        assert await mesa.after(1)
        mesa.scope, mesa.packets.connected = Scope(exclude=["mesa"]), []
        assert (await mesa.after(2), mesa.packets.connected) == ([], [])


@in_virtual_time
async def test_endpoints_that_may_not_be_probed_are_not_touched():
    endpoints = [
        Endpoint("10.2.0.1", WEB, ready=False),
        Endpoint("10.2.0.2", WEB, terminating=True),
        Endpoint("10.2.0.3", (Port(name="ssh", port=22, protocol="TCP"),)),
        Endpoint("10.2.0.4", (Port(name="dns", port=53, protocol="UDP"),)),
    ]
    async with running([*endpoints, PODS[-1]]) as mesa:
        await mesa.after(3)
        assert set(mesa.packets.connected) == {PODS[-1].address}


@in_virtual_time
async def test_blocked_icmp_is_a_notice_once_no_test_has_passed_for_minutes():
    async with running(PODS) as mesa:
        await mesa.after(1)
        mesa.packets.replies = dict.fromkeys(Method, Reply.LOST)
        assert await mesa.after(4) == []
        (notice,) = await mesa.after(36)
        assert (notice.code, notice.exit_status) == ("path_mtu_unknown", 0)
        assert notice.message.endswith("reach the pods of mesa: pings get no answer")


def on_nodes(count):
    return [Endpoint(f"10.2.0.{n}", WEB, node=f"node{n}") for n in range(1, count + 1)]


@pytest.mark.parametrize(
    ("nodes", "loss", "per_rest"), [(6, 0, 6), (30, 1, 3)], ids=["passed", "blocked"]
)
@in_virtual_time
async def test_tests_back_off_until_a_node_is_added_or_someone_asks(nodes, loss, per_rest):
    async with running(on_nodes(nodes)) as mesa:
        mesa.packets.loss, tested = loss, mesa.packets.connected
        shown = await mesa.after(12)
        tested.clear()
        assert [await mesa.after(1) for _ in range(34)] == [shown] * 34
        assert 0 < len(tested) <= 2 * per_rest
        tested.clear()
        mesa.endpoints = on_nodes(nodes + 1)
        await mesa.after(1)
        assert tested == [mesa.endpoints[-1].address]
        mesa.paths.start_again("mesa")
        await mesa.after(1)
        assert len(tested) == 4


@in_virtual_time
async def test_each_of_45_nodes_is_tested_within_five_minutes_also_after_others_have_left():
    async with running(on_nodes(50)) as mesa:
        await mesa.after(25)
        mesa.endpoints = on_nodes(45)
        for _ in range(3):
            mesa.packets.connected.clear()
            await mesa.after(19)
            assert len(set(mesa.packets.connected)) == 45


@in_virtual_time
async def test_a_black_hole_stays_reported_when_another_test_uses_up_the_icmp_limit():
    async with running(PODS[:1], RateLimitedPackets()) as mesa:
        mesa.packets.limits = {PODS[0].address: 1400}
        await mesa.after(1)
        mesa.packets.use_up(after=4)  # The next round starts in 3 s.
        for _ in range(20):
            assert [one.code for one in await mesa.after(0.2)] == ["path_mtu"]
