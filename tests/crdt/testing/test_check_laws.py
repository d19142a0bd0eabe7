"""The kit accepts correct types, reports planted bugs and rejects invalid requests."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import hypothesis.core
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

import crdt.testing
from crdt.testing import (
    NAMES,
    At,
    Budget,
    ConvergenceMachine,
    Crdt,
    Form,
    LawBroken,
    check_laws,
    convergence_machine,
    examine,
    examine_states,
    in_place,
    operation,
)
from crdt.testing import strategies as kit
from crdt.testing.correct import g_counter, g_set, lww_register, lww_set, or_set
from crdt.testing.logs import epochs, log
from crdt.testing.planted import PLANTED, Planted, early_collection, tied_register
from tests.support.own_crdts import lww_element_set, origin_sets

Cells = dict[str, tuple[int, str, str]]

CORRECT = [
    *(g_counter, lww_register, lww_set, or_set, g_set, log, epochs),
    *(lww_element_set, origin_sets),
]
FEW = Budget(examples=15)
SOME = Budget(examples=100)


@pytest.mark.parametrize("make", CORRECT, ids=lambda make: make.__name__)
def test_a_correct_type_passes_every_law(make: Callable[[], Crdt[Any]]) -> None:
    check_laws(make(), budget=FEW)


@pytest.mark.parametrize("make", CORRECT, ids=lambda make: make.__name__)
def test_a_correct_type_passes_the_convergence_machine(make: Callable[[], Crdt[Any]]) -> None:
    machine = convergence_machine(make())
    few = settings(machine.TestCase.settings, max_examples=4, derandomize=True, database=None)
    run_state_machine_as_test(machine, settings=few)


@pytest.mark.parametrize("mistake", PLANTED, ids=lambda mistake: mistake.make.__name__)
def test_a_planted_bug_is_found_with_a_short_history(mistake: Planted) -> None:
    (finding,) = examine(mistake.make(), laws=[mistake.law])
    assert finding.report is not None
    assert 1 <= len(finding.report.history) <= 6
    assert mistake.story


def test_planted_bugs_are_distinct_and_name_known_laws() -> None:
    assert len({mistake.make for mistake in PLANTED}) == len(PLANTED) >= 10
    assert {mistake.law for mistake in PLANTED} <= set(NAMES)


@pytest.mark.slow
@pytest.mark.parametrize("make", [tied_register, early_collection], ids=lambda m: m.__name__)
def test_the_convergence_machine_finds_planted_bugs(make: Callable[[], Crdt[Any]]) -> None:
    machine = convergence_machine(make())
    many = settings(machine.TestCase.settings, max_examples=400, derandomize=True, database=None)
    # Which law breaks first depends on the constants that Hypothesis finds in imported modules.
    broken = r"the law .(inflation|convergence|meaning). is broken"
    with pytest.raises(LawBroken, match=broken) as caught:
        run_state_machine_as_test(machine, settings=many)
    assert len(caught.value.reports[0].history) <= 6


@pytest.mark.extended
def test_the_pytest_hypothesis_seed_neither_changes_the_search_nor_warns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    usual = examine(early_collection(), laws=["convergence"])
    monkeypatch.setattr(hypothesis.core, "global_force_seed", 7)  # as --hypothesis-seed=7 does
    assert examine(early_collection(), laws=["convergence"]) == usual


def test_the_convergence_machine_finds_a_write_that_a_later_merge_undoes() -> None:
    """The register converges, but its writer's clock can be behind a value that it has seen."""

    def put(cell: tuple[int, str, str], at: At, value: str) -> tuple[int, str, str]:
        own = cell[0] if cell[1] == at.replica else 0
        return (own + 1, at.replica, value)

    behind = Crdt(
        name="register that counts its own writes only",
        new=lambda _: (0, "", ""),
        merge=max,
        operations={"put": operation(put, st.sampled_from("xy"))},
        view=lambda cell: cell[2],
    )
    machine = convergence_machine(behind)
    few = settings(machine.TestCase.settings, derandomize=True, database=None)
    with pytest.raises(LawBroken, match="the law 'inflation' is broken"):
        run_state_machine_as_test(machine, settings=few)


