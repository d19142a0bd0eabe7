"""Builds values from YAML as Kubernetes reads it, and finds the lines of their fields.

Timestamps and values such as ``1:2:3`` stay strings, and a duplicate key is an error. Values are
built from the parser's events, because PyYAML's nodes take some sixty times the size of the text.
"""

import re
import sys
from collections.abc import Iterator
from math import inf
from typing import Any

import yaml

Place = tuple[str | int, ...]
"""The path to a field, as keys and list indexes."""

FAULTS = (yaml.YAMLError, ValueError, TypeError, AttributeError, KeyError, OverflowError)
"""What invalid YAML can raise, including PyYAML's constructors of tagged scalars."""

_MAX_DEPTH = 300
_CHARACTERS_PER_VALUE = 64
"""A long string counts as one value for each so many characters, because writers copy it."""
_STRING = "tag:yaml.org,2002:str"
_TIMESTAMP = "tag:yaml.org,2002:timestamp"
_INTEGER = "tag:yaml.org,2002:int"
_MERGE = "tag:yaml.org,2002:merge"
_VALUE = "tag:yaml.org,2002:value"
"""The tag of an unquoted ``=``, which PyYAML cannot load."""
_UNTAGGED = (None, "!")
_COLLECTION_TAGS = (*_UNTAGGED, "tag:yaml.org,2002:map", "tag:yaml.org,2002:seq")


class DuplicateKeyError(yaml.MarkedYAMLError):
    """A mapping repeats the key at ``problem_mark``."""


class _Loader(yaml.CSafeLoader):
    """A safe loader with the scalar types of Kubernetes."""


_Loader.yaml_implicit_resolvers = {
    first: [(tag, pattern) for tag, pattern in pairs if tag not in {_TIMESTAMP, _INTEGER, _VALUE}]
    for first, pairs in yaml.CSafeLoader.yaml_implicit_resolvers.items()
}
_Loader.add_implicit_resolver(
    _INTEGER,
    re.compile(r"[-+]?(0b[01_]+|0x[0-9a-fA-F_]+|0o?[0-7_]+|0|[1-9][0-9_]*)\Z", re.ASCII),
    list("-+0123456789"),
)


def error_at(event: Any, problem: str) -> yaml.MarkedYAMLError:  # noqa: ANN401 - any event or node
    """Return an error at the start of an event or node."""
    return yaml.MarkedYAMLError(problem=problem, problem_mark=event.start_mark)


