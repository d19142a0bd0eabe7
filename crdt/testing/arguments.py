"""Draws the arguments of operations from their Hypothesis strategies.

A strategy of plain values is sampled once per search, because a draw costs more than most steps of
a schedule, and because repeated values make operations conflict. Any other strategy is drawn for
each operation, inside one Hypothesis example per schedule.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from enum import Enum
from typing import cast

from hypothesis import HealthCheck, Phase, Verbosity, given, seed, settings
from hypothesis.control import current_build_context
from hypothesis.errors import Flaky, StopTest, Unsatisfiable
from hypothesis.strategies import DataObject, SearchStrategy, tuples

from crdt.testing.laws import Contrast
from crdt.testing.render import render
from crdt.testing.schedule import Do, Event, Schedule
from crdt.testing.subject import Crdt

Pools = dict[str, list[list[object]]]
"""For each operation and argument, the sampled values, simplest first.

Arguments whose strategies produced the same values share one list.
"""

FEW = 8
"""The number of simplest values that shrinking tries."""


class Unpooled(list[object]):
    """Samples of a strategy whose values must not be reused; only trial calls use them."""


class _Found(Exception):  # noqa: N818 - never leaves this module
    """Signals a counterexample so that Hypothesis shrinks it."""


class _Escape(BaseException):
    """Carries an exit or a test timeout past Hypothesis, which would replay it as a failure."""


def search[T](
    cases: SearchStrategy[T],
    judge: Callable[[T], Contrast | None],
    examples: int,
    start: int = 0,
    *,
    shrink: bool = True,
) -> tuple[T, Contrast] | None:
    """Return the simplest case that ``judge`` rejects and its mismatch, or None.

    If ``judge`` is nondeterministic, for example because the type uses a clock or random numbers,
    the last rejected case is returned.
    """
    failures: list[tuple[T, Contrast]] = []

    @seed(start)  # not derandomize: that warns under pytest's --hypothesis-seed
    @settings(
        max_examples=examples,
        database=None,
        deadline=None,
        phases=(Phase.generate, Phase.shrink) if shrink else (Phase.generate,),
        suppress_health_check=list(HealthCheck),
        report_multiple_bugs=False,
        print_blob=False,
        verbosity=Verbosity.quiet,
    )
    @given(cases)
    def attempt(case: T) -> None:
        try:
            mismatch = judge(case)
        except BaseException as error:
            if isinstance(error, Exception | StopTest):
                raise
            raise _Escape(error) from None
        if mismatch is not None:
            failures.append((case, mismatch))
            raise _Found

    try:
        attempt()
    except _Found, Flaky:
        if not failures:
            raise
        return failures[-1]
    except _Escape as escape:
        raise escape.args[0] from None
    return None


def _is_plain(value: object) -> bool:
    """Return whether several operations can receive ``value`` without affecting each other."""
    if type(value) is dict:
        return all(map(_is_plain, value.items()))
    if type(value) in {list, tuple, set, frozenset}:  # operations receive copies of these
        return all(map(_is_plain, cast("Iterable[object]", value)))
    with suppress(Exception):  # a value's own methods may raise anything
        hash(value)
        repr(value)
        return value is None or isinstance(value, Enum) or type(value).__eq__ is not object.__eq__
    return False


def _sample(strategy: SearchStrategy[object], size: int, start: int) -> list[object]:
    """Draw up to ``size`` values, each in an example of its own; none if the strategy is empty."""
    values: list[object] = []
    reusable = True

    def keep(value: object) -> None:
        nonlocal reusable
        values.append(value)
        # Hypothesis has no public way to tell that a strategy used `shared`, as `uuids` does.
        example = vars(current_build_context().data)
        linked = any(held for name, held in example.items() if "shared" in name)
        reusable = reusable and not linked and _is_plain(value)

    with suppress(Unsatisfiable):
        search(strategy, keep, size, start)
    return values if reusable else Unpooled(values)


def _pool(strategy: SearchStrategy[object], size: int, start: int) -> dict[str, object] | Unpooled:
    """Return a strategy's distinct values by their ``repr``, unless they must not be reused."""
    # A strategy with side effects, such as a counter of IDs, differs between two equal runs.
    first, second = (_sample(strategy, FEW, start) for _ in range(2))
    if isinstance(first, Unpooled) or repr(first) != repr(second):
        return Unpooled(first)
    exhausted = 0 < len(first) < FEW
    values = first if exhausted else _sample(strategy, size, start)
    if isinstance(values, Unpooled):
        return values
    distinct = {repr(value): value for value in values}
    ambiguous = any(
        distinct[repr(argument)] != argument and argument == argument  # noqa: PLR0124 - NaN
        for argument in values
    )
    return Unpooled(values) if ambiguous else distinct


