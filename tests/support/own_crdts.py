"""Test kit descriptions of the types in ``crdt``.

An :class:`~crdt.origin_set.OriginSet` has a single writer and no merge function. Here, each replica
owns one set and keeps a copy of every other. A merge transfers each origin for which the other
replica is ahead, as a delta if possible and as a snapshot otherwise.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from crdt.canonical import pack
from crdt.entries import ADD, NIL, REMOVE, Entry
from crdt.head import Head
from crdt.lww_set import LWWElementSet
from crdt.origin_set import OriginSet
from crdt.staging import Staging
from crdt.stamp import Stamp
from crdt.testing import meanings
from crdt.testing.copies import clone
from crdt.testing.correct import ELEMENTS
from crdt.testing.subject import At, Crdt, Delta, Did, in_place, operation
from crdt.version import Version

_UNLIMITED = 1 << 30
"""A chunk size in bytes that fits any test state."""


def lww_element_set() -> Crdt[LWWElementSet[str]]:
    """:class:`crdt.LWWElementSet`, with its deltas."""

    def stamp(at: At) -> Stamp:
        return Stamp(at.time, at.replica)

    return Crdt(
        name="crdt.LWWElementSet",
        new=lambda _: LWWElementSet(),
        merge=lambda a, b: a.merge(b),
        operations={
            "add": operation(
                in_place(lambda state, at, element: state.add(element, stamp(at))), ELEMENTS
            ),
            "remove": operation(
                in_place(lambda state, at, element: state.remove(element, stamp(at))), ELEMENTS
            ),
        },
        view=frozenset,
        equal=lambda a, b: a == b,
        delta=Delta(make=lambda mine, known: mine.delta(known), apply=lambda a, b: a.merge(b)),
        meaning=meanings.last_stated,
    )


@dataclass(slots=True)
class Holding:
    """A replica's set and current head for each known origin; copies share unchanged sets."""

    sets: dict[str, OriginSet] = field(default_factory=dict)
    heads: dict[str, Head] = field(default_factory=dict)

    def _writable(self, origin: str) -> OriginSet:
        mine = self.sets[origin] = clone(self.sets[origin]) if origin in self.sets else OriginSet()
        return mine

    def publish(self, at: At, entries: Sequence[Entry], *, collect: bool = False) -> None:
        """Advance the replica's own set to ``at.time``; ``collect`` also advances the floor."""
        mine = self._writable(at.replica)
        floor = at.time if collect else mine.floor
        mine.advance(entries, version=Version(1, at.time), floor=floor)
        self.heads[at.replica] = Head(
            origin=at.replica,
            epoch=1,
            base=None,
            stamp=at.time,
            floor=floor,
            count=len(mine),
            root=mine.root(),
            issued_at=at.time,
            observed_at=at.time,
            key_id=b"",
        )

    def pull(self, other: Holding) -> None:
        """Transfer every origin for which ``other`` has a later version."""
        for name, head in sorted(other.heads.items()):
            if name in self.sets and head.version <= self.sets[name].version:
                continue
            mine = self._writable(name)
            replaces = not mine.can_continue(head)
            start = 0 if replaces else mine.version.stamp
            staging = Staging(epoch=head.epoch, start=start, replaces=replaces)
            chunk = other.sets[name].since(start, _UNLIMITED)
            staging.add(start, chunk.to, chunk.entries)
            mine.commit(staging, head)
            self.heads[name] = head

    def view(self) -> dict[str, frozenset[bytes]]:
        """The live elements of each origin."""
        return {
            name: frozenset(entry[0] for entry in held.entries() if entry[2] == ADD)
            for name, held in self.sets.items()
            if held.live_count
        }

    def roots(self) -> dict[str, tuple[Version, bytes]]:
        """Return the version and root hash of each origin."""
        return {name: (held.version, held.root()) for name, held in self.sets.items()}


def _expected_view(done: Sequence[Did]) -> dict[str, frozenset[bytes]]:
    live: dict[str, set[bytes]] = {}
    for did in done:
        held = live.setdefault(did.at.replica, set())
        if did.name == "add":
            held.add(_element(did.arguments[0]))
        elif did.name == "remove":
            held.discard(_element(did.arguments[0]))
    return {name: frozenset(held) for name, held in live.items() if held}


def _element(name: str) -> bytes:
    return pack([1, name])


def _add(holding: Holding, at: At, name: str) -> None:
    holding.publish(at, [(_element(name), at.time, ADD, pack(at.time))])


def _remove(holding: Holding, at: At, name: str) -> None:
    holding.publish(at, [(_element(name), at.time, REMOVE, NIL)])


def origin_sets() -> Crdt[Holding]:
    """Describe one :class:`crdt.OriginSet` per replica, with tombstone collection at any time."""
    return Crdt(
        name="crdt.OriginSet",
        new=lambda _: Holding(),
        merge=in_place(Holding.pull),
        operations={
            "add": operation(in_place(_add), ELEMENTS),
            "collect": operation(in_place(lambda held, at: held.publish(at, [], collect=True))),
            "remove": operation(in_place(_remove), ELEMENTS),
        },
        view=Holding.view,
        copy=lambda held: Holding(dict(held.sets), dict(held.heads)),
        equal=lambda a, b: a.roots() == b.roots(),
        meaning=_expected_view,
    )
