"""Load the agent's certificate chain, private key and trust bundle.

:func:`load` succeeds only if the three files are consistent and a strict peer would accept them,
apart from their dates at startup. Each file is read once and validated in memory, so a concurrent
change cannot bypass validation.
"""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Annotated

from annotated_types import Predicate
from cryptography import x509

from clusters.runtime.problem import Problem
from replicator.errors import PkiError
from replicator.gossip.protocol.identity import PeerIdentity, identity_of
from replicator.gossip.protocol.revocation import NOBODY, Refused, can_be_refused
from replicator.gossip.protocol.signatures import (
    CertificateSigner,
    Period,
    PrivateKey,
    TrustStore,
    der,
)
from replicator.gossip.transport.certificate_check import (
    ends_soon,
    is_about_dates,
    is_authority,
    is_fatal,
    is_renewal_due,
    judge,
)
from replicator.gossip.transport.own_path import is_same_holder, own_path, renewal_of
from replicator.gossip.transport.pem import parse_certificates, parse_key, read_file


@dataclass(frozen=True, slots=True)
class Tls:
    """PEM files for mutual TLS between agents. Changes are reloaded without a restart."""

    certificate: Path = Path("tls.crt")
    """This cluster's certificate, followed by any intermediate CA certificates."""
    key: Path = Path("tls.key")
    """Private key of this cluster's certificate."""
    trust_bundle: Path = Path("ca.crt")
    """CA certificates used to verify peers and operators."""
    refused: tuple[Annotated[str, Predicate(can_be_refused)], ...] = ()
    """Revocation list: key IDs (as printed by `replicator pki check`), cluster names or
    `operator/NAME`. Changes are reloaded without a restart.
    """


@dataclass(frozen=True, slots=True)
class Contents:
    """The raw contents of the certificate, key and trust bundle files."""

    certificate: bytes
    key: bytes
    bundle: bytes


def read(files: Tls) -> Contents:
    """Read the three TLS files. Raises :class:`PkiError` naming any unreadable file."""
    return Contents(
        read_file(files.certificate), read_file(files.key), read_file(files.trust_bundle)
    )


@dataclass(frozen=True, slots=True)
class Credentials:
    """A validated certificate chain, its private key and the trusted CAs."""

    identity: PeerIdentity
    chain: tuple[x509.Certificate, ...]
    """The certificate chain, leaf first."""
    key: PrivateKey
    roots: tuple[x509.Certificate, ...]
    refused: Refused = NOBODY
    issuers: tuple[x509.Certificate, ...] = ()
    """The CAs on the verified path from the leaf to the trust bundle."""

    @property
    def chain_der(self) -> tuple[bytes, ...]:
        return tuple(der(certificate) for certificate in self.chain)

    @property
    def required(self) -> tuple[x509.Certificate, ...]:
        """The leaf and the CAs that it depends on. A root gives way to its seamless renewal."""
        path = [self.chain[0], *self.issuers]
        if self.issuers:
            path[-1] = renewal_of(path[-1], self.roots, path[-1].not_valid_after_utc)
        # A peer with another trust bundle may need the rest of the chain.
        rest = [
            certificate
            for certificate in self.chain
            if not any(is_same_holder(certificate, on) for on in path)
        ]
        return (*path, *rest)

    @property
    def expires_at(self) -> datetime:
        """The earliest expiry time of the certificate and its CAs, including the root."""
        return Period.of(self.required).end

    @property
    def valid(self) -> Period:
        """The period in which a peer with the same trust bundle accepts the certificate."""
        path = [self.chain[0], *self.issuers]
        return Period(Period.of(path).start, Period.of(self.required[: len(path)]).end)

    def ends_soon(self, now: datetime) -> bool:
        """Return whether the certificate or a CA is overdue for renewal at ``now``."""
        return any(ends_soon(certificate, now) for certificate in self.required)

    def is_renewal_due(self, now: datetime) -> bool:
        """Return whether the notice period of the certificate or a CA has begun at ``now``."""
        return any(is_renewal_due(certificate, now) for certificate in self.required)

    def signer(self) -> CertificateSigner:
        return CertificateSigner(self.key, self.chain_der)

    def trust_store(self, wall_ns: Callable[[], int]) -> TrustStore:
        """Create a verifier that trusts these CAs and reads the time from ``wall_ns``."""
        return TrustStore(self.roots, self.identity.trust_domain, wall_ns, refused=self.refused)

    def findings(self, now: datetime) -> tuple[Problem, ...]:
        """Return the current and imminent certificate problems at ``now`` (timezone-aware)."""
        return tuple(judge(self.chain, self.key, self.roots, now))


def load(
    files: Tls, contents: Contents, expected: PeerIdentity, now: datetime, *, any_date: bool = False
) -> Credentials:
    """Validate ``contents`` and return the credentials.

    The certificate must match the key, be valid at ``now`` (timezone-aware), pass strict
    verification, have the ``expected`` identity and chain to the bundle. The bundle must contain
    only CAs. Otherwise, raises :class:`PkiError` with the file name and a remediation hint.

    With ``any_date``, the certificate and its CAs may be expired or not valid yet.
    """
    chain = parse_certificates(contents.certificate, str(files.certificate))
    key = parse_key(contents.key, str(files.key))
    roots = parse_certificates(contents.bundle, str(files.trust_bundle))
    if is_authority(chain[0]):
        message = f"{files.certificate} begins with a CA certificate"
        cure = "put the cluster's certificate first, followed by any intermediate CAs"
        raise PkiError(message, cure=cure, code="authority_as_certificate")
    for finding in judge(chain, key, roots, now):
        if is_fatal(finding) and not (any_date and is_about_dates(finding)):
            file = files.trust_bundle if finding.code == "not_an_authority" else files.certificate
            message = f"{file}: {finding.message}"
            raise PkiError(message, cure=finding.cure, code=finding.code)
    identity = identity_of(chain[0])
    if identity != expected:
        message = (
            f"{files.certificate} identifies {identity}, but the configuration expects {expected}"
        )
        cure = "correct `cluster`, `clusterset` or `trust_domain`, or use the matching certificate"
        raise PkiError(message, cure=cure, code="identity_mismatch")
    issuers = tuple(own_path(chain, roots, now)[1:])
    return Credentials(identity, tuple(chain), key, tuple(roots), Refused(files.refused), issuers)
