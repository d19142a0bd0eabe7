"""Verification of signed heads and decisions: signatures, chains, validity and identity."""

import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from ipaddress import ip_network

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from crdt import Base, Head
from replicator.errors import ProtocolError
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.signatures import (
    CertificateSigner,
    PrivateKey,
    Signed,
    TrustStore,
    der,
    key_id_of,
)
from replicator.gossip.transport.certificate_authority import Authority, Issued, issue_operator
from tests.support import certificates
from tests.support.certificates import CLUSTER, CLUSTERSET, names, now, pair, uri

HOUR_NS = 3600 * 1_000_000_000
ROOT = certificates.authority()
ISSUED = pair(ROOT)
ISSUES = x509.KeyUsage(*[position == 5 for position in range(9)])
IDENTITY = names(uri(f"spiffe://{CLUSTERSET}/cluster/{CLUSTER}"))


def ns(moment: datetime) -> int:
    """Unix nanoseconds."""
    return int(moment.timestamp()) * 1_000_000_000


def unsigned(key_id: bytes, issued_at: int | None = None) -> Head:
    """A head of fjord."""
    base = Base(1, 4, b"b" * 32)
    at = ns(now()) if issued_at is None else issued_at
    return Head(CLUSTER, 2, base, 9, 3, 7, b"r" * 32, at, at - 5, key_id)


def signed(
    issued: Issued, chain: Sequence[x509.Certificate] = (), issued_at: int | None = None
) -> tuple[Head, Record]:
    """A head signed with a certificate's key, and its record."""
    signer = CertificateSigner(issued.key, [der(issued.certificate), *map(der, chain)])
    head = unsigned(signer.key_id, issued_at)
    head = head.signed(signer.sign(head.canonical()))
    return head, Record(head.origin, signer.key_id, signer.chain)


def trust(
    *roots: Authority, clusterset: str = CLUSTERSET, at: datetime | None = None
) -> TrustStore:
    """Return a trust store with the given roots, whose clock reads ``at`` or the current time."""
    trusted = [root.certificate for root in roots or (ROOT,)]
    return TrustStore(trusted, clusterset, lambda: ns(at or now()))


def rejection_code(head: Head, record: Record, store: TrustStore | None = None) -> str | None:
    """Return the error code, or None if the head is accepted."""
    try:
        (store or trust()).verify(head, record)
    except ProtocolError as error:
        return error.code
    return None


def certificate(
    key: PrivateKey | ed25519.Ed25519PrivateKey,
    issuer: Authority,
    *extensions: tuple[x509.ExtensionType, bool],
) -> x509.Certificate:
    """A certificate for any key with any extensions."""
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "any")]))
        .issuer_name(issuer.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now() - timedelta(hours=1))
        .not_valid_after(now() + timedelta(days=1))
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key()),
            critical=False,
        )
    )
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    return builder.sign(issuer.key, SHA256())


def intermediate(
    issuer: Authority,
    *extensions: tuple[x509.ExtensionType, bool],
    path_length: int | None = None,
    key: PrivateKey | None = None,
) -> Authority:
    """Return an intermediate CA below ``issuer``."""
    key = key or certificates.new_key()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"below {path_length}")])
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now() - timedelta(hours=1))
        .not_valid_after(now() + timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=path_length), critical=True)
        .add_extension(ISSUES, critical=True)
    )
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    return Authority(issuer.trust_domain, builder.sign(issuer.key, SHA256()), key)


def leaf(issuer: Authority) -> Issued:
    """Return a certificate for fjord from ``issuer``."""
    key = certificates.new_key()
    return Issued(certificate(key, issuer, IDENTITY), key)


def unconstrained_root() -> Authority:
    """Return a root CA without a path length limit."""
    constraints = (x509.BasicConstraints(ca=True, path_length=None), True)
    return certificates.changed_authority(ROOT, instead=[constraints])


def test_head_signed_with_its_clusters_certificate_is_accepted() -> None:
    store = trust()  # the second verification uses the cached chain
    assert [rejection_code(*signed(ISSUED), store) for _ in range(2)] == [None, None]


