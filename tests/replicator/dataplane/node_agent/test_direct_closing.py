"""When a node closes direct connections and refuses handshakes, in virtual time."""

from itertools import count, pairwise

import pytest

from replicator.dataplane.node_agent.orders import Document, Order
from replicator.dataplane.node_agent.refusals import Refused
from tests.replicator.dataplane.node_agent import closer_fixtures
from tests.replicator.dataplane.node_agent.closer_fixtures import (
    ANSWERS,
    BACKEND,
    OUTAGE,
    PLANNED,
    flow,
)

node = closer_fixtures.node
SIBLING, AGENT = ("10.2.0.2", 8080), "10.1.0.7"
BOTH = frozenset([BACKEND[0], SIBLING[0]])


def direct(port=40000, backend=BACKEND, client="10.1.0.9"):
    return flow(port, backend, backend)._replace(client=(client, port))


def order(node, target, closable=BOTH):
    due = Order(target, (), BOTH, frozenset(closable))
    node.closer.update(Document(node.clock.wall_ns(), (due,), agents=frozenset([AGENT])))


@pytest.mark.parametrize("target", [OUTAGE, PLANNED])
async def test_only_local_clients_of_the_direct_addresses_and_port_are_closed(node, target):
    node.forwarded, node.sync = {"10.1.9.9"}, None
    bystanders = {
        flow(),
        direct(backend=SIBLING),
        direct(backend=(BACKEND[0], 8081)),
        direct(client=AGENT),
        direct(client="10.1.9.9"),
    }
    node.table = {direct(), *bystanders}
    order(node, target, [BACKEND[0]])
    assert await node.after(8) == bystanders


@pytest.mark.parametrize("target", [OUTAGE, PLANNED])
async def test_an_order_without_direct_addresses_closes_no_direct_connection(node, target):
    node.table.add(direct())
    node.order(target)
    assert await node.after(20) == {direct()}


async def test_an_address_that_becomes_protected_during_the_test_keeps_its_connection(node):
    node.table = {direct()}
    order(node, OUTAGE)
    await node.after(1)
    order(node, OUTAGE, ())
    assert (await node.after(10), node.tests) == ({direct()}, 1)


async def test_a_returning_client_is_closed_three_times_35_seconds_apart_and_then_reported(node):
    closed_at, ports = [], count(1)
    node.table = {direct()}
    for second in range(1, 200):
        order(node, PLANNED)
        if not await node.after(1):
            closed_at.append(second)
            node.table.add(direct(next(ports)))
    assert 3 < closed_at[0] <= 8
    assert [35 <= later - earlier <= 40 for earlier, later in pairwise(closed_at)] == [True, True]
    assert [(one.reason, one.connections) for one in node.closer.kept()] == [("clients_return", 1)]
    assert node.refused == Refused()


@pytest.mark.parametrize(("service", "stays"), [("cart", True), ("cart:xds", False)])
async def test_a_planned_closing_needs_a_ready_slice_unless_its_output_has_none(
    node, service, stays
):
    node.table, node.ready = {direct()}, set()
    order(node, PLANNED._replace(service=service))
    assert bool(await node.after(10)) is stays


async def test_a_working_connection_is_kept_in_an_outage_and_its_client_is_not_refused(node):
    node.table, node.liveness = {direct()}, lambda _: ANSWERS
    order(node, OUTAGE)
    assert (await node.after(20), node.refused) == ({direct()}, Refused())


async def test_a_reset_client_is_refused_at_all_dead_endpoints_for_two_minutes(node):
    node.table = {direct()}
    for _ in range(4):
        order(node, OUTAGE)
        await node.after(30)
        assert node.refused == ({("10.1.0.9", 8080)}, {BACKEND, SIBLING})
    await node.after(5)
    assert node.refused == Refused()


async def test_refusals_and_scans_end_with_the_outage(node):
    node.table = {direct()}
    order(node, OUTAGE)
    await node.after(5)
    node.order()
    scans = node.scans
    await node.after(60)
    assert (node.refused, node.scans) == (Refused(), scans)
