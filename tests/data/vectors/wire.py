"""Vectors of heads, certificate records, frames and head verification."""

from dataclasses import replace
from hashlib import blake2b

from crdt import Base, Head, Version, pack
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import encode, encode_head
from replicator.gossip.replication.clocks import exchange
from tests.data.vectors.keys import (
    CLUSTERSET,
    FJORD,
    FJORD_NUMBER,
    MESA,
    MESA_NUMBER,
    OTHER_CLUSTERSET,
    ROOT,
    ROOT_NUMBER,
    Writer,
)
from tests.data.vectors.notation import Json, to_notation

AT = 1_790_000_000_000_000_000
"""A time at which the certificates are valid."""
END = 2_082_758_400_000_000_000
"""The time at which the certificates expire."""
SECOND = 1_000_000_000
DAY = 86_400 * SECOND
START = 1_767_225_600_000_000_000
_ORIGIN = "fjord"
_PLAIN = Head(_ORIGIN, 1, None, AT, 0, 3, bytes(range(32)), AT + 5, AT - 7, FJORD.key_id)
_BASED = replace(
    _PLAIN, epoch=2**63 - 1, base=Base(7, AT - 9, b"\xaa" * 32), floor=AT - 20, count=2**40
)
HEADS: dict[str, tuple[Writer, Head]] = {
    "a first epoch": (FJORD, _PLAIN),
    "an epoch that continues from another": (FJORD, _BASED),
    "an empty origin": (FJORD, replace(_PLAIN, stamp=1, floor=1, count=0, observed_at=0)),
    "a head signed with P-256": (MESA, replace(_PLAIN, origin="mesa", key_id=MESA.key_id)),
}


def items_of(head: Head) -> list[object]:
    """The eleven items of a head."""
    return [*head.fields(), head.signature]


def _record(record: m.Record) -> Json:
    return to_notation([record.origin, record.key_id, list(record.chain)])


def heads() -> Json:
    """Return heads, their signed bytes and the signing keys."""
    cases = []
    for name, (writer, head) in HEADS.items():
        signed = writer.signed(head)
        cases.append(
            {
                "name": name,
                "items": to_notation(items_of(signed)),
                "signed_hex": signed.canonical().hex(),
                "encoded_hex": encode_head(signed).hex(),
            }
        )
    return {
        "about": "protocol.md section 5; the keys are published: use them for nothing",
        "keys": {
            "fjord": {"kind": "ECDSA P-384", "private_number": str(FJORD_NUMBER)},
            "mesa": {"kind": "ECDSA P-256", "private_number": str(MESA_NUMBER)},
            "root": {"kind": "ECDSA P-256", "private_number": str(ROOT_NUMBER)},
        },
        "cases": cases,
    }


def _verification_cases() -> list[tuple[str, Head, m.Record, str]]:
    """Return the verification cases for a time at which the certificates are valid."""
    head, record = FJORD.signed(_PLAIN), FJORD.record
    mesa, mesa_record = MESA.signed(HEADS["a head signed with P-256"][1]), MESA.record
    stolen = FJORD.signed(replace(head, origin="mesa"))
    taken, other = replace(record, origin="mesa"), replace(record, origin="tundra")
    exchanged = replace(record, chain=mesa_record.chain)
    flipped = replace(head, root=b"\x80" + head.root[1:])
    elsewhere = OTHER_CLUSTERSET.signed(replace(_PLAIN, key_id=OTHER_CLUSTERSET.key_id))

    return [
        ("ECDSA P-384", head, record, "good"),
        ("ECDSA P-256", mesa, mesa_record, "good"),
        ("a flipped bit of the root", flipped, record, "bad_signature"),
        ("another count", replace(head, count=4), record, "bad_signature"),
        ("no signature", head.signed(b""), record, "bad_signature"),
        ("a record of another origin", head, other, "unknown_key"),
        ("a record of another key", head, replace(mesa_record, origin=_ORIGIN), "unknown_key"),
        ("a key id that is not the leaf's", head, exchanged, "unknown_key"),
        ("a certificate cut short", *_truncated_certificate(), "untrusted_chain"),
        ("another cluster's certificate", stolen, taken, "identity_mismatch"),
        ("another clusterset", elsewhere, OTHER_CLUSTERSET.record, "identity_mismatch"),
    ]


def _validity_cases() -> list[tuple[str, int, str]]:
    """Return the outcomes of verifying a valid head at other times."""
    return [
        ("a day before the certificate", START - DAY, "good"),
        ("more than a day before it", START - DAY - SECOND, "certificate_not_valid"),
        ("a day after its end", END + DAY, "good"),
        ("more than a day after it", END + DAY + SECOND, "certificate_ended"),
    ]


def _truncated_certificate() -> tuple[Head, m.Record]:
    writer = Writer("fjord", FJORD.key, FJORD.leaf[:-1])
    return writer.signed(replace(_PLAIN, key_id=writer.key_id)), writer.record


def verification() -> Json:
    """Return heads with their records, and the outcome of verifying each at a given time."""
    judged = [
        (name, head, record, AT, outcome) for name, head, record, outcome in _verification_cases()
    ]
    judged += [(name, *judged[0][1:3], now, outcome) for name, now, outcome in _validity_cases()]
    return {
        "about": "protocol.md section 5: the rule of verification, against one root",
        "clusterset": CLUSTERSET,
        "root_hex": ROOT.hex(),
        "cases": [
            {
                "name": name,
                "head": to_notation(items_of(head)),
                "record": _record(record),
                "now": str(now),
                "outcome": outcome,
            }
            for name, head, record, now, outcome in judged
        ],
    }


