"""The orders that an agent writes for its node agents, from real routing and planning."""

from dataclasses import replace

import pytest

from clusters.errors import ClusterError
from clusters.model import Frontend, Port, Priority
from clusters.reading.frontends import frontends_of
from replicator.dataplane.connections.dispatcher import TIMERS_KEY
from replicator.dataplane.node_agent import orders
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.replicator.dataplane.connections.dispatching import DRAIN, WEST, Region
from tests.support.routing_harness import unreachable_in


async def test_an_outage_is_ordered_only_once_its_failover_is_written():
    east = Region()
    assert await east.closed() == set()
    east.set_unreachable("west")
    assert await east.closed(settle=False) == set()
    assert await east.closed() == WEST
    [order] = east.document.orders
    assert (order.frontends, order.target.outage) == ((("10.96.0.5", 80),), True)


@pytest.mark.parametrize(("port", "probe"), [(80, True), (3306, False)])
async def test_an_order_forbids_probes_if_the_service_port_is_one_that_probes_skip(port, probe):
    east, ports = Region(), [{"name": "http", "port": port, "targetPort": 8080}]
    east.service({"clusterIP": "10.96.0.5", "ports": ports}, affinity="none")
    east.set_unreachable("west")
    await east.closed()
    assert [order.target.probe for order in east.document.orders] == [probe]


async def test_the_outage_of_one_service_closes_its_connections():
    east = Region()
    east.router.set_paths({"west": unreachable_in(service=CART)})
    assert await east.closed() == WEST


async def test_an_outage_order_lasts_as_long_as_its_verdict():
    east = Region()
    east.set_unreachable("west")
    await east.closed()
    assert east.dispatcher.has_new_orders
    assert await east.closed(3600) == WEST
    assert east.document.issued_ns == east.clock.wall_ns()
    assert not east.dispatcher.has_new_orders
    assert east.dispatcher.why_open([CART], "10.2.0.1") == ""
    east.set_unreachable()
    assert await east.closed() == set()


async def test_an_outage_order_covers_a_pod_that_started_on_standby():
    east = Region()
    east.service({"clusterIP": "10.96.0.5"}, affinity="local", close_connections_after="1h")
    await east.closed()
    east.publish(west=3)
    await east.closed()
    east.set_unreachable("west")
    assert await east.closed() == {*WEST, "10.2.0.3"}


async def test_planned_orders_are_renewed_and_then_end_and_an_idle_agent_writes_nothing():
    east = Region(close_connections_after="0s")
    east.decide(DRAIN)
    await east.closed()
    assert await east.closed(20) == WEST
    assert east.document.issued_ns == east.clock.wall_ns()
    assert await east.closed(300) == set()
    writes = east.config_map.writes
    await east.closed(100)
    assert east.config_map.writes == writes


@pytest.mark.covers("PM34")
async def test_a_new_leader_neither_restarts_nor_shortens_a_delay():
    east = Region(close_connections_after="30s")
    east.decide(DRAIN)
    await east.closed()
    await east.closed(20)
    east.elect()
    assert await east.closed(9) == set()
    assert await east.closed(1) == WEST


async def test_a_new_leader_continues_a_closing_that_has_begun():
    east = Region(close_connections_after="1h")
    east.decide(DRAIN)
    await east.closed()
    assert await east.closed(3600) == WEST
    before = east.document.orders
    east.elect()
    await east.closed(0.5)
    assert east.document.orders == before


async def test_corrupt_timers_restart_the_delay():
    east = Region(close_connections_after="30s")
    east.decide(DRAIN)
    await east.closed()
    east.config_map.entries |= {TIMERS_KEY: b"junk"}
    east.elect()
    assert await east.closed(30) == set()
    assert await east.closed(30) == WEST


async def test_an_endpoint_that_is_turned_on_again_starts_a_new_delay():
    east = Region(close_connections_after="30s")
    east.decide(DRAIN)
    await east.closed()
    east.decide()
    await east.closed(20)
    east.decide(DRAIN)
    await east.closed()
    assert await east.closed(29) == set()
    assert await east.closed(1) == WEST


async def test_the_delay_of_a_drain_closes_only_the_pods_that_had_traffic():
    east = Region()
    east.decide(DRAIN, ("close-connections", Subject("west"), "5s"))
    assert await east.closed() == set()
    east.publish(west=3)
    await east.closed()
    assert await east.closed(5) == WEST


async def test_a_failing_write_is_reported_until_it_succeeds():
    east = Region()
    east.config_map.write_error = ClusterError("forbidden", cure="upgrade the chart")
    await east.dispatcher.step()
    assert [one.code for one in east.dispatcher.problems()] == ["closing_orders_failing"]
    east.config_map.write_error = None
    await east.closed()
    assert east.dispatcher.problems() == []


def test_external_ips_are_no_frontends_because_a_tenant_chooses_them():
    ports = [{"name": "http", "port": 80, "nodePort": 30080}]
    spec = {"clusterIPs": ["10.96.0.5"], "externalIPs": ["10.96.0.6"], "ports": ports}
    assert frontends_of({"spec": spec}) == (
        Frontend("http", "TCP", "10.96.0.5", 80),
        Frontend("http", "TCP", "", 30080),
    )
    assert frontends_of({"spec": {"clusterIP": "None", "ports": [{"port": 80}]}}) == ()


async def test_a_queued_failover_defers_new_orders_but_not_the_end_of_old_ones():
    east = Region()
    queue = east.queue
    east.set_unreachable("west")
    queue.add(CART, priority=Priority.RESTORE)
    assert await east.closed() == set()
    queue.done(await queue.get())
    await east.dispatcher.step()
    assert orders.decode(east.config_map.entries).orders
    east.set_unreachable()
    queue.add(CART, priority=Priority.RESTORE)
    assert await east.closed(settle=False) == set()


@pytest.mark.parametrize(("pods", "waits"), [(19, False), (21, True)])
async def test_only_a_service_with_over_2000_backends_rests_between_reviews(pods, waits):
    east, ports = Region(), tuple(Port(f"p{n:02}", 9000 + n) for n in range(100))
    listed = [{"name": one.name, "port": one.port} for one in ports]
    east.service({"clusterIP": "10.96.0.5", "ports": listed}, affinity="none")
    east.publish(west=pods - 1, north=1)
    east.remote = {
        name: [replace(one, ports=ports) for one in some] for name, some in east.remote.items()
    }
    await east.closed()
    east.set_unreachable("west")
    assert len(await east.closed()) == (0 if waits else pods - 1)
    assert len(await east.closed(0.2)) == pods - 1


@pytest.mark.parametrize("hours", [2, -2])
@pytest.mark.parametrize("jumps", ["before the drain", "during the delay"])
async def test_a_closing_delay_keeps_its_length_when_the_clock_jumps_and_returns(hours, jumps):
    east = Region(close_connections_after="60s")

    def jump(direction):
        east.clock.set_wall_ns(east.clock.wall_ns() + direction * hours * 3600 * 10**9)

    if jumps == "before the drain":
        jump(1)
    east.decide(DRAIN)
    assert await east.closed() == set()
    if jumps == "during the delay":
        jump(1)
    assert await east.closed(20) == set()
    jump(-1)
    assert await east.closed(35) == set()
    assert await east.closed(10) == WEST
    jump(1)
    assert await east.closed(1) == WEST
    assert east.document.issued_ns == east.clock.wall_ns()
    assert await east.closed(300) == set()
    jump(-1)
    assert await east.closed(1) == set()
