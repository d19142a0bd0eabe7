"""Third-party PKIs, each with a root CA, an intermediate CA and a trust domain."""

from datetime import timedelta
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.signatures import PrivateKey
from replicator.gossip.transport.pem import certificates_pem, key_pem
from tests.support.certificates import now

BOTH = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
RSA = partial(rsa.generate_private_key, 65_537, 2048)
P256, P384 = (partial(ec.generate_private_key, curve()) for curve in (ec.SECP256R1, ec.SECP384R1))


class IssuerProfile(NamedTuple):
    """The properties of an issuer's certificates."""

    domain: str
    root: partial[PrivateKey]
    leaf: partial[PrivateKey]
    subject: str
    """A leaf's organization. If it is empty, the alternative names are critical."""
    usage: x509.ExtendedKeyUsage | None
    hours: int


ISSUER_PROFILES = {
    "cert-manager": IssuerProfile("corp.example", RSA, P256, "", None, 90 * 24),
    "SPIRE": IssuerProfile("prod.spire.corp.example", P384, P256, "SPIRE", BOTH, 1),
    "Istio": IssuerProfile("cluster.local", RSA, RSA, "", BOTH, 24),
}


def subject(organisation: str) -> x509.Name:
    """Return a name with only an organization, or an empty name."""
    named = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, organisation)]
    return x509.Name(named if organisation else [])


class Issuer:
    """A root CA and an intermediate CA that issues the leaf certificates."""

    _issued = count()

    def __init__(self, shape: IssuerProfile, above: Issuer | None = None) -> None:
        """Use the root of ``above``, or create a new one."""
        self.shape, self.key = shape, shape.root()
        self._above: PrivateKey = shape.root() if above is None else above._above
        self.root = (
            self._authority("root", self._above, "root", self._above)
            if above is None
            else above.root
        )
        self.middle = self._authority("issuing", self.key, "root", self._above)

    def _authority(
        self, name: str, key: PrivateKey, issuer: str, above: PrivateKey
    ) -> x509.Certificate:
        usage = x509.KeyUsage(*[position in {5, 6} for position in range(9)])
        domain = x509.UniformResourceIdentifier(f"spiffe://{self.shape.domain}")
        own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        return (
            self._builder(subject(name), subject(issuer), key, above)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(own, critical=False)
            .add_extension(x509.SubjectAlternativeName([domain]), critical=False)
            .sign(above, SHA256())
        )

    def _builder(
        self, name: x509.Name, issuer: x509.Name, key: PrivateKey, above: PrivateKey
    ) -> x509.CertificateBuilder:
        # Each certificate starts one second after the previous one, so that it supersedes it.
        age = timedelta(minutes=10) - timedelta(seconds=next(self._issued))
        identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(above.public_key())
        return (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(issuer)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now() - age)
            .not_valid_after(now() + timedelta(hours=self.shape.hours))
            .add_extension(identifier, critical=False)
        )

    def issue(self, folder: Path, cluster: str, *trusted: Issuer) -> None:
        """Write a new certificate and key, and a bundle of ``trusted`` or else of this root."""
        shape, key = self.shape, self.shape.leaf()
        who = PeerIdentity(shape.domain, cluster)
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(who))])
        usage = x509.KeyUsage(*[position in {0, 2} for position in range(9)])
        builder = (
            self._builder(subject(shape.subject), subject("issuing"), key, self.key)
            .add_extension(names, critical=not shape.subject)
            .add_extension(usage, critical=True)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        )
        if shape.usage is not None:
            builder = builder.add_extension(shape.usage, critical=False)
        leaf = builder.sign(self.key, SHA256())
        (folder / "tls.crt").write_bytes(certificates_pem([leaf, self.middle]))
        (folder / "tls.key").write_bytes(key_pem(key))
        trust(folder, *(trusted or (self,)))


def trust(folder: Path, *issuers: Issuer) -> None:
    """Write a trust bundle with the roots of these issuers."""
    (folder / "ca.crt").write_bytes(certificates_pem([issuer.root for issuer in issuers]))
