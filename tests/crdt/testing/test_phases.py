"""Symmetric plans are distinct, and start with an operation that has an effect."""

from dataclasses import replace
from itertools import islice
from random import Random

import pytest
from hypothesis import strategies as st

from crdt.testing import operation
from crdt.testing.arguments import drawn
from crdt.testing.correct import g_counter, or_set
from crdt.testing.phases import plans


def first_plans(subject, number):
    return list(islice(plans(subject, drawn(subject, 30, 0), Random(0)), number))


def test_generated_schedule_plans_never_repeat_and_gain_a_phase_when_short_ones_run_out():
    found = first_plans(g_counter(), 300)
    assert len(set(found)) == 300
    assert (len(found[0].phases), len(found[-1].phases)) == (2, 3)


def test_generated_schedule_plans_for_a_set_start_with_an_add_and_never_a_remove():
    starts = {plan.opening or plan.phases[0].operation for plan in first_plans(or_set(), 50)}
    assert starts == {"add"}


def test_a_type_whose_strategies_are_all_empty_is_rejected():
    empty = replace(g_counter(), operations={"increment": operation(max, st.nothing())})
    with pytest.raises(ValueError, match="no operation has arguments to draw"):
        first_plans(empty, 1)
