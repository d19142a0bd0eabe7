"""Finds the CAs above a local certificate, even if some of them are out of date.

The result says which certificate to renew. It must never be used to verify another party.
"""

from collections.abc import Sequence
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from replicator.errors import ProtocolError
from replicator.gossip.protocol.signatures import Period, latest_first, trusted_path


def own_path(
    chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate], now: datetime
) -> list[x509.Certificate]:
    """Like :func:`trusted_path`, but also return a path that is out of date at ``now``.

    Path validation needs a time at which all certificates are valid. There is none if an issuer
    kept signing after its CA expired, so the signatures alone then determine the path.
    """
    try:
        path = trusted_path(chain, roots, now)
    except ProtocolError:
        path = _signed_path(chain, roots)
        if not path or Period.of(path).holds(now):
            raise
        return path
    return [*path[:-1], renewal_of(path[-1], roots, now)]


def renewal_of(
    authority: x509.Certificate, bundle: Sequence[x509.Certificate], now: datetime
) -> x509.Certificate:
    """Return the longest-lasting copy of a CA in its bundle that has begun by ``now``."""
    copies = (
        certificate
        for certificate in latest_first(bundle)
        if is_same_holder(certificate, authority)
    )
    return next(
        (certificate for certificate in copies if certificate.not_valid_before_utc <= now),
        authority,
    )


def is_same_holder(first: x509.Certificate, second: x509.Certificate) -> bool:
    """Whether two certificates have the same subject and key, as a CA and its renewal do."""
    return first.subject == second.subject and first.public_key() == second.public_key()


def _signed_path(
    chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate]
) -> list[x509.Certificate]:
    """Follow the signatures from the leaf to a root. The path is empty if they lead to none."""
    path = [chain[0]]
    candidates = [*latest_first(roots), *chain[1:]]
    while issuer := next(
        (candidate for candidate in candidates if _has_issued(candidate, path[-1])), None
    ):
        path.append(issuer)
        if issuer in roots:
            return path
        candidates.remove(issuer)
    return []


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True
