"""Verification of a snapshot file detects every kind of corruption and accepts intact files."""

import copy
import time
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from clusters.model import Endpoint
from crdt import Entry, pack
from crdt.entries import ADD, NIL, REMOVE, entry_bytes
from replicator.cli.files.verify import Verdict, verify
from replicator.formats.snapshot import OriginSnapshot, entry_json, parse
from replicator.gossip.origins.decisions import Decision, Subject
from replicator.gossip.origins.elements import endpoint_element, endpoint_value
from replicator.gossip.protocol import codec
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.signatures import CertificateSigner, Verifier, der, key_id_of
from replicator.gossip.transport.certificate_authority import Issued, issue_operator
from tests.replicator.reports.api.signed_snapshots import (
    CART,
    HTTP,
    STAMP,
    SignedClusterset,
    entries_of,
    fjord_entries,
    head_of,
    mesa_entries,
    origin,
    reread,
    signed,
    signed_again,
    stamped,
    with_head,
)
from tests.support.certificates import authority, pair

Json = dict[str, Any]
FLEET = SignedClusterset()


@pytest.fixture(scope="module")
def fleet() -> SignedClusterset:
    return FLEET


@pytest.fixture
def document(fleet: SignedClusterset) -> Json:
    return fleet.document()


def verdicts_of(document: Json, verifier: Verifier | None = None) -> list[Verdict]:
    return verify(parse(document), verifier or FLEET.trust())


def codes(document: Json, verifier: Verifier | None = None) -> dict[str, list[str]]:
    """Return the problem codes of each origin that has problems."""
    return {
        verdict.cluster: [problem.code for problem in verdict.problems]
        for verdict in verdicts_of(document, verifier)
        if not verdict.good
    }


# ---- valid files ---------------------------------------------------------------------------------


def test_exported_snapshot_verifies_as_trusted(fleet: SignedClusterset, document: Json) -> None:
    verdicts = verdicts_of(document, fleet.trust())
    assert verdicts == [
        Verdict("fjord", len(fjord_entries()), "trusted"),
        Verdict("mesa", len(mesa_entries()), "trusted"),
        Verdict("tundra", 0, "trusted"),
    ]
    assert all(verdict.good for verdict in verdicts)


def test_verification_does_not_modify_the_document(fleet: SignedClusterset, document: Json) -> None:
    before = copy.deepcopy(document)
    verdicts_of(document, fleet.trust())
    assert document == before


def test_order_of_entries_items_and_origins_does_not_affect_verification(
    fleet: SignedClusterset, document: Json
) -> None:
    for name in ("entries", "items", "origins"):
        document[name].reverse()
    verdicts = verdicts_of(document, fleet.trust())
    assert [verdict.cluster for verdict in verdicts] == ["tundra", "mesa", "fjord"]
    assert all(verdict.good for verdict in verdicts)


def test_verdict_json_lists_the_origin_and_its_problems(document: Json) -> None:
    origin(document, "mesa")["count"] = 4
    good, bad, _ = (verdict.to_json() for verdict in verdicts_of(document))
    assert good == {
        "cluster": "fjord",
        "entries": 10,
        "good": True,
        "problems": [],
        "signature": "trusted",
    }
    message = "count does not match the signed head"
    assert bad["problems"] == [{"code": "readable_differs", "message": message}]
    assert bad["good"] is False


def test_snapshot_without_origins_fails() -> None:
    names = {"clusterset": "prod", "trust_domain": "prod", "cluster": "mesa"}
    empty = {"format": "replicator.snapshot/1", **names}
    lists: Json = {"entries": [], "items": [], "origins": []}
    (verdict,) = verdicts_of({**empty, **lists, "taken_at": "now"})
    assert [problem.code for problem in verdict.problems] == ["no_head"]


def test_head_signed_with_a_p384_key_verifies(fleet: SignedClusterset) -> None:
    key = ec.generate_private_key(ec.SECP384R1())
    state = signed(_certified(fleet, key), "mesa", mesa_entries())
    assert codes(fleet.document(mesa=state)) == {}


