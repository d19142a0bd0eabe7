"""The importer: writes, retries, repair of external edits and write timeouts."""

import asyncio
import copy
from collections.abc import AsyncIterator, Callable

import pytest
from structlog.testing import capture_logs

from clusters.errors import ClusterUnavailableError, NamespaceUnavailableError, WriteError
from clusters.model import Endpoint, Port, ServiceKey, SliceChange
from clusters.simulated import SimulatedCluster
from tests.support.clock import FakeClock
from tests.support.writer_harness import CART, WriterHarness, running_writer


@pytest.fixture
async def harness() -> AsyncIterator[WriterHarness]:
    async with running_writer(WriterHarness()) as made:
        yield made


async def test_remote_endpoints_are_written_once(harness: WriterHarness) -> None:
    harness.set_remote("10.20.1.4", "10.20.1.5")
    await harness.settle()
    assert harness.written == ["10.20.1.4", "10.20.1.5"]
    await harness.settle()
    assert harness.counters() == {"create": 1}


async def test_a_write_to_a_missing_namespace_waits_for_it_without_retries(
    harness: WriterHarness,
) -> None:
    calls = []

    def refuse(change: SliceChange) -> Exception | None:
        calls.append(change)
        return NamespaceUnavailableError("no namespace shop")

    harness.cluster.refuse = refuse  # type: ignore[assignment]
    harness.set_remote("10.20.1.4")
    await harness.settle()
    await harness.clock.run_for(60.0)
    assert len(calls) == 1
    assert harness.writer.waiting == {CART: "namespace_unavailable"}
    harness.cluster.refuse = lambda _: None
    harness.writer.usable("other")
    await harness.drain_queue()
    assert harness.written == []
    harness.writer.usable(CART.namespace)
    await harness.drain_queue()
    assert harness.written == ["10.20.1.4"]
    assert harness.writer.waiting == {}


async def test_a_write_blocked_by_a_name_conflict_succeeds_within_a_minute_of_its_end(
    harness: WriterHarness,
) -> None:
    harness.cluster.refuse = lambda _: WriteError("taken", code="name_taken", retryable=False)
    harness.set_remote("10.20.1.4")
    await harness.settle()
    await harness.clock.run_for(300.0)
    assert 1 < harness.writer.counters().errors["name_taken"] <= 6
    harness.cluster.refuse = lambda _: None
    await harness.clock.run_for(61.0)
    assert harness.written == ["10.20.1.4"]


async def test_a_standby_writes_nothing_and_reports_no_write_failures(
    harness: WriterHarness,
) -> None:
    harness.cluster.refuse = lambda _: WriteError("invalid", retryable=False)  # type: ignore[assignment, return-value]
    harness.set_remote("10.20.1.4")
    await harness.settle()
    assert harness.writer.failing == {CART: "invalid"}
    harness.leads = False
    await harness.settle()
    assert harness.writer.failing == harness.writer.waiting == {}
    harness.cluster.refuse = lambda _: None
    harness.set_remote("10.20.1.5")
    await harness.settle()
    await harness.clock.run_for(60)
    assert harness.written == []
    assert harness.writer.counters().conflicts == 0
    harness.leads = True
    await harness.settle()
    assert harness.written == ["10.20.1.5"]


async def test_losing_leadership_between_writes_defers_the_rest_to_the_next_term(
    harness: WriterHarness,
) -> None:
    def lose(_: SliceChange) -> None:
        harness.leads = False

    harness.cluster.refuse = lose
    harness.known.add("tundra")
    harness.set_remote("10.20.1.4")
    harness.set_remote("10.30.1.4", cluster="tundra")
    await harness.settle()
    assert len(harness.written) == 1
    harness.leads, harness.cluster.refuse = True, lambda _: None
    await harness.settle()
    assert sorted(harness.written) == ["10.20.1.4", "10.30.1.4"]


