"""The random loop that a user could write instead of using the CRDT test kit."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from itertools import cycle
from random import Random
from typing import Any

from crdt.testing import At, Crdt
from crdt.testing.arguments import Pools, drawn
from crdt.testing.copies import clone
from crdt.testing.network import by_deltas

RUNS = 2000
STEPS = 40
_MANY = 8
"""The loop does not repeat an operation's last argument if it has more values than this."""


def _calls(pools: Pools, random: Random) -> Iterator[tuple[str, list[object]]]:
    lasts = {name: lists[-1] for name, lists in pools.items() if lists and len(lists[-1]) > _MANY}
    distinct = {name: cycle(random.sample(pool, len(pool))) for name, pool in lasts.items()}
    while True:
        name = random.choice(list(pools))
        arguments = [random.choice(pool) for pool in pools[name]]
        yield name, [*arguments[:-1], next(distinct[name])] if name in distinct else arguments


def _diverges(crdt: Crdt[Any], pools: Pools, random: Random) -> bool:
    states, calls = [crdt.new(name) for name in "abc"], _calls(pools, random)
    messages: list[object] = []
    seen: list[set[int]] = [set(), set(), set()]

    def receive(mine: int, theirs: int) -> None:
        if crdt.effect is None:
            states[mine] = crdt.merge(states[mine], crdt.copy(states[theirs]))
        for number in sorted(seen[theirs] - seen[mine]):
            if crdt.effect is not None and messages[number] is not None:
                states[mine] = crdt.effect(states[mine], clone(messages[number]))
        seen[mine] |= seen[theirs]

    for time in range(1, STEPS + 1):
        mine, theirs = random.sample(range(3), 2)
        if random.randrange(2):
            receive(mine, theirs)
        else:
            name, arguments = next(calls)
            states[mine], message = crdt.emit(name, states[mine], At("abc"[mine], time), arguments)
            seen[mine].add(len(messages))
            messages.append(message)
    for mine, theirs in ((0, 1), (0, 2), (1, 0), (2, 0)):
        receive(mine, theirs)
    valid = crdt.invariant is None or crdt.invariant(states[0])
    return not (valid and crdt.agree(states[0], states[1]) and crdt.agree(states[0], states[2]))


def plain_loop(crdt: Crdt[Any], start: int) -> bool:
    """Return whether random runs end with different views or a broken invariant."""
    pools, random = drawn(crdt, RUNS // 5, start), Random(start)
    subject = by_deltas(crdt)
    if crdt.copy is deepcopy:
        subject = replace(subject, copy=clone)
    return any(_diverges(subject, pools, random) for _ in range(RUNS))
