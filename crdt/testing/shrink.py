"""Turns a failing schedule into a short one whose values tell its operations apart.

Removing events is not enough if arguments depend on earlier events, as the indexes of a list do.
The shrinker therefore also walks among failing schedules of the same length, in search of one that
can lose an event.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain, islice, takewhile
from operator import is_not
from random import Random

from hypothesis.errors import Unsatisfiable

from crdt.testing.arguments import FEW, Pools, Unpooled, is_pooled, search
from crdt.testing.generator import generated
from crdt.testing.laws import Contrast
from crdt.testing.network import played, remaining
from crdt.testing.render import render
from crdt.testing.schedule import (
    SERVER,
    Do,
    Event,
    Pull,
    Receive,
    Schedule,
    Sync,
    alike,
    is_possible,
    paused_ticks,
)
from crdt.testing.shorten import is_long, renumbered, shorten, with_short_pauses, without
from crdt.testing.subject import Crdt
from crdt.testing.trials import trial

Breaks = Callable[[Schedule], bool]
Judge = Callable[[Schedule], Contrast | None]

_VARIANTS = 50
_MINIMAL = 3
"""Removal alone shrinks a schedule with this many events well enough."""
_TRIES = 100
"""The walk ends after this many variants per event without a shorter failure."""
_SEARCHED = range(5, 10)
"""The lengths at which a new search of ``_CASES`` schedules is likely to find a shorter one."""
_CASES = 1000


def _slots(schedule: Schedule, pools: Pools) -> list[tuple[int, Do, int, list[object]]]:
    """List the replaceable arguments: the event's index, the event, their position and pool."""
    return [
        (at, event, position, pool)
        for at, event in enumerate(schedule.events)
        if isinstance(event, Do)
        for position, pool in enumerate(pools.get(event.operation, ()))
        if not isinstance(pool, Unpooled)
    ]


def _assigned(schedule: Schedule, values: dict[tuple[int, int], object]) -> Schedule:
    """Replace the arguments that ``values`` has, by their event's index and their position."""

    def changed(at: int, event: Event) -> Event:
        if not isinstance(event, Do):
            return event
        arguments = (
            values.get((at, position), old) for position, old in enumerate(event.arguments)
        )
        return replace(event, arguments=tuple(arguments))

    return replace(
        schedule,
        events=tuple(changed(*numbered_event) for numbered_event in enumerate(schedule.events)),
    )


def _substituted(schedule: Schedule, pools: Pools) -> Iterator[Schedule]:
    """Yield variants in which a simpler value replaces a value wherever it occurs."""
    slots = _slots(schedule, pools)
    used = {
        (id(pool), id(do.arguments[position])): (pool, do.arguments[position])
        for _, do, position, pool in slots
    }
    for pool, old in used.values():
        places = [
            (at, position)
            for at, do, position, slot_pool in slots
            if slot_pool is pool and do.arguments[position] is old
        ]
        for new in takewhile(partial(is_not, old), pool[:FEW]):
            yield _assigned(schedule, dict.fromkeys(places, new))


def _with_other_arguments(schedule: Schedule, pools: Pools, random: Random) -> Schedule:
    """Change one argument, or give it and all later ones the same value or a smaller index."""
    slots = _slots(schedule, pools)
    if not slots:
        return schedule
    start, do, position, pool = random.choice(slots)
    rest = {
        (at, position): event.arguments[position]
        for at, event, position, slot_pool in slots
        if slot_pool is pool and at >= start
    }
    way = random.randrange(4)
    if way == 0:
        return _assigned(schedule, dict.fromkeys(rest, do.arguments[position]))
    if way == 1:
        lower = {value + 1: value for value in pool if type(value) is int}
        indexes = {place: lower.get(old, old) for place, old in rest.items() if type(old) is int}
        return _assigned(schedule, dict[tuple[int, int], object](indexes))
    return _assigned(schedule, {(start, position): random.choice(pool[: 2 * FEW])})


