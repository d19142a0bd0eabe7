"""Stale policies, restarts, deferred withdrawals, drains and weights in written slices."""

from collections.abc import AsyncIterator

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.routing.staleness import Policy
from replicator.gossip.origins.decisions import Subject
from tests.replicator.failover.controllers.regions import restarted
from tests.support.writer_harness import CART, WriterHarness, running_writer


@pytest.fixture
async def harness() -> AsyncIterator[WriterHarness]:
    async with running_writer(WriterHarness()) as made:
        yield made


@pytest.mark.covers("P13")
async def test_a_clusters_slices_are_not_deleted_until_its_state_is_known(
    harness: WriterHarness,
) -> None:
    harness.set_remote("10.20.1.4")
    await harness.settle()
    harness.view.clear()
    harness.known.clear()
    await harness.settle()
    assert harness.written == ["10.20.1.4"]
    harness.known.add("fjord")
    await harness.settle()
    assert harness.written == []


# ---- Stale clusters ------------------------------------------------------------------------------

UP = {("10.20.1.4", True, True, False), ("10.20.1.5", True, True, False)}
DOWN = {(address, False, False, terminating) for address, _, _, terminating in UP}


async def import_from_fjord(harness: WriterHarness, *, ready_here: bool = True) -> None:
    """Import two endpoints from fjord and receive its heartbeats."""
    harness.set_remote("10.20.1.4", "10.20.1.5")
    harness.ready_here = ready_here
    await harness.heartbeat("fjord")
    await harness.settle()
    await harness.heartbeat("fjord")
    assert harness.conditions == UP


@pytest.mark.covers("EC49")
async def test_the_default_stale_policy_keeps_endpoints_ready_indefinitely(
    harness: WriterHarness,
) -> None:
    await import_from_fjord(harness)
    await harness.advance(86_400.0)
    await harness.settle()
    assert harness.conditions == UP
    await harness.heartbeat("fjord")
    assert harness.counters() == {"create": 1}


@pytest.mark.covers("EC49")
async def test_the_not_ready_policy_turns_stale_endpoints_off_and_restores_them() -> None:
    async with running_writer(WriterHarness(Policy.NOT_READY)) as harness:
        await import_from_fjord(harness)
        before = harness.cluster.owned(CART)
        await harness.advance(59.0)
        assert harness.conditions == UP
        await harness.advance(1.0)
        assert harness.conditions == DOWN
        await harness.advance(86_400.0)
        await harness.settle()
        assert harness.counters() == {"create": 1, "update": 1}
        await harness.heartbeat("fjord")
        assert harness.conditions == DOWN, "a single heartbeat may be a delayed one"
        await harness.heartbeat("fjord")
        after = harness.cluster.owned(CART)
        strip = ("resourceVersion", "generation")
        for manifest in (*before, *after):
            for name in strip:
                manifest["metadata"].pop(name, None)
        assert after == before
        await harness.advance(300.0, "fjord")
        await harness.settle()
        assert harness.counters() == {"create": 1, "update": 2}


async def test_the_not_ready_policy_preserves_the_terminating_condition() -> None:
    async with running_writer(WriterHarness(Policy.NOT_READY)) as harness:
        harness.ready_here = True
        ports = (Port("http", 8080),)
        harness.view["fjord"] = [
            Endpoint("10.20.1.4", ports, ready=False, serving=True, terminating=True)
        ]
        await harness.heartbeat("fjord")
        await harness.settle()
        await harness.advance(60.0)
        assert harness.conditions == {("10.20.1.4", False, False, True)}


@pytest.mark.covers("EC49")
async def test_the_withdraw_policy_deletes_stale_endpoints_and_restores_them() -> None:
    async with running_writer(WriterHarness(Policy.WITHDRAW)) as harness:
        harness.known.add("tundra")
        harness.set_remote("10.40.1.4", cluster="tundra")
        await import_from_both(harness)
        await harness.advance(599.0, "tundra")
        assert harness.written == ["10.20.1.4", "10.20.1.5", "10.40.1.4"]
        await harness.advance(1.0, "tundra")
        assert harness.written == ["10.40.1.4"]
        await harness.heartbeat("fjord", "tundra")
        await harness.heartbeat("fjord", "tundra")
        assert harness.written == ["10.20.1.4", "10.20.1.5", "10.40.1.4"]
        assert harness.counters() == {"create": 3, "delete": 1}


