"""Valid messages round-trip through the codec, and every other frame is rejected."""

from contextlib import suppress
from dataclasses import replace
from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crdt import Head, Version
from replicator.errors import ProtocolError
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import (
    FRAME_LIMIT,
    LIST_LIMIT,
    LISTS_LIMIT,
    MAJOR,
    decode,
    decode_head,
    decode_record,
    encode,
    encode_head,
    encode_record,
    unpack_plain,
)
from tests.support.protocol_strategies import INT63, heads, messages, records
from tests.support.work import measure_work

FJORD = "fjord"
HEAD = Head(FJORD, 1, None, 9, 0, 1, b"r" * 32, 5, 4, b"key", b"signed")
TRANSFER = m.Transfer(FJORD, 1, False, 2, 9, ((b"e", 3, 0, b"v"), (b"f", 9, 1, b"\xc0")), HEAD)  # noqa: FBT003
SAMPLES: list[m.Message] = [
    m.Hello(0, "set", "fjord", "i", "uid", "0.1", FRAME_LIMIT),
    m.Record(FJORD, b"key", (b"leaf", b"ca")),
    m.Heads((m.Advert(FJORD, Version(1, 9), 0, b"r" * 8),)),
    m.Want(FJORD, Version(1, 9), snapshot=True),
    m.Stop(FJORD),
    TRANSFER,
    m.Beat(1, 2, 3, b"d"),
    m.Reject("code", "detail"),
    m.Decided(b"element", b"value"),
]


def packed(value: object) -> bytes:
    """Return a frame of the current major version with an arbitrary value."""
    return bytes((MAJOR,)) + bytes(msgpack.packb(value))


def fields_of(message: m.Message) -> list[Any]:
    """Return the raw fields of a message's frame."""
    found: list[Any] = msgpack.unpackb(encode(message)[1:])
    return found


def rejection_code(frame: bytes) -> str:
    with pytest.raises(ProtocolError) as caught:
        decode(frame)
    return caught.value.code


@pytest.mark.covers("P3")
@given(messages)
def test_every_message_round_trips(message: m.Message) -> None:
    assert decode(encode(message)) == message


@given(heads)
def test_head_round_trips(head: Head) -> None:
    assert decode_head(encode_head(head)) == head


def test_head_with_a_floor_above_its_stamp_is_rejected() -> None:
    """No snapshot could ever lead to such a head."""
    head = Head("fjord", 1, None, 5, 6, 0, bytes(32), 0, 0, b"", b"")
    with pytest.raises(ProtocolError, match="a floor no higher than"):
        decode_head(encode_head(head))
    assert decode_head(encode_head(replace(head, floor=5))).floor == 5


@given(records)
def test_certificate_record_round_trips(record: m.Record) -> None:
    assert decode_record(encode_record(record)) == record


@pytest.mark.covers("P3")
@given(frame=st.binary(max_size=300), ours=st.booleans())
def test_decoding_random_bytes_raises_only_protocol_errors(*, frame: bytes, ours: bool) -> None:
    with suppress(ProtocolError):
        decode(b"\x01" + frame if ours else frame)


@pytest.mark.extended
@given(messages, st.data())
def test_decoding_a_corrupted_frame_raises_only_protocol_errors(
    message: m.Message, data: st.DataObject
) -> None:
    frame = bytearray(encode(message))
    for _ in range(data.draw(st.integers(1, 4))):
        frame[data.draw(st.integers(1, len(frame) - 1))] = data.draw(st.integers(0, 255))
    with suppress(ProtocolError):
        decode(bytes(frame))


@pytest.mark.covers("P3")
@pytest.mark.parametrize("message", SAMPLES, ids=lambda message: type(message).__name__)
def test_truncated_frame_is_rejected(message: m.Message) -> None:
    frame = encode(message)
    for length in range(len(frame)):
        assert rejection_code(frame[:length]) in {"bad_frame", "bad_version"}


@pytest.mark.parametrize("message", SAMPLES, ids=lambda message: type(message).__name__)
def test_frame_with_trailing_bytes_is_rejected(message: m.Message) -> None:
    assert rejection_code(encode(message) + b"\xc0") == "bad_frame"


@pytest.mark.covers("P47")
@pytest.mark.parametrize("message", SAMPLES, ids=lambda message: type(message).__name__)
def test_fields_appended_by_a_newer_version_are_ignored(message: m.Message) -> None:
    assert decode(packed([*fields_of(message), "new", [1.5, [None]], -7])) == message


@pytest.mark.parametrize("message", SAMPLES, ids=lambda message: type(message).__name__)
@pytest.mark.parametrize("wrong", [None, -1, 1.5, True, "x" * 5000, b"x" * 70_000, [], [1], 2**63])
def test_frame_with_a_wrong_field_is_rejected_or_decodes_to_the_same_message_type(
    message: m.Message, wrong: object
) -> None:
    fields = fields_of(message)
    for at in range(1, len(fields)):
        with suppress(ProtocolError):
            again = decode(packed([*fields[:at], wrong, *fields[at + 1 :]]))
            assert type(again) is type(message)


