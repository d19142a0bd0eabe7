"""Translate connection failures into actionable errors. No I/O.

In TLS 1.3 the client completes its handshake before the server verifies the client certificate. A
rejection therefore arrives later as an alert, or as a bare reset if the alert is lost. In both
cases, the local certificate is checked first and any fatal problem is reported as the cause.
"""

import errno
import socket
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from urllib.parse import urlsplit

import aiohttp

from clusters.runtime.lookups import is_unanswered
from replicator.errors import RefusedError, ReplicatorError, TransportError
from replicator.gossip.transport.base import NameLookupError
from replicator.gossip.transport.certificate_check import is_fatal
from replicator.gossip.transport.credentials import Credentials

_ALERTS = {
    "CERTIFICATE_EXPIRED": (
        "this agent's certificate has expired by the peer's clock",
        "check both clocks, or issue a new certificate (see `replicator pki issue --help`)",
    ),
    "UNKNOWN_CA": (
        "the peer does not trust the CA that issued this agent's certificate",
        "add that CA to the peer's trust bundle",
    ),
    "BAD_CERTIFICATE": (
        "this agent's certificate is not valid yet by the peer's clock, or failed verification",
        "check both clocks, and run `replicator pki check FILE` on the certificate",
    ),
    "UNSUPPORTED_CERTIFICATE": (
        "this agent's certificate does not allow client authentication",
        "issue a certificate with client authentication (see `replicator pki issue --help`)",
    ),
    "CERTIFICATE_UNKNOWN": (
        "the peer does not accept this agent's certificate",
        "run `replicator pki check FILE` on the certificate and issue a new one",
    ),
    "CERTIFICATE_REQUIRED": (
        "the peer received no client certificate",
        "run `replicator pki check FILE` on this agent's certificate",
    ),
}
_PROTOCOL = ("WRONG_VERSION_NUMBER", "UNSUPPORTED_PROTOCOL", "PROTOCOL_VERSION", "HTTP_REQUEST")
_NO_AGENT = (*_PROTOCOL, "RECORD_LAYER_FAILURE", "UNRECOGNIZED_NAME", "ALERT_HANDSHAKE_FAILURE")
CURE_PROXY = "check the peer's URL, and set any load balancer or proxy there to TLS passthrough"
_CURE_ADDRESS = "check the peer's URL, its agent and any firewalls between the clusters"
_CURE_START = "correct the peer's URL, or start its agent; if the agent exits, check its log"
CURE_NAME_SERVERS = "check the DNS servers in the agent's /etc/resolv.conf"
_CURE_NAME = "check the peer's URL and its DNS record"
_CURE_STALL = (
    "check that its agent is running and has CPU time, and the packet loss and MTU behind any load "
    "balancer"
)
_EXPIRED = 10
_NOT_YET = 9
_NO_ISSUER = frozenset({2, 18, 19, 20, 21, 27})


class Rejection(StrEnum):
    """Why one side of a handshake rejects the other's certificate."""

    UNKNOWN_CA = "unknown_ca"
    EXPIRED = "expired"
    NOT_YET_VALID = "not_yet_valid"
    INVALID = "invalid"
    UNEXPLAINED = "unexplained"
    """The server disconnected without an alert, or a proxy dropped the alert."""


_BY_VERIFY_CODE = {
    _EXPIRED: Rejection.EXPIRED,
    _NOT_YET: Rejection.NOT_YET_VALID,
    **dict.fromkeys(_NO_ISSUER, Rejection.UNKNOWN_CA),
}
_BY_ALERT = {
    "UNKNOWN_CA": Rejection.UNKNOWN_CA,
    "CERTIFICATE_EXPIRED": Rejection.EXPIRED,
    # The alert's other causes would have kept this agent from loading its certificate.
    "BAD_CERTIFICATE": Rejection.NOT_YET_VALID,
}


def own_rejection(error: BaseException) -> Rejection | None:
    """Return why this agent rejected a certificate, if that caused ``error``."""
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLCertVerificationError):
            return _BY_VERIFY_CODE.get(cause.verify_code, Rejection.INVALID)
    return None


def rejection_by_peer(error: BaseException) -> Rejection | None:
    """Return the meaning of the TLS alert that caused ``error``, if one did."""
    for reason in _reasons(error):
        if alert := reason.partition("_ALERT_")[2]:
            return _BY_ALERT.get(alert, Rejection.INVALID)
    return None


def speaks_other_protocol(error: BaseException) -> bool:
    """Return whether a handshake failed in a way in which none with an agent does."""
    return any(reason.endswith(_NO_AGENT) for reason in _reasons(error))


def _reasons(error: BaseException) -> Iterator[str]:
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLError):
            yield getattr(cause, "reason", None) or ""


