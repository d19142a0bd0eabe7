"""Adapters for pure Python packages, whose states ``deepcopy`` can copy."""

from __future__ import annotations

import collections
import collections.abc
from collections.abc import Iterator, Sequence
from importlib import import_module
from typing import Any

from hypothesis import strategies as st

from crdt.testing import At, Crdt, Did, InPlace, in_place, operation
from crdt.testing.meanings import add_wins, everything_added, last_stated, total

LETTERS = st.sampled_from("xy")
NAMES = "abc"
"""The replica names, for types that need all of them in advance."""
MERGE = in_place(lambda mine, theirs: mine.merge(theirs))


def _method_call(name: str, *arguments: str) -> InPlace:
    """Call the method ``name``, passing the fields of ``at`` named in ``arguments`` first."""
    return in_place(
        lambda state, at, *drawn: getattr(state, name)(*(getattr(at, a) for a in arguments), *drawn)
    )


def _adds_and_removes() -> dict[str, Any]:
    return {
        "add": operation(_method_call("add"), LETTERS),
        "remove": operation(_method_call("remove"), LETTERS),
    }


def _two_phase_meaning(done: Sequence[Did]) -> frozenset[str]:
    """Specify a two-phase set: the elements that were added and never removed."""
    adds = {did.arguments[0] for did in done if did.name == "add"}
    return frozenset(adds - {did.arguments[0] for did in done if did.name == "remove"})


class _FakeDatetime:
    """Replaces ``datetime`` in a package that reads the clock itself."""

    time = 0

    @classmethod
    def now(cls) -> int:
        return cls.time


def python3_crdt_types() -> Iterator[Crdt[Any]]:
    """Describe python3-crdt; its counters need all node names and its LWW set reads the clock."""

    def counter(kind: Any) -> Any:
        def new(name: str) -> Any:
            made = kind(name)
            for node in NAMES:
                made.add_new_node(node)
            return made

        return new

    def seen(state: Any) -> frozenset[str]:
        return frozenset(letter for letter in "xy" if state.query(letter))

    def query(state: Any) -> object:
        return state.query()

    def timed(name: str) -> InPlace:
        def change(state: Any, at: At, letter: str) -> None:
            # Its stamps do not include the replica, so each replica gets different times.
            _FakeDatetime.time = at.time * len(NAMES) + NAMES.index(at.replica)
            getattr(state, name)(letter)

        return in_place(change)

    increments = {"increment": operation(_method_call("inc", "replica"))}
    yield Crdt(
        name="GCounter",
        new=counter(import_module("py3crdt.gcounter").GCounter),
        merge=MERGE,
        operations=increments,
        view=query,
        meaning=total,
    )
    yield Crdt(
        name="PNCounter",
        new=counter(import_module("py3crdt.pncounter").PNCounter),
        merge=MERGE,
        operations=increments | {"decrement": operation(_method_call("dec", "replica"))},
        view=query,
        meaning=total,
    )
    yield Crdt(
        name="GSet",
        new=import_module("py3crdt.gset").GSet,
        merge=MERGE,
        operations={"add": operation(_method_call("add"), LETTERS)},
        view=seen,
        meaning=everything_added,
    )
    yield Crdt(
        name="TwoPSet",
        new=import_module("py3crdt.twopset").TwoPSet,
        merge=MERGE,
        operations=_adds_and_removes(),
        view=seen,
        meaning=_two_phase_meaning,
    )
    lww = import_module("py3crdt.lww")
    lww.datetime = _FakeDatetime  # type: ignore[attr-defined]  # it takes its times from there
    yield Crdt(
        name="LWWElementSet",
        new=lww.LWWElementSet,
        merge=MERGE,
        operations={
            "add": operation(timed("add"), LETTERS),
            "remove": operation(timed("remove"), LETTERS),
        },
        view=seen,
        meaning=last_stated,
    )

    def removed(state: Any, _: At, letter: str) -> None:
        if state.query(letter):
            state.remove(letter)

    yield Crdt(
        name="ORSet",
        new=import_module("py3crdt.orset").ORSet,
        merge=MERGE,
        operations={
            "add": operation(
                in_place(lambda s, at, e: s.add(e, f"{at.replica}{at.time}")), LETTERS
            ),
            "remove": operation(in_place(removed), LETTERS),
        },
        view=seen,
        meaning=add_wins,
    )


