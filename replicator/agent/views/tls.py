"""The facts about certificates in the status document."""

from __future__ import annotations

from datetime import datetime

from replicator.formats.tls import HandshakeRow, TlsRow
from replicator.protocol.identity import PeerIdentity
from replicator.protocol.revocation import fingerprint
from replicator.transport.tls import LiveTls


def _nanoseconds(moment: datetime) -> str:
    return str(int(moment.timestamp()) * 10**9)


def tls_row(tls: LiveTls) -> TlsRow:
    """Describe the credentials in use."""
    credentials = tls.credentials
    valid = credentials.valid
    return {
        "now": _nanoseconds(tls.now()),
        "not_before": _nanoseconds(valid.start),
        "not_after": _nanoseconds(valid.end),
        "issuers": [fingerprint(issuer) for issuer in credentials.issuers],
        "bundle": sorted({fingerprint(root) for root in credentials.roots}),
        "rejected_callers": tls.failures.rejected_callers(),
    }


def handshake_row(tls: LiveTls, cluster: str) -> HandshakeRow | None:
    """Describe the last dial of ``cluster``, if it failed because of TLS."""
    if (found := tls.failures.dials.get(cluster)) is None:
        return None
    expected = PeerIdentity(tls.identity.trust_domain, cluster)
    agent = "peer" if found.identity in {expected, None} else "other_agent"
    return {
        "server": "foreign" if found.foreign else agent,
        "rejected": found.rejected,
        "rejected_by_peer": found.rejected_by_peer,
        "subject": found.subject,
        "identity": str(found.identity) if found.identity else None,
        "not_before": _nanoseconds(found.valid.start) if found.valid else None,
        "not_after": _nanoseconds(found.valid.end) if found.valid else None,
        "same_issuer": found.same_issuer,
        "time": _nanoseconds(found.time) if found.time else None,
    }
