"""The exporter publishes the complete initial list, then reconciles each changed service."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.errors import ManifestError
from clusters.model import Endpoint, ExportedService, LocalService, ServiceKey, Skipped
from clusters.runtime.defects import Defects
from clusters.runtime.work_queue import WorkQueue
from clusters.simulated import SimulatedCluster
from crdt import OriginSet, StampClock
from replicator.failover.controllers.exporter import Exporter, Statements
from replicator.gossip.origins.elements import ClusterInfo, cluster_element, elements_of
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.quota import Quota
from testbed.signers import FakeSigner
from tests.support.clock import FakeClock

CLUSTER_INFO = cluster_element("fjord", ClusterInfo("north", "uid", "1.0"))


class ScriptedCluster(SimulatedCluster):
    """A simulated cluster whose result for a service can be overridden."""

    answers: dict[ServiceKey, LocalService | ManifestError]

    def local(self, key: ServiceKey) -> LocalService:
        answer = self.answers.get(key)
        if isinstance(answer, ManifestError):
            raise answer
        return super().local(key) if answer is None else answer


class ExporterHarness:
    """An exporter over a simulated cluster."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cluster = ScriptedCluster(
            cluster="fjord", seed=1, services=3, endpoints=4, churn=0.0, clock=self.clock
        )
        self.cluster.answers = {}
        self.own = OwnOrigin(
            "fjord",
            FakeSigner("fjord"),
            epoch=1,
            clock=StampClock(),
            elements=OriginSet(),
        )
        self.queue: WorkQueue[ServiceKey] = WorkQueue(self.clock)
        self.calls = 0
        self.exporter = Exporter(
            self.cluster,
            self.own,
            self.queue,
            self.clock,
            self._changed,
            dict([CLUSTER_INFO]),
            advertiser=None,
        )

    def _changed(self) -> None:
        self.calls += 1


@pytest.fixture
async def harness() -> AsyncIterator[ExporterHarness]:
    made = ExporterHarness()
    task = asyncio.create_task(made.exporter.run())
    await made.exporter.synced.wait()
    yield made
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_all_services_are_exported_before_the_exporter_reports_synced(
    harness: ExporterHarness,
) -> None:
    assert harness.own.stated_services == harness.cluster.services()
    assert harness.exporter.changes == 3 * (4 + 1)


async def test_reconciling_signals_a_change_only_if_the_service_changed(
    harness: ExporterHarness,
) -> None:
    calls = harness.calls
    key = harness.cluster.step()
    harness.queue.add(key)
    await harness.clock.settle()
    assert harness.calls == calls + 1
    harness.queue.add(key)
    await harness.clock.settle()
    assert harness.calls == calls + 1
    assert harness.queue.idle


async def test_an_unreadable_service_keeps_its_exported_endpoints(harness: ExporterHarness) -> None:
    key = min(harness.cluster.services())
    harness.cluster.answers[key] = ManifestError("broken")
    changes = harness.exporter.changes
    harness.queue.add(key)
    await harness.clock.settle()
    assert harness.exporter.changes == changes
    assert key in harness.own.stated_services


@pytest.mark.defects
async def test_a_service_that_stays_unreadable_signals_no_change() -> None:
    harness = ExporterHarness()
    key = min(harness.cluster.services())
    harness.cluster.answers[key] = LocalService(key, defect=KeyError("bug"))
    exporter = Exporter(
        harness.cluster,
        harness.own,
        harness.queue,
        harness.clock,
        harness._changed,
        dict([CLUSTER_INFO]),
        advertiser=None,
        defects=Defects(harness.clock),
    )
    task = asyncio.create_task(exporter.run())
    await exporter.synced.wait()
    calls = harness.calls
    exporter.reconcile(key)
    assert harness.calls == calls
    del harness.cluster.answers[key]
    exporter.reconcile(key)
    assert harness.calls > calls
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_skipped_objects_are_counted_by_reason(harness: ExporterHarness) -> None:
    key = min(harness.cluster.services())
    skipped = (Skipped("fqdn", "EndpointSlice/shop/a"), Skipped("fqdn", "EndpointSlice/shop/b"))
    harness.cluster.answers[key] = LocalService(key, skipped=skipped)
    harness.queue.add(key)
    await harness.clock.settle()
    assert harness.exporter.skipped_by_reason() == {"fqdn": 2}
    del harness.cluster.answers[key]
    harness.queue.add(key)
    await harness.clock.settle()
    assert harness.exporter.skipped_by_reason() == {}


async def test_a_service_deleted_during_downtime_is_unexported_at_startup() -> None:
    harness = ExporterHarness()
    stated = {b"\x94\x02\xa5fjord\xa4shop\xa4gone": b"\x92\xc0\x80"}
    harness.own.state(ServiceKey("shop", "gone"), stated, 5)
    task = asyncio.create_task(harness.exporter.run())
    await harness.exporter.synced.wait()
    assert ServiceKey("shop", "gone") not in harness.own.stated_services
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_cluster_info_is_published_in_the_first_batch(harness: ExporterHarness) -> None:
    batch = harness.own.seal(harness.clock.wall_ns())
    assert CLUSTER_INFO[0] in [entry[0] for entry in batch.entries]


ROWS = [
    Endpoint(f"10.0.0.{number}", None, pod=pod)
    for number in range(1, 7)
    for pod in (None, "one", "other", "too long" * 200)
]
SERVICES = st.builds(
    LocalService,
    st.just(ServiceKey("shop", "cart")),
    st.lists(st.sampled_from(ROWS), unique_by=lambda one: one.address, max_size=5).map(tuple),
    st.sampled_from([ExportedService(), ExportedService("t"), None]),
)


@given(st.lists(st.tuples(SERVICES, st.sampled_from([1000, 6])), max_size=8))
def test_incremental_export_equals_full_export(history: list[tuple[LocalService, int]]) -> None:
    incremental, full = ExporterHarness().own, ExporterHarness().own
    statements = Statements(incremental)
    for local, quota in history:
        incremental.quota = full.quota = Quota(elements=quota)
        stated = elements_of("fjord", local)
        assert statements.state(local, 1) == full.state(local.key, stated, 1)
        assert (incremental.unfit, incremental.left_out) == (full.unfit, full.left_out)
        assert incremental.seal(1).entries == full.seal(1).entries


async def test_each_service_of_the_initial_list_is_reconciled_only_once():
    harness, reconciled = ExporterHarness(), []
    harness.queue.add_all(sorted(harness.cluster.services()))
    exporter = Exporter(
        harness.cluster,
        harness.own,
        harness.queue,
        harness.clock,
        lambda: None,
        timed=reconciled.append,
        advertiser=None,
    )
    task = asyncio.create_task(exporter.run())
    await exporter.synced.wait()
    await harness.clock.settle()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert len(reconciled) == len(harness.own.stated_services) == 3
    assert harness.queue.idle
