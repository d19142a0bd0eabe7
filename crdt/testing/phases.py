"""Enumerates symmetric schedules, in which several replicas play the same role.

Many bugs need two replicas to do the same thing: both add an element, both tell a third, and both
remove it. Independent random events rarely line up like that, but there are only a few hundred such
patterns. One replica is the *hub* and the others are *spokes*. A plan has two or more *phases*,
each of which performs one kind of operation and then exchanges messages. No plan repeats, and the
likely ones tend to come first.
"""

from collections.abc import Iterator
from itertools import count
from random import Random
from typing import Literal, NamedTuple

from crdt.testing.arguments import Pools
from crdt.testing.schedule import NAMES, Do, typical_replica
from crdt.testing.subject import At, Crdt
from crdt.testing.trials import trial

Writers = Literal["hub", "spokes", "all"]
Exchange = Literal["none", "to the hub", "from the hub", "all"]
Values = Literal["same", "different", "each"]
"""All calls get the same arguments, or different ones, or each writer tries several."""

_WRITERS: tuple[Writers, ...] = ("hub", "spokes", "all")
_PATTERNS: tuple[tuple[Writers, Exchange], ...] = (
    *(("hub", "none"), ("hub", "all")),
    *(("spokes", "none"), ("spokes", "to the hub"), ("spokes", "all")),
    *(("all", "none"), ("all", "to the hub"), ("all", "from the hub"), ("all", "all")),
)
"""The writers of a phase, with each exchange that has a distinct effect after them."""
_VALUES: tuple[Values, ...] = ("same", "same", "same", "different", "each", "each")
_RETRIES = 12
"""After this many repeated plans in a row, the next plan gets another phase."""


class Phase(NamedTuple):
    """A kind of operation, who performs it, and the exchange that follows."""

    operation: str
    writers: Writers
    exchange: Exchange


class Plan(NamedTuple):
    """The phases of a schedule; an ``opening`` operation reaches all replicas before them."""

    opening: str | None
    phases: tuple[Phase, ...]
    values: Values


def _starts[S](crdt: Crdt[S], pools: Pools, name: str) -> bool:
    """Return whether an operation can change the view of a new replica, as a remove cannot."""
    replica = typical_replica(crdt)
    writer = NAMES[replica]
    for at in (0, 1, -1):
        call = tuple(pool[at % len(pool)] for pool in pools[name])
        unchanged = False
        with trial(crdt, [Do(replica, name, call)]):
            state = crdt.perform(name, crdt.new(writer), At(writer, 1), call)
            unchanged = crdt.agree(crdt.new(writer), state)
        if not unchanged:
            return True
    return False


def starters[S](crdt: Crdt[S], pools: Pools) -> list[str]:
    """Return the operations that can change the view of a new replica, or all if none can."""
    return [name for name in pools if _starts(crdt, pools, name)] or list(pools)


def plans[S](crdt: Crdt[S], pools: Pools, random: Random) -> Iterator[Plan]:
    """Yield distinct plans without end."""
    choice = random.choice
    first = starters(crdt, pools)

    def plan(length: int) -> Plan:
        opens = choice((True, False))
        names = [choice(first)]
        while len(names) < length + opens:
            unused = [name for name in pools if name not in names] or list(pools)
            names.append(choice(choice((unused, unused, list(pools)))))
        phases = [Phase(name, *choice(_PATTERNS)) for name in names[opens:-1]]
        phases.append(Phase(names[-1], choice(_WRITERS), "all"))
        return Plan(names[0] if opens else None, tuple(phases), choice(_VALUES))

    used: set[Plan] = set()
    while True:
        candidates = (plan(2 + retries // _RETRIES) for retries in count())
        fresh = next(candidate for candidate in candidates if candidate not in used)
        used.add(fresh)
        yield fresh