KEYS: dict[str, PrivateKey] = {
    "RSA 2048": rsa.generate_private_key(65_537, 2048),
    "P-256": certificates.new_key(),
    "P-384": ec.generate_private_key(ec.SECP384R1()),
}


@pytest.mark.parametrize("above", KEYS)
@pytest.mark.parametrize("kind", KEYS)
def test_rsa_and_ecdsa_keys_can_sign_heads_and_certificates(kind: str, above: str) -> None:
    key, root = KEYS[kind], unconstrained_root()
    issuer = intermediate(root, key=KEYS[above])
    head, record = signed(Issued(certificate(key, issuer, IDENTITY), key), [issuer.certificate])
    trust(root).verify(head, record)
    assert rejection_code(head.signed(b"x" * 64), record, trust(root)) == "bad_signature"


@pytest.mark.parametrize(
    "key",
    [
        rsa.generate_private_key(65_537, 1024),  # noqa: S505  Weak on purpose.
        ec.generate_private_key(ec.SECP256K1()),
        ed25519.Ed25519PrivateKey.generate(),
    ],
    ids=["RSA 1024", "secp256k1", "Ed25519"],
)
def test_weak_or_unsupported_key_types_are_rejected(
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey,
) -> None:
    made = certificate(key, ROOT, IDENTITY)
    head = unsigned(key_id_of(der(made))).signed(b"s")
    assert rejection_code(head, Record(head.origin, head.key_id, (der(made),))) == "untrusted_chain"


def test_a_trust_domain_may_have_dots() -> None:
    domain = "prod.corp.example"
    key = certificates.new_key()
    name = names(uri(f"spiffe://{domain}/cluster/{CLUSTER}"))
    head, record = signed(Issued(certificate(key, ROOT, name), key))
    trust(clusterset=domain).verify(head, record)
    assert rejection_code(head, record) == "identity_mismatch"


def cert_manager_extensions() -> list[tuple[x509.ExtensionType, bool]]:
    """Return cert-manager's default extensions, which include no extended key usage."""
    usage = x509.KeyUsage(*[position in {0, 2} for position in range(9)])
    return [IDENTITY, (usage, True), (x509.BasicConstraints(ca=False, path_length=None), True)]


def spire_extensions() -> list[tuple[x509.ExtensionType, bool]]:
    """An X.509-SVID: both extended usages."""
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    return [*cert_manager_extensions(), (x509.ExtendedKeyUsage(usages), False)]


@pytest.mark.parametrize("extensions", [cert_manager_extensions(), spire_extensions()])
def test_cert_manager_and_spire_certificates_are_accepted(
    extensions: list[tuple[x509.ExtensionType, bool]],
) -> None:
    root = unconstrained_root()
    domain = uri(f"spiffe://{CLUSTERSET}")
    issuer = intermediate(root, names(domain), path_length=0)
    key = certificates.new_key()
    made = Issued(certificate(key, issuer, *extensions), key)
    assert rejection_code(*signed(made, [issuer.certificate]), trust(root)) is None
    assert rejection_code(*signed(made), trust(root)) == "untrusted_chain"


DNS, NET = x509.DNSName("corp.example"), x509.IPAddress(ip_network("10.0.0.0/8"))


@pytest.mark.parametrize(
    ("constraints", "host", "code"),
    [
        (x509.NameConstraints([DNS], None), "a.corp.example", None),
        (x509.NameConstraints([DNS], None), "a.other.example", "untrusted_chain"),
        (x509.NameConstraints(None, [DNS]), "a.corp.example", "untrusted_chain"),
        (x509.NameConstraints([NET], None), "a.corp.example", None),
        (x509.NameConstraints([uri("other")], None), "a.corp.example", "untrusted_chain"),
    ],
)
def test_name_constraints_of_an_intermediate_ca_are_enforced(
    constraints: x509.NameConstraints, host: str, code: str | None
) -> None:
    root = unconstrained_root()
    issuer = intermediate(root, (constraints, True))
    key = certificates.new_key()
    san = names(uri(f"spiffe://{CLUSTERSET}/cluster/{CLUSTER}"), x509.DNSName(host))
    found = signed(Issued(certificate(key, issuer, san), key), [issuer.certificate])
    if code is None:
        trust(root).verify(*found)
    else:
        assert rejection_code(*found, trust(root)) == code


