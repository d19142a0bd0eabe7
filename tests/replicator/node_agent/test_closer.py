"""What a node closes and what it keeps, on a scripted host in virtual time."""

import asyncio
from random import Random

import pytest

from clusters.errors import ClusterError
from replicator.node_agent.closer import Closer
from replicator.node_agent.flows import Flow, parse, prompts, rules
from replicator.node_agent.host import HostError
from replicator.node_agent.metrics import NodeMetrics
from replicator.node_agent.orders import Document, Order, Target
from replicator.probing.reachability import Result
from tests.support.clock import FakeClock

FRONTEND, BACKEND, SPARE = ("10.96.0.5", 80), ("10.2.0.1", 8080), ("10.3.0.1", 8080)
OUTAGE = Target("shop", "cart", "west", "http", "TCP", 8080, outage=True, probe=True, since_ns=1)
PLANNED = OUTAGE._replace(outage=False)


def flow(port=40000, frontend=FRONTEND, backend=BACKEND, *, established=True):
    client = "10.1.0.9", port
    return Flow("TCP", client, frontend, backend, client, established)


class Node:
    """The host of a closer, whose table is a set."""

    def __init__(self):
        self.table, self.sync, self.ready, self.result = {flow()}, "1", {SPARE}, Result.TIMEOUT
        self.clock, self.dialled, self.scans = FakeClock(), [], 0
        self.refusing = set()
        self.closer = Closer(self, self.read, self.dial, self.clock, Random(1), NodeMetrics())

    async def proxy_sync(self):
        return self.sync

    async def flows(self, wanted):
        self.scans += 1
        return sorted(filter(wanted, self.table))

    def is_local(self, address):
        return address == "10.0.0.1"

    async def reset(self, flows):
        self.table -= set(flows)

    forget = reset

    async def tidy(self, *, now=False):
        pass

    async def read(self, target):
        if self.ready is None:
            raise ClusterError("no response")
        return self.ready

    async def dial(self, address, port, seconds):
        self.dialled.append((address, port))
        return Result.REFUSED if address in self.refusing else self.result, 0.0

    def order(self, *targets, age=0):
        frontends, addresses = (FRONTEND, ("", 30080)), frozenset([BACKEND[0]])
        found = tuple(Order(target, frontends, addresses) for target in targets)
        self.closer.update(Document(self.clock.wall_ns() - age * 10**9, found))

    async def after(self, seconds):
        for _ in range(int(seconds * 10)):
            for _ in range(10):
                await asyncio.sleep(0)
            self.clock.advance(0.1)
        return self.table


@pytest.fixture
async def node():
    made = Node()
    task = asyncio.create_task(made.closer.run())
    yield made
    assert not task.done()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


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


@pytest.mark.parametrize("result", [Result.ACCEPTED, Result.LOCAL_ERROR])
async def test_an_outage_that_the_node_cannot_confirm_closes_nothing(node, result):
    node.result = result
    node.order(OUTAGE)
    assert await node.after(10) == {flow()}
    assert b'kept{reason="backend_answers"} 1' in node.closer._metrics.exposition()


async def test_a_port_that_must_not_be_probed_follows_the_clusters_other_backends(node):
    node.result = Result.ACCEPTED
    node.order(OUTAGE._replace(probe=False), OUTAGE._replace(port=9090))
    assert await node.after(5) == {flow()}
    assert set(node.dialled) == {(BACKEND[0], 9090)}


@pytest.mark.parametrize("dead", range(10, 20))
async def test_one_dead_pod_does_not_confirm_an_outage_for_a_port_that_is_not_probed(node, dead):
    node.refusing = {f"10.2.0.{dead}"}
    node.result, pods = Result.ACCEPTED, frozenset(f"10.2.0.{n}" for n in range(10, 20))
    database = Order(OUTAGE._replace(probe=False), (FRONTEND,), frozenset([BACKEND[0]]))
    web = Order(OUTAGE._replace(service="web"), (("10.96.0.6", 80),), pods)
    node.closer.update(Document(node.clock.wall_ns(), (database, web)))
    assert await node.after(10) == {flow()}


async def test_a_failed_scan_ends_the_closer_with_the_hosts_own_error():
    async def fail(_):
        raise HostError("conntrack failed")

    node = Node()
    node.flows = fail
    node.order(OUTAGE)
    with pytest.raises(HostError, match="conntrack failed"):
        await node.closer.run()


@pytest.mark.parametrize("ready", [set(), {BACKEND, SPARE}, {("fd00::1", 8080)}, None])
async def test_a_planned_closing_needs_proof_of_another_ready_endpoint(node, ready):
    node.ready = ready
    node.order(PLANNED)
    assert await node.after(15) == {flow()}


async def test_reconnections_are_kept_until_kube_proxy_has_written_its_rules(node):
    node.order(OUTAGE)
    assert await node.after(2) == set()
    node.table.add(flow(2))
    assert await node.after(20) == {flow(2)}
    node.sync = "2"
    assert await node.after(6) == set()


async def test_a_withdrawn_order_is_cancelled_during_its_sweep(node):
    node.order(OUTAGE)
    await node.after(0.5)
    node.order()
    assert await node.after(5) == {flow()}


async def test_orders_that_no_agent_renews_cause_no_scan(node):
    node.order(OUTAGE, age=60)
    assert (await node.after(5), node.scans) == ({flow()}, 0)


def test_only_open_and_translated_conntrack_entries_are_parsed():
    line = (
        "tcp      6 431999 ESTABLISHED src=10.1.0.9 dst=10.96.0.5 sport=40000 dport=80 "
        "src=10.2.0.1 dst=10.1.0.9 sport=8080 dport=40000 [ASSURED] mark=0 use=1"
    )
    assert parse(line) == flow()
    assert parse(line.replace("ESTABLISHED", "TIME_WAIT")) is None
    assert parse(line.replace("10.2.0.1", "10.96.0.5").replace("8080", "80")) is None


def test_rules_name_one_connection_and_both_of_its_ends_are_prompted():
    assert "v4 { 10.1.0.9 . 40000 . 10.96.0.5 . 80 . 10.2.0.1 timeout 5s }" in rules([flow()])
    assert [address for address, _ in prompts(flow())] == ["10.1.0.9", "10.2.0.1"]


async def test_connections_to_a_backend_that_answers_are_reported_between_and_during_sweeps(node):
    node.result = Result.ACCEPTED
    node.order(OUTAGE)
    await node.after(2)
    for _ in range(50):
        await node.after(0.2)
        assert node.closer.kept() == (("shop", "cart", "west", "backend_answers", 1),)
