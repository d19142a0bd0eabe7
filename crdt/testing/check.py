"""Checks the laws of a type, then shrinks and reports their violations.

:func:`examine` returns a result for each law; :func:`check_laws` raises :class:`LawBroken` with a
readable report. The search depends on the seed in its :class:`Budget`, and uses no example database
and no clock. A law that "held" had no counterexample within the budget, which is not a proof.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile
from typing import TypeVar, cast

from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

from crdt.testing import wiring
from crdt.testing.arguments import Pools, drawn, search
from crdt.testing.catalogue import (
    NAMES,
    coverage,
    describe_delivery,
    run_laws,
    skipped_laws,
    state_laws,
)
from crdt.testing.generator import generated
from crdt.testing.laws import Contrast, Law, StateLaw, Statement, ends_with_drain, guard
from crdt.testing.render import short
from crdt.testing.report import Report, combined, reported, reported_states
from crdt.testing.schedule import NAMES as REPLICAS
from crdt.testing.schedule import Schedule
from crdt.testing.search import Breach, breaches, evaluate, replayed
from crdt.testing.shrink import simplified
from crdt.testing.subject import DELIVERIES, Crdt, Delivery
from crdt.testing.transfers import Transfers

S = TypeVar("S")
L = TypeVar("L", bound=Statement)

SCHEDULES = 2000
"""Default number of schedules."""
EXAMPLES = 200
"""Default number of triples of states that :func:`examine_states` draws."""
_RESTART_AFTER = 50
"""Hypothesis mutates earlier examples, so several short searches find more than one long one."""


class LawBroken(AssertionError):  # noqa: N818 - public name
    """A type violates one or more laws. ``reports`` has one report for each.

    The message shows the shortest in full, summarizes the others and ends with ``notes``. An
    exception raised by the type becomes ``__cause__`` and is reported once.
    """

    def __init__(self, reports: Sequence[Report], notes: Sequence[str] = ()) -> None:
        texts = combined(reports)
        if notes:
            texts.append("\n".join(notes))
        super().__init__("\n\n".join(texts))
        self.reports = tuple(reports)
        self.__cause__ = next((r.contrast.error for r in reports if r.contrast.error), None)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result for one law; ``report`` is None if no counterexample was found."""

    law: str
    words: str
    report: Report | None

    @property
    def held(self) -> bool:
        """Whether no counter-example was found."""
        return self.report is None