def _simplicity(value: object) -> tuple[int, str]:
    text = render(value)
    # Texts with an address differ between runs, so they keep the order of their draws.
    return len(text), "" if "0x" in text else text


def drawn[S](crdt: Crdt[S], size: int, start: int) -> Pools:
    """Sample up to ``size`` values for each argument of each operation.

    An operation with an empty strategy is left out. Raises ValueError if none remains.
    """
    by_strategy: dict[int, list[object]] = {}
    by_values: dict[frozenset[tuple[type, str]], list[object]] = {}

    def pool(strategy: SearchStrategy[object]) -> list[object]:
        if id(strategy) not in by_strategy:
            pooled = _pool(strategy, size, start)
            if isinstance(pooled, Unpooled):
                by_strategy[id(strategy)] = pooled
            else:
                key = frozenset((type(value), text) for text, value in pooled.items())
                values = sorted(pooled.values(), key=_simplicity)
                by_strategy[id(strategy)] = by_values.setdefault(key, values)
        return by_strategy[id(strategy)]

    pools = {
        name: list(map(pool, operation.arguments))
        for name, operation in sorted(crdt.operations.items())
    }
    pools = {name: lists for name, lists in pools.items() if all(lists)}
    if not pools:
        raise ValueError(f"{crdt.name}: no operation has arguments to draw; relax their strategies")
    linked = {
        id(values): (values, strategy)
        for name, lists in pools.items()
        for values, strategy in zip(lists, crdt.operations[name].arguments, strict=True)
        if isinstance(values, Unpooled)
    }
    if linked and (
        samples := _sample(tuples(*(strategy for _, strategy in linked.values())), FEW, start)
    ):
        together = cast("tuple[object, ...]", samples[-1])  # from one example, so that they agree
        for (values, _), value in zip(linked.values(), together, strict=True):
            values[:] = [value]
    return pools


def is_pooled(pools: Pools) -> bool:
    """Return whether schedules can take all their arguments from ``pools``."""
    return not any(isinstance(pool, Unpooled) for lists in pools.values() for pool in lists)


def refilled[S](crdt: Crdt[S], data: DataObject, pools: Pools, size: int) -> Pools:
    """Return ``pools`` with new draws for ``size`` operations, where values must not be reused."""
    fresh: dict[int, list[object]] = {}
    for name, lists in pools.items():
        for pool, strategy in zip(lists, crdt.operations[name].arguments, strict=True):
            if isinstance(pool, Unpooled) and id(pool) not in fresh:
                uses = max(sum(used is pool for used in other) for other in pools.values())
                fresh[id(pool)] = Unpooled(data.draw(strategy) for _ in range(size * uses))
    return {
        name: [fresh.get(id(previous), previous) for previous in lists]
        for name, lists in pools.items()
    }


def are_plain(pools: Pools) -> bool:
    """Return whether several schedules can use the draws in ``pools``, because none can change."""
    drawn_pools = (pool for lists in pools.values() for pool in lists if isinstance(pool, Unpooled))
    return all(_is_plain(value) for pool in drawn_pools for value in pool)


def redrawn[S](crdt: Crdt[S], pools: Pools, schedule: Schedule, data: DataObject) -> Schedule:
    """Replace each argument that must not be reused with a new draw from ``data``."""

    def fresh(event: Event) -> Event:
        if not isinstance(event, Do):
            return event
        strategies = crdt.operations[event.operation].arguments
        given = zip(pools[event.operation], strategies, event.arguments, strict=True)
        values = (
            data.draw(strategy) if isinstance(pooled, Unpooled) else old
            for pooled, strategy, old in given
        )
        return replace(event, arguments=tuple(values))

    return replace(schedule, events=tuple(map(fresh, schedule.events)))
