"""Case EC61: issued certificates pass strict verification, and the check reports each defect."""

import stat
from collections.abc import Callable
from datetime import timedelta
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from cryptography.x509.oid import ExtendedKeyUsageOID

from replicator.errors import InputError, PkiError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.certificate_authority import (
    Authority,
    Issued,
    create_ca,
    issue,
    load_authority,
    parse_host,
    save_authority,
    save_pair,
)
from replicator.gossip.transport.certificate_check import check, check_bundle
from replicator.gossip.transport.pem import (
    certificates_pem,
    key_pem,
    load_certificates,
    load_key,
    parse_certificates,
    parse_key,
    write_new,
)
from tests.support.certificates import (
    CLUSTER,
    CLUSTERSET,
    HOST,
    authority,
    changed,
    changed_authority,
    handshake,
    names,
    new_key,
    now,
    pair,
    soon,
    uri,
    write,
)

Defect = Callable[[Issued, Authority], Issued]
GOOD_URI = uri(f"spiffe://{CLUSTERSET}/cluster/{CLUSTER}")


def codes(certificate: Path) -> list[str]:
    """Return the finding codes for a certificate in a directory that ``write`` created."""
    key, bundle = certificate.with_suffix(".key"), certificate.with_name("ca.crt")
    return [finding.code for finding in check(certificate, now(), key=key, bundle=bundle).findings]


# ---- issuing -------------------------------------------------------------------------------------


def test_issued_certificate_passes_the_check_and_a_strict_handshake(tmp_path: Path) -> None:
    issuer = authority()
    roots = [issuer.certificate]
    fjord = write(tmp_path / "fjord", pair(issuer), roots)
    mesa = write(tmp_path / "mesa", pair(issuer, "mesa"), roots)
    report = check(fjord, now(), key=fjord.with_suffix(".key"), bundle=fjord.with_name("ca.crt"))
    assert report.good
    assert report.identity == PeerIdentity(CLUSTERSET, CLUSTER)
    assert codes(mesa) == []
    assert handshake(fjord.parent, mesa.parent) is None


def test_issued_certificate_has_the_required_sans_and_extensions() -> None:
    issuer = authority()
    leaf = issue(issuer, CLUSTER, [HOST, "10.0.0.1", "::1"], now()).certificate

    def extension(kind: type[x509.ExtensionType]) -> x509.Extension[x509.ExtensionType]:
        return leaf.extensions.get_extension_for_class(kind)

    san = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert san.get_values_for_type(x509.UniformResourceIdentifier) == [GOOD_URI.value]
    assert san.get_values_for_type(x509.DNSName) == [HOST]
    assert san.get_values_for_type(x509.IPAddress) == [ip_address("10.0.0.1"), ip_address("::1")]
    assert set(leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value) == {
        ExtendedKeyUsageOID.SERVER_AUTH,
        ExtendedKeyUsageOID.CLIENT_AUTH,
    }
    assert extension(x509.KeyUsage).critical
    assert extension(x509.BasicConstraints).critical
    authority_id = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    held = issuer.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    assert authority_id.key_identifier == held.digest
    assert not extension(x509.SubjectKeyIdentifier).critical


def test_each_issued_certificate_has_a_unique_serial_number_and_key() -> None:
    issuer = authority()
    issued = [pair(issuer) for _ in range(3)]
    assert len({one.certificate.serial_number for one in issued}) == 3
    assert len({key_pem(one.key) for one in issued}) == 3


def test_certificate_is_backdated_an_hour_and_never_outlives_its_ca() -> None:
    moment = now()
    issuer = create_ca(CLUSTERSET, moment, days=5)
    long = issue(issuer, CLUSTER, [HOST], moment, days=365).certificate
    short = issue(issuer, CLUSTER, [HOST], moment, days=1).certificate
    assert long.not_valid_before_utc == moment - timedelta(hours=1)
    assert long.not_valid_after_utc == issuer.certificate.not_valid_after_utc
    assert short.not_valid_after_utc == moment + timedelta(days=1)


@pytest.mark.parametrize("name", ["", "Prod", "a..b", "-", "a" * 64, "a b", "a/b"])
def test_invalid_clusterset_or_cluster_name_is_rejected(name: str) -> None:
    with pytest.raises(InputError):
        create_ca(name, now())
    with pytest.raises(InputError):
        issue(authority(), name, [HOST], now())


