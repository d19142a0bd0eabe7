"""An independent decoder of the wire format, based only on ``docs/reference/protocol.md``.

It imports neither product code nor a MessagePack library, and favours simplicity over speed.
"""

import struct
import sys
from collections.abc import Callable, Iterable
from hashlib import blake2b
from typing import Any

INT63 = 2**63 - 1
LIST, LISTS, LEVELS, FRAME = 2048, 4096, 1024, 1 << 20


class Refused(Exception):  # noqa: N818 - what the page calls it
    """A frame or entry is invalid; ``code`` is the protocol's error code."""

    def __init__(self, code: str = "bad_frame") -> None:
        super().__init__(code)
        self.code = code


# ---- section 1: canonical bytes -----------------------------------------------------------------


def pack_int(value: int) -> bytes:
    if -32 <= value < 128:
        return struct.pack("b", value) if value < 0 else bytes([value])
    for size in (1, 2, 4, 8):
        if 0 <= value < 1 << 8 * size:
            return bytes([{1: 0xCC, 2: 0xCD, 4: 0xCE, 8: 0xCF}[size]]) + value.to_bytes(size, "big")
        if -(1 << 8 * size - 1) <= value < 0:
            tag = {1: 0xD0, 2: 0xD1, 4: 0xD2, 8: 0xD3}[size]
            return bytes([tag]) + value.to_bytes(size, "big", signed=True)
    raise ValueError(value)


def _length(size: int, forms: list[tuple[int, int, int]]) -> bytes:
    """``forms``: (exclusive limit, first byte, bytes of length); 0 bytes: added to the first."""
    for limit, first, width in forms:
        if size < limit:
            return bytes([first + size]) if width == 0 else bytes([first]) + size.to_bytes(width)
    raise ValueError(size)


def pack(value: Any) -> bytes:  # noqa: PLR0911 - one return a type
    """Canonical bytes."""
    match value:
        case None:
            return b"\xc0"
        case bool():
            return b"\xc3" if value else b"\xc2"
        case int():
            return pack_int(value)
        case float():
            return b"\xcb" + struct.pack(">d", value)
        case str():
            body = value.encode()
            forms = [(32, 0xA0, 0), (256, 0xD9, 1), (1 << 16, 0xDA, 2), (1 << 32, 0xDB, 4)]
            return _length(len(body), forms) + body
        case bytes():
            forms = [(256, 0xC4, 1), (1 << 16, 0xC5, 2), (1 << 32, 0xC6, 4)]
            return _length(len(value), forms) + value
        case list():
            head = _length(len(value), [(16, 0x90, 0), (1 << 16, 0xDC, 2), (1 << 32, 0xDD, 4)])
            return head + b"".join(pack(item) for item in value)
        case dict():
            head = _length(len(value), [(16, 0x80, 0), (1 << 16, 0xDE, 2), (1 << 32, 0xDF, 4)])
            items = sorted((pack(key), pack(item)) for key, item in value.items())
            return head + b"".join(key + item for key, item in items)
    raise TypeError(value)


