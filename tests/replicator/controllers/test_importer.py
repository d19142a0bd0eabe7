"""The importer: what it writes, what it waits for, and what it never deletes."""

from __future__ import annotations

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator, Callable, Sequence

import pytest
from structlog.testing import capture_logs

from clusters.errors import ClusterUnavailableError, NamespaceUnavailableError, WriteError
from clusters.model import Endpoint, Port, ServiceKey, SliceChange
from clusters.simulated import SimulatedCluster
from clusters.work_queue import WorkQueue
from replicator.controllers.importer import Importer
from replicator.controllers.silence import Silence
from replicator.controllers.visibility import Policy, Rule, Visibility
from replicator.controllers.withdrawals import Guard, Withdrawals
from replicator.origins.decisions import Rules, Setting, Subject, counting
from tests.clusters.makers import edited
from tests.support.clock import FakeClock
from tests.support.decisions import decision

CART = ServiceKey("shop", "cart")


class Bed:
    """An importer over a simulated cluster whose refusals are scripted."""

    def __init__(
        self,
        policy: Policy = Policy.KEEP,
        *,
        withdraw_last: bool = False,
        cluster: SimulatedCluster | None = None,
        stored: tuple[str, ...] = (),
    ) -> None:
        self.clock = FakeClock()
        rule = Rule(policy, 60.0, 600.0, withdraw_last)
        self.rules = Rules({})
        self.ready_here = False
        start = self.clock.monotonic()
        self.silence = Silence(start, rule.after, stored)
        self.visibility = Visibility(
            rule, start, self.silence, lambda: self.rules, lambda _: self.ready_here
        )
        self.current = True
        self.fresh_at: dict[str, float | None] = {}
        self.cluster = cluster or SimulatedCluster(
            cluster="mesa", seed=1, services=1, endpoints=1, churn=0.0, clock=self.clock
        )
        self.view: dict[str, Sequence[Endpoint]] = {}
        self.known = {"fjord"}
        self.queue: WorkQueue[ServiceKey] = WorkQueue(self.clock)
        self.leads = True
        self.importer = Importer(
            self.cluster,
            self.queue,
            lambda key: self.view if key == CART else {},
            lambda cluster: cluster in self.known,
            self.clock,
            self.visibility,
            withdrawals=Withdrawals(Guard(5, 15.0), self.silence),
            writes=lambda: self.leads,
        )

    async def decide(self, *decisions: tuple[str, Subject, Setting]) -> None:
        """Have these decisions hold, and nothing else."""
        self.rules = Rules(counting(decision(*one) for one in decisions))
        await self.settle()

    def offer(self, *addresses: str, cluster: str = "fjord") -> None:
        self.view[cluster] = edited(Endpoint(a, (Port("http", 8080),)) for a in addresses)

    @property
    def written(self) -> list[str]:
        slices = self.cluster.owned(CART)
        return [a for s in slices for e in s["endpoints"] for a in e["addresses"]]

    @property
    def conditions(self) -> set[tuple[str, bool, bool, bool]]:
        """(address, ready, serving, terminating) of everything written."""
        found = set()
        for manifest in self.cluster.owned(CART):
            for entry in manifest["endpoints"]:
                told = entry["conditions"]
                flags = (told["ready"], told["serving"], told["terminating"])
                found.add((entry["addresses"][0], *flags))
        return found

    async def settle(self) -> None:
        self.queue.add(CART)
        await self.quiet()

    async def quiet(self) -> None:
        """Let the workers finish what is queued."""
        for _ in range(20):
            await self.clock.settle()

    async def hear(self, *clusters: str) -> None:
        """A sign of life of each, and a look at what it changes."""
        self.clock.advance(0.5)
        self.fresh_at |= dict.fromkeys(clusters, self.clock.monotonic())
        await self.review()

    async def pass_by(self, seconds: float, *alive: str) -> None:
        """Time passes, in a few looks; ``alive`` give a sign of life every 30 s."""
        until = self.clock.monotonic() + seconds
        step = 30.0 if alive else max(30.0, seconds / 10)
        while self.clock.monotonic() < until:
            self.clock.advance(min(step, until - self.clock.monotonic()))
            self.fresh_at |= dict.fromkeys(alive, self.clock.monotonic())
            await self.review()

    async def review(self) -> None:
        """As the agent does with every tick."""
        self.silence.note(self.fresh_at)
        self.importer.review(lambda _: {CART}, current=self.current)
        await self.quiet()

    def counters(self) -> dict[str, int]:
        """Writes by operation."""
        prefix = "materialize_writes_total"
        found = self.importer.counters().items()
        return {name.split('"')[1]: count for name, count in found if name.startswith(prefix)}


