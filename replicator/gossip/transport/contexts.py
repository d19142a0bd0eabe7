"""TLS contexts for peer links: mutual TLS 1.3 with strict X.509 verification.

All flags are set explicitly, so every Python version accepts the same certificates. Host names are
not verified; the caller checks the peer's URI SAN instead. Session resumption is disabled, so every
connection is verified against the current trust bundle.
"""

import ssl
from collections.abc import Sequence
from typing import Protocol

from cryptography import x509

from clusters.runtime.secret_file import load_from_memory
from replicator.errors import PkiError
from replicator.gossip.protocol.signatures import PrivateKey
from replicator.gossip.transport.alerts import AlertingConnection
from replicator.gossip.transport.pem import certificates_pem, key_pem

_VERIFY_FLAGS = (
    ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
)
_FLIGHTS = 8


class Material(Protocol):
    """The certificates and key needed to build a TLS context."""

    @property
    def chain(self) -> Sequence[x509.Certificate]:
        """The certificate chain, leaf first."""
        ...

    @property
    def key(self) -> PrivateKey: ...

    @property
    def roots(self) -> Sequence[x509.Certificate]:
        """The trusted CA certificates."""
        ...


def server_context(own: Material) -> ssl.SSLContext:
    """Build the listener's context. Raises :class:`PkiError` if OpenSSL rejects ``own``."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, own)
    context.num_tickets = 0
    context.sslobject_class = AlertingConnection
    return context


def client_context(own: Material) -> ssl.SSLContext:
    """Build the dialer's context. Raises :class:`PkiError` if OpenSSL rejects ``own``."""
    return _context(ssl.PROTOCOL_TLS_CLIENT, own)


def padding_context(own: Material) -> ssl.SSLContext:
    """Build the context of MTU tests. Filler needs no post-quantum key shares of over 2 kB."""
    context = client_context(own)
    context.set_ecdh_curve("prime256v1")
    return context


def inspecting_context(own: Material) -> ssl.SSLContext:
    """Build a context that accepts any server, to diagnose a failed dial. No link may use it."""
    context = client_context(own)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_NONE
    return context


def _context(side: int, own: Material) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.maximum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags = _VERIFY_FLAGS
    context.options |= ssl.OP_NO_COMPRESSION
    try:
        load_from_memory(context, certificates_pem(own.chain), key_pem(own.key))
        context.load_verify_locations(cadata=certificates_pem(own.roots).decode("ascii"))
    except ssl.SSLError as error:
        message = f"the TLS library rejected the certificate, key or trust bundle: {error}"
        raise PkiError(
            message, cure="issue a new certificate and key (see `replicator pki issue --help`)"
        ) from error
    except OSError as error:
        message = f"cannot pass the key to the TLS library through /dev/fd: {error}"
        raise PkiError(message, cure="mount /proc, and check the limit of open files") from error
    return context


def prove(server: ssl.SSLContext, client: ssl.SSLContext) -> None:
    """Run an in-memory handshake in which each context verifies the other, as a peer would.

    Raises :class:`PkiError` with OpenSSL's reason if the handshake fails.
    """
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    cure = "issue a new certificate and key (see `replicator pki issue --help`)"
    try:
        for _ in range(_FLIGHTS):
            sides = [side for side in sides if not _step(side)]
            if not sides:
                return
    except ssl.SSLError as error:
        reason = getattr(error, "verify_message", "") or error.reason or str(error)
        message = f"peers would reject the certificate: {reason}"
        raise PkiError(message, cure=cure, code="refused_by_peers") from error
    message = "a test handshake with the local certificate did not complete"
    raise PkiError(message, cure=cure)


def _step(side: ssl.SSLObject) -> bool:
    try:
        side.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True
