"""Certificates as external issuers create them."""

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from replicator.gossip.transport.certificate_check import ends_soon, judge
from tests.support.certificates import authority, changed, now, pair, soon


@pytest.mark.parametrize("hours", [1, 24, 26, 48, 72, 216, 2160])
def test_expiry_is_reported_only_after_a_missed_renewal(hours):
    ca = authority()
    certificate = changed(pair(ca), ca, start=soon(0), end=soon(hours)).certificate
    assert not ends_soon(certificate, soon(hours * 0.7))
    assert ends_soon(certificate, soon(hours * 0.98))


def test_an_ed25519_ca_is_rejected_with_the_supported_key_types():
    ca, key = authority(), ed25519.Ed25519PrivateKey.generate()
    leaf = pair(ca).certificate

    def reissue(old, public_key):
        fields = old.issuer, old.subject, public_key, old.serial_number, soon(-1), soon(1000)
        return x509.CertificateBuilder(*fields, list(old.extensions)).sign(key, None)

    chain, roots = [reissue(leaf, leaf.public_key())], [reissue(ca.certificate, key.public_key())]
    [finding] = judge(chain, None, roots, now())
    assert "Ed25519" in finding.message
    assert "ECDSA" in finding.cure


@pytest.mark.parametrize(
    ("extension", "is_critical", "cure"),
    [
        (x509.BasicConstraints(ca=True, path_length=None), False, "marked critical"),
        (x509.NameConstraints([x509.DNSName(".lab")], None), True, "no leading dot"),
        (x509.NameConstraints([x509.DNSName("lab")], None), True, "permit all DNS names"),
    ],
)
def test_a_trusted_ca_that_breaks_a_rule_gets_advice_that_names_it(extension, is_critical, cure):
    ca, key = authority(), ec.generate_private_key(ec.SECP256R1())
    leaf = pair(ca).certificate

    def reissue(old, public_key, replacement, *, critical):
        fields = old.issuer, old.subject, public_key, old.serial_number, soon(-1), soon(1000)
        others = [one for one in old.extensions if one.oid != replacement.oid]
        builder = x509.CertificateBuilder(*fields, others).add_extension(replacement, critical)
        return builder.sign(key, hashes.SHA256())

    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    with_dns_name = x509.SubjectAlternativeName([*names.value, x509.DNSName("east.test")])
    chain = [reissue(leaf, leaf.public_key(), with_dns_name, critical=names.critical)]
    roots = [reissue(ca.certificate, key.public_key(), extension, critical=is_critical)]
    [finding] = judge(chain, None, roots, now())
    assert cure in finding.cure