@contextlib.asynccontextmanager
async def at_work(made: Bed) -> AsyncIterator[Bed]:
    """A bed whose importer runs."""
    running = [
        asyncio.create_task(made.cluster.run(lambda _: None, made.queue.notice)),
        asyncio.create_task(made.importer.run()),
    ]
    try:
        yield made
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


@pytest.fixture
async def bed() -> AsyncIterator[Bed]:
    async with at_work(Bed()) as made:
        yield made


async def test_what_is_offered_is_written_once(bed: Bed) -> None:
    bed.offer("10.20.1.4", "10.20.1.5")
    await bed.settle()
    assert bed.written == ["10.20.1.4", "10.20.1.5"]
    await bed.settle()
    assert bed.counters() == {"create": 1}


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


async def test_a_missing_namespace_is_waited_for_and_not_retried(bed: Bed) -> None:
    calls = []

    def refuse(change: SliceChange) -> Exception | None:
        calls.append(change)
        return NamespaceUnavailableError("no namespace shop")

    bed.cluster.refuse = refuse  # type: ignore[assignment]
    bed.offer("10.20.1.4")
    await bed.settle()
    await bed.clock.run_for(60.0)
    assert len(calls) == 1
    assert bed.importer.waiting == {CART: "namespace_unavailable"}
    bed.cluster.refuse = lambda _: None
    bed.importer.usable("other")
    await bed.quiet()
    assert bed.written == []
    bed.importer.usable(CART.namespace)
    await bed.quiet()
    assert bed.written == ["10.20.1.4"]
    assert bed.importer.waiting == {}


async def test_who_stands_by_writes_nothing_and_complains_of_nothing(bed: Bed) -> None:
    bed.cluster.refuse = lambda _: WriteError("invalid", code="refused", retryable=False)  # type: ignore[assignment, return-value]
    bed.offer("10.20.1.4")
    await bed.settle()
    assert bed.importer.failing == {CART: "invalid"}
    bed.leads = False
    await bed.settle()
    assert bed.importer.failing == bed.importer.waiting == {}
    bed.cluster.refuse = lambda _: None
    bed.offer("10.20.1.5")
    await bed.settle()
    await bed.clock.run_for(60)
    assert bed.written == []
    assert bed.importer.counters()["materialize_conflicts_total"] == 0
    bed.leads = True
    await bed.settle()
    assert bed.written == ["10.20.1.5"]


async def test_a_term_that_ends_between_two_writes_leaves_the_second_to_the_next(
    bed: Bed,
) -> None:
    def lose(_: SliceChange) -> None:
        bed.leads = False

    bed.cluster.refuse = lose
    bed.known.add("tundra")
    bed.offer("10.20.1.4")
    bed.offer("10.30.1.4", cluster="tundra")
    await bed.settle()
    assert len(bed.written) == 1
    bed.leads, bed.cluster.refuse = True, lambda _: None
    await bed.settle()
    assert sorted(bed.written) == ["10.20.1.4", "10.30.1.4"]


async def test_an_unavailable_cluster_is_tried_again_after_a_back_off(bed: Bed) -> None:
    refusals = [ClusterUnavailableError("down"), ClusterUnavailableError("down")]
    bed.cluster.refuse = lambda _: refusals.pop() if refusals else None  # type: ignore[assignment, return-value]
    bed.offer("10.20.1.4")
    await bed.settle()
    assert bed.importer.failing == {CART: "down"}
    await bed.clock.run_for(1.0)
    assert bed.written == ["10.20.1.4"]
    assert bed.importer.failing == {}


