"""Searches for the faults of delta protocols that random schedules rarely reach.

A *writer* performs a history, while a *third* replica follows it and deltas for a *reader* are
held back. The reader then pulls packet by packet. The search runs the type, so it knows which
packets leave the transfer incomplete. After such a packet it tries each interruption on a copy of
the network: a held or repeated delta, an exchange with the third replica as it was at each earlier
time, more operations, or a restart. During a long history, the reader also makes first contact at
the sizes that buffers tend to have.

A replica that ends with the wrong view only makes a schedule *suspect*; the laws judge it. Work is
counted in events, weighted by the length of the history, so no clock limits the search.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import copy
from random import Random
from typing import NamedTuple

from crdt.testing.arguments import Pools
from crdt.testing.copies import fingerprint
from crdt.testing.histories import SPARE, History, histories
from crdt.testing.laws import Contrast, guard
from crdt.testing.lifetimes import scope
from crdt.testing.network import DeltaPayload, Network, delta_rounds, forked
from crdt.testing.run_laws import validity
from crdt.testing.schedule import (
    NAMES,
    Deliver,
    Do,
    Event,
    Pull,
    Restart,
    Save,
    Schedule,
    is_possible,
)
from crdt.testing.shorten import without
from crdt.testing.subject import Crdt
from crdt.testing.trials import check_running

_EARNED = {False: 16.0, True: 5.0}
"""The work that each ordinary schedule earns for short and for long histories."""
_WHOLE = 0.25
"""The share of that work for short histories until some delta proves to be partial."""
_MOST = {False: 400.0, True: 2000.0}
"""The work after which a short or a long history starts no further trial."""
_DOUBLING = 32
"""An event counts twice after this many operations, because states have grown."""
_JUDGED = 10
"""The laws cost about this many times the work of running a suspect schedule once."""
_RECENT = 7
"""The third replica stops, and a delta is held, after each of this many last operations."""
_POINTS = 3
"""The most packets of one transfer after which the interruptions are tried."""
_WAYS = ("reply", "reader", "writer", "writer", "restart")
"""The other interruptions: the writer pulls, either end writes, or the reader restarts."""


class Suspect(NamedTuple):
    """A schedule with a wrong result, and its part before the reader's transfer."""

    schedule: Schedule
    before: Schedule


class _SuspectError(Exception):
    """Ends the search of one history."""


class _Run[S]:
    """A network that exchanges deltas, with the events that led to it."""

    def __init__(self, search: _Interruptions[S], network: Network[S]) -> None:
        self.search = search
        self.network = network
        self.events: list[Event] = []
        self.omitted: frozenset[int] = frozenset()
        """The indexes of the events that an earlier state of the third replica has undone."""
        self.written: dict[int, S] = {}
        """The state of each replica after its last operation."""
        self._expected: list[S] = []

    def fork(self, *changing: int) -> _Run[S]:
        """Return a run that continues independently, as long as only ``changing`` change."""
        fork = copy(self)
        fork.network = forked(self.network, changing)
        fork.events = list(self.events)
        self.search.charge(1)
        return fork

    def step(self, event: Event) -> None:
        self.events.append(event)
        self.search.last = self
        self.search.charge(1)
        self.network.step(event)
        touched = self.network.touched
        if self.network.crdt.invariant and touched is not None and validity(self.network)(touched):
            raise _SuspectError

    def write(self, replica: int, calls: Sequence[Do]) -> None:
        for call in calls:
            self.step(Do(replica, call.operation, call.arguments))
        if calls:
            state = self.network.crdt.copy(self.network.states[replica])
            self.written = self.written | {replica: state}
            self._expected = []

    def packets(self, source: int, target: int) -> Iterator[int]:
        """Pull until the summary repeats; yield the count after each packet that changed it."""
        summary = self.search.summary
        states = self.network.states
        asked = [fingerprint(summary(states[target]))]
        for number in range(1, delta_rounds(len(self.network.done))):
            self.step(Pull(source, target))
            if (now := fingerprint(summary(states[target]))) in asked:
                return
            asked.append(now)
            yield number

    def transfer(self, source: int, target: int, most: int | None = None) -> None:
        for number in self.packets(source, target):
            if number == most:
                return

    def finish(self, target: int, first: int) -> None:
        """Let ``target`` pull from ``first``, and from the others if its view is still wrong."""
        crdt = self.network.crdt
        states = self.network.states
        self.search.last = self
        if not self._expected:  # forks share the list until one of them writes
            self._expected.append(crdt.merged(*self.written.values()))
        for source in (first, *range(len(states)), first):
            if source != target:
                self.transfer(source, target)
                if crdt.agree(states[target], self._expected[0]):
                    return
        raise _SuspectError

    def schedule(self, length: int | None = None) -> Schedule:
        events = without(self.events[:length], self.omitted)
        return Schedule(len(self.network.names), events, stepwise=True)


