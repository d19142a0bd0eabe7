"""What a node closes and what it keeps, on a scripted host in virtual time."""

import asyncio

import pytest

from replicator.dataplane.node_agent.flows import parse, rules
from replicator.dataplane.node_agent.host import HostError
from replicator.dataplane.node_agent.kube_proxy import Sync
from replicator.dataplane.node_agent.orders import Document, Order
from tests.replicator.dataplane.node_agent import closer_fixtures
from tests.replicator.dataplane.node_agent.closer_fixtures import (
    ANSWERS,
    BACKEND,
    FRONTEND,
    OUTAGE,
    PLANNED,
    SILENT,
    SPARE,
    UNKNOWN,
    Node,
    flow,
)

node = closer_fixtures.node


@pytest.mark.parametrize("target", [OUTAGE, PLANNED])
async def test_only_connections_from_the_services_frontends_to_the_backend_close(node, target):
    bystanders = {
        flow(1, frontend=("10.96.0.6", 80)),
        flow(2, frontend=("10.96.0.6", 30080)),
        flow(3, backend=SPARE),
        flow(4, backend=(BACKEND[0], 8081)),
    }
    node.table |= {*bystanders, flow(5, frontend=("10.0.0.1", 30080))}
    node.order(target)
    assert await node.after(6) == bystanders


async def test_a_handshake_with_a_dark_backend_is_ended_too(node):
    node.table = {flow(established=False)}
    node.order(OUTAGE)
    assert await node.after(3) == set()


@pytest.mark.parametrize(
    ("result", "reason"), [(ANSWERS, b"backend_answers"), (UNKNOWN, b"test_incomplete")]
)
async def test_an_outage_closes_nothing_until_a_test_confirms_it(node, result, reason):
    node.liveness = lambda _: result
    node.order(OUTAGE)
    assert await node.after(20) == {flow()}
    assert b'kept{reason="%s"} 1' % reason in node.closer._metrics.exposition()
    node.liveness = lambda _: SILENT
    assert (await node.after(15), node.reads) == (set(), [])


async def test_one_answer_keeps_the_backends_connections_but_not_its_stuck_handshakes(node):
    other_backend = flow(3, backend=(BACKEND[0], 9090))
    node.table |= {flow(1), flow(2, established=False), other_backend}
    node.liveness = lambda one: ANSWERS if one == flow() else SILENT
    node.order(OUTAGE, OUTAGE._replace(port=9090))
    assert await node.after(10) == {flow(), flow(1)}


async def test_a_lossy_backend_keeps_its_connection_through_longer_runs_of_silence(node):
    node.liveness = lambda _: ANSWERS if node.tests in {1, 4, 12} else SILENT
    for _ in range(2):
        node.order(OUTAGE)
        await node.after(40)
    assert (node.table, node.tests) == (set(), 12 + 8)


@pytest.mark.parametrize(("narrow", "tests"), [(False, 1), (True, 2)])
async def test_only_a_narrow_outage_needs_a_second_test(node, narrow, tests):
    node.order(OUTAGE._replace(narrow=narrow))
    assert (await node.after(6), node.tests) == (set(), tests)


async def test_an_outage_leaves_udp_flows_to_kube_proxy(node):
    udp = flow(established=False)._replace(protocol="UDP")
    node.table = {udp}
    node.order(OUTAGE._replace(protocol="UDP"))
    assert await node.after(10) == {udp}


@pytest.mark.parametrize("operation", ["flows", "test", "reset"])
async def test_a_failed_operation_closes_nothing_and_is_retried(node, operation):
    async def fail(*_):
        raise HostError("Too many open files")

    setattr(node, operation, fail)
    node.order(OUTAGE)
    assert await node.after(4) == {flow()}
    assert b"node_errors_total 0" not in node.closer._metrics.exposition()
    delattr(node, operation)
    assert await node.after(8) == set()


