"""Operation-based delivery, restarts, clock steps, invariants and their meanings."""

from dataclasses import replace

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

import crdt.testing
from crdt.testing import (
    At,
    Budget,
    Crdt,
    Deliver,
    Did,
    Do,
    Form,
    LawBroken,
    Receive,
    Restart,
    Rewind,
    Save,
    Schedule,
    Send,
    Sync,
    check_laws,
    convergence_machine,
    examine,
    in_place,
    meanings,
    operation,
    played,
    record,
    weakest_delivery,
)
from crdt.testing.correct import g_counter, lww_register, lww_set, or_set
from crdt.testing.logs import log
from testbed.specimens.deep_messages import (
    context_without_gaps,
    overtaking_remove,
    short_memory,
)
from testbed.specimens.deep_states import reused_dots
from tests.support.slow_cases import slow_after_first

SOME = Budget(examples=60)


def arrivals(**options):
    """Describe a type whose view is the order in which messages arrived, so it diverges."""

    def push(held, at):
        held.append(f"{at.replica}{at.time}")
        return held[-1]

    return Crdt(
        name="arrivals",
        new=lambda _: [],
        effect=in_place(list.append),
        operations={"push": operation(in_place(push))},
        **options,
    )


def push(replica):
    return Do(replica, "push", ())


@pytest.mark.parametrize(
    ("options", "arrived"),
    [
        ({}, ["a1"]),
        ({"delivery": "fifo"}, ["b1", "a1"]),
        ({"delivery": "any"}, ["b1", "a2", "a1"]),
        ({"duplicates": True}, ["a1", "a1"]),
    ],
)
def test_the_delivery_order_and_duplicates_options_decide_which_messages_arrive(options, arrived):
    sent = (push(0), push(0), Receive(1, 0), push(1), Receive(0, 0))
    received = (Receive(2, 2), Receive(2, 1), Receive(2, 0), Receive(2, 0))
    network = played(arrivals(**options), Schedule(3, sent + received))
    assert network.states[0] == ["a1", "a2"]
    assert network.states[2] == arrived


def test_a_sync_without_a_merge_transfers_the_messages_that_the_sender_had():
    events = (push(0), Sync(0, 1), push(1), Send(1, 2), push(1), Deliver(1))
    assert played(arrivals(), Schedule(3, events)).states[2] == ["a1", "b1"]


def test_a_divergence_of_operations_has_a_short_report_that_replays():
    with pytest.raises(LawBroken, match="it diverged even in causal order") as caught:
        check_laws(arrivals(), weakest=True)
    (report,) = caught.value.reports
    assert [line[3:] for line in report.history[:2]] == ["op0 = push() at 1", "op1 = push() at 1"]
    assert sorted(line[:11] for line in report.history[2:]) == ["op0 arrives", "op1 arrives"]
    again = eval(report.text().splitlines()[-1], dict(vars(crdt.testing)))  # noqa: S307
    assert examine(arrivals(), again)[0].report.history == report.history


@pytest.mark.extended
@pytest.mark.parametrize(
    ("subject", "weakest"),
    slow_after_first(
        [
            (overtaking_remove(), ("causal", True)),
            (replace(short_memory(), effect=lambda held, one: [*held, one]), ("any", False)),
            (context_without_gaps(bug=False), ("any", True)),
        ]
    ),
    ids=["causal", "exactly once", "any"],
)
def test_weakest_delivery_returns_the_weakest_guarantee_under_which_a_type_converges(
    subject, weakest
):
    assert weakest_delivery(subject, budget=Budget(examples=150)) == weakest


@pytest.mark.extended
def test_the_report_names_the_weakest_delivery_when_asked():
    latest = replace(arrivals(delivery="any"), view=lambda held: {one[0]: one for one in held})
    with pytest.raises(LawBroken, match="converged: FIFO order, without duplicates"):
        check_laws(latest, budget=SOME, weakest=True)


def test_calls_that_need_merge_or_effect_reject_a_type_without_it():
    with pytest.raises(ValueError, match="needs `effect`"):
        weakest_delivery(or_set())
    with pytest.raises(ValueError, match="has no `merge`"):
        check_laws(arrivals(), st.just([]))
    with pytest.raises(TypeError, match="has no `merge`"):
        arrivals().merged([], [])


@pytest.mark.extended
def test_the_convergence_machine_finds_divergence_in_an_operation_based_type():
    machine = convergence_machine(arrivals(restarts=True, clock_steps=True))
    with pytest.raises(LawBroken, match="'operation convergence' is broken"):
        run_state_machine_as_test(
            machine, settings=settings(machine.TestCase.settings, database=None)
        )