@pytest.mark.parametrize("message", SAMPLES, ids=lambda message: type(message).__name__)
def test_message_with_a_missing_field_is_rejected(message: m.Message) -> None:
    assert rejection_code(packed(fields_of(message)[:-1])) == "bad_frame"


def test_unknown_message_type_decodes_as_unknown() -> None:
    assert decode(packed([99, "anything", [1]])) == m.Unknown(99)
    assert decode(encode(m.Unknown(99))) == m.Unknown(99)


@pytest.mark.parametrize("frame", [b"", b"\x00\x91\x05", b"\x02\x91\x05"])
def test_frame_of_another_major_version_is_rejected(frame: bytes) -> None:
    assert rejection_code(frame) == "bad_version"


@pytest.mark.parametrize("value", [None, 7, "text", [], {}, [None], [-1], [1.0], [True], ["1"]])
def test_frame_without_a_message_type_is_rejected(value: object) -> None:
    assert rejection_code(packed(value)) == "bad_frame"


def test_oversized_frame_is_rejected_before_parsing() -> None:
    assert rejection_code(b"\x01" + b"\xc1" * FRAME_LIMIT) == "too_large"


# MessagePack extension types (case EC65), tested alone and in fields that the decoder ignores.
EXTENSIONS = {
    "extension 42": "d42a78",
    "an empty extension": "c7002a",
    "an extension with its length": "c80002aa0102",
    "timestamp 32": "d6ff00000001",
    "timestamp 64 with 1,000,000,000 ns": "d7ffee6b280000000000",
    "timestamp 96 far beyond year 9999": "c70cff000000001000000000000000",
    "a timestamp of no bytes": "c700ff",
}


@pytest.mark.covers("EC65")
@pytest.mark.parametrize("text", EXTENSIONS.values(), ids=EXTENSIONS.keys())
def test_msgpack_extension_types_are_rejected_anywhere_in_a_frame(text: str) -> None:
    raw = bytes.fromhex(text)
    assert rejection_code(b"\x01" + raw) == "ext_not_allowed"
    assert rejection_code(b"\x01\x92\x05" + raw) == "ext_not_allowed"
    assert rejection_code(b"\x01\x92\x63" + raw) == "ext_not_allowed"
    appended = encode(m.Reject("a", "b"))[2:]
    assert rejection_code(b"\x01\x94" + appended + raw) == "ext_not_allowed"


@pytest.mark.covers("EC36")
@pytest.mark.parametrize("wrong", [1.0, 2**63, 2**64 - 1, -1, True, "7", None])
def test_timestamp_that_is_not_a_63_bit_integer_is_rejected(wrong: object) -> None:
    assert decode(packed([7, INT63, 0, 0, b""])) == m.Beat(INT63, 0, 0, b"")
    assert rejection_code(packed([7, wrong, 0, 0, b""])) == "bad_frame"
    entry = [b"e", wrong, 0, b"v"]
    assert rejection_code(packed([6, "fjord", 0, 1, True, 0, 9, [entry], None])) == "bad_frame"


@pytest.mark.parametrize("value", [{}, {"a": 1}, [{}], {1: {2: 3}}])
def test_map_anywhere_in_a_frame_is_rejected(value: object) -> None:
    assert rejection_code(packed([99, value])) == "bad_frame"
    assert rejection_code(packed([8, "code", "detail", value])) == "bad_frame"


def test_duplicate_unordered_or_compound_map_keys_are_rejected() -> None:
    assert unpack_plain(b"\x82\x01\x02\x02\x03") == {1: 2, 2: 3}
    for bad in (b"\x82\x01\x02\x01\x03", b"\x82\x02\x03\x01\x02", b"\x81\x90\xc0", b"\x81\x80\xc0"):
        with pytest.raises(ProtocolError, match="map"):
            unpack_plain(bad)


@pytest.mark.parametrize("cluster", ["", "Fjord", "a.b", "-a", "a" * 64, "fjord\n", "é"])
def test_origin_name_that_is_not_a_dns_label_is_rejected(cluster: str) -> None:
    assert rejection_code(packed([5, cluster])) == "bad_frame"


@pytest.mark.parametrize(
    "change",
    [
        {4: 10, 6: []},
        {6: [[b"e", 2, 0, b"v"]]},
        {6: [[b"e", 10, 0, b"v"]]},
        {6: [[b"e", 3, 2, b"v"]]},
        {6: [[b"e", 3, True, b"v"]]},
        {6: [[b"e", 3, 0]]},
        {6: [[b"e", 3, 0, b"v", 1]]},
        {1: "mesa"},
        {2: 7},
        {5: 8, 6: []},
    ],
)
def test_transfer_with_inconsistent_fields_is_rejected(change: dict[int, object]) -> None:
    assert decode(encode(TRANSFER)) == TRANSFER
    fields = fields_of(TRANSFER)
    shifted = [fields[0], *(change.get(at, fields[at]) for at in range(1, len(fields)))]
    assert rejection_code(packed(shifted)) == "bad_frame"