@pytest.mark.slow
def test_the_default_budget_finds_that_reusing_a_stamp_breaks_commutativity() -> None:
    def put(cells: Cells, at: At, key: str, value: str) -> Cells:
        own = max((time for time, writer, _ in cells.values() if writer == at.replica), default=0)
        return cells | {key: (own + 1, at.replica, value)}

    def merge(a: Cells, b: Cells) -> Cells:
        none = (0, "", "")
        newest = {key: (a.get(key, none), b.get(key, none)) for key in a | b}
        return {key: max(cells, key=lambda cell: cell[:2]) for key, cells in newest.items()}

    letters = operation(put, st.sampled_from("kl"), st.sampled_from(["x", "y"]))
    twice: Crdt[Cells] = Crdt(
        name="map that forgets its own stamps",
        new=lambda _: {},
        merge=merge,
        operations={"put": letters},
        view=lambda cells: {key: value for key, (_, _, value) in cells.items()},
    )
    (finding,) = examine(twice, laws=["commutative"])
    assert not finding.held


def test_the_base_convergence_machine_is_abstract() -> None:
    with pytest.raises(NotImplementedError):
        ConvergenceMachine().teardown()


def test_a_machine_for_a_type_without_operations_is_rejected() -> None:
    nothing: Crdt[int] = Crdt(name="nothing", new=lambda _: 0, merge=max)
    with pytest.raises(ValueError, match="nothing has no operations: define some"):
        convergence_machine(nothing)


class AsyncStore:
    """A store whose methods do nothing unless they are awaited."""

    def __init__(self, _: str) -> None:
        self.held: list[str] = []

    async def add(self, at: Any) -> None:
        self.held.append(at.replica)

    async def merge(self, other: AsyncStore) -> None:
        self.held = sorted({*self.held, *other.held})


def _appending(**given: Any) -> Crdt[list[int]]:
    usual: dict[str, Any] = {
        "new": lambda _: [],
        "merge": lambda a, b: a if len(a) >= len(b) else b,
        "operations": {"add": operation(in_place(lambda held, at: held.append(at.time)))},
    }
    return Crdt(name="appending", **usual | given)


@pytest.mark.parametrize("check", [examine, convergence_machine])
def test_a_type_whose_operations_never_change_the_view_is_rejected(
    check: Callable[..., object],
) -> None:
    one: list[int] = []
    for given in (
        {"view": lambda _: None},
        {"new": lambda _: one},
        {"operations": {"add": operation(lambda held, _: held)}},
    ):
        with pytest.raises(ValueError, match="appending: no operation changed the view"):
            check(_appending(**given))


def test_an_async_function_is_reported_as_a_wiring_mistake() -> None:
    waiting = Crdt(
        name="waiting",
        new=AsyncStore,
        merge=in_place(AsyncStore.merge),
        view=lambda store: store.held,
        operations={"add": operation(in_place(lambda store, at: store.add(at)))},
    )
    with pytest.raises(LawBroken, match=r"^waiting: `merge`: .*cannot run an async function.*$"):
        check_laws(waiting, budget=FEW)


@pytest.mark.extended
def test_a_reported_history_has_its_operation_arguments_shrunk() -> None:
    numbered = {"set": operation(lambda _held, _at, value: value, st.integers())}
    latest: Crdt[int] = Crdt(
        name="latest", new=lambda _: 0, merge=lambda _, b: b, operations=numbered
    )
    (finding,) = examine(latest, laws=["convergence"])
    assert finding.report is not None
    assert finding.report.history[0] == "a: set(1) at 1"


def test_round_trip_finds_lost_state_that_only_later_updates_reveal() -> None:
    """The tag counter is not serialized, so an add after loading reuses a removed tag."""

    def add(state: Any, _: Any) -> Any:
        count, live, dead = state
        return count + 1, live | {count}, dead

    def merge(a: Any, b: Any) -> Any:
        return max(a[0], b[0]), a[1] | b[1], a[2] | b[2]

    forgetful: Crdt[Any] = Crdt(
        name="forgets its count",
        new=lambda _: (0, frozenset(), frozenset()),
        merge=merge,
        operations={"add": operation(add), "clear": operation(lambda s, _: (s[0], s[1], s[1]))},
        view=lambda state: len(state[1] - state[2]),
        form=Form(dump=lambda state: state[1:], load=lambda written: (0, *written)),
    )
    (finding,) = examine(forgetful, laws=["round trip"])
    assert finding.report is not None
    assert finding.report.contrast.left == "load(dump(a)), after updates"