def test_a_recording_shows_saves_restarts_and_clock_steps_with_their_views():
    events = (push(0), Save(0), push(0), Restart(0), Receive(0, 1), Rewind(0, 2), Receive(1, 0))
    steps = record(arrivals(form=Form(tuple, list)), Schedule(2, (Receive(0, 0), *events))).steps
    assert [(step.words, step.views[0]) for step in steps[2:]] == [
        ("a: saves its state", "['a1']"),
        ("a: op1 = push() at 2", "['a1', 'a2']"),
        ("a: restarts", "['a1']"),
        ("a: receives its own op1", "['a1', 'a2']"),
        ("a: clock steps back to 1", "['a1', 'a2']"),
        ("op0 arrives at b from a", "['a1', 'a2']"),
    ]


@pytest.mark.extended
def test_a_restart_bug_is_found_only_when_restarts_are_enabled():
    check_laws(replace(reused_dots(), restarts=False), laws=["meaning"], budget=SOME)
    (finding,) = examine(reused_dots(), laws=["meaning"])
    assert "a: restarts" in finding.report.history


@pytest.mark.extended
def test_a_recovery_function_can_give_a_replica_a_new_identity():
    right = g_counter()

    def increment(state, at, amount):
        return state[0], right.perform("increment", state[1], At(state[0], at.time), [amount])

    named = Crdt(
        name="counter with writer IDs",
        new=lambda name: (name, {}),
        merge=lambda a, b: (a[0], right.merge(a[1], b[1])),
        operations={"increment": operation(increment, st.integers(1, 3))},
        view=lambda state: sum(state[1].values()),
        meaning=meanings.total,
        restarts=lambda saved, at: (f"{at.replica}{at.restarts}", saved[1]),
    )
    check_laws(named, budget=SOME)
    assert not examine(replace(named, restarts=True), laws=["meaning"])[0].held


def test_a_restart_drops_deltas_that_rely_on_the_lost_state():
    append = Do(0, "append", ("x",))
    events = (append, Sync(0, 1), Sync(1, 0), append, Send(0, 1), Restart(1))
    network = played(log(), Schedule(2, events), deltas=True)
    assert not network.step(Deliver(2))
    network.step(Sync(0, 1))
    assert dict(network.states[1].held) == {"a": ("x",)}


@pytest.mark.parametrize("make", [lww_register, lww_set])
def test_lww_types_pass_the_meaning_law_when_a_clock_step_ties_timestamps(make):
    check_laws(replace(make(), clock_steps=True), laws=["meaning"], budget=SOME)


def asserting(counts):
    assert len(counts) < 2, "two writers"


@pytest.mark.parametrize(
    ("invariant", "failure"),
    [(lambda counts: len(counts) < 2, "returned False"), (asserting, "failed an assertion: two")],
)
def test_a_failing_invariant_is_reported_only_under_the_invariant_law(invariant, failure):
    with pytest.raises(LawBroken, match=f"the invariant  {failure}") as caught:
        check_laws(replace(g_counter(), invariant=invariant), budget=Budget(examples=10))
    assert [(one.law, len(one.history)) for one in caught.value.reports] == [("invariant", 3)]


def test_an_invariant_is_checked_between_partial_deltas():
    def twice(pages, at):
        return log().perform("append", log().perform("append", pages, at, "x"), at, "x")

    even = replace(
        log(),
        operations={"twice": operation(twice)},
        invariant=lambda pages: all(len(page) % 2 == 0 for _, page in pages.held),
    )
    (finding,) = examine(even, laws=["invariant"])
    assert finding.report.recording.steps[-1].views == ("{'a': ('x', 'x')}", "{'a': ('x',)}")


def did(number, name, *arguments, seen=(), view=None):
    return Did(number, At("a", number + 1), name, arguments, frozenset(seen), view)


def test_register_and_map_meanings_keep_concurrent_writes():
    sets = [did(0, "set", "x"), did(1, "set", "y"), did(2, "set", "z", seen=[0])]
    assert meanings.multi_value(sets) == {"y", "z"}
    puts = [did(0, "put", "k", 1), did(1, "put", "k", 2), did(2, "put", "l", 3)]
    puts += [
        did(3, "remove", "k", seen=[0]),
        did(4, "remove", "l", seen=[2]),
        did(5, "put", "m", 4),
    ]
    assert meanings.multi_value_map(puts) == {"k": {2}, "m": {4}}
    assert meanings.last_put(puts) == {"m": 4}


@pytest.mark.parametrize(
    ("view", "accepted"),
    [("pqy", True), ("qpy", True), ("pyq", False), ("py", False), ("xpqy", False), ("ppqy", False)],
)
def test_the_list_meaning_accepts_only_orders_that_every_writer_saw(view, accepted):
    done = [
        did(0, "append", "x", view=""),
        did(1, "insert", 9, "y", seen=[0], view="x"),
        did(2, "insert", 1, "p", seen=[0, 1], view="xy"),
        did(3, "insert", 1, "q", seen=[0, 1], view="xy"),
        did(4, "delete", 0, seen=[0, 1], view="xy"),
        did(5, "delete", 0, seen=[0, 1], view="xy"),
    ]
    assert meanings.sequence(done).accepts(view) == accepted
    assert repr(meanings.sequence(done[:3])) == "['x', 'p', 'y']"