def crdts_types() -> Iterator[Crdt[Any]]:
    """Describe crdts, whose replicas exchange ``history()`` as its manual shows."""
    crdts = import_module("crdts")

    def clock() -> Any:
        return crdts.ScalarClock(uuid=b"survey")

    def merge(mine: Any, theirs: Any) -> None:
        for update in theirs.history():
            mine.update(update)

    def made(name: str, operations: dict[str, Any], **more: Any) -> Crdt[Any]:
        kind = getattr(crdts, name)
        return Crdt(
            name=name,
            new=more.pop("new", lambda _: kind(clock=clock())),
            merge=in_place(merge),
            operations=operations,
            **more,
        )

    def read(state: Any) -> object:
        return state.read()

    yield made("GSet", {"add": operation(_method_call("add"), LETTERS)}, view=read)
    yield made(
        "ORSet",
        {
            "add": operation(_method_call("observe"), LETTERS),
            "remove": operation(_method_call("remove"), LETTERS),
        },
        view=lambda state: frozenset(state.read()),
    )
    amounts = st.integers(1, 3)
    yield made(
        "PNCounter",
        {
            "increment": operation(_method_call("increase"), amounts),
            "decrement": operation(_method_call("decrease"), amounts),
        },
        view=read,
        meaning=total,
    )
    yield made(
        "LWWRegister",
        {"set": operation(in_place(lambda s, at, v: s.write(v, at.replica)), LETTERS)},
        new=lambda _: crdts.LWWRegister("it", clock=clock(), last_writer=""),
        view=read,
    )


def xotl_types() -> Iterator[Crdt[Any]]:
    """Describe xotl.crdt; states are compared by view, because its ``==`` includes the process."""
    process = import_module("xotl.crdt.base").Process

    def made(module: str, kind: str, operations: dict[str, Any], meaning: Any) -> Crdt[Any]:
        which = getattr(import_module(f"xotl.crdt.{module}"), kind)
        return Crdt(
            name=kind,
            new=lambda name: which(process=process(name, NAMES.index(name))),
            merge=MERGE,
            operations=operations,
            view=lambda state: state.value,
            meaning=meaning,
        )

    counts = {"increment": operation(_method_call("incr"))}
    downs = counts | {"decrement": operation(_method_call("decr"))}
    adds = {"add": operation(_method_call("add"), LETTERS)}
    sets = {
        "set": operation(in_place(lambda s, at, v: s.set(v, _timestamp=at.time)), LETTERS),
    }
    yield made("counter", "GCounter", counts, total)
    yield made("counter", "PNCounter", downs, total)
    yield made("sets", "GSet", adds, everything_added)
    yield made("sets", "TwoPhaseSet", _adds_and_removes(), None)
    yield made("sets", "ORSet", _adds_and_removes(), add_wins)
    yield made("register", "LWWRegister", sets, None)


def link_types() -> Iterator[Crdt[Any]]:
    """Describe link.crdt, and restore the ``collections.Set`` alias that Python 3.10 removed."""
    collections.Set = collections.abc.Set  # type: ignore[attr-defined]

    def made(module: str, kind: str, operations: dict[str, Any], meaning: Any = None) -> Crdt[Any]:
        which = getattr(import_module(f"link.crdt.{module}"), kind)
        return Crdt(
            name=kind,
            new=lambda _: which(),
            merge=which.merge,
            operations=operations,
            view=lambda state: state.current,
            meaning=meaning,
        )

    counts = {
        "increment": operation(_method_call("increment"), st.integers(1, 3)),
        "decrement": operation(_method_call("decrement"), st.integers(1, 3)),
    }
    sets = {
        "add": operation(_method_call("add"), LETTERS),
        "discard": operation(_method_call("discard"), LETTERS),
    }
    flags = {
        "enable": operation(_method_call("enable")),
        "disable": operation(_method_call("disable")),
    }
    yield made("counter", "Counter", counts, total)
    yield made("set", "Set", sets)
    yield made("register", "Register", {"set": operation(_method_call("assign"), LETTERS)})
    yield made("flag", "Flag", flags)