async def test_a_planned_closing_waits_for_kube_proxy_and_reports_only_a_long_wait(node):
    node.sync = Sync("1", 100.0)
    node.order(PLANNED)
    assert (await node.after(12), node.closer.kept(), node.scans) == ({flow()}, (), 0)
    assert await node.after(8) == {flow()}
    assert [one.reason for one in node.closer.kept()] == ["kube_proxy_behind"]
    node.sync = Sync("2", 5.0)  # It has applied this change, and holds back later ones.
    assert await node.after(9) == set()


async def test_a_handshake_that_completes_during_a_planned_closing_is_closed_next(node):
    node.table.add(flow(2, established=False))
    node.order(PLANNED)
    assert await node.after(5) == {flow(2, established=False)}
    node.table = {flow(2)}
    assert await node.after(8) == set()


async def test_a_planned_closing_reads_each_service_once_for_all_ports_and_steps(node):
    orders = [
        Order(
            PLANNED._replace(service=f"s{number}", port_name=name),
            ((f"10.96.1.{number}", port),),
            frozenset([BACKEND[0]]),
        )
        for number in range(20)
        for name, port in (("http", 80), ("admin", 81))
    ]
    node.table = {flow(port, order.frontends[0]) for order in orders for port in range(10)}
    node.closer.update(Document(node.clock.wall_ns(), tuple(orders)))
    assert (await node.after(20), len(node.reads)) == (set(), 20)


async def test_the_nodes_of_a_large_cluster_spread_their_reads():
    seconds = []
    for node in map(Node, range(10)):
        task = asyncio.create_task(node.closer.run())
        node.order(PLANNED, nodes=4000)
        seconds.append(
            [bool(await node.after(1) and not node.reads) for _ in range(21)].index(False)
        )
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    assert max(seconds) - min(seconds) > 10


@pytest.mark.parametrize("ready", [set(), {BACKEND, SPARE}, {("fd00::1", 8080)}, None])
async def test_a_planned_closing_needs_proof_of_another_ready_endpoint(node, ready):
    node.ready = ready
    node.order(PLANNED)
    assert await node.after(15) == {flow()}


async def test_reconnections_are_kept_until_kube_proxy_has_written_its_rules(node):
    node.order(OUTAGE)
    assert await node.after(3) == set()
    node.table.add(flow(2))
    assert await node.after(20) == {flow(2)}
    node.sync = Sync("2", 0.0)
    assert await node.after(8) == set()


async def test_a_withdrawn_order_is_cancelled_during_its_sweep(node):
    node.order(OUTAGE)
    await node.after(0.5)
    node.order()
    assert await node.after(5) == {flow()}


async def test_orders_that_no_agent_renews_cause_no_scan(node):
    node.order(OUTAGE, age=60)
    assert (await node.after(5), node.scans) == ({flow()}, 0)


def test_open_conntrack_entries_are_parsed_except_direct_handshakes():
    line = (
        "tcp      6 431999 ESTABLISHED src=10.1.0.9 dst=10.96.0.5 sport=40000 dport=80 "
        "src=10.2.0.1 dst=10.1.0.9 sport=8080 dport=40000 [ASSURED] mark=0 use=1"
    )
    assert parse(line) == flow()
    assert parse(line.replace("ESTABLISHED", "TIME_WAIT")) is None
    direct = line.replace("10.2.0.1", "10.96.0.5").replace("8080", "80")
    assert parse(direct) == flow(backend=FRONTEND)
    assert parse(direct.replace("ESTABLISHED", "SYN_SENT")) is None


def test_rules_name_one_connection():
    assert "v4 { 10.1.0.9 . 40000 . 10.96.0.5 . 80 . 10.2.0.1 timeout 5s }" in rules([flow()])


async def test_connections_to_a_backend_that_answers_are_reported_between_and_during_sweeps(node):
    node.liveness = lambda _: ANSWERS
    node.order(OUTAGE)
    await node.after(3)
    for _ in range(50):
        await node.after(0.2)
        assert node.closer.kept() == (("shop", "cart", "west", "backend_answers", 1),)