@pytest.mark.extended
def test_merge_laws_can_be_checked_on_a_strategy_of_states() -> None:
    check_laws(lww_element_set(), kit.lww_sets(), budget=FEW)
    floats: Crdt[int] = Crdt(name="difference", new=lambda _: 0, merge=lambda a, b: abs(a - b))
    findings = examine_states(floats, st.integers(0, 9), laws=["idempotent", "commutative"])
    assert [(finding.law, finding.held) for finding in findings] == [
        ("commutative", True),
        ("idempotent", False),
    ]
    report = findings[1].report
    assert report is not None
    assert report.history == ("a = 0", "b = 1", "c = 0")
    assert report.text() == (
        "difference: the law 'idempotent' is broken\n"
        "  repeating a merge changes nothing\n"
        "\n"
        "states\n"
        "  a = 0\n"
        "  b = 1\n"
        "  c = 0\n"
        "\n"
        "  merge(merge(a, b), b)  0\n"
        "  merge(a, b)            1\n"
        "\n"
        "found with Budget(seed=0)"
    )
    assert "<title>difference: idempotent</title>" in report.svg()


@pytest.mark.extended
def test_all_broken_laws_are_reported_together_and_reproducibly() -> None:
    with pytest.raises(LawBroken) as caught:
        check_laws(tied_register(), budget=SOME)
    laws = [report.law for report in caught.value.reports]
    assert laws == ["commutative", "any order", "convergence", "meaning"]
    assert str(caught.value).count("is broken") == len(laws)
    again = [one.report.text() for one in examine(tied_register(), budget=SOME) if one.report]
    assert again == [report.text() for report in caught.value.reports]


def test_an_unknown_law_and_a_type_without_operations_are_rejected() -> None:
    with pytest.raises(ValueError, match="unknown laws \\['funny'\\]; choose from equality, "):
        examine(g_counter(), laws=["funny"])
    bare: Crdt[int] = Crdt(name="bare", new=lambda _: 0, merge=max)
    with pytest.raises(ValueError, match="bare has no operations: define some, or use examine_st"):
        examine(bare)


@pytest.mark.extended
def test_the_last_line_of_a_report_replays_its_history() -> None:
    tied = tied_register()
    wordy = operation(tied.operations["set"].run, st.text(min_size=40))
    (finding,) = examine(replace(tied, operations={"set": wordy}), laws=["convergence"])
    assert finding.report is not None
    line = finding.report.text().splitlines()[-1]
    again = eval(line, dict(vars(crdt.testing)))  # noqa: S307 - generated by the kit
    with pytest.raises(LawBroken) as caught:
        check_laws(tied, again, laws=["convergence"])
    assert caught.value.reports[0].history == finding.report.history
    check_laws(lww_register(), again)


def test_a_meaning_that_matches_no_operation_name_is_rejected() -> None:
    right = g_counter()
    renamed = replace(right, operations={"inc": right.operations["increment"]})
    for refused in (examine, convergence_machine):
        with pytest.raises(
            ValueError, match="total needs operations named increment and decrement, "
        ):
            refused(renamed)


@pytest.mark.parametrize(
    ("check", "words"),
    [
        (lambda: Budget(replicas=1), "replicas must be 2 to 8, not 1"),
        (lambda: Budget(replicas=9), "replicas must be 2 to 8, not 9"),
        (lambda: Budget(longest=0), "longest must be at least 1, not 0"),
        (lambda: convergence_machine(g_set(), replicas=1), "replicas must be 2 to 8, not 1"),
        (lambda: examine(g_counter(), laws=[]), "laws is empty"),
        (lambda: examine(replace(g_set(), meaning=None), laws=["meaning"]), "needs `meaning`"),
        (
            lambda: check_laws(g_set(), st.just(set()), laws=["convergence"]),
            "'convergence' cannot be checked: it needs operations instead of states",
        ),
    ],
)
def test_an_invalid_budget_or_law_selection_is_rejected(
    check: Callable[[], object], words: str
) -> None:
    with pytest.raises(ValueError, match=words):
        check()


def test_an_exception_in_the_type_violates_the_law_under_check() -> None:
    def merge(a: dict[str, int], b: dict[str, int]) -> dict[str, int]:
        return {name: max(a[name], b[name]) for name in a}

    def count(counts: dict[str, int], at: Any) -> dict[str, int]:
        return counts | {at.replica: counts.get(at.replica, 0) + 1}

    needs_all: Crdt[dict[str, int]] = Crdt(
        name="needs all keys",
        new=lambda _: {},
        merge=merge,
        operations={"count": operation(count)},
    )
    (finding,) = examine(needs_all, laws=["commutative"])
    assert finding.report is not None
    assert finding.report.contrast.found == "raised KeyError: 'a'"
    assert finding.report.history == ("a: count() at 1",)
    (finding,) = examine(needs_all, laws=["convergence"])
    assert finding.report is not None
    stopped = "stopped at everyone sends to everyone: KeyError: 'a'"
    assert stopped in finding.report.text()


