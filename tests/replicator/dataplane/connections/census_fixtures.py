"""Node agents whose connections a leader counts."""

from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import TestServer as Server

from clusters.errors import ClusterError
from replicator.dataplane.connections.census import Census
from replicator.dataplane.connections.coverage import Coverage
from replicator.dataplane.connections.nodes import NodeAgents
from replicator.dataplane.node_agent.flows import Flow
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.dataplane.node_agent.run import NodeAgent
from replicator.dataplane.node_agent.server import application
from tests.replicator.dataplane.connections.dispatching import Region

FRONTEND, WEST = ("10.96.0.5", 80), ("10.2.0.1", 8080)


def flow(frontend=FRONTEND, backend=WEST, *, established=True):
    client = "10.1.0.9", 40000
    return Flow("TCP", client, frontend, backend, client, established)


class Node:
    """The host, the closer and the watch of one node agent."""

    def __init__(self, region):
        self.table, self.scans, self.error, self.refusals = [], 0, None, ()
        self.token, self.obstacle, self.skew = region.dispatcher.token, "", 0
        clock = SimpleNamespace(
            wall_ns=lambda: region.clock.wall_ns() + self.skew * 10**9, sleep=region.clock.sleep
        )
        self.agent = NodeAgent(self, self, self, clock, NodeMetrics())
        self.server = Server(
            application(NodeMetrics(), lambda: self.token, self.agent.report, None)
        )

    async def check(self):
        if self.error:
            raise self.error

    async def check_data_plane(self):
        pass

    async def flows(self, wanted):
        await self.check()
        self.scans += 1
        return list(filter(wanted, self.table))

    def is_local(self, address):
        return address == "10.0.0.1"

    def clients(self):
        return {"10.1.0.9"}

    async def run(self):
        pass

    def kept(self):
        return self.refusals


class Cluster:
    """East with a census. It also lists its nodes and their pods."""

    def __init__(self, region):
        self.region, self.coverage, self.error = region, Coverage(), None
        self.nodes = {"a": Node(region), "b": Node(region)}
        self.agents = []
        self.placement = {"tolerations": [{"operator": "Exists"}]}
        agents = NodeAgents(self, "replicator-system", "replicator-connections", region.clock)
        self.census = Census(region.router, region.dispatcher, agents, self.coverage, region.clock)

    async def list_objects(self, path, selector="", *, metadata_only=False):
        if self.error:
            raise self.error
        if selector == "replicator.dev/agent=true":
            for pod in self.agents:
                yield pod
            return
        if path.endswith("/daemonsets"):
            if self.placement is None:
                raise ClusterError("daemonsets is forbidden")
            yield {"spec": {"template": {"spec": self.placement}}}
            return
        for name, node in self.nodes.items():
            if metadata_only:
                yield {"metadata": {"name": name, "labels": {"pool": name}}}
            elif node is not None:
                ports = [{"name": "health", "containerPort": node.server.port}]
                spec = {"nodeName": name, "containers": [{"ports": ports}]}
                yield {"spec": spec, "status": {"phase": "Running", "podIP": "127.0.0.1"}}

    async def count(self, cluster="", service=""):
        await self.region.closed(1)
        self.census.count(cluster, service, 0)
        await self.census.step()
        return self.census.count(cluster, service, None)

    async def rows(self, *selection):
        found = await self.count(*selection)
        return [(row["cluster"], row["connections"], row["stay"]) for row in found["items"]]

    async def problems(self, after):
        self.region.clock.advance(after)
        await self.census.step()
        return [one.message for one in self.coverage.problems()]


@pytest.fixture
async def cluster_of():
    async with AsyncExitStack() as stack:

        async def make(**values):
            made = Cluster(Region(**values))
            for node in made.nodes.values():
                await stack.enter_async_context(node.server)
                await node.agent.run()
            await made.region.closed()
            return made

        yield make


@pytest.fixture
async def east(cluster_of):
    return await cluster_of()
