"""Runs the CRDT test kit's default search or its state machine on one specimen."""

import os
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NamedTuple

from hypothesis import Verbosity, settings
from hypothesis import seed as seeded
from hypothesis.stateful import run_state_machine_as_test

from crdt.testing import Budget, Crdt, LawBroken, convergence_machine
from testbed.specimens.first_breach import first_breach

Make = Callable[..., Crdt[Any] | AbstractContextManager[Crdt[Any]]]


class Result(NamedTuple):
    """The first law that a search found broken, if any, and its CPU seconds with subprocesses."""

    law: str | None
    seconds: float


def searched(make: Make, seed: int, **options: object) -> Result:
    """Run the default search on ``make(**options)`` until its first violation."""
    made, began = make(**options), sum(os.times()[:4])
    with nullcontext(made) if isinstance(made, Crdt) else made as crdt:
        breach = first_breach(crdt, Budget(seed=seed))
    result = Result(breach.law.name if breach else None, sum(os.times()[:4]) - began)
    print(make.__name__, options, f"seed {seed}:", result, file=sys.stderr, flush=True)
    return result


def machine_finds(crdt: Crdt[Any], seed: int) -> bool:
    """Return whether the state machine fails within Hypothesis's default of 100 examples."""
    machine = seeded(seed)(convergence_machine(crdt))
    usual = settings(
        machine.TestCase.settings, max_examples=100, database=None, verbosity=Verbosity.quiet
    )
    try:
        run_state_machine_as_test(machine, settings=usual)
    except LawBroken:
        return True
    return False
