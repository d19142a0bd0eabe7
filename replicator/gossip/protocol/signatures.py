"""Sign and verify heads and operator decisions.

A cluster signs its heads with its certificate's key, and the chain is replicated with the origin as
a ``Record``. A receiver accepts a head only if the chain leads to a trusted CA, identifies the
origin in its only URI SAN and is currently valid, allowing 24 hours of clock skew. Trusted CAs come
from local configuration, so relays need not be trusted. A head signed with an older certificate
than the last one seen from its origin is rejected.

Clusterset-wide decisions are signed with an operator certificate under the same CAs. A cluster
certificate cannot sign decisions, and an operator certificate cannot sign heads. A decision expires
with its certificate, so an expired key cannot be used by backdating a decision.

The ``cryptography`` library validates paths (RFC 5280, Web PKI profile). CRLs are not checked.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import NamedTuple, Protocol, TypeGuard

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError

from crdt import Head
from replicator.errors import ProtocolError
from replicator.gossip.protocol.identity import (
    Identity,
    OperatorIdentity,
    PeerIdentity,
    refusing,
    speaker_of,
)
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.revocation import NOBODY, Refused, fingerprint, public_key_of

_TOLERANCE = timedelta(hours=24)
_EPOCH = datetime.fromtimestamp(0, UTC)
_MICROSECOND = timedelta(microseconds=1)
_SMALLEST_RSA = 2048
_RENEW = "issue a new certificate for that cluster and install it on its agent"
_NO_ISSUER = ("exhausted with no interior errors", "signature does not match")
"""How the library reports that no CA has the issuer's name, or that none has its key."""
_UNTRUSTED = "the chain does not lead to a trusted CA"

OUTLIVED = frozenset({"certificate_ended", "certificate_not_valid", "key_refused"})
"""Error codes for an authentic signature whose key is expired, not yet valid or revoked."""

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey
PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey


class UnknownIssuerError(ProtocolError):
    """No CA in the trust bundle issued a certificate chain (``untrusted_chain``)."""


class Span(NamedTuple):
    """A half-open validity interval in Unix nanoseconds."""

    start: int
    end: int

    def holds(self, wall_ns: int) -> bool:
        return self.start <= wall_ns < self.end


ALWAYS = Span(0, (1 << 63) - 1)
NEVER = Span(0, 0)


class Signer(Protocol):
    """Signs this agent's heads."""

    @property
    def chain(self) -> tuple[bytes, ...]:
        """The certificate chain (DER, leaf first) that is replicated with the origin."""
        ...

    @property
    def key_id(self) -> bytes:
        """The wire ID of the leaf certificate in :attr:`chain`."""
        ...

    def sign(self, data: bytes) -> bytes: ...


@dataclass(frozen=True, slots=True)
class Signed:
    """Data with an operator signature that has not been verified yet."""

    by: str
    """The operator's name."""
    data: bytes
    signature: bytes
    chain: tuple[bytes, ...]
    """Certificates (DER, leaf first)."""
    is_stored: bool = False
    """Whether it comes from stored state, so its root CA may have expired since it was accepted."""


class Verifier(Protocol):
    """Verifies remote clusters' heads and operators' decisions."""

    def verify(self, head: Head, record: Record) -> None:
        """Raise :class:`ProtocolError` unless ``head`` has a valid signature from its origin."""
        ...

    def succeeds(self, record: Record, former: Record) -> bool:
        """Return whether ``record`` has a newer certificate than ``former``."""
        ...

    def verify_operator(self, signed: Signed) -> Span:
        """Return the validity interval of the signature, or raise :class:`ProtocolError`."""
        ...


def key_id_of(leaf: bytes) -> bytes:
    """Identify a certificate on the wire. Users see :func:`signing_key` instead."""
    return sha256(leaf).digest()[:16]


def is_supported(key: object) -> TypeGuard[PublicKey]:
    """Return whether the key is RSA (2048 bits or more), P-256 or P-384.

    The library's path validation does not check the leaf's key.
    """
    if isinstance(key, rsa.RSAPublicKey):
        return key.key_size >= _SMALLEST_RSA
    return isinstance(key, ec.EllipticCurvePublicKey) and isinstance(
        key.curve, ec.SECP256R1 | ec.SECP384R1
    )


class CertificateSigner:
    """A :class:`Signer` that uses the private key of a TLS certificate."""

    def __init__(self, key: PrivateKey, chain: Sequence[bytes]) -> None:
        """Use ``key``, whose certificate is ``chain[0]`` (DER)."""
        self._key = key
        self.chain = tuple(chain)
        self.key_id = key_id_of(self.chain[0])

    def sign(self, data: bytes) -> bytes:
        if isinstance(self._key, rsa.RSAPrivateKey):
            return self._key.sign(data, PKCS1v15(), SHA256())
        return self._key.sign(data, ec.ECDSA(SHA256()))


