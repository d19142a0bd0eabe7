"""The laws mixed paths and batch find their bugs, within the delivery that a type declares."""

from collections import Counter
from dataclasses import replace
from operator import or_

import pytest

import crdt.testing
from crdt.testing import (
    Budget,
    Crdt,
    Delta,
    Do,
    LawBroken,
    Pull,
    Receive,
    Schedule,
    Sync,
    check_laws,
    convergence_machine,
    examine,
    in_place,
    operation,
    skipped_laws,
)
from crdt.testing.meanings import total
from testbed.specimens.first_breach import first_breach
from testbed.specimens.mixed_paths import (
    BATCHING,
    MIXING,
    cleared_buffer,
    lossy_join,
    summary_over_gap,
    unmerged_ids,
)

BUGS = [
    pytest.param(make, law, id=make.__name__)
    for law, makes in (("mixed paths", MIXING), ("batch", BATCHING))
    for make in makes
]
FEW, SOME = Budget(examples=20), Budget(examples=150)
ADD = Do(0, "add", ())
GAP = Schedule(2, (ADD, ADD, Receive(1, 1), Pull(0, 1)), mixed=True)


@pytest.mark.extended
@pytest.mark.parametrize(("make", "law"), BUGS)
def test_a_bug_has_a_short_printed_schedule_that_its_twin_passes(make, law):
    (finding,) = examine(make(), laws=[law])
    schedule = eval(finding.report.text().splitlines()[-1], dict(vars(crdt.testing)))  # noqa: S307 - our report
    assert len(schedule.events) <= 6
    assert [one.law for one in examine(make(), schedule) if not one.held] == [law]
    check_laws(make(bug=False), schedule)
    check_laws(make(bug=False), laws=[law], budget=SOME)


@pytest.mark.slow
@pytest.mark.parametrize(("make", "law"), BUGS)
def test_the_default_search_finds_a_bug_on_each_seed_and_passes_its_twin(make, law):
    assert {first_breach(make(), Budget(seed=seed)).law.name for seed in range(5)} == {law}
    check_laws(make(bug=False))


def test_a_report_shows_each_path_and_the_option_that_rules_the_mix_out():
    (finding,) = examine(summary_over_gap(), GAP, laws=["mixed paths"])
    assert finding.report.history[2:] == ("op1 arrives at b from a", "deltas m0 goes from a to b")
    assert "summary {'a': 2} -> delta" in finding.report.text()
    assert "Crdt(mixed=False)" in finding.report.text()


@pytest.mark.parametrize(
    ("make", "option", "law"),
    [(unmerged_ids, "mixed", "mixed paths"), (lossy_join, "batch", "batch")],
)
def test_a_type_that_opts_out_passes_and_the_summary_names_the_law(make, option, law, capsys):
    check_laws(replace(make(), **{option: False}), budget=FEW)
    assert f"): {law}\n" in capsys.readouterr().err


def test_the_state_machine_mixes_paths_unless_the_type_opts_out():
    schedule = Schedule(2, (Do(0, "increment", ()), Sync(0, 1), Receive(1, 0)))
    assert convergence_machine(unmerged_ids())().breach(schedule)
    assert convergence_machine(replace(unmerged_ids(), mixed=False))().breach(schedule) is None


def test_a_mixed_schedule_is_rejected_for_a_type_without_either_law():
    with pytest.raises(ValueError, match="would check nothing"):
        check_laws(replace(summary_over_gap(), mixed=False, batch=False), GAP)


def test_a_counter_whose_messages_have_no_identity_passes_without_an_option(capsys):
    counter = Crdt(
        name="counter",
        new=lambda _: Counter(),
        operations={"increment": operation(lambda _, at: at.replica)},
        effect=lambda counts, who: counts + Counter([who]),
        merge=or_,
        delivery="any",
        view=Counter.total,
        meaning=total,
    )
    check_laws(counter, laws=["mixed paths"], budget=SOME)
    assert "mixed paths uses FIFO order" in capsys.readouterr().err


@pytest.mark.extended
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("delivery", ["causal", "fifo", "any"])
def test_no_message_arrives_early_or_twice_beside_merges_and_partial_deltas(delivery, restarts):
    def add(held, at):
        own = {dot for dot in held if dot[0] == at.replica}
        return (at.replica, at.time), {"causal": held, "fifo": own, "any": set()}[delivery]

    def effect(held, message):
        dot, causes = message
        assert dot not in held
        assert causes <= held
        return held | {dot}

    strict = Crdt(
        name="strict",
        new=lambda _: frozenset(),
        operations={"add": operation(add)},
        effect=effect,
        merge=or_,
        delta=Delta(lambda held, known: frozenset(sorted(held - set(known))[-1:]), or_, sorted),
        delivery=delivery,
        restarts=restarts,
    )
    check_laws(strict, laws=["mixed paths", "batch"], budget=SOME)


def test_a_merge_need_not_pass_on_a_buffered_message():
    events = (ADD, ADD, Receive(1, 1), Receive(2, 0), Sync(1, 2))
    check_laws(cleared_buffer(bug=False), Schedule(3, events, mixed=True))


def test_messages_that_merge_takes_only_as_its_second_argument_are_not_joined(capsys):
    listed = Crdt(
        name="set",
        new=lambda _: set(),
        operations={"add": operation(lambda _, at: [at])},
        merge=in_place(set.update),
        effect=in_place(set.update),
    )
    assert "batch" not in skipped_laws(listed)
    check_laws(listed, laws=["batch"], budget=FEW)
    assert "`merge` cannot join two messages" in capsys.readouterr().err


def test_a_join_that_loses_one_of_two_requested_deltas_breaks_the_batch_law():
    def requested(pushed):
        add = operation(lambda held, at: held | {(at.replica, at.time)})
        delta = Delta(frozenset.difference, pushed.merge)
        return replace(pushed, effect=None, delivery="causal", operations={"add": add}, delta=delta)

    check_laws(requested(lossy_join(bug=False)), laws=["batch"], budget=FEW)
    with pytest.raises(LawBroken, match=r"c receives join\(the delta of a, the delta of b\)"):
        check_laws(requested(lossy_join()), laws=["batch"])


def test_a_batch_function_without_an_effect_is_rejected():
    with pytest.raises(ValueError, match="needs `effect`"):
        Crdt(name="set", new=set, merge=or_, batch=or_)
