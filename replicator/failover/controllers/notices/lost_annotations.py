"""Notices when an object is recreated without the annotations that a user had put on it. No I/O.

Removing an annotation from an object is deliberate. It is lost only if the object's UID changed.

The checkpoint records the annotations of Nodes and of the objects that the agent creates, without
the values of other software. Existing objects come first, but leave room for 200 annotations of
deleted objects in namespaces that still have Services. There is no warning for the chart's objects
or for a renamed health Service. Only the leader that saw one of the user's own Services deleted
warns about that Service.

The checkpoint holds up to 2,000 annotations, and a cluster that starts without it gets no warning.
A warning ends 72 hours after the deletion, and a new leader starts that time again.
"""

import shlex
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from clusters.names import Reference
from clusters.runtime.fairness import in_turns
from clusters.runtime.problem import Problem
from replicator.units import listed

REMEMBER_HOURS = 72
"""How long the annotations of a deleted object are remembered. It covers a weekend."""
SAVED_LIMIT = 2000
"""Maximum number of annotations in the checkpoint."""
_RESERVED = 200
"""The part of that limit which existing objects leave to deleted ones in namespaces still in use.

Without it, one namespace with many annotations would hide the losses of all others.
"""
DELETED_LIMIT = 5000
"""Maximum number of deleted objects to remember for one namespace."""
NODE = "Node"
_EXPIRY_INTERVAL_SECONDS = 60.0


class Annotated(NamedTuple):
    """The annotations that a user has put on one object. An empty value is not recorded."""

    uid: str
    values: Mapping[str, str]
    is_saved: bool
    """Whether the checkpoint records them."""


class SavedAnnotation(NamedTuple):
    """One annotation in the checkpoint."""

    kind: str
    namespace: str
    name: str
    uid: str
    key: str
    value: str


class _Missing(NamedTuple):
    uid: str
    """That of the object which had the annotation."""
    value: str
    is_saved: bool
    since: float


