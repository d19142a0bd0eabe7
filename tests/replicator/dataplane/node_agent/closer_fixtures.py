"""A node with connections, and the orders that close them."""

import asyncio
from random import Random

import pytest

from clusters.errors import ClusterError
from replicator.dataplane.node_agent.closer import Closer
from replicator.dataplane.node_agent.flows import Flow
from replicator.dataplane.node_agent.liveness import Liveness
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.dataplane.node_agent.orders import Document, Order, Target
from tests.support.clock import FakeClock
from tests.support.fake_node import FakeNode

ANSWERS, SILENT, UNKNOWN = Liveness
FRONTEND, BACKEND, SPARE = ("10.96.0.5", 80), ("10.2.0.1", 8080), ("10.3.0.1", 8080)
OUTAGE = Target("shop", "cart", "west", "http", "TCP", 8080, outage=True, probe=True, since_ns=1)
PLANNED = OUTAGE._replace(outage=False)


def flow(port=40000, frontend=FRONTEND, backend=BACKEND, *, established=True):
    client = "10.1.0.9", port
    return Flow("TCP", client, frontend, backend, client, established)


class Node(FakeNode):
    """A host with its closer and its API server."""

    def __init__(self, seed=1):
        super().__init__(FakeClock())
        self.table, self.addresses, self.ready, self.reads = {flow()}, {"10.0.0.1"}, {SPARE}, []
        self.closer = Closer(self, self.read, self.clock, Random(seed), NodeMetrics())

    async def read(self, namespace, service):
        self.reads.append(service)
        if self.ready is None:
            raise ClusterError("no response")
        return {("http", "TCP"): self.ready, ("admin", "TCP"): self.ready}

    def order(self, *targets, age=0, nodes=0):
        frontends, addresses = (FRONTEND, ("", 30080)), frozenset([BACKEND[0]])
        found = tuple(Order(target, frontends, addresses) for target in targets)
        self.closer.update(Document(self.clock.wall_ns() - age * 10**9, found, nodes=nodes))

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
