"""The kit requests, interrupts and reports deltas, and finds the bugs of delta protocols."""

from dataclasses import replace
from itertools import islice

import pytest
from hypothesis import strategies as st

import crdt.testing
from crdt.testing import (
    Budget,
    Crdt,
    Deliver,
    Delta,
    Do,
    LawBroken,
    Pull,
    Restart,
    Schedule,
    Split,
    Sync,
    check_laws,
    examine,
    operation,
    played,
    record,
    skipped_laws,
)
from crdt.testing.arguments import drawn
from crdt.testing.copies import clone
from crdt.testing.correct import g_counter
from crdt.testing.histories import histories
from crdt.testing.logs import lengths, log
from crdt.testing.render import detail, differing
from crdt.testing.shorten import shorten
from crdt.testing.transfers import Transfers
from testbed.specimens import delta_protocols as protocols
from testbed.specimens.delta_protocols import FIRST_CONTACT, PROTOCOLS
from testbed.specimens.first_breach import first_breach

APPENDS = tuple(Do(0, "append", (letter,)) for letter in "xyz")
STALE_PACKET = Schedule(
    2,
    (
        *(Do(0, "add", (key, 1)) for key in "klm"),
        *(Do(0, "truncate", ()), Pull(0, 1), Do(0, "add", ("k", 1)), Pull(0, 1), Deliver(0)),
    ),
)


def name(make):
    return make.__name__


def without_merge(subject):
    fields = ("name", "new", "operations", "view", "delta")
    return Crdt(**{field: getattr(subject, field) for field in fields})


def received(*events, deltas=True):
    return lengths(played(log(), Schedule(2, (*APPENDS, *events)), deltas=deltas).states[1])


def printed_schedule(report):
    return eval(report.text().splitlines()[-1], dict(vars(crdt.testing)))  # noqa: S307 - our report


def report_of(subject, schedule, law):
    return examine(subject, schedule, laws=[law])[0].report


def test_each_pull_gets_the_next_packet_while_each_sync_repeats_the_first():
    assert received(*[Pull(0, 1)] * 3) == {"a": 3}
    assert received(*[Sync(0, 1)] * 3) == {"a": 1}


def test_a_delayed_pull_answers_the_summary_at_the_time_of_its_request():
    held = (Pull(0, 1), Pull(0, 1, delayed=True))
    assert received(*held) == {"a": 1}
    assert received(*held, Deliver(1), Deliver(1)) == {"a": 2}


def test_a_pull_across_a_partition_is_lost_with_its_summary():
    assert received(Pull(0, 1), Split(1), Pull(0, 1), crdt.testing.Heal(), Sync(0, 1)) == {"a": 1}


def test_a_restart_drops_the_reply_to_an_earlier_pull():
    assert received(Pull(0, 1, delayed=True), Restart(1), Deliver(0)) == {}


def test_a_pull_in_a_run_without_deltas_carries_the_state():
    assert received(Pull(0, 1), deltas=False) == {"a": 3}


@pytest.mark.parametrize("make", PROTOCOLS, ids=name)
def test_the_transfers_of_a_default_budget_expose_a_bug_and_its_twin_passes_the_schedule(make):
    subject = replace(make(), copy=clone)
    transfers = Transfers(subject, drawn(subject, 30, 0), 3, 40, 0)
    due = (history for _ in range(Budget().examples) for history in transfers.due())
    wanted = (history for history in due if history.long == (make in FIRST_CONTACT))
    suspect = next(filter(None, (transfers.suspect(subject, history) for history in wanted)))
    assert report_of(subject, suspect.schedule, "delta convergence")
    assert not report_of(
        replace(make(bug=False), copy=clone), suspect.schedule, "delta convergence"
    )


@pytest.mark.parametrize("make", PROTOCOLS, ids=name)
def test_the_transfers_of_a_correct_protocol_are_not_suspect(make):
    subject = replace(make(bug=False), copy=clone, restarts=True)
    pools = drawn(subject, 30, 0)
    transfers = Transfers(subject, pools, 3, 40, 0)
    for history in islice(histories(subject, pools, 40, 0, long=False), 6):
        assert transfers.suspect(subject, history) is None


@pytest.mark.slow
@pytest.mark.parametrize("make", PROTOCOLS, ids=name)
def test_the_defaults_find_a_protocol_bug_on_each_of_ten_seeds(make):
    assert [seed for seed in range(10) if first_breach(make(), Budget(seed=seed)) is None] == []


@pytest.mark.slow
@pytest.mark.parametrize("make", PROTOCOLS, ids=name)
def test_a_correct_protocol_passes_the_default_search(make):
    check_laws(make(bug=False))


@pytest.mark.slow
@pytest.mark.parametrize("make", [*protocols.THIRD_REPLICA, *protocols.DELAYED], ids=name)
def test_an_interrupted_transfer_shrinks_to_a_schedule_that_only_the_bug_fails(make):
    schedule = printed_schedule(report_of(make(), None, "delta convergence"))
    assert len(schedule.events) <= 16
    assert report_of(make(), schedule, "delta convergence")
    check_laws(make(bug=False), schedule)


@pytest.mark.extended
def test_a_first_contact_shrinks_to_the_threshold_and_prints_a_short_report():
    (finding,) = examine(protocols.compacted_at_50(), laws=["delta is state"])
    report = finding.report
    assert len(report.schedule.events) == 50
    assert printed_schedule(report) == report.schedule
    assert report_of(protocols.compacted_at_50(), report.schedule, "delta is state")
    assert "a: ... 46 more steps" in report.text()
    assert report.text().splitlines()[-1].count("Do(") == 1


