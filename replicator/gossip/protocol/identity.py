"""Extract the cluster or operator identity from a certificate. No I/O.

The identity is the certificate's only URI SAN: ``spiffe://<domain>/cluster/<cluster>`` or
``spiffe://<domain>/operator/<name>``. The trust domain is a DNS name and defaults to the clusterset
name; the last segment is a DNS label. The common name is ignored. A certificate with no URI,
several URIs or a URI of another form has no identity. An operator certificate never identifies a
cluster. The caller must verify the issuer separately.

See the SPIFFE ID and X.509-SVID standards.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from cryptography import x509

from clusters.runtime.problem import Code
from crdt.stamp import is_label
from replicator.errors import ProtocolError

_HINT = "issue a certificate with a SPIFFE ID (see `replicator pki issue --help`)"
_NAME_LIMIT = 253
_REASON_LIMIT = 200


@contextmanager
def refusing(message: str, code: Code) -> Iterator[None]:
    """Convert any library error caused by untrusted input into a :class:`ProtocolError`.

    This includes panics in native code, which do not derive from ``Exception``.
    """
    try:
        yield
    except ProtocolError, KeyboardInterrupt, SystemExit:
        raise
    except BaseException as error:
        reason = str(error)[:_REASON_LIMIT]
        detail = f"{message}: {reason}" if reason else message
        raise ProtocolError(detail, cure=_HINT, code=code) from error


@dataclass(frozen=True, slots=True, order=True)
class PeerIdentity:
    """The SPIFFE ID of a member cluster."""

    trust_domain: str
    cluster: str

    def __str__(self) -> str:
        return f"spiffe://{self.trust_domain}/cluster/{self.cluster}"


@dataclass(frozen=True, slots=True, order=True)
class OperatorIdentity:
    """The SPIFFE ID of a person or system that may sign clusterset-wide decisions."""

    trust_domain: str
    name: str

    def __str__(self) -> str:
        return f"spiffe://{self.trust_domain}/operator/{self.name}"


Identity = PeerIdentity | OperatorIdentity
_KINDS: dict[str, type[PeerIdentity | OperatorIdentity]] = {
    "cluster": PeerIdentity,
    "operator": OperatorIdentity,
}


def is_trust_domain(text: str) -> bool:
    """Return whether ``text`` is a valid lowercase DNS name."""
    return len(text) <= _NAME_LIMIT and all(map(is_label, text.split(".")))


def _no_identity(detail: str) -> ProtocolError:
    return ProtocolError(detail, cure=_HINT, code="no_cluster_identity")


def parse_identity(uri: str) -> Identity:
    """Parse ``spiffe://<domain>/cluster/<cluster>`` or ``.../operator/<name>``.

    Raises :class:`~replicator.errors.ProtocolError` (``no_cluster_identity``) for any other URI,
    including one with uppercase letters, a port, user info, a query, escapes or extra segments.
    """
    scheme, _, rest = uri.partition("://")
    parts = rest.split("/")
    if (
        scheme != "spiffe"
        or len(parts) != 3  # noqa: PLR2004  the trust domain, the kind, the name
        or parts[1] not in _KINDS
        or not is_trust_domain(parts[0])
        or not is_label(parts[2])
    ):
        raise _no_identity(f"the URI {uri[:200]!r} is not the SPIFFE ID of a cluster or operator")
    return _KINDS[parts[1]](parts[0], parts[2])


def read_certificate(data: bytes) -> x509.Certificate:
    """Parse a peer's DER certificate. Raises :class:`ProtocolError` if it is invalid."""
    with refusing("the certificate cannot be read", "no_cluster_identity"):
        return x509.load_der_x509_certificate(data)


def identity_of(certificate: x509.Certificate) -> PeerIdentity:
    """Return the cluster identity, like :func:`speaker_of` but rejecting operator certificates."""
    speaker = speaker_of(certificate)
    if isinstance(speaker, OperatorIdentity):
        raise _no_identity(f"the certificate identifies operator {speaker.name}, not a cluster")
    return speaker


def speaker_of(certificate: x509.Certificate) -> Identity:
    """Return the cluster or operator identity in the certificate's URI SAN.

    Raises :class:`~replicator.errors.ProtocolError` (``no_cluster_identity``) unless the extensions
    can be parsed and contain exactly one URI in a supported form.
    """
    with refusing("cannot read the certificate's subject alternative names", "no_cluster_identity"):
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    if len(uris) != 1:
        raise _no_identity(f"the certificate has {len(uris)} URI SANs; exactly one is required")
    return parse_identity(uris[0])
