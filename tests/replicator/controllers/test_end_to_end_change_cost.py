"""What one changed endpoint costs in a small service and in a large one, counted in calls.

From the changed slice in one cluster to the written slice in another, through the real parts.  A
call is what the interpreter reports to a profiler: the same number on every machine, however busy.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from cProfile import Profile

import pytest

from clusters.model import ServiceKey
from clusters.simulated import SimulatedCluster
from clusters.work_queue import WorkQueue
from crdt import OriginSet, StampClock
from replicator.controllers.exporter import Exporter
from replicator.controllers.importer import Importer
from replicator.controllers.remote_view import RemoteView
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.remote_origin import ChunkOutcome, RemoteOrigin
from replicator.protocol.messages import Record, Transfer
from testbed.signers import FakeSigner, FakeVerifier
from tests.clusters.makers import CART, HTTP, entry, object_of, slice_of
from tests.support.clock import FakeClock
from tests.support.replicas import World
from tests.support.routing import planning_of

SMALL, LARGE = 200, 800
"""Endpoints of the service."""
PER_SLICE = 50
MOST = {"read": 1.1, "state": 1.2, "replicate": 1.1, "write": 1.2}
"""How many times the calls of the small service each part may take in the large one.

Stating and writing take a few calls for each slice, and none for an endpoint of the others.
"""
GLOBAL = {"annotations": {"replicator.dev/global": "true"}}
SERVICE = object_of("Service", "cart", metadata=GLOBAL, spec={"ports": [HTTP]})
SIGNER = FakeSigner("fjord")


def empty(name: str, clock: FakeClock) -> SimulatedCluster:
    """A cluster without services."""
    return SimulatedCluster(cluster=name, seed=1, services=0, endpoints=0, churn=0.0, clock=clock)


class Way:
    """From fjord, which has one large service, to mesa, where its slices are written."""

    def __init__(self, size: int, mode: str) -> None:
        self.size, self.clock = size, FakeClock()
        self.fjord, self.mesa = empty("fjord", self.clock), empty("mesa", self.clock)
        self.own = OwnOrigin("fjord", SIGNER, epoch=1, clock=StampClock(), elements=OriginSet())
        self.remote = RemoteOrigin("fjord")
        replica = World("mesa")["mesa"].replica
        replica.remotes["fjord"] = self.remote
        others = RemoteView(replica, ["fjord"], self.clock.monotonic)
        others.deletable = lambda _: True
        others.heard_at = dict
        self.fjord.put(SERVICE)
        self.mesa.put(SERVICE)
        keys: WorkQueue[ServiceKey] = WorkQueue(self.clock)
        self.exporter = Exporter(self.fjord, self.own, keys, self.clock, lambda: None)
        queue = WorkQueue(self.clock)
        self.planning = planning_of(
            self.mesa, others, self.clock, queue, name="mesa", mcs=mode == "global"
        )
        self.importer = Importer(self.mesa, queue, self.planning.plan, self.clock)
        self.calls: Counter[str] = Counter()

    def put(self, number: int, *, ready: bool) -> None:
        """A slice of the service, whose first endpoint is ready or not."""
        addresses = [f"10.0.{number}.{at}" for at in range(1, PER_SLICE + 1)]
        entries = [entry(one, ready=ready or at > 0) for at, one in enumerate(addresses)]
        self.fjord.put(slice_of(f"cart-{number}", *entries))

    def replicate(self) -> None:
        """What fjord states, sealed and committed at mesa."""
        start = self.own.elements.version.stamp
        sealed = self.own.seal(self.clock.wall_ns())
        self.own.published()
        to = sealed.head.stamp
        chunk = Transfer("fjord", 1, start == 0, start, to, sealed.entries, sealed.head)
        record = Record("fjord", SIGNER.key_id, SIGNER.chain)
        assert self.remote.take(chunk, FakeVerifier(), record).outcome is ChunkOutcome.COMMITTED
        self.remote.tell()

    async def count(self, name: str, work: Callable[[], Awaitable[object] | None]) -> None:
        """Do a part of the way, and count its calls."""
        profile = Profile()
        profile.enable()
        waiting = work()
        if waiting is not None:
            await waiting
        profile.disable()
        self.calls[name] = sum(found.callcount for found in profile.getstats())

    async def change(self, *, ready: bool) -> None:
        """One endpoint changes, and mesa's slice follows."""
        self.clock.advance(1.0)
        await self.count("read", lambda: self.put(1, ready=ready))
        await self.count("state", lambda: self.exporter.reconcile(CART))
        await self.count("replicate", self.replicate)
        await self.count("write", lambda: self.importer.reconcile(CART))

    async def live(self) -> None:
        """Everything is there, and one endpoint has changed several times."""
        for number in range(self.size // PER_SLICE):
            self.put(number, ready=True)
        self.exporter.reconcile(CART)
        self.replicate()
        await self.importer.reconcile(CART)
        for ready in (False, True, False):
            await self.change(ready=ready)

    def written(self) -> list[bool]:
        """Whether each endpoint that mesa shows is ready."""
        found = [one for item in self.mesa.owned(CART) for one in item["endpoints"]]
        return [one["conditions"]["ready"] for one in found]


@pytest.mark.parametrize("mode", ["slices", "global"])
async def test_one_changed_endpoint_costs_hardly_more_in_a_larger_service(mode: str) -> None:
    small, large = Way(SMALL, mode), Way(LARGE, mode)
    for way in (small, large):
        await way.live()
        assert sorted(way.written()) == [False, *[True] * (way.size - 1)]
    growth = {name: calls / small.calls[name] for name, calls in large.calls.items()}
    assert {name: ratio for name, ratio in growth.items() if ratio > MOST[name]} == {}