class YamlReader:
    """Reads the documents of one text. Invalid input raises one of :data:`FAULTS`."""

    def __init__(self, text: str) -> None:
        self.line = 1
        """The first line of the document that is being read."""
        self._text = text
        self._loader: Any = None
        self._count = 0.0
        """The number of values so far, with aliases expanded."""
        self._anchors: dict[str, tuple[object, float]] = {}
        """The value of each anchor, and the number of values in it."""

    def documents(self) -> Iterator[tuple[object, int]]:
        """Yield each document and its first line."""
        self._loader = _Loader(self._text)
        for event in iter(self._loader.get_event, None):
            if isinstance(event, yaml.NodeEvent):
                self._anchors.clear()
                self.line = _line_of(event)
                yield self._value(event, 0), self.line

    def _value(self, event: Any, depth: int) -> Any:  # noqa: ANN401 - any event and any value
        if type(event) is yaml.AliasEvent:
            return self._aliased(event)
        if event.anchor is None:
            return self._content(event, depth)
        self._anchors[event.anchor] = None, inf  # A value that contains itself has no end.
        count_before = self._count
        value = self._content(event, depth)
        self._anchors[event.anchor] = value, self._count - count_before
        return value

    def _aliased(self, event: yaml.AliasEvent) -> object:
        if event.anchor not in self._anchors:
            raise error_at(event, "found undefined alias")
        value, count = self._anchors[event.anchor]
        self._count += count
        if self._count > len(self._text):
            raise error_at(event, "aliases expand to more values than the file has characters")
        return value

    def _content(self, event: Any, depth: int) -> object:  # noqa: ANN401 - any event
        self._count += 1
        if type(event) is yaml.ScalarEvent:
            self._count += len(event.value) // _CHARACTERS_PER_VALUE
            return self._scalar(event)
        if event.tag not in _COLLECTION_TAGS:
            raise error_at(event, f"the tag {event.tag} is not supported")
        if depth == _MAX_DEPTH:
            raise error_at(event, f"nested more than {_MAX_DEPTH} levels deep")
        if type(event) is yaml.MappingStartEvent:
            return self._mapping(depth + 1)
        items = []
        while type(item := self._loader.get_event()) is not yaml.SequenceEndEvent:
            items.append(self._value(item, depth + 1))
        return items

    def _scalar(self, event: Any) -> object:  # noqa: ANN401 - the stubs mistype its marks
        tag = event.tag
        if tag in _UNTAGGED:
            tag = self._loader.resolve(yaml.ScalarNode, event.value, event.implicit)
        if tag in {_STRING, _MERGE}:
            return event.value
        node = yaml.ScalarNode(str(tag), event.value, event.start_mark, event.end_mark)
        return self._loader.construct_document(node)

    def _mapping(self, depth: int) -> dict[object, object]:
        """Read a mapping. With ``<<`` merge keys, explicit keys win, then earlier merges."""
        mapping: dict[object, object] = {}
        merged: list[dict[object, object]] = []
        names = set[str]()
        while type(event := self._loader.get_event()) is not yaml.MappingEndEvent:
            key = self._value(event, depth)
            value = self._value(self._loader.get_event(), depth)
            if key == "<<" and not getattr(event, "style", None):
                sources = value if isinstance(value, list) else [value]
                if not all(isinstance(source, dict) for source in sources):
                    raise error_at(event, "<< requires a mapping")
                merged += sources
                continue
            if isinstance(key, dict | list):
                raise error_at(event, "a key must not be a list or a mapping")
            name = sys.intern(str(key))  # All objects of a List then share their keys.
            if name in names:
                problem = f"key {name[:80]!a} appears twice in one object"
                raise DuplicateKeyError(problem=problem, problem_mark=event.start_mark)
            names.add(name)
            mapping[name if isinstance(key, str) else key] = value
        for source in merged:
            for key, value in source.items():
                mapping.setdefault(key, value)
        return mapping


def _line_of(event: Any) -> int:  # noqa: ANN401 - the parser's events always have a mark
    return int(event.start_mark.line) + 1


def find_lines(text: str, lines: dict[Place, int]) -> None:
    """Fill in the line of each path in ``lines``. A path starts with the line of its document."""
    events = yaml.parse(text, _Loader)

    def visit(event: yaml.Event, path: Place) -> None:
        if not isinstance(event, yaml.CollectionStartEvent):
            return
        is_mapping = isinstance(event, yaml.MappingStartEvent)
        for number, part in enumerate(events):
            if isinstance(part, yaml.CollectionEndEvent):
                return
            inner = (*path, getattr(part, "value", "") if is_mapping else number)
            value = part
            if is_mapping:
                _skip(part, events)
                value = next(events)
            if inner in lines:
                lines[inner] = _line_of(part)
                visit(value, inner)
            else:
                _skip(value, events)

    for root in events:
        if isinstance(root, yaml.NodeEvent):
            visit(root, (_line_of(root),))


def _skip(event: yaml.Event, events: Iterator[yaml.Event]) -> None:
    """Consume the rest of the value that starts with ``event``."""
    depth = 1 if isinstance(event, yaml.CollectionStartEvent) else 0
    while depth:
        following = next(events)
        if isinstance(following, yaml.CollectionStartEvent):
            depth += 1
        elif isinstance(following, yaml.CollectionEndEvent):
            depth -= 1
