"""Decodes a snapshot's signed bytes, and compares its readable fields with them. Performs no I/O.

:mod:`replicator.cli.files.verify` checks the signatures.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from crdt import Entry, Head, OriginSet
from crdt.stamp import is_label
from replicator.formats import Json
from replicator.formats.snapshot import (
    Snapshot,
    decode_origin,
    decode_raw,
    entry_json,
    legacy_entry_json,
    readable_head,
    visible_items,
)
from replicator.gossip.origins.schema import check_entry, unpack


@dataclass(frozen=True, slots=True)
class Decoded:
    """A snapshot and the contents of its signed bytes, in file order."""

    snapshot: Snapshot
    heads: list[Head]
    entries: list[Entry]
    rows: list[Json]
    """The readable form of each entry."""

    @classmethod
    def of(cls, snapshot: Snapshot) -> Decoded:
        """Raises ValueError or ``ProtocolError`` for undecodable data."""
        heads = [decode_origin(stated)[0] for stated in snapshot.origins]
        entries = [_checked_entry(row["raw"]) for row in snapshot.entries]
        return cls(snapshot, heads, entries, [entry_json(entry) for entry in entries])

    def is_edited(self) -> bool:
        """Whether the file's heads, entries or items contradict its signed bytes."""
        return self._has_edited_head() or self._has_edited_entry() or self._has_edited_set()

    def _has_edited_head(self) -> bool:
        pairs = zip(self.heads, self.snapshot.origins, strict=True)
        return any(different_fields(readable_head(head), stated.readable) for head, stated in pairs)

    def _has_edited_entry(self) -> bool:
        return any(
            different_entry_fields(entry, row, stated, legacy=self.snapshot.legacy)
            for entry, row, stated in zip(
                self.entries, self.rows, self.snapshot.entries, strict=True
            )
        )

    def _has_edited_set(self) -> bool:
        """Whether a cluster's entries are not those that its head and the items describe."""
        by_cluster = defaultdict[str, list[Entry]](list)
        for entry, row in zip(self.entries, self.rows, strict=True):
            by_cluster[row["element"][1]].append(entry)
        items = []
        for head in self.heads:
            entries = by_cluster.pop(head.origin, [])
            if len({entry[0] for entry in entries}) < len(entries):
                return True
            elements = OriginSet.restored(head.version, head.floor, entries)
            if elements.root() != head.root:
                return True
            items += visible_items(head.origin, elements)
        return not same_items(items, self.snapshot.items)


def owner_of(entry: Entry) -> str:
    """Return the cluster in an element's key. Raises ValueError if there is none."""
    match unpack(entry[0]):
        case [_, str(cluster), *_] if is_label(cluster):
            return cluster
        case _:
            message = "the element does not identify a cluster"
            raise ValueError(message)


def _checked_entry(raw: str) -> Entry:
    element, _, op, value = entry = decode_raw(raw)
    check_entry(owner_of(entry), element, op, value)
    return entry


def readable_entry(raw: str) -> Json:
    """Decode an entry's ``raw`` field. Raises ValueError or ``ProtocolError`` if it is invalid."""
    return entry_json(_checked_entry(raw))


def _identical(first: object, other: object) -> bool:
    """A fast test that implies :func:`_same`, but also distinguishes 2.0 from 2."""
    option = orjson.OPT_SORT_KEYS
    try:
        return first == other and orjson.dumps(first, option=option) == orjson.dumps(
            other, option=option
        )
    except orjson.JSONEncodeError:  # An integer exceeds 64 bits.
        return False


def _same(first: object, other: object) -> bool:
    """Compare JSON values, distinguishing true from 1. ``first`` must not be deeply nested."""
    if isinstance(first, bool) or isinstance(other, bool):
        return first is other
    if isinstance(first, dict) and isinstance(other, dict):
        return first.keys() == other.keys() and all(_same(first[key], other[key]) for key in first)
    if isinstance(first, list) and isinstance(other, list):
        return len(first) == len(other) and all(map(_same, first, other, strict=False))
    return first == other


def different_fields(expected: Json, stated: Json) -> str:
    """List the keys of ``expected`` that are missing or different in ``stated``."""
    if _identical(expected, stated):
        return ""
    names = [key for key in expected if key not in stated or not _same(expected[key], stated[key])]
    return ", ".join(sorted(names))


def different_entry_fields(entry: Entry, row: Json, stated: Json, *, legacy: bool) -> str:
    """List the fields of ``stated`` that contradict ``entry``, whose readable form is ``row``."""
    expected = legacy_entry_json(entry) if legacy else row
    if "present" in stated:
        expected = expected | {"present": expected["op"] == "add"}
    return different_fields(expected, stated)


def _in_order(items: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    return sorted(items, key=lambda item: json.dumps(item, sort_keys=True))


def same_items(expected: Sequence[Mapping[str, Any]], stated: Sequence[Json]) -> bool:
    """Compare two lists of items, ignoring their order."""
    if len(expected) != len(stated):
        return False
    if all(map(_identical, expected, stated, strict=False)):
        return True
    return all(
        _identical(*pair) or _same(*pair)
        for pair in zip(_in_order(expected), _in_order(stated), strict=True)
    )
