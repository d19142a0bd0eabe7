"""Long schedules find the bugs that need three writers, in types of every kind."""

from dataclasses import replace
from functools import partial
from itertools import count
from operator import or_

import pytest
from hypothesis import strategies as st

from crdt.testing import (
    Budget,
    Crdt,
    Delta,
    Do,
    Restart,
    Save,
    check,
    check_laws,
    examine,
    operation,
)
from crdt.testing import long_runs as long
from crdt.testing.arguments import drawn
from crdt.testing.correct import g_set
from crdt.testing.meanings import everything_added
from crdt.testing.network import Network
from crdt.testing.search import _Search
from testbed.specimens import deep_messages, deep_untuned, three_writers
from testbed.specimens.first_breach import first_breach
from testbed.specimens.restarts import forked_past
from testbed.specimens.three_writers import (
    THREE_WRITERS,
    early_stop,
    pairwise_cycles,
    single_tie,
    stale_undo,
)

pytestmark = pytest.mark.extended


def name(make):
    return make.__name__


@pytest.fixture
def only_long(monkeypatch):
    monkeypatch.setattr(check, "generated", lambda *_: iter(()))


@pytest.mark.slow
@pytest.mark.parametrize("make", THREE_WRITERS, ids=name)
def test_the_defaults_find_a_bug_of_three_writers_on_every_seed(make):
    assert all(first_breach(make(), Budget(seed=seed)) for seed in range(5))


@pytest.mark.slow
@pytest.mark.parametrize("make", THREE_WRITERS, ids=name)
def test_the_defaults_pass_the_twin_and_find_nothing_with_two_writers(make):
    check_laws(make(bug=False))
    check_laws(make(), budget=Budget(examples=400, replicas=2))


@pytest.mark.slow
@pytest.mark.usefixtures("only_long")
@pytest.mark.parametrize("make", THREE_WRITERS, ids=name)
def test_a_long_failure_shrinks_to_a_few_operations_of_three_writers(make):
    law = first_breach(make(), Budget()).law.name
    schedule = examine(make(), laws=law)[0].report.schedule
    does = [event for event in schedule.events if isinstance(event, Do)]
    assert len(does) <= 10
    assert {do.replica for do in does} == {0, 1, 2}
    assert not examine(make(), schedule, laws=law)[0].held
    check_laws(make(bug=False), schedule)


@pytest.mark.usefixtures("only_long")
@pytest.mark.parametrize(
    ("make", "law"),
    [
        (single_tie, "operation convergence"),
        (stale_undo, "delta convergence"),
        (pairwise_cycles, "invariant"),
        (deep_untuned.criss_cross, "meaning"),
        (deep_messages.single_pass, "operation convergence"),
        (deep_messages.overtaking_remove, "operation convergence"),
        (deep_messages.short_memory, "operation convergence"),
    ],
)
def test_long_schedules_alone_find_a_bug_that_their_schedule_replays(make, law):
    crdt = make()
    laws = [one for one in check.run_laws(crdt) if one.name == law]
    pools = drawn(crdt, 30, 0)
    breach = next(check.searched(crdt, laws, pools, Budget()))
    assert breach.law.holds(crdt, breach.schedule) is not None
    assert breach.law.holds(make(bug=False), breach.schedule) is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_a_list_bug_that_the_ordinary_schedules_miss_is_found_by_default(seed):
    place = partial(three_writers._woot, sides=lambda passes: (passes != 3,) * 2)
    crdt = three_writers._list("inserts only", place)
    insert = crdt.operations["insert"]

    def anywhere(text, at, index, value):
        return insert.run(text, at, index % (len(text[0]) + 1), value)

    crdt = replace(crdt, operations={"insert": replace(insert, run=anywhere)})
    assert first_breach(crdt, Budget(seed=seed)).law.name == "operation convergence"


def plans(crdt, way, replicas=3, longest=40):
    runs = long.LongRuns(crdt, drawn(crdt, 60, 0), replicas, longest, 0)
    runs.suspect(crdt, {way}, 0, None, hasty=False)
    for seed in range(8):
        style = long._Style(runs, runs.pools, long.Random(seed), way)
        yield long._schedule(style.replicas, style.plan())


@pytest.mark.parametrize("delivery", ["causal", "fifo", "any"])
def test_a_long_schedule_delivers_every_message_in_an_order_that_the_type_permits(delivery):
    crdt = replace(deep_messages.short_memory(bug=False), delivery=delivery)
    for schedule in plans(crdt, "operation convergence", replicas=5, longest=15):
        network = Network(crdt, schedule.names)
        assert all(map(network.step, schedule.events))
        assert [len(seen) for seen in network.seen] == [len(network.done)] * schedule.replicas
        assert len(network.done) <= 15


@pytest.mark.usefixtures("only_long")
def test_long_schedules_alone_find_a_bug_that_needs_restarts():
    breach = first_breach(forked_past(), Budget())
    assert any(isinstance(event, Restart) for event in breach.schedule.events)
    check_laws(forked_past(bug=False), breach.schedule)


