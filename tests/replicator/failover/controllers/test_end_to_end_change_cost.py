"""The cost of one changed endpoint, from source slice to written slice, by service size.

Cost is the number of function calls that the profiler reports, so it does not depend on the machine
or its load.
"""

from collections import Counter
from collections.abc import Awaitable, Callable

import pytest

from clusters.model import ServiceKey
from clusters.runtime.work_queue import WorkQueue
from clusters.simulated import SimulatedCluster
from crdt import OriginSet, StampClock
from replicator.failover.controllers.exporter import Exporter
from replicator.failover.controllers.remote_view import RemoteView
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import ChunkOutcome, RemoteOrigin
from replicator.gossip.protocol.messages import Record, Transfer
from testbed.signers import FakeSigner, FakeVerifier
from tests.clusters.makers import CART, HTTP, entry, object_of, slice_of
from tests.support.clock import FakeClock
from tests.support.replica_mesh import ReplicaMesh
from tests.support.routing import planner_of, writer_of
from tests.support.work import own_calls

SMALL, LARGE = 200, 800
"""Endpoints of the service."""
PER_SLICE = 50
MAX_GROWTH = {"read": 1.1, "state": 1.2, "replicate": 1.1, "write": 1.2}
"""Maximum ratio of calls in the large service to calls in the small one, by stage.

Exporting and writing take a few calls per slice, and none per unchanged endpoint.
"""
GLOBAL = {"annotations": {"replicator.dev/global": "true"}}
SERVICE = object_of("Service", "cart", metadata=GLOBAL, spec={"ports": [HTTP]})
SIGNER = FakeSigner("fjord")


def empty_cluster(name: str, clock: FakeClock) -> SimulatedCluster:
    return SimulatedCluster(cluster=name, seed=1, services=0, endpoints=0, churn=0.0, clock=clock)


class Pipeline:
    """Exports one service from fjord, replicates it to mesa and writes its slices there."""

    def __init__(self, size: int, mode: str) -> None:
        self.size, self.clock = size, FakeClock()
        self.fjord, self.mesa = (
            empty_cluster("fjord", self.clock),
            empty_cluster("mesa", self.clock),
        )
        self.own = OwnOrigin("fjord", SIGNER, epoch=1, clock=StampClock(), elements=OriginSet())
        self.remote = RemoteOrigin("fjord")
        replica = ReplicaMesh("mesa")["mesa"].replica
        replica.remotes["fjord"] = self.remote
        others = RemoteView(replica, ["fjord"], self.clock.monotonic)
        others.deletable = lambda _: True
        others.heard_at = dict
        self.fjord.put(SERVICE)
        self.mesa.put(SERVICE)
        keys: WorkQueue[ServiceKey] = WorkQueue(self.clock)
        self.exporter = Exporter(
            self.fjord, self.own, keys, self.clock, lambda: None, advertiser=None
        )
        queue = WorkQueue(self.clock)
        self.planner = planner_of(
            self.mesa, others, self.clock, queue, name="mesa", mcs=mode == "global"
        )
        self.writer = writer_of(self.planner, queue, self.clock)
        self.calls: Counter[str] = Counter()

    def put(self, number: int, *, ready: bool) -> None:
        """Store slice ``number``; ``ready`` applies to its first endpoint."""
        addresses = [f"10.0.{number}.{at}" for at in range(1, PER_SLICE + 1)]
        entries = [entry(one, ready=ready or at > 0) for at, one in enumerate(addresses)]
        self.fjord.put(slice_of(f"cart-{number}", *entries))

    def replicate(self) -> None:
        """Seal fjord's pending changes and commit them in mesa."""
        start = self.own.elements.version.stamp
        sealed = self.own.seal(self.clock.wall_ns())
        self.own.published()
        to = sealed.head.stamp
        chunk = Transfer("fjord", 1, start == 0, start, to, sealed.entries, sealed.head)
        record = Record("fjord", SIGNER.key_id, SIGNER.chain)
        assert self.remote.take(chunk, FakeVerifier(), record).outcome is ChunkOutcome.COMMITTED
        self.remote.next_unreported()

    async def count(self, name: str, work: Callable[[], Awaitable[object] | None]) -> None:
        """Run one stage and record its number of calls."""
        with own_calls() as counted:
            waiting = work()
            if waiting is not None:
                await waiting
        self.calls[name] = counted.calls

    async def change(self, *, ready: bool) -> None:
        """Change one endpoint and run every stage."""
        self.clock.advance(1.0)
        await self.count("read", lambda: self.put(1, ready=ready))
        await self.count("state", lambda: self.exporter.reconcile(CART))
        await self.count("replicate", self.replicate)
        await self.count("write", lambda: self.writer.reconcile(CART))

    async def warm_up(self) -> None:
        """Replicate the whole service, then change one endpoint three times."""
        for number in range(self.size // PER_SLICE):
            self.put(number, ready=True)
        self.exporter.reconcile(CART)
        self.replicate()
        await self.writer.reconcile(CART)
        for ready in (False, True, False):
            await self.change(ready=ready)

    def written(self) -> list[bool]:
        """Return the readiness of each endpoint written in mesa."""
        found = [one for item in self.mesa.owned(CART) for one in item["endpoints"]]
        return [one["conditions"]["ready"] for one in found]


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["slices", "global"])
async def test_the_cost_of_one_changed_endpoint_barely_grows_with_service_size(mode: str) -> None:
    small, large = Pipeline(SMALL, mode), Pipeline(LARGE, mode)
    for pipeline in (small, large):
        await pipeline.warm_up()
        assert sorted(pipeline.written()) == [False, *[True] * (pipeline.size - 1)]
    growth = {name: calls / small.calls[name] for name, calls in large.calls.items()}
    assert {name: ratio for name, ratio in growth.items() if ratio > MAX_GROWTH[name]} == {}