def test_unknown_certificate_extension_is_rejected_only_if_critical() -> None:
    unknown = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\x05\x00")
    key, root = certificates.new_key(), unconstrained_root()
    for critical, code in ((False, None), (True, "untrusted_chain")):
        issuer = intermediate(root, (unknown, critical))
        of_leaf = signed(Issued(certificate(key, root, IDENTITY, (unknown, critical)), key))
        of_issuer = signed(leaf(issuer), [issuer.certificate])
        for found in (of_leaf, of_issuer):
            if code is None:
                trust(root).verify(*found)
            else:
                assert rejection_code(*found, trust(root)) == code


@pytest.mark.covers("P34")
@pytest.mark.parametrize("field", [name for name in Head.__slots__ if name != "signature"])
def test_changing_any_field_of_a_head_fails_verification(field: str) -> None:
    head, record = signed(ISSUED)
    value = getattr(head, field)
    if isinstance(value, bytes):
        value = bytes((value[0] ^ 1, *value[1:]))
    other = "mesa" if field == "origin" else None if field == "base" else value
    changed = replace(head, **{field: other if other is not value else _stepped(value)})  # type: ignore[arg-type]
    codes = {"origin": "unknown_key", "key_id": "unknown_key"}
    assert rejection_code(changed, record) == codes.get(field, "bad_signature")
    if field == "origin":
        moved = replace(record, origin="mesa")
        assert rejection_code(changed, moved) == "identity_mismatch"


def _stepped(value: object) -> object:
    return value + 1 if isinstance(value, int) else value


@pytest.mark.covers("P34")
def test_corrupted_signature_is_rejected() -> None:
    head, record = signed(ISSUED)
    for at in range(len(head.signature)):
        bad = bytearray(head.signature)
        bad[at] ^= 0x10
        assert rejection_code(head.signed(bytes(bad)), record) == "bad_signature"
    for bad_length in (b"", head.signature[:-1], head.signature + b"\0"):
        assert rejection_code(head.signed(bad_length), record) == "bad_signature"


@pytest.mark.covers("EC57", "T2", "PM6")
def test_head_signed_with_another_clusters_key_is_rejected() -> None:
    mesa = pair(ROOT, "mesa")
    head, record = signed(mesa)
    assert rejection_code(head, record) == "identity_mismatch"


def test_certificate_of_another_clusterset_under_the_same_root_is_rejected() -> None:
    head, record = signed(ISSUED)
    assert rejection_code(head, record, trust(clusterset="staging")) == "identity_mismatch"


def test_chain_to_a_root_outside_the_bundle_is_rejected() -> None:
    other = certificates.authority()
    head, record = signed(pair(other))
    assert rejection_code(head, record) == "untrusted_chain"
    assert (
        rejection_code(head, record, TrustStore([], CLUSTERSET, time.time_ns)) == "untrusted_chain"
    )
    trust(ROOT, other).verify(head, record)
    with_its_root = Record(head.origin, head.key_id, (*record.chain, der(other.certificate)))
    assert rejection_code(head, with_its_root) == "untrusted_chain"


DAY = timedelta(days=1)
SECOND = timedelta(seconds=1)
START, END = ISSUED.certificate.not_valid_before_utc, ISSUED.certificate.not_valid_after_utc


@pytest.mark.parametrize(
    ("at", "code"),
    [
        (START, None),
        (START - DAY, None),
        (START - DAY - SECOND, "certificate_not_valid"),
        (END, None),
        (END + DAY, None),
        (END + DAY + SECOND, "certificate_ended"),
    ],
    ids=["first", "a day before", "earlier", "last", "a day after", "later"],
)
def test_certificate_validity_is_checked_with_one_day_of_tolerance(
    at: datetime, code: str | None
) -> None:
    head, record = signed(ISSUED)
    seen_before = trust()
    seen_before.verify(head, record)
    seen_before._wall_ns = lambda: ns(at)
    for store in (trust(at=at), seen_before):
        assert rejection_code(head, record, store) == code


