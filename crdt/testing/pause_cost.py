"""Keeps long pauses from a type whose work grows with ``at.time``.

A correct type may loop over a range of times, or keep a bit for each. A long pause would hang it or
exhaust the memory, so one history first runs with ever longer pauses. That work may happen in C or
in another process, where only a clock can measure it.
"""

from collections.abc import Callable, Sequence
from time import perf_counter

from crdt.testing.arguments import Pools
from crdt.testing.mixed import paths
from crdt.testing.network import Network, played
from crdt.testing.schedule import (
    Do,
    Event,
    Pause,
    Pull,
    Receive,
    Restart,
    Save,
    Schedule,
    typical_replica,
)
from crdt.testing.subject import Crdt
from crdt.testing.trials import trial

_GROWTH = 8
"""The factor between one pause and the next."""
_SLOWDOWN = 10
_NOISE_SECONDS = 0.05
_REPEATS = 3
"""A run is slow if it exceeds both margins above this often, as one on a busy machine does not."""
_RETREAT = _GROWTH**3
"""The factor between the first slow pause and one that is cheap enough for a search."""


def _history[S](
    crdt: Crdt[S], pools: Pools, names: Sequence[str], ticks: int, *, pushes: bool
) -> Schedule:
    """Return a schedule with each operation and an exchange, both before and after a pause."""
    events: list[Event] = []
    writer = typical_replica(crdt)
    calls = [(name, tuple(pool[-1] for pool in pools[name])) for name in names]
    for first in (0, len(calls) + 1):
        events += [Do(writer, *call) for call in calls] + [Do(1 - writer, *calls[0])]
        if pushes:
            numbers = range(first, first + len(calls) + 1)
            events += [Receive(replica, number) for number in numbers for replica in (0, 1)]
        else:
            events += [Pull(0, 1), Pull(1, 0)]
        if not first:
            events.append(Pause(ticks))
    if crdt.restarts:
        events += [Save(writer), Restart(writer)]
    return Schedule(2, tuple(events))


def _read[S](network: Network[S]) -> None:
    """Call the functions of the type that no event calls."""
    crdt = network.crdt
    (a, b) = network.states
    crdt.view(a)
    crdt.same(a, b)
    if crdt.invariant is not None:
        crdt.invariant(a)
    if crdt.meaning is not None:
        crdt.meaning(network.visible(0))
    if crdt.order is not None:
        crdt.order(a, b)
    if crdt.form is not None:
        crdt.form.load(crdt.form.dump(a))


def affordable[S](
    crdt: Crdt[S],
    pools: Pools,
    openings: Sequence[str],
    limit: int,
    clock: Callable[[], float] = perf_counter,
) -> int:
    """Return ``limit``, or fewer ticks if such a pause makes the type much slower.

    ``openings`` are the operations that can change a new replica.
    """
    names = list(dict.fromkeys([*openings, *pools]))

    def seconds(ticks: int) -> float:
        began = clock()
        for path in paths(crdt):
            schedule = _history(crdt, pools, names, ticks, pushes=path == "effect")
            with trial(crdt, schedule.events):
                _read(played(crdt, schedule, deltas=path == "delta"))
        return clock() - began

    def is_slow(ticks: int) -> bool:
        excess = seconds(ticks) - _NOISE_SECONDS
        return excess > 0 and excess > _SLOWDOWN * seconds(1)

    ticks = 1
    while ticks < limit:
        ticks = min(limit, ticks * _GROWTH)
        if all(is_slow(ticks) for _ in range(_REPEATS)):
            return max(1, ticks // _RETREAT)
    return limit
