"""The facts about certificates in the status document."""

from datetime import datetime

from replicator.formats.tls import HandshakeRow, TlsRow
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.revocation import fingerprint
from replicator.gossip.transport.tls import LiveTls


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
    if (inspection := tls.failures.dials.get(cluster)) is None:
        return None
    expected = PeerIdentity(tls.identity.trust_domain, cluster)
    agent = "peer" if inspection.identity in {expected, None} else "other_agent"
    return {
        "server": "foreign" if inspection.foreign else agent,
        "rejected": inspection.rejected,
        "rejected_by_peer": inspection.rejected_by_peer,
        "subject": inspection.subject,
        "identity": str(inspection.identity) if inspection.identity else None,
        "not_before": _nanoseconds(inspection.valid.start) if inspection.valid else None,
        "not_after": _nanoseconds(inspection.valid.end) if inspection.valid else None,
        "same_issuer": inspection.same_issuer,
        "time": _nanoseconds(inspection.time) if inspection.time else None,
    }