def _certified(fleet: SignedClusterset, key: Any) -> Issued:
    """The certificate of mesa for another key."""
    old = fleet.pairs["mesa"].certificate
    builder = x509.CertificateBuilder(
        subject_name=old.subject,
        issuer_name=old.issuer,
        public_key=key.public_key(),
        serial_number=7,
        not_valid_before=old.not_valid_before_utc,
        not_valid_after=old.not_valid_after_utc,
        extensions=list(old.extensions),
    )
    return Issued(builder.sign(fleet.authority.key, old.signature_hash_algorithm), key)  # type: ignore[arg-type]  # of a good certificate


# ---- flipped bits --------------------------------------------------------------------------------


def only(document: Json, cluster: str) -> Json:
    """Return the part of a document that belongs to one cluster."""
    return {
        **document,
        "origins": [origin(document, cluster)],
        "entries": entries_of(document, cluster),
        "items": [row for row in document["items"] if row["tag"].startswith(f"{cluster}:")],
    }


@pytest.mark.extended
@pytest.mark.parametrize("number", range(3))
def test_flipped_bit_in_an_entry_is_detected(document: Json, number: int) -> None:
    part = only(document, "mesa")
    assert codes(part) == {}
    row = part["entries"][number]
    raw = b64decode(row["raw"])
    for bit in range(0, 8 * len(raw), 3):
        row["raw"] = b64encode(flipped(raw, bit)).decode()
        assert codes(part), f"bit {bit} of {row['element']}"


def flipped(data: bytes, bit: int) -> bytes:
    """``data`` with one bit changed."""
    changed = bytearray(data)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


@pytest.mark.extended
def test_flipped_bit_in_a_head_is_detected(document: Json) -> None:
    part = only(document, "tundra") | {"cluster": "tundra"}
    head = b64decode(origin(part, "tundra")["head"])
    for bit in range(8 * len(head)):
        found = codes(with_head(part, "tundra", flipped(head, bit)))
        assert list(found) == ["tundra"], f"bit {bit}"


def test_flipped_bit_in_a_certificate_is_detected_without_a_bundle(
    fleet: SignedClusterset, document: Json
) -> None:
    der = fleet.states["mesa"].record.chain[0]
    part = only(document, "mesa")
    for bit in range(0, 8 * len(der), 41):
        origin(part, "mesa")["record"]["chain"] = [pem(flipped(der, bit))]
        assert list(codes(part)) == ["mesa"], f"bit {bit}"


def pem(der: bytes) -> str:
    """Wrap arbitrary bytes as a PEM certificate."""
    text = b64encode(der).decode()
    return f"-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"count": 4}, "count_differs"),
        ({"root": b"\x01" * 32}, "root_differs"),
        ({"stamp": STAMP + 1}, "beyond_head"),
    ],
)
def test_signed_head_that_does_not_match_its_entries_is_detected(
    fleet: SignedClusterset, change: Json, code: str
) -> None:
    state = fleet.states["mesa"]
    wrong = signed_again(fleet.pairs["mesa"], state, replace(state.head, **change))
    assert codes(fleet.document(mesa=wrong), fleet.trust()) == {"mesa": [code]}


@pytest.mark.parametrize(
    ("change", "more"),
    [
        ({"count": 4}, ["readable_differs", "bad_signature", "count_differs"]),
        ({"root": b"\x01" * 32}, ["readable_differs", "bad_signature", "root_differs"]),
        ({"epoch": 2}, ["readable_differs", "bad_signature"]),
        ({"issued_at": 5}, ["bad_signature"]),
        ({"signature": b"nothing"}, ["bad_signature"]),
        ({"signature": b""}, ["bad_signature"]),
    ],
)
def test_modified_head_has_a_bad_signature(document: Json, change: Json, more: list[str]) -> None:
    head = replace(head_of(document, "mesa"), **change)
    found = codes(with_head(document, "mesa", codec.encode_head(head)))
    assert found == {"mesa": more}


