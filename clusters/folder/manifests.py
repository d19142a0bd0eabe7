"""Parses and serializes manifests: multi-document YAML, JSON, JSON Lines and Lists.

YAML is parsed as Kubernetes parses it: timestamps and values such as ``1:2:3`` stay strings. Lists
are expanded, and items of a typed list inherit a missing kind and apiVersion. This module checks
only that each item is a mapping; :func:`~clusters.names.reference` validates names.

Invalid input, including duplicate keys, raises :class:`~clusters.errors.ManifestError` with the
source, line and a suggested fix.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from math import inf
from typing import Any

import yaml

from clusters.encoding import as_utf8
from clusters.errors import ManifestError
from clusters.model import Manifest

_CURE = "provide Kubernetes objects as YAML or JSON"
_PASTED = {
    r"^ *\t": "indent with spaces, not tabs",
    r"^```": "remove the Markdown code fence",
    r"\xa0": "replace the no-break spaces with ordinary spaces",
}
_DEEPEST_LIST = 4
_BASE: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_TIMESTAMP = "tag:yaml.org,2002:timestamp"
_MERGE = "tag:yaml.org,2002:merge"
_VALUE = "tag:yaml.org,2002:value"
"""The tag of an unquoted ``=``, which PyYAML cannot load."""
_INTEGER = "tag:yaml.org,2002:int"
_YAML_FAULTS = (
    yaml.YAMLError,
    *(ValueError, TypeError, AttributeError, KeyError, OverflowError, RecursionError),
)


class GivenTwice(ValueError):  # noqa: N818 - callers convert it to their own error
    """An object has a duplicate key, so its value is ambiguous."""


def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a dict as a JSON ``object_pairs_hook``. Raises :class:`GivenTwice` on duplicates."""
    fields = dict(pairs)
    if len(fields) < len(pairs):
        twice = Counter(key for key, _ in pairs).most_common(1)[0][0]
        message = f"key {twice[:80]!a} appears twice in one object"
        raise GivenTwice(message)
    return fields


class _DuplicateKeyError(yaml.MarkedYAMLError):
    """A YAML mapping repeats the key at ``problem_mark``."""


def _reject_duplicates(keys: Iterable[yaml.Node]) -> None:
    seen = set()
    for key in keys:
        if (name := str(key.value)) in seen:
            message = f"key {name[:80]!a} appears twice in one object"
            raise _DuplicateKeyError(None, None, message, key.start_mark)
        seen.add(name)


class _Loader(_BASE):  # type: ignore[misc]  # the C loader is untyped
    """A safe YAML loader that uses Kubernetes scalar types and rejects duplicate keys."""

    def flatten_mapping(self, node: yaml.MappingNode) -> None:
        """Resolve ``<<`` merge keys. Explicit keys win, then earlier merges."""
        own = [pair for pair in node.value if pair[0].tag != _MERGE]
        _reject_duplicates(key for key, _ in own)
        if len(own) < len(node.value):
            for key, merged in node.value:
                if key.tag == _MERGE:
                    sources = merged.value if isinstance(merged, yaml.SequenceNode) else [merged]
                    for source in sources:
                        if not isinstance(source, yaml.MappingNode):
                            raise yaml.MarkedYAMLError(
                                None, None, "<< requires a mapping", key.start_mark
                            )
                        self.flatten_mapping(source)
                        own += source.value
        first = {str(key.value): (key, value) for key, value in reversed(own)}
        node.value = list(reversed(first.values()))


_Loader.yaml_implicit_resolvers = {
    first: [(tag, pattern) for tag, pattern in pairs if tag not in {_TIMESTAMP, _INTEGER, _VALUE}]
    for first, pairs in _BASE.yaml_implicit_resolvers.items()
}
_Loader.add_implicit_resolver(
    _INTEGER,
    re.compile(r"[-+]?(0b[01_]+|0x[0-9a-fA-F_]+|0o?[0-7_]+|0|[1-9][0-9_]*)\Z", re.ASCII),
    list("-+0123456789"),
)


class _Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]  # as above
    """A safe YAML dumper that quotes strings Kubernetes would misread, such as 12e7 and y."""


for _tag, _pattern, _first in (
    ("float", r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?\Z", "-+.0123456789"),
    ("int", r"[-+]?0o[0-7]+\Z", "-+0"),
    ("bool", r"[yYnN]\Z", "yYnN"),
):
    _Dumper.add_implicit_resolver(f"tag:yaml.org,2002:{_tag}", re.compile(_pattern), list(_first))


def as_yaml(document: object, *, sort_keys: bool) -> str:
    """Serialize a JSON value as YAML."""
    text = yaml.dump(document, Dumper=_Dumper, sort_keys=sort_keys, default_flow_style=False)
    return str(text).removesuffix("...\n")


Place = tuple[str | int, ...]
"""The path to a field, as keys and list indexes."""


@dataclass(frozen=True, slots=True)
class Located:
    """A manifest and its location in the source file."""

    manifest: Manifest
    source: str
    line: int
    """The first line of the containing document."""
    within: Place = ()
    """The object's path in a List document; empty if it is the whole document."""

    @property
    def place(self) -> str:
        """``source:line`` for messages."""
        return f"{self.source}:{self.line}"


def parse_manifests(data: str | bytes, source: str) -> list[Located]:
    """Return all objects in ``data``, in order. Empty input has none.

    ``source`` names the file in error messages. Raises :class:`ManifestError` if any part of the
    input is malformed.
    """
    manifests: list[Located] = []
    for value, line in parse_documents(data, source):
        if value is not None:
            manifests += _expand(value, source, line)
    return manifests


def parse_documents(data: str | bytes, source: str) -> list[tuple[object, int]]:
    """Return (value, line) for each JSON or YAML document. Raises :class:`ManifestError`."""
    return _documents(_decode(data, source), source)


def place_in(data: bytes, located: Located, field: Place) -> str:
    """Format ``source:line: field`` for a field of an object parsed from ``data``.

    A missing field is reported at the line of its parent.
    """
    line = located.line
    with contextlib.suppress(StopIteration, *_YAML_FAULTS):  # Missing field, or not valid YAML.
        documents = yaml.compose_all(_decode(data, located.source), _Loader)
        node = next(
            document for document in documents if document.start_mark.line + 1 == located.line
        )
        for part in (*located.within, *field):
            if isinstance(part, int):
                node = mark = node.value[part]
            else:
                mark, node = next(pair for pair in node.value if pair[0].value == part)
            line = mark.start_mark.line + 1
    name = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in field)
    return f"{located.source}:{line}: {name[1:]}"


