"""A leaf, an intermediate and a root whose dates a test chooses, in days from now."""

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256

from replicator.gossip.transport.certificate_authority import Authority, create_ca
from replicator.gossip.transport.pem import certificates_pem
from tests.support.certificates import changed, changed_authority, now, pair, soon, write

PARTS = ("leaf", "intermediate", "root")
VALID = (-400, 400)


def dates(days):
    return {"start": soon(24 * days[0]), "end": soon(24 * days[1])}


def _intermediate(root, days):
    own, period = create_ca("issuing", now()), dates(days)
    kept = [e for e in own.certificate.extensions if e.oid != x509.AuthorityKeyIdentifier.oid]
    builder = x509.CertificateBuilder(
        issuer_name=root.certificate.subject,
        subject_name=own.certificate.subject,
        public_key=own.key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=period["start"],
        not_valid_after=period["end"],
        extensions=kept,
    )
    above = x509.AuthorityKeyIdentifier.from_issuer_public_key(root.key.public_key())
    certificate = builder.add_extension(above, critical=False).sign(root.key, SHA256())
    return Authority(root.trust_domain, certificate, own.key)


def write_chain(folder, authority, cluster="fjord", leaf=VALID, intermediate=VALID, root=VALID):
    """Write a cluster's TLS files. The root has the name and the key of ``authority``."""
    unlimited = x509.BasicConstraints(ca=True, path_length=None), True
    top = changed_authority(authority, instead=[unlimited], **dates(root))
    middle = _intermediate(top, intermediate)
    template = pair(changed_authority(middle, **dates(VALID)), cluster)
    issued = changed(template, middle, **dates(leaf))
    file = write(folder, issued, [top.certificate])
    file.write_bytes(certificates_pem([issued.certificate, middle.certificate]))