async def test_a_write_to_an_unavailable_api_server_is_retried_with_backoff(
    harness: WriterHarness,
) -> None:
    refusals = [ClusterUnavailableError("down"), ClusterUnavailableError("down")]
    harness.cluster.refuse = lambda _: refusals.pop() if refusals else None  # type: ignore[assignment, return-value]
    harness.set_remote("10.20.1.4")
    await harness.settle()
    assert harness.writer.failing == {CART: "down"}
    await harness.clock.run_for(1.0)
    assert harness.written == ["10.20.1.4"]
    assert harness.writer.failing == {}


@pytest.mark.extended
@pytest.mark.parametrize(
    "why", [ClusterUnavailableError("down"), WriteError("exceeded quota", retryable=True)]
)
async def test_a_write_rejected_for_hours_succeeds_within_a_minute_of_recovery(
    harness: WriterHarness, why: Exception
) -> None:
    harness.cluster.refuse = lambda _: why  # type: ignore[assignment, return-value]
    harness.set_remote("10.20.1.4")
    await harness.settle()
    await harness.clock.run_for(2 * 3600.0)
    assert harness.written == []
    harness.cluster.refuse = lambda _: None
    await harness.clock.run_for(61.0)
    assert harness.written == ["10.20.1.4"]


async def test_a_denied_write_is_reported_with_its_fix_and_logged_once(
    harness: WriterHarness,
) -> None:
    denied = WriteError("no label team", cure="add it", code="write_denied", retryable=True)
    harness.cluster.refuse = lambda _: denied  # type: ignore[assignment, return-value]
    harness.set_remote("10.20.1.4")
    with capture_logs() as lines:
        await harness.settle()
        await harness.clock.run_for(60)
    (problem,) = harness.writer.problems()
    assert problem.message == "cannot write shop/cart: no label team; add it"
    assert [line["event"] for line in lines].count("write_refused") == 1
    assert harness.writer.counters().errors["write_denied"] > 3


@pytest.mark.covers("P43")
async def test_one_rejected_object_does_not_block_the_others(harness: WriterHarness) -> None:
    def refuse(change: SliceChange) -> WriteError | None:
        if "fjord" in str(change.manifest):
            return WriteError("invalid", retryable=False)
        return None

    harness.cluster.refuse = refuse
    harness.set_remote("10.20.1.4")
    harness.set_remote("10.40.1.4", cluster="tundra")
    await harness.settle()
    assert harness.written == ["10.40.1.4"]
    assert harness.writer.failing == {CART: "invalid"}
    assert harness.writer.counters().errors["write_refused"] == 1
    await harness.clock.run_for(60.0)
    assert harness.writer.counters().errors["write_refused"] == 1


async def test_a_conflicting_write_is_retried(harness: WriterHarness) -> None:
    refusals = [WriteError("conflict", code="conflict", retryable=True)]
    harness.cluster.refuse = lambda _: refusals.pop() if refusals else None
    harness.set_remote("10.20.1.4")
    await harness.settle()
    await harness.clock.run_for(1.0)
    assert harness.written == ["10.20.1.4"]


# ---- External changes to our objects -------------------------------------------------------------


def _edited(harness: WriterHarness) -> None:
    (manifest,) = harness.cluster.owned(CART)
    edited = copy.deepcopy(manifest)
    edited["endpoints"][0]["addresses"] = ["10.66.6.6"]
    edited["metadata"]["annotations"]["tool.example/at"] = str(harness.clock.monotonic())
    harness.cluster.put(edited)


def _unlabelled(harness: WriterHarness) -> None:
    (manifest,) = harness.cluster.owned(CART)
    bare = copy.deepcopy(manifest)
    bare["metadata"]["labels"] = {}
    harness.cluster.put(bare)


def _deleted(harness: WriterHarness) -> None:
    (manifest,) = harness.cluster.owned(CART)
    harness.cluster.remove("EndpointSlice", "shop", manifest["metadata"]["name"])


