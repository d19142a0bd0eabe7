"""The kit finds mutable data that replicas share, whatever the seed."""

from copy import deepcopy
from dataclasses import replace

import pytest
from hypothesis import strategies as st

from crdt.testing import Budget, Crdt, LawBroken, check_laws, examine, in_place, operation
from crdt.testing.correct import ELEMENTS, or_set
from testbed.specimens.first_breach import first_breach

KEYS = st.sampled_from("klm")


def adopted_log(adopt):
    """Merge adopts the other side's longer log, which only its writer extends."""

    def merge(mine, theirs):
        for name, log in theirs.items():
            if len(log) > len(mine.get(name, ())):
                mine[name] = adopt(log)

    append = in_place(lambda logs, at, item: logs.setdefault(at.replica, []).append(item))
    operations = {"append": operation(append, ELEMENTS)}
    return Crdt(name="logs", new=lambda _: {}, merge=in_place(merge), operations=operations)


def adopted_entry(adopt):
    """Merge adopts an unknown entry, which only a later merge mutates."""

    def merge(mine, theirs):
        for key, items in theirs.items():
            if key in mine:
                mine[key] |= items
            else:
                mine[key] = adopt(items)

    def add(held, at, key):
        return held | {key: held.get(key, set()) | {(at.replica, at.time)}}

    operations = {"add": operation(add, KEYS)}
    return Crdt(name="sets", new=lambda _: {}, merge=in_place(merge), operations=operations)


def adopted_cell(adopt):
    """Merge adopts a newer cell; a put replaces a cell, and only a remove mutates one."""

    def merge(mine, theirs):
        for key, cell in theirs.items():
            if cell > mine.get(key, []):
                mine[key] = adopt(cell)

    def put(cells, at, key):
        cells[key] = [cells.get(key, [0])[0] + 1, at.replica, False]

    def remove(cells, _, key):
        if key in cells:
            cells[key][2] = True

    return Crdt(
        name="cells",
        new=lambda _: {},
        merge=in_place(merge),
        operations={f.__name__: operation(in_place(f), KEYS) for f in (put, remove)},
        view=lambda cells: {key for key, cell in cells.items() if not cell[2]},
    )


def adopted_when_large(adopt):
    """A fast path adopts a set that has at least three elements more."""

    def merge(mine, theirs):
        ahead = mine[0] <= theirs[0] and len(theirs[0] - mine[0]) >= 3
        mine[0] = adopt(theirs[0]) if ahead else mine[0] | theirs[0]

    add = operation(in_place(lambda held, _, item: held[0].add(item)), st.integers(0, 5))
    return Crdt(name="set", new=lambda _: [set()], merge=in_place(merge), operations={"add": add})


ADOPTING = [adopted_log, adopted_entry, adopted_cell, adopted_when_large]


@pytest.mark.parametrize("make", ADOPTING)
@pytest.mark.parametrize("seeds", [1, pytest.param(30, marks=pytest.mark.slow)])
def test_a_merge_that_shares_mutable_data_breaks_pure_on_every_seed(make, seeds):
    found = [first_breach(make(lambda part: part), Budget(seed=seed)) for seed in range(seeds)]
    assert [breach and breach.law.name for breach in found] == ["pure"] * seeds


@pytest.mark.parametrize("make", ADOPTING)
def test_a_report_of_shared_data_replays_and_passes_once_merge_copies(make):
    (finding,) = examine(make(lambda part: part), laws=["pure"])
    assert not examine(make(lambda part: part), finding.report.schedule, laws=["pure"])[0].held
    check_laws(make(deepcopy), finding.report.schedule)
    check_laws(make(deepcopy), budget=Budget(examples=40))


def test_shared_data_that_nothing_mutates_passes():
    def add(held, at, key):
        return held | {(at.replica, at.time): [key]}

    operations = {"add": operation(add, KEYS)}
    lists = Crdt(name="lists", new=lambda _: {}, merge=dict.__or__, operations=operations)
    check_laws(lists, laws=["pure"], budget=Budget(examples=40))


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("through", ["class attribute", "default argument"])
def test_tombstones_that_all_new_replicas_share_are_named_before_the_search(through, seed):
    class Tags:
        dead = set()  # noqa: RUF012 - the bug

        def __init__(self, _name, dead=set()):  # noqa: B006 - the bug
            self.adds = set()
            if through == "default argument":
                self.dead = dead

        def merge(self, other):
            self.adds |= other.adds
            self.dead |= other.dead

        def add(self, at, element):
            self.adds.add((element, at))

        def remove(self, _, element):
            self.dead |= {tag for tag in self.adds if tag[0] == element}

    shared = replace(
        or_set(),
        new=Tags,
        merge=in_place(Tags.merge),
        operations={f.__name__: operation(in_place(f), ELEMENTS) for f in (Tags.add, Tags.remove)},
        view=lambda held: {element for element, _ in held.adds - held.dead},
        equal=None,
        meaning=None,
    )
    with pytest.raises(LawBroken, match="'remove' also changed another replica; `new` must"):
        check_laws(shared, budget=Budget(seed=seed))
