"""The law ``pure``: a merge neither modifies its arguments nor shares mutable data with them.

Shared memory alone is no violation, because many types never mutate what they share. It only
selects the merges that are worth probing; a violation is a change that reaches another state.
"""

import gc
from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import Enum
from functools import lru_cache
from types import BuiltinFunctionType, FunctionType, ModuleType

from crdt.testing.laws import Contrast, States, after_operations, continued, contrast, later
from crdt.testing.render import call
from crdt.testing.schedule import Schedule
from crdt.testing.subject import Crdt, InPlace

_LEAVES = (str, int, float, bytes, type(None), type, Enum)
_CODE = (FunctionType, BuiltinFunctionType, ModuleType)
_SKIPPED = _LEAVES + _CODE


def _holds_data(kind: type) -> bool:
    return not issubclass(kind, _SKIPPED)


_has_data: Callable[[type], bool] = lru_cache(maxsize=256)(_holds_data)


def _is_mutable(value: object) -> bool:
    if isinstance(value, tuple | frozenset):
        return False
    return not getattr(getattr(type(value), "__dataclass_params__", None), "frozen", False)


def _reachable(state: object) -> dict[int, object]:
    """Return the containers and objects that ``state`` consists of, by their IDs."""
    reached: dict[int, object] = {}
    layer = [state]
    while layer:
        fresh = {
            id(member): member
            for member in layer
            if _has_data(type(member)) and id(member) not in reached
        }
        reached |= fresh
        layer = gc.get_referents(*fresh.values())
    return reached


def _shares_memory[S](result: object, arguments: list[S]) -> bool:
    mine = _reachable(result)
    return any(_is_mutable(mine[key]) for key in mine.keys() & _reachable(arguments).keys())


class _Merge[S]:
    """One merge of copies of two named states, with the copies that it received."""

    def __init__(self, crdt: Crdt[S], states: dict[str, S], mine: str, theirs: str) -> None:
        self.crdt = crdt
        self.states = states
        self.mine = mine
        self.theirs = theirs
        self.call = f"merge({mine}, {theirs})"
        self.given = {name: crdt.copy(states[name]) for name in (theirs, mine)}
        self.result = crdt.merge(self.given[mine], self.given[theirs])
        if isinstance(crdt.merge, InPlace):
            del self.given[mine]

    def modified(self, when: str = "") -> Contrast | None:
        """Compare the arguments with the states of which they are copies."""
        for name, state in self.given.items():
            label = f"{name} after {self.call}{when}"
            if mismatch := contrast(self.crdt, label, state, f"{name} before", self.states[name]):
                return mismatch
        return None

    def _updates(self, name: str, state: S, schedule: Schedule) -> Iterator[tuple[S, list[str]]]:
        """Apply the schedule's operations at ``name``; yield each state and the calls so far.

        The last comes first, because repeating an early one often replaces the shared part.
        """
        calls = []
        for do, at in later(replace(schedule, events=schedule.events[::-1]), name):
            state = self.crdt.perform(do.operation, state, at, do.arguments)
            calls.append(f"{name}: {call(do.operation, do.arguments)} at {at.time}")
            yield state, calls

    def update_result(self, schedule: Schedule) -> Contrast | None:
        """Check that operations on the result leave the arguments alone."""
        for _, calls in self._updates(self.mine, self.result, schedule):
            if mismatch := self.modified(" and changes to the result"):
                return replace(mismatch, then=tuple(calls))
        return None

    def update_sender(self, schedule: Schedule) -> Contrast | None:
        """Check that the sender's later operations leave the result alone."""
        before = self.crdt.copy(self.result)
        label = f"{self.call} after changes to {self.theirs}"
        for _, calls in self._updates(self.theirs, self.given[self.theirs], schedule):
            if mismatch := contrast(self.crdt, label, self.result, "before them", before):
                return replace(mismatch, then=tuple(calls))
        return None

    def merge_again(self, schedule: Schedule) -> Contrast | None:
        """Check that merging other and newer states into the result leaves the arguments alone."""
        crdt = self.crdt
        sender = self.crdt.copy(self.states[self.theirs])
        self.result = crdt.merge(self.result, crdt.copy(self.states["c"]))
        if mismatch := self.modified(" and a merge of c into the result"):
            return mismatch
        for newer, calls in self._updates(self.theirs, sender, schedule):
            self.result = crdt.merge(self.result, crdt.copy(newer))
            if mismatch := self.modified(f" and merges of a changed copy of {self.theirs}"):
                return replace(mismatch, then=tuple(calls))
        return None


def pure[S](crdt: Crdt[S], states: States[S], schedule: Schedule) -> Contrast | None:
    """Check that merge neither modifies its arguments nor shares mutable data with them.

    An in-place merge may modify its first argument. A stepwise check merges in both directions,
    and tries each way in which a change can travel through shared memory.
    """
    named = dict(zip("abc", states, strict=True))
    merge = _Merge(crdt, named, "a", "b")
    if mismatch := merge.modified():
        return mismatch
    shares = schedule.stepwise and _shares_memory(merge.result, list(merge.given.values()))
    for _ in continued(crdt, merge.result, schedule):  # also covers memory outside Python
        pass
    if mismatch := merge.modified(" and changes to the result"):
        return after_operations(mismatch, schedule)
    if not schedule.stepwise:
        return None
    reverse = _Merge(crdt, named, "b", "a")
    if mismatch := reverse.modified():
        return mismatch
    suspects = [("a", "b")] if shares else []
    if _shares_memory(reverse.result, list(reverse.given.values())):
        suspects.append(("b", "a"))
    for mine, theirs in suspects:
        for probe in (_Merge.update_result, _Merge.update_sender, _Merge.merge_again):
            if mismatch := probe(_Merge(crdt, named, mine, theirs), schedule):
                return mismatch
    return None
