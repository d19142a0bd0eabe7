"""Find certificate problems before they cause peers to reject an agent.

The checks are the ones that peers run: a strict TLS handshake (in memory) for links, and the path
validation in :mod:`replicator.gossip.protocol.signatures` for heads. A certificate that is overdue
for renewal produces a non-fatal finding.

Revocation is not checked. The caller supplies the time, but the handshake uses the system clock.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from cryptography import x509

from clusters.runtime.problem import Problem
from replicator.errors import PkiError, ProtocolError
from replicator.gossip.protocol.identity import Identity, OperatorIdentity, speaker_of
from replicator.gossip.protocol.renewal_advice import REPLACE_CA, ROTATE_CA
from replicator.gossip.protocol.revocation import fingerprint
from replicator.gossip.protocol.signatures import PrivateKey
from replicator.gossip.transport.contexts import client_context, prove, server_context
from replicator.gossip.transport.own_path import own_path
from replicator.gossip.transport.pem import load_certificates, load_key
from replicator.units import spoken

_LAST_HOURS = timedelta(hours=72)
_NOTICE = timedelta(days=30)
_LAST_SHARE = 0.1
"""cert-manager renews with a third of the lifetime left, and SPIRE with half."""
_NEEDED = {
    x509.AuthorityKeyIdentifier: "Authority Key Identifier",
    x509.KeyUsage: "Key Usage",
    x509.SubjectKeyIdentifier: "Subject Key Identifier",
}
"""Extensions required by strict verification: the first unless self-issued, the rest in CAs."""
_EDDSA = (x509.SignatureAlgorithmOID.ED25519, x509.SignatureAlgorithmOID.ED448)
_ISSUE = "issue a new certificate (see `replicator pki issue --help`)"
_CURES = {
    "2.5.29.19": "use a CA whose Basic Constraints extension is marked critical",
    "name constraint": (
        "the CA must have no URI name constraints, and its DNS name constraints must have no "
        "leading dot and permit all DNS names in the chain, including its own"
    ),
}
"""Advice for rules of the library that no trust bundle can satisfy, by a part of its message."""


class _Own(NamedTuple):
    chain: Sequence[x509.Certificate]
    key: PrivateKey
    roots: Sequence[x509.Certificate]


def is_fatal(problem: Problem) -> bool:
    """Return whether peers already reject a certificate that has this problem."""
    return problem.code != "expires_soon"


def is_about_dates(problem: Problem) -> bool:
    """Return whether the problem is that a certificate has expired or is not valid yet."""
    return problem.code in {"expired", "not_yet_valid"}


@dataclass(frozen=True, slots=True)
class CertificateReport:
    """The result of checking one certificate or bundle file."""

    file: str
    kind: str
    """``certificate`` or ``bundle``."""
    subject: str
    identity: Identity | None
    """None for a bundle or a certificate without a SPIFFE ID."""
    expires_at: datetime
    """Expiry time of the certificate, or of the bundle's longest-lasting CA."""
    findings: tuple[Problem, ...]
    key: str
    """Key fingerprint for ``tls.refused``; for a bundle, the fingerprint of its first CA."""

    @property
    def good(self) -> bool:
        return not self.findings

    def document(self, now: datetime) -> dict[str, Any]:
        """Return the report as a JSON object. ``days_left`` is negative after expiry."""
        return {
            "file": self.file,
            "kind": self.kind,
            "subject": self.subject,
            "identity": None if self.identity is None else str(self.identity),
            "key": self.key,
            "expires_at": rfc3339(self.expires_at),
            "days_left": (self.expires_at - now).days,
            "good": self.good,
            "findings": [
                finding.to_json() | {"fatal": is_fatal(finding)} for finding in self.findings
            ],
        }


def rfc3339(moment: datetime) -> str:
    """Format a UTC time with one-second precision."""
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")


def ends_soon(certificate: x509.Certificate, now: datetime) -> bool:
    """Return whether less than 72 hours and less than a tenth of the lifetime remain."""
    return _ends_within(certificate, now, _LAST_HOURS)


def is_renewal_due(certificate: x509.Certificate, now: datetime) -> bool:
    """Return whether less than 30 days and less than a tenth of the lifetime remain."""
    return _ends_within(certificate, now, _NOTICE)


def _ends_within(certificate: x509.Certificate, now: datetime, longest: timedelta) -> bool:
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    lifetime = end - start
    return end - now < min(lifetime * _LAST_SHARE, longest)


def check(path: Path, now: datetime, *, key: Path | None, bundle: Path | None) -> CertificateReport:
    """Check the certificate in ``path``, and its key and trust bundle if given.

    A file that starts with a CA certificate is checked as a bundle. Raises
    :class:`~replicator.errors.PkiError` if ``path`` contains no certificate. Problems with the
    other two files are returned as findings.
    """
    chain = load_certificates(path)
    if is_authority(chain[0]):
        return _bundle_report(path, chain, now)
    findings: list[Problem] = []
    held = None
    roots = None
    try:
        held = None if key is None else load_key(key)
        roots = None if bundle is None else load_certificates(bundle)
    except PkiError as error:
        findings.append(error.as_problem())
    findings += judge(chain, held, roots, now)
    speaker = None
    if not any(finding.code == "no_cluster_identity" for finding in findings):
        speaker = speaker_of(chain[0])
    ends = chain[0].not_valid_after_utc
    named = (_subject(chain[0]), speaker)
    return CertificateReport(
        str(path), "certificate", *named, ends, tuple(findings), fingerprint(chain[0])
    )


