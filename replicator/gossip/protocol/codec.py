"""Encode and decode protocol frames.

A frame is one byte with the major protocol version, followed by the MessagePack list ``[type,
field...]``. Fields appended by a newer minor version are ignored, and unknown types decode to
``Unknown``. Any other unexpected input raises :class:`~replicator.errors.ProtocolError` and no
other exception.

No part of a frame may contain extension types, maps, trailing bytes or a list longer than
:data:`LIST_LIMIT`, and a frame has at most :data:`LISTS_LIMIT` lists. Known fields are also checked
for type and size: no floats, integers of at most 63 bits, and DNS labels for origins. These limits
bound the CPU cost of decoding, whatever lengths a frame declares.

The journal and snapshot files store heads in the same encoding (``encode_head``).
"""

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import msgpack

from clusters.runtime.problem import Code
from crdt import Base, Entry, Head
from replicator.errors import ProtocolError
from replicator.gossip.protocol import fields as w
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.fields import FRAME_LIMIT, LIST_LIMIT, TEXT_LIMIT

_Hook = Callable[[Any], object]

pack_plain: Callable[[object], bytes] = msgpack.Packer().pack
"""A faster ``crdt.pack`` for values whose map keys are already sorted. A property test checks that
both produce the same bytes. The packer is shared because each instance allocates 256 KiB.
"""

MAJOR = 1
MINOR = 0
_DECISION_LIMIT = 4096
ANSWER_LIMIT = 512 << 10
"""Maximum size in bytes of a response to a remote query."""
_CHAIN_LIMIT = 8
_CERTIFICATE_LIMIT = 16 * 1024
LISTS_LIMIT = 4096
"""Maximum number of lists in a frame. A list costs far more to decode than its size suggests."""
_KEY_ID_LIMIT = 64
_SIGNATURE_LIMIT = 1024
_ROOT_SIZE = 32
ROOT_MARK_SIZE = 8
"""Length in bytes of the Merkle root prefix in an advert."""

_HELLO, _RECORD, _HEADS, _WANT, _STOP, _TRANSFER, _BEAT, _REJECT = range(1, 9)
_DECIDED, _QUESTION, _ANSWER = range(9, 12)


def _head(value: object) -> Head | None:
    if value is None:
        return None
    fields = w.listed(value, "a head", 11)
    base = None
    if fields[2] is not None:
        epoch, stamp, root = w.listed(fields[2], "a base", 3, 3)
        base = Base(*w.version(epoch, stamp), w.binary(root, "a base root", _ROOT_SIZE))
    if w.integer(fields[4], "a floor") > w.integer(fields[3], "a stamp"):
        raise w.bad("a floor no higher than the head's stamp")
    return Head(
        origin=w.label(fields[0], "an origin"),
        epoch=w.integer(fields[1], "an epoch"),
        base=base,
        stamp=w.integer(fields[3], "a stamp"),
        floor=w.integer(fields[4], "a floor"),
        count=w.integer(fields[5], "a count"),
        root=w.binary(fields[6], "a root", _ROOT_SIZE),
        issued_at=w.integer(fields[7], "a time"),
        observed_at=w.integer(fields[8], "a time"),
        key_id=w.binary(fields[9], "a key id", _KEY_ID_LIMIT),
        signature=w.binary(fields[10], "a signature", _SIGNATURE_LIMIT),
    )


def _some_head(value: object) -> Head:
    head = _head(value)
    if head is None:
        raise w.bad("a head")
    return head


def _hello(fields: list[Any]) -> m.Hello:
    minor, clusterset, cluster, instance, uid, software, frame_limit = fields[:7]
    return m.Hello(
        minor=w.integer(minor, "a version"),
        clusterset=w.text(clusterset, "a clusterset"),
        cluster=w.text(cluster, "a cluster"),
        instance=w.text(instance, "an instance"),
        uid=w.text(uid, "a uid"),
        software=w.text(software, "a software version"),
        frame_limit=w.integer(frame_limit, "a limit"),
    )


def _record(fields: list[Any]) -> m.Record:
    chain = w.listed(fields[2], "a chain", 1, _CHAIN_LIMIT)
    return m.Record(
        w.label(fields[0], "an origin"),
        w.binary(fields[1], "a key id", _KEY_ID_LIMIT),
        tuple(w.binary(item, "a certificate", _CERTIFICATE_LIMIT) for item in chain),
    )


def _advert(value: object) -> m.Advert:
    origin, epoch, stamp, floor, mark, *more = w.listed(value, "an advert", 5)
    return m.Advert(
        w.label(origin, "an origin"),
        w.version(epoch, stamp),
        w.integer(floor, "a floor"),
        w.binary(mark, "a root", ROOT_MARK_SIZE),
        _reach(more[0]) if more else None,
    )


def _reach(value: object) -> m.Reach | None:
    if value is None:
        return None
    epoch, stamp, clusters = w.listed(value, "a reach", 3)[:3]
    return m.Reach(w.version(epoch, stamp), w.integer(clusters, "a number"))