def test_names_of_maximum_length_give_a_valid_certificate(tmp_path: Path) -> None:
    issuer = create_ca(".".join(["s" * 63] * 3), now())
    issued = issue(issuer, "c" * 63, [HOST], now())
    assert codes(write(tmp_path, issued, [issuer.certificate])) == []


@pytest.mark.parametrize("host", ["a", "a.b-c.example", "A.Example.", "10.1.2.3", "::1", "fd00::1"])
def test_dns_names_and_ip_addresses_are_valid_hosts(host: str) -> None:
    shown = str(parse_host(host).value)
    assert shown == host.lower().removesuffix(".")


@pytest.mark.parametrize(
    "host",
    [
        *("", ".", "a..b", "-a", "a_b", "a b", "*", "*.a", "1.2.3.4.5", "1.2.3", "fe80::1%eth0"),
        *("[::1]", "a:1", "caf\u00e9", "a" * 64, ".".join(["a"] * 130)),
    ],
)
def test_invalid_host_is_rejected_with_a_fix(host: str) -> None:
    with pytest.raises(InputError) as caught:
        parse_host(host)
    assert caught.value.cure


# ---- defects that both the check and OpenSSL reject ----------------------------------------------

SERVER_ONLY = (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), False)
CLIENT_ONLY = (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), False)


def usage(*, signature: bool = False, authority: bool = False) -> tuple[x509.ExtensionType, bool]:
    """Return a key usage with encipherment and the selected flags."""
    flags = [signature, False, True, False, False, authority, False, False, False]
    return x509.KeyUsage(*flags), True


def foreign_id() -> tuple[x509.ExtensionType, bool]:
    """Return an authority key identifier that matches no CA."""
    return x509.AuthorityKeyIdentifier(b"\1" * 20, None, None), False


LEAF_DEFECTS: list[tuple[str | None, Defect]] = [
    ("missing_extension", lambda i, a: changed(i, a, without=[x509.AuthorityKeyIdentifier])),
    ("refused_by_peers", lambda i, a: changed(i, a, instead=[foreign_id()])),
    (None, lambda i, a: changed(i, a, without=[x509.SubjectKeyIdentifier])),
    (None, lambda i, a: changed(i, a, without=[x509.KeyUsage])),
    (None, lambda i, a: changed(i, a, without=[x509.ExtendedKeyUsage])),
    ("refused_by_peers", lambda i, a: changed(i, a, instead=[usage()])),
    ("untrusted_chain", lambda i, a: changed(i, a, instead=[SERVER_ONLY])),
    ("refused_by_peers", lambda i, a: changed(i, a, instead=[CLIENT_ONLY])),
    ("expired", lambda i, a: changed(i, a, end=soon(-0.1))),
    ("not_yet_valid", lambda i, a: changed(i, a, start=soon(1))),
]


@pytest.mark.parametrize(("code", "defect"), LEAF_DEFECTS)
def test_check_reports_exactly_the_leaf_defects_that_fail_a_handshake(
    tmp_path: Path, code: str | None, defect: Defect
) -> None:
    issuer = authority()
    roots = [issuer.certificate]
    bad = write(tmp_path / "bad", defect(pair(issuer), issuer), roots)
    good = write(tmp_path / "good", pair(issuer, "mesa"), roots)
    assert codes(bad) == ([] if code is None else [code])
    as_server = handshake(bad.parent, good.parent)
    as_client = handshake(good.parent, bad.parent)
    assert (as_server is None and as_client is None) == (code is None)


@pytest.mark.parametrize("name", [x509.DNSName(HOST), uri("https://x")])
def test_check_reports_a_certificate_without_a_cluster_identity(
    tmp_path: Path, name: x509.GeneralName
) -> None:
    issuer = authority()
    nobody = changed(pair(issuer), issuer, instead=[names(name)])
    assert codes(write(tmp_path, nobody, [issuer.certificate])) == ["no_cluster_identity"]


AUTHORITY_DEFECTS: list[tuple[str, Callable[[Authority], Authority]]] = [
    ("missing_extension", lambda a: changed_authority(a, without=[x509.KeyUsage])),
    ("missing_extension", lambda a: changed_authority(a, without=[x509.SubjectKeyIdentifier])),
    ("untrusted_chain", lambda a: changed_authority(a, instead=[usage(signature=True)])),
    (
        "untrusted_chain",
        lambda a: changed_authority(a, instead=[(x509.BasicConstraints(True, 0), False)]),  # noqa: FBT003  Its first argument.
    ),
    ("expired", lambda a: changed_authority(a, end=soon(-0.1))),
]


