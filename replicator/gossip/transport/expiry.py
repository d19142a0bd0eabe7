"""Reports an agent's certificate or CA that is out of date, or soon will be.

The notice period is a warning. Its last hours and the time after the expiry are a fault.
"""

import shlex
from collections.abc import Iterator
from datetime import datetime

from cryptography import x509

from clusters.runtime.problem import Code, Problem
from replicator.gossip.protocol.renewal_advice import (
    RENEW_INTERMEDIATE,
    REPLACE_CA,
    ROTATE_CA,
    renewal_commands,
)
from replicator.gossip.transport.certificate_check import ends_soon, is_renewal_due, rfc3339
from replicator.gossip.transport.credentials import Credentials


def date_problems(credentials: Credentials, now: datetime) -> Iterator[Problem]:
    """Yield the problems at ``now``. A message stays the same for as long as its stage lasts."""
    if now < (start := credentials.valid.start):
        yield Problem(
            "not_yet_valid",
            f"this agent's certificate or its CA is not valid before {rfc3339(start)}",
            "synchronize the clocks of the agent's node and of the issuer with NTP; "
            "then wait, or issue a new certificate",
            reason="not_yet_valid",
        )
    leaf, *authorities = credentials.required
    due = [authority for authority in authorities if is_renewal_due(authority, now)]
    yield from (_of_authority(authority, now) for authority in due)
    # A new leaf is of no use if its CA ends no later.
    ends_first = all(leaf.not_valid_after_utc < authority.not_valid_after_utc for authority in due)
    if is_renewal_due(leaf, now) and ends_first:
        yield _of_leaf(leaf, credentials.identity.cluster, now)


def _code(certificate: x509.Certificate, now: datetime) -> Code:
    return "certificate_ends" if ends_soon(certificate, now) else "certificate_renewal_due"


def _of_authority(authority: x509.Certificate, now: datetime) -> Problem:
    name = authority.subject.rfc4514_string()
    end = authority.not_valid_after_utc
    is_root = authority.issuer == authority.subject
    label = f"the CA {name}" if is_root else f"the intermediate CA {name}"
    if end <= now:
        message = f"{label} expired at {rfc3339(end)}; peers reject its certificates"
        cure = REPLACE_CA if is_root else RENEW_INTERMEDIATE
        return Problem("certificate_ends", message, cure, reason="ca_expired")
    message = f"{label} expires at {rfc3339(end)}; peers will then reject its certificates"
    return Problem(_code(authority, now), message, ROTATE_CA if is_root else RENEW_INTERMEDIATE)


def _of_leaf(leaf: x509.Certificate, cluster: str, now: datetime) -> Problem:
    end = leaf.not_valid_after_utc
    cure = "issue a new certificate, which the agent reloads without a restart: "
    cure += renewal_commands(cluster, _hosts_of(leaf))
    if end <= now:
        message = f"this agent's certificate expired at {rfc3339(end)}; peers reject {cluster}"
        return Problem("certificate_ends", message, cure, reason="expired")
    message = f"this agent's certificate expires at {rfc3339(end)}; "
    message += f"peers will then reject {cluster}"
    return Problem(_code(leaf, now), message, cure)


def _hosts_of(leaf: x509.Certificate) -> str:
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    hosts = (name.value for name in names if isinstance(name, x509.DNSName | x509.IPAddress))
    return " --host ".join(shlex.quote(str(host)) for host in hosts) or "HOST"
