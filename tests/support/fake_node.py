"""A modelled host for the real Closer. tests/e2e/test_node_agent_*.py test the real host."""

from replicator.dataplane.node_agent.kube_proxy import Sync
from replicator.dataplane.node_agent.liveness import Liveness
from replicator.dataplane.node_agent.refusals import Refused


class FakeNode:
    """A host whose conntrack table is a set. ``liveness`` gives the result for one connection."""

    def __init__(self, clock):
        self.clock, self.table, self.sync = clock, set(), Sync("1", 0.0)
        self.liveness = lambda _: Liveness.SILENT
        self.addresses, self.scans, self.tests = set(), 0, 0
        self.forwarded, self.refused = set(), Refused()

    async def proxy_sync(self):
        return self.sync

    async def flows(self, wanted):
        self.scans += 1
        return sorted(filter(wanted, self.table))

    def is_local(self, address):
        return address in self.addresses

    def clients(self):
        return {flow.client[0] for flow in self.table} - self.forwarded

    async def refuse(self, refused):
        self.refused = refused

    async def test(self, flows, chances):
        await self.clock.sleep(0.5 * chances)
        self.tests += 1
        return {flow: self.liveness(flow) for flow in flows}

    async def reset(self, flows):
        self.table -= set(flows)

    async def forget(self, flows):
        self.table -= set(flows)

    async def tidy(self, *, now=False):
        if now:
            self.refused = Refused()