@pytest.mark.parametrize(("code", "defect"), AUTHORITY_DEFECTS)
def test_check_reports_ca_defects_that_fail_a_handshake(
    tmp_path: Path, code: str, defect: Callable[[Authority], Authority]
) -> None:
    issuer = authority()
    bad = [defect(issuer).certificate]
    fjord = write(tmp_path / "fjord", pair(issuer), bad)
    mesa = write(tmp_path / "mesa", pair(issuer, "mesa"), bad)
    assert codes(fjord) == [code]
    assert handshake(fjord.parent, mesa.parent) is not None


@pytest.mark.covers("EC61")
def test_check_names_each_missing_extension_with_or_without_a_bundle(
    tmp_path: Path,
) -> None:
    issuer = authority()
    bare = changed_authority(issuer, without=[x509.KeyUsage, x509.SubjectKeyIdentifier])
    bad = changed(pair(issuer), issuer, without=[x509.AuthorityKeyIdentifier])
    path = write(tmp_path, bad, [bare.certificate])

    def lacking(file: Path, bundle: Path | None) -> list[str]:
        findings = check(file, now(), key=None, bundle=bundle).findings
        return [finding.message.partition("lacks the extension ")[2] for finding in findings]

    missing_in_ca = ["Key Usage", "Subject Key Identifier"]
    assert lacking(path, None) == ["Authority Key Identifier"]
    assert lacking(path.with_name("ca.crt"), None) == missing_in_ca
    assert lacking(path, path.with_name("ca.crt")) == ["Authority Key Identifier", *missing_in_ca]


def test_expiring_ca_is_reported_for_the_certificate_and_the_bundle(
    tmp_path: Path,
) -> None:
    issuer = changed_authority(authority(), start=soon(-1000), end=soon(71))
    fjord = write(tmp_path, pair(issuer), [issuer.certificate])
    assert set(codes(fjord)) == {"expires_soon"}
    bundle = check_bundle(fjord.with_name("ca.crt"), now())
    assert [finding.code for finding in bundle.findings] == ["expires_soon"]


def test_check_reports_a_key_that_does_not_match_the_certificate(tmp_path: Path) -> None:
    issuer = authority()
    fjord = write(tmp_path, pair(issuer), [issuer.certificate])
    fjord.with_suffix(".key").write_bytes(key_pem(new_key()))
    assert codes(fjord) == ["key_mismatch"]


def test_check_reports_an_issuer_that_is_not_in_the_bundle(tmp_path: Path) -> None:
    # Same name, other key: the name alone proves nothing.
    fjord = write(tmp_path, pair(authority()), [authority().certificate])
    assert codes(fjord) == ["untrusted_chain"]


def test_chain_is_valid_only_with_its_intermediate_ca(tmp_path: Path) -> None:
    root = changed_authority(
        authority(), instead=[(x509.BasicConstraints(ca=True, path_length=1), True)]
    )
    middle = intermediate_ca(root)
    fjord = write(tmp_path / "fjord", pair(middle), [root.certificate])
    mesa = write(tmp_path / "mesa", pair(middle, "mesa"), [root.certificate])
    assert codes(fjord) == ["untrusted_chain"]
    for certificate in (fjord, mesa):
        certificate.write_bytes(certificate.read_bytes() + certificates_pem([middle.certificate]))
        assert codes(certificate) == []
    assert handshake(fjord.parent, mesa.parent) is None


def test_check_reports_a_chain_longer_than_the_root_allows(tmp_path: Path) -> None:
    root = authority()
    middle = intermediate_ca(root)
    fjord = write(tmp_path / "fjord", pair(middle), [root.certificate])
    mesa = write(tmp_path / "mesa", pair(middle, "mesa"), [root.certificate])
    for certificate in (fjord, mesa):
        certificate.write_bytes(certificate.read_bytes() + certificates_pem([middle.certificate]))
        assert codes(certificate) == ["untrusted_chain"]
    assert handshake(fjord.parent, mesa.parent) is not None


def intermediate_ca(root: Authority) -> Authority:
    """Return a CA of the same clusterset that ``root`` issued."""
    key = new_key()
    own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    above = root.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    certificate = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "between")]))
        .issuer_name(root.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(root.certificate.not_valid_before_utc)
        .not_valid_after(root.certificate.not_valid_after_utc)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage(authority=True)[0], critical=True)
        .add_extension(own, critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(above), critical=False
        )
        .sign(root.key, SHA256())
    )
    return Authority(CLUSTERSET, certificate, key)


