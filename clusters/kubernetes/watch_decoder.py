"""Decodes a watch stream of newline-delimited JSON into events (rules W5 to W7).

Bytes are buffered up to each newline, so chunk boundaries never split a character or affect the
result. Data after the last newline is used only if it is a complete object. An oversized line is
reported once, with the object's name if available, and skipped. The buffer never exceeds the limit
plus one chunk.

Malformed lines are also returned as events; the list-watch state machine handles them.
"""

import re
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

import orjson

from clusters.immutable import immutable
from clusters.kubernetes.api_errors import ApiStatus, is_status, status_of
from clusters.kubernetes.objects import version_of
from clusters.model import Manifest

DEFAULT_LINE_LIMIT = 8 * 1024 * 1024
"""The maximum size of an event line in bytes, excluding the newline."""

_TYPE_LIMIT = 64
_TOKEN_BUDGET = 20_000
_NAMES = (b'"namespace"', b'"name"')
_METADATA = [b'"object"', b'"metadata"']
_STRING = rb'"[^"\\]*(?:\\.[^"\\]*)*(?:"|\\?\Z)'
_TOKENS = re.compile(_STRING + rb'|[{}\[\]:,]|[^\s"{}\[\]:,]+', re.DOTALL)


class Op(StrEnum):
    """The type of a watch event that carries an object."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"


_KNOWN_TYPES = frozenset({*Op, "BOOKMARK", "ERROR"})


@immutable
class ObjectEvent:
    """An object's state after ``op``, or its last state if it was deleted."""

    op: Op
    manifest: Manifest = field(hash=False)
    version: str | None
    """The resourceVersion to resume from, or None if the object has none."""


@dataclass(frozen=True, slots=True)
class Bookmark:
    """A BOOKMARK event, which only advances the resourceVersion."""

    version: str | None


@dataclass(frozen=True, slots=True)
class ErrorStatus:
    """A Status received in the stream, either bare or wrapped in an event."""

    status: ApiStatus


@dataclass(frozen=True, slots=True)
class UnknownEvent:
    """A well-formed event of an unknown type."""

    type: str


class Fault(StrEnum):
    """The reason a line could not be decoded."""

    NOT_UTF8 = "not_utf8"
    NOT_JSON = "not_json"
    NO_OBJECT = "no_object"


@dataclass(frozen=True, slots=True)
class BrokenLine:
    """A complete line that is not a valid event."""

    fault: Fault


@dataclass(frozen=True, slots=True)
class LineTooLong:
    """An oversized line. The names are None if they were not in the buffered prefix."""

    namespace: str | None
    name: str | None


type WatchEvent = ObjectEvent | Bookmark | ErrorStatus | UnknownEvent | BrokenLine | LineTooLong


class WatchDecoder:
    """Decodes one watch stream; make a new one for each request."""

    __slots__ = ("_limit", "_pending", "_skipping", "held")

    def __init__(self, limit: int = DEFAULT_LINE_LIMIT) -> None:
        """``limit`` is the longest line in bytes that is still decoded."""
        self._limit = limit
        self._pending: list[bytes] = []
        self.held = 0
        """The number of buffered bytes of the current incomplete line."""
        self._skipping = False

    def feed(self, chunk: bytes) -> list[WatchEvent]:
        """Consume a chunk and return the events that it completes, in order."""
        events: list[WatchEvent] = []
        *ends, rest = chunk.split(b"\n")
        for end in ends:
            self._buffer(end, events)
            self._end_line(events)
        self._buffer(rest, events)
        return events

    def finish(self) -> list[WatchEvent]:
        """End the stream. Return the buffered data if it is a complete event, else drop it."""
        line = b"".join(self._pending)
        skipping = self._skipping
        self._reset()
        if skipping or not line.strip():
            return []
        try:
            document = orjson.loads(line)
        except orjson.JSONDecodeError:
            return []
        return [_event(document)]

    def _buffer(self, piece: bytes, events: list[WatchEvent]) -> None:
        if self._skipping or not piece:
            return
        self._pending.append(piece)
        self.held += len(piece)
        if self.held > self._limit:
            namespace, name = _names(b"".join(self._pending)[: self._limit])
            self._reset()
            self._skipping = True
            events.append(LineTooLong(namespace, name))

    def _end_line(self, events: list[WatchEvent]) -> None:
        line = b"".join(self._pending)
        skipping = self._skipping
        self._reset()
        if not skipping and line.strip():
            events.append(_decode(line))

    def _reset(self) -> None:
        self._pending.clear()
        self.held = 0
        self._skipping = False


def _decode(line: bytes) -> WatchEvent:
    try:
        document = orjson.loads(line)
    except orjson.JSONDecodeError:
        return BrokenLine(Fault.NOT_JSON if _is_utf8(line) else Fault.NOT_UTF8)
    return _event(document)


def _is_utf8(line: bytes) -> bool:
    try:
        line.decode("utf-8")
    except UnicodeDecodeError:
        return False
    return True


def _event(document: Any) -> WatchEvent:
    if not isinstance(document, dict):
        return BrokenLine(Fault.NOT_JSON)
    kind = document.get("type")
    body = document.get("object")
    if isinstance(kind, str) and kind not in _KNOWN_TYPES:
        return UnknownEvent(kind[:_TYPE_LIMIT])
    if isinstance(kind, str) and isinstance(body, dict):
        return _known_event(kind, body)
    if is_status(document):
        return ErrorStatus(status_of(document))
    return BrokenLine(Fault.NO_OBJECT)


def _known_event(kind: str, body: Manifest) -> WatchEvent:
    if kind == "ERROR" or is_status(body):
        return ErrorStatus(status_of(body))
    if kind == "BOOKMARK":
        return Bookmark(version_of(body))
    return ObjectEvent(Op(kind), body, version_of(body))


def _names(prefix: bytes) -> tuple[str | None, str | None]:
    """Extract the namespace and name from a truncated event line, if they are present."""
    seen: dict[bytes, str] = {}
    path: list[bytes] = []
    last = b""
    key = b""
    for count, match in enumerate(_TOKENS.finditer(prefix)):
        token = match.group()
        if count > _TOKEN_BUDGET or len(seen) == len(_NAMES):
            break
        if token == b":":
            key = last
        elif token in b"{[":
            path.append(key)
            key = b""
        elif token in b"}]":
            if path:
                path.pop()
            key = b""
        elif token == b",":
            key = b""
        elif key in _NAMES and path[1:] == _METADATA:
            seen.setdefault(key, token.strip(b'"').decode("utf-8", "backslashreplace"))
        last = token
    namespace, name = (seen.get(key) for key in _NAMES)
    return namespace, name
