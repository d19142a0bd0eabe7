"""The exporter: complete before the first word, level-based after it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.errors import ManifestError
from clusters.model import Endpoint, ExportedService, LocalService, ServiceKey, Skipped
from clusters.simulated import SimulatedCluster
from clusters.work_queue import WorkQueue
from crdt import OriginSet, StampClock
from replicator.controllers.exporter import Exporter, Statements
from replicator.origins.elements import ClusterInfo, Projector, cluster_element
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.quota import Quota
from testbed.signers import FakeSigner
from tests.support.clock import FakeClock

ABOUT = cluster_element("fjord", ClusterInfo("north", "uid", "1.0"))


class Stubborn(SimulatedCluster):
    """A simulated cluster some of whose answers are scripted."""

    answers: dict[ServiceKey, LocalService | ManifestError]

    def local(self, key: ServiceKey) -> LocalService:
        answer = self.answers.get(key)
        if isinstance(answer, ManifestError):
            raise answer
        return super().local(key) if answer is None else answer


class Bed:
    """An exporter over a simulated cluster."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cluster = Stubborn(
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
            self.cluster, self.own, self.queue, self.clock, self._changed, dict([ABOUT])
        )

    def _changed(self) -> None:
        self.calls += 1


@pytest.fixture
async def bed() -> AsyncIterator[Bed]:
    made = Bed()
    task = asyncio.create_task(made.exporter.run())
    await made.exporter.synced.wait()
    yield made
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_everything_is_stated_before_synced(bed: Bed) -> None:
    assert bed.own.stated_services == bed.cluster.services()
    assert bed.exporter.changes == 3 * (4 + 1)


async def test_a_touched_service_is_stated_anew_and_an_unchanged_one_costs_nothing(
    bed: Bed,
) -> None:
    calls = bed.calls
    key = bed.cluster.step()
    bed.queue.add(key)
    await bed.clock.settle()
    assert bed.calls == calls + 1
    bed.queue.add(key)
    await bed.clock.settle()
    assert bed.calls == calls + 1
    assert bed.queue.idle


async def test_a_service_that_cannot_be_read_keeps_what_it_had(bed: Bed) -> None:
    key = min(bed.cluster.services())
    bed.cluster.answers[key] = ManifestError("broken")
    changes = bed.exporter.changes
    bed.queue.add(key)
    await bed.clock.settle()
    assert bed.exporter.changes == changes
    assert key in bed.own.stated_services


async def test_what_is_left_out_is_counted_by_reason(bed: Bed) -> None:
    key = min(bed.cluster.services())
    skipped = (Skipped("fqdn", "EndpointSlice/shop/a"), Skipped("fqdn", "EndpointSlice/shop/b"))
    bed.cluster.answers[key] = LocalService(key, skipped=skipped)
    bed.queue.add(key)
    await bed.clock.settle()
    assert bed.exporter.skipped_by_reason() == {"fqdn": 2}
    del bed.cluster.answers[key]
    bed.queue.add(key)
    await bed.clock.settle()
    assert bed.exporter.skipped_by_reason() == {}


async def test_a_service_that_vanished_while_we_were_away_is_removed_at_the_start() -> None:
    bed = Bed()
    stated = {b"\x94\x02\xa5fjord\xa4shop\xa4gone": b"\x92\xc0\x80"}
    bed.own.state(ServiceKey("shop", "gone"), stated, 5)
    task = asyncio.create_task(bed.exporter.run())
    await bed.exporter.synced.wait()
    assert ServiceKey("shop", "gone") not in bed.own.stated_services
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_what_the_cluster_is_itself_is_stated_with_its_services(bed: Bed) -> None:
    batch = bed.own.seal(bed.clock.wall_ns())
    assert ABOUT[0] in [entry[0] for entry in batch.entries]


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
def test_to_state_what_moved_is_to_state_all(history: list[tuple[LocalService, int]]) -> None:
    quick, plain = Bed().own, Bed().own
    statements = Statements(quick)
    for local, room in history:
        quick.quota = plain.quota = Quota(elements=room)
        stated = Projector("fjord").elements_of(local)
        assert statements.state(local, 1) == plain.state(local.key, stated, 1)
        assert (quick.unfit, quick.left_out) == (plain.unfit, plain.left_out)
        assert quick.seal(1).entries == plain.seal(1).entries


async def test_the_initial_list_is_reconciled_once():
    bed, reconciled = Bed(), []
    bed.queue.add_all(sorted(bed.cluster.services()))
    exporter = Exporter(
        bed.cluster, bed.own, bed.queue, bed.clock, lambda: None, timed=reconciled.append
    )
    task = asyncio.create_task(exporter.run())
    await exporter.synced.wait()
    await bed.clock.settle()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert len(reconciled) == len(bed.own.stated_services) == 3
    assert bed.queue.idle
