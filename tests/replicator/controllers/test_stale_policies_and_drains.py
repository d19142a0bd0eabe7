"""Planning: stale policies, drains, weights and held withdrawals."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.origins.decisions import Subject
from replicator.routing.staleness import Policy
from tests.support.importing import CART, Bed, at_work


@pytest.fixture
async def bed() -> AsyncIterator[Bed]:
    async with at_work(Bed()) as made:
        yield made


async def test_nothing_of_a_cluster_is_deleted_before_its_state_is_known(bed: Bed) -> None:
    bed.offer("10.20.1.4")
    await bed.settle()
    bed.view.clear()
    bed.known.clear()
    await bed.settle()
    assert bed.written == ["10.20.1.4"]
    bed.known.add("fjord")
    await bed.settle()
    assert bed.written == []


# ---- clusters that fell silent -------------------------------------------------------------------

UP = {("10.20.1.4", True, True, False), ("10.20.1.5", True, True, False)}
DOWN = {(address, False, False, terminating) for address, _, _, terminating in UP}


async def heard(bed: Bed, *, ready_here: bool = True) -> None:
    """Let fjord offer two endpoints and be heard."""
    bed.offer("10.20.1.4", "10.20.1.5")
    bed.ready_here = ready_here
    await bed.hear("fjord")
    await bed.settle()
    await bed.hear("fjord")
    assert bed.conditions == UP


async def test_c49_kept_by_default_however_long_the_silence(bed: Bed) -> None:
    await heard(bed)
    await bed.pass_by(86_400.0)
    await bed.settle()
    assert bed.conditions == UP
    await bed.hear("fjord")
    assert bed.counters() == {"create": 1}


async def test_c49_not_ready_after_a_while_and_back_exactly_as_it_was() -> None:
    async with at_work(Bed(Policy.NOT_READY)) as bed:
        await heard(bed)
        before = bed.cluster.owned(CART)
        await bed.pass_by(59.0)
        assert bed.conditions == UP
        await bed.pass_by(1.0)
        assert bed.conditions == DOWN
        await bed.pass_by(86_400.0)
        await bed.settle()
        assert bed.counters() == {"create": 1, "update": 1}
        await bed.hear("fjord")
        assert bed.conditions == DOWN, "one sign may be an old one"
        await bed.hear("fjord")
        after = bed.cluster.owned(CART)
        strip = ("resourceVersion", "generation")
        for manifest in (*before, *after):
            for name in strip:
                manifest["metadata"].pop(name, None)
        assert after == before
        await bed.pass_by(300.0, "fjord")
        await bed.settle()
        assert bed.counters() == {"create": 1, "update": 2}


async def test_terminating_is_told_also_of_a_silent_cluster() -> None:
    async with at_work(Bed(Policy.NOT_READY)) as bed:
        bed.ready_here = True
        ports = (Port("http", 8080),)
        bed.view["fjord"] = [
            Endpoint("10.20.1.4", ports, ready=False, serving=True, terminating=True)
        ]
        await bed.hear("fjord")
        await bed.settle()
        await bed.pass_by(60.0)
        assert bed.conditions == {("10.20.1.4", False, False, True)}


async def test_c49_withdrawn_once_the_time_is_over_and_written_again_when_heard() -> None:
    async with at_work(Bed(Policy.WITHDRAW)) as bed:
        bed.known.add("tundra")
        bed.offer("10.40.1.4", cluster="tundra")
        await heard_both(bed)
        await bed.pass_by(599.0, "tundra")
        assert bed.written == ["10.20.1.4", "10.20.1.5", "10.40.1.4"]
        await bed.pass_by(1.0, "tundra")
        assert bed.written == ["10.40.1.4"]
        await bed.hear("fjord", "tundra")
        await bed.hear("fjord", "tundra")
        assert bed.written == ["10.20.1.4", "10.20.1.5", "10.40.1.4"]
        assert bed.counters() == {"create": 3, "delete": 1}


async def heard_both(bed: Bed) -> None:
    """Let fjord offer too, and both be heard."""
    bed.offer("10.20.1.4", "10.20.1.5")
    for _ in range(2):
        await bed.hear("fjord", "tundra")
    await bed.settle()


@pytest.mark.parametrize("policy", [Policy.NOT_READY, Policy.WITHDRAW])
async def test_the_last_endpoints_of_a_service_are_not_withdrawn(policy) -> None:
    async with at_work(Bed(policy)) as bed:
        await heard(bed, ready_here=False)
        await bed.pass_by(86_400.0)
        assert bed.conditions == UP
        assert bed.counters() == {"create": 1}


async def test_the_last_endpoints_go_when_that_is_wanted() -> None:
    async with at_work(Bed(Policy.WITHDRAW, withdraw_last=True)) as bed:
        await heard(bed)
        await bed.pass_by(600.0)
        assert bed.written == []


async def test_withdrawn_endpoints_are_back_when_nothing_else_is_left() -> None:
    async with at_work(Bed(Policy.WITHDRAW)) as bed:
        bed.known.add("tundra")
        bed.offer("10.40.1.4", cluster="tundra")
        await heard_both(bed)
        await bed.pass_by(600.0, "tundra")
        assert bed.written == ["10.40.1.4"]
        del bed.view["tundra"]
        await bed.settle()
        assert bed.written == ["10.20.1.4", "10.20.1.5"]


async def test_c79_a_restart_neither_brings_a_silent_cluster_back_nor_turns_another_down() -> None:
    async with at_work(Bed(Policy.NOT_READY)) as bed:
        bed.known.add("tundra")
        await heard(bed)
        await bed.pass_by(60.0)
        bed.offer("10.40.1.4", cluster="tundra")
        await bed.settle()
        before = bed.counters()
        down = bed.conditions
        assert down == DOWN | {("10.40.1.4", True, True, False)}

        again = Bed(Policy.NOT_READY, cluster=bed.cluster)
        again.view, again.known, again.current = bed.view, bed.known, False
        again.fresh_at = {"fjord": None, "tundra": None}
        async with at_work(again):
            await again.review()
            await again.settle()
            await again.pass_by(100.0)
            assert bed.conditions == down
            again.current = True
            await again.hear("tundra")
            await again.hear("tundra")
            assert again.counters() == {}
            assert bed.conditions == down
            again.offer("10.40.1.5", cluster="tundra")
            await again.settle()
            assert ("10.40.1.5", True, True, False) in bed.conditions
            assert bed.conditions >= DOWN
        assert bed.counters() == before


async def test_nothing_is_deleted_of_a_cluster_of_which_nothing_is_sure() -> None:
    async with at_work(Bed(Policy.NOT_READY)) as bed:
        await heard(bed)
        again = Bed(Policy.NOT_READY, cluster=bed.cluster)
        again.fresh_at = {"fjord": None}
        async with at_work(again):
            await again.review()
            await again.settle()
            assert again.conditions == UP
            await again.hear("fjord")
            await again.hear("fjord")
            assert again.written == [], "its service is found by what is written of it"


async def test_only_the_services_of_the_cluster_are_looked_at() -> None:
    made = Bed(Policy.NOT_READY)
    touched: list[ServiceKey] = []
    made.planning.router.subscribe(touched.extend)
    other = ServiceKey("shop", "other")
    services = {"fjord": {CART}, "tundra": {other}}
    made.others.services_of = services.__getitem__
    now = made.clock.monotonic()
    for heard in (None, now, now + 1):
        made.fresh_at.update({"fjord": heard, "tundra": heard})
        made.planning.review()
    assert set(touched) == {CART, other}
    touched.clear()
    made.clock.advance(61.0)
    made.fresh_at.update({"fjord": now + 1, "tundra": now + 60})
    made.planning.review()
    assert touched == [CART]
    made.clock.set_wall_ns(0)
    made.planning.review()
    assert touched == [CART]


async def restarted(bed: Bed) -> Bed:
    """Another life over what ``bed`` wrote, in which fjord is stored and not heard yet."""
    again = Bed(cluster=bed.cluster, stored=("fjord",))
    again.known.clear()
    again.fresh_at = {"fjord": None}
    return again


async def test_p22_what_is_stored_is_not_written_anew_before_its_cluster_is_heard(bed: Bed) -> None:
    bed.offer("10.20.1.4", "10.20.1.5")
    bed.offer("10.20.1.4")
    await bed.settle()
    again = await restarted(bed)
    again.offer("10.20.1.4", "10.20.1.5")
    async with at_work(again):
        await again.settle()
        await again.pass_by(9.0)
        assert bed.written == ["10.20.1.4"]
        assert again.planning.problems() == []
        again.known.add("fjord")
        again.offer("10.20.1.6")
        await again.hear("fjord")
        assert bed.written == ["10.20.1.6"]


async def test_nothing_that_was_not_heard_is_taken_away_whatever_may_be_deleted(bed: Bed) -> None:
    bed.offer("10.20.1.4", "10.20.1.5")
    await bed.settle()
    again = await restarted(bed)
    again.known.add("fjord")
    again.offer("10.20.1.4")
    async with at_work(again):
        await again.pass_by(9.0)
        await again.settle()
        assert bed.written == ["10.20.1.4", "10.20.1.5"]
        await again.hear("fjord")
        assert bed.written == ["10.20.1.4"]


@pytest.mark.parametrize("written", [[], ["10.20.1.4"]])
async def test_the_journal_of_an_unheard_cluster_is_used_only_without_slices(bed, written):
    """A former leader's journal can be much older than the slices."""
    bed.offer(*written)
    await bed.settle()
    again = await restarted(bed)
    again.offer("10.20.1.5")
    async with at_work(again):
        await again.pass_by(10.0)
        assert bed.written == (written or ["10.20.1.5"])
        (problem,) = again.planning.problems()
        assert problem["code"] == "view_unconfirmed"
        again.known.add("fjord")
        again.offer("10.20.1.4", "10.20.1.5")
        await again.hear("fjord")
        assert sorted(bed.written) == ["10.20.1.4", "10.20.1.5"]
        assert again.planning.problems() == []


