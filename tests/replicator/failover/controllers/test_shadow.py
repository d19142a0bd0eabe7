"""Shadow mode: comparison with another controller's slices, and canary namespaces."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import pytest

from clusters.errors import WriteError
from clusters.model import (
    Endpoint,
    ExportedService,
    GlobalService,
    LocalService,
    Manifest,
    Port,
    ServiceKey,
)
from clusters.runtime.work_queue import WorkQueue
from clusters.settings import NamespaceFilter
from clusters.simulated import SimulatedCluster
from replicator.failover.controllers.shadow import OURS, THEIRS, Shadow
from tests.clusters.makers import CART, entry, slice_of
from tests.clusters.multicluster.import_store import export
from tests.support.clock import FakeClock
from tests.support.routing import FakeRemoteView, StaticCluster, planner_of, writer_of

WEB = (Port("http", 8080),)
CLUSTER_SET = "multicluster.kubernetes.io/"


def foreign_slice(*endpoints: Manifest, joined: bool = False, **fields: Any) -> Manifest:
    """A slice that another product wrote for the service."""
    one = slice_of("other-1", *endpoints, service="cart" if joined else "derived-x", **fields)
    one["metadata"]["labels"][f"{CLUSTER_SET}source-cluster"] = "mesa"
    if not joined:
        one["metadata"]["labels"][f"{CLUSTER_SET}service-name"] = "cart"
    return one


class ShadowHarness:
    """A shadowing agent in cluster ``fjord``; ``mesa`` exports the service."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.local = LocalService(CART)
        self.exports: dict[str, ExportedService] = {"mesa": export(1)}
        self.timed: list[tuple[str, float]] = []
        self.others = FakeRemoteView(exports=lambda _: self.exports)
        cluster = StaticCluster(lambda _: self.local)
        self.written: Sequence[Manifest] = ()
        shadow = partial(
            Shadow,
            canary=None,
            written=lambda _: self.written,
            clock=self.clock,
            timed=lambda *told: self.timed.append(told),
        )
        self.planner = planner_of(cluster, self.others, self.clock, shadow=shadow, mcs=True)
        self.planner.inventory.imports_served = True
        self.shadow = self.planner.renderer

    def compare(
        self, exported: Sequence[str], *written: Manifest, key: ServiceKey = CART
    ) -> list[tuple[str, ...]]:
        """Side, name, address, port and reason of each difference."""
        self.others.view = lambda _: {"mesa": [Endpoint(address, WEB) for address in exported]}
        self.written = written
        assert self.planner.plan(key) == ()
        found = self.shadow.differences()
        return [(one.side, *one.way, one.elsewhere) for one in found]


def test_foreign_slices_with_the_same_endpoints_agree_in_any_order() -> None:
    harness = ShadowHarness()
    assert (
        harness.compare(
            ["10.2.0.1", "10.2.0.2"], foreign_slice(entry("10.2.0.2"), entry("10.2.0.1"))
        )
        == []
    )
    assert harness.shadow.counts == (1, 1)


def test_each_differing_address_is_reported_with_the_other_sides_state() -> None:
    harness = ShadowHarness()
    name = "cart.shop.svc.clusterset.local"
    written = foreign_slice(entry("10.2.0.2", ready=False), entry("10.2.0.9"))

    assert harness.compare(["10.2.0.1", "10.2.0.2"], written) == [
        (OURS, name, "10.2.0.1", "http 8080/TCP", ""),
        (OURS, name, "10.2.0.2", "http 8080/TCP", "as not ready"),
        (THEIRS, name, "10.2.0.9", "http 8080/TCP", ""),
    ]
    assert harness.shadow.counts == (1, 0)
    other = foreign_slice(entry("10.2.0.1"), ports=[{"name": "http", "port": 80}])
    assert harness.compare(["10.2.0.1"], other) == [
        (THEIRS, name, "10.2.0.1", "http 80/TCP", "with http 8080/TCP"),
        (OURS, name, "10.2.0.1", "http 8080/TCP", "with http 80/TCP"),
    ]


def test_a_difference_resolved_while_differences_are_being_listed_is_omitted() -> None:
    harness, other = ShadowHarness(), ServiceKey("shop", "pay")
    harness.compare([], foreign_slice(entry("10.2.0.1")))
    harness.compare([], foreign_slice(entry("10.2.0.1")), key=other)
    reading = harness.shadow.differences()
    assert next(reading).key == CART
    harness.compare([], key=other)
    assert list(reading) == []


