"""Create a clusterset CA and issue cluster and operator certificates.

A cluster certificate has its identity as the only URI SAN, plus host SANs, key identifiers, key
usage, and server and client authentication. It therefore passes OpenSSL's strict RFC 5280
verification on every Python version. An operator certificate has only its identity and client
authentication. The CA certificate records the trust domain as the URI ``spiffe://<domain>``.

Keys are ECDSA P-256. The caller supplies a timezone-aware time; keys and serial numbers use the
operating system's random source.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from crdt.stamp import is_label
from replicator.errors import InputError, PkiError
from replicator.gossip.protocol.identity import OperatorIdentity, PeerIdentity, is_trust_domain
from replicator.gossip.protocol.signatures import PrivateKey
from replicator.gossip.transport.certificate_check import check_authority, is_fatal
from replicator.gossip.transport.own_path import renewal_of
from replicator.gossip.transport.pem import (
    certificates_pem,
    key_pem,
    load_certificates,
    load_key,
    make_folder,
    read_file,
    write_new,
)

AUTHORITY_DAYS = OPERATOR_DAYS = 3650
"""Operator certificates are long-lived because decisions expire with them."""
CLUSTER_DAYS = 365
_BACKDATED = timedelta(hours=1)
"""Certificates are backdated by this much to allow for clock skew."""
_NAME_LIMIT = 253
_COMMON_NAME_LIMIT = 64


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: PrivateKey


@dataclass(frozen=True, slots=True)
class Authority:
    """The CA certificate and key of one trust domain."""

    trust_domain: str
    certificate: x509.Certificate
    key: PrivateKey


def parse_host(text: str) -> x509.GeneralName:
    """Convert an IP address (without brackets) or a DNS name into a subject alternative name.

    Raises :class:`~replicator.errors.InputError` for any other input.
    """
    try:
        address: IPv4Address | IPv6Address = ip_address(text)
    except ValueError:
        labels = text.lower().removesuffix(".").split(".")
        if len(text) <= _NAME_LIMIT and all(map(is_label, labels)) and not labels[-1].isdigit():
            return x509.DNSName(".".join(labels))
        message = f"{text[:100]!r} is not a valid host"
        raise InputError(message, cure="use a DNS name or an IP address without a zone") from None
    if isinstance(address, IPv6Address) and address.scope_id is not None:
        message = f"{text[:100]!r} has an IPv6 zone, which is only meaningful on one host"
        raise InputError(message, cure="use an IP address without a zone")
    return x509.IPAddress(address)


def _key_usage(*, signature: bool, authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=signature,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=authority,
        crl_sign=authority,
        encipher_only=False,
        decipher_only=False,
    )


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:_COMMON_NAME_LIMIT])])


def _builder(
    subject: x509.Name, issuer: x509.Name, key: PrivateKey, now: datetime, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATED)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _authority_id(key: PrivateKey) -> x509.AuthorityKeyIdentifier:
    return x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())


def create_ca(trust_domain: str, now: datetime, days: int = AUTHORITY_DAYS) -> Authority:
    """Create a CA for a trust domain (a DNS name), valid for ``days`` from ``now``."""
    if not is_trust_domain(trust_domain):
        message = f"{trust_domain[:100]!r} is not a DNS name"
        raise InputError(message, cure="use dot-separated labels of a-z, 0-9 and inner hyphens")
    key = ec.generate_private_key(ec.SECP256R1())
    domain = x509.UniformResourceIdentifier(_domain(trust_domain))
    certificate = (
        _builder(_name(trust_domain), _name(trust_domain), key, now, now + timedelta(days=days))
        .add_extension(_authority_id(key), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signature=False, authority=True), critical=True)
        .add_extension(x509.SubjectAlternativeName([domain]), critical=False)
        .sign(key, SHA256())
    )
    return Authority(trust_domain, certificate, key)


def _domain(trust_domain: str) -> str:
    return f"spiffe://{trust_domain}"


def issue(
    authority: Authority,
    cluster: str,
    hosts: Sequence[str],
    now: datetime,
    days: float = CLUSTER_DAYS,
) -> Issued:
    """Issue a key and certificate for ``cluster`` and ``hosts``, valid for ``days`` from ``now``.

    The certificate expires no later than the CA.
    """
    if not is_label(cluster):
        message = f"{cluster[:100]!r} is not a DNS label"
        raise InputError(message, cure="name the cluster with a-z, 0-9 and inner hyphens")
    names: list[x509.GeneralName] = [
        x509.UniformResourceIdentifier(str(PeerIdentity(authority.trust_domain, cluster))),
        *(parse_host(host) for host in hosts),
    ]
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    return _issued(authority, cluster, names, usages, now, days)


def issue_operator(
    authority: Authority, name: str, now: datetime, days: int = OPERATOR_DAYS
) -> Issued:
    """Issue a key and certificate with which operator ``name`` (a DNS label) signs decisions."""
    if not is_label(name):
        message = f"{name[:100]!r} is not a DNS label"
        raise InputError(message, cure="name the operator with a-z, 0-9 and inner hyphens")
    identity = str(OperatorIdentity(authority.trust_domain, name))
    names = [x509.UniformResourceIdentifier(identity)]
    return _issued(authority, name, names, [ExtendedKeyUsageOID.CLIENT_AUTH], now, days)


def _issued(
    authority: Authority,
    subject: str,
    names: Sequence[x509.GeneralName],
    usages: Sequence[x509.ObjectIdentifier],
    now: datetime,
    days: float,
) -> Issued:
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = authority.certificate
    issuer_id = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    end = min(now + timedelta(days=days), issuer.not_valid_after_utc)
    builder = (
        _builder(_name(subject), issuer.subject, key, now, end)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer_id),
            critical=False,
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signature=True, authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
    )
    return Issued(builder.sign(authority.key, SHA256()), key)


def save_authority(authority: Authority, folder: Path) -> None:
    """Write ``ca.crt`` and ``ca.key``. Fails if either file exists."""
    make_folder(folder, 0o700)
    write_new(_files(authority, folder / "ca"))


def _files(made: Authority | Issued, path: Path) -> dict[Path, bytes]:
    """Return the PEM contents of the ``.key`` and ``.crt`` files for ``path``."""
    return {
        path.with_suffix(".key"): key_pem(made.key),
        path.with_suffix(".crt"): certificates_pem([made.certificate]),
    }


def load_authority(folder: Path, now: datetime, trust_domain: str | None = None) -> Authority:
    """Load ``ca.crt`` and ``ca.key`` and check that the CA can issue certificates at ``now``.

    ``trust_domain`` is required only for an external CA whose certificate does not specify one.
    """
    bundle = load_certificates(folder / "ca.crt")
    certificate = renewal_of(bundle[0], bundle, now)
    key = load_key(folder / "ca.key")
    cure = "restore both CA files, or create a new CA in another directory"
    if certificate.public_key() != key.public_key():
        message = f"{folder / 'ca.key'} is not the key of {folder / 'ca.crt'}"
        raise PkiError(message, cure=cure, code="key_mismatch")
    for finding in check_authority(certificate, now):
        if is_fatal(finding):
            message = f"{folder / 'ca.crt'}: {finding.message}"
            raise PkiError(message, cure=finding.cure, code=finding.code)
    named = _named_domain(certificate)
    if trust_domain is not None and named is not None and trust_domain != named:
        message = f"the CA in {folder} belongs to {named}, not {trust_domain}"
        raise InputError(message, cure="use a separate directory for each clusterset")
    if named is None and trust_domain is None:
        message = f"{folder / 'ca.crt'} does not specify a trust domain"
        raise InputError(message, cure="add --clusterset NAME")
    return Authority(named or trust_domain or "", certificate, key)


def _named_domain(certificate: x509.Certificate) -> str | None:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None
    for uri in names.get_values_for_type(x509.UniformResourceIdentifier):
        domain: str = uri.removeprefix("spiffe://")
        if uri == _domain(domain) and is_trust_domain(domain):
            return domain
    return None


def save_pair(issued: Issued, authority: Authority, folder: Path) -> None:
    """Write ``tls.crt``, ``tls.key`` and ``ca.crt`` without overwriting any file.

    An existing ``ca.crt`` that already contains the CA, as it does on renewal, is kept.
    """
    make_folder(folder)
    files = _files(issued, folder / "tls")
    bundle = folder / "ca.crt"
    trusted = certificates_pem([authority.certificate])
    if not bundle.exists() or trusted not in read_file(bundle):
        files[bundle] = trusted
    write_new(files)


def save_operator(issued: Issued, authority: Authority, folder: Path) -> None:
    """Write an operator's files like :func:`save_pair`, creating the directory with mode 0700."""
    make_folder(folder, 0o700)
    save_pair(issued, authority, folder)