# ---- bundles: overlap and quirks (EC62) ---------------------------------------------------------


def test_both_cas_in_a_bundle_are_trusted(tmp_path: Path) -> None:
    old, new = authority(), authority()
    both = [old.certificate, new.certificate]
    fjord = write(tmp_path / "fjord", pair(old), both)
    mesa = write(tmp_path / "mesa", pair(new, "mesa"), both)
    assert codes(fjord) == codes(mesa) == []
    assert handshake(fjord.parent, mesa.parent) is None


def test_expired_ca_in_a_bundle_is_reported_only_if_no_valid_one_remains(
    tmp_path: Path,
) -> None:
    old, new = changed_authority(authority(), end=soon(-0.1)), authority()
    fjord = write(tmp_path, pair(new), [old.certificate, new.certificate])
    assert codes(fjord) == []
    assert check_bundle(fjord.with_name("ca.crt"), now()).good
    write(tmp_path, pair(new), [old.certificate])
    bundle = check_bundle(fjord.with_name("ca.crt"), now())
    assert [finding.code for finding in bundle.findings] == ["expired"]


@pytest.mark.parametrize(
    "quirk",
    [
        lambda a, b: a.rstrip() + b"\n" + b.rstrip(),
        lambda a, b: a.rstrip() + b.rstrip(),
        lambda a, b: (a + b).replace(b"\n", b"\r\n"),
        lambda a, b: b"subject=CN = prod\n\n" + a + b"# the new one\n" + b + b"\nend of file",
        lambda a, b: a + a + b + a,
        lambda a, b: b"\xef\xbb\xbf" + a + b"\n\n\n" + b,
        lambda a, b: a.replace(b"\n", b"\n  ").replace(b"  -----", b"-----") + b,
    ],
)
def test_pem_parser_tolerates_whitespace_comments_and_duplicates(
    quirk: Callable[[bytes, bytes], bytes],
) -> None:
    first, second = authority().certificate, authority().certificate
    data = quirk(certificates_pem([first]), certificates_pem([second]))
    assert parse_certificates(data, "bundle") == [first, second]


def test_leaf_certificate_in_a_bundle_is_reported_with_its_subject(tmp_path: Path) -> None:
    issuer = authority()
    leaf = pair(issuer, "mesa").certificate
    fjord = write(tmp_path, pair(issuer), [issuer.certificate, leaf])
    report = check_bundle(fjord.with_name("ca.crt"), now())
    assert [finding.code for finding in report.findings] == ["not_an_authority"]
    assert "CN=mesa" in report.findings[0].message
    assert codes(fjord) == ["not_an_authority"]


# ---- reports -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("hours", "days", "found"),
    [(73, 3, []), (72, 3, []), (71, 2, ["expires_soon"]), (1, 0, ["expires_soon"])],
)
def test_check_reports_whole_days_until_expiry_and_warns_below_72_hours(
    tmp_path: Path, hours: int, days: int, found: list[str]
) -> None:
    issuer, moment = authority(), now()
    start, end = moment - timedelta(days=60), moment + timedelta(hours=hours)
    lasting = changed(pair(issuer), issuer, start=start, end=end)
    fjord = write(tmp_path, lasting, [issuer.certificate])
    report = check(fjord, moment, key=None, bundle=None)
    document = report.document(moment)
    assert [finding["code"] for finding in document["findings"]] == found
    assert document["days_left"] == days
    assert document["expires_at"] == end.strftime("%Y-%m-%dT%H:%M:%SZ")
    assert document["good"] == report.good == (not found)
    assert not any(finding["fatal"] for finding in document["findings"])


@pytest.mark.parametrize(("left", "found"), [(30, []), (7, []), (5, ["expires_soon"])])
def test_one_hour_certificate_is_reported_when_a_tenth_of_its_life_is_left(
    tmp_path: Path, left: int, found: list[str]
) -> None:
    """Issuers of short-lived certificates renew them when a half or a third is left."""
    issuer, moment = authority(), now()
    start, end = moment - timedelta(minutes=60 - left), moment + timedelta(minutes=left)
    hourly = changed(pair(issuer), issuer, start=start, end=end)
    fjord = write(tmp_path, hourly, [issuer.certificate])
    assert [
        finding.code for finding in check(fjord, moment, key=None, bundle=None).findings
    ] == found