@pytest.mark.slow
def test_the_defaults_find_a_bug_of_restarts_on_every_seed_and_pass_its_twin():
    assert all(first_breach(forked_past(), Budget(seed=seed)) for seed in range(10))
    check_laws(forked_past(bug=False))


@pytest.mark.parametrize("way", ["convergence", "operation convergence"])
def test_a_long_schedule_with_saves_and_restarts_runs_as_it_does_in_a_network(way):
    crdt = Crdt(
        name="tags",
        new=lambda _: frozenset(),
        operations={"add": operation(lambda _, at: frozenset({at}))},
        merge=or_,
        effect=or_,
        meaning=lambda done: {did.at for did in done},
        restarts=True,
    )
    runs, kinds = long.LongRuns(crdt, drawn(crdt, 30, 0), 3, 40, 0), set()
    runs.suspect(crdt, {way}, 0, None, hasty=False)
    for seed in range(100):  # only one style in three saves
        style = long._Style(runs, runs.pools, long.Random(seed), way)
        plan, network = style.plan(), Network(crdt, ("a", "b", "c"))
        kinds |= {step[0] for step in plan}
        assert all(map(network.step, long._schedule(3, plan).events))
        final = replace(crdt, invariant=network.states[0].__eq__)
        assert long._Run(final, or_, 3, {way, "meaning", "invariant"}).is_right(plan, way)
    assert {Save, Restart} <= kinds


def test_a_long_schedule_inserts_distinct_values_at_indexes_that_repeat():
    for schedule in plans(early_stop(bug=False), "operation convergence", longest=30):
        does = (event for event in schedule.events if isinstance(event, Do))
        indexes, values = zip(
            *(do.arguments for do in does if do.operation == "insert"), strict=True
        )
        assert len(set(values)) == len(values)
        assert len(set(indexes)) < len(indexes)


def crowded_set(values, **changes):
    """Loses its elements once it has 15."""
    return Crdt(
        name="crowded set",
        new=lambda _: frozenset(),
        operations={"add": operation(lambda held, _, one, *_more: held | {one}, *values)},
        view=lambda held: held if len(held) < 15 else frozenset(),
        meaning=everything_added,
        **changes,
    )


@pytest.mark.usefixtures("only_long")
def test_values_that_must_not_be_reused_are_distinct_in_a_long_schedule():
    fresh = st.builds(count().__next__)
    breach = first_breach(crowded_set([fresh, fresh], merge=or_), Budget(examples=50))
    does = [event for event in breach.schedule.events if isinstance(event, Do)]
    assert len({value for do in does for value in do.arguments}) == 2 * len(does) >= 30


@pytest.mark.usefixtures("only_long")
def test_each_long_schedule_gets_its_own_mutable_arguments():
    def claim(held, at, owners):
        owners.add(at.replica)
        return held | {len(owners)}

    class Owners(set):
        """Unlike a plain set, it is not copied for each call."""

    crdt = replace(
        crowded_set([], merge=or_),
        operations={"add": operation(claim, st.builds(Owners))},
        meaning=None,
        invariant=lambda held: held <= {1},
    )
    assert examine(crdt, laws="invariant", budget=Budget(examples=50, longest=5))[0].held


@pytest.mark.usefixtures("only_long")
def test_partial_deltas_cause_no_false_alarm_and_hide_no_bug():
    one_each = Delta(make=lambda held, known: frozenset(sorted(held - known)[:1]), apply=or_)
    crdt = crowded_set([st.integers(0, 99)], delta=one_each)
    laws = [law for law in check.run_laws(crdt) if law.name == "meaning"]
    pools, budget = drawn(crdt, 60, 0), Budget(examples=50)
    assert next(check.searched(crdt, laws, pools, budget), None) is not None
    small = replace(budget, longest=14)
    assert next(check.searched(crdt, laws, pools, small), None) is None


def test_a_type_with_restarts_also_gets_every_long_schedule_of_one_without(monkeypatch):
    def searched(crdt):
        found = []
        monkeypatch.setattr(long._Run, "is_right", lambda _, plan, _way: not found.append(plan))
        runs = long.LongRuns(crdt, drawn(crdt, 30, 0), 3, 40, 0)
        for number in range(runs.batches(150)):
            runs.suspect(crdt, {"convergence"}, number, None, hasty=False)
        return found

    with_restarts, without = (searched(replace(forked_past(), restarts=r)) for r in (True, False))
    assert [plan for plan in with_restarts if plan in without] == without
    assert any(step[0] is Restart for plan in with_restarts for step in plan)


def test_long_schedules_start_before_most_ordinary_ones_and_replace_none(monkeypatch):
    order = []
    monkeypatch.setattr(_Search, "suspects", lambda *_: order.append("ordinary") or [])
    monkeypatch.setattr(_Search, "long_suspects", lambda *_: order.append("long") or [])
    assert first_breach(replace(g_set(), pauses=False), Budget()) is None
    assert order.index("long") <= 200
    assert (order.count("ordinary"), order.count("long")) == (2000, 65)