async def import_from_both(harness: WriterHarness) -> None:
    """Import two endpoints from fjord and receive heartbeats from fjord and tundra."""
    harness.set_remote("10.20.1.4", "10.20.1.5")
    for _ in range(2):
        await harness.heartbeat("fjord", "tundra")
    await harness.settle()


@pytest.mark.parametrize("policy", [Policy.NOT_READY, Policy.WITHDRAW])
async def test_the_last_endpoints_of_a_service_are_not_withdrawn(policy) -> None:
    async with running_writer(WriterHarness(policy)) as harness:
        await import_from_fjord(harness, ready_here=False)
        await harness.advance(86_400.0)
        assert harness.conditions == UP
        assert harness.counters() == {"create": 1}


async def test_withdraw_last_removes_the_last_endpoints_of_a_service() -> None:
    async with running_writer(WriterHarness(Policy.WITHDRAW, withdraw_last=True)) as harness:
        await import_from_fjord(harness)
        await harness.advance(600.0)
        assert harness.written == []


async def test_withdrawn_endpoints_return_when_no_others_remain() -> None:
    async with running_writer(WriterHarness(Policy.WITHDRAW)) as harness:
        harness.known.add("tundra")
        harness.set_remote("10.40.1.4", cluster="tundra")
        await import_from_both(harness)
        await harness.advance(600.0, "tundra")
        assert harness.written == ["10.40.1.4"]
        del harness.view["tundra"]
        await harness.settle()
        assert harness.written == ["10.20.1.4", "10.20.1.5"]


@pytest.mark.covers("EC79")
async def test_a_restart_preserves_the_readiness_of_stale_and_fresh_clusters() -> None:
    async with running_writer(WriterHarness(Policy.NOT_READY)) as harness:
        harness.known.add("tundra")
        await import_from_fjord(harness)
        await harness.advance(60.0)
        harness.set_remote("10.40.1.4", cluster="tundra")
        await harness.settle()
        before = harness.counters()
        down = harness.conditions
        assert down == DOWN | {("10.40.1.4", True, True, False)}

        successor = WriterHarness(Policy.NOT_READY, cluster=harness.cluster)
        successor.view, successor.known, successor.current = harness.view, harness.known, False
        successor.fresh_at = {"fjord": None, "tundra": None}
        async with running_writer(successor):
            await successor.review()
            await successor.settle()
            await successor.advance(100.0)
            assert harness.conditions == down
            successor.current = True
            await successor.heartbeat("tundra")
            await successor.heartbeat("tundra")
            assert successor.counters() == {}
            assert harness.conditions == down
            successor.set_remote("10.40.1.5", cluster="tundra")
            await successor.settle()
            assert ("10.40.1.5", True, True, False) in harness.conditions
            assert harness.conditions >= DOWN
        assert harness.counters() == before


async def test_a_restarted_agent_deletes_orphaned_slices_only_after_a_heartbeat() -> None:
    async with running_writer(WriterHarness(Policy.NOT_READY)) as harness:
        await import_from_fjord(harness)
        successor = WriterHarness(Policy.NOT_READY, cluster=harness.cluster)
        successor.fresh_at = {"fjord": None}
        async with running_writer(successor):
            await successor.review()
            await successor.settle()
            assert successor.conditions == UP
            await successor.heartbeat("fjord")
            await successor.heartbeat("fjord")
            assert successor.written == [], "the service is found through its slices"


async def test_a_stale_cluster_requeues_only_its_own_services() -> None:
    made = WriterHarness(Policy.NOT_READY)
    touched: list[ServiceKey] = []
    made.planner.router.subscribe(touched.extend)
    other = ServiceKey("shop", "other")
    services = {"fjord": {CART}, "tundra": {other}}
    made.others.services_of = services.__getitem__
    now = made.clock.monotonic()
    for import_from_fjord in (None, now, now + 1):
        made.fresh_at.update({"fjord": import_from_fjord, "tundra": import_from_fjord})
        made.planner.review()
    assert set(touched) == {CART, other}
    touched.clear()
    made.clock.advance(61.0)
    made.fresh_at.update({"fjord": now + 1, "tundra": now + 60})
    made.planner.review()
    assert touched == [CART]
    made.clock.set_wall_ns(0)
    made.planner.review()
    assert touched == [CART]


