"""The search lets time pass, and reports the shortest pause that breaks a law."""

from dataclasses import replace
from itertools import count
from math import inf
from operator import or_

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

import crdt.testing
from crdt import LWWElementSet
from crdt.testing import (
    AssumptionWarning,
    Budget,
    Crdt,
    Delta,
    Do,
    LawBroken,
    Pause,
    Schedule,
    check,
    check_laws,
    convergence_machine,
    examine,
    in_place,
    operation,
    pauses,
    played,
    weakest_delivery,
)
from crdt.testing.correct import g_counter
from crdt.testing.laws import later
from crdt.testing.long_runs import LongRuns
from crdt.testing.pause_cost import affordable
from crdt.testing.schedule import paused_ticks
from testbed.specimens.expiry import EXPIRING, YEAR_NS, expiry_in_merge, forgotten_ids
from tests.support.own_crdts import lww_element_set

FEW = Budget(examples=100)
STAMP = Do(0, "stamp", ())


@pytest.fixture
def only_pauses(monkeypatch):
    monkeypatch.setattr(check, "generated", lambda *_: iter(()))
    monkeypatch.setattr(LongRuns, "batches", lambda *_: 0)


def times(*strategies, **options):
    stamp = operation(lambda held, at, *_: held | {at.time}, *strategies)
    return Crdt(
        name="times", new=lambda _: set(), merge=or_, operations={"stamp": stamp}, **options
    )


def below_1000(held):
    return all(time < 1000 for time in held)


def test_a_pause_advances_every_clock_and_the_operations_that_a_law_adds():
    schedule = Schedule(2, (STAMP, Pause(50), STAMP, Do(1, "stamp", ())))
    assert played(times(), schedule).states == [{1, 52}, {51}]
    assert min(at.time for _, at in later(schedule)) > 52


@pytest.mark.extended
@pytest.mark.usefixtures("only_pauses")
@pytest.mark.parametrize("make", EXPIRING)
def test_an_expiry_is_reported_with_the_shortest_pause_and_its_twin_passes(make):
    with pytest.warns(AssumptionWarning, match="═ a pause of [0-9,]+ ticks") as caught:
        check_laws(make())
    (warning,) = caught
    schedule = eval(str(warning.message).splitlines()[-1], dict(vars(crdt.testing)))  # noqa: S307 - our report
    assert YEAR_NS - 10 < paused_ticks(schedule) < YEAR_NS + 10
    with pytest.raises(LawBroken):
        check_laws(make(), schedule)
    check_laws(make(inf), schedule)


@pytest.mark.slow
@pytest.mark.parametrize("make", EXPIRING)
@pytest.mark.parametrize(("seed", "lifetime"), list(enumerate([300, 86_400_000, 10 * YEAR_NS])))
def test_the_default_check_warns_of_an_expiry_in_any_unit(make, seed, lifetime):
    with pytest.warns(AssumptionWarning):
        check_laws(make(lifetime), budget=Budget(seed=seed))


@pytest.mark.usefixtures("only_pauses")
@pytest.mark.parametrize("strategies", [(), (st.uuids(),)], ids=["pooled", "drawn"])
def test_a_limit_passes_below_a_threshold_and_fails_at_it(strategies):
    limited = times(*strategies, invariant=below_1000, pauses=950)
    check_laws(limited, laws="invariant", budget=FEW)
    (finding,) = examine(replace(limited, pauses=1000), laws="invariant", budget=FEW)
    assert any(step.endswith(" at 1000") for step in finding.report.history)


@pytest.mark.usefixtures("only_pauses")
def test_a_budget_below_50_gets_pauses_only_on_request():
    with pytest.warns(AssumptionWarning, match="never ran"):  # the fixture leaves no schedule
        check_laws(times(invariant=below_1000), budget=Budget(examples=49))
    with pytest.warns(AssumptionWarning, match="a long time passes"):
        check_laws(times(invariant=below_1000), budget=Budget(examples=50))
    with pytest.raises(LawBroken):
        check_laws(times(invariant=below_1000, pauses=True), budget=Budget(examples=49))


@pytest.mark.extended
@pytest.mark.usefixtures("only_pauses")
@pytest.mark.parametrize(("lifetime", "shown"), [(3600, "pause of 3,"), (inf, "OverflowError")])
def test_an_overflow_of_the_time_is_reported_only_if_shorter_pauses_pass(lifetime, shown):
    def view(held):
        return {key: (time.to_bytes(4), *rest) for key, (time, *rest) in held.items()}

    with pytest.warns(AssumptionWarning, match=shown):
        check_laws(replace(expiry_in_merge(lifetime), view=view), laws="convergence")


@pytest.mark.parametrize(
    ("cost", "limit"),
    [
        (lambda time: time * 1e-6, 512),
        (lambda _: 1, 10**18),
        (lambda time: (time > 99) / 25, 10**18),
    ],
    ids=["linear", "slow but constant", "within the noise"],
)
def test_pauses_are_cut_short_only_if_the_work_grows_with_the_time(cost, limit):
    spent = []
    timed = times(invariant=lambda held: spent.append(cost(max(held))), restarts=True)
    assert affordable(timed, {"stamp": []}, ["stamp"], 10**18, lambda: sum(spent)) == limit


def test_one_stall_of_the_machine_does_not_cut_pauses_short():
    clock = (60 * (reading > 2) for reading in count()).__next__
    assert affordable(g_counter(), {"increment": [[1]]}, ["increment"], 10**6, clock) == 10**6


@pytest.mark.usefixtures("only_pauses")
def test_pauses_that_were_cut_short_are_named_in_the_summary(monkeypatch, capsys):
    monkeypatch.setattr(pauses, "affordable", lambda *_: 512)
    check_laws(times(invariant=below_1000, pauses=True), budget=FEW)
    assert "pauses end at 512 ticks" in capsys.readouterr().err


@pytest.mark.usefixtures("only_pauses")
def test_the_weakest_delivery_includes_pauses_only_on_request():
    budget = Budget(examples=400)
    assert weakest_delivery(forgotten_ids(), budget=budget) == ("any", True)
    assert weakest_delivery(replace(forgotten_ids(), pauses=True), budget=budget) == ("any", False)


@pytest.mark.extended
def test_the_state_machine_pauses_on_request_and_within_the_limit():
    machine = convergence_machine(times(invariant=below_1000, pauses=600))
    assert machine().breach(Schedule(2, (Pause(600), Pause(600), STAMP))) is None
    machine = convergence_machine(times(invariant=below_1000, pauses=True))
    with pytest.raises(LawBroken, match="a pause of"):
        run_state_machine_as_test(
            machine, settings=settings(machine.TestCase.settings, max_examples=200)
        )


@pytest.mark.parametrize("value", [-1, 1e9, "long"])
def test_a_limit_that_is_no_number_of_ticks_is_rejected(value):
    with pytest.raises(ValueError, match="positive integer"):
        times(pauses=value)


@pytest.mark.extended
@pytest.mark.parametrize("examples", [20, pytest.param(2000, marks=pytest.mark.slow)])
def test_the_lww_set_with_update_as_its_merge_passes_with_pauses_and_batches(examples):
    update = in_place(LWWElementSet.update)
    delta = Delta(LWWElementSet.delta, update)
    updated = replace(lww_element_set(), merge=update, delta=delta, batch=True, pauses=True)
    check_laws(updated, budget=Budget(examples=examples))