def _heads(fields: list[Any]) -> m.Heads:
    return m.Heads(tuple(_advert(item) for item in w.listed(fields[0], "a list of heads", 0)))


def _want(fields: list[Any]) -> m.Want:
    return m.Want(
        w.label(fields[0], "an origin"),
        w.version(fields[1], fields[2]),
        w.boolean(fields[3], "a flag"),
    )


def _stop(fields: list[Any]) -> m.Stop:
    return m.Stop(w.label(fields[0], "an origin"))


def _entry(value: object, start: int, to: int) -> Entry:
    element, stamp, op, content = w.listed(value, "an entry", 4, 4)
    if type(element) is not bytes:
        raise w.bad("an element")
    if type(content) is not bytes:
        raise w.bad("a value")
    if op not in (0, 1) or type(op) is not int:
        raise w.bad("an operation")
    if type(stamp) is not int or not start < stamp <= to:
        raise w.bad("a stamp within the chunk's range")
    return (element, stamp, op, content)


def _chunk(start: object, to: object, rows: object) -> tuple[int, int, tuple[Entry, ...]]:
    first, last = w.integer(start, "a stamp"), w.integer(to, "a stamp")
    if first > last:
        raise w.bad("a chunk whose start is not after its end")
    listed = w.listed(rows, "a list of entries", 0)
    return first, last, tuple([_entry(item, first, last) for item in listed])


def _transfer(fields: list[Any]) -> m.Transfer:
    head = _head(fields[6])
    origin = w.label(fields[0], "an origin")
    epoch = w.integer(fields[1], "an epoch")
    start, to, entries = _chunk(fields[3], fields[4], fields[5])
    if head is not None and (head.origin, head.epoch, head.stamp) != (origin, epoch, to):
        raise w.bad("a head that matches the chunk's origin, epoch and stamp")
    return m.Transfer(origin, epoch, w.boolean(fields[2], "a flag"), start, to, entries, head)


def _beat(fields: list[Any]) -> m.Beat:
    sent, echo_sent, echo_received, digest = fields[:4]
    return m.Beat(
        w.integer(sent, "a time"),
        w.integer(echo_sent, "a time"),
        w.integer(echo_received, "a time"),
        w.binary(digest, "a digest", _ROOT_SIZE),
    )


def _reject(fields: list[Any]) -> m.Reject:
    return m.Reject(w.text(fields[0], "a code"), w.text(fields[1], "a detail"))


def _decided(fields: list[Any]) -> m.Decided:
    element, value = (w.binary(part, "a decision", _DECISION_LIMIT) for part in fields[:2])
    return m.Decided(element, value)


def _question(fields: list[Any]) -> m.Question:
    return m.Question(w.integer(fields[0], "a number"), w.text(fields[1], "a path"))


def _answer(fields: list[Any]) -> m.Answer:
    number = w.integer(fields[0], "a number")
    status = w.integer(fields[1], "a status")
    return m.Answer(number, status, w.binary(fields[2], "an answer", ANSWER_LIMIT))


_DECODERS: dict[int, tuple[int, Callable[[list[Any]], m.Message]]] = {
    _HELLO: (7, _hello),
    _RECORD: (3, _record),
    _HEADS: (1, _heads),
    _WANT: (4, _want),
    _STOP: (1, _stop),
    _TRANSFER: (7, _transfer),
    _BEAT: (4, _beat),
    _REJECT: (2, _reject),
    _DECIDED: (2, _decided),
    _QUESTION: (2, _question),
    _ANSWER: (3, _answer),
}


def _refuse_extension(code: int, _: bytes) -> None:
    message = f"MessagePack extension type {code} is not allowed"
    raise ProtocolError(message, code="ext_not_allowed")


def _ordered(pairs: list[tuple[object, object]]) -> dict[object, object]:
    keys = [pack_plain(key) for key, _ in pairs] if len(pairs) > 1 else []
    if any(before >= after for before, after in pairwise(keys)):
        raise w.bad("a map with unique, sorted keys")
    return dict(pairs)


def _refuse_map(_: object) -> None:
    raise w.bad("a frame without maps")


def _counting[T](most: int = LISTS_LIMIT) -> Callable[[T], T]:
    count = 0

    def passed(value: T) -> T:
        nonlocal count
        count += 1
        if count > most:
            message = f"the data contains more than {most} lists and maps"
            raise ProtocolError(message, code="too_large")
        return value

    return passed


