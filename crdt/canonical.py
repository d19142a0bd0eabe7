"""Canonical MessagePack encoding: every implementation produces the same bytes for a value.

Integers and lengths use their shortest form, maps are sorted by their packed keys, and extension
types are not allowed. Digests, signatures and tie-breaks depend on these bytes, so the encoder is
implemented here and does not rely on a library's options.

Source: MessagePack specification (github.com/msgpack/msgpack/blob/master/spec.md).
"""

import struct
from collections.abc import Callable, Mapping
from io import BytesIO
from typing import Any

from crdt.errors import CanonicalError

_MAX_DEPTH = 32
_SEQUENCES = (list, tuple)
_MAPPINGS = (dict, Mapping)
"""A dict is recognised sooner than other mappings."""


_pack_uint64 = struct.Struct(">BQ").pack
_MAX_UINT32 = (1 << 32) - 1
_MAX_UINT64 = (1 << 64) - 1


def pack_int(value: int) -> bytes:
    """Encode an integer in its shortest form; raise :class:`CanonicalError` beyond 64 bits."""
    if _MAX_UINT32 < value <= _MAX_UINT64:  # stamps: the most frequent integers
        return _pack_uint64(0xCF, value)
    if -0x20 <= value < 0x80:  # noqa: PLR2004 - fixint: a single two's complement byte
        return bytes((value & 0xFF,))
    bits = value.bit_length() if value >= 0 else (~value).bit_length() + 1
    for tag, size in ((0, 1), (1, 2), (2, 4), (3, 8)):
        if bits <= 8 * size:
            first = (0xCC if value >= 0 else 0xD0) + tag
            return bytes((first,)) + value.to_bytes(size, "big", signed=value < 0)
    message = f"an integer of {bits} bits exceeds the MessagePack limit of 64"
    raise CanonicalError(message)


def _header(size: int, short: list[bytes], tags: tuple[int | None, int, int]) -> bytes:
    if size < len(short):
        return short[size]
    for tag, width in zip(tags, (1, 2, 4), strict=True):
        if tag is not None and size < 1 << (8 * width):
            return bytes((tag,)) + size.to_bytes(width, "big")
    message = f"length {size} exceeds the MessagePack limit"
    raise CanonicalError(message)


def _pack_map(value: Mapping[object, object], depth: int) -> bytes:
    items = sorted((_pack(key, depth), _pack(item, depth)) for key, item in value.items())
    return _header(len(items), _SHORT_MAPS, _MAPS) + b"".join(key + packed for key, packed in items)


def _pack_list(value: list[object] | tuple[object, ...], depth: int) -> bytes:
    scalar_of = _SCALARS.get
    parts = [_header(len(value), _SHORT_LISTS, _LISTS)]
    for item in value:
        scalar = scalar_of(type(item))
        parts.append(_pack(item, depth) if scalar is None else scalar(item))
    return b"".join(parts)


def _pack_text(value: str) -> bytes:
    try:
        body = value.encode()
    except UnicodeEncodeError as error:
        message = "string contains a lone surrogate and cannot be encoded as UTF-8"
        raise CanonicalError(message) from error
    size = len(body)
    is_short = size < len(_SHORT_TEXTS)  # Most are, and a call would cost as much as the rest.
    return (_SHORT_TEXTS[size] if is_short else _header(size, _SHORT_TEXTS, _TEXTS)) + body


def _pack_bytes(value: bytes) -> bytes:
    return _header(len(value), _SHORT_BYTES, _BYTES) + value


_MAPS = (None, 0xDE, 0xDF)
_LISTS = (None, 0xDC, 0xDD)
_TEXTS = (0xD9, 0xDA, 0xDB)
_BYTES = (0xC4, 0xC5, 0xC6)
_SHORT_MAPS = [bytes((0x80 | size,)) for size in range(16)]
_SHORT_LISTS = [bytes((0x90 | size,)) for size in range(16)]
_SHORT_TEXTS = [bytes((0xA0 | size,)) for size in range(32)]
_SHORT_BYTES = [bytes((_BYTES[0], size)) for size in range(256)]