def read_chain(chain: Sequence[bytes]) -> list[x509.Certificate]:
    """Parse a chain of DER certificates."""
    with refusing("the certificate chain is not valid X.509", "untrusted_chain"):
        return [x509.load_der_x509_certificate(item) for item in chain]


def signing_key(record: Record) -> str:
    """Return the ID of a record's key, as ``pki check`` prints it."""
    return fingerprint(read_chain(record.chain[:1])[0])


def check_key_id(record: Record) -> None:
    """Raise :class:`ProtocolError` unless the record's key ID matches its leaf certificate."""
    if key_id_of(record.chain[0]) != record.key_id:
        message = "the record's key ID does not match its certificate"
        raise ProtocolError(message, code="unknown_key")


def check_signature(leaf: x509.Certificate, signature: bytes, data: bytes) -> None:
    """Raise :class:`ProtocolError` unless the key of ``leaf`` signed ``data``."""
    with refusing("the certificate's public key cannot be read", "untrusted_chain"):
        key = leaf.public_key()
    if not is_supported(key):
        message = "a signing key must be RSA (2048 bits or more), P-256 or P-384"
        raise ProtocolError(message, code="untrusted_chain")
    with refusing("signature verification failed", "bad_signature"):
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(signature, data, PKCS1v15(), SHA256())
        else:
            key.verify(signature, data, ec.ECDSA(SHA256()))