def test_a_report_names_the_operation_that_raised() -> None:
    def push(held: tuple[str, ...], _: At, element: str) -> tuple[str, ...]:
        if element in held:
            raise ValueError("twice")
        return (*held, element)

    once: Crdt[tuple[str, ...]] = Crdt(
        name="no element twice",
        new=lambda _: (),
        merge=max,
        operations={"push": operation(push, st.just("x"))},
    )
    (finding,) = examine(once, laws=["inflation"])
    assert finding.report is not None
    assert finding.report.history == ("a: push('x') at 1", "a: push('x') at 2")
    text = finding.report.text()
    assert text.startswith("no element twice: the operation 'push' raised ValueError\n")
    assert "(2 steps)" in text
    assert "   2  ● push('x') at 2" in text
    assert "stopped at a: push('x') at 2: ValueError: twice" in text


def test_a_law_that_a_flaky_merge_breaks_only_sometimes_is_still_reported() -> None:
    turns = iter(range(10_000))

    def flaky_merge(a: int, b: int) -> int:
        return max(a, b) + (next(turns) in {3, 10, 17, 24, 31, 38})

    rare: Crdt[int] = Crdt(
        name="flaky",
        new=lambda _: 0,
        merge=flaky_merge,
        operations={"tick": operation(lambda s, _: s + 1)},
    )
    findings = examine(rare, laws=["commutative"])
    turns = iter(range(10_000))
    findings += examine_states(rare, st.integers(0, 3), laws=["commutative"])
    left = [finding.report.contrast.left for finding in findings if finding.report]
    assert left == ["merge(a, b)", "merge(a, b)"]


def _order_crdt(order: Callable[[int, int], bool]) -> Crdt[int]:
    return Crdt(
        name="ordered",
        new=lambda _: 0,
        merge=max,
        operations={"tick": operation(lambda s, _: s + 1)},
        order=order,
    )


@pytest.mark.parametrize(
    ("order", "law", "left"),
    [
        (lambda a, b: a < b, "ordered", "a"),
        (lambda a, b: a >= b, "inflation", "before the operation"),
        (lambda _a, _b: True, "ordered", "merge(a, b), where a <= b"),
        (lambda a, b: a == b or b == a + 1, "ordered", "a"),
    ],
)
def test_an_order_inconsistent_with_merge_or_operations_breaks_ordered_or_inflation(
    order: Callable[[int, int], bool], law: str, left: str
) -> None:
    (finding,) = examine(_order_crdt(order), laws=[law])
    assert finding.report is not None
    assert finding.report.contrast.left == left


def test_a_state_that_differs_from_its_copy_violates_equality() -> None:
    class Bare:
        pass

    crdt: Crdt[Bare] = Crdt(
        name="no equality",
        new=lambda _: Bare(),
        merge=lambda a, _: a,
        operations={"nothing": operation(in_place(lambda _s, _at: None))},
    )
    (finding,) = examine(crdt, laws=["equality"])
    assert not finding.held


def test_a_merge_that_mutates_its_first_argument_without_in_place_is_impure() -> None:
    def merge(a: set[str], b: set[str]) -> set[str]:
        a |= b
        return a

    damaging = Crdt(
        name="damaging",
        new=lambda _: set(),
        merge=merge,
        operations={"add": operation(in_place(lambda s, at: s.add(at.replica)))},
    )
    (finding,) = examine(damaging, laws=["pure"])
    assert finding.report is not None
    assert finding.report.contrast.left.startswith("a after merge(a, b)")


def test_a_deserialized_state_that_merges_differently_violates_round_trip() -> None:
    class Count:
        def __init__(self, value: int, *, read: bool = False) -> None:
            self.value, self.read = value, read

    def merge(a: Any, b: Any) -> Any:
        return Count(0 if b.read else max(a.value, b.value))

    crdt: Crdt[Any] = Crdt(
        name="other after reading",
        new=lambda _: Count(0),
        merge=merge,
        operations={"tick": operation(lambda s, _: Count(s.value + 1))},
        view=lambda count: count.value,
        form=Form(dump=lambda c: c.value, load=lambda value: Count(value, read=True)),
    )
    (finding,) = examine(crdt, laws=["round trip"])
    assert finding.report is not None
    assert finding.report.contrast.left == "merge(b, load(dump(a)))"