_HEAD = FJORD.signed(_PLAIN)
_ENTRY = (pack([3, "fjord"]), AT, 0, pack(["eu", "uid", "0.1.0"]))
_HELLO = m.Hello(0, "vectors", "fjord", "instance-1", "uid-1", "0.1.0", 1 << 20)
MESSAGES: dict[str, m.Message] = {
    "Hello": _HELLO,
    "Record": FJORD.record,
    "Heads": m.Heads(
        (
            m.Advert(_ORIGIN, Version(1, AT), 0, _PLAIN.root[:8]),
            m.Advert("mesa", Version(300, 1), 1, b""),
        )
    ),
    "Heads of a relay": m.Heads(
        (m.Advert(_ORIGIN, Version(1, AT), 0, _PLAIN.root[:8], m.Reach(Version(1, AT - 1), 40)),)
    ),
    "Heads without any": m.Heads(()),
    "Want": m.Want(_ORIGIN, Version(1, AT)),
    "Want of a snapshot": m.Want(_ORIGIN, Version(0, 0), snapshot=True),
    "Stop": m.Stop(_ORIGIN),
    "Transfer, a chunk": m.Transfer(_ORIGIN, 1, False, AT - 1, AT, (_ENTRY,), None),  # noqa: FBT003
    "Transfer, the head alone": m.Transfer(_ORIGIN, 1, False, AT, AT, (), _HEAD),  # noqa: FBT003
    "Transfer, a snapshot": m.Transfer(_ORIGIN, 1, True, 0, AT, (_ENTRY,), _HEAD),  # noqa: FBT003
    "Beat, the first": m.Beat(AT, 0, 0, bytes(8)),
    "Beat with a digest of no bytes": m.Beat(1, 0, 0, b""),
    "Beat": m.Beat(AT + 9, AT - 9, 2**63 - 1, bytes(range(8))),
    "Decided": m.Decided(pack([4, "fjord", "member", "mesa", "", ""]), pack(["admitted"])),
    "Question": m.Question(7, "status"),
    "Answer": m.Answer(7, 200, b"{}\n"),
    "Reject": m.Reject("too_large", "a frame of 2000000 bytes exceeds 1048576"),
}


def _items_of_advert(advert: m.Advert) -> list[object]:
    items = [advert.origin, *advert.version, advert.floor, advert.mark]
    reach = advert.reach
    return items if reach is None else [*items, [*reach.version, reach.clusters]]


def fields_of(message: m.Message) -> list[object]:  # noqa: PLR0911 - one per message type
    """Return a message's fields in wire order, without its type."""
    match message:
        case m.Record(origin, key_id, chain):
            return [origin, key_id, list(chain)]
        case m.Heads(adverts):
            return [[_items_of_advert(advert) for advert in adverts]]
        case m.Want(origin, version, snapshot):
            return [origin, *version, snapshot]
        case m.Stop(origin):
            return [origin]
        case m.Transfer():
            head = None if message.head is None else items_of(message.head)
            rows = [list(entry) for entry in message.entries]
            bounds = [message.epoch, message.snapshot, message.start, message.to]
            return [message.origin, *bounds, rows, head]
        case m.Hello():
            fields = [getattr(message, name) for name in message.__slots__]
            while fields[-1] is False:
                fields.pop()
            return fields
    return [getattr(message, name) for name in message.__slots__]


def frames() -> Json:
    """Return messages with their frames, and alternative encodings of the same messages."""
    stop = to_notation(["fjord"])
    advert = to_notation([[["a", 1, 2, 0, b""]]])
    tolerated = [
        ("appended fields", "Stop", stop, "9405a5666a6f7264ca0000000092c0c2"),
        ("lengths and integers not shortest", "Stop", stop, "dc0002cd0005da0005666a6f7264"),
        ("an advert with appended fields", "Heads", advert, "92039198a161010200c400c001c0"),
        ("an advert with an appended nil", "Heads", advert, "92039196a161010200c400c0"),
    ]
    rows = [
        {"name": name, "message": kind, "fields": fields, "hex": "01" + text}
        for name, kind, fields, text in tolerated
    ]
    return {
        "about": "protocol.md section 7: fields in wire order; written and read, then only read",
        "cases": [
            {
                "name": name,
                "message": type(message).__name__,
                "fields": to_notation(fields_of(message)),
                "hex": encode(message).hex(),
            }
            for name, message in MESSAGES.items()
        ],
        "read_only": rows,
        "unknown": [
            {"type": 90, "hex": "01915a"},
            {"type": 99, "hex": "01936392c0ca00000000a0"},
            {"type": 2**31, "hex": "0191ce80000000"},
        ],
    }


def summaries() -> Json:
    """Digests over all heads, and clock measurements."""
    rows = [
        [head.origin, *head.version, head.floor, head.count, head.root]
        for _, head in HEADS.values()
        if head.origin == "mesa"
    ] + [["a", 1, 1, 0, 0, bytes(32)], ["fjord", 5, AT, 1, 2, b"\xff" * 32]]
    cases = [rows[:count] for count in range(len(rows) + 1)]
    times = [(0, 0, 0, 0), (100, 1150, 1250, 400), (100, 90, 95, 100), (5, 1, 1, 6), (9, 9, 30, 12)]
    return {
        "about": "protocol.md section 9: digest of all heads, and round trip and offset in ns",
        "digests": [
            {
                "heads": to_notation(case),
                "hex": blake2b(pack(sorted(case)), digest_size=8).hexdigest(),
            }
            for case in cases
        ],
        "exchanges": [
            {"times": list(four), "round_trip": found.rtt_ns, "offset": found.offset_ns}
            for four in times
            for found in [exchange(*four)]
        ],
    }