def _with_another_event(schedule: Schedule, pools: Pools, random: Random) -> Schedule:
    """Swap two neighboring events, or change the replicas, time or operation of one."""
    events = list(schedule.events)
    at = random.randrange(len(events))
    event = events[at]
    (chosen, other) = random.sample(range(schedule.replicas), 2)
    way = random.randrange(4)
    if way == 0 and at:
        events[at - 1], events[at] = event, events[at - 1]
    elif isinstance(event, Do):
        name = random.choice(list(pools))
        if way == 1 and not any(isinstance(pool, Unpooled) for pool in pools[name]):
            arguments = tuple(random.choice(pool[:FEW]) for pool in pools[name])
            events[at] = replace(event, operation=name, arguments=arguments)
        else:
            events[at] = replace(event, replica=chosen, ticks=random.choice((event.ticks, 1, 2)))
    elif isinstance(event, Receive):
        events[at] = Receive(random.choice((event.replica, chosen)), random.randrange(at + 1))
    elif isinstance(event, Sync):
        events[at] = Sync(chosen, other)
    elif isinstance(event, Pull):
        events[at] = replace(event, source=chosen, target=other)
    return replace(schedule, events=tuple(events))


def _walked(schedule: Schedule, breaks: Breaks, pools: Pools) -> Schedule:
    """Return the shortest failing schedule that a seeded random walk from ``schedule`` reaches."""
    random = Random(0)  # noqa: S311 - a reproducible search
    best = schedule
    tries = 0
    while len(best.events) > _MINIMAL and tries < _TRIES * len(best.events):
        tries += 1
        variant = schedule
        if random.randrange(2):
            taken = {random.randrange(len(variant.events))}
            variant = replace(variant, events=without(variant.events, taken))
        for _ in range(random.choice((1, 1, 2, 3)) if variant.events else 0):
            change = random.choice((_with_other_arguments, _with_another_event))
            variant = change(variant, pools, random)
        if variant != schedule and breaks(variant):
            schedule = variant
            if len(schedule.events) < len(best.events):
                best = schedule = shorten(schedule, breaks)
                tries = 0
    return best


def _single_writers(schedule: Schedule, pools: Pools) -> Iterator[Schedule]:
    """Yield shorter schedules in which one replica performs a sample of the same operations."""
    random = Random(0)  # noqa: S311 - a reproducible search
    names = [event.operation for event in schedule.events if isinstance(event, Do)]
    for _ in range(_CASES if names else 0):
        chosen = random.sample(names, min(len(names), len(schedule.events) - 1))
        calls = (
            (name, tuple(random.choice(pool[:FEW]) for pool in pools[name])) for name in chosen
        )
        yield replace(schedule, events=tuple(Do(0, name, values) for name, values in calls))


def _searched_again[S](crdt: Crdt[S], schedule: Schedule, breaks: Breaks, pools: Pools) -> Schedule:
    """Try new schedules that are one event shorter; the shortest may not resemble ``schedule``."""
    length = len(schedule.events)
    if length not in _SEARCHED or not is_pooled(pools) or paused_ticks(schedule):
        return schedule
    pushes = not crdt.merges or any(isinstance(event, Receive) for event in schedule.events)
    cases = islice(generated(crdt, pools, schedule.replicas, length - 1, 0), _CASES)
    mixed = (case.schedule for case in cases if case.pushes == pushes)
    breaking = next(filter(breaks, chain(_single_writers(schedule, pools), mixed)), None)
    return _searched_again(crdt, shorten(breaking, breaks), breaks, pools) if breaking else schedule


def _occurrences[S](crdt: Crdt[S], schedule: Schedule, at: int, value: object) -> int:
    """Count ``value`` in the writer's view after the operation at index ``at``."""
    events = schedule.events[: at + 1]
    with trial(crdt, events, schedule.replicas):  # the failure may be an exception of the type
        network = played(crdt, replace(schedule, events=events))
        text = render(value)[1:-1] if isinstance(value, str) else render(value)
        if text and network.touched is not None:
            return render(crdt.view(network.states[network.touched])).count(text)
    return 0


