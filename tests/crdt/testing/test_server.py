"""With ``server=True``, correct client-server protocols pass and their bugs are found.

The law meaning is tested in ``test_server_meaning.py``.
"""

from dataclasses import replace
from itertools import count, islice

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

import crdt.testing
from crdt.testing import (
    Budget,
    Crdt,
    Delta,
    Do,
    Form,
    LawBroken,
    Pull,
    Restart,
    Schedule,
    Sync,
    check_laws,
    convergence_machine,
    examine,
    operation,
    played,
    schedules,
    skipped_laws,
)
from crdt.testing.arguments import drawn
from crdt.testing.generator import generated
from crdt.testing.meanings import everything_added
from crdt.testing.schedule import is_possible
from testbed.specimens.client_server import CLIENT_SERVER, hard_delete
from testbed.specimens.first_breach import first_breach

FEW = Budget(examples=12, longest=16)
SPECIMENS = pytest.mark.parametrize("make", CLIENT_SERVER, ids=lambda make: make.__name__)
STAR = Crdt(
    name="star",
    new=lambda name: (name, frozenset()),
    view=lambda s: s[1],
    operations={"add": operation(lambda s, _, e: (s[0], s[1] | {e}), st.integers(0, 9))},
    delta=Delta(
        lambda s, to: s[1] if "a" in (s[0], to[0]) else frozenset(),
        lambda s, delta: (s[0], s[1] | delta),
    ),
    server=True,
)
ONE_ADD = Schedule(3, (Do(2, "add", (1,)),), stepwise=True)


def merging(merge, new=lambda _: frozenset(), **changes):
    add = operation(lambda held, _, element: held | {element}, st.integers(0, 9))
    fields = {"operations": {"add": add}} | changes
    return Crdt(name="merging", new=new, merge=merge, server=True, **fields)


@pytest.mark.extended
@pytest.mark.parametrize("replicas", [2, 3, 5])
def test_a_star_passes_with_a_meaning_a_form_and_restarts(replicas):
    star = replace(STAR, meaning=everything_added, form=Form(list, tuple), restarts=True)
    check_laws(star, budget=Budget(examples=50, replicas=replicas, longest=10))


@pytest.mark.extended
@SPECIMENS
@pytest.mark.parametrize("replicas", [3, 5])
@pytest.mark.parametrize("budget", [FEW, pytest.param(Budget(), marks=pytest.mark.slow)])
def test_a_correct_protocol_passes_with_restarts(make, replicas, budget):
    check_laws(replace(make(bug=False), restarts=True), budget=replace(budget, replicas=replicas))


@pytest.mark.extended
@SPECIMENS
def test_a_bug_of_two_clients_is_shrunk_to_a_line_that_replays_and_that_the_twin_passes(make):
    (finding,) = examine(make(), laws="convergence")
    line = finding.report.text().splitlines()[-1]
    schedule = eval(line, dict(vars(crdt.testing)))  # noqa: S307 - our own line
    assert schedule.replicas == 3
    assert len(finding.report.history) <= 7
    with pytest.raises(LawBroken, match="all sync with the server a"):
        check_laws(make(), schedule)
    check_laws(make(bug=False), schedule)


@pytest.mark.slow
@SPECIMENS
def test_a_bug_is_found_on_every_seed_with_two_clients_and_not_with_one(make):
    for replicas in (3, 5):
        assert all(first_breach(make(), Budget(replicas=replicas, seed=n)) for n in range(10))
    check_laws(make(), budget=Budget(examples=400, replicas=2))


@pytest.mark.slow
def test_the_state_machine_finds_a_bug_of_two_clients_and_passes_its_twin():
    def run(subject):
        machine = convergence_machine(replace(subject, restarts=True), replicas=5)
        many = settings(machine.TestCase.settings, max_examples=100)
        run_state_machine_as_test(machine, settings=many)

    run(hard_delete(bug=False))
    with pytest.raises(LawBroken):
        run(hard_delete())


def test_no_generated_schedule_connects_two_clients_or_restarts_the_server():
    star = replace(STAR, restarts=True)
    cases = islice(generated(star, drawn(star, 30, 0), 4, 20, 0), 100)
    events = [event for case in cases for event in case.schedule.events]

    @settings(max_examples=10)
    @given(schedules(star, replicas=4))
    def collect(schedule):
        events.extend(schedule.events)

    collect()
    assert all(is_possible(star, event) for event in events)
    assert {event.replica for event in events if isinstance(event, Restart)} == {1, 2, 3}


@pytest.mark.parametrize(
    ("event", "problem"),
    [
        (Sync(1, 2), "connects two clients"),
        (Pull(2, 1), "connects two clients"),
        (Restart(0), "restarts the server"),
    ],
)
def test_an_impossible_event_is_rejected_by_a_check_and_skipped_by_a_network(event, problem):
    schedule = Schedule(3, (*(Do(n, "add", (n,)) for n in range(3)), event))
    with pytest.raises(ValueError, match=problem):
        check_laws(STAR, schedule)
    assert [STAR.view(state) for state in played(STAR, schedule).states] == [{0}, {1}, {2}]


