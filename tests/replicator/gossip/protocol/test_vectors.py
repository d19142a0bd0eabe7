"""The published test vectors, checked against the product and an independent decoder.

:mod:`tests.replicator.gossip.protocol.vector_reader` and ``vector_receiver`` follow ``protocol.md``
and share no code with the product, which shows that the page is a sufficient specification.
"""

import ast
import json
from collections.abc import Callable
from hashlib import blake2b
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256

from crdt import (
    Base,
    Entry,
    Head,
    MerkleDigest,
    OriginSet,
    Stamp,
    StampClock,
    StampError,
    Version,
    pack,
)
from crdt.digest import entry_digest, key_hash
from crdt.entries import entry_bytes
from replicator.errors import ProtocolError
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.schema import check_entry
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, decode_head, encode, encode_head
from replicator.gossip.protocol.signatures import TrustStore
from replicator.gossip.replication.clocks import exchange
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.session import Self
from testbed.signers import FakeSigner, FakeVerifier
from tests.data.vectors import generate, wire
from tests.data.vectors.notation import Json, bytes_of, value_of
from tests.replicator.gossip.protocol import vector_reader as reader
from tests.replicator.gossip.protocol.vector_receiver import Receiver

ROOT = Path(__file__).parents[4]
FILES: dict[str, Json] = {
    name: json.loads((generate.FOLDER / name).read_text("utf-8")) for name in generate.GENERATORS
}


def cases(name: str, part: str = "cases") -> list[Any]:
    """Return each case of a vector file as a named test parameter."""
    rows = FILES[f"{name}.json"][part]
    return [
        pytest.param(row, id=str(row.get("name", at)) if isinstance(row, dict) else str(at))
        for at, row in enumerate(rows)
    ]


def head_of(items: list[Any]) -> Head:
    """A head from its eleven items."""
    base = None if items[2] is None else Base(*items[2])
    return Head(items[0], items[1], base, *items[3:])


def advert_of(items: list[Any]) -> m.Advert:
    """An advert from its items, of which those after the fifth may be missing."""
    sixth = items[5] if items[5:] else None
    reach = None if sixth is None else m.Reach(Version(*sixth[:2]), sixth[2])
    return m.Advert(items[0], Version(*items[1:3]), *items[3:5], reach)


def entries_of(rows: list[Any]) -> tuple[Entry, ...]:
    """Entries from their items."""
    return tuple((row[0], row[1], row[2], row[3]) for row in rows)


def message_of(name: str, fields: list[Any]) -> m.Message:
    """A message from its name and fields."""
    match name:
        case "Record":
            return m.Record(fields[0], fields[1], tuple(fields[2]))
        case "Heads":
            return m.Heads(tuple(map(advert_of, fields[0])))
        case "Want":
            return m.Want(fields[0], Version(*fields[1:3]), fields[3])
        case "Stop":
            return m.Stop(*fields)
        case "Transfer":
            head = None if fields[6] is None else head_of(fields[6])
            epoch, snapshot, start, to = fields[1:5]
            entries = entries_of(fields[5])
            return m.Transfer(fields[0], epoch, snapshot, start, to, entries, head)
    makers: dict[str, Callable[..., m.Message]]
    makers = {
        kind.__name__: kind for kind in (m.Hello, m.Beat, m.Reject, m.Decided, m.Question, m.Answer)
    }
    return makers[name](*fields)


# ---- the files ----------------------------------------------------------------------------------


@pytest.mark.parametrize("name", generate.GENERATORS)
def test_vector_files_match_their_generator(name: str) -> None:
    made = generate.text_of(generate.GENERATORS[name]())
    assert (generate.FOLDER / name).read_text("utf-8") == made
    assert json.loads(made) == FILES[name]


@pytest.mark.parametrize("name", ["vector_reader", "vector_receiver"])
def test_independent_decoder_imports_no_product_code(name: str) -> None:
    tree = ast.parse((Path(__file__).parent / f"{name}.py").read_text("utf-8"))
    found = {
        part
        for node in ast.walk(tree)
        if isinstance(node, ast.Import | ast.ImportFrom)
        for part in (
            [a.name for a in node.names] if isinstance(node, ast.Import) else [node.module]
        )
    }
    known = {
        "collections.abc",
        "dataclasses",
        "hashlib",
        "struct",
        "sys",
        "typing",
        "zlib",
    }
    assert found - known <= {"tests.replicator.gossip.protocol.vector_reader"}


# ---- values, stamps, entries, digests -----------------------------------------------------------


@pytest.mark.parametrize("case", cases("canonical"))
def test_canonical_encoding_matches_the_vectors(case: Json) -> None:
    value = value_of(case["value"])
    assert pack(value).hex() == case["hex"]
    assert reader.pack(value).hex() == case["hex"]
    assert reader.Reader(bytes.fromhex(case["hex"]), maps=True).whole() == value


