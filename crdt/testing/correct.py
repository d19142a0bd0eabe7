"""Correct implementations of textbook counters, registers and sets.

They are examples of :class:`~crdt.testing.subject.Crdt` and guard against false positives, because
each must pass every law. :mod:`crdt.testing.planted` adds one bug at a time to them. States are
plain dictionaries and tuples, so they are easy to inspect.

Source: Shapiro et al., INRIA RR-7506 (2011), section 3.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from hypothesis import strategies as st

from crdt.testing import meanings
from crdt.testing.subject import At, Crdt, Delta, Form, in_place, operation

ELEMENTS = st.sampled_from("xy")
AMOUNTS = st.integers(1, 3)

Counts = dict[str, int]


def largest(a: Counts, b: Counts) -> Counts:
    """Merge two counters by taking the larger count of each replica."""
    return {name: max(a.get(name, 0), b.get(name, 0)) for name in a.keys() | b.keys()}


def increment(counts: Counts, at: At, amount: int) -> Counts:
    """Add to the replica's own count."""
    return counts | {at.replica: counts.get(at.replica, 0) + amount}


def newer_counts(counts: Counts, known: Counts) -> Counts:
    """Return the counts that are higher than those in ``known``."""
    return {name: count for name, count in counts.items() if count > known.get(name, 0)}


def at_most(a: Counts, b: Counts) -> bool:
    """Compare two counters in the partial order induced by :func:`largest`."""
    return all(count <= b.get(name, 0) for name, count in a.items())


def g_counter() -> Crdt[Counts]:
    """Describe a grow-only counter: one count per replica, merged by maximum."""
    return Crdt(
        name="grow-only counter",
        new=lambda _: {},
        merge=largest,
        operations={"increment": operation(increment, AMOUNTS)},
        view=lambda counts: sum(counts.values()),
        equal=lambda a, b: a == b,
        order=at_most,
        delta=Delta(make=newer_counts, apply=largest),
        form=Form(dump=lambda counts: sorted(counts.items()), load=dict),
        meaning=meanings.total,
    )


class Written(NamedTuple):
    """A register's value and when and where it was written."""

    time: int
    replica: str
    value: str | None


def lww_register() -> Crdt[Written]:
    """A register whose newest write wins, by time and then by replica."""
    return Crdt(
        name="last-writer-wins register",
        new=lambda _: Written(0, "", None),
        merge=max,
        operations={"set": operation(written, ELEMENTS)},
        view=lambda state: state.value,
        equal=lambda a, b: a == b,
        order=lambda a, b: a <= b,
        meaning=meanings.last_set,
    )


def written(state: Written, at: At, value: str) -> Written:
    """Apply a write, unless the register already holds a later one."""
    return max(state, Written(at.time, at.replica, value))


Statements = dict[str, tuple[int, str, bool]]
"""Maps each element to its latest (time, replica, removed)."""


def newest(a: Statements, b: Statements) -> Statements:
    """Merge two sets by keeping the later entry for each element."""
    kept = dict(a)
    for element, stated in b.items():
        kept[element] = max(kept.get(element, stated), stated)
    return kept


def state(*, removed: bool) -> Callable[[Statements, At, str], Statements]:
    """Build the add or remove operation."""
    return lambda kept, at, element: newest(kept, {element: (at.time, at.replica, removed)})


def stated(kept: Statements) -> frozenset[str]:
    """Return the elements that are present."""
    return frozenset(element for element, (_, _, removed) in kept.items() if not removed)


def lww_set() -> Crdt[Statements]:
    """Describe a last-writer-wins set that never collects tombstones."""
    return Crdt(
        name="last-writer-wins set",
        new=lambda _: {},
        merge=newest,
        operations={
            "add": operation(state(removed=False), ELEMENTS),
            "remove": operation(state(removed=True), ELEMENTS),
        },
        view=stated,
        equal=lambda a, b: a == b,
        form=Form(dump=lambda kept: sorted(kept.items()), load=dict),
        meaning=meanings.last_stated,
    )


Tag = tuple[str, int]
"""A unique identifier of an add: (replica, time)."""


class Tagged(NamedTuple):
    """Elements by their tags, and the tags that were removed."""

    adds: Mapping[Tag, str]
    dead: frozenset[Tag]


def join_tagged(a: Tagged, b: Tagged) -> Tagged:
    """Merge two sets by taking the union of their adds and of their removed tags."""
    return Tagged({**a.adds, **b.adds}, a.dead | b.dead)


def add_tagged(held: Tagged, at: At, element: str) -> Tagged:
    """Add an element under a new, unique tag."""
    return held._replace(adds={**held.adds, (at.replica, at.time): element})


def remove_tagged(held: Tagged, _: At, element: str) -> Tagged:
    """Remove only those adds of an element that this replica has observed."""
    return held._replace(
        dead=held.dead | {tag for tag, tagged in held.adds.items() if tagged == element}
    )


def or_set() -> Crdt[Tagged]:
    """Describe an observed-remove set, in which an add wins against a concurrent remove."""
    return Crdt(
        name="observed-remove set",
        new=lambda _: Tagged({}, frozenset()),
        merge=join_tagged,
        operations={
            "add": operation(add_tagged, ELEMENTS),
            "remove": operation(remove_tagged, ELEMENTS),
        },
        view=lambda held: frozenset(
            tagged for tag, tagged in held.adds.items() if tag not in held.dead
        ),
        equal=lambda a, b: a == b,
        meaning=meanings.add_wins,
    )


def g_set() -> Crdt[set[str]]:
    """Describe a grow-only set, using a Python ``set`` that is updated and merged in place."""
    return Crdt(
        name="grow-only set",
        new=lambda _: set(),
        merge=in_place(set.update),
        operations={
            "add": operation(in_place(lambda held, _, element: held.add(element)), ELEMENTS)
        },
        order=lambda a, b: a <= b,
        meaning=meanings.everything_added,
    )