async def test_a_policy_withdraws_what_was_not_heard_in_this_life() -> None:
    async with at_work(Bed(Policy.WITHDRAW, withdraw_last=True)) as bed:
        await heard(bed)
        again = Bed(Policy.WITHDRAW, withdraw_last=True, cluster=bed.cluster, stored=("fjord",))
        again.known.clear()
        again.view = bed.view
        again.fresh_at = {"fjord": None}
        async with at_work(again):
            await again.pass_by(599.0)
            assert bed.conditions == UP
            await again.pass_by(1.0)
            assert bed.written == []


# ---- mass withdrawals ----------------------------------------------------------------------------


async def back_after_a_silence(bed: Bed, *addresses: str) -> None:
    """Fjord offers eight addresses, falls silent, and comes back with these."""
    bed.offer(*(f"10.20.1.{n}" for n in range(1, 9)))
    await bed.hear("fjord")
    await bed.settle()
    await bed.pass_by(60.0)
    bed.offer(*addresses)
    await bed.hear("fjord")
    await bed.settle()


async def test_a_mass_withdrawal_after_a_silence_is_held_back_until_its_cluster_was_heard_a_while(
    bed: Bed,
) -> None:
    await back_after_a_silence(bed, "10.20.1.1", "10.20.1.2", "10.20.1.9")
    assert len(bed.written) == 9, "what is new is written, nothing is taken away"
    (problem,) = bed.planning.problems()
    assert problem["code"] == "withdrawal_held"
    assert "6 of 9 of shop/cart" in problem["message"]
    await bed.pass_by(14.9, "fjord")
    assert len(bed.written) == 9
    await bed.pass_by(0.1, "fjord")
    assert sorted(bed.written) == ["10.20.1.1", "10.20.1.2", "10.20.1.9"]
    assert bed.planning.problems() == []