@pytest.mark.parametrize(
    "why", [ClusterUnavailableError("down"), WriteError("exceeded quota", retryable=True)]
)
async def test_what_was_refused_for_hours_is_written_within_a_minute_of_its_end(
    bed: Bed, why: Exception
) -> None:
    """It took a quarter of an hour: the longer the API server was away, the longer after it."""
    bed.cluster.refuse = lambda _: why  # type: ignore[assignment, return-value]
    bed.offer("10.20.1.4")
    await bed.settle()
    await bed.clock.run_for(2 * 3600.0)
    assert bed.written == []
    bed.cluster.refuse = lambda _: None
    await bed.clock.run_for(61.0)
    assert bed.written == ["10.20.1.4"]


async def test_a_refusal_is_told_with_its_cure_and_logged_once(bed: Bed) -> None:
    denied = WriteError("no label team", cure="add it", code="write_denied", retryable=True)
    bed.cluster.refuse = lambda _: denied  # type: ignore[assignment, return-value]
    bed.offer("10.20.1.4")
    with capture_logs() as lines:
        await bed.settle()
        await bed.clock.run_for(60)
    (problem,) = bed.importer.problems()
    assert problem["message"] == "shop/cart is not written: no label team; add it"
    assert [line["event"] for line in lines].count("write_refused") == 1
    assert bed.importer.counters()['materialize_errors_total{reason="write_denied"}'] > 3


async def test_one_refused_object_does_not_stop_the_others(bed: Bed) -> None:
    def refuse(change: SliceChange) -> WriteError | None:
        if "fjord" in str(change.manifest):
            return WriteError("invalid", code="refused", retryable=False)
        return None

    bed.cluster.refuse = refuse
    bed.offer("10.20.1.4")
    bed.offer("10.40.1.4", cluster="tundra")
    await bed.settle()
    assert bed.written == ["10.40.1.4"]
    assert bed.importer.failing == {CART: "invalid"}
    assert bed.importer.counters()['materialize_errors_total{reason="refused"}'] == 1
    await bed.clock.run_for(60.0)
    assert bed.importer.counters()['materialize_errors_total{reason="refused"}'] == 1


async def test_a_conflict_is_planned_again_from_what_is_there(bed: Bed) -> None:
    refusals = [WriteError("conflict", code="conflict", retryable=True)]
    bed.cluster.refuse = lambda _: refusals.pop() if refusals else None
    bed.offer("10.20.1.4")
    await bed.settle()
    await bed.clock.run_for(1.0)
    assert bed.written == ["10.20.1.4"]


# ---- clusters that fell silent -------------------------------------------------------------------

UP = {("10.20.1.4", True, True, False), ("10.20.1.5", True, True, False)}
DOWN = {(address, False, False, terminating) for address, _, _, terminating in UP}


async def heard(bed: Bed) -> None:
    """Let fjord offer two endpoints and be heard."""
    bed.offer("10.20.1.4", "10.20.1.5")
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


async def test_the_last_endpoints_of_a_service_are_not_withdrawn() -> None:
    async with at_work(Bed(Policy.WITHDRAW)) as bed:
        await heard(bed)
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
            now = again.clock.monotonic()
            for at in (now, now + 1):
                again.silence.note({"fjord": at})
                again.importer.review(lambda _: (), current=True)
            await again.quiet()
            assert again.written == [], "its service is found by what is written of it"


async def test_only_the_services_of_the_cluster_are_looked_at() -> None:
    made = Bed(Policy.NOT_READY)
    touched: list[ServiceKey] = []
    made.queue.add = lambda key, _: touched.append(key)  # type: ignore[method-assign]
    other = ServiceKey("shop", "other")
    services = {"fjord": {CART}, "tundra": {other}}
    now = made.clock.monotonic()
    for heard in (None, now, now + 1):
        made.silence.note({"fjord": heard, "tundra": heard})
        made.importer.review(services.__getitem__, current=True)
    assert set(touched) == {CART, other}
    touched.clear()
    made.clock.advance(61.0)
    made.silence.note({"fjord": now + 1, "tundra": now + 60})
    made.importer.review(services.__getitem__, current=True)
    assert touched == [CART]
    made.clock.set_wall_ns(0)
    made.importer.review(services.__getitem__, current=True)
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
        assert again.importer.problems() == []
        again.known.add("fjord")
        again.offer("10.20.1.6")
        await again.hear("fjord")
        assert bed.written == ["10.20.1.6"]
        assert not again.importer.reviews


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