@pytest.mark.covers("P22")
async def test_journaled_endpoints_do_not_overwrite_slices_before_a_heartbeat(
    harness: WriterHarness,
) -> None:
    harness.set_remote("10.20.1.4", "10.20.1.5")
    harness.set_remote("10.20.1.4")
    await harness.settle()
    successor = await restarted(harness)
    successor.set_remote("10.20.1.4", "10.20.1.5")
    async with running_writer(successor):
        await successor.settle()
        await successor.advance(9.0)
        assert harness.written == ["10.20.1.4"]
        assert successor.planner.problems() == []
        successor.known.add("fjord")
        successor.set_remote("10.20.1.6")
        await successor.heartbeat("fjord")
        assert harness.written == ["10.20.1.6"]


async def test_journaled_state_removes_no_endpoint_before_a_heartbeat(
    harness: WriterHarness,
) -> None:
    harness.set_remote("10.20.1.4", "10.20.1.5")
    await harness.settle()
    successor = await restarted(harness)
    successor.known.add("fjord")
    successor.set_remote("10.20.1.4")
    async with running_writer(successor):
        await successor.advance(9.0)
        await successor.settle()
        assert harness.written == ["10.20.1.4", "10.20.1.5"]
        await successor.heartbeat("fjord")
        assert harness.written == ["10.20.1.4"]


@pytest.mark.parametrize("written", [[], ["10.20.1.4"]])
async def test_journaled_endpoints_of_a_silent_cluster_are_written_only_if_it_has_no_slices(
    harness, written
):
    """A former leader's journal can be much older than the slices."""
    harness.set_remote(*written)
    await harness.settle()
    successor = await restarted(harness)
    successor.set_remote("10.20.1.5")
    async with running_writer(successor):
        await successor.advance(10.0)
        assert harness.written == (written or ["10.20.1.5"])
        (problem,) = successor.planner.problems()
        assert problem.code == "view_unconfirmed"
        successor.known.add("fjord")
        successor.set_remote("10.20.1.4", "10.20.1.5")
        await successor.heartbeat("fjord")
        assert sorted(harness.written) == ["10.20.1.4", "10.20.1.5"]
        assert successor.planner.problems() == []


async def test_the_withdraw_policy_applies_to_a_cluster_silent_since_startup() -> None:
    async with running_writer(WriterHarness(Policy.WITHDRAW, withdraw_last=True)) as harness:
        await import_from_fjord(harness)
        successor = WriterHarness(
            Policy.WITHDRAW, withdraw_last=True, cluster=harness.cluster, stored=("fjord",)
        )
        successor.known.clear()
        successor.view = harness.view
        successor.fresh_at = {"fjord": None}
        async with running_writer(successor):
            await successor.advance(599.0)
            assert harness.conditions == UP
            await successor.advance(1.0)
            assert harness.written == []


# ---- Mass withdrawals ----------------------------------------------------------------------------


async def return_from_stale(harness: WriterHarness, *addresses: str) -> None:
    """Let fjord export eight addresses, go stale, and return with ``addresses``."""
    harness.set_remote(*(f"10.20.1.{n}" for n in range(1, 9)))
    await harness.heartbeat("fjord")
    await harness.settle()
    await harness.advance(60.0)
    harness.set_remote(*addresses)
    await harness.heartbeat("fjord")
    await harness.settle()


async def test_a_mass_withdrawal_after_staleness_waits_for_steady_heartbeats(
    harness: WriterHarness,
) -> None:
    await return_from_stale(harness, "10.20.1.1", "10.20.1.2", "10.20.1.9")
    assert len(harness.written) == 9, "additions are written, removals are deferred"
    (problem,) = harness.planner.problems()
    assert problem.code == "withdrawal_held"
    assert "6 of 9 of shop/cart" in problem.message
    await harness.advance(14.9, "fjord")
    assert len(harness.written) == 9
    await harness.advance(0.1, "fjord")
    assert sorted(harness.written) == ["10.20.1.1", "10.20.1.2", "10.20.1.9"]
    assert harness.planner.problems() == []