def test_expired_certificate_is_fatal_and_has_negative_days_left(tmp_path: Path) -> None:
    issuer, moment = authority(), now()
    end = moment - timedelta(minutes=5)
    fjord = write(tmp_path, changed(pair(issuer), issuer, end=end), [issuer.certificate])
    report = check(fjord, moment, key=None, bundle=None)
    document = report.document(moment)
    assert document["days_left"] == -1
    assert any(finding["fatal"] for finding in document["findings"])


def test_file_of_ca_certificates_is_reported_as_a_bundle(tmp_path: Path) -> None:
    first, second = authority(days=30), authority(days=20)
    path = tmp_path / "ca.crt"
    path.write_bytes(certificates_pem([first.certificate, second.certificate]))
    report = check(path, now(), key=None, bundle=None)
    assert (report.kind, report.identity, report.good) == ("bundle", None, True)
    assert report.expires_at == first.certificate.not_valid_after_utc


@pytest.mark.parametrize("name", ["tls.key", "ca.crt"])
@pytest.mark.parametrize("data", [None, b"", b"nonsense"])
def test_check_reports_an_unreadable_key_or_bundle_as_bad_certificate(
    tmp_path: Path, name: str, data: bytes | None
) -> None:
    issuer = authority()
    fjord = write(tmp_path, pair(issuer), [issuer.certificate])
    other = tmp_path / name
    other.unlink() if data is None else other.write_bytes(data)
    assert codes(fjord) == ["bad_certificate"]


# ---- files -------------------------------------------------------------------------------------


def damaged(data: bytes) -> bytes:
    """Replace one character of the base64 text."""
    middle = len(data) // 2
    return (
        data[:middle] + (b"A" if data[middle : middle + 1] != b"A" else b"B") + data[middle + 1 :]
    )


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"text",
        b"\xff\xfe",
        b"-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n",
        b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        b"-----BEGIN CERTIFICATE-----\n%%%%\n-----END CERTIFICATE-----\n",
        b"-----BEGIN CERTIFICATE-----\nAAAA\n",
        b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n",
    ],
)
def test_invalid_pem_raises_an_error_that_names_the_file(data: bytes) -> None:
    with pytest.raises(PkiError) as caught:
        parse_certificates(data, "tls.crt")
    assert "tls.crt" in caught.value.message
    assert caught.value.cure
    with pytest.raises(PkiError):
        parse_key(data, "tls.key")


def test_truncated_certificate_is_reported_as_damaged() -> None:
    lines = certificates_pem([authority().certificate]).splitlines(keepends=True)
    with pytest.raises(PkiError) as caught:
        parse_certificates(b"".join([*lines[:3], lines[-1]]), "tls.crt")
    assert "damaged" in caught.value.message


def test_supported_key_types_round_trip_through_a_file(tmp_path: Path) -> None:
    for name, key in (
        ("a", new_key()),
        ("b", ec.generate_private_key(ec.SECP384R1())),
        ("c", rsa.generate_private_key(65537, 2048)),
    ):
        write_new({tmp_path / name: key_pem(key)})
        assert load_key(tmp_path / name).public_key() == key.public_key()


def test_unsupported_key_type_is_rejected_with_its_own_code() -> None:
    for key in (ec.generate_private_key(ec.SECP521R1()), ed25519.Ed25519PrivateKey.generate()):
        data = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        with pytest.raises(PkiError) as caught:
            parse_key(data, "tls.key")
        assert caught.value.code == "unsupported_key"


def test_encrypted_key_error_mentions_the_password() -> None:
    data = new_key().private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"secret")
    )
    with pytest.raises(PkiError) as caught:
        parse_key(data, "tls.key")
    assert "password" in caught.value.message


def test_existing_file_is_never_overwritten(tmp_path: Path) -> None:
    path, other = tmp_path / "tls.key", tmp_path / "tls.crt"
    write_new({path: b"one"})
    with pytest.raises(PkiError) as caught:
        write_new({other: b"two", path: b"two"})
    assert caught.value.code == "exists"
    assert path.read_bytes() == b"one"
    assert not other.exists(), "all paths are checked before the first write"


def test_writing_a_key_does_not_follow_a_symlink(tmp_path: Path) -> None:
    (tmp_path / "tls.key").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(PkiError):
        write_new({tmp_path / "tls.key": b"x"})
    assert not (tmp_path / "elsewhere").exists()


def test_writing_to_a_missing_directory_raises_a_pki_error(tmp_path: Path) -> None:
    with pytest.raises(PkiError) as caught:
        write_new({tmp_path / "no" / "tls.key": b"x"})
    assert caught.value.code == "not_written"