def test_old_head_is_accepted_while_its_certificate_is_valid() -> None:
    assert rejection_code(*signed(ISSUED, issued_at=0)) is None


def test_chain_to_an_expired_root_is_rejected() -> None:
    old = certificates.changed_authority(ROOT, end=now() - timedelta(minutes=1))
    head, record = signed(ISSUED)
    assert rejection_code(head, record, trust(old)) == "untrusted_chain"


def test_chain_needs_every_intermediate_ca_in_any_order() -> None:
    root = unconstrained_root()
    upper = intermediate(root)
    lower = intermediate(upper)
    end = leaf(lower)
    middle = [lower.certificate, upper.certificate]
    trust(root).verify(*signed(end, middle))
    trust(root).verify(*signed(end, [*middle, root.certificate]))
    trust(root).verify(*signed(end, middle[::-1]))
    for broken in ([], [upper.certificate], [lower.certificate]):
        assert rejection_code(*signed(end, broken), trust(root)) == "untrusted_chain"


def test_chain_with_a_cycle_of_cas_is_rejected() -> None:
    key = certificates.new_key()
    one = intermediate(ROOT, key=key)
    loop = [intermediate(Authority(CLUSTERSET, one.certificate, key), key=key) for _ in range(20)]
    chain = [authority.certificate for authority in loop]
    assert rejection_code(*signed(leaf(loop[0]), chain)) == "untrusted_chain"


def test_path_length_constraints_are_enforced() -> None:
    root = unconstrained_root()
    upper = intermediate(root, path_length=0)
    trust(root).verify(*signed(leaf(upper), [upper.certificate]))
    lower = intermediate(upper)
    chain = [lower.certificate, upper.certificate]
    assert rejection_code(*signed(leaf(lower), chain), trust(root)) == "untrusted_chain"
    # Roots that `replicator` creates allow no intermediate CAs.
    below = intermediate(ROOT)
    assert rejection_code(*signed(leaf(below), [below.certificate])) == "untrusted_chain"


def test_certificate_issued_by_a_non_ca_is_rejected() -> None:
    root = unconstrained_root()
    mesa = pair(root, "mesa")
    false = Authority(CLUSTERSET, mesa.certificate, mesa.key)
    assert (
        rejection_code(*signed(leaf(false), [mesa.certificate]), trust(root)) == "untrusted_chain"
    )
    key = certificates.new_key()
    bare = Authority(CLUSTERSET, certificate(key, root), key)
    assert rejection_code(*signed(leaf(bare), [bare.certificate]), trust(root)) == "untrusted_chain"
    signs_nothing = (
        x509.KeyUsage(*([True] + [False] * 8)),
        True,
    )
    usage = certificates.changed_authority(ROOT, instead=[signs_nothing])
    assert rejection_code(*signed(ISSUED), trust(usage)) == "untrusted_chain"


@pytest.mark.covers("P39")
def test_record_whose_key_id_does_not_match_its_certificate_is_rejected() -> None:
    head, record = signed(ISSUED)
    other = pair(ROOT)
    assert rejection_code(head, replace(record, key_id=b"x" * 16)) == "unknown_key"
    swapped = Record(head.origin, head.key_id, (der(other.certificate),))
    assert rejection_code(head, swapped) == "unknown_key"
    assert key_id_of(record.chain[0]) == record.key_id


def broken_chains() -> dict[str, bytes]:
    """Return malformed certificates by description."""
    good = der(ISSUED.certificate)
    spki = good.index(bytes.fromhex("06072a8648ce3d0201"))
    algorithm = bytes.fromhex("06082a8648ce3d040302")
    san = good.index(bytes.fromhex("0603551d11"))
    ski = good.index(bytes.fromhex("0603551d0e"))
    return {
        "nothing": b"",
        "noise": b"noise",
        "cut short": good[:-1],
        "a key of an unknown kind": good[: spki + 8] + b"\x7f" + good[spki + 9 :],
        "an unknown signature algorithm": good.replace(algorithm, algorithm[:-1] + b"\x7f"),
        "an extension twice": good[: ski + 4] + good[san + 4 : san + 5] + good[ski + 5 :],
    }


