"""The default search finds bugs that need several events, and raises no false alarm."""

from dataclasses import replace
from itertools import islice
from operator import eq

import pytest
from hypothesis import strategies as st

from crdt.testing import (
    Budget,
    Crdt,
    Deliver,
    Delta,
    Do,
    LawBroken,
    Schedule,
    Send,
    Sync,
    check_laws,
    examine,
    operation,
)
from crdt.testing.arguments import drawn
from crdt.testing.correct import g_set, lww_set, or_set
from crdt.testing.generator import generated
from crdt.testing.meanings import everything_added
from crdt.testing.planted import PLANTED, tied_register
from testbed.specimens.deep import HELD_OUT, TUNED, UNTUNED
from testbed.specimens.deep_states import folded_increments, removals_by_value
from testbed.specimens.deep_untuned import dropped_tombstones
from testbed.specimens.first_breach import first_breach

pytestmark = pytest.mark.extended

EVERY = (*TUNED, *UNTUNED, *HELD_OUT)
RARE = {"common_element", "surviving_element", "counted_tombstones", "wall_clock_tags"}
RARE |= {"removals_by_value"}
"""These can take a second or more, so only the slow tests search for them."""


def name(make):
    return make.__name__


@pytest.mark.parametrize("make", EVERY, ids=name)
def test_a_type_without_its_planted_bug_passes_a_short_search(make):
    check_laws(make(bug=False), budget=Budget(examples=5))


@pytest.mark.parametrize("make", [m for m in EVERY if name(m) not in RARE], ids=name)
def test_a_planted_bug_is_found_and_the_fixed_type_passes_the_same_schedule(make):
    breach = first_breach(make(), Budget())
    assert not examine(make(), breach.schedule, laws=[breach.law.name])[0].held
    check_laws(make(bug=False), breach.schedule)


@pytest.mark.slow
@pytest.mark.parametrize("make", [*EVERY, *(one.make for one in PLANTED)], ids=name)
def test_the_defaults_find_a_planted_bug_on_19_of_20_seeds(make):
    missed = [seed for seed in range(20) if first_breach(make(), Budget(seed=seed)) is None]
    assert len(missed) <= 1


@pytest.mark.slow
@pytest.mark.parametrize("make", EVERY, ids=name)
def test_a_type_without_its_planted_bug_passes_the_default_search(make):
    check_laws(make(bug=False))


def test_an_equal_function_exposes_a_delta_bug_that_the_view_rarely_shows():
    with_equal = replace(removals_by_value(), equal=eq)
    assert first_breach(with_equal, Budget(examples=100)).law.name.startswith("delta")


def test_a_delta_convergence_report_ends_with_the_views_that_diverged():
    late = (Do(0, "add", ("x",)), Send(0, 2), Do(0, "remove", ("x",)), Sync(0, 2), Deliver(0))
    schedule = Schedule(3, late, stepwise=True)
    (finding,) = examine(dropped_tombstones(), schedule, laws=["delta convergence"])
    assert finding.report.recording.steps[-1].views == ("{}", "{}", "{'x'}")


def test_a_deep_bug_is_shrunk_to_its_necessary_events():
    (finding,) = examine(folded_increments(), laws=["meaning"])
    assert len(finding.report.schedule.events) == 4


def test_the_seed_selects_the_schedules_and_is_printed():
    def first(seed):
        return list(islice(generated(or_set(), drawn(or_set(), 30, seed), 3, 40, seed), 100))

    assert first(1) == first(1) != first(2)
    lengths = {len(schedule.events) for schedule, *_ in first(1)}
    assert min(lengths) <= 8
    assert max(lengths) == 40
    with pytest.raises(LawBroken, match=r"found with Budget\(seed=7\)"):
        check_laws(tied_register(), laws=["commutative"], budget=Budget(seed=7))


def test_a_budget_of_two_replicas_and_one_event_generates_only_such_schedules():
    for schedule, *_ in islice(generated(or_set(), drawn(or_set(), 30, 0), 2, 1, 0), 50):
        assert (schedule.replicas, [type(event) for event in schedule.events]) == (2, [Do])


def test_values_from_a_large_strategy_repeat_so_that_operations_conflict():
    wide = {
        label: operation(one.run, st.integers(0, 2**128))
        for label, one in lww_set().operations.items()
    }
    forgetful = replace(lww_set(), merge=lambda a, b: a | b, operations=wide)
    (finding,) = examine(forgetful, laws=["commutative"], budget=Budget(examples=50))
    first, second = finding.report.schedule.events
    assert first.arguments == second.arguments


class Visible(frozenset):
    """A state whose own equality ignores hidden entries."""

    def __eq__(self, other):
        return {one[2] for one in self} == {one[2] for one in other}

    __hash__ = frozenset.__hash__


@pytest.mark.parametrize("kind", [frozenset, Visible])
def test_partial_deltas_that_leave_the_view_unchanged_pass_the_delta_laws(kind):
    def add(held, at, element):
        return kind(held | {(at.time, f"{at.replica}{part}", element) for part in range(3)})

    def join(a, b):
        return kind(a | b)

    one_entry = Crdt(
        name="one entry per delta",
        new=lambda _: kind(),
        merge=join,
        operations={"add": operation(add, st.sampled_from("xy"))},
        view=lambda held: {entry[2] for entry in held},
        delta=Delta(make=lambda held, known: set(sorted(held - known)[:1]), apply=join),
        meaning=everything_added,
    )
    check_laws(one_entry, laws=["delta is state", "delta convergence"], budget=Budget(examples=12))


class Unpicklable(set):
    """A state that survives deepcopy, and loses its elements in a round trip through pickle."""

    def __reduce_ex__(self, protocol):
        return Unpicklable, ()

    def __deepcopy__(self, memo):
        return Unpicklable(self)


def test_a_correct_type_whose_state_pickle_damages_passes_the_laws():
    nested = Crdt(
        name="nested",
        new=lambda _: [Unpicklable()],
        merge=lambda a, b: [Unpicklable(a[0] | b[0])],
        operations={"add": operation(lambda s, _, e: [Unpicklable(s[0] | {e})], st.just("x"))},
        view=lambda state: frozenset(state[0]),
        meaning=everything_added,
    )
    check_laws(nested, budget=Budget(examples=12))


def test_a_correct_type_whose_view_cannot_be_copied_passes_the_laws():
    keys = replace(g_set(), view=lambda held: dict.fromkeys(held).keys())
    check_laws(keys, budget=Budget(examples=12))


def test_an_argument_that_the_type_stores_and_mutates_stays_intact():
    def add(held, at, items):
        items.append(at.time)
        return held | {(at.replica, *items)}

    shared = [0]
    check_laws(
        Crdt(
            name="keeps its argument",
            new=lambda _: frozenset(),
            merge=frozenset.union,
            operations={"add": operation(add, st.just(shared))},
        ),
        budget=Budget(examples=5),
    )
    assert shared == [0]