def check_bundle(path: Path, now: datetime) -> CertificateReport:
    """Check a trust bundle. Raises the same errors as :func:`check`."""
    return _bundle_report(path, load_certificates(path), now)


def _bundle_report(
    path: Path, certificates: Sequence[x509.Certificate], now: datetime
) -> CertificateReport:
    # After a rotation, an expired CA is harmless if the bundle also contains its successor.
    last = max(
        certificates,
        key=lambda certificate: (certificate.not_valid_before_utc <= now, _end_of(certificate)),
    )
    non_cas = [certificate for certificate in certificates if not is_authority(certificate)]
    findings = [
        finding
        for certificate in non_cas or [last]
        for finding in check_authority(certificate, now)
    ]
    subject = _subject(certificates[0])
    key = fingerprint(certificates[0])
    return CertificateReport(
        str(path), "bundle", subject, None, _end_of(last), tuple(findings), key
    )


def _end_of(certificate: x509.Certificate) -> datetime:
    return certificate.not_valid_after_utc


def judge(
    chain: Sequence[x509.Certificate],
    key: PrivateKey | None,
    roots: Sequence[x509.Certificate] | None,
    now: datetime,
) -> list[Problem]:
    """Return the problems with a certificate chain, its key and its trust bundle.

    Path validation requires ``roots``. If ``key`` is also given, a cluster certificate is tested in
    a TLS handshake.
    """
    findings = list(_dates(chain[0], "the certificate", _ISSUE, now))
    serves = True
    try:
        serves = not isinstance(speaker_of(chain[0]), OperatorIdentity)
    except ProtocolError as error:
        findings.append(error.as_problem())
    if key is not None and key.public_key() != chain[0].public_key():
        cure = "use a matching certificate and key; replace both files when rotating"
        message = "the private key does not match the certificate"
        findings.append(Problem("key_mismatch", message, cure))
    for root in roots or ():
        if not is_authority(root):
            findings += check_authority(root, now)
    findings += _incomplete(chain) if roots is None else _path(chain, roots, now)
    good = serves and not any(map(is_fatal, findings))
    if good and key is not None and roots is not None:
        try:
            own = _Own(chain, key, roots)
            prove(server_context(own), client_context(own))
        except PkiError as error:
            findings.append(error.as_problem())
    return findings


def _path(
    chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate], now: datetime
) -> Iterator[Problem]:
    try:
        path = own_path(chain, roots, now)
    except ProtocolError as error:
        if any(certificate.signature_algorithm_oid in _EDDSA for certificate in chain):
            message = "the issuing CA has an Ed25519 or Ed448 key, which is not supported"
            cure = "use a CA with an ECDSA (P-256 or P-384) or RSA (2048 bits or more) key"
            yield Problem(error.code, message, cure)
            return
        cure = f"{_ISSUE}, or add the issuing CA to the trust bundle of every cluster"
        cure = next((text for reason, text in _CURES.items() if reason in error.message), cure)
        yield from _incomplete([*chain, *roots]) or [Problem(error.code, error.message, cure)]
        return
    for authority in path[1:]:
        yield from check_authority(authority, now)


def _incomplete(certificates: Iterable[x509.Certificate]) -> list[Problem]:
    """Report every missing extension; a strict verifier would report only the first."""
    problems: dict[str, Problem] = {}
    for certificate in certificates:
        authority = is_authority(certificate)
        issued = certificate.issuer != certificate.subject
        held = {type(extension.value) for extension in certificate.extensions}
        for kind, name in _NEEDED.items():
            if kind not in held and (issued if kind is x509.AuthorityKeyIdentifier else authority):
                message = f"{_subject(certificate)} lacks the extension {name}"
                cure = ROTATE_CA if authority else _ISSUE
                problems[message] = Problem("missing_extension", message, cure)
    return list(problems.values())


def check_authority(certificate: x509.Certificate, now: datetime) -> list[Problem]:
    """Return the problems that prevent ``certificate`` from acting as a CA at ``now``."""
    if not is_authority(certificate):
        message = f"{_subject(certificate)} is not a CA certificate"
        cure = (
            "remove it from the trust bundle; a leaf certificate belongs at the start of the chain"
        )
        return [Problem("not_an_authority", message, cure)]
    label = f"the CA {_subject(certificate)}"
    cure = REPLACE_CA if now > _end_of(certificate) else ROTATE_CA
    return [*_dates(certificate, label, cure, now), *_incomplete([certificate])]


def is_authority(certificate: x509.Certificate) -> bool:
    """Return whether the basic constraints mark the certificate as a CA."""
    try:
        constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints)
    except x509.ExtensionNotFound:
        return False
    return constraints.value.ca


def _subject(certificate: x509.Certificate) -> str:
    return certificate.subject.rfc4514_string() or "(no subject)"


def _dates(
    certificate: x509.Certificate, label: str, cure: str, now: datetime
) -> Iterator[Problem]:
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now < start:
        message = f"{label} is not valid before {rfc3339(start)}"
        yield Problem("not_yet_valid", message, "correct this machine's clock, or wait")
    if now > end:
        yield Problem("expired", f"{label} expired at {rfc3339(end)}", cure)
    elif ends_soon(certificate, now):
        message = f"{label} expires at {rfc3339(end)}, in {spoken((end - now).total_seconds())}"
        yield Problem("expires_soon", message, cure)
