"""A check says what it ran, and says early what it found."""

import re
from collections import Counter
from dataclasses import replace
from itertools import count

import pytest
from hypothesis import assume
from hypothesis import strategies as st

from crdt.testing import (
    AssumptionWarning,
    Budget,
    Crdt,
    Do,
    LawBroken,
    Schedule,
    check,
    check_laws,
    examine,
    in_place,
    operation,
)

FEW = Budget(examples=4)


def evict(held, _at, number):
    assume(str(number) in held)  # a slip: the set holds numbers
    return held - {number}


ADD = operation(lambda held, _at, number: held | {number}, st.integers(0, 3))
GROWING = Crdt(
    name="set", new=lambda _: frozenset(), merge=frozenset.union, operations={"add": ADD}
)
EVICTING = replace(GROWING, operations={"add": ADD, "evict": operation(evict, st.integers(0, 3))})


def test_a_pass_is_qualified_if_an_operation_never_ran(capsys):
    with pytest.warns(AssumptionWarning, match="'evict' never ran, because every call was skipped"):
        check_laws(EVICTING, budget=FEW)
    printed = capsys.readouterr().err
    assert printed.startswith("set: 9 of 9 laws held, but 'evict' never ran\n")
    assert re.search(r"operation 'evict': 0 ran, [1-9]\d* skipped", printed)


def test_examine_warns_too_but_a_replay_does_not(recwarn):
    check_laws(EVICTING, Schedule(2, (Do(0, "add", (1,)),)))
    assert not recwarn
    examine(EVICTING, laws=["convergence"], budget=FEW)
    assert "'evict' never ran" in str(recwarn.pop(AssumptionWarning).message)


def test_a_replay_warns_of_an_operation_that_it_skipped():
    with pytest.warns(AssumptionWarning, match="the replay skipped every call of 'evict'"):
        check_laws(EVICTING, Schedule(2, (Do(0, "add", (1,)), Do(0, "evict", (1,)))))


def test_a_pass_counts_the_schedules_and_each_run_and_skip_of_the_search(capsys, monkeypatch):
    calls = Counter()

    def add_even(held, _at, number):
        calls[number % 2] += 1
        assume(number % 2 == 0)
        return held | {number}

    def generated(*given, real=check.generated):
        cases = real(*given)
        first = next(cases)
        calls.clear()  # the trials that precede the search
        yield first
        yield from cases

    monkeypatch.setattr(check, "generated", generated)
    crdt = replace(
        GROWING, operations={"add": operation(add_even, st.integers(0, 3))}, pauses=False
    )
    check_laws(crdt, laws=["convergence"], budget=FEW)
    assert calls[0] and calls[1]  # noqa: PT018 - one premise
    assert capsys.readouterr().err.splitlines() == [
        "set: 1 of 1 laws held",
        "  schedules: 4",
        f"  operation 'add': {calls[0]} ran, {calls[1]} skipped",
    ]


def test_one_line_names_the_first_violation_before_it_is_shrunk(capsys, monkeypatch):
    printed = []

    def simplified(_crdt, schedule, *_, **__):
        printed.append(capsys.readouterr().err)
        return schedule

    monkeypatch.setattr(check, "simplified", simplified)
    broken = replace(GROWING, merge=lambda _mine, theirs: theirs)
    with pytest.raises(LawBroken):
        check_laws(broken, laws=["commutative", "neutral"], budget=FEW)
    assert re.fullmatch(r"set: found a counterexample to '\w+'; shrinking it\n", printed[0])
    assert "shrinking it" not in printed[1]


def test_a_report_shows_no_handles_and_no_unchanged_views():
    sets = {}
    handles = count(7000)

    def stored(elements):
        handle = next(handles)
        sets[handle] = set(elements)
        return handle

    add = in_place(lambda handle, _at: sets[handle].add("x"))
    crdt = Crdt(
        name="remote set",
        new=lambda _: stored(()),
        copy=lambda handle: stored(sets[handle]),
        merge=in_place(lambda _mine, _theirs: None),
        operations={"add": operation(add)},
        view=lambda handle: sorted(sets[handle]),
        release=sets.pop,
    )
    for law in ("commutative", "convergence"):
        (finding,) = examine(crdt, Schedule(2, (Do(0, "add", ()),)), laws=[law])
        text = finding.report.text()
        assert not re.search(r"7\d\d\d|states", text)
        assert re.search(r"a: add\(\) at 1 +\['x'\]\n", text)