def test_oversized_or_missing_certificate_file_is_named_in_the_error(tmp_path: Path) -> None:
    large = tmp_path / "large"
    large.write_bytes(b"x" * ((1 << 20) + 1))
    for path in (large, tmp_path / "missing", tmp_path):
        with pytest.raises(PkiError) as caught:
            load_certificates(path)
        assert str(path) in caught.value.message


def test_saved_keys_are_readable_only_by_their_owner(tmp_path: Path) -> None:
    issuer = authority()
    save_authority(issuer, tmp_path / "ca")
    save_pair(pair(issuer), issuer, tmp_path / "fjord")
    modes = {
        str(path.relative_to(tmp_path)): stat.S_IMODE(path.stat().st_mode)
        for path in tmp_path.rglob("*.*")
    }
    assert modes["ca/ca.key"] == modes["fjord/tls.key"] == 0o600
    assert set(modes) == {
        *("ca/ca.crt", "ca/ca.key", "fjord/ca.crt", "fjord/tls.crt", "fjord/tls.key"),
        *("ca/.gitignore", "fjord/.gitignore"),
    }
    assert stat.S_IMODE((tmp_path / "ca").stat().st_mode) == 0o700


# ---- the CA directory ----------------------------------------------------------------------------


def test_saved_ca_loads_with_its_clusterset(tmp_path: Path) -> None:
    made = authority()
    save_authority(made, tmp_path)
    found = load_authority(tmp_path, now())
    assert (found.trust_domain, found.certificate) == (CLUSTERSET, made.certificate)
    assert found.key.public_key() == made.key.public_key()


def test_loading_a_ca_of_another_clusterset_is_rejected(tmp_path: Path) -> None:
    save_authority(authority(), tmp_path)
    with pytest.raises(InputError) as caught:
        load_authority(tmp_path, now(), "dev")
    assert "prod" in caught.value.message


def test_ca_without_a_san_needs_an_explicit_clusterset(tmp_path: Path) -> None:
    made = changed_authority(authority(), without=[x509.SubjectAlternativeName])
    save_authority(made, tmp_path)
    with pytest.raises(InputError) as caught:
        load_authority(tmp_path, now())
    assert "--clusterset" in caught.value.cure
    assert load_authority(tmp_path, now(), "dev").trust_domain == "dev"


def test_ca_with_unrelated_uris_loads_with_an_explicit_clusterset(tmp_path: Path) -> None:
    made = changed_authority(authority(), instead=[names(uri("https://x"), uri("spiffe://A"))])
    save_authority(made, tmp_path)
    assert load_authority(tmp_path, now(), "dev").trust_domain == "dev"


def test_loading_a_ca_with_the_wrong_key_is_rejected(tmp_path: Path) -> None:
    save_authority(Authority(CLUSTERSET, authority().certificate, new_key()), tmp_path)
    with pytest.raises(PkiError) as caught:
        load_authority(tmp_path, now())
    assert caught.value.code == "key_mismatch"


def test_loading_an_expired_ca_is_rejected(tmp_path: Path) -> None:
    save_authority(changed_authority(authority(), end=soon(-0.1)), tmp_path)
    with pytest.raises(PkiError) as caught:
        load_authority(tmp_path, now())
    assert caught.value.code == "expired"


def test_ca_that_expires_soon_still_loads(tmp_path: Path) -> None:
    save_authority(changed_authority(authority(), end=soon(10)), tmp_path)
    assert load_authority(tmp_path, now()).trust_domain == CLUSTERSET


def test_ca_with_an_rsa_key_issues_valid_certificates(tmp_path: Path) -> None:
    old, key = authority(), rsa.generate_private_key(65537, 2048)
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    builder = (
        x509.CertificateBuilder()
        .subject_name(old.certificate.subject)
        .issuer_name(old.certificate.subject)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(old.certificate.not_valid_before_utc)
        .not_valid_after(old.certificate.not_valid_after_utc)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage(authority=True)[0], critical=True)
        .add_extension(identifier, critical=False)
    )
    issuer = Authority(CLUSTERSET, builder.sign(key, SHA256()), key)
    fjord = write(tmp_path / "fjord", pair(issuer), [issuer.certificate])
    mesa = write(tmp_path / "mesa", pair(issuer, "mesa"), [issuer.certificate])
    assert codes(fjord) == []
    assert handshake(fjord.parent, mesa.parent) is None