# ---- signers -------------------------------------------------------------------------------------


def test_chain_from_an_untrusted_ca_is_detected(fleet: SignedClusterset) -> None:
    stranger = signed(pair(authority(), "mesa"), "mesa", mesa_entries())
    document = fleet.document(mesa=stranger)
    assert codes(document, fleet.trust()) == {"mesa": ["untrusted_chain"]}
    assert [verdict.signature for verdict in verdicts_of(document, fleet.trust())][1] == "bad"


def test_head_signed_with_another_clusters_certificate_is_detected(fleet: SignedClusterset) -> None:
    forged = signed(fleet.pairs["fjord"], "mesa", mesa_entries())
    document = fleet.document(mesa=forged)
    assert codes(document, fleet.trust()) == {"mesa": ["identity_mismatch"]}


def test_record_of_another_cluster_is_detected_with_or_without_a_bundle(
    fleet: SignedClusterset, document: Json
) -> None:
    origin(document, "mesa")["record"] = copy.deepcopy(origin(document, "fjord")["record"])
    assert codes(document) == {"mesa": ["unknown_key"]}
    assert codes(document, fleet.trust()) == {"mesa": ["unknown_key"]}


def test_key_id_that_does_not_match_the_certificate_is_detected(document: Json) -> None:
    origin(document, "mesa")["record"]["key_id"] = "00" * 16
    assert codes(document) == {"mesa": ["unknown_key"]}


def test_replaced_certificate_under_the_old_key_id_is_detected(
    fleet: SignedClusterset, document: Json
) -> None:
    other = pair(fleet.authority, "mesa").certificate
    row = origin(document, "mesa")["record"]
    row["chain"] = [other.public_bytes(Encoding.PEM).decode()]
    assert codes(document) == {"mesa": ["unknown_key"]}


def test_snapshot_of_another_clusterset_is_not_trusted(
    fleet: SignedClusterset, document: Json
) -> None:
    found = codes(document, fleet.trust("staging"))
    assert found == {name: ["identity_mismatch"] for name in ("fjord", "mesa", "tundra")}


def test_key_on_an_unknown_curve_is_reported_as_an_untrusted_chain(fleet: SignedClusterset) -> None:
    der = fleet.states["mesa"].record.chain[0]
    known, unknown = bytes.fromhex("2a8648ce3d030107"), bytes.fromhex("2a8648ce3d03017f")
    assert known in der
    document = _with_certificate(fleet, der.replace(known, unknown))
    assert codes(document) == {"mesa": ["untrusted_chain"]}
    assert codes(document, fleet.trust()) == {"mesa": ["untrusted_chain"]}


def _with_certificate(fleet: SignedClusterset, der: bytes) -> Json:
    """Return the document with mesa's head under a certificate that did not sign it."""
    state = fleet.states["mesa"]
    head = replace(state.head, key_id=key_id_of(der))
    record = Record(head.origin, head.key_id, (der,))
    return fleet.document(mesa=OriginSnapshot(head, record, state.entries))


# ---- heads and records that cannot be read -------------------------------------------------------


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("head", "no base64!"),
        ("head", "ä"),
        ("head", ""),
        ("head", "wA=="),
        ("head", b64encode(b"\x91\x01").decode()),
    ],
)
def test_unparsable_head_is_reported_as_bad_head(document: Json, field: str, value: str) -> None:
    origin(document, "mesa")[field] = value
    verdict = verdicts_of(document)[1]
    assert [problem.code for problem in verdict.problems] == ["bad_head"]
    assert (verdict.signature, verdict.entries) == ("unread", 3)


