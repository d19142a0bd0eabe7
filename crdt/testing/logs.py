"""Correct per-writer types that exercise partial deltas and restarts.

:func:`log` sends one element at a time, so a delta covers only part of the missing data. In
:func:`epochs`, a writer may lose its state and restart, and no element of an earlier epoch may
survive.
"""

from typing import NamedTuple

from crdt.testing.correct import ELEMENTS, Counts
from crdt.testing.subject import At, Crdt, Delta, operation


class Pages(NamedTuple):
    """Each writer's elements in write order; other replicas hold a prefix of them."""

    held: tuple[tuple[str, tuple[str, ...]], ...]


def _longest(a: Pages, b: Pages) -> Pages:
    both = dict(a.held)
    for name, page in b.held:
        both[name] = max(both.get(name, ()), page, key=len)
    return Pages(tuple(sorted(both.items())))


def append(pages: Pages, at: At, element: str) -> Pages:
    """Append an element to the writer's own log."""
    mine = dict(pages.held).get(at.replica, ())
    return _longest(pages, Pages(((at.replica, (*mine, element)),)))


def lengths(pages: Pages) -> Counts:
    """Return the length of each writer's log."""
    return {name: len(page) for name, page in pages.held}


def next_of_each(pages: Pages, known: Counts) -> list[tuple[str, int, str]]:
    """Return (writer, index, element) for the first element of each log that ``known`` lacks."""
    rows = ((name, known.get(name, 0), page) for name, page in pages.held)
    return [(name, place, page[place]) for name, place, page in rows if place < len(page)]


def put_next(pages: Pages, part: list[tuple[str, int, str]]) -> Pages:
    """Append each received element that extends its log without a gap."""
    for name, place, element in part:
        mine = dict(pages.held).get(name, ())
        if place == len(mine):
            pages = _longest(pages, Pages(((name, (*mine, element)),)))
    return pages


def log() -> Crdt[Pages]:
    """Describe per-writer logs that are replicated one element at a time."""
    return Crdt(
        name="logs sent in parts",
        new=lambda _: Pages(()),
        merge=_longest,
        operations={"append": operation(append, ELEMENTS)},
        view=lambda pages: dict(pages.held),
        delta=Delta(make=next_of_each, apply=put_next, summary=lengths),
    )


Terms = dict[str, tuple[int, frozenset[str]]]
"""writer -> (epoch, its elements in that epoch)."""
UNWRITTEN: tuple[int, frozenset[str]] = (1, frozenset())
"""The initial state of a writer."""


def newest_terms(a: Terms, b: Terms) -> Terms:
    """Merge by keeping each writer's later epoch, or the larger set within one epoch."""
    both = dict(a)
    for name, theirs in b.items():
        mine = both.get(name, UNWRITTEN)
        both[name] = max(mine, theirs, key=lambda term: (term[0], len(term[1])))
    return both


def term_add(terms: Terms, at: At, element: str) -> Terms:
    """Add an element in the writer's current epoch."""
    epoch, held = terms.get(at.replica, UNWRITTEN)
    return terms | {at.replica: (epoch, held | {element})}


def term_reset(terms: Terms, at: At) -> Terms:
    """Restart the writer with an empty set in a new epoch."""
    epoch, _ = terms.get(at.replica, UNWRITTEN)
    return terms | {at.replica: (epoch + 1, frozenset())}


def epochs() -> Crdt[Terms]:
    """Describe per-writer sets in which a new epoch replaces the previous one entirely."""
    return Crdt(
        name="sets with epochs",
        new=lambda _: {},
        merge=newest_terms,
        operations={
            "add": operation(term_add, ELEMENTS),
            "reset": operation(term_reset),
        },
    )