class Reader:
    """Decodes MessagePack. Set ``maps`` for entries; frames may not contain maps."""

    def __init__(self, data: bytes, *, maps: bool) -> None:
        self.data, self.at, self.maps, self.lists = data, 0, maps, 0

    def take(self, size: int) -> bytes:
        part = self.data[self.at : self.at + size]
        if len(part) < size:
            raise Refused
        self.at += size
        return part

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def text(self, size: int) -> str:
        try:
            return self.take(size).decode()
        except UnicodeDecodeError as error:
            raise Refused from error

    def sequence(self, size: int, level: int) -> list[Any]:
        if size > LIST or level > LEVELS:
            raise Refused
        found = [self.value(level) for _ in range(size)]
        self.lists += 1
        if self.lists > LISTS and not self.maps:
            raise Refused("too_large")
        return found

    def mapping(self, size: int, level: int) -> dict[Any, Any]:
        if not self.maps or size > LIST:
            raise Refused
        found: dict[Any, Any] = {}
        before = b""
        for _ in range(size):
            key = self.value(level)
            if isinstance(key, list | dict) or pack(key) <= before:
                raise Refused
            before = pack(key)
            found[key] = self.value(level)
        return found

    def value(self, level: int = 0) -> Any:
        first = self.number(1)
        fixed: list[tuple[int, int, Callable[[int], Any]]] = [
            (0x00, 0x7F, lambda n: n),
            (0x80, 0x8F, lambda n: self.mapping(n, level + 1)),
            (0x90, 0x9F, lambda n: self.sequence(n, level + 1)),
            (0xA0, 0xBF, self.text),
            (0xE0, 0xFF, lambda n: n - 32),
        ]
        for low, high, make in fixed:
            if low <= first <= high:
                return make(first - low)
        if first in (0xC0, 0xC2, 0xC3):
            return {0xC0: None, 0xC2: False, 0xC3: True}[first]
        if 0xC7 <= first <= 0xC9 or 0xD4 <= first <= 0xD8:
            raise Refused("ext_not_allowed")
        return self.sized(first, level + 1)

    def sized(self, first: int, level: int) -> Any:
        forms: list[tuple[int, tuple[int, ...], Callable[[int], Any]]] = [
            (0xC4, (1, 2, 4), lambda size: self.take(self.number(size))),
            (0xCC, (1, 2, 4, 8), self.number),
            (0xD9, (1, 2, 4), lambda size: self.text(self.number(size))),
            (0xDC, (2, 4), lambda size: self.sequence(self.number(size), level)),
            (0xDE, (2, 4), lambda size: self.mapping(self.number(size), level)),
        ]
        for low, sizes, make in forms:
            if low <= first < low + len(sizes):
                return make(sizes[first - low])
        if 0xD0 <= first <= 0xD3:
            return int.from_bytes(self.take(1 << first - 0xD0), "big", signed=True)
        if first in (0xCA, 0xCB):
            size = 4 if first == 0xCA else 8
            return struct.unpack(">f" if size == 4 else ">d", self.take(size))[0]
        raise Refused

    def whole(self) -> Any:
        usual = sys.getrecursionlimit()
        sys.setrecursionlimit(4 * LEVELS + usual)
        try:
            found = self.value()
        finally:
            sys.setrecursionlimit(usual)
        if self.at < len(self.data):
            raise Refused
        return found


# ---- sections 3 and 4: entries and digests ------------------------------------------------------


def entry_bytes(element: bytes, stamp: int, op: int, value: bytes) -> bytes:
    count = element[0] - 0x90
    if 1 <= count <= 15 and element[1] < 0x80:
        start = bytes([0x95, element[1], 0x90 + count - 1]) + element[2:]
    else:
        start = b"\x94" + element
    return start + pack_int(stamp) + pack_int(op) + value


def record(element: bytes, stamp: int, op: int, value: bytes) -> bytes:
    entry = entry_bytes(element, stamp, op, value)
    return blake2b(element, digest_size=8).digest() + blake2b(entry, digest_size=16).digest()


def root(records: Iterable[bytes], depth: int = 0) -> bytes:
    items = sorted(records)
    if len(items) <= 64 or depth == 16:
        return blake2b(b"\x00" + b"".join(items), digest_size=32).digest()
    digit = [int(item[:8].hex()[depth], 16) for item in items]
    parts = ([r for r, d in zip(items, digit, strict=True) if d == value] for value in range(16))
    below = b"".join(root(part, depth + 1) for part in parts)
    return blake2b(b"\x01" + below, digest_size=32).digest()


# ---- section 5: heads ---------------------------------------------------------------------------


def signed_bytes(head: list[Any]) -> bytes:
    return pack(["replicator.head.1", *head[:10]])