@pytest.mark.parametrize(
    "change", [{"key_id": "xyz"}, {"chain": ["no PEM"]}, {"chain": ["\ud800"]}]
)
def test_unparsable_record_is_reported_as_bad_head(document: Json, change: Json) -> None:
    origin(document, "mesa")["record"].update(change)
    assert codes(document) == {"mesa": ["bad_head"]}


@pytest.mark.parametrize("change", [{"cluster": "Mesa!"}, {"cluster": "delta"}])
def test_renamed_origin_is_reported_as_wrong_origin(document: Json, change: Json) -> None:
    origin(document, "mesa").update(change)
    found = codes(document)
    assert "wrong_origin" in found[change.get("cluster", "mesa")]


def test_head_of_another_origin_is_reported_as_wrong_origin(document: Json) -> None:
    origin(document, "mesa")["head"] = origin(document, "tundra")["head"]
    origin(document, "mesa")["record"] = origin(document, "tundra")["record"]
    assert codes(document) == {
        "mesa": ["wrong_origin", "beyond_head", "count_differs", "root_differs"]
    }


# ---- missing, repeated and foreign entries -------------------------------------------------------


def test_missing_entry_changes_the_count_and_root(fleet: SignedClusterset, document: Json) -> None:
    gone = next(row for row in entries_of(document, "fjord") if row["op"] == "remove")
    document["entries"].remove(gone)
    assert codes(document, fleet.trust()) == {"fjord": ["count_differs", "root_differs"]}


def test_origin_with_all_entries_missing_is_detected(document: Json) -> None:
    document["entries"] = entries_of(document, "fjord")
    document["items"] = [row for row in document["items"] if row["tag"].startswith("fjord:")]
    assert codes(document) == {"mesa": ["count_differs", "root_differs"]}


def test_entries_without_their_origin_are_reported_as_no_head(document: Json) -> None:
    document["origins"].remove(origin(document, "mesa"))
    found = verdicts_of(document)
    assert found[2].to_json()["problems"] == [
        {"code": "no_head", "message": "3 entries without a signed head"}
    ]
    assert (found[2].cluster, found[2].signature, found[2].entries) == ("mesa", "unread", 3)
    assert [problem.code for problem in found[3].problems] == ["readable_differs"]


def add_unsigned_entry(
    document: Json, element: bytes, value: bytes, stamp: int = STAMP + 1
) -> None:
    raw = b64encode(entry_bytes(element, stamp, ADD, value)).decode()
    row = {"element": ["endpoint", "mesa"], "op": "add", "tag": f"mesa:{stamp}", "value": None}
    document["entries"].append({**row, "raw": raw})


def test_extra_entry_changes_the_count_and_root(document: Json) -> None:
    endpoint = Endpoint("10.66.6.6", HTTP)
    add_unsigned_entry(document, endpoint_element("mesa", CART, endpoint), endpoint_value(endpoint))
    found = codes(document)
    assert found["mesa"] == ["readable_differs", "count_differs", "root_differs"]


def test_entry_newer_than_the_head_is_reported_as_beyond_head(document: Json) -> None:
    endpoint = Endpoint("10.66.6.6", HTTP)
    element = endpoint_element("mesa", CART, endpoint)
    add_unsigned_entry(document, element, endpoint_value(endpoint), STAMP + 99)
    assert "beyond_head" in codes(document)["mesa"]


def test_duplicate_entry_is_reported_as_repeated(document: Json) -> None:
    document["entries"].append(entries_of(document, "mesa")[1])
    assert codes(document) == {"mesa": ["repeated"]}


def test_duplicate_origin_is_reported_as_repeated(document: Json) -> None:
    document["origins"].append(origin(document, "tundra"))
    assert codes(document) == {"tundra": ["repeated"]}