async def test_probing_another_cluster_does_not_change_a_deferred_withdrawal(bed):
    await back_after_a_silence(bed, "10.20.1.1")
    (held,) = bed.planning.withdrawals.held
    bed.planning.router.probeable("tundra", CART)
    assert bed.planning.withdrawals.held == [held]


async def test_an_operator_lets_a_mass_withdrawal_go(bed: Bed) -> None:
    await back_after_a_silence(bed)
    assert len(bed.written) == 8
    assert bed.planning.release("tundra", None) == []
    told = {"service": "shop/cart", "cluster": "fjord", "removed": 8, "written": 8}
    assert bed.planning.release("fjord", CART) == [told]
    await bed.quiet()
    assert bed.written == []
    assert bed.planning.withdrawals.held == []


async def test_few_of_many_go_at_once_after_a_silence_and_all_do_without_one(bed: Bed) -> None:
    await back_after_a_silence(bed, *(f"10.20.1.{n}" for n in range(1, 5)))
    assert len(bed.written) == 4
    await bed.pass_by(90.0, "fjord")
    bed.view.clear()
    await bed.settle()
    assert bed.written == []


# ---- drains, weights, stale policies that were decided -----------------------------------------


def ready(bed: Bed) -> list[str]:
    return sorted(address for address, is_ready, _, _ in bed.conditions if is_ready)


