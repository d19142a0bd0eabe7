"""The state machine finds a bug of two steps, although later operations cover it.

Its other behaviour is tested with each option, and in ``test_check_laws.py``.
"""

from dataclasses import replace

import pytest
from hypothesis import strategies as st

from bench.kit_search import machine_finds
from crdt.testing import Crdt, Do, Schedule, Sync, convergence_machine, operation
from crdt.testing.planted import PLANTED

VALUES = st.sampled_from("xy")


def later(ours, theirs):
    return theirs if theirs[0] > ours[0] else ours


TIED = Crdt(
    name="register",
    new=lambda _: (0, ""),
    view=lambda held: held[1],
    operations={"write": operation(lambda held, at, v: later(held, (at.time, v)), VALUES)},
    merge=later,
)
KINDS = {
    "states": TIED,
    "messages": Crdt(
        name="register",
        new=TIED.new,
        view=TIED.view,
        operations={"write": operation(lambda _, at, value: (at.time, value), VALUES)},
        effect=later,
    ),
    "other laws": replace(TIED, invariant=lambda held: held[0] >= 0),
}


@pytest.mark.parametrize("before", [(), (Sync(0, 1),) * 9], ids=["at the start", "later"])
def test_a_tie_that_a_later_write_covers_fails_the_run(before):
    tie = Do(0, "write", ("x",)), Do(1, "write", ("y",))
    covered = Schedule(3, (*before, *tie, *(Sync(2, 0),) * 2, Do(2, "write", ("x",), 9)))
    (report,) = convergence_machine(TIED)().breach(covered).reports
    assert len(report.schedule.events) == 2


@pytest.mark.slow
@pytest.mark.parametrize("crdt", KINDS.values(), ids=KINDS)
def test_an_unbroken_tie_is_found_on_every_seed(crdt):
    assert [seed for seed in range(20) if not machine_finds(crdt, seed)] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "mistake",
    [one for one in PLANTED if one.law not in {"pure", "round trip"}],
    ids=lambda one: one.make.__name__,
)
def test_a_common_mistake_that_affects_the_views_of_a_run_is_found(mistake):
    assert machine_finds(mistake.make(), seed=0)