@pytest.mark.covers("EC76")
@pytest.mark.parametrize("tamper", [_edited, _unlabelled, _deleted])
async def test_external_edits_are_reverted_at_once_and_with_backoff_if_repeated(
    harness: WriterHarness, tamper: Callable[[WriterHarness], None]
) -> None:
    harness.set_remote("10.20.1.4")
    await harness.settle()
    before = harness.cluster.owned(CART)[0]
    tamper(harness)
    await harness.drain_queue()
    await harness.clock.run_for(0.1)
    (after,) = harness.cluster.owned(CART)
    assert harness.written == ["10.20.1.4"]
    assert after["metadata"]["labels"] == before["metadata"]["labels"]
    assert harness.writer.counters().conflicts == 1
    assert harness.writer.problems() == []
    for _ in range(300):
        if harness.written:
            tamper(harness)
        await harness.clock.run_for(0.1)
    writes = sum(harness.counters().values())
    assert writes < 15, "ten times a second for 30 s"
    assert [one.code for one in harness.writer.problems()] == ["write_undone"]
    harness.set_remote("10.20.1.5")
    await harness.settle()
    assert "10.20.1.5" in harness.written, "a new endpoint is written without backoff"
    await harness.clock.run_for(400.0)
    tamper(harness)
    await harness.clock.run_for(0.1)
    assert harness.written == ["10.20.1.5"], "the backoff resets after a quiet period"
    assert harness.writer.problems() == []


# ---- Unresponsive API server ---------------------------------------------------------------------


class HangingCluster(SimulatedCluster):
    """A cluster whose writes of fjord's slices never return."""

    hangs = True

    async def apply(self, change: SliceChange) -> None:
        if self.hangs and "fjord" in change.name:
            await asyncio.get_running_loop().create_future()
        await super().apply(change)


@pytest.mark.covers("P43")
async def test_a_hanging_write_times_out_and_does_not_block_other_services() -> None:
    clock = FakeClock()
    cluster = HangingCluster(
        cluster="mesa", seed=1, services=1, endpoints=1, churn=0.0, clock=clock
    )
    made = WriterHarness(cluster=cluster)
    keys = [ServiceKey("shop", f"svc-{number}") for number in range(10)]
    made.set_remote("10.20.1.4")
    views = dict.fromkeys(keys, made.view)
    made.others.view = lambda key: views.get(key, {})
    other = ServiceKey("shop", "other")
    views[other] = {"tundra": [Endpoint("10.40.1.4", (Port("http", 8080),))]}
    async with running_writer(made):
        for key in (*keys, other):
            made.queue.add(key)
        await made.clock.run_for(120.0)  # four write timeouts
        assert len(cluster.owned(other)) == 1
        assert "no response" in made.writer.failing[keys[0]]
        assert made.writer.counters().errors["timeout"] >= 10
        cluster.hangs = False
        await made.clock.run_for(120.0)
        assert [len(cluster.owned(key)) for key in keys] == [1] * 10
        assert made.writer.failing == {}


async def test_queue_delay_before_the_initial_list_is_not_reported_as_a_problem() -> None:
    made = WriterHarness()
    listed = asyncio.Event()
    made.cluster.wait_synced = listed.wait  # type: ignore[assignment, method-assign]
    made.set_remote("10.20.1.4")
    async with running_writer(made):
        made.queue.add_all([CART], "fjord")
        await made.clock.run_for(60.0)
        assert made.queue.waits()["fjord"][1] >= 60.0
        assert made.writer.problems() == []
        listed.set()
        await made.drain_queue()
        assert made.written == ["10.20.1.4"]


async def test_a_large_service_is_written_completely_in_batches(harness):
    old, new = ([f"10.{net}.{n // 100}.{n % 100 + 1}" for n in range(900)] for net in (20, 21))
    for addresses in (old, new):
        harness.set_remote(*addresses)
        await harness.settle()
        assert sorted(harness.written) == sorted(addresses)


@pytest.mark.slow
async def test_failed_batches_of_a_large_service_do_not_compound_its_backoff(
    harness: WriterHarness,
) -> None:
    old, new = ([f"10.{net}.{n // 100}.{n % 100 + 1}" for n in range(2500)] for net in (20, 21))
    harness.set_remote(*old)
    await harness.settle()
    harness.cluster.refuse = lambda _: WriteError("away", retryable=True)
    harness.set_remote(*new)
    await harness.settle()
    harness.cluster.refuse = lambda _: None
    harness.clock.advance(0.015)
    await harness.drain_queue()
    assert set(harness.written) == set(new)
