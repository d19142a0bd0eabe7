"""TLS settings are the same on every Python version, and a real handshake validates credentials."""

import os
import ssl
import tempfile
from collections.abc import Callable
from dataclasses import replace

import pytest
from cryptography import x509

from replicator.errors import PkiError
from replicator.gossip.transport.certificate_authority import Authority, Issued
from replicator.gossip.transport.contexts import client_context, prove, server_context
from replicator.gossip.transport.credentials import Credentials
from tests.support.certificates import authority, changed, changed_authority, new_key, now, pair
from tests.support.transports import identity


def credentials(ca: Authority, issued: Issued, *roots: Authority) -> Credentials:
    trusted = tuple(root.certificate for root in (roots or (ca,)))
    return Credentials(identity("fjord"), (issued.certificate,), issued.key, trusted)


@pytest.mark.covers("EC61")
@pytest.mark.parametrize("make", [server_context, client_context])
def test_contexts_require_tls_1_3_mutual_authentication_and_strict_checks(
    make: Callable[[Credentials], ssl.SSLContext],
) -> None:
    ca = authority()
    context = make(credentials(ca, pair(ca)))
    assert context.minimum_version == context.maximum_version == ssl.TLSVersion.TLSv1_3
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert context.check_hostname is False
    assert context.verify_flags == (
        ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    )
    assert len(context.get_ca_certs()) == 1
    assert context.keylog_filename is None


def test_server_issues_no_session_tickets() -> None:
    ca = authority()
    assert server_context(credentials(ca, pair(ca))).num_tickets == 0


def test_the_self_handshake_passes_only_if_the_bundle_contains_the_issuer() -> None:
    ca = authority()
    good = credentials(ca, pair(ca), authority(), ca)
    prove(server_context(good), client_context(good))
    bad = replace(good, roots=good.roots[:1])
    with pytest.raises(PkiError, match="issuer"):
        prove(server_context(bad), client_context(bad))


def _without(kind: type[x509.ExtensionType]) -> Callable[[Authority], Issued]:
    return lambda ca: changed(pair(ca), ca, without=[kind])


@pytest.mark.covers("EC61")
@pytest.mark.parametrize(
    ("make", "words"),
    [
        (_without(x509.AuthorityKeyIdentifier), "Missing Authority Key Identifier"),
        (lambda _: pair(authority()), "issuer"),
    ],
)
def test_credentials_that_strict_peers_reject_fail_the_self_handshake(
    make: Callable[[Authority], Issued], words: str
) -> None:
    """Case EC61: this also holds on Python versions whose default settings accept them."""
    ca = authority()
    bad = credentials(ca, make(ca))
    with pytest.raises(PkiError, match=words) as caught:
        prove(server_context(bad), client_context(bad))
    assert caught.value.cure


@pytest.mark.parametrize("missing", [x509.KeyUsage, x509.SubjectKeyIdentifier])
def test_ca_without_required_extensions_fails_the_self_handshake(
    missing: type[x509.ExtensionType],
) -> None:
    good = authority()
    ca = changed_authority(good, without=[missing])
    bad = credentials(ca, pair(good))
    with pytest.raises(PkiError, match="peers would reject the certificate"):
        prove(server_context(bad), client_context(bad))


def test_key_that_does_not_match_the_certificate_fails_context_creation() -> None:
    ca = authority()
    mixed = replace(credentials(ca, pair(ca)), key=new_key())
    with pytest.raises(PkiError, match="rejected the certificate, key or trust bundle"):
        server_context(mixed)


def test_tls_version_mismatch_fails_the_self_handshake() -> None:
    ca = authority()
    good = credentials(ca, pair(ca))
    client = client_context(good)
    client.minimum_version = client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(PkiError):
        prove(server_context(good), client)


def test_credentials_provide_a_signer_and_their_expiry() -> None:
    ca = authority()
    own = credentials(ca, pair(ca))
    assert own.signer().chain == own.chain_der
    assert own.signer().sign(b"data")
    assert own.expires_at == own.chain[0].not_valid_after_utc
    assert own.findings(now()) == ()


def test_contexts_need_neither_memfd_nor_a_temporary_directory(monkeypatch, tmp_path):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    ca = authority()
    own = credentials(ca, pair(ca))
    prove(server_context(own), client_context(own))
