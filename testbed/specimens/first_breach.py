"""Runs the kit's search without shrinking, to measure what it finds."""

from crdt.testing.catalogue import run_laws, state_laws
from crdt.testing.check import Budget, LawBroken, checking, prepared, searched
from crdt.testing.laws import Law
from crdt.testing.search import Breach
from crdt.testing.subject import Crdt


def first_breach[S](crdt: Crdt[S], budget: Budget) -> Breach[S] | None:
    """Return the first violation that ``examine`` would find or warn of, unshrunk."""
    laws: list[Law[S]] = [*state_laws(crdt), *run_laws(crdt)]
    with checking(crdt, laws) as subject:
        pools, mistakes = prepared(subject, laws, budget)
        if mistakes:
            raise LawBroken(list(mistakes.values()))
        return next(searched(subject, laws, pools, budget), None)