def _unpacked(data: bytes | memoryview, maps: _Hook, lists: _Hook | None, pairs: int) -> object:
    try:
        return msgpack.unpackb(
            data,
            strict_map_key=False,
            ext_hook=_refuse_extension,
            object_pairs_hook=maps,
            list_hook=lists,
            max_ext_len=0,
            max_array_len=LIST_LIMIT,
            max_map_len=pairs,
        )
    except (UnicodeDecodeError, msgpack.exceptions.ExtraData) as error:
        message = "the data has trailing bytes or invalid UTF-8"
        raise ProtocolError(message, code="bad_frame") from error
    except ValueError as error:
        # msgpack identifies the exceeded limit only in the error text, and decodes timestamp
        # extensions without calling the hook.
        extension = "max_ext_len" in str(error) or "timestamp" in str(error)
        code: Code = "ext_not_allowed" if extension else "bad_frame"
        message = (
            "the data is truncated, exceeds a limit, uses an extension type or is not MessagePack"
        )
        raise ProtocolError(message, code=code) from error
    except TypeError as error:
        message = "a map key has an unsupported type"
        raise ProtocolError(message, code="bad_frame") from error


def unpack_plain(data: bytes | memoryview, nested: int | None = LISTS_LIMIT) -> object:
    """Decode one MessagePack value that has sorted map keys and no extension types.

    Other rules of the canonical form are not checked. Raises :class:`ProtocolError` with code
    ``ext_not_allowed`` or ``bad_frame`` for invalid data, including a list or map with more than
    :data:`LIST_LIMIT` items. The code is ``too_large`` if there are more than ``nested`` lists and
    maps; pass None to skip counting when the number is known to be small.
    """
    if nested is None:
        return _unpacked(data, _ordered, None, LIST_LIMIT)
    passed: _Hook = _counting(nested)
    return _unpacked(data, lambda pairs: passed(_ordered(pairs)), passed, LIST_LIMIT)


def _unpack_frame(data: memoryview) -> object:
    return _unpacked(data, _refuse_map, _counting(), 0)


def decode(frame: bytes) -> m.Message:
    """Decode a frame. Raises :class:`ProtocolError` if it is invalid."""
    if len(frame) > FRAME_LIMIT:
        message = f"a frame of {len(frame)} bytes exceeds the limit of {FRAME_LIMIT}"
        raise ProtocolError(message, code="too_large")
    if not frame or frame[0] != MAJOR:
        message = "the frame has an unsupported major protocol version; run compatible releases"
        raise ProtocolError(message, code="bad_version")
    value = _unpack_frame(memoryview(frame)[1:])
    if not isinstance(value, list) or not value:
        raise w.bad("a frame")
    kind = w.integer(value[0], "a message type")
    known = _DECODERS.get(kind)
    if known is None:
        return m.Unknown(kind)
    fields, decoder = known
    return decoder(w.listed(value[1:], "a message", fields))


def _head_fields(head: Head) -> list[object]:
    return [*head.fields(), head.signature]


def _advert_fields(advert: m.Advert) -> list[object]:
    fields = [advert.origin, *advert.version, advert.floor, advert.mark]
    reach = advert.reach
    return fields if reach is None else [*fields, [*reach.version, reach.clusters]]


_FLAT: dict[type[m.Message], int] = {
    m.Hello: _HELLO,
    m.Stop: _STOP,
    m.Beat: _BEAT,
    m.Decided: _DECIDED,
    m.Question: _QUESTION,
    m.Answer: _ANSWER,
}
"""Message types whose fields are encoded without conversion."""


def _fields(message: m.Message) -> list[object]:  # noqa: PLR0911 - one per message type
    match message:
        case m.Record(origin, key_id, chain):
            return [_RECORD, origin, key_id, chain]
        case m.Heads(adverts):
            return [_HEADS, list(map(_advert_fields, adverts))]
        case m.Want(origin, version, snapshot):
            return [_WANT, origin, *version, snapshot]
        case m.Transfer(origin, epoch, snapshot, start, to, entries, head):
            last = None if head is None else _head_fields(head)
            return [_TRANSFER, origin, epoch, snapshot, start, to, entries, last]
        case m.Reject(code, detail):
            return [_REJECT, code, detail[:TEXT_LIMIT]]
        case m.Unknown():
            return [message.kind]
    kind = type(message)
    return [_FLAT[kind], *(getattr(message, name) for name in kind.__slots__)]


def encode(message: m.Message) -> bytes:
    """Encode a message. The caller must keep transfers within the frame limit."""
    return bytes((MAJOR,)) + pack_plain(_fields(message))


def encode_head(head: Head) -> bytes:
    """Encode a signed head for the journal or a snapshot file."""
    return pack_plain(_head_fields(head))


def decode_head(data: bytes) -> Head:
    """Decode a stored head. Raises :class:`ProtocolError` if it is invalid."""
    return _some_head(unpack_plain(data))


def encode_record(record: m.Record) -> bytes:
    """Encode a certificate record for the journal or a snapshot file."""
    return pack_plain([record.origin, record.key_id, list(record.chain)])


def decode_record(data: bytes) -> m.Record:
    """Decode a stored certificate record. Raises :class:`ProtocolError` if it is invalid."""
    return _record(w.listed(unpack_plain(data), "a record", 3))