@dataclass(frozen=True, slots=True)
class Attempt:
    """Details of a failed connection attempt."""

    url: str
    cluster: str
    seconds: float
    """The timeout that applied to the attempt."""
    shaken: bool
    """Whether the client side of the TLS handshake completed."""
    connected: bool = False
    """Whether the attempt timed out after the TCP handshake."""

    @property
    def peer(self) -> str:
        """The peer's name and URL, for error messages."""
        return f"{self.cluster} at {self.url}"


def explain(
    error: BaseException, attempt: Attempt, own: Credentials, now: datetime
) -> ReplicatorError:
    """Convert ``error`` to a RefusedError for a rejection, or a TransportError otherwise."""
    # A defect in the local certificate says more than the peer's alert.
    is_defective = attempt.shaken and any(map(is_fatal, own.findings(now)))
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLCertVerificationError):
            return _their_certificate(cause, attempt)
        if isinstance(cause, ssl.SSLError) and not is_defective:
            tls_error = _tls(cause.reason or "", attempt)
            if tls_error is not None:
                return tls_error
    if isinstance(error, TimeoutError):
        return _timed_out(attempt)
    if isinstance(error, aiohttp.InvalidURL | aiohttp.NonHttpUrlClientError):
        message = f"{attempt.url!r} is not a valid agent URL"
        return RefusedError(message, cure="use https://HOST:PORT", code="bad_url")
    if attempt.shaken:
        return _closed_after_handshake(attempt, own, now)
    return _not_reached(getattr(error, "os_error", error), attempt)


def _timed_out(attempt: Attempt) -> TransportError:
    silence = f"did not answer within {attempt.seconds:.2g} s"
    if attempt.connected:
        message = f"{attempt.peer} accepted the connection, but {silence}"
        return TransportError(message, cure=_CURE_STALL)
    return TransportError(f"{attempt.peer} {silence}", cure=_CURE_ADDRESS)


def _not_reached(cause: BaseException, attempt: Attempt) -> TransportError:
    if isinstance(cause, OSError) and cause.errno == errno.ECONNREFUSED:
        message = f"cannot connect to {attempt.cluster} at {attempt.url}: no agent is listening"
        return TransportError(message, cure=_CURE_START)
    if isinstance(cause, socket.gaierror):
        message = f"the DNS lookup of {urlsplit(attempt.url).hostname} failed: {cause.strerror}"
        cure = CURE_NAME_SERVERS if is_unanswered(cause) else _CURE_NAME
        return NameLookupError(message, cure=cure)
    detail = str(cause) or type(cause).__name__
    return TransportError(f"{attempt.peer} cannot be reached: {detail}", cure=_CURE_ADDRESS)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the underlying errors. Skip aiohttp's wrappers, which lack the ssl attributes."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        if not isinstance(error, aiohttp.ClientError):
            yield error
        inner = getattr(error, "certificate_error", None) or getattr(error, "os_error", None)
        if isinstance(inner, BaseException):
            yield inner
        error = error.__cause__ or error.__context__


def _their_certificate(error: ssl.SSLCertVerificationError, attempt: Attempt) -> RefusedError:
    message = f"rejected the certificate of {attempt.peer}: {error.verify_message}"
    code = error.verify_code
    if code == _EXPIRED:
        cure = f"renew the certificate of {attempt.cluster}, and check both clocks"
    elif code == _NOT_YET:
        cure = "check both clocks"
    elif code in _NO_ISSUER:
        message = f"rejected the certificate of {attempt.peer}: it was not issued by a trusted CA"
        cure = (
            f"issue {attempt.cluster} a certificate from a trusted CA, or add its CA to the trust "
            "bundle of every agent"
        )
    else:
        cure = f"run `replicator pki check FILE` on the certificate of {attempt.cluster}"
    return RefusedError(message, cure=cure, code="untrusted_peer")


def _tls(reason: str, attempt: Attempt) -> ReplicatorError | None:
    for alert, (why, cure) in _ALERTS.items():
        if "ALERT" in reason and reason.endswith(alert):
            message = f"{attempt.peer} refused the connection: {why}"
            return RefusedError(message, cure=cure, code="certificate_refused")
    if reason.endswith(_PROTOCOL):
        message = f"{attempt.peer} does not support TLS 1.3"
        return TransportError(message, cure="check the host and port in the peer's URL")
    return None


def _closed_after_handshake(attempt: Attempt, own: Credentials, now: datetime) -> ReplicatorError:
    for finding in own.findings(now):
        if is_fatal(finding):
            message = f"{attempt.peer} disconnected right after the handshake: {finding.message}"
            return RefusedError(message, cure=finding.cure, code="certificate_refused")
    message = (
        f"{attempt.peer} disconnected right after the handshake; it probably does not trust this "
        "agent's certificate"
    )
    cure = "check the peer's log, and that its trust bundle contains this agent's CA"
    return TransportError(message, cure=cure)