def _visible_arguments[S](crdt: Crdt[S], schedule: Schedule, pools: Pools) -> set[tuple[str, int]]:
    """Return the operation and position of the arguments that reach a view, as no index does."""
    return {
        (do.operation, position)
        for at, do, position, pool in _slots(schedule, pools)
        for new in pool[:3]
        if _occurrences(crdt, _assigned(schedule, {(at, position): new}), at, new)
        > _occurrences(crdt, schedule, at, new)
    }


def _distinguished[S](crdt: Crdt[S], schedule: Schedule, breaks: Breaks, pools: Pools) -> Schedule:
    """Vary the repeated values that appear in views, unless the failure needs them to be equal."""
    visible = _visible_arguments(crdt, schedule, pools)
    uses = Counter[str]()
    for at, do, position, pool in _slots(schedule, pools):
        if (do.operation, position) not in visible:
            continue
        value = do.arguments[position]
        ranked = sorted((uses[render(new)], number) for number, new in enumerate(pool))
        for used, number in ranked[:FEW]:
            variant = _assigned(schedule, {(at, position): pool[number]})
            if used < uses[render(value)] and breaks(variant):
                schedule = variant
                value = pool[number]
                break
        uses[render(value)] += 1
    return schedule


def _with_plain_arguments[S](
    crdt: Crdt[S], schedule: Schedule, judge: Judge, pools: Pools
) -> Schedule:
    while (simpler := next(filter(judge, _substituted(schedule, pools)), None)) is not None:
        schedule = simpler
    names = {event.operation for event in schedule.events if isinstance(event, Do)}
    used = (pool for name in names for pool in pools.get(name, ()))
    if any(len(pool) > 3 * FEW or isinstance(pool, Unpooled) for pool in used):
        # A sample of a large strategy may lack its simplest values.
        with suppress(Unsatisfiable):  # all arguments together may exceed Hypothesis's limits
            schedule, _ = search(alike(crdt, schedule), judge, _VARIANTS) or (schedule, None)
    return schedule


def simplified[S](
    crdt: Crdt[S], schedule: Schedule, judge: Judge, pools: Pools, *, drains: bool = False
) -> Schedule:
    """Shrink a schedule that ``judge`` rejects: first its events, then arguments and pauses.

    If the law ``drains`` the remaining messages, the result lists those that the failure needs.
    """

    def breaks(less: Schedule) -> bool:
        if crdt.server and not all(is_possible(crdt, event) for event in less.events):
            return False
        return judge(less) is not None

    def breaks_early(less: Schedule) -> bool:
        mismatch = judge(less)
        return mismatch is not None and mismatch.early

    schedule = shorten(schedule, breaks)
    if is_long(schedule):  # the other steps would run it thousands of times
        schedule = with_short_pauses(schedule, breaks)
        return next(filter(breaks, islice(_substituted(schedule, pools), FEW)), schedule)
    schedule = _walked(schedule, breaks, pools)
    schedule = _searched_again(crdt, schedule, breaks, pools)
    schedule = shorten(_with_plain_arguments(crdt, schedule, judge, pools), breaks)
    if crdt.server and breaks(fewer := renumbered(schedule, SERVER)):
        schedule = fewer
    if drains:
        events = schedule.events
        with trial(crdt, events, schedule.replicas):  # the failure may be an exception of the type
            events += tuple(remaining(played(crdt, schedule)))
        if breaks_early(spelled_out := replace(schedule, events=events)):
            schedule = with_short_pauses(shorten(spelled_out, breaks_early), breaks_early)
            return _distinguished(crdt, schedule, breaks_early, pools)
    return _distinguished(crdt, with_short_pauses(schedule, breaks), breaks, pools)
