"""Vectors of invalid frames and their error codes."""

from itertools import count

from crdt import pack
from replicator.gossip.protocol.codec import FRAME_LIMIT
from tests.data.vectors.keys import FJORD
from tests.data.vectors.notation import Json, bytes_case
from tests.data.vectors.wire import AT, HEADS, MESSAGES, fields_of, items_of

_TYPES = dict(
    zip(
        (
            *("Hello", "Record", "Heads", "Want", "Stop", "Transfer", "Beat", "Reject"),
            *("Decided", "Question", "Answer"),
        ),
        count(1),
    ),
)
_BAD = "bad_frame"


def _frame(value: object) -> bytes:
    return b"\x01" + pack(value)


def _changed(name: str, change: dict[int, object]) -> bytes:
    """Encode a message with fields changed or removed. Index 0 is the field after the type."""
    message = MESSAGES[name]
    fields = fields_of(message)
    for at, value in change.items():
        fields[at:] = fields[at:][:0] if value is ... else [value, *fields[at + 1 :]]
    return _frame([_TYPES[type(message).__name__], *fields])


def _forms() -> list[tuple[str, bytes, str]]:
    stop = _frame([5, "fjord"])
    late = b"\x01\x93" + stop[2:] + bytes.fromhex("d6ff00000001")
    return [
        ("no byte", b"", "bad_version"),
        ("version 0", b"\x00" + stop[1:], "bad_version"),
        ("version 2", b"\x02" + stop[1:], "bad_version"),
        ("nothing after the version", b"\x01", _BAD),
        ("cut short", stop[:-1], _BAD),
        ("bytes after the list", stop + b"\xc0", _BAD),
        ("a byte that MessagePack does not know", b"\x01\xc1", _BAD),
        ("nil", _frame(None), _BAD),
        ("a map", _frame({5: "fjord"}), _BAD),
        ("an empty list", _frame([]), _BAD),
        ("a text as type", _frame(["5", "fjord"]), _BAD),
        ("a boolean as type", _frame([True, "fjord", 0]), _BAD),
        ("a type below zero", _frame([-1]), _BAD),
        ("a map in a field that is not known", _frame([99, [{}]]), _BAD),
        ("a map in an appended field", _frame([5, "fjord", {1: 2}]), _BAD),
        ("an extension in a known field", b"\x01\x92\x05\xd4\x2a\x00", "ext_not_allowed"),
        ("an extension in an unknown message", b"\x01\x92\x63\xc7\x00\x2a", "ext_not_allowed"),
        ("a timestamp in an appended field", late, "ext_not_allowed"),
        ("text that is not UTF-8", b"\x01\x92\x63\xa1\xff", _BAD),
        ("a list of 2,049", _frame([99, [0] * 2049]), _BAD),
        ("4,097 lists", _frame([99, [[]] * 2000, [[]] * 2000, [[]] * 93]), "too_large"),
        ("1,025 levels", b"\x01\x92\x63" + b"\x91" * 1024 + b"\xc0", _BAD),
        ("above the limit", b"\x01" + b"\xc0" * FRAME_LIMIT, "too_large"),
    ]


def _fields() -> list[tuple[str, bytes, str]]:
    cases: dict[str, tuple[str, dict[int, object]]] = {
        "Hello without its last field": ("Hello", {6: ...}),
        "a minor version below zero": ("Hello", {0: -1}),
        "a long text": ("Hello", {3: "x" * 4097}),
        "bytes where text belongs": ("Hello", {1: b"vectors"}),
        "no certificate": ("Record", {2: []}),
        "nine certificates": ("Record", {2: [b""] * 9}),
        "a certificate too long": ("Record", {2: [b"x" * 16_385]}),
        "a key id too long": ("Record", {1: b"k" * 65}),
        "an advert too short": ("Heads", {0: [["fjord", 1, AT, 0]]}),
        "a mark too long": ("Heads", {0: [["fjord", 1, AT, 0, b"m" * 9]]}),
        "a reach that is a number": ("Heads", {0: [["fjord", 1, AT, 0, b"", 1]]}),
        "a reach too short": ("Heads", {0: [["fjord", 1, AT, 0, b"", [1, AT]]]}),
        "Want without its flag": ("Want", {3: ...}),
        "a number as flag": ("Want", {3: 1}),
        "a version beyond 63 bits": ("Want", {2: 2**63}),
        "an upper-case origin": ("Stop", {0: "Fjord"}),
        "an origin with a dot": ("Stop", {0: "fjord.x"}),
        "an origin of 64 characters": ("Stop", {0: "a" * 64}),
        "an origin without a name": ("Stop", {0: ""}),
        "a digest too long": ("Beat", {3: bytes(33)}),
        "a time that is true": ("Beat", {0: True}),
        "a decision in a text": ("Decided", {0: "mesa"}),
        "a decision too long": ("Decided", {1: bytes(4097)}),
        "a question without a path": ("Question", {1: None}),
        "an answer too long": ("Answer", {2: bytes((512 << 10) + 1)}),
        "a detail too long": ("Reject", {1: "x" * 4097}),
    }
    return [(name, _changed(*how), _BAD) for name, how in cases.items()]


def _transfers() -> list[tuple[str, bytes, str]]:
    chunk, last = "Transfer, a chunk", "Transfer, a snapshot"
    (row,) = [list(entry) for entry in MESSAGES[chunk].entries]  # type: ignore[union-attr]
    head = items_of(FJORD.signed(HEADS["a first epoch"][1]))

    def entry(at: int, value: object) -> dict[int, object]:
        return {5: [[*row[:at], value, *row[at + 1 :]]]}

    def headed(at: int, value: object) -> dict[int, object]:
        return {6: [*head[:at], value, *head[at + 1 :]]}

    cases: dict[str, tuple[str, dict[int, object]]] = {
        "a chunk that ends before it starts": (chunk, {3: AT + 1, 5: []}),
        "a stamp at the start": (chunk, entry(1, AT - 1)),
        "a stamp beyond the end": (chunk, entry(1, AT + 1)),
        "a stamp that is a float": (chunk, entry(1, float(AT))),
        "an operation that is none": (chunk, entry(2, 2)),
        "an operation that is false": (chunk, entry(2, False)),  # noqa: FBT003
        "an element that is text": (chunk, entry(0, "e")),
        "an entry of five": (chunk, {5: [[*row, 1]]}),
        "an entry of three": (chunk, {5: [row[:3]]}),
        "a flag that is nil": (chunk, {2: None}),
        "a transfer without its head field": (chunk, {6: ...}),
        "a head of another origin": (last, headed(0, "mesa")),
        "a head of another epoch": (last, headed(1, 2)),
        "a head at another stamp": (last, headed(3, AT - 1)),
        "a head of ten": (last, {6: head[:10]}),
        "a base of two": (last, headed(2, [1, 2])),
        "a base of four": (last, headed(2, [1, 2, b"", 0])),
        "a root too long": (last, headed(6, bytes(33))),
        "a signature too long": (last, headed(10, bytes(1025))),
        "a count below zero": (last, headed(5, -1)),
    }
    return [(name, _changed(*how), _BAD) for name, how in cases.items()]


def refused() -> Json:
    """Return the frames that make the receiver close the link."""
    rows = [*_forms(), *_fields(), *_transfers()]
    return {
        "about": "protocol.md section 7: frames that are refused, and the code of the Reject",
        "cases": [{"name": name, "code": code, **bytes_case(frame)} for name, frame, code in rows],
    }
