"""Compares two replicated states by their live elements and their operator decisions.

A new stamp on an unchanged value is no difference, and neither is a tombstone. Versions only tell
which side is behind.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from crdt import Head, pack
from replicator.cli.files.state import NO_EPOCH, State, StatedEntry
from replicator.formats import Json
from replicator.gossip.origins.decisions import MEMBER, Decision, Subject, Table, described, takes

IN_TRANSIT = "on its way"
_LATE_SECONDS = 5.0
_OF_A_SERVICE = ("endpoint", "export")


@dataclass(slots=True)
class Side:
    """The state of an agent or a file."""

    name: str
    heads: dict[str, Head]
    decisions: Table
    entries: list[StatedEntry] = field(default_factory=list)
    is_agent: bool = False
    only_endpoints: bool = False
    """True for the output of ``encode``."""
    is_edited: bool = False

    @classmethod
    def of_file(cls, name: str, state: State) -> Side:
        heads = {cluster: copy.head for cluster, copy in state.copies.items()}
        side = cls(name, heads, state.decisions(), list(state.entries()))
        is_encoded = state.lists_items and not state.header
        side.only_endpoints = is_encoded and all(entry.kind == "endpoint" for entry in side.entries)
        return side


class _Lag(NamedTuple):
    """The index of the side that lacks a change, and the change's time if that is known."""

    behind: int
    since: int | None


class Comparison:
    """The changes that lead from the first side to the second."""

    def __init__(self, first: Side, second: Side, wall_ns: int) -> None:
        self._sides = (first, second)
        self._wall_ns = wall_ns
        self.limits = [
            f"{side.name} was edited, and only its signed bytes are compared; "
            "`replicator snapshot verify` lists the edits"
            for side in self._sides
            if side.is_edited
        ]
        """What the comparison leaves out."""
        self.is_unproven = bool(self.limits)
        """The sides may differ in a part that both have, unlike what ``encode`` leaves out."""
        self._only_endpoints_of: set[str] | None = None
        if first.only_endpoints != second.only_endpoints:
            side = first if first.only_endpoints else second
            clusters = {*side.heads, *(entry.stamp.cluster for entry in side.entries)}
            self._only_endpoints_of = clusters or {*first.heads, *second.heads}
            names = ", ".join(sorted(self._only_endpoints_of))
            self.limits.append(f"only endpoints of {names} are compared: {side.name} has no more")

    def rows(self) -> Iterator[Json]:
        """Yield the rows of ``replicator diff``."""
        yield from self._conflicts()
        first, second = map(self._comparable, self._sides)
        keys = [key for key in first | second if _differ(first.get(key), second.get(key))]
        for key in sorted(keys):
            pair = first.get(key), second.get(key)
            yield self._element_row(first.get(key) or second[key], pair)
        if self._only_endpoints_of is None:
            yield from self._decision_rows()

    def _conflicts(self) -> Iterator[Json]:
        first, second = (side.heads for side in self._sides)
        for cluster in sorted(first.keys() & second.keys()):
            head = first[cluster]
            other = second[cluster]
            if (
                head.version == other.version
                and head.root
                and other.root
                and head.root != other.root
            ):
                verdict = "wrong: two states of one version"
                yield {"cluster": cluster, "behind": None, "verdict": verdict, "change": "conflict"}

    def _comparable(self, side: Side) -> dict[bytes, StatedEntry]:
        entries: Iterable[StatedEntry] = (
            entry for entry in side.entries if entry.decision() is None
        )
        if (clusters := self._only_endpoints_of) is not None:
            endpoints = (entry for entry in entries if entry.kind == "endpoint")
            entries = (entry for entry in endpoints if entry.stamp.cluster in clusters)
        return {entry.key: entry for entry in entries}

    def _element_row(
        self, entry: StatedEntry, pair: tuple[StatedEntry | None, StatedEntry | None]
    ) -> Json:
        kind = entry.kind
        element = entry.element
        values = [
            None
            if candidate is None or candidate.removed
            else {"stamp": str(candidate.stamp), "value": candidate.value}
            for candidate in pair
        ]
        return self._change(values, self._lag(entry.stamp.cluster, pair)) | {
            "cluster": entry.stamp.cluster,
            "kind": kind or "element",
            "element": element,
            "service": f"{element[2]}/{element[3]}" if kind in _OF_A_SERVICE else None,
            "address": element[4] if kind == "endpoint" else None,
        }

    def _lag(self, cluster: str, pair: tuple[StatedEntry | None, StatedEntry | None]) -> _Lag:
        first_head, other = heads = [side.heads.get(cluster) for side in self._sides]
        stamps = [None if entry is None else entry.stamp.nanotime for entry in pair]
        if first_head is not None and other is not None:
            by_stamp = NO_EPOCH in {first_head.epoch, other.epoch}
            behind = int(
                first_head.stamp > other.stamp if by_stamp else first_head.version > other.version
            )
            return _Lag(behind, stamps[1 - behind])
        members = [side.decisions.get((MEMBER, Subject(cluster))) for side in self._sides]
        for holder, head in enumerate(heads):
            member = members[1 - holder]
            is_current = _rank(member) >= _rank(members[holder])
            if head and member and is_current and not takes(member, head.epoch):
                return _Lag(holder, member.at)
        behind = int((stamps[0] or 0) > (stamps[1] or 0))
        return _Lag(behind, stamps[1 - behind])

    def _decision_rows(self) -> Iterator[Json]:
        first, second = (side.decisions for side in self._sides)
        for topic in sorted(first | second):
            pair = first.get(topic), second.get(topic)
            if _rank(pair[0]) == _rank(pair[1]):
                continue
            newer = max(filter(None, pair), key=_rank)
            (kind, subject) = topic
            values = [None if decision is None else _decision_value(decision) for decision in pair]
            yield self._change(values, _Lag(int(newer is pair[0]), newer.at)) | {
                "cluster": subject.cluster or None,
                "kind": "decision",
                "element": ["decision", kind, *subject],
                "service": None if subject.key is None else str(subject.key),
                "address": None,
            }

    def _change(self, values: list[Json | None], lag: _Lag) -> Json:
        """``op`` is what the side that is behind lacks, whereas ``change`` follows their order."""
        (before, after) = values
        behind = self._sides[lag.behind]
        seconds = None if lag.since is None else max(0, self._wall_ns - lag.since) * 1e-9
        in_transit = behind.is_agent and seconds is not None and seconds <= _LATE_SECONDS
        in_transit = in_transit and self._only_endpoints_of is None
        return {
            "change": "added" if before is None else "removed" if after is None else "changed",
            "before": before,
            "after": after,
            "behind": behind.name,
            "op": "remove" if values[1 - lag.behind] is None else "add",
            "seconds": None if seconds is None else round(seconds, 3),
            "verdict": IN_TRANSIT if in_transit else "late",
        }


def _differ(entry: StatedEntry | None, other: StatedEntry | None) -> bool:
    if entry and other and entry.raw and entry == other:  # JSON cannot tell an agent's 2.0 from 2.
        return False
    return _value(entry) != _value(other)


def _value(entry: StatedEntry | None) -> bytes | None:
    return None if entry is None or entry.removed else pack(entry.value)


def _rank(decision: Decision | None) -> tuple[int, bytes]:
    return (0, b"") if decision is None else decision.rank


def _decision_value(decision: Decision) -> Json:
    fields = described(decision)
    names = ("kind", "setting", "by", "at", "until", "reason", "order")
    return {"stamp": None, "value": {name: fields[name] for name in names}}