def test_nil_head_or_head_with_invalid_field_lengths_is_rejected() -> None:
    with pytest.raises(ProtocolError):
        decode_head(b"\xc0")
    fields = [*HEAD.fields(), HEAD.signature]
    for at, wrong in {6: b"r" * 33, 9: b"k" * 65, 10: b"s" * 1025, 2: [1, 2]}.items():
        bad = [*fields[:at], wrong, *fields[at + 1 :]]
        with pytest.raises(ProtocolError):
            decode_head(bytes(msgpack.packb(bad)))


def test_empty_or_oversized_certificate_chain_is_rejected() -> None:
    good = m.Record(FJORD, b"key", (b"x" * 16_384,) * 8)
    assert decode(encode(good)) == good
    for chain in ([], [b"x"] * 9, [b"x" * 16_385]):
        assert rejection_code(packed([2, "fjord", b"key", chain])) == "bad_frame"


def test_long_reject_detail_is_truncated_when_encoded() -> None:
    told = decode(encode(m.Reject("code", "x" * 10_000)))
    assert isinstance(told, m.Reject)
    assert len(told.detail) == 4096


def test_list_over_the_length_limit_is_rejected() -> None:
    row = ["fjord", 1, 1, 0, b""]
    assert isinstance(decode(packed([3, [row] * LIST_LIMIT])), m.Heads)
    assert rejection_code(packed([3, [row] * (LIST_LIMIT + 1)])) == "bad_frame"


def bombs() -> dict[str, bytes]:
    """Return frames of up to a megabyte that declare, nest or contain as much as possible."""
    room = FRAME_LIMIT - 1
    full, count = b"\xdc\x07\xff", 0x7FF
    nested = {
        f"{depth} lists within each other": full * depth + filler
        for depth in (511, 1000, 1023, 1024, 5000)
        for filler in (b"", b"\xc0" * (room - 3 * depth))
    }
    return {
        **nested,
        "a list of four billion": b"\xdd\xff\xff\xff\xff",
        "a text of four billion": b"\xdb\xff\xff\xff\xff",
        "bytes of four billion": b"\xc6\xff\xff\xff\xff",
        "a map of four billion": b"\xdf\xff\xff\xff\xff",
        "an extension of four billion": b"\xc9\xff\xff\xff\xff\x01",
        "a million lists of one": b"\x91" * room,
        "a million empty lists": b"\xdd" + (room - 5).to_bytes(4, "big") + b"\x90" * (room - 5),
        "empty lists in lists": (full + b"\x90" * count) * (room // (count + 3)),
        "a million lists in lists": (b"\xdc\x01\xfe" + (full + b"\x90" * count) * 510),
        "oversized lists within each other": b"\xdc\xff\x00" * 1000 + b"\xc0" * 70_000,
        "empty maps in lists": (b"\xdc\x01\xfe" + (full + b"\x80" * count) * 510),
        "a million nils": b"\xdc\x01\xfe" + (full + b"\xc0" * count) * 510,
        "a million short texts": b"\xdc\x00\xaa" + (full + b"\xa2ab" * count) * 170,
        "a map of half a million": b"\xdf\x00\x07\xff\xf0" + b"\xc0" * (room - 5),
        "a million small maps": b"\x81\x01" * (room // 2),
    }


BOMBS = bombs()


@pytest.mark.parametrize("name", BOMBS)
def test_rejecting_a_pathological_frame_takes_bounded_calls_and_memory(name: str) -> None:
    """Calls bound the work in Python, and memory bounds the objects that msgpack builds in C."""
    frame = b"\x01" + BOMBS[name]
    with pytest.raises(ProtocolError), measure_work() as work:
        decode(frame)
    assert work.calls < 2 * LISTS_LIMIT
    assert work.peak_bytes < 32 * FRAME_LIMIT


@pytest.mark.extended
def test_limit_on_the_number_of_lists_applies_to_the_whole_frame() -> None:
    rows: list[object] = [[[]] * 2000] * 3
    assert rejection_code(packed([99, rows])) == "too_large"
    assert decode(packed([99, [[]] * (LIST_LIMIT - 1)])) == m.Unknown(99)
    assert LISTS_LIMIT > LIST_LIMIT


@settings(max_examples=30)
@given(st.text(max_size=3), st.integers(0, 3))
def test_string_with_invalid_utf8_is_rejected(text: str, at: int) -> None:
    raw = text.encode()[:at] + b"\xff"
    assert (
        rejection_code(b"\x01\x93\x08" + bytes((0xA0 | len(raw),)) + raw + b"\xa0") == "bad_frame"
    )
