"""Finds a schedule that violates each law, at a small cost per schedule.

A schedule runs once. The watches of all laws check every step of that run. The other checks copy
many states, so the laws take turns, and laws about states check selected points in the run. The
run uses a faster copy than ``deepcopy``. Each suspect is confirmed with the type's own description,
as a replay would check it. For a type with deltas, :mod:`crdt.testing.transfers` adds suspects.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import deepcopy
from dataclasses import replace
from functools import partial
from itertools import islice, starmap
from random import Random
from typing import Generic, NamedTuple, TypeVar

from hypothesis import strategies as st
from hypothesis.errors import Frozen, InvalidState

from crdt.testing.arguments import Pools, is_pooled, redrawn, search
from crdt.testing.catalogue import laws_of
from crdt.testing.copies import clone
from crdt.testing.generator import Case
from crdt.testing.histories import History
from crdt.testing.laws import Contrast, Law, RunLaw, StateLaw, guard
from crdt.testing.network import Network, operands, played
from crdt.testing.schedule import Do, Schedule
from crdt.testing.subject import Crdt
from crdt.testing.transfers import Transfers

S = TypeVar("S")

_THOROUGH = 30
"""The number of initial schedules on which every law has a turn."""
_CHEAP = frozenset({"commutative", "associative", "delta is state", "pure"})
"""The laws that have a turn on every schedule."""
_MERGES_ONLY = frozenset({"commutative", "associative", "any order"})
"""The laws that read their states only through ``copy``."""
_WEIGHTS = {"any order": 2, "inflation": 2, "round trip": 2}
"""Extra turns for the laws that deep bugs violate and that no watch implies."""
_TURN_SHARE = 0.4
"""The share of schedules on which one of the other laws has a turn."""
_DELTA_SHARE = 0.3
"""The share of schedules on which a type with deltas exchanges nothing else."""
_SHORT = 8
"""A planned schedule also runs with deltas if its operations are among this many first events."""
_CUTS = 8
"""The number of points in a run at which a single selected law about states is checked."""
_BATCH = 50
"""The number of schedules per Hypothesis run, if arguments are drawn for each schedule."""
_PUSHED = laws_of("effect") | laws_of("meaning") | laws_of("invariant") | laws_of("form")
"""The laws that apply to a type with a merge while it exchanges operations."""
_TRANSFERRED = frozenset({"delta is state", "delta convergence", "invariant"})
"""The laws that judge a suspect transfer."""


class Breach(NamedTuple, Generic[S]):
    """A violation; ``fast`` is the fastest description of the type that reproduces it."""

    law: Law[S]
    schedule: Schedule
    contrast: Contrast
    fast: Crdt[S]


def _three(states: Sequence[S]) -> tuple[S, S, S]:
    return (states[0], states[1 % len(states)], states[2 % len(states)])


def evaluate(crdt: Crdt[S], law: Law[S], schedule: Schedule) -> Contrast | None:
    """Check one law against one schedule."""
    if isinstance(law, RunLaw):
        return law.holds(crdt, schedule)
    return law.holds(crdt, _three(played(crdt, schedule).states), schedule)


def replayed(
    crdt: Crdt[S], law: Law[S], schedule: Schedule, expired: Contrast | None = None
) -> Contrast | None:
    """Like :func:`evaluate`, but treat an exception of the type as a violation.

    Returns ``expired`` if an argument works only inside its Hypothesis example, as ``data()`` does.
    """
    found = guard(evaluate, crdt, law, schedule)
    return expired if found and isinstance(found.error, Frozen | InvalidState) else found


def _stepped(
    crdt: Crdt[S],
    laws: Sequence[Law[S]],
    turns: Sequence[Law[S]],
    schedule: Schedule,
    cuts: set[int],
) -> Iterator[tuple[Law[S], int, Contrast | None]]:
    """Run ``schedule`` once and yield the result of each check, with the number of its events."""
    network = Network(crdt, schedule.names)
    watches = [(law, law.watch(network)) for law in laws if type(law) is RunLaw and law.watch]
    idle = not watches and all(isinstance(law, RunLaw) for law in turns)
    for steps, event in enumerate(() if idle else schedule.events, 1):
        network.step(event)
        if network.touched is not None:
            for law, watch in watches:
                yield law, steps, guard(watch, network.touched)
        if steps in cuts:
            prefix = _prefix(schedule, steps)
            for one in turns:
                if isinstance(one, StateLaw):
                    states = operands(network) if one.name in _MERGES_ONLY else network.states
                    yield one, steps, guard(one.holds, crdt, _three(states), prefix)
    for one in turns:
        if isinstance(one, RunLaw):
            # Many schedules end with all replicas up to date, so half the exchanges start earlier.
            steps = max(cuts) if one.settles and max(cuts) % 2 else len(schedule.events)
            yield one, steps, guard(one.holds, crdt, _prefix(schedule, steps))


def _prefix(schedule: Schedule, steps: int) -> Schedule:
    return replace(schedule, events=schedule.events[:steps])


def _suspects(
    crdt: Crdt[S],
    laws: Sequence[Law[S]],
    turns: Sequence[Law[S]],
    schedule: Schedule,
    cuts: set[int],
) -> list[Breach[S]]:
    """Return the first apparent violation of each law in one schedule."""
    suspects: dict[str, Breach[S]] = {}

    def collect(results: Iterable[tuple[Law[S], int, Contrast | None]]) -> None:
        for law, steps, found in results:
            if found is not None:
                suspects.setdefault(law.name, Breach(law, _prefix(schedule, steps), found, crdt))

    if guard(collect, _stepped(crdt, laws, turns, schedule, cuts)) is not None:
        # The run itself raised, which violates most laws.
        collect((law, len(schedule.events), guard(evaluate, crdt, law, schedule)) for law in laws)
    return list(suspects.values())


def _cut(schedule: Schedule, random: Random) -> int:
    """Choose when to check the laws about states: mostly after an operation, when states differ."""
    does = [at for at, event in enumerate(schedule.events, 1) if isinstance(event, Do)]
    anywhere = random.randint(1, len(schedule.events))
    return random.choice((does[-1], does[-1], random.choice(does[len(does) // 2 :]), anywhere))


def _turns(laws: list[Law[S]], random: Random) -> list[Law[S]]:
    turns = [law for law in laws if law.name in _CHEAP]
    others = [law for law in laws if law.name not in _CHEAP]
    if others and random.random() < _TURN_SHARE:
        turns += random.choices(others, [_WEIGHTS.get(law.name, 1) for law in others])
    return turns


class _Round(NamedTuple):
    """An ordinary schedule with its number, and the histories that are searched after it."""

    number: int
    case: Case
    histories: list[History]


class _Search(Generic[S]):
    """The laws that have not been violated yet, and the description that checks them."""

    def __init__(self, crdt: Crdt[S], laws: Sequence[Law[S]], transfers: Transfers[S]) -> None:
        self.crdt, self.pending, self.transfers = crdt, list(laws), transfers
        self.fast = replace(crdt, copy=clone) if crdt.copy is deepcopy else crdt
        self.cuts = max(1, _CUTS // max(1, len(laws)))

    def rounds(self, cases: Iterator[Case]) -> Iterator[_Round]:
        """Number the cases, and add histories while a law about deltas is pending."""
        for number, case in enumerate(cases):
            wanted = self.crdt.delta and any(law.name in _TRANSFERRED for law in self.pending)
            yield _Round(number, case, self.transfers.due() if wanted else [])

    def suspects(
        self, one: _Round, redraw: Callable[[Schedule], Schedule] = lambda same: same
    ) -> list[Breach[S]]:
        """Return the apparent violations of one round; ``redraw`` may replace its arguments."""
        found = self._scheduled(one.number, one.case._replace(schedule=redraw(one.case.schedule)))
        for history in one.histories:
            found = found or self._transferred(history._replace(calls=redraw(history.calls)))
        return found

    def _transferred(self, history: History) -> list[Breach[S]]:
        suspect = self.transfers.suspect(self.fast, history)
        if suspect is None:
            return []
        found = []
        for law in (law for law in self.pending if law.name in _TRANSFERRED):
            schedule = suspect.before if isinstance(law, StateLaw) else suspect.schedule
            mismatch = guard(evaluate, self.fast, law, schedule)
            # A long history can nest a correct state more deeply than Python can copy.
            if mismatch and not (history.long and isinstance(mismatch.error, RecursionError)):
                found.append(Breach(law, schedule, mismatch, self.fast))
        return found

    def _scheduled(self, number: int, case: Case) -> list[Breach[S]]:
        """Run a schedule; its ``number`` decides which laws have a turn."""
        schedule, pushes, planned = case
        random = Random(number)  # noqa: S311 - a reproducible search
        apply = [
            law
            for law in self.pending
            if not self.crdt.merges
            or (law.name in _PUSHED if pushes else law.name != "operation convergence")
        ]
        if not apply:
            return []
        turns = apply if number < _THOROUGH else _turns(apply, random)
        deltas = [law for law in apply if law.name == "delta convergence"]
        if deltas and number >= _THOROUGH and (deltas == apply or random.random() < _DELTA_SHARE):
            apply = turns = deltas
        cuts = {_cut(schedule, random) for _ in range(self.cuts)}
        found = _suspects(self.fast, apply, turns, schedule, cuts)
        short = not any(isinstance(event, Do) for event in schedule.events[_SHORT:])
        for law in deltas if planned and short else ():
            mismatch = guard(evaluate, self.fast, law, schedule)
            if mismatch is not None and all(one.law is not law for one in found):
                found.append(Breach(law, schedule, mismatch, self.fast))
        return found

    def redrawn_suspects(
        self, cases: Iterator[_Round], pools: Pools, examples: int, start: int
    ) -> list[Breach[S]]:
        """Run each schedule in a Hypothesis example that draws its arguments, until one fails."""
        suspects: list[Breach[S]] = []
        assigned: dict[bytes, _Round | None] = {}

        def judge(data: st.DataObject) -> Contrast | None:
            # Hypothesis requires that equal draws lead to equal draws, so a draw selects the case.
            token = data.draw(st.binary(min_size=8, max_size=8))
            if token not in assigned:
                assigned[token] = next(cases, None)
            if not suspects and (case := assigned[token]) is not None:
                suspects.extend(self.suspects(case, partial(redrawn, self.crdt, pools, data=data)))
            return suspects[0].contrast if suspects else None

        search(st.data(), judge, examples, start, shrink=False)
        return suspects

    def confirmed(self, suspects: list[Breach[S]]) -> Iterator[Breach[S]]:
        """Yield the suspects that are not an effect of the faster copy."""
        for law, prefix, found, used in suspects:
            confirmed = replayed(self.crdt, law, prefix, found)
            if confirmed is None and used is not self.crdt:
                self.fast = self.crdt  # the faster copy may be unfaithful to this type
                continue
            self.pending.remove(law)
            yield Breach(law, prefix, confirmed or found, used)


def breaches(
    crdt: Crdt[S],
    laws: Sequence[Law[S]],
    cases: Iterator[Case],
    pools: Pools,
    examples: int,
    *,
    transfers: Transfers[S],
) -> Iterator[Breach[S]]:
    """Yield the first violation of each law in ``examples`` schedules, without shrinking it."""
    state = _Search(crdt, laws, transfers)
    numbered = state.rounds(cases)
    rounds: Iterator[list[Breach[S]]]
    if is_pooled(pools):
        rounds = map(state.suspects, islice(numbered, examples))
    else:
        batches = (
            (numbered, pools, min(_BATCH, examples - n), n) for n in range(0, examples, _BATCH)
        )
        rounds = starmap(state.redrawn_suspects, batches)
    while state.pending and (suspects := next(rounds, None)) is not None:
        yield from state.confirmed(suspects)