def _decode(data: str | bytes, source: str) -> str:
    data = as_utf8(data.encode() if isinstance(data, str) else data)
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        cure = "save it as UTF-8, or unpack it if it is compressed"
        raise _manifest_error(source, line, "the file is not valid UTF-8", cure) from error


def _manifest_error(source: str, line: int, message: str, cure: str = _CURE) -> ManifestError:
    return ManifestError(f"{source}:{line}: {message}", cure=cure)


def _documents(text: str, source: str) -> list[tuple[object, int]]:
    """Return (value, line) for each document, trying JSON first and then YAML."""
    start = text.lstrip()
    if not start.startswith(("{", "[")):
        return list(_yaml_documents(text, source))
    try:
        return list(_json_documents(text, source))
    except json.JSONDecodeError as error:
        fault = _manifest_error(source, error.lineno, f"invalid JSON: {error.msg}")
    except (ValueError, RecursionError) as error:
        raise _manifest_error(
            source, 1, "the JSON is nested too deeply or a number has too many digits"
        ) from error
    try:
        return list(_yaml_documents(text, source))
    except ManifestError as error:
        raise (fault if re.match(r'\{\s*["}]', start) else error) from error


def _json_documents(text: str, source: str) -> Iterator[tuple[object, int]]:
    decoder = json.JSONDecoder(object_pairs_hook=unique)
    space = re.compile(r"[ \t\r\n]*")
    position = 0
    line = 1
    while True:
        following = space.match(text, position)
        begin = len(text) if following is None else following.end()
        line += text.count("\n", position, begin)
        if begin == len(text):
            return
        try:
            value, position = decoder.raw_decode(text, begin)
        except GivenTwice as error:
            raise _manifest_error(source, line, str(error), "remove the duplicate key") from error
        yield value, line
        line += text.count("\n", begin, position)


def _values(node: yaml.Node, known: dict[int, float]) -> float:
    """Count a node's values with aliases expanded. Return ``inf`` for a recursive node."""
    if isinstance(node, yaml.ScalarNode):
        return 1
    if id(node) not in known:
        known[id(node)] = inf
        is_mapping = isinstance(node, yaml.MappingNode)
        parts = chain.from_iterable(node.value) if is_mapping else node.value
        known[id(node)] = 1.0 + sum(_values(part, known) for part in parts)
    return known[id(node)]


def _yaml_documents(text: str, source: str) -> Iterator[tuple[object, int]]:
    line = 1
    left = float(len(text))
    try:
        loader = _Loader(text)
        try:
            while loader.check_node():
                node = loader.get_node()
                line = node.start_mark.line + 1
                left -= _values(node, {}) if "&" in text else 0
                if left < 0:
                    message = "aliases expand to more values than the file has characters"
                    raise ValueError(message)
                yield loader.construct_document(node), line
        finally:
            loader.dispose()
    except _YAML_FAULTS as error:
        mark = getattr(error, "problem_mark", None)
        detail = str(getattr(error, "problem", None) or getattr(error, "reason", None) or error)
        at = line if mark is None else mark.line + 1
        message = f"invalid YAML: {' '.join(detail.split())[:160]}"
        cure = _syntax_cure(text, at)
        if isinstance(error, _DuplicateKeyError):
            cure = "remove the duplicate key"
            if mark is not None and mark.column == 0:
                cure = f"separate objects with a line of ---, or {cure}"
        raise _manifest_error(source, at, message, cure) from error


def _syntax_cure(text: str, line: int) -> str:
    """Name the invisible or pasted characters that explain a syntax error at ``line``."""
    nearby = "\n".join(text.split("\n")[max(0, line - 2) : line])
    for pattern, cure in _PASTED.items():
        if re.search(pattern, nearby, re.MULTILINE):
            return cure
    return _CURE


def _expand(value: object, source: str, line: int, within: Place = ()) -> Iterator[Located]:
    """Yield a single object, or each item of a list."""
    if isinstance(value, list):
        items = value
        inherited = {}
        inner = within
    elif not isinstance(value, dict):
        raise _manifest_error(source, line, f"expected an object, got {type(value).__name__}")
    else:
        kind = value.get("kind")
        is_list = kind == "List" or (str(kind).endswith("List") and "items" in value)
        if not isinstance(kind, str) or not is_list:
            yield Located(value, source, line, within)
            return
        items = [] if value.get("items") is None else value["items"]
        inner = (*within, "items")
        inherited = {"apiVersion": value.get("apiVersion"), "kind": kind.removesuffix("List")}
        if kind == "List":
            inherited = {}
    depth = sum(isinstance(part, int) for part in within)
    if not isinstance(items, list) or depth == _DEEPEST_LIST:
        raise _manifest_error(source, line, "the items of a List must be a list of objects")
    for number, item in enumerate(items):
        complete = {**inherited, **item} if isinstance(item, dict) else item
        yield from _expand(complete, source, line, (*inner, number))