class LostAnnotations:
    """Compares each object with its predecessors of the same name, and each Node with all Nodes."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._present: dict[Reference, Annotated] = {}
        self._missing: dict[Reference, dict[str, _Missing]] = {}
        self._saved: tuple[SavedAnnotation, ...] | None = None
        self._expire_at = 0.0

    def update(self, ref: Reference, new: Annotated | None) -> None:
        """Record an object, or with None its deletion."""
        old = self._present.pop(ref, None)
        if new is not None:
            self._present[ref] = new
        if new == old:
            return
        if any(annotated and annotated.is_saved and annotated.values for annotated in (old, new)):
            self._saved = None
        was_created_or_deleted = old is None or new is None
        is_at_limit = len(self._saved or ()) == SAVED_LIMIT
        if was_created_or_deleted and is_at_limit:
            self._saved = None  # The selection depends on which objects exist.
        if old is not None and old.values:
            if new is None or new.uid != old.uid:
                self._remember(ref, old)
            elif ref.kind == NODE and not new.values:
                self._forget([missing for missing in self._missing if missing.kind == NODE])
        self._compare(ref)
        self._expire()

    def replace_nodes(self, nodes: Mapping[Reference, Annotated]) -> None:
        """Record a complete list of the Nodes."""
        for ref in sorted({*self._nodes(), *nodes}):
            self.update(ref, nodes.get(ref))

    def _nodes(self) -> dict[Reference, Annotated]:
        return {ref: annotated for ref, annotated in self._present.items() if ref.kind == NODE}

    def _remember(self, ref: Reference, old: Annotated) -> None:
        missing = self._missing.setdefault(ref, {})
        for key, value in old.values.items():
            missing[key] = _Missing(old.uid, value, old.is_saved, self._monotonic())

    def _compare(self, ref: Reference) -> None:
        """Forget the annotations that an object has again, or that were removed from it."""
        present = self._present.get(ref)
        missing = self._missing.get(ref)
        if present is None or missing is None:
            return
        for key, lost in list(missing.items()):
            if key in present.values or lost.uid == present.uid:
                del missing[key]
                self._saved = None
        if not missing:
            del self._missing[ref]

    def _forget(self, refs: Iterable[Reference]) -> None:
        for ref in refs:
            del self._missing[ref]
            self._saved = None

    def _expire(self) -> None:
        now = self._monotonic()
        if now < self._expire_at:
            return
        self._expire_at = now + _EXPIRY_INTERVAL_SECONDS
        counts = Counter[str]()
        for ref, missing in reversed(list(self._missing.items())):
            counts[ref.namespace] += 1
            age = now - max(lost.since for lost in missing.values())
            if age >= REMEMBER_HOURS * 3600 or counts[ref.namespace] > DELETED_LIMIT:
                self._forget([ref])

    def saved(self) -> tuple[SavedAnnotation, ...]:
        """Return what the next leader needs, up to the limit."""
        self._expire()
        if self._saved is None:
            rows = list(self._rows())
            self._saved = tuple(_ranked(self._select(rows) if len(rows) > SAVED_LIMIT else rows))
        return self._saved

    def _select(self, rows: list[SavedAnnotation]) -> list[SavedAnnotation]:
        """Prefer existing objects, then namespaces that are in use, then the latest deletions."""
        in_use = {ref.namespace for ref in self._present}
        existing = []
        deleted = []
        abandoned = []
        for row in rows:
            if Reference(row.kind, row.namespace, row.name) in self._present:
                existing.append(row)
            elif row.namespace in in_use:
                deleted.append(row)
            else:
                abandoned.append(row)
        room = SAVED_LIMIT - min(len(deleted), _RESERVED)
        latest = in_turns(reversed(abandoned), lambda row: row.namespace)
        return [*_ranked(existing)[:room], *_ranked(deleted), *latest][:SAVED_LIMIT]

    def _rows(self) -> Iterator[SavedAnnotation]:
        for ref, present in self._present.items():
            if present.is_saved:
                for key, value in present.values.items():
                    yield SavedAnnotation(*ref, present.uid, key, value)
        for ref, missing in self._missing.items():
            for key, lost in missing.items():
                if lost.is_saved:
                    yield SavedAnnotation(*ref, lost.uid, key, lost.value)

    def restore(self, rows: Iterable[SavedAnnotation]) -> None:
        """Apply a previous leader's records, before or after the objects are listed."""
        for row in rows:
            ref = Reference(row.kind, row.namespace, row.name)
            self._remember(ref, Annotated(row.uid, {row.key: row.value}, is_saved=True))
            self._compare(ref)
        self._saved = None

    def problems(self) -> Iterator[Problem]:
        """Report the objects that lack annotations of their predecessors."""
        self._expire()
        yield from self._node_problems()
        for ref in sorted(self._missing.keys() & self._present.keys()):
            if ref.kind != NODE:
                yield _loss(ref, self._missing[ref])

    def _node_problems(self) -> Iterator[Problem]:
        """A Node's replacement usually has another name, so any annotated Node is evidence."""
        nodes = self._nodes()
        keys = {key for annotated in nodes.values() for key in annotated.values}
        keys.update(key for ref, lost in self._missing.items() if ref.kind == NODE for key in lost)
        for key in sorted(keys):
            if names := sorted(
                ref.name for ref, annotated in nodes.items() if key not in annotated.values
            ):
                yield Problem(
                    "annotation_lost",
                    f"Nodes without the annotation {key}, which other or former Nodes have: "
                    f"{listed(names)}; new ones are not published, and the others use their own "
                    "addresses, which may bypass your VPN",
                    f"run `kubectl annotate node {names[0]} {key}=ADDRESS` in this cluster, with "
                    "its own address if that is intended, and annotate Nodes as they are created",
                )


def _ranked(rows: Iterable[SavedAnnotation]) -> list[SavedAnnotation]:
    """Let namespaces take turns. ServiceImports lead, because their annotations route traffic."""
    return in_turns(sorted(rows, reverse=True), lambda row: row.namespace)


def _loss(ref: Reference, missing: Mapping[str, _Missing]) -> Problem:
    keys = sorted(missing)
    pairs = shlex.join(f"{key}={missing[key].value or 'VALUE'}" for key in keys)
    return Problem(
        "annotation_lost",
        f"{ref} was recreated without its annotations {listed(keys)}",
        f"run `kubectl -n {ref.namespace} annotate {ref.kind.lower()} {ref.name} {pairs}` in this "
        f"cluster; if the change is intended, this warning ends after {REMEMBER_HOURS} hours "
        "without a change of leader",
    )