def test_a_long_schedule_keeps_only_the_different_call_that_its_failure_needs():
    calls = tuple(Do(0, "add", (number,)) for number in range(90))

    def breaks(schedule):
        return len(schedule.events) >= 60 and schedule.events[0] == calls[0]

    shortest = shorten(Schedule(3, calls), breaks)
    assert shortest == Schedule(2, (calls[0], *[calls[-1]] * 59))


@pytest.mark.extended
def test_an_invariant_is_checked_during_the_transfer_after_a_long_history():
    bounded = replace(log(), invariant=lambda pages: sum(lengths(pages).values()) < 20)
    breach = first_breach(bounded, Budget(examples=100, longest=8))
    assert breach.law.name == "invariant"


def test_a_state_that_only_a_long_history_nests_too_deeply_causes_no_alarm():
    def make(count, _):
        if count > 8:
            raise RecursionError
        return count

    deep = Crdt(
        name="deep",
        new=lambda _: 0,
        merge=max,
        operations={"grow": operation(lambda count, _: count + 1)},
        delta=Delta(make, max),
    )
    check_laws(deep, laws=["delta is state"], budget=Budget(examples=120, longest=4))


@pytest.mark.extended
def test_arguments_that_must_be_unique_stay_unique_in_a_history():
    def add(held, _, identity):
        assert identity not in held
        return held | {identity}

    unique = Crdt(
        name="unique",
        new=lambda _: frozenset(),
        operations={"add": operation(add, st.uuids())},
        delta=Delta(lambda held, known: frozenset(sorted(held - known)[:1]), frozenset.union),
    )
    check_laws(unique, laws=["delta convergence"], budget=Budget(examples=12, longest=10))


def test_a_protocol_without_a_merge_is_checked_by_its_deltas():
    correct = without_merge(protocols.stale_first_packet(bug=False))
    check_laws(correct, budget=Budget(examples=5))
    check_laws(correct, STALE_PACKET)
    assert skipped_laws(correct)["delta is state"] == "`merge`"
    with pytest.raises(LawBroken, match="delta convergence"):
        check_laws(replace(correct, delta=protocols.stale_first_packet().delta), STALE_PACKET)


@pytest.mark.slow
@pytest.mark.parametrize("make", [protocols.lagging_sender, protocols.log_of_100], ids=name)
def test_the_default_search_needs_no_merge_to_tell_a_bug_from_its_twin(make):
    assert first_breach(without_merge(make()), Budget())
    check_laws(without_merge(make(bug=False)))


def test_a_protocol_without_a_merge_gets_the_wiring_advice_for_its_apply():
    subject = without_merge(g_counter())
    broken = replace(subject, delta=Delta(lambda counts, _: counts, dict.update))
    with pytest.raises(LawBroken, match=r"`delta.apply` returned None") as raised:
        check_laws(broken)
    assert len({report.headline for report in raised.value.reports}) == 1


def test_an_endless_transfer_without_a_merge_says_to_pass_one():
    endless = Crdt(name="endless", new=lambda _: 0, delta=Delta(lambda *_: 1, int.__add__))
    with pytest.raises(RuntimeError, match="pass `merge` too"):
        endless.merged(0, 0)


def test_a_report_shows_each_summary_and_delta_and_the_states_that_differ():
    text = report_of(protocols.stale_first_packet(), STALE_PACKET, "delta convergence").text()
    assert "delta m0 arrives at b from a" in text
    assert "5  a to b: summary {} -> delta {'a': ('snapshot', 3, 0, [('k', 1), ('l', 1)]" in text
    assert "9  a to b: summary {'a': (0, 4, 2)} -> delta {'a': ('snapshot', 4, 2," in text
    assert "{'a': Journal(version=4, counts={'k': 1, 'l': 1, 'm': 1}, tail=[]" in text


def test_a_recording_marks_an_outdated_summary_and_names_what_each_message_carries():
    schedule = Schedule(2, (*APPENDS, Sync(0, 1), Sync(0, 1)))
    first, second = record(log(), schedule, deltas=True).steps[-2:]
    assert first.packets == ("a to b: summary {} -> delta [('a', 0, 'x')]",)
    assert second.packets == ("a to b: outdated summary {} -> delta [('a', 0, 'x')]",)
    assert record(log(), schedule).steps[-1].words == "state m1 goes from a to b"
    whole = record(without_merge(log()), schedule).steps[-2]
    assert (whole.words, len(whole.packets)) == ("deltas m0 goes from a to b", 4)


def test_a_report_of_delta_is_state_shows_the_deltas_that_the_law_requested():
    skipping = replace(log(), delta=replace(log().delta, summary=lambda _: {"a": 1}))
    text = report_of(skipping, Schedule(2, APPENDS), "delta is state").text()
    assert "then the law requests\n  summary {'a': 1} -> delta [('a', 1, 'y')]" in text


def test_a_report_of_a_wrong_view_shows_the_final_states():
    wrong = replace(g_counter(), meaning=lambda _: 0)
    text = report_of(wrong, Schedule(2, (Do(0, "increment", (2,)),)), "meaning").text()
    assert "states after the last step\n  a  {'a': 2}" in text


def test_a_state_without_a_repr_is_shown_by_its_attributes():
    class Plain:
        def __init__(self):
            self.items, self.me = {3, 1}, None

    state = Plain()
    assert detail([state]) == "[Plain(items={1, 3}, me=None)]"
    state.me = state
    assert "0x" not in detail(state)


def test_two_long_states_are_shown_at_their_first_difference():
    left, right = differing([0] * 200 + [7] + [0] * 200, [0] * 200 + [8] + [0] * 200)
    assert ("7" in left, "8" in right, len(left) <= 200) == (True, True, True)