def test_stamp_parsing_and_ordering_match_the_vectors() -> None:
    found = FILES["stamps.json"]
    for text, cluster, nanotime in found["good"]:
        assert Stamp.parse(text) == Stamp(value_of(nanotime), cluster)
        assert str(Stamp(value_of(nanotime), cluster)) == text
    for text, code in found["refused"]:
        with pytest.raises(StampError) as caught:
            Stamp.parse(text)
        assert caught.value.code == code
    assert all(Stamp.parse(a) < Stamp.parse(b) for a, b in pairwise(found["ascending"]))


@pytest.mark.covers("P4")
@pytest.mark.parametrize("case", cases("entries"))
def test_entry_bytes_and_digest_match_the_vectors(case: Json) -> None:
    element, value = pack(value_of(case["element"])), pack(value_of(case["value"]))
    stamp, op = value_of(case["stamp"]), case["op"]
    assert (element.hex(), value.hex()) == (case["element_hex"], case["value_hex"])
    check_entry("fjord", element, op, value)
    data = entry_bytes(element, stamp, op, value)
    assert data.hex() == case["entry_hex"] == reader.entry_bytes(element, stamp, op, value).hex()
    assert (key_hash(element) + entry_digest(data)).hex() == case["record_hex"]
    assert reader.record(element, stamp, op, value).hex() == case["record_hex"]


@pytest.mark.parametrize("case", cases("entries", "refused") + cases("entries", "edges"))
def test_entry_validation_matches_the_vectors(case: Json) -> None:
    element, value = bytes_of(case["element"]), bytes_of(case["value"])
    if "code" not in case:
        check_entry("fjord", element, case["op"], value)
        return
    with pytest.raises(ProtocolError) as caught:
        check_entry("fjord", element, case["op"], value)
    assert caught.value.code == case["code"]


def by_rule(rule: str, count: int) -> list[bytes]:
    """Build the digest records that a vector describes, with the independent decoder."""
    if rule == "same key":
        return [b"\x5a" * 8 + n.to_bytes(16, "big") for n in range(1, count + 1)]
    found = []
    for n in range(1, count + 1):
        address = f"10.0.{n // 250}.{n % 250 + 1}"
        element = reader.pack([1, "fjord", "shop", f"svc-{n % 50}", address, None])
        gone = n % 10 == 0
        value = reader.pack(None if gone else [n % 8, None, None, None, None])
        found.append(reader.record(element, 1000 + n, int(gone), value))
    return found


@pytest.mark.parametrize("case", cases("digests"))
def test_merkle_root_matches_the_vectors(case: Json) -> None:
    records = by_rule(case["rule"], case["count"])
    assert reader.root(records).hex() == case["root"]
    assert MerkleDigest(records).root().hex() == case["root"]


# ---- heads --------------------------------------------------------------------------------------


@pytest.mark.parametrize("case", cases("heads"))
def test_head_encoding_and_signature_match_the_vectors(case: Json) -> None:
    items = value_of(case["items"])
    head = head_of(items)
    assert head.canonical().hex() == case["signed_hex"] == reader.signed_bytes(items).hex()
    assert encode_head(head).hex() == case["encoded_hex"] == reader.pack(items).hex()
    assert decode_head(bytes.fromhex(case["encoded_hex"])) == head
    key = FILES["heads.json"]["keys"][head.origin]
    data = bytes.fromhex(case["signed_hex"])
    curve = {"ECDSA P-256": ec.SECP256R1(), "ECDSA P-384": ec.SECP384R1()}[key["kind"]]
    public = ec.derive_private_key(int(key["private_number"]), curve).public_key()
    public.verify(head.signature, data, ec.ECDSA(SHA256()))


@pytest.mark.covers("P39")
@pytest.mark.parametrize("case", cases("verification"))
def test_head_verification_matches_the_vectors(case: Json) -> None:
    found = FILES["verification.json"]
    root = x509.load_der_x509_certificate(bytes.fromhex(found["root_hex"]))
    head = head_of(value_of(case["head"]))
    record = message_of("Record", value_of(case["record"]))
    assert isinstance(record, m.Record)
    outcome = "good"
    try:
        TrustStore([root], found["clusterset"], lambda: int(case["now"])).verify(head, record)
    except ProtocolError as error:
        outcome = error.code
    assert outcome == case["outcome"]


# ---- frames -------------------------------------------------------------------------------------


@pytest.mark.covers("P3")
@pytest.mark.parametrize("case", cases("frames"))
def test_frame_encoding_and_decoding_match_the_vectors(case: Json) -> None:
    frame, fields = bytes.fromhex(case["hex"]), value_of(case["fields"])
    message = message_of(case["message"], fields)
    assert encode(message) == frame
    assert decode(frame) == message
    assert reader.read_frame(frame) == (case["message"], fields)


@pytest.mark.parametrize("case", cases("frames", "read_only"))
def test_alternative_frame_encoding_decodes_to_the_same_message(case: Json) -> None:
    frame = bytes.fromhex(case["hex"])
    message = message_of(case["message"], value_of(case["fields"]))
    assert decode(frame) == message
    assert encode(message) != frame
    name, fields = reader.read_frame(frame)
    assert message_of(str(name), fields) == message