async def test_without_a_word_it_is_written_in_doubt_and_nothing_is_taken_away(bed: Bed) -> None:
    bed.offer("10.20.1.4")
    await bed.settle()
    again = await restarted(bed)
    again.offer("10.20.1.5")
    async with at_work(again):
        await again.pass_by(10.0)
        assert bed.written == ["10.20.1.4", "10.20.1.5"]
        (problem,) = again.importer.problems()
        assert problem["code"] == "view_unconfirmed"
        again.known.add("fjord")
        again.offer("10.20.1.4")
        await again.hear("fjord")
        assert bed.written == ["10.20.1.4"]
        assert again.importer.problems() == []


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


# ---- others who change what we write -----------------------------------------------------------


def _edited(bed: Bed) -> None:
    (manifest,) = bed.cluster.owned(CART)
    edited = copy.deepcopy(manifest)
    edited["endpoints"][0]["addresses"] = ["10.66.6.6"]
    edited["metadata"]["annotations"]["tool.example/at"] = str(bed.clock.monotonic())
    bed.cluster.put(edited)


def _unlabelled(bed: Bed) -> None:
    (manifest,) = bed.cluster.owned(CART)
    bare = copy.deepcopy(manifest)
    bare["metadata"]["labels"] = {}
    bed.cluster.put(bare)


def _deleted(bed: Bed) -> None:
    (manifest,) = bed.cluster.owned(CART)
    bed.cluster.remove("EndpointSlice", "shop", manifest["metadata"]["name"])


@pytest.mark.parametrize("undo", [_edited, _unlabelled, _deleted])
async def test_c76_what_others_do_is_undone_at_once_and_a_fighter_is_met_ever_more_seldom(
    bed: Bed, undo: Callable[[Bed], None]
) -> None:
    bed.offer("10.20.1.4")
    await bed.settle()
    before = bed.cluster.owned(CART)[0]
    undo(bed)
    await bed.quiet()
    await bed.clock.run_for(0.1)
    (after,) = bed.cluster.owned(CART)
    assert bed.written == ["10.20.1.4"]
    assert after["metadata"]["labels"] == before["metadata"]["labels"]
    assert bed.importer.counters()["materialize_conflicts_total"] == 1
    assert bed.importer.problems() == []
    for _ in range(300):
        if bed.written:
            undo(bed)
        await bed.clock.run_for(0.1)
    writes = sum(bed.counters().values())
    assert writes < 15, "ten times a second for 30 s"
    assert [one["code"] for one in bed.importer.problems()] == ["write_undone"]
    bed.offer("10.20.1.5")
    await bed.settle()
    assert "10.20.1.5" in bed.written, "what is new never waits"
    await bed.clock.run_for(400.0)
    undo(bed)
    await bed.clock.run_for(0.1)
    assert bed.written == ["10.20.1.5"], "after a while of peace it is the first time again"
    assert bed.importer.problems() == []


# ---- a consumer that never answers -------------------------------------------------------------


class Stuck(SimulatedCluster):
    """A cluster whose writes of fjord's slices never return."""

    hangs = True

    async def apply(self, change: SliceChange) -> None:
        if self.hangs and "fjord" in change.name:
            await asyncio.get_running_loop().create_future()
        await super().apply(change)


async def test_p43_a_write_that_never_returns_ends_at_its_deadline_and_stops_nobody_else() -> None:
    clock = FakeClock()
    cluster = Stuck(cluster="mesa", seed=1, services=1, endpoints=1, churn=0.0, clock=clock)
    made = Bed(cluster=cluster)
    keys = [ServiceKey("shop", f"svc-{number}") for number in range(10)]
    made.offer("10.20.1.4")
    views = dict.fromkeys(keys, made.view)
    made.importer._view = lambda key: views.get(key, {})
    other = ServiceKey("shop", "other")
    views[other] = {"tundra": [Endpoint("10.40.1.4", (Port("http", 8080),))]}
    async with at_work(made):
        for key in (*keys, other):
            made.queue.add(key)
        await made.clock.run_for(60.0)
        assert len(cluster.owned(other)) == 1
        assert "no answer" in made.importer.failing[keys[0]]
        assert made.importer.counters()['materialize_errors_total{reason="timeout"}'] >= 10
        cluster.hangs = False
        await made.clock.run_for(60.0)
        assert [len(cluster.owned(key)) for key in keys] == [1] * 10
        assert made.importer.failing == {}


