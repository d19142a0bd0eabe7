"""Find out what answers at a peer's URL, after a dial has failed in or right after TLS.

OpenSSL reveals nothing about a certificate that it rejects, so a second connection skips the
verification. It carries no replicated state, and what it learns is unauthenticated: it is shown to
operators, and never decides whom the agent trusts.
"""

import asyncio
import re
import ssl
from contextlib import suppress
from email.utils import parsedate_to_datetime

from cryptography import x509

from replicator.errors import ProtocolError
from replicator.gossip.protocol.identity import identity_of, read_certificate, refusing
from replicator.gossip.protocol.signatures import Period
from replicator.gossip.transport.contexts import inspecting_context
from replicator.gossip.transport.credentials import Credentials
from replicator.gossip.transport.dial_errors import (
    Rejection,
    rejection_by_peer,
    speaks_other_protocol,
)
from replicator.gossip.transport.failures import Inspection
from replicator.gossip.transport.segments import LINK_SEGMENT, connect, padding_request, server_name
from replicator.gossip.transport.websocket import clear_tracebacks

_SECONDS = 5.0
_NAME_LIMIT = 100
_DATE = re.compile(rb"\r\nDate: ([ -~]{25} GMT)\r\n")


async def inspect(url: str, own: Credentials, rejected: Rejection | None) -> Inspection:
    """Return as much as the server at ``url`` shows within a few seconds."""
    inspection = Inspection(rejected)
    writer = None
    context = inspecting_context(own)
    try:
        async with asyncio.timeout(_SECONDS):
            if (connection := await connect(url, LINK_SEGMENT, _SECONDS / 2)) is None:
                return inspection
            reader, writer = await asyncio.open_connection(
                sock=connection, ssl=context, server_hostname=server_name(url)
            )
            _read_handshake(inspection, writer.get_extra_info("ssl_object"), own)
            if not inspection.foreign:
                writer.write(padding_request(0))
                _read_response(inspection, await reader.readuntil(b"\r\n\r\n"))
    except (OSError, EOFError, asyncio.LimitOverrunError) as error:
        clear_tracebacks(error)
        if writer is None:
            inspection.foreign = speaks_other_protocol(error)
        elif not isinstance(error, TimeoutError):
            inspection.rejected_by_peer = rejection_by_peer(error) or Rejection.UNEXPLAINED
    finally:
        if writer is not None:
            writer.transport.abort()
    return inspection


def _read_handshake(
    inspection: Inspection, session: ssl.SSLObject | None, own: Credentials
) -> None:
    if session is None:
        return
    with suppress(ProtocolError), refusing("the certificate cannot be read", "untrusted_peer"):
        certificate = read_certificate(session.getpeercert(binary_form=True) or b"")
        subject = certificate.subject.rfc4514_string()[:_NAME_LIMIT]
        inspection.subject = "".join(filter(str.isprintable, subject))
        inspection.valid = Period.of([certificate])
        inspection.identity = identity_of(certificate)
        inspection.same_issuer = _issuer_key(certificate) == _issuer_key(own.chain[0])
    inspection.foreign = inspection.identity is None or session.version() == "TLSv1.2"


def _issuer_key(certificate: x509.Certificate) -> bytes | None:
    extension = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    return extension.value.key_identifier


def _read_response(inspection: Inspection, head: bytes) -> None:
    inspection.foreign = b"\r\nServer: replicator\r\n" not in head
    if not inspection.foreign and (date := _DATE.search(head)):
        with suppress(ValueError, TypeError, OverflowError):
            inspection.time = parsedate_to_datetime(date[1].decode())
