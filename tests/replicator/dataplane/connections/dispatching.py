"""A region whose leader writes closing orders."""

from clusters.runtime.work_queue import WorkQueue
from replicator.dataplane.connections.dispatcher import Dispatcher
from replicator.dataplane.node_agent import orders
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.support.memory_config_map import MemoryConfigMap
from tests.support.routing_harness import RoutingHarness

WEST = {"10.2.0.1", "10.2.0.2"}
DRAIN = "drain", Subject("west"), "drained"


class Region(RoutingHarness):
    """East with a dispatcher and its ConfigMap."""

    def __init__(self, **values):
        super().__init__()
        self.config_map = MemoryConfigMap("replicator-connections")
        self.service({"clusterIP": "10.96.0.5"}, affinity="none", **values)
        self.pods(1)
        self.elect()

    def elect(self):
        self.queue = WorkQueue(self.clock)
        self.dispatcher = Dispatcher(self.router, self.config_map.client(), self.clock, self.queue)

    async def closed(self, seconds=0.0, *, settle=True):
        if settle:
            self.settle(seconds)
        self.router.touch((CART,))
        await self.dispatcher.step()
        self.document = orders.decode(self.config_map.entries)
        return {address for order in self.document.orders for address in order.addresses}