# ---- invalid entries -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("entry", "code"),
    [
        ((pack([2, "mesa"]), STAMP, ADD, pack([None, {}])), "bad_entry"),
        ((pack([2, "mesa", 1, 2]), STAMP, ADD, pack([None, {}])), "bad_entry"),
        ((pack([2, "mesa", "a", "b"]), STAMP, ADD, pack([None, []])), "bad_entry"),
        ((pack([1, "mesa", "a", "b", 4, None]), STAMP, ADD, pack([7] + 4 * [None])), "bad_entry"),
        ((pack([1, "mesa", "a", "b", "::1", None]), STAMP, ADD, NIL), "bad_entry"),
        ((pack([3, "mesa"]), STAMP, ADD, pack(["eu"])), "bad_entry"),
        ((pack([9, "mesa"]), STAMP, REMOVE, pack(1)), "bad_entry"),
        ((pack([9, "mesa"]), STAMP, ADD, pack("x" * 70_000)), "too_large"),
        ((pack(["9", "mesa"]), STAMP, ADD, NIL), "bad_entry"),
    ],
)
def test_entry_that_violates_the_schema_is_detected_even_if_signed(
    fleet: SignedClusterset, entry: Entry, code: str
) -> None:
    document = fleet.document()
    rows = [*stamped([]), entry]
    state = signed(fleet.pairs["mesa"], "mesa", rows)
    other = fleet.document(mesa=OriginSnapshot(state.head, state.record, []))
    document["origins"] = other["origins"]
    document["entries"] = entries_of(document, "fjord")
    raw = b64encode(entry_bytes(*entry)).decode()
    document["entries"].append({"element": ["export", "mesa"], "raw": raw})
    assert codes(document, fleet.trust()) == {"mesa": [code]}


@pytest.mark.parametrize(
    ("raw", "said"),
    [
        (b"\xc1", "not a base64-encoded"),
        (b"\x01", "canonical"),
        (b"\x94\x90\x01\x00\xc0", "does not identify a cluster"),
        (entry_bytes(pack([9]), 1, ADD, NIL), "does not identify a cluster"),
        (entry_bytes(pack([9, 5]), 1, ADD, NIL), "does not identify a cluster"),
        (entry_bytes(pack([9, "Mesa!"]), 1, ADD, NIL), "does not identify a cluster"),
        (entry_bytes(pack([9, "mesa"]), -1, ADD, NIL), "canonical"),
        (entry_bytes(pack([9, "mesa"]), 2**63, ADD, NIL), "canonical"),
        (entry_bytes(pack([9, "mesa"]), 1, 2, NIL), "canonical"),
        (entry_bytes(pack([9, "mesa"]), 1, ADD, b"\xcc\x01"), "canonical"),
    ],
)
def test_unparsable_entry_is_attributed_to_the_cluster_it_names(
    document: Json, raw: bytes, said: str
) -> None:
    document["entries"].append({"element": ["export", "mesa"], "raw": b64encode(raw).decode()})
    found = {verdict.cluster: verdict.problems for verdict in verdicts_of(document)}
    assert [problem.code for problem in found["mesa"]] == ["bad_entry"]
    index = len(document["entries"]) - 1
    assert found["mesa"][0].message.startswith(f"entries[{index}]: ")
    assert said in found["mesa"][0].message


@pytest.mark.parametrize("element", [None, [], ["export"], ["export", 5], "mesa"])
def test_unparsable_entry_without_a_cluster_is_attributed_to_the_file(
    document: Json, element: object
) -> None:
    document["entries"].append({"element": element, "raw": "?"})
    assert codes(document) == {"": ["bad_entry"]}


# ---- human-readable fields -----------------------------------------------------------------------


def _entry_row(document: Json) -> Json:
    return next(row for row in document["entries"] if row["tag"] == f"fjord:{STAMP + 1}")


