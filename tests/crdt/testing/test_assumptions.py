"""A violation that needs a batch or a pause is a warning, unless the user asked for it."""

import warnings
from dataclasses import replace

import pytest

from crdt.testing import (
    AssumptionWarning,
    Budget,
    Crdt,
    Do,
    LawBroken,
    Schedule,
    check_laws,
    convergence_machine,
    examine,
    operation,
    skipped_laws,
)

FEW = Budget(examples=50, longest=6)
OPTIONS = pytest.mark.parametrize("option", ["batch", "pauses"])


def relying_on_no(option, *, dies=False):
    """Describe a set that cannot join deltas, or cannot store a large time."""
    failures = []

    def new(_):
        assert not (dies and failures)
        return frozenset({0})

    def join(a, b):
        if (0 not in a and a != b) if option == "batch" else max(b) > 1000:
            failures.append(b)
            raise ValueError("unsupported")
        return a | b

    add = operation(lambda _, at: frozenset({at.time}))
    return Crdt(name="picky", new=new, merge=join, effect=join, operations={"add": add})


@OPTIONS
def test_an_unset_option_warns_at_the_callers_line_even_if_warnings_are_errors(option, capsys):
    with warnings.catch_warnings(record=True, action="error") as caught:
        check_laws(relying_on_no(option), budget=FEW)
    (warning,) = caught
    assert (warning.category, warning.filename) == (AssumptionWarning, __file__)
    for part in ("picky: ", f"Crdt({option}=True)", "shortest history found (2 steps)"):
        assert part in str(warning.message)
    assert "11 of 12 laws held\n  warning: the law" in capsys.readouterr().err


def test_pytest_shows_a_failure_without_the_source_of_the_kit():
    with pytest.raises(LawBroken) as failure:
        check_laws(replace(relying_on_no("batch"), batch=True), budget=FEW)
    assert [str(entry.path) for entry in failure.traceback.filter(failure)] == [__file__]


@OPTIONS
def test_an_option_fails_the_check_if_true_and_is_silent_if_false(option, recwarn):
    with pytest.raises(LawBroken):
        check_laws(replace(relying_on_no(option), **{option: True}), budget=FEW)
    check_laws(replace(relying_on_no(option), **{option: False}), budget=FEW)
    assert AssumptionWarning not in [warning.category for warning in recwarn]


@OPTIONS
def test_a_type_that_dies_of_an_unset_option_only_gets_a_warning(option):
    with pytest.warns(AssumptionWarning, match="stopped working"):
        findings = examine(relying_on_no(option, dies=True), budget=FEW)
    assert all(finding.held for finding in findings)


def test_an_error_filter_that_names_the_warning_raises_it():
    named = warnings.catch_warnings(action="error", category=AssumptionWarning)
    with named, pytest.raises(AssumptionWarning):
        check_laws(relying_on_no("batch"), budget=FEW)


def test_the_state_machine_warns_once_of_a_batch_and_fails_on_request():
    schedule = Schedule(2, (Do(0, "add", ()),) * 2)
    machine = convergence_machine(relying_on_no("batch"))
    with pytest.warns(AssumptionWarning) as caught:
        assert [machine().breach(schedule) for _ in range(2)] == [None, None]
    assert len(caught) == 1
    assert convergence_machine(replace(relying_on_no("batch"), batch=True))().breach(schedule)


def test_an_unset_batch_is_skipped_only_for_drawn_states():
    assert "batch" not in skipped_laws(relying_on_no("batch"))
    assert "operations" in skipped_laws(relying_on_no("batch"), operations=False)["batch"]