_SCALARS: dict[type, Callable[..., bytes]] = {
    type(None): lambda _: b"\xc0",
    bool: lambda value: b"\xc3" if value else b"\xc2",
    int: pack_int,
    float: lambda value: b"\xcb" + struct.pack(">d", value),
    bytes: _pack_bytes,
    str: _pack_text,
}


def _pack(value: object, depth: int) -> bytes:
    scalar = _SCALARS.get(type(value))
    if scalar is not None:
        return scalar(value)
    if depth == 0:
        message = f"value is nested deeper than {_MAX_DEPTH}"
        raise CanonicalError(message)
    if isinstance(value, _SEQUENCES):
        return _pack_list(value, depth - 1)
    if isinstance(value, _MAPPINGS):
        return _pack_map(value, depth - 1)
    message = f"{type(value).__name__} has no canonical form"
    if hasattr(value, "to_bytes") and not isinstance(value, int):
        message += "; encode it with its to_bytes()"
    raise CanonicalError(message)


def pack(value: object) -> bytes:
    """Encode None, bool, int, float, str, bytes, and lists and maps of these canonically.

    Raises :class:`CanonicalError` for any other type, more than 32 levels of nesting, or an integer
    beyond 64 bits.
    """
    return _pack(value, _MAX_DEPTH)


_CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
_NUMBERS = dict(zip(range(0xCB, 0xD4), "dBHIQbhiq", strict=True))
_SHORT = {
    header[0]: (kind, size)
    for kind, headers in ((dict, _SHORT_MAPS), (list, _SHORT_LISTS), (str, _SHORT_TEXTS))
    for size, header in enumerate(headers)
}
_LONG = {
    tag: (kind, code)
    for kind, tags in ((dict, _MAPS), (list, _LISTS), (str, _TEXTS), (bytes, _BYTES))
    for tag, code in zip(tags, "BHI", strict=True)
}


def _number(source: BytesIO, code: str) -> Any:  # noqa: ANN401 - depends on the struct code
    return struct.unpack(f">{code}", source.read(struct.calcsize(f">{code}")))[0]


def _unpack(source: BytesIO, depth: int, *, key: bool = False) -> object:
    tag = _number(source, "B")
    if tag in _CONSTANTS:
        return _CONSTANTS[tag]
    if tag in _NUMBERS:
        return _number(source, _NUMBERS[tag])
    if tag not in _SHORT and tag not in _LONG:  # a fixint; unpack() rejects other tags
        return int.from_bytes((tag,), signed=True)
    kind, size = _SHORT.get(tag) or (_LONG[tag][0], _number(source, _LONG[tag][1]))
    if kind in {str, bytes}:
        body = source.read(size)
        return body.decode() if kind is str else body
    if depth == 0:
        message = f"value is nested deeper than {_MAX_DEPTH}"
        raise CanonicalError(message)
    if kind is dict:
        return {
            _unpack(source, depth - 1, key=True): _unpack(source, depth - 1) for _ in range(size)
        }
    items = [_unpack(source, depth - 1, key=key) for _ in range(size)]
    return tuple(items) if key else items


def unpack(data: bytes) -> Any:  # noqa: ANN401 - like json.loads
    """Decode the result of :func:`pack`. A sequence becomes a list, or a tuple in a map key.

    Raises :class:`CanonicalError` unless ``data`` is exactly one canonically encoded value.
    """
    source = BytesIO(data)
    message = "the bytes are truncated, have trailing data or are not in canonical form"
    try:
        value = _unpack(source, _MAX_DEPTH)
    except (struct.error, UnicodeDecodeError, TypeError) as error:
        raise CanonicalError(message) from error
    if pack(value) != data:
        raise CanonicalError(message)
    return value