@dataclass(frozen=True, slots=True)
class Budget:
    """The number of schedules, their most replicas (2 to 8) and events, and the search's seed.

    A type with ``delta`` also gets interrupted transfers, in proportion to ``examples``. Some
    follow a run of up to four times ``longest`` operations.
    """

    examples: int = SCHEDULES
    replicas: int = 3
    longest: int = 40
    seed: int = 0

    def __post_init__(self) -> None:
        """Raise ValueError for a number out of range."""
        if not 2 <= self.replicas <= len(REPLICAS):  # noqa: PLR2004 - convergence needs two
            raise ValueError(f"replicas must be 2 to {len(REPLICAS)}, not {self.replicas}")
        for name in ("examples", "longest"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1, not {getattr(self, name)}")


_DEFAULT_BUDGET = Budget()


def _check_call(crdt: object, budget: object = _DEFAULT_BUDGET) -> None:
    """Raise TypeError if ``crdt`` or ``budget`` has the wrong type."""
    if not isinstance(crdt, Crdt):
        raise TypeError(f"got {short(crdt, 32)}; describe the type with Crdt(name=..., new=...)")
    if not isinstance(budget, Budget):
        raise TypeError(f"`budget` is {short(budget, 32)}; pass Budget(examples=...)")


def _check_effect(crdt: Crdt[S]) -> None:
    if crdt.effect is None:
        raise ValueError(
            f"{crdt.name}: the search for the weakest delivery needs `effect`; "
            "states and requested deltas are always reordered and duplicated"
        )


def _mistakes(crdt: Crdt[S], laws: Sequence[Statement], pools: Pools | None) -> dict[str, Report]:
    """Return a report for each law that a mistake in the description makes meaningless."""
    reports: dict[str, Report] = {}
    for mistake in wiring.mistakes(crdt, pools):
        found = Contrast("the description", mistake.text, "expected", "no mistake", mistake.error)
        for law in laws:
            if law.name in mistake.laws and law.name not in reports:
                made = Report(crdt.name, law.name, law.words, found, headline=mistake.text)
                reports[law.name] = made
        if len(reports) == len(laws):
            break
    return reports


def prepared(
    crdt: Crdt[S], laws: Sequence[Statement], budget: Budget
) -> tuple[Pools, dict[str, Report]]:
    """Draw the operations' arguments and check the description; return both results.

    Raises TypeError for a malformed operation, and ValueError if the operations would test nothing.
    """
    wiring.check_operations(crdt)
    pools = drawn(crdt, max(30, budget.examples // 5), budget.seed)
    mistakes = _mistakes(crdt, laws, pools)
    if not mistakes:
        wiring.check_changes(crdt, pools)
    return pools, mistakes


def first_breach(crdt: Crdt[S], budget: Budget) -> Breach[S] | None:
    """Return the first violation that :func:`examine` would find, without shrinking it."""
    laws: list[Law[S]] = [*state_laws(crdt), *run_laws(crdt)]
    pools, mistakes = prepared(crdt, laws, budget)
    if mistakes:
        raise LawBroken(list(mistakes.values()))
    return next(_search(crdt, laws, pools, budget), None)


def _search(
    crdt: Crdt[S], laws: Sequence[Law[S]], pools: Pools, budget: Budget
) -> Iterator[Breach[S]]:
    cases = generated(crdt, pools, budget.replicas, budget.longest, budget.seed)
    transfers = Transfers(crdt, pools, budget.replicas, budget.longest, budget.seed)
    return breaches(crdt, laws, cases, pools, budget.examples, transfers=transfers)


def _shrunk(crdt: Crdt[S], breach: Breach[S], pools: Pools) -> Report:
    law, schedule, found, fast = breach
    judge = partial(replayed, fast, law)
    shortest = simplified(fast, schedule, judge, pools, drains=ends_with_drain(crdt, law))
    again = replayed(crdt, law, shortest)
    return reported(crdt, law, shortest if again else schedule, again or found)


def examine(
    crdt: Crdt[S],
    schedule: Schedule | None = None,
    *,
    laws: Iterable[str] | None = None,
    budget: Budget = _DEFAULT_BUDGET,
) -> list[Finding]:
    """Search for a counterexample to each applicable law, or to each one in ``laws``.

    Runs only ``schedule`` if given, otherwise as many schedules as ``budget`` allows. For a type
    without operations, use :func:`examine_states`. Raises ValueError if a law is unknown or needs a
    function that ``crdt`` does not provide. If a function in ``crdt`` is wired wrongly, the report
    of each affected law explains that mistake.
    """
    _check_call(crdt, budget)
    wiring.check_operations(crdt)
    known: list[Law[S]] = [*state_laws(crdt), *run_laws(crdt)]
    chosen = _select(known, laws, skipped_laws(crdt))
    pools, reports = prepared(crdt, chosen, replace(budget, examples=1) if schedule else budget)
    pending = [law for law in chosen if law.name not in reports]
    if schedule is not None:
        for law in pending:
            if (found := guard(evaluate, crdt, law, schedule)) is not None:
                reports[law.name] = reported(crdt, law, schedule, found)
    else:
        for breach in _search(crdt, pending, pools, budget):
            reports[breach.law.name] = replace(_shrunk(crdt, breach, pools), seed=budget.seed)
    return [Finding(law.name, law.words, reports.get(law.name)) for law in chosen]


def examine_states(
    crdt: Crdt[S],
    states: SearchStrategy[S],
    *,
    laws: Iterable[str] | None = None,
    examples: int = EXAMPLES,
    seed: int = 0,
) -> list[Finding]:
    """Like :func:`examine`, but draw states from a strategy instead of running operations."""
    _check_call(crdt)
    chosen = _select(state_laws(crdt), laws, skipped_laws(crdt, operations=False))
    if not chosen:
        raise ValueError(f"{crdt.name} has no `merge`, so it needs operations instead of states")
    reports = _mistakes(crdt, chosen, None)
    pending = [law for law in chosen if law.name not in reports]
    broken: dict[str, tuple[tuple[S, S, S], Contrast]] = {}

    def judge(law: StateLaw[S], three: tuple[S, S, S]) -> Contrast | None:
        return guard(law.holds, crdt, three, Schedule(3))

    def check_all(three: tuple[S, S, S]) -> Contrast | None:
        for law in pending:
            if law.name not in broken and (found := judge(law, three)) is not None:
                broken[law.name] = (three, found)
        return None

    cases = st.tuples(states, states, states)
    for start in range(0, examples, _RESTART_AFTER):
        if len(broken) < len(pending):
            few = min(_RESTART_AFTER, examples - start)
            search(cases, check_all, few, start=seed * examples + start)
    for law in pending:
        if law.name in broken:
            three, found = search(cases, partial(judge, law), examples) or broken[law.name]
            reports[law.name] = replace(reported_states(crdt, law, three, found), seed=seed)
    return [Finding(law.name, law.words, reports.get(law.name)) for law in chosen]


def weakest_delivery(
    crdt: Crdt[S], *, budget: Budget = _DEFAULT_BUDGET
) -> tuple[Delivery, bool] | None:
    """Return the weakest ``delivery`` under which an operation-based type converged.

    The second item says whether it also converged with duplicates in that order. Returns None if it
    diverged even in causal order without duplicates. Runs up to four searches. Raises
    :class:`LawBroken` for a mistake in the description.
    """
    _check_call(crdt, budget)
    _check_effect(crdt)
    laws = _select(run_laws(crdt), ["operation convergence"], skipped_laws(crdt))
    pools, mistakes = prepared(crdt, laws, budget)
    if mistakes:
        raise LawBroken(list(mistakes.values()))

    def converges(delivery: Delivery, *, duplicates: bool = False) -> bool:
        variant = replace(crdt, delivery=delivery, duplicates=duplicates)
        return next(_search(variant, laws, pools, budget), None) is None

    held = list(takewhile(converges, DELIVERIES))
    return (held[-1], converges(held[-1], duplicates=True)) if held else None


def _weakest(crdt: Crdt[S], budget: Budget) -> str:
    found = weakest_delivery(crdt, budget=budget)
    if found is None:
        return "  it diverged even in causal order, without duplicates"
    words = describe_delivery(found[0], duplicates=found[1])
    return f"  the weakest delivery under which it converged: {words}"


def check_laws(
    crdt: Crdt[S],
    states: SearchStrategy[S] | Schedule | None = None,
    *,
    laws: Iterable[str] | None = None,
    budget: Budget = _DEFAULT_BUDGET,
    weakest: bool = False,
) -> None:
    """Raise :class:`LawBroken` if any applicable law, or any one in ``laws``, is violated.

    States are produced by the type's operations or drawn from the strategy ``states``. To replay a
    failure, pass the schedule from its report as ``states``.

    A search of all laws ends with a summary of the skipped laws, in the exception or on standard
    error. ``weakest`` adds the result of :func:`weakest_delivery` to it.
    """
    _check_call(crdt, budget)
    if isinstance(cast("object", states), Budget):
        raise TypeError("pass the budget by keyword: check_laws(crdt, budget=Budget(...))")
    if weakest:
        _check_effect(crdt)
    if states is None or isinstance(states, Schedule):
        findings = examine(crdt, states, laws=laws, budget=budget)
    else:
        examples = EXAMPLES if budget is _DEFAULT_BUDGET else budget.examples
        findings = examine_states(crdt, states, laws=laws, examples=examples, seed=budget.seed)
    reports = [finding.report for finding in findings if finding.report is not None]
    if any(report.recording is None and not report.states for report in reports):
        raise LawBroken(reports)  # a mistake in the description needs no summary
    notes = [_weakest(crdt, budget)] if weakest else []
    if laws is None and not isinstance(states, Schedule):
        notes += coverage(crdt, operations=states is None)
    if notes:
        notes.insert(0, f"{crdt.name}: {len(findings) - len(reports)} of {len(findings)} laws held")
    if reports:
        raise LawBroken(reports, notes)
    sys.stderr.writelines(f"{line}\n" for line in notes)


def _select(known: Sequence[L], wanted: Iterable[str] | None, skipped: dict[str, str]) -> list[L]:
    if wanted is None:
        return list(known)
    names = {wanted} if isinstance(wanted, str) else set(wanted)
    if not names:
        raise ValueError("laws is empty: list at least one, or omit it to check all")
    unknown = names - set(NAMES)
    if unknown:
        raise ValueError(f"unknown laws {sorted(unknown)}; choose from {', '.join(NAMES)}")
    for name in sorted(names & skipped.keys()):
        raise ValueError(f"the law {name!r} cannot be checked: it needs {skipped[name]}")
    return [law for law in known if law.name in names]
