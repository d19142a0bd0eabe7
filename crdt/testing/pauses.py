"""Generates schedules in which a long time passes, for bugs such as tombstones that expire.

A tick may be a second or a nanosecond, so the pauses span 18 orders of magnitude. These schedules
have a random generator of their own, so the other schedules of a search do not depend on them.

With ``pauses`` unset, they run only if the check has passed so far and has at least 50
``examples``, and stop at the first violation.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import cycle
from random import Random
from typing import Literal

from crdt.testing.arguments import Pools
from crdt.testing.generator import Builder, Case
from crdt.testing.pause_cost import affordable
from crdt.testing.phases import starters
from crdt.testing.schedule import Do, Event, Pause, Schedule
from crdt.testing.subject import Crdt

_LONGEST = 10**18
"""About 31 years in nanoseconds. Added to today's Unix time, it still fits in 63 bits."""
_PERIOD = 5
"""A search has one schedule with pauses for this many ordinary ones."""
_FEWEST = 50
"""A smaller budget is a smoke test, and gets pauses only on request."""
_LENGTHS = (6, 9, 14)
"""The numbers of events in the ordinary schedules that get pauses."""

_Likeness = Literal["same", "other", "any"]
"""How an argument compares with that of a schedule's first operation."""
_CONFLICTS: tuple[tuple[_Likeness, _Likeness], ...] = (
    ("same", "other"),
    ("same", "other"),
    ("same", "other"),
    ("same", "same"),
    ("any", "same"),
)
"""The first and the remaining arguments of an operation that may undo the first operation."""


def pause_limit[S](crdt: Crdt[S]) -> int:
    """Return how many ticks the pauses of one schedule may take together."""
    return _LONGEST if crdt.pauses is None or crdt.pauses is True else int(crdt.pauses)


def within_limit[S](crdt: Crdt[S], schedule: Schedule) -> Schedule:
    """Remove the pauses that would take ``schedule`` beyond :func:`pause_limit`."""
    left = pause_limit(crdt)
    events: list[Event] = []
    for event in schedule.events:
        ticks = event.ticks if isinstance(event, Pause) else 0
        if ticks <= left:
            events.append(event)
            left -= ticks
    return replace(schedule, events=tuple(events))


class _Pausing[S](Builder[S]):
    """Builds one schedule with pauses."""

    def scattered(self, pauses: Sequence[Pause], longest: int) -> None:
        """Put each pause before an operation of an ordinary schedule."""
        self.build(min(longest, self.random.choice(_LENGTHS)), longest)
        for pause in pauses:
            does = [at for at, event in enumerate(self.events) if isinstance(event, Do)]
            self.events.insert(self.random.choice(does[1:] or [len(self.events)]), pause)

    def absence(self, pauses: Sequence[Pause], opening: str) -> None:
        """Let one replica miss some changes and the pauses, and then send its outdated data."""
        choice = self.random.choice
        absent, writer, *others = self.random.sample(self.replicas, len(self.replicas))
        first = {id(pool): choice(pool) for lists in self.pools.values() for pool in lists}

        def perform(replica: int, name: str, key: _Likeness, rest: _Likeness) -> None:
            # The first argument is often a key, and the rest says what happens to it.
            arguments = (
                self._value(pool, first[id(pool)], rest if position else key)
                for position, pool in enumerate(self.pools[name])
            )
            self._perform(replica, name, tuple(arguments))

        names = list(self.pools)
        perform(absent, opening, "same", "same")
        if choice((True, not self.pushes, False)):
            self._transfer(absent, writer)
        for _ in range(choice((1, 1, 2))):
            unlike = [name for name in names if name != opening] or names
            perform(writer, choice(choice((unlike, unlike, names))), *choice(_CONFLICTS))
        for pause in pauses:
            if others and self.random.randrange(3) == 0:
                self._transfer(writer, others[0])
                writer, others[0] = others[0], writer
            self.events.append(pause)
            for _ in range(choice((1, 2, 3))):  # only an operation tells a type the time
                perform(writer, choice(names), choice(("other", "other", "any")), "any")
        self._rejoin(absent, writer)

    def _value(self, pool: list[object], first: object, likeness: _Likeness) -> object:
        if likeness == "same":
            return first
        if likeness == "other":
            pool = [value for value in pool if value is not first] or pool
        return self.random.choice(pool)

    def _rejoin(self, absent: int, writer: int) -> None:
        for fault in self.faults:
            fault()
        for _ in range(2):  # the first merge may use a tombstone before it drops it
            self._transfer(absent, writer)
        self._spread()


class PauseSchedules[S]:
    """The schedules that end a search; ``note`` receives a line if their pauses are cut short."""

    def __init__(
        self,
        crdt: Crdt[S],
        pools: Pools,
        replicas: int,
        longest: int,
        seed: int,
        *,
        note: Callable[[str], object],
    ) -> None:
        self.crdt = crdt
        self.pools = pools
        self.replicas = replicas
        self.longest = longest
        self.random = Random(f"pauses {seed}")  # noqa: S311 - a reproducible search
        self.note = note
        self.limit = pause_limit(crdt)
        """The most ticks that the pauses of the next schedule take together."""

    def count(self, examples: int) -> int:
        """Return the number of schedules that go with ``examples`` ordinary ones."""
        if not self.limit or (self.crdt.pauses is None and examples < _FEWEST):
            return 0
        return max(1, examples // _PERIOD)

    def cases(self) -> Iterator[Case]:
        """Return schedules without end."""
        crdt = self.crdt
        openings = starters(self.crdt, self.pools)
        limit = affordable(crdt, self.pools, openings, self.limit)
        if limit < self.limit:
            self.limit = limit
            self.note(f"  the type slows down as `at.time` grows, so pauses end at {limit:,} ticks")
        modes = [False] * crdt.merges + [True] * (crdt.effect is not None)
        return (self._case(openings, pushes=pushes) for pushes in cycle(modes))

    def _pauses(self) -> list[Pause]:
        """Choose mostly the longest pause, because it outlasts every shorter lifetime."""
        random = self.random
        parts = min(self.limit, random.choice((1, 1, 2)))
        most = self.limit // parts
        ticks = random.choice((most, most, int(most ** random.random())))
        return [Pause(ticks)] * parts

    def _case(self, openings: Sequence[str], *, pushes: bool) -> Case:
        choice = self.random.choice
        builder = _Pausing(self.crdt, self.pools, self.replicas, self.random, pushes=pushes)
        builder.clock = choice(("equal", "synchronized", "synchronized"))
        if choice((True, True, True, False)):
            builder.absence(self._pauses(), choice(openings))
        else:
            builder.scattered(self._pauses(), self.longest)
        events = tuple(builder.events[: self.longest])
        return Case(Schedule(self.replicas, events, stepwise=True), pushes, planned=False)