def _key(value: object) -> object:
    """Return a hashable object that only values with the same data can share."""
    with suppress(Exception):  # states need not support pickle or deepcopy
        if isinstance(data := fingerprint(value), bytes):
            return data
    return object()


def _is_round(number: int) -> bool:
    """Return whether ``number`` is a likely size of a buffer."""
    return number.bit_count() == 1 or number % 50 == 0


class _Interruptions[S]:
    """The search of one history."""

    def __init__(self, crdt: Crdt[S], history: History, replicas: int) -> None:
        assert crdt.delta is not None  # noqa: S101 - only such types have the laws
        self.crdt = crdt
        self.history = history
        self.summary = crdt.delta.summary
        self.random = random = Random(history.seed)  # noqa: S311 - a reproducible search
        calls = [event for event in history.calls.events if isinstance(event, Do)]
        self.calls = calls[:-SPARE]
        self.spare = calls[-SPARE:]
        self.roles = list(range(min(replicas, 2 if crdt.server else 3)))
        # `delta is state` sends from a to b, but a server may perform no operations.
        if crdt.server or (not history.long and random.randrange(2)):
            random.shuffle(self.roles)
        self.writer, self.reader, *self.thirds = self.roles
        self.burst = random.choice((1, 1, 2, None))
        """The most packets that the third replica exchanges in an interruption."""
        tidy = [call for call in self.calls if call.operation not in history.starters]
        self.upkeep = random.choice(
            ([], [], [], sorted(tidy, key=lambda do: not do.arguments)[-1:])
        )
        """Operations, such as garbage collection, that the third replica runs before it syncs."""
        self.lagging: list[tuple[S, int]] = []
        """Earlier states of the third replica, each with the number of events before it."""
        self.followed: list[int] = []
        """The indexes of the events with which the third replica followed the writer."""
        self.tried: set[object] = set()
        self.work = 0.0
        self.weight = 1.0
        self.partial = False
        """Whether the reader's transfer took several packets."""
        self.start: int | None = None
        """The number of events before the reader's transfer."""
        self.last: _Run[S] | None = None

    def charge(self, events: int) -> None:
        self.work += events * self.weight

    def spent(self) -> bool:
        return self.work > _MOST[self.history.long]

    def search(self) -> None:
        """Raise an exception, of the type or of this module, if the ``last`` run is suspect."""
        run = _Run(self, Network(self.crdt, tuple(NAMES[: len(self.roles)]), deltas=True))
        self._perform(run, self._open(run))
        self.start = len(run.events)
        source = self.writer
        if self.lagging and self.random.randrange(5) == 0:
            run = self._rewound(run, self.random.choice(self.lagging))
            source = self.thirds[0]
            self.lagging = [(run.network.states[source], len(run.events))]
            self.upkeep = []
        points = [
            run.fork(self.reader)
            for number in run.packets(source, self.reader)
            if self.random.randrange(number) < _POINTS
        ]
        self.partial = len(points) > 1
        run.finish(self.reader, self.writer)
        if self.random.randrange(4):  # ordinary schedules cover what follows a complete transfer
            del points[-1:]
        for point in self.random.sample(points, min(len(points), _POINTS)):
            for trial, target in self._interrupted(point):
                trial.finish(target, self.reader if target == self.writer else self.writer)
                if self.spent():
                    return

    def _open(self, run: _Run[S]) -> int:
        """Sometimes let any replicas perform the first operations; return how many they did."""
        choice = self.random.choice
        number = min(choice((0, 0, 0, 0, 0, 1, 2, 4)), self.history.grown - 1)
        for call in self.calls[:number]:
            replica = choice(self.roles)
            run.write(replica, [call])
            for target in self.roles:
                if target != replica and choice((True, False)):
                    run.transfer(replica, target, choice((1, None)))
        return number

    def _perform(self, run: _Run[S], done: int) -> None:
        """Let the writer perform the other operations, with stops for the other replicas."""
        random = self.random
        total = len(self.calls)
        long = self.history.long
        stops = {*range(total - _RECENT, total + 1), *random.choices(range(total), k=2)}
        # The reader follows for a while, so that its old packets can arrive again.
        grown = self.history.grown
        last = random.choice((0, grown, grown, grown - 1, grown - 2, random.randint(1, total)))
        contacts = {last, *random.choice(((), (last - 1,), (last // 2,), range(last)[-_RECENT:]))}
        sizes: set[int] = set()
        if long:
            limits = [done + count for count in range(_DOUBLING // 2, total) if _is_round(count)]
            sizes = {grown, *(limit + 1 for limit in limits)}
            sizes |= {limit for limit in limits if random.randrange(3) == 0}
            if random.randrange(3):  # the reader stays a stranger to the writer
                stops = {total}
                contacts = set()
        for stop in sorted(count for count in stops | contacts | sizes if done < count <= total):
            self.weight = 1 + (done + stop) / 2 / _DOUBLING
            run.write(self.writer, self.calls[done:stop])
            done = stop
            self.weight = 1 + stop / _DOUBLING
            if stop in sizes and (stop == grown or not self.spent()):
                self.start = len(run.events)
                run.fork(self.reader).finish(self.reader, self.writer)
                self.start = None
            if stop in stops and not self.spent():
                self._stop(run)
            if stop in contacts:
                run.transfer(self.writer, self.reader, random.choice((1, None, None, None)))

    def _stop(self, run: _Run[S]) -> None:
        """Bring the third replica up to date, keep its state, and hold a delta for the reader."""
        for third in self.thirds:
            first = len(run.events)
            run.transfer(self.writer, third, self.random.choice((None, None, None, None, 1)))
            self.followed += range(first, len(run.events))
            self.lagging.append((self.crdt.copy(run.network.states[third]), len(run.events)))
        source = self.random.choice([self.writer] * 4 + self.thirds)
        run.step(Pull(source, self.reader, delayed=True))

    def _rewound(self, run: _Run[S], earlier: tuple[S, int]) -> _Run[S]:
        """Fork ``run`` as if the third replica had stopped following at an ``earlier`` state."""
        fork = run.fork(self.reader)
        (state, events) = earlier
        fork.network.states[self.thirds[0]] = state
        fork.omitted |= {index for index in self.followed if index >= events}
        if self.upkeep:
            fork = fork.fork(self.thirds[0])
            fork.write(self.thirds[0], self.upkeep)
        return fork

    def _interrupted(self, point: _Run[S]) -> Iterator[tuple[_Run[S], int]]:
        """Yield a run for each interruption, with the replica that it may have damaged."""
        random = self.random
        reader = self.reader
        writer = self.writer
        self._is_new(point.network.states[reader])
        held = {
            _key(message.content.delta): number
            for number, message in enumerate(point.network.messages)
            if message.target == reader and isinstance(message.content, DeltaPayload)
        }
        lagging = {_key(earlier[0]): earlier for earlier in self.lagging}
        choices: list[int | tuple[S, int]] = [*held.values(), *lagging.values()]
        for choice in random.sample(choices, len(choices)):
            if isinstance(choice, int):
                trial = point.fork(reader)
                trial.step(Deliver(choice))
            else:
                trial = self._rewound(point, choice)
                trial.transfer(self.thirds[0], reader, self.burst)
            if self._is_new(trial.network.states[reader]):
                yield trial, reader
        for earlier in random.sample(self.lagging, min(len(self.lagging), 1)):
            trial = self._rewound(point, earlier).fork(self.thirds[0])
            trial.transfer(reader, self.thirds[0], self.burst)
            yield trial, self.thirds[0]
        trial = point.fork(reader, writer)
        restarts = self.crdt.restarts and is_possible(self.crdt, Restart(reader))
        way = random.choice(_WAYS if restarts else _WAYS[:-1])
        if way == "reply":
            trial.transfer(reader, writer, self.burst)
        elif way == "restart":
            trial.step(Save(reader))
            trial.step(Restart(reader))
        else:
            trial.write(
                reader if way == "reader" else writer, self.spare[: random.randint(1, SPARE)]
            )
        yield trial, writer if way == "reply" else reader

    def _is_new(self, state: S) -> bool:
        """Return whether no earlier trial left the reader in ``state``, and remember it."""
        known = len(self.tried)
        self.tried.add(_key(state))
        return len(self.tried) > known


class Transfers[S]:
    """Deals out histories in proportion to the ordinary schedules, and searches them."""

    def __init__(self, crdt: Crdt[S], pools: Pools, replicas: int, longest: int, seed: int) -> None:
        self._replicas = replicas
        self._partial = False
        self._sources = {
            is_long: histories(crdt, pools, longest, seed, long=is_long) for is_long in _EARNED
        }
        self._credit = {False: 0.0, True: -_MOST[False]}  # short failures should come first

    def due(self) -> list[History]:
        """Return the histories to search after one more ordinary schedule."""
        due_histories = []
        for long, earned in _EARNED.items():
            self._credit[long] += earned if long or self._partial else earned * _WHOLE
            if self._credit[long] > 0:
                due_histories.append(next(self._sources[long]))
                self._credit[long] -= len(due_histories[-1].calls.events)  # drawing the arguments
        return due_histories

    def suspect(self, crdt: Crdt[S], history: History) -> Suspect | None:
        """Return the first suspect schedule of a history, if it has one."""
        search = _Interruptions(crdt, history, self._replicas)
        with scope(crdt):
            mismatch: Contrast | None = guard(search.search)
        run = search.last
        if mismatch is not None and not isinstance(mismatch.error, _SuspectError):
            check_running(crdt, run.schedule() if run else Schedule(2), mismatch.error)
        if mismatch is not None and run is not None:
            search.charge(_JUDGED * len(run.events))
        self._credit[history.long] -= search.work
        self._partial |= search.partial
        if mismatch is None or run is None:
            return None
        return Suspect(run.schedule(), run.schedule(search.start))