BROKEN = broken_chains()


@pytest.mark.covers("P52")
@pytest.mark.parametrize("name", BROKEN)
def test_malformed_certificate_in_a_chain_raises_a_protocol_error(name: str) -> None:
    key_id = key_id_of(BROKEN[name])
    head = unsigned(key_id).signed(b"s")
    record = Record(head.origin, key_id, (BROKEN[name],))
    assert rejection_code(head, record) in {"untrusted_chain", "no_cluster_identity"}
    behind = signed(leaf(intermediate(unconstrained_root())))
    longer = Record(head.origin, behind[0].key_id, (*behind[1].chain, BROKEN[name]))
    assert rejection_code(behind[0], longer) == "untrusted_chain"


def test_truncated_certificate_raises_a_protocol_error() -> None:
    good = der(ISSUED.certificate)
    for length in range(0, len(good), 7):
        key_id = key_id_of(good[:length])
        head = unsigned(key_id)
        assert rejection_code(head, Record(head.origin, key_id, (good[:length],))) is not None


@pytest.mark.covers("EC57")
@pytest.mark.parametrize(
    "extensions",
    [
        [],
        [names(x509.DNSName(f"{CLUSTER}.example"))],
        [names(uri(f"spiffe://{CLUSTERSET}/cluster/{CLUSTER}"), uri("spiffe://x/cluster/y"))],
        [names(uri(f"spiffe://{CLUSTERSET}/ns/{CLUSTER}"))],
        [names(uri(f"spiffe://{CLUSTERSET}/cluster/*"))],
    ],
    ids=["no_san", "no uri", "two_cluster_uris", "wrong form", "wildcard"],
)
def test_head_signed_without_exactly_one_cluster_identity_is_rejected(
    extensions: list[tuple[x509.ExtensionType, bool]],
) -> None:
    key = certificates.new_key()
    head, record = signed(Issued(certificate(key, ROOT, *extensions), key))
    assert rejection_code(head, record) == "no_cluster_identity"


def test_cache_of_verified_chains_is_bounded() -> None:
    store = TrustStore([ROOT.certificate], CLUSTERSET, time.time_ns, remembered=1)
    head, record = signed(ISSUED)
    store.verify(head, record)
    known = dict(store._verified)
    store.verify(*signed(pair(ROOT)))
    assert len(store._verified) == 1
    assert store._verified != known
    store.verify(head, record)
    assert store._verified.keys() == known.keys()


def signed_decision(issued: Issued, by: str = "kim") -> Signed:
    signer = CertificateSigner(issued.key, [der(issued.certificate)])
    return Signed(by, b"forget", signer.sign(b"forget"), signer.chain)


@pytest.mark.covers("PM6")
def test_decisions_need_an_operator_signature_and_operators_cannot_sign_heads() -> None:
    kim, store = issue_operator(ROOT, "kim", now(), 10), trust()
    good = signed_decision(kim)
    span, day = store.verify_operator(good), 24 * HOUR_NS
    assert span.start == ns(kim.certificate.not_valid_before_utc) - day
    assert span.end == ns(kim.certificate.not_valid_after_utc) + day + 10**9
    stranger = issue_operator(certificates.authority(), "kim", now(), 10)
    cases = {
        "identity_mismatch": [signed_decision(ISSUED, CLUSTER), signed_decision(kim, "lee")],
        "bad_signature": [replace(good, data=b"admit"), replace(good, signature=b"")],
        "untrusted_chain": [signed_decision(stranger), replace(good, chain=(b"no certificate",))],
    }
    for code, bad in cases.items():
        for one in bad:
            with pytest.raises(ProtocolError) as caught:
                store.verify_operator(one)
            assert caught.value.code == code
    with pytest.raises(ProtocolError, match="operator/kim"):
        store.verify(*signed(kim))