async def test_probing_another_cluster_does_not_change_a_deferred_withdrawal(harness):
    await return_from_stale(harness, "10.20.1.1")
    (held,) = harness.planner.withdrawals.held
    ProbeSource(harness.planner.router).probeable("tundra", CART)
    assert harness.planner.withdrawals.held == [held]


async def test_release_applies_a_deferred_withdrawal(harness: WriterHarness) -> None:
    await return_from_stale(harness)
    assert len(harness.written) == 8
    assert harness.planner.release("tundra", None) == []
    expected = {"service": "shop/cart", "cluster": "fjord", "removed": 8, "written": 8}
    assert harness.planner.release("fjord", CART) == [expected]
    await harness.drain_queue()
    assert harness.written == []
    assert harness.planner.withdrawals.held == []


async def test_a_withdrawal_is_not_deferred_if_it_is_small_or_the_cluster_is_fresh(
    harness: WriterHarness,
) -> None:
    await return_from_stale(harness, *(f"10.20.1.{n}" for n in range(1, 5)))
    assert len(harness.written) == 4
    await harness.advance(90.0, "fjord")
    harness.view.clear()
    await harness.settle()
    assert harness.written == []


# ---- Drains, weights and stale policy decisions --------------------------------------------------


def ready(harness: WriterHarness) -> list[str]:
    return sorted(address for address, is_ready, _, _ in harness.conditions if is_ready)


async def test_a_drained_cluster_is_written_as_neither_ready_nor_serving_until_undrained() -> None:
    async with running_writer(WriterHarness()) as harness:
        harness.known.add("tundra")
        harness.set_remote("10.20.1.4", "10.20.1.5")
        harness.set_remote("10.40.1.4", cluster="tundra")
        await harness.settle()
        await harness.decide(("drain", Subject("fjord"), "drained"))
        assert ready(harness) == ["10.40.1.4"]
        assert ("10.20.1.4", False, False, False) in harness.conditions
        before = harness.counters()
        await harness.settle()
        assert harness.counters() == before, "a second pass writes nothing"
        await harness.decide(("drain", Subject("fjord"), "undrained"))
        assert ready(harness) == ["10.20.1.4", "10.20.1.5", "10.40.1.4"]


async def test_the_last_ready_endpoints_are_drained_only_by_drain_last() -> None:
    async with running_writer(WriterHarness()) as harness:
        harness.set_remote("10.20.1.4", "10.20.1.5")
        await harness.settle()
        await harness.decide(("drain", Subject("fjord"), "drained"))
        assert ready(harness) == ["10.20.1.4", "10.20.1.5"]
        harness.ready_here = True
        await harness.settle()
        assert ready(harness) == [], "local endpoints are ready, so these are not the last"
        harness.ready_here = False
        await harness.settle()
        assert ready(harness) == ["10.20.1.4", "10.20.1.5"]
        await harness.decide(("drain", Subject("fjord", "shop", "cart"), "drained-last"))
        assert ready(harness) == []
        assert len(harness.written) == 2


async def test_a_weight_keeps_that_percentage_of_endpoints_ready_and_a_drain_overrides_it() -> None:
    async with running_writer(WriterHarness()) as harness:
        harness.known.add("tundra")
        harness.set_remote(*(f"10.20.1.{n}" for n in range(1, 11)))
        harness.set_remote("10.40.1.4", cluster="tundra")
        await harness.decide(("weight", Subject("fjord"), 30))
        assert len(ready(harness)) == 4
        await harness.decide(
            ("weight", Subject("fjord"), 30), ("drain", Subject("fjord"), "drained")
        )
        assert ready(harness) == ["10.40.1.4"]


async def test_a_stale_policy_decision_overrides_the_configured_policy() -> None:
    async with running_writer(WriterHarness(Policy.KEEP)) as harness:
        await harness.decide(("stale", Subject("", "shop", "cart"), "not-ready"))
        await import_from_fjord(harness)
        await harness.advance(60.0)
        assert harness.conditions == DOWN
        await harness.decide(("stale", Subject("", "shop", "cart"), "keep"))
        assert harness.conditions == UP
