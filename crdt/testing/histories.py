"""Generates the operations that precede a transfer of deltas.

A history first *grows* a state with distinct values, so that it needs several packets. It then
*churns*: it applies any operations to those values, which removes data and collects garbage. A long
history grows beyond the size of a buffer or a log.
"""

from collections.abc import Iterator
from itertools import count
from random import Random
from typing import NamedTuple

from crdt.testing.arguments import Pools
from crdt.testing.phases import starters
from crdt.testing.schedule import Do, Schedule
from crdt.testing.subject import Crdt

STRETCH = 4
"""A long history has up to this many times the events of the longest ordinary schedule."""
SPARE = 3
"""The number of final operations that are kept back for the middle of the transfer."""
_GROWTH = (0.05, 0.05, 0.075, 0.075, 0.075, 0.1, 0.1, 0.125, 0.15, 0.2, 0.3, 0.5)
"""The operations with which a short history grows, as shares of the longest schedule."""


class History(NamedTuple):
    """Operations that are not yet assigned to replicas; the first ``grown`` build the state."""

    calls: Schedule
    grown: int
    long: bool
    seed: int
    starters: tuple[str, ...]
    """The operations that can change the view of a new replica."""


def _calls(
    pools: Pools, random: Random, growth: list[str], churn: list[str], *, long: bool
) -> Schedule:
    """Give each operation of ``growth`` the next values, and each of ``churn`` earlier ones.

    A ``long`` history never repeats its first values, so no later write hides the loss of them.
    """
    distinct = {id(pool): pool for lists in pools.values() for pool in lists}
    most = len(growth) + 1
    values = {key: random.sample(pool, min(len(pool), most)) for key, pool in distinct.items()}
    later = {key: pool[1:] or pool for key, pool in values.items()} if long else values

    def call(name: str, number: int) -> Do:
        lists = [later[id(pool)] if number else values[id(pool)][:1] for pool in pools[name]]
        keys = (
            pool[number % len(pool)] for pool in lists[:1]
        )  # the first is often a key or an index
        rest = (
            random.choice((pool[number % len(pool)], random.choice(pool))) for pool in lists[1:]
        )
        return Do(0, name, (*keys, *rest))

    def earlier() -> int:
        """Prefer recent values, which the first packets of a transfer do not cover."""
        return max(0, len(growth) - random.choice((1, 2, random.randrange(most))))

    grown = (call(name, number) for number, name in enumerate(growth))
    return Schedule(1, (*grown, *(call(name, earlier()) for name in churn)))


def _churn(pools: Pools, first: list[str], random: Random) -> list[str]:
    """Return a few operations, often one of each kind, and then the spare ones.

    Often the removals come first and the operations without arguments after them, because a
    collection needs garbage.
    """
    names = list(pools)
    sampled = random.sample(names, min(len(names), 6))
    tidy = sorted((name for name in sampled if name not in first), key=lambda name: not pools[name])
    repeated = random.choices(names, k=random.randint(1, 5))
    before, after = (
        random.choice(([], [], repeated[:1], tidy[:1], repeated[-2:])) for _ in range(2)
    )
    main = random.choice((tidy, tidy, tidy, sampled, sampled, repeated)) or sampled
    return before + main + after + (random.choice((tidy + sampled, sampled)) * SPARE)[:SPARE]


def histories[S](
    crdt: Crdt[S], pools: Pools, longest: int, seed: int, *, long: bool
) -> Iterator[History]:
    """Yield short or long histories without end."""
    random = Random(2 * seed + long)  # noqa: S311 - a reproducible search
    names = list(pools)
    first = starters(crdt, pools)
    random.shuffle(first)
    for number in count():
        kinds = random.choice(([random.choice(first)], first, first, first * 4 + names))
        size = max(1, round(longest * random.choice(_GROWTH)))
        if long:
            size = random.randint(longest, STRETCH * longest)
            if number <= len(first):  # few long histories fit a budget, so the likeliest come first
                kinds = first[number : number + 1] or first * 4 + names
                size = STRETCH * longest
        growth = [random.choice(random.choice((kinds, first))), *random.choices(kinds, k=size - 1)]
        calls = _calls(pools, random, growth, _churn(pools, first, random), long=long)
        yield History(calls, size, long, random.getrandbits(32), tuple(first))