# ---- section 7: frames --------------------------------------------------------------------------


def need(condition: object) -> None:
    if not condition:
        raise Refused


def integer(value: Any) -> None:
    need(isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= INT63)


def text(value: Any) -> None:
    need(isinstance(value, str) and len(value) <= 4096)


def binary(most: int) -> Callable[[Any], None]:
    return lambda value: need(isinstance(value, bytes) and len(value) <= most)


def flag(value: Any) -> None:
    need(isinstance(value, bool))


def label(value: Any) -> None:
    text(value)
    inner = set("abcdefghijklmnopqrstuvwxyz0123456789-")
    need(0 < len(value) <= 63 and set(value) <= inner and "-" not in (value[0], value[-1]))


def rows(value: Any, least: int, most: int) -> list[Any]:
    need(isinstance(value, list) and least <= len(value) <= most)
    found: list[Any] = value
    return found


def fit(values: list[Any], checks: list[Callable[[Any], None]]) -> None:
    need(len(values) >= len(checks))
    for value, check in zip(values, checks, strict=False):
        check(value)


def certificates(value: Any) -> None:
    for item in rows(value, 1, 8):
        binary(16_384)(item)


def adverts(value: Any) -> None:
    for item in rows(value, 0, LIST):
        fit(rows(item, 5, LIST), [label, integer, integer, integer, binary(8)])
        if item[5:6] not in ([], [None]):
            fit(rows(item[5], 3, LIST), [integer] * 3)


def head(value: Any) -> None:
    if value is None:
        return
    fit(rows(value, 11, LIST), [label, integer, base, *[integer] * 3, binary(32)])
    fit(value[7:], [integer, integer, binary(64), binary(1024)])
    need(value[4] <= value[3])


def base(value: Any) -> None:
    if value is not None:
        fit(rows(value, 3, 3), [integer, integer, binary(32)])


def chunk(fields: list[Any]) -> None:
    origin, epoch, _, start, to, items, last = fields[:7]
    entries(start, to, items)
    if last is not None:
        need([last[0], last[1], last[3]] == [origin, epoch, to])


def entries(start: Any, to: Any, value: Any) -> None:
    need(start <= to)
    for entry in rows(value, 0, LIST):
        element, stamp, op, content = rows(entry, 4, 4)
        fit([element, stamp, op, content], [binary(FRAME), integer, integer, binary(FRAME)])
        need(op in (0, 1) and start < stamp <= to)


def nothing(_: Any) -> None:
    """Accept any value."""


MESSAGES: dict[int, tuple[str, list[Callable[[Any], None]]]] = {
    1: ("Hello", [integer, text, text, text, text, text, integer]),
    2: ("Record", [label, binary(64), certificates]),
    3: ("Heads", [adverts]),
    4: ("Want", [label, integer, integer, flag]),
    5: ("Stop", [label]),
    6: ("Transfer", [label, integer, flag, integer, integer, nothing, head]),
    7: ("Beat", [integer, integer, integer, binary(32)]),
    8: ("Reject", [text, text]),
    9: ("Decided", [binary(4096), binary(4096)]),
    10: ("Question", [integer, text]),
    11: ("Answer", [integer, integer, binary(512 << 10)]),
}


def read_frame(frame: bytes) -> tuple[str | int, list[Any]]:
    """Return a message's name and known fields, or the type number of an unknown message."""
    if len(frame) > FRAME:
        raise Refused("too_large")
    if frame[:1] != b"\x01":
        raise Refused("bad_version")
    value = Reader(frame[1:], maps=False).whole()
    fields = rows(value, 1, LIST)
    integer(fields[0])
    known = MESSAGES.get(fields[0])
    if known is None:
        return fields[0], []
    name, checks = known
    fit(fields[1:], checks)
    told = fields[1 : len(checks) + 1]
    if name == "Transfer":
        chunk(told)
    return name, told