async def test_a_drained_cluster_is_written_as_neither_ready_nor_serving_until_undrained() -> None:
    async with at_work(Bed()) as bed:
        bed.known.add("tundra")
        bed.offer("10.20.1.4", "10.20.1.5")
        bed.offer("10.40.1.4", cluster="tundra")
        await bed.settle()
        await bed.decide(("drain", Subject("fjord"), "drained"))
        assert ready(bed) == ["10.40.1.4"]
        assert ("10.20.1.4", False, False, False) in bed.conditions
        before = bed.counters()
        await bed.settle()
        assert bed.counters() == before, "a second pass writes nothing"
        await bed.decide(("drain", Subject("fjord"), "undrained"))
        assert ready(bed) == ["10.20.1.4", "10.20.1.5", "10.40.1.4"]


async def test_the_last_ready_endpoints_are_drained_only_when_that_is_wanted() -> None:
    async with at_work(Bed()) as bed:
        bed.offer("10.20.1.4", "10.20.1.5")
        await bed.settle()
        await bed.decide(("drain", Subject("fjord"), "drained"))
        assert ready(bed) == ["10.20.1.4", "10.20.1.5"]
        bed.ready_here = True
        await bed.settle()
        assert ready(bed) == [], "our own are ready, so these are not the last"
        bed.ready_here = False
        await bed.settle()
        assert ready(bed) == ["10.20.1.4", "10.20.1.5"]
        await bed.decide(("drain", Subject("fjord", "shop", "cart"), "drained-last"))
        assert ready(bed) == []
        assert len(bed.written) == 2


async def test_a_weight_leaves_its_share_ready_and_a_drain_goes_before_it() -> None:
    async with at_work(Bed()) as bed:
        bed.known.add("tundra")
        bed.offer(*(f"10.20.1.{n}" for n in range(1, 11)))
        bed.offer("10.40.1.4", cluster="tundra")
        await bed.decide(("weight", Subject("fjord"), 30))
        assert len(ready(bed)) == 4
        await bed.decide(("weight", Subject("fjord"), 30), ("drain", Subject("fjord"), "drained"))
        assert ready(bed) == ["10.40.1.4"]


async def test_a_stale_policy_that_was_decided_goes_before_the_configured_one() -> None:
    async with at_work(Bed(Policy.KEEP)) as bed:
        await bed.decide(("stale", Subject("", "shop", "cart"), "not-ready"))
        await heard(bed)
        await bed.pass_by(60.0)
        assert bed.conditions == DOWN
        await bed.decide(("stale", Subject("", "shop", "cart"), "keep"))
        assert bed.conditions == UP
