"""The revocation list configured in ``tls.refused``.

A key is identified by its fingerprint: the first 16 bytes of the SHA-256 of the public key. A
certificate hash is not reliable, because ECDSA signatures are malleable and the same certificate
can be re-encoded with a different hash.

Version 1.0 also displayed a hash of the certificate. That form is accepted, and so are the first 16
digits of either form.
"""

import re
from collections.abc import Iterable
from hashlib import sha256

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from crdt.stamp import is_label
from replicator.errors import ProtocolError
from replicator.gossip.protocol.identity import Identity, OperatorIdentity, refusing

_FINGERPRINT = re.compile(r"[0-9a-f]{16}|[0-9a-f]{32}", re.IGNORECASE)
OPERATOR_PREFIX = "operator/"


def public_key_of(certificate: x509.Certificate) -> bytes:
    """Return the certificate's public key as a DER SubjectPublicKeyInfo."""
    with refusing("the certificate's public key cannot be read", "untrusted_chain"):
        key = certificate.public_key()
        return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the fingerprint of the certificate's public key as 32 hexadecimal digits."""
    return sha256(public_key_of(certificate)).hexdigest()[:32]


def can_be_refused(text: str) -> bool:
    """Return whether ``text`` is a key fingerprint, a cluster name or ``operator/NAME``."""
    return _FINGERPRINT.fullmatch(text) is not None or is_label(text.removeprefix(OPERATOR_PREFIX))


def kind_of(entry: str) -> str:
    """Return what an entry of ``tls.refused`` names: "key", "operator" or "cluster"."""
    if _FINGERPRINT.fullmatch(entry):
        return "key"
    return "operator" if entry.startswith(OPERATOR_PREFIX) else "cluster"


def _name(identity: Identity) -> str:
    return (
        f"{OPERATOR_PREFIX}{identity.name}"
        if isinstance(identity, OperatorIdentity)
        else identity.cluster
    )


class Refused:
    """Revoked keys, clusters and operators. Their signatures and connections are rejected."""

    def __init__(self, named: Iterable[str] = ()) -> None:
        """Each entry of ``named`` must satisfy :func:`can_be_refused`."""
        self.entries = tuple(named)
        self.matched: dict[str, str] = {}
        """The entries that have matched a certificate, each with that certificate's key ID."""

    def names(self, identity: Identity, certificate: x509.Certificate) -> bool:
        """Return whether the identity or its certificate is revoked."""
        if not self.entries:
            return False
        key = fingerprint(certificate)
        digest = sha256(certificate.public_bytes(Encoding.DER)).hexdigest()
        matches = dict.fromkeys(self.matching(_name(identity), key, digest), key)
        self.matched.update(matches)
        return bool(matches)

    def matching(self, name: str, key: str, certificate_hash: str) -> list[str]:
        """Return the entries that revoke a cluster or operator, its key or its certificate."""
        names = {name, key, key[:16], certificate_hash[:32], certificate_hash[:16]}
        return [entry for entry in self.entries if entry.lower() in names]

    def certificate_entries(self) -> list[tuple[str, str]]:
        """Return (entry, key ID) for the entries that matched by a certificate's hash."""
        return [
            (entry, key)
            for entry, key in self.matched.items()
            if kind_of(entry) == "key" and not key.startswith(entry.lower())
        ]

    def check(self, identity: Identity, certificate: x509.Certificate) -> None:
        """Raise :class:`ProtocolError` (``key_refused``) if the identity or key is revoked."""
        if self.names(identity, certificate):  # rule refused
            message = f"the key of {_name(identity)} is revoked by `tls.refused`"
            cure = "issue a certificate with a new key, or remove the entry"
            raise ProtocolError(message, cure=cure, code="key_refused")


NOBODY = Refused()