@pytest.mark.parametrize(
    ("path", "value"),
    [
        (("tag",), f"fjord:{STAMP + 2}"),
        (("op",), "remove"),
        (("element",), ["endpoint", "fjord", "shop", "cart", "10.20.1.5", None]),
        (("element", 4), "10.20.1.5"),
        (("value", "ready"), False),
        (("value", "ready"), 1),
        (("value", "zone"), None),
        (("value", "more"), None),
        (("value",), None),
    ],
)
def test_readable_entry_field_that_differs_from_the_raw_bytes_is_detected(
    document: Json, path: tuple[str | int, ...], value: object
) -> None:
    holder: Any = _entry_row(document)
    for step in path[:-1]:
        holder = holder[step]
    holder[path[-1]] = value
    found = verdicts_of(document)[0].problems
    assert [problem.code for problem in found] == ["readable_differs"]
    index = document["entries"].index(_entry_row(document)) if path[0] != "tag" else 1
    assert found[0].message == f"entries[{index}]: {path[0]} does not match the raw bytes"


@pytest.mark.parametrize("name", ["element", "op", "tag", "value"])
def test_missing_readable_entry_field_is_detected(document: Json, name: str) -> None:
    del entries_of(document, "mesa")[0][name]
    assert codes(document)["mesa"] == ["readable_differs"]


def test_non_canonical_base64_in_an_entry_is_detected(document: Json) -> None:
    row = next(row for row in document["entries"] if row["raw"].endswith("="))
    padding = row["raw"].count("=")
    body = row["raw"].rstrip("=")
    row["raw"] = body[:-1] + chr(ord(body[-1]) + 1) + "=" * padding
    assert list(codes(document).values()) == [["readable_differs"]]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("count", 4),
        ("count", None),
        ("epoch", "2"),
        ("epoch", 1),
        ("floor", "1"),
        ("root", "00" * 32),
        ("stamp", f"mesa:{STAMP}"),
    ],
)
def test_origin_field_that_differs_from_the_signed_head_is_detected(
    document: Json, name: str, value: object
) -> None:
    origin(document, "mesa")[name] = value
    verdict = verdicts_of(document)[1]
    assert [problem.message for problem in verdict.problems] == [
        f"{name} does not match the signed head"
    ]


def _drop(items: list[Json]) -> None:
    items.pop()


def _repeat(items: list[Json]) -> None:
    items.append(items[0])


def _more(items: list[Json]) -> None:
    items[0]["more"] = None


def _unready(items: list[Json]) -> None:
    items[0]["ready"] = False


def _number(items: list[Json]) -> None:
    items[0]["ready"] = 1


def _port(items: list[Json]) -> None:
    items[0]["ports"][0]["port"] = 8081


@pytest.mark.parametrize("edit", [_drop, _repeat, _more, _unready, _number, _port])
def test_items_that_differ_from_the_visible_entries_are_detected(
    document: Json, edit: Callable[[list[Json]], None]
) -> None:
    edit(document["items"])
    last = verdicts_of(document)[-1]
    assert (last.cluster, last.entries) == ("", len(document["items"]))
    assert "do not match the visible entries (4)" in last.problems[0].message
    assert codes(document) == {"": ["readable_differs"]}


def test_unparsable_origin_does_not_also_report_its_items(
    document: Json,
) -> None:
    origin(document, "mesa")["head"] = "?"
    assert list(codes(document)) == ["mesa"]


def test_key_order_in_items_does_not_affect_verification(document: Json) -> None:
    document["items"] = [dict(reversed(item.items())) for item in document["items"]]
    assert codes(reread(document)) == {}


@pytest.mark.parametrize(("reason", "expected"), [("", {}), ("edited", {"": ["bad_entry"]})])
def test_a_kept_decision_must_match_its_operators_signature(document, reason, expected):
    now = datetime.now(UTC)
    operator = issue_operator(FLEET.authority, "kim", now)
    signer = CertificateSigner(operator.key, [der(operator.certificate)])
    decision = Decision("drain", Subject("mesa"), "drained", 1, "kim", time.time_ns(), 0).signed(
        signer
    )
    stated = replace(decision, reason=reason)
    document["kept_decisions"] = [entry_json((stated.element("gone"), STAMP, ADD, stated.value))]
    assert codes(document) == expected
