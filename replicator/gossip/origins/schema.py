"""The registry of element kinds and the schemas of their keys and values.

An element is the canonical MessagePack of ``[kind, cluster, *key]``. The owning cluster is part of
the key, so stamps from different clusters never compete for an element. A value is a canonical
MessagePack list that starts with the known fields. Fields appended by a newer peer, and elements of
unregistered kinds, are stored and relayed unchanged. Register new kinds in this module.

Every received entry is validated here before it is staged. Invalid input raises only
:class:`~replicator.errors.ProtocolError`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgpack

from clusters.endpoint_attributes import ATTRIBUTES
from clusters.runtime.problem import Code
from replicator.errors import ProtocolError
from replicator.gossip.protocol.codec import pack_plain, unpack_plain

MAX_ENTRY_BYTES = 64 * 1024
ATTRIBUTE_FIELDS = slice(1, 1 + len(ATTRIBUTES))
"""Position of the text attributes in an endpoint value, after the condition flags."""
_MAX_TEXT = 1024
_MAX_PORTS = 100
_MAX_PORT = 65535
_MAX_DEPTH = 16
_NESTED_BYTES = 4
"""Encoded bytes required per list or map after the first 16, which bounds memory amplification when
decoding. An endpoint port uses twice as many.
"""
_INT63 = 2**63 - 1
_NESTED = (list, dict)
_NOT_NESTING = bytes({*range(256)} - {*range(0x80, 0xA0), *range(0xDC, 0xE0)})
"""Bytes that cannot start a list or map. Data with few other bytes skips the nesting checks."""


class _SchemaError(Exception):
    """A field does not match the schema."""


def _text(value: object, limit: int = _MAX_TEXT) -> str:
    if not isinstance(value, str) or len(value) > limit:
        raise _SchemaError
    return value


def _optional_texts(*values: object) -> None:
    for value in values:
        if value is not None and (type(value) is not str or len(value) > _MAX_TEXT):
            raise _SchemaError


def _integer(value: object, top: int) -> int:
    if type(value) is not int or not 0 <= value <= top:
        raise _SchemaError
    return value


def _listed(value: object, least: int) -> list[Any]:
    if not isinstance(value, list) or len(value) < least:
        raise _SchemaError
    return value


def _port(value: object) -> None:
    name, number, protocol, app_protocol = _listed(value, 4)[:4]
    _text(name)
    if number is not None:
        _integer(number, _MAX_PORT)
    _text(protocol)
    _optional_texts(app_protocol)


def _endpoint_key(key: list[Any]) -> None:
    namespace, service, address, ports = key
    _text(namespace, 63)
    _text(service, 253)
    _text(address, 64)
    if ports is not None:
        if not 1 <= len(_listed(ports, 1)) <= _MAX_PORTS:
            raise _SchemaError
        for port in ports:
            _port(port)


def _endpoint_value(value: object) -> None:
    fields = _listed(value, 5)  # Attributes appended after protocol 1 are optional.
    _integer(fields[0], _INT63)
    _optional_texts(*fields[ATTRIBUTE_FIELDS])


def _export_key(key: list[Any]) -> None:
    namespace, service = key
    _text(namespace, 63)
    _text(service, 253)


def _export_value(value: object) -> None:
    created_at, properties = _listed(value, 2)[:2]
    _optional_texts(created_at)
    if not isinstance(properties, dict) or not all(isinstance(name, str) for name in properties):
        raise _SchemaError


def _cluster_key(key: list[Any]) -> None:
    if key:
        raise _SchemaError


def _cluster_value(value: object) -> None:
    for text in _listed(value, 3)[:3]:
        _text(text)


def _anything(_: object) -> None:
    """Accept any value. Malformed or unsigned decisions are ignored on read, never rejected."""


@dataclass(frozen=True, slots=True)
class Kind:
    """An element kind: its JSON name and the validators for its keys and values."""

    name: str
    check_key: Callable[[list[Any]], None]
    check_value: Callable[[object], None]


ENDPOINT = 1
EXPORT = 2
CLUSTER = 3
DECISION = 4
"""An operator decision; see :mod:`replicator.gossip.origins.decisions`."""

KINDS: dict[int, Kind] = {
    ENDPOINT: Kind("endpoint", _endpoint_key, _endpoint_value),
    EXPORT: Kind("export", _export_key, _export_value),
    CLUSTER: Kind("cluster", _cluster_key, _cluster_value),
    DECISION: Kind("decision", _anything, _anything),
}


def unpack(data: bytes) -> Any:  # noqa: ANN401 - any MessagePack value
    """Decode MessagePack that was already validated or was produced locally."""
    return msgpack.unpackb(data, strict_map_key=False)


def _canonical(data: bytes, what: str) -> object:
    """Decode ``data``, which must be in canonical form."""
    few = len(data.translate(None, _NOT_NESTING)) <= _MAX_DEPTH
    try:
        value = unpack_plain(data, None if few else _MAX_DEPTH + len(data) // _NESTED_BYTES)
    except ProtocolError as error:
        message = f"{what} is not canonical MessagePack or uses an unsupported type"
        code: Code = error.code if error.code == "ext_not_allowed" else "bad_entry"
        raise ProtocolError(message, code=code) from error
    if not few and _too_deep(value):
        message = f"{what} is nested deeper than {_MAX_DEPTH} levels"
        raise ProtocolError(message, code="bad_entry")
    if pack_plain(value) != data:
        message = f"{what} is not in canonical form"
        raise ProtocolError(message, code="bad_entry")
    return value


def _too_deep(value: object) -> bool:
    """Check the depth limit without recursion, because the peer controls the depth."""
    level: list[Any] = [value]
    for _ in range(_MAX_DEPTH + 1):
        level = [item for item in level if isinstance(item, _NESTED)]
        if not level:
            return False
        level = [
            item
            for holder in level
            for item in (holder.values() if isinstance(holder, dict) else holder)
        ]
    return True


def _matches(check: Callable[[Any], None], value: object) -> bool:
    try:
        check(value)
    except _SchemaError, ValueError:
        return False
    return True


def _key(cluster: str, element: bytes) -> tuple[int, bool]:
    """Check that ``cluster`` owns the element; return its kind and whether its key is valid."""
    key = _canonical(element, "an element")
    if not isinstance(key, list) or len(key) < 2 or type(key[0]) is not int:  # noqa: PLR2004 - kind and cluster
        message = "an element is not a list of kind, cluster and key"
        raise ProtocolError(message, code="bad_entry")
    if key[1] != cluster:  # rule owner
        message = f"an entry from {cluster} has an element key that belongs to another cluster"
        raise ProtocolError(message, code="not_owner")
    kind = KINDS.get(key[0])
    return key[0], kind is None or _matches(kind.check_key, key[2:])


def _value_matches(number: int, op: int, value: bytes) -> bool:
    """Return whether a value matches the schema of kind ``number``."""
    content = _canonical(value, "a value")
    if op:
        return content is None
    kind = KINDS.get(number)
    return kind is None or _matches(kind.check_value, content)


def check_entry(cluster: str, element: bytes, op: int, value: bytes) -> None:
    """Check that an entry belongs to ``cluster`` and matches its kind's schema.

    Raises :class:`ProtocolError` with code ``not_owner`` for another cluster's key, ``too_large``
    above :data:`MAX_ENTRY_BYTES`, and otherwise ``bad_entry`` or ``ext_not_allowed``.
    """
    if len(element) + len(value) > MAX_ENTRY_BYTES:
        message = f"an entry of {len(element) + len(value)} bytes exceeds {MAX_ENTRY_BYTES}"
        raise ProtocolError(message, code="too_large")
    number, right = _key(cluster, element)
    if not (_value_matches(number, op, value) and right):
        kind = KINDS.get(number)
        name = str(number) if kind is None else kind.name
        message = f"an entry of kind {name} does not follow its schema"
        raise ProtocolError(message, code="bad_entry")


_LIST = 0x90
_LIST_END = 0xA0


def says_the_same(held: bytes, stated: bytes) -> bool:
    """Return whether ``held`` equals ``stated``, ignoring fields appended by a newer release."""
    if held == stated:
        return True
    appended = _LIST <= stated[0] < _LIST_END and held[:1] > stated[:1] and held[0] < _LIST_END
    return appended and held.startswith(stated[1:], 1)