def test_a_global_service_is_compared_under_the_name_that_its_clients_use() -> None:
    harness = ShadowHarness()
    harness.exports = {}
    harness.local = LocalService(CART, global_service=GlobalService("u", WEB))

    assert harness.compare(["10.2.0.1"], foreign_slice(entry("10.2.0.1"), joined=True)) == []
    here, everywhere = "cart.shop.svc", "cart.shop.svc.clusterset.local"
    assert harness.compare(["10.2.0.1"], foreign_slice(entry("10.2.0.1"))) == [
        (OURS, here, "10.2.0.1", "http 8080/TCP", f"under {everywhere}"),
        (THEIRS, everywhere, "10.2.0.1", "http 8080/TCP", f"under {here}"),
    ]


def test_the_delay_of_a_change_is_recorded_for_the_controller_that_applies_it_later() -> None:
    harness = ShadowHarness()
    before, after = foreign_slice(entry("10.2.0.1")), foreign_slice(entry("10.2.0.2"))
    harness.compare([], before)
    harness.clock.advance(9.0)
    harness.compare(["10.2.0.1"], before)
    assert harness.timed == [], "the initial state is not timed"

    harness.compare(["10.2.0.2"], before)
    harness.clock.advance(0.5)
    harness.compare(["10.2.0.2"], after)
    harness.compare(["10.2.0.2"], before)
    harness.clock.advance(0.25)
    harness.compare(["10.2.0.1"], before)

    assert harness.timed == [(OURS, 0.0), (THEIRS, 0.5), (OURS, 0.25), (THEIRS, 0.0)]


def test_a_service_that_neither_controller_imports_is_not_counted_as_compared() -> None:
    harness = ShadowHarness()
    harness.compare(["10.2.0.1"], foreign_slice(entry("10.2.0.1")))
    harness.exports = {}
    harness.compare([])
    assert harness.shadow.counts == (0, 0)


# ---- Canary namespaces ---------------------------------------------------------------------------


class Canary:
    """A plan writer that writes namespace ``bank`` of a simulated cluster and shadows the rest."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cluster = SimulatedCluster(
            cluster="fjord", seed=1, services=0, endpoints=0, churn=0.0, clock=self.clock
        )
        queue = WorkQueue(self.clock)
        others = FakeRemoteView(view=lambda _: {"mesa": [Endpoint("10.2.0.1", WEB)]})
        canary = NamespaceFilter(("ba*",))
        shadow = partial(Shadow, canary=canary, written=self.cluster.owned, clock=self.clock)
        self.planner = planner_of(self.cluster, others, self.clock, queue, shadow=shadow)
        self.shadow = self.planner.renderer
        self.writer = writer_of(self.planner, queue, self.clock)

    async def write(self, namespace: str, count: int) -> None:
        """Reconcile ``count`` services in a namespace."""
        for number in range(count):
            await self.writer.reconcile(ServiceKey(namespace, f"ledger-{number}"))

    def judge(self) -> bool:
        return self.shadow.judge(*self.writer.tally, "")

    @property
    def written(self) -> set[str]:
        return {key.namespace for key in self.cluster.owned_services()}


@pytest.mark.asyncio
async def test_only_canary_namespaces_are_written() -> None:
    harness = Canary()
    await harness.write("bank", 2)
    await harness.write("shop", 2)
    assert harness.written == {"bank"}
    assert harness.writer.tally == (2, 0)
    assert harness.shadow.counts == (2, 0)


@pytest.mark.asyncio
async def test_a_canary_with_too_many_failed_writes_reverts_to_shadow_mode() -> None:
    harness = Canary()
    await harness.write("bank", 10)
    harness.cluster.refuse = lambda _: WriteError("no", retryable=True)
    await harness.write("bar", 2)
    assert not harness.judge(), "two failures in twelve writes are tolerated"
    await harness.write("bark", 3)
    assert harness.judge()

    (problem,) = harness.shadow.problems()
    assert "5 of 15 writes failed" in problem.message
    assert "restart the agent" in problem.cure
    tried = harness.writer.tally
    await harness.write("bark", 3)
    assert harness.writer.tally == tried
    assert harness.written == {"bank"}, "what was written stays"
    assert not harness.judge()


@pytest.mark.asyncio
async def test_old_write_failures_do_not_abort_a_canary() -> None:
    harness = Canary()
    harness.cluster.refuse = lambda _: WriteError("no", retryable=True)
    await harness.write("bank", 4)
    harness.clock.advance(601.0)
    assert not harness.judge()
    await harness.write("bar", 4)
    assert not harness.judge()


def test_a_deleted_service_leaves_no_route_behind():
    harness = ShadowHarness()
    harness.compare(["10.2.0.1"])
    harness.exports, harness.others.view = {}, lambda _: {}
    queue = [CART]
    while queue:
        harness.planner.plan(queue.pop(), "", lambda: queue.append(CART))
    assert harness.planner.router.summaries == {}
    assert harness.planner.inventory.written_clusters() == {}
