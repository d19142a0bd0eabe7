"""Keys and certificates for the test vectors. The private keys are public: use them nowhere else.

Signatures are deterministic (RFC 6979), so every run generates the same bytes.
"""

from dataclasses import dataclass
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import NameOID

from crdt import Head
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.signatures import der, key_id_of

CLUSTERSET = "vectors"
START, END = datetime(2026, 1, 1, tzinfo=UTC), datetime(2036, 1, 1, tzinfo=UTC)
ROOT_NUMBER, FJORD_NUMBER, MESA_NUMBER = 0x726F6F74, 0x666A6F7264, 0x6D657361
ROOT_KEY = ec.derive_private_key(ROOT_NUMBER, ec.SECP256R1())
FJORD_KEY = ec.derive_private_key(FJORD_NUMBER, ec.SECP384R1())
MESA_KEY = ec.derive_private_key(MESA_NUMBER, ec.SECP256R1())


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _certificate(
    name: str, key: ec.EllipticCurvePrivateKey, serial: int, *extensions: x509.ExtensionType
) -> bytes:
    issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(ROOT_KEY.public_key())
    builder = (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .issuer_name(_name("root"))
        .public_key(key.public_key())
        .serial_number(serial)
        .not_valid_before(START)
        .not_valid_after(END)
        .add_extension(issuer, critical=False)
    )
    for extension in extensions:
        critical = isinstance(extension, x509.BasicConstraints | x509.KeyUsage)
        builder = builder.add_extension(extension, critical)
    return der(builder.sign(ROOT_KEY, SHA256(), ecdsa_deterministic=True))


def leaf_of(clusterset: str, cluster: str, key: ec.EllipticCurvePrivateKey, serial: int) -> bytes:
    """A certificate (DER) for ``cluster``, issued by the root."""
    uri = x509.UniformResourceIdentifier(f"spiffe://{clusterset}/cluster/{cluster}")
    names = x509.SubjectAlternativeName([uri])
    return _certificate(cluster, key, serial, names)


_CERT_SIGN_USAGE = x509.KeyUsage(*[position == 5 for position in range(9)])
ROOT = _certificate(
    "root", ROOT_KEY, 1, x509.BasicConstraints(ca=True, path_length=0), _CERT_SIGN_USAGE
)


@dataclass(frozen=True)
class Writer:
    """The key and certificate that sign one cluster's heads."""

    cluster: str
    key: ec.EllipticCurvePrivateKey
    leaf: bytes

    @property
    def key_id(self) -> bytes:
        """The key ID that a head carries."""
        return key_id_of(self.leaf)

    @property
    def record(self) -> Record:
        """The certificate record that verifies the heads."""
        return Record(self.cluster, self.key_id, (self.leaf,))

    def signed(self, head: Head) -> Head:
        """Return ``head`` with its signature."""
        data = head.canonical()
        return head.signed(self.key.sign(data, ec.ECDSA(SHA256(), deterministic_signing=True)))


FJORD = Writer("fjord", FJORD_KEY, leaf_of(CLUSTERSET, "fjord", FJORD_KEY, 2))
MESA = Writer("mesa", MESA_KEY, leaf_of(CLUSTERSET, "mesa", MESA_KEY, 3))
OTHER_CLUSTERSET = Writer("fjord", FJORD_KEY, leaf_of("elsewhere", "fjord", FJORD_KEY, 4))