def test_the_laws_of_peers_are_listed_as_not_applicable():
    assert sum("not applicable" in need for need in skipped_laws(STAR).values()) == 10
    with pytest.raises(ValueError, match=r"'commutative' cannot be checked.*`server`"):
        check_laws(STAR, laws=["commutative"])


def test_a_server_with_an_effect_or_a_name_is_rejected():
    with pytest.raises(ValueError, match="describe the pushes and pulls with `delta` or `merge`"):
        replace(STAR, effect=max)
    with pytest.raises(TypeError, match="pass True to make replica a the server"):
        replace(STAR, server="a")


def slow_to_publish(merges):
    """Describe a set whose replicas show a new element only after that many further merges."""

    def merge(mine, theirs):
        shown, waiting = mine
        waiting = dict.fromkeys(theirs[0] - shown, merges) | waiting
        due = {element for element, left in waiting.items() if not left}
        return shown | due, {element: left - 1 for element, left in waiting.items() if left}

    add = operation(lambda s, _, element: (s[0] | {element}, s[1]), st.integers(0, 9))
    return merging(merge, lambda _: (frozenset(), {}), operations={"add": add}, view=lambda s: s[0])


def test_the_final_sync_outlasts_many_rounds_without_a_visible_change():
    check_laws(replace(slow_to_publish(30), meaning=everything_added), ONE_ADD)


def test_the_final_sync_ends_at_its_limit():
    (finding,) = examine(slow_to_publish(1000), ONE_ADD, laws="convergence")
    assert finding.report.contrast.left == "the view of a"


@pytest.mark.parametrize("stepwise", [True, False])
def test_a_protocol_that_counts_its_syncs_passes(stepwise):
    add = operation(lambda s, _, element: (s[0] | {element}, s[1]), st.integers(0, 9))
    counting = merging(
        lambda mine, theirs: (mine[0] | theirs[0], max(mine[1], theirs[1]) + 1),
        lambda _: (frozenset(), 0),
        operations={"add": add},
        view=lambda s: s[0],
        equal=lambda a, b: a == b,
    )
    check_laws(counting, replace(ONE_ADD, stepwise=stepwise))


def test_views_that_agree_but_never_stop_changing_break_convergence():
    def merge(mine, theirs):
        return mine[0], theirs[1] + (mine[0] != "a" and theirs[1] > 0) or mine[1]

    add = operation(lambda s, _, amount: (s[0], s[1] + amount), st.just(1))
    bouncing = merging(merge, lambda name: (name, 0), operations={"add": add}, view=lambda s: s[1])
    (finding,) = examine(bouncing, Schedule(2, (Do(1, "add", (1,)),)), laws="convergence")
    assert "no change within 80 rounds" in finding.report.text()


def test_an_echo_that_doubles_the_states_is_reported_before_it_exhausts_the_memory():
    add = operation(lambda held, _, element: [*held, element], st.just(1))
    echoing = merging(lambda a, b: a + b, lambda _: [], operations={"add": add})
    assert not examine(echoing, ONE_ADD, laws="convergence")[0].held


def test_states_behind_handles_are_synced_until_their_views_stop_changing():
    store, numbers = {}, count()

    def stored(elements):
        store[handle := next(numbers)] = set(elements)
        return handle

    def merge(mine, theirs):
        store[mine].update(sorted(store[theirs] - store[mine])[:1])
        return mine

    def add(handle, _, element):
        store[handle].add(element)
        return handle

    one_by_one = merging(
        merge,
        lambda _: stored(()),
        operations={"add": operation(add, st.integers(0, 9))},
        view=lambda handle: frozenset(store[handle]),
        copy=lambda handle: stored(store[handle]),
        release=store.pop,
        meaning=everything_added,
    )
    check_laws(one_by_one, Schedule(3, tuple(Do(2, "add", (n,)) for n in range(10))))
    assert not store


@pytest.mark.extended
def test_a_client_that_shows_only_what_the_server_confirmed_passes():
    def add(node, _, element):
        assume(node[0] != "a")
        return node[0], node[1], node[2] | {element}

    confirmed = merging(
        lambda mine, theirs: (mine[0], mine[1] | theirs[1] | theirs[2], mine[2]),
        lambda name: (name, frozenset(), frozenset()),
        operations={"add": operation(add, st.integers(0, 9))},
        view=lambda node: node[1],
        meaning=everything_added,
    )
    check_laws(confirmed, budget=FEW)
    with pytest.raises(ValueError, match="no operation changed the view"):
        check_laws(replace(confirmed, view=lambda _: 0), budget=FEW)