async def test_no_cluster_is_blamed_for_what_waits_until_ours_is_listed() -> None:
    made = Bed()
    listed = asyncio.Event()
    made.cluster.wait_synced = listed.wait  # type: ignore[assignment, method-assign]
    made.offer("10.20.1.4")
    async with at_work(made):
        made.queue.add_all([CART], "fjord")
        await made.clock.run_for(60.0)
        assert made.queue.waits()["fjord"][1] >= 60.0
        assert made.importer.problems() == []
        listed.set()
        await made.quiet()
        assert made.written == ["10.20.1.4"]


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
    (problem,) = bed.importer.problems()
    assert problem["code"] == "withdrawal_held"
    assert "6 of 9 of shop/cart" in problem["message"]
    await bed.pass_by(14.9, "fjord")
    assert len(bed.written) == 9
    await bed.pass_by(0.1, "fjord")
    assert sorted(bed.written) == ["10.20.1.1", "10.20.1.2", "10.20.1.9"]
    assert bed.importer.problems() == []


async def test_an_operator_lets_a_mass_withdrawal_go(bed: Bed) -> None:
    await back_after_a_silence(bed)
    assert len(bed.written) == 8
    assert bed.importer.release("tundra", None) == []
    told = {"service": "shop/cart", "cluster": "fjord", "removed": 8, "written": 8}
    assert bed.importer.release("fjord", CART) == [told]
    await bed.quiet()
    assert bed.written == []
    assert bed.importer.withdrawals.held == []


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


async def test_a_drained_cluster_is_written_as_not_ready_and_serving_until_undrained() -> None:
    async with at_work(Bed()) as bed:
        bed.known.add("tundra")
        bed.offer("10.20.1.4", "10.20.1.5")
        bed.offer("10.40.1.4", cluster="tundra")
        await bed.settle()
        await bed.decide(("drain", Subject("fjord"), "drained"))
        assert ready(bed) == ["10.40.1.4"]
        assert ("10.20.1.4", False, True, False) in bed.conditions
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
        assert not bed.importer.reviews
        await bed.decide(("stale", Subject("", "shop", "cart"), "not-ready"))
        assert bed.importer.reviews
        await heard(bed)
        await bed.pass_by(60.0)
        assert bed.conditions == DOWN
        await bed.decide(("stale", Subject("", "shop", "cart"), "keep"))
        assert bed.conditions == UP


class Noting(SimulatedCluster):
    """Keeps whether each write was patient."""

    patient: tuple[bool, ...] = ()

    async def apply(self, change: SliceChange) -> None:
        self.patient += (change.patient,)
        await super().apply(change)


async def test_a_restart_of_a_large_service_is_written_by_turns_and_lets_others_pass() -> None:
    cluster = Noting(cluster="mesa", seed=1, services=1, endpoints=1, churn=0.0, clock=FakeClock())
    old, new = ([f"10.{net}.{n // 100}.{n % 100 + 1}" for n in range(900)] for net in (20, 21))
    async with at_work(Bed(cluster=cluster)) as made:
        made.offer(*old)
        await made.settle()
        cluster.patient = ()
        made.offer(*new)
        await made.settle()
        assert sorted(made.written) == sorted(new)
        assert cluster.patient == (*[True] * 8, False)


async def test_the_turns_of_a_large_service_do_not_use_up_its_back_off(bed: Bed) -> None:
    """Each turn failed at once: after a moment's outage 10,000 endpoints waited for 20 s."""
    old, new = ([f"10.{net}.{n // 100}.{n % 100 + 1}" for n in range(2500)] for net in (20, 21))
    bed.offer(*old)
    await bed.settle()
    bed.cluster.refuse = lambda _: WriteError("away", retryable=True)
    bed.offer(*new)
    await bed.settle()
    bed.cluster.refuse = lambda _: None
    bed.clock.advance(0.015)
    await bed.quiet()
    assert set(bed.written) == set(new)