@pytest.mark.parametrize("case", cases("frames", "unknown"))
def test_unknown_message_vectors_decode_as_unknown(case: Json) -> None:
    frame = bytes.fromhex(case["hex"])
    assert decode(frame) == m.Unknown(case["type"])
    assert reader.read_frame(frame) == (case["type"], [])


@pytest.mark.parametrize("case", cases("refused"))
def test_invalid_frame_vectors_are_rejected_with_their_codes(case: Json) -> None:
    frame = bytes_of(case)
    with pytest.raises(ProtocolError) as caught:
        decode(frame)
    assert caught.value.code == case["code"]
    with pytest.raises(reader.Refused) as again:
        reader.read_frame(frame)
    assert again.value.code == case["code"]


# ---- summaries ----------------------------------------------------------------------------------


def replica_of(rows: list[Any]) -> Replica:
    """A replica that has committed heads with these states and published none."""
    remotes = []
    for cluster, epoch, stamp, floor, count, root in rows:
        remote = RemoteOrigin(cluster)
        state = (stamp, floor, count, root)
        remote.head = Head(remote.origin, epoch, None, *state, 0, 0, b"")
        remotes.append(remote)
    own = OwnOrigin("me", FakeSigner("me"), epoch=1, clock=StampClock(), elements=OriginSet())
    me = Self("set", "me", "instance", "uid", "test")
    return Replica(me, own, FakeVerifier(), remotes, 0, written=dict)


@pytest.mark.parametrize("case", cases("summaries", "digests"))
def test_digest_of_all_heads_matches_the_vectors(case: Json) -> None:
    rows = value_of(case["heads"])
    assert replica_of(rows).announcements.digest().hex() == case["hex"]
    assert replica_of(rows[::-1]).announcements.digest().hex() == case["hex"]
    data = reader.pack(sorted(rows, key=lambda row: (row[0].encode(), row[1])))
    assert blake2b(data, digest_size=8).hexdigest() == case["hex"]


@pytest.mark.parametrize("case", cases("summaries", "exchanges"))
def test_rtt_and_clock_offset_match_the_vectors(case: Json) -> None:
    sent, theirs, answered, heard = case["times"]
    found = exchange(sent, theirs, answered, heard)
    assert (found.rtt_ns, found.offset_ns) == (case["round_trip"], case["offset"])
    assert max(0, (heard - sent) - (answered - theirs)) == case["round_trip"]
    assert ((theirs - sent) + (answered - heard)) // 2 == case["offset"]


# ---- histories ----------------------------------------------------------------------------------


@pytest.mark.covers("P15", "P21")
@pytest.mark.parametrize("case", cases("histories"))
def test_transfer_outcomes_match_the_vectors(case: Json) -> None:
    found = FILES["histories.json"]
    root = x509.load_der_x509_certificate(bytes.fromhex(found["root_certificate"]))
    trust = TrustStore([root], found["clusterset"], lambda: wire.AT)
    key_id, chain = found["record"]["key_id"], found["record"]["chain"]
    chain = tuple(map(bytes.fromhex, chain))
    record = m.Record("fjord", bytes.fromhex(key_id), chain)
    remote = RemoteOrigin(record.origin)
    for step in case["steps"]:
        chunk = decode(bytes.fromhex(step["hex"]))
        assert isinstance(chunk, m.Transfer)
        try:
            outcome = remote.take(chunk, trust, record).outcome.value
        except ProtocolError as error:
            outcome = error.code
        assert outcome == step["outcome"]
        assert remote.version == Version(step["epoch"], int(step["stamp"]))
        assert (len(remote.elements), remote.elements.root().hex()) == (step["count"], step["root"])


@pytest.mark.parametrize("case", cases("histories"))
def test_independent_receiver_outcomes_match_the_vectors(case: Json) -> None:
    leaf = bytes.fromhex(FILES["histories.json"]["record"]["chain"][0])
    key = x509.load_der_x509_certificate(leaf).public_key()
    assert isinstance(key, ec.EllipticCurvePublicKey)

    def genuine(signature: bytes, data: bytes) -> bool:
        try:
            key.verify(signature, data, ec.ECDSA(SHA256()))
        except InvalidSignature:
            return False
        return True

    receiver = Receiver(genuine)
    for step in case["steps"]:
        assert receiver.take(bytes.fromhex(step["hex"])) == step["outcome"]
        assert receiver.version == (step["epoch"], int(step["stamp"]))
        assert len(receiver.state) == step["count"]
        if receiver.head is not None:
            assert receiver.head[6].hex() == step["root"]


def test_protocol_page_names_the_vector_directory_and_no_file_is_stray() -> None:
    page = (ROOT / "docs" / "reference" / "protocol.md").read_text("utf-8")
    assert "`tests/data/vectors/`" in page
    assert {path.name for path in generate.FOLDER.glob("*.json")} == set(generate.GENERATORS)