@dataclass(frozen=True, slots=True)
class Period:
    """A certificate validity period, inclusive at both ends."""

    start: datetime
    end: datetime

    @classmethod
    def of(cls, certificates: Sequence[x509.Certificate]) -> Period:
        """Return the period in which all the certificates are valid."""
        return cls(
            max(certificate.not_valid_before_utc for certificate in certificates),
            min(certificate.not_valid_after_utc for certificate in certificates),
        )

    def holds(self, now: datetime) -> bool:
        return self.start <= now <= self.end

    def nearest(self, now: datetime) -> datetime:
        """Clamp ``now`` to this period."""
        return min(max(now, self.start), self.end)

    def tolerant(self) -> Span:
        """Return the period extended by 24 hours at each end to allow for clock skew."""
        last = self.end + timedelta(seconds=1)  # notAfter includes its whole second
        ends = (self.start - _EPOCH - _TOLERANCE, last - _EPOCH + _TOLERANCE)
        return Span(*(end // _MICROSECOND * 1000 for end in ends))


def latest_first(certificates: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Sort certificates by their expiry, the latest first."""
    return sorted(
        certificates, key=lambda certificate: certificate.not_valid_after_utc, reverse=True
    )


def trusted_path(
    chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate], now: datetime
) -> list[x509.Certificate]:
    """Return the verified path from ``chain[0]`` to one of ``roots``, including both.

    If the chain is not valid at ``now``, it is verified at the nearest time when it is, so the
    caller must check the dates. Raises :class:`ProtocolError` (``untrusted_chain``) on failure.
    """
    with refusing(_UNTRUSTED, "untrusted_chain"):
        # Deduplicate by subject and key, so each certificate has at most one candidate issuer.
        others = {(item.subject, public_key_of(item)): item for item in reversed(chain[1:])}
        # The library takes the first root that fits, and a bundle can hold a CA and its renewal.
        policy = (
            PolicyBuilder().store(Store(latest_first(roots))).time(Period.of(chain).nearest(now))
        )
        try:
            return policy.build_client_verifier().verify(chain[0], list(others.values())).chain
        except VerificationError as error:
            if not any(reason in str(error) for reason in _NO_ISSUER):
                raise
            message = f"{_UNTRUSTED}: its issuer is not in the trust bundle"
            cure = "use a certificate from a trusted CA, or add its CA to the trust bundle"
            raise UnknownIssuerError(message, cure=cure, code="untrusted_chain") from error


def _trusted_period(
    chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate], now: datetime
) -> Period:
    """Return when a chain is trusted, counting a renewal of its root that is not valid yet."""
    period = Period.of(trusted_path(chain, roots, now))
    if period.end < Period.of(chain).end:
        with suppress(ProtocolError):
            renewed = trusted_path(chain, roots, period.end + timedelta(seconds=1))
            return Period(period.start, Period.of(renewed).end)
    return period


def _period_of_stored(
    chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate], now: datetime
) -> Period:
    """Like :func:`_trusted_period`, also if the root is out of date at ``now``.

    A restarted agent thus ends a decision at the same time as one that kept running.
    """
    try:
        return _trusted_period(chain, roots, now)
    except ProtocolError:
        for root in latest_first(roots):
            if (moment := Period.of([root]).nearest(now)) != now:
                with suppress(ProtocolError):
                    return _trusted_period(chain, [root], moment)
        raise


@dataclass(frozen=True, slots=True)
class _Verified:
    """A chain that leads to a trusted root."""

    leaf: x509.Certificate
    speaker: Identity
    valid: Span


class TrustStore:
    """A :class:`Verifier` for one trust bundle. Create a new one when the bundle changes."""

    def __init__(
        self,
        roots: Sequence[x509.Certificate],
        clusterset: str,
        wall_ns: Callable[[], int],
        *,
        refused: Refused = NOBODY,
        remembered: int = 4096,
    ) -> None:
        """Trust ``roots`` for identities in ``clusterset``; cache up to ``remembered`` chains.

        ``wall_ns`` returns the current time in Unix nanoseconds, for certificate validity checks.
        """
        self._cache_size = remembered
        self._roots = tuple(roots)
        self._clusterset = clusterset
        self._wall_ns = wall_ns
        self._refused = refused
        self._verified: dict[bytes, _Verified] = {}
        """Verified chains, keyed by digest because a peer can pad a chain with certificates."""

    def verify(self, head: Head, record: Record) -> None:
        """Verify a head's chain, identity and signature.

        The error codes are ``untrusted_chain``, ``identity_mismatch``, ``no_cluster_identity``,
        ``unknown_key`` and ``bad_signature``. A code in :data:`OUTLIVED` means that the signature
        is authentic but its key is not currently valid.
        """
        cluster = head.origin
        if record.origin != head.origin or head.key_id != record.key_id:
            message = f"the key ID in a head from {cluster} does not match its certificate record"
            raise ProtocolError(message, code="unknown_key")
        check_key_id(record)
        identity = PeerIdentity(self._clusterset, cluster)
        known = self._verify_chain(record.chain, identity)
        check_signature(known.leaf, head.signature, head.canonical())  # rule signature
        self._refused.check(identity, known.leaf)
        now = self._wall_ns()
        if now >= known.valid.end:  # rule validity
            message = f"the signing certificate of {identity} has expired"
            raise ProtocolError(message, cure=_RENEW, code="certificate_ended")
        if now < known.valid.start:
            message = f"the certificate of {identity} is not valid yet"
            raise ProtocolError(message, cure=_RENEW, code="certificate_not_valid")

    def succeeds(self, record: Record, former: Record) -> bool:
        """Compare the certificates by notBefore, then by key ID."""
        return _age(record) > _age(former)

    def verify_operator(self, signed: Signed) -> Span:
        """Verify an operator signature like :meth:`verify`; the caller checks the dates."""
        identity = OperatorIdentity(self._clusterset, signed.by)
        known = self._verify_chain(signed.chain, identity, is_stored=signed.is_stored)
        check_signature(known.leaf, signed.signature, signed.data)
        self._refused.check(identity, known.leaf)
        return known.valid

    def _verify_chain(
        self, chain: tuple[bytes, ...], identity: Identity, *, is_stored: bool = False
    ) -> _Verified:
        """Verify ``chain``, using the cache, and check that its leaf identifies ``identity``."""
        digest = sha256(b"".join(sha256(item).digest() for item in chain)).digest()
        known = self._verified.get(digest)
        if known is None:
            read = read_chain(chain)
            speaker = speaker_of(read[0])
            with refusing(
                "the current time or a certificate date is out of range", "certificate_not_valid"
            ):
                moment = datetime.fromtimestamp(self._wall_ns() // 1_000_000_000, UTC)
                # The cache also serves heads, so a cluster's chain must not enter it as stored.
                if is_stored and speaker == identity:
                    valid = _period_of_stored(read, self._roots, moment).tolerant()
                else:
                    valid = _trusted_period(read, self._roots, moment).tolerant()
            known = _Verified(read[0], speaker, valid)
            if len(self._verified) >= self._cache_size:
                self._verified.clear()
            self._verified[digest] = known
        if known.speaker != identity:  # rule signer
            message = (
                f"expected a signature from {identity}, but the data is signed by {known.speaker}"
            )
            raise ProtocolError(message, code="identity_mismatch")
        return known


def _age(record: Record) -> tuple[datetime, bytes]:
    return read_chain(record.chain[:1])[0].not_valid_before_utc, record.key_id


def der(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(Encoding.DER)
