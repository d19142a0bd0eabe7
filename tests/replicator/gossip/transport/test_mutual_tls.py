"""Real TLS listeners and dialers on loopback: authentication, errors and frame limits.

These tests cover the edge cases EC51, EC57, EC61 and EC63.
"""

import asyncio
import random
import socket
import ssl
import struct
import tracemalloc
import zlib
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from datetime import datetime, timedelta
from pathlib import Path

import aiohttp.web
import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from replicator.errors import RefusedError, ReplicatorError, TransportError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import Link, LinkClosed, PeerRefusedError, Refusal
from replicator.gossip.transport.certificate_authority import Authority, Issued, issue
from replicator.gossip.transport.contexts import client_context, server_context
from replicator.gossip.transport.credentials import Credentials
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.listener import TlsListener
from replicator.gossip.transport.tls import LiveTls
from replicator.gossip.transport.websocket import Peer, WebSocketLink
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.waiting import eventually
from tests.replicator.gossip.transport import tls_harness
from tests.replicator.gossip.transport.tls_harness import TlsHarness, exchange
from tests.support.certificates import authority, changed, names, now, pair, uri
from tests.support.transports import (
    DIAL_SECONDS,
    LinkCollector,
    closed,
    fail_dns_lookups,
    identity,
    live_tls,
    url_of,
)

harness = tls_harness.harness

UPGRADE = {
    "Host": "mesa",
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
    "Sec-WebSocket-Protocol": "replicator.1",
    "Replicator-Clusterset": "prod",
    "Replicator-Cluster": "fjord",
}

DEFLATE = "permessage-deflate"


def request(
    method: str = "GET", path: str = "/v1/session", body: bytes = b"", **changes: str | None
) -> bytes:
    headers = dict(UPGRADE)
    for name, value in changes.items():
        header = name.replace("_", "-")
        headers.pop(header, None)
        if value is not None:
            headers[header] = value
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


async def dial_error(dial: object) -> ReplicatorError:
    with pytest.raises(ReplicatorError) as caught:
        await dial  # type: ignore[misc]
    assert caught.value.cure
    return caught.value


# ---- HTTP before the upgrade ---------------------------------------------------------------------


@pytest.mark.parametrize(
    "path", ["/", "/v1/session/", "/v1/status", "/v1//session", "/%761/session", "/V1/SESSION"]
)
async def test_an_unknown_path_returns_404_without_a_body(harness: TlsHarness, path: str) -> None:
    listener = await harness.listen()
    answer = await harness.ask(listener, request(path=path))
    assert (answer.status, answer.body, answer.headers["content-length"]) == (404, b"", "0")
    assert answer.headers["connection"] == "close"
    assert "python" not in str(answer.headers)


@pytest.mark.parametrize(
    ("raw", "status", "code"),
    [
        (request(Replicator_Clusterset=None), 400, "malformed"),
        (request(Replicator_Cluster=None), 400, "malformed"),
        (request(Replicator_Clusterset="staging"), 409, "clusterset_mismatch"),
        (request(Replicator_Cluster="tundra"), 403, "identity_mismatch"),
        (request(Upgrade=None, Connection=None), 400, "malformed"),
        (request(Sec_WebSocket_Protocol=None), 400, "malformed"),
        (request(Sec_WebSocket_Protocol="replicator.9"), 400, "malformed"),
        (request(Sec_WebSocket_Key="short"), 400, "malformed"),
        (request(method="POST"), 400, "malformed"),
        (request(method="DELETE"), 400, "malformed"),
        (request(Content_Length="3", body=b"abc"), 400, "malformed"),
        (request(Transfer_Encoding="chunked", body=b"3\r\nabc\r\n0\r\n\r\n"), 400, "malformed"),
        (request(Content_Length="9000000000"), 400, "malformed"),
        (request(Content_Encoding="gzip"), 415, "bad_encoding"),
        (request(Content_Encoding="gzip, gzip"), 415, "bad_encoding"),
        (request(Content_Encoding="br"), 415, "bad_encoding"),
        (request(Content_Encoding="zstd"), 415, "bad_encoding"),
    ],
)
async def test_an_invalid_upgrade_request_gets_a_json_error(
    harness: TlsHarness, raw: bytes, status: int, code: str
) -> None:
    answer = await harness.ask(await harness.listen(), raw)
    assert (answer.status, answer.code) == (status, code)
    assert answer.headers["content-type"].startswith("application/json")
    assert answer.headers["connection"] == "close"
    assert not harness.links


async def test_identity_content_encoding_is_accepted(harness: TlsHarness) -> None:
    listener = await harness.listen()
    context = client_context(harness.unchecked(pair(harness.ca, "fjord")))
    raw = request(Content_Encoding="identity")
    answer = await exchange(listener, raw, context, until_end=False)
    assert answer.startswith(b"HTTP/1.1 101 ")
    assert b"permessage-deflate" not in answer


@pytest.mark.parametrize("offer", ["permessage-deflate; client_max_window_bits", DEFLATE])
async def test_deflate_is_negotiated_with_context_takeover(harness: TlsHarness, offer: str) -> None:
    listener = await harness.listen()
    context = client_context(harness.unchecked(pair(harness.ca, "fjord")))
    raw = request(Sec_WebSocket_Extensions=offer)
    answer = await exchange(listener, raw, context, until_end=False)
    assert answer.startswith(b"HTTP/1.1 101 ")
    assert b"permessage-deflate" in answer
    assert b"no_context_takeover" not in answer


@pytest.mark.linux("TCP_INFO")
async def test_repeated_frames_are_compressed_in_both_directions(harness: TlsHarness) -> None:
    ours = await harness.dial(await harness.listen(), harness.live("fjord"))
    frame = random.Random(1).randbytes(4000)
    await ours.send(frame)
    assert await ours.receive() == frame
    before = ours.bytes_received
    for _ in range(5):
        await ours.send(frame)
        assert await ours.receive() == frame
    assert 0 < ours.bytes_received - before < len(frame)
    assert 0 < ours.bytes_sent < 20_000


@pytest.mark.parametrize(
    "raw",
    [
        b"\x00\x01\x02\x03\r\n\r\n",
        b"GET /v1/session\r\n\r\n",
        request(method="BREW"),
        b"GET " + b"/" * 10_000 + b" HTTP/1.1\r\n\r\n",
        request(Replicator_Cluster="x" * 10_000),
        request(Replicator_Cluster="fj\x00ord"),
        b"GET /v1/session HTTP/1.1\r\n" + b"a: b\r\n" * 10_000 + b"\r\n",
        request(Content_Length="-1"),
    ],
)
async def test_malformed_http_returns_400_and_the_listener_keeps_serving(
    harness: TlsHarness, raw: bytes
) -> None:
    listener = await harness.listen()
    assert (await harness.ask(listener, raw)).status == 400
    await harness.dial(listener, harness.live("fjord"))


async def test_a_busy_listener_answers_429_with_retry_after_and_the_dialer_reads_it(
    harness: TlsHarness,
) -> None:
    busy = Refusal(429, "busy", "too much to do", "wait", retry_after=2.5)
    listener = await harness.listen(admit=lambda _: busy)
    answer = await harness.ask(listener, request())
    assert (answer.status, answer.headers["retry-after"]) == (429, "3")
    with pytest.raises(PeerRefusedError) as caught:
        await harness.dial(listener, harness.live("fjord"))
    assert (caught.value.status, caught.value.retry_after) == (429, 3.0)


async def test_a_listener_that_is_shutting_down_answers_503_with_connection_close(
    harness: TlsHarness,
) -> None:
    listener = await harness.listen()
    listener.drain()
    answer = await harness.ask(listener, request())
    assert (answer.status, answer.code, answer.headers["connection"]) == (503, "draining", "close")


# ---- identity (EC57, EC51) -----------------------------------------------------------------------


def without_names(ca: Authority) -> Issued:
    return changed(pair(ca), ca, without=[x509.SubjectAlternativeName])


def named(*values: x509.GeneralName) -> Callable[[Authority], Issued]:
    return lambda ca: changed(pair(ca), ca, instead=[names(*values)])


@pytest.mark.covers("EC57")
@pytest.mark.parametrize(
    "made",
    [
        without_names,
        named(x509.DNSName("fjord")),
        named(x509.DNSName("*.prod.example")),
        named(uri("spiffe://prod/cluster/fjord"), uri("spiffe://prod/cluster/mesa")),
        named(uri("spiffe://staging/cluster/fjord")),
        named(uri("https://prod/cluster/fjord")),
        named(uri("spiffe://prod/cluster/*")),
    ],
    ids=["cn only", "dns name", "wildcard", "two clusters", "foreign domain", "https", "star"],
)
async def test_a_certificate_without_a_usable_identity_returns_403(
    harness: TlsHarness, made: Callable[[Authority], Issued]
) -> None:
    answer = await harness.ask(await harness.listen(), request(), made(harness.ca))
    assert (answer.status, answer.code) == (403, "no_cluster_identity")
    assert not harness.links


@pytest.mark.covers("EC57")
async def test_a_certificate_of_another_cluster_returns_403(harness: TlsHarness) -> None:
    answer = await harness.ask(await harness.listen(), request(), pair(harness.ca, "tundra"))
    assert (answer.status, answer.code) == (403, "identity_mismatch")


async def test_both_ends_of_a_link_expose_the_peer_certificate(harness: TlsHarness) -> None:
    listener = await harness.listen()
    fjord = harness.live("fjord")
    link = await harness.dial(listener, fjord)
    await eventually(lambda: bool(harness.links))
    assert link.peer_certificate == harness.mesa.credentials.chain_der[0]
    assert harness.links[0].peer_certificate == fjord.credentials.chain_der[0]


@pytest.mark.linux("TCP_INFO")
async def test_an_aborted_link_keeps_its_byte_counter(harness: TlsHarness) -> None:
    listener = await harness.listen()
    link = await harness.dial(listener, harness.live("fjord"))
    await link.send(b"hello")
    assert await link.receive() == b"hello"
    before = link.bytes_sent
    for end in (*harness.links, link, link):
        end.abort("the network is gone")
    await link.close()
    await link.close()
    assert link.bytes_sent >= before > 0


@pytest.mark.covers("EC51")
async def test_two_clustersets_with_one_ca_reject_each_other(harness: TlsHarness) -> None:
    """Both sides detect the mismatch from the certificates alone (EC51)."""
    other = Authority("staging", harness.ca.certificate, harness.ca.key)
    issued = issue(other, "fjord-stg", ["127.0.0.1"], now())
    folder = harness.folder / "staging"
    folder.mkdir()
    staging_tls = live_tls_of(folder, harness.ca, issued, PeerIdentity("staging", "fjord-stg"))
    listener = await harness.listen(tls=staging_tls)
    error = await dial_error(harness.dial(listener, harness.live("fjord")))
    assert error.code == "clusterset_mismatch"
    assert "to clusterset staging, not prod" in error.message
    answer = await harness.ask(listener, request())
    assert (answer.status, answer.code) == (409, "clusterset_mismatch")
    assert not harness.links


def live_tls_of(folder: Path, ca: Authority, issued: Issued, who: PeerIdentity) -> LiveTls:
    from tests.support.certificates import write  # noqa: PLC0415
    from tests.support.transports import tls_files  # noqa: PLC0415

    write(folder, issued, [ca.certificate])
    return LiveTls(tls_files(folder), who, now)


# ---- TLS verification (EC61) ---------------------------------------------------------------------


class UnvalidatedTls(LiveTls):
    """Serves credentials that :class:`LiveTls` would have refused to load."""

    def __init__(self, good: LiveTls, credentials: Credentials) -> None:
        self.__dict__.update(good.__dict__)
        state, client = type(good.state), client_context(credentials)
        self.state = state(credentials, server_context(credentials), client, client)


def client_only(ca: Authority, usage: x509.ObjectIdentifier) -> Issued:
    return changed(pair(ca), ca, instead=[(x509.ExtendedKeyUsage([usage]), False)])


def expired(ca: Authority) -> Issued:
    start = now() - timedelta(days=3)
    return changed(pair(ca), ca, start=start, end=start + timedelta(days=1))


def not_yet_valid(ca: Authority) -> Issued:
    return changed(pair(ca), ca, start=now() + timedelta(hours=5))


def without_authority_key_id(ca: Authority) -> Issued:
    return changed(pair(ca), ca, without=[x509.AuthorityKeyIdentifier])


@pytest.mark.covers("EC61")
@pytest.mark.parametrize(
    ("made", "code", "words"),
    [
        (expired, "certificate_refused", "expired|ended at"),
        (not_yet_valid, "certificate_refused", "not valid before|refused the connection"),
        (
            lambda ca: client_only(ca, ExtendedKeyUsageOID.SERVER_AUTH),
            "certificate_refused",
            "required EKU",
        ),
        (
            without_authority_key_id,
            "certificate_refused",
            "lacks the extension Authority Key Identifier",
        ),
    ],
    ids=["expired", "not yet valid", "no client usage", "no authority key id"],
)
async def test_the_dialer_explains_why_its_certificate_was_rejected(
    harness: TlsHarness, made: Callable[[Authority], Issued], code: str, words: str
) -> None:
    """In TLS 1.3 this shows as an alert or a reset after our side of the handshake is complete."""
    listener = await harness.listen()
    bad = UnvalidatedTls(harness.live("fjord"), harness.unchecked(made(harness.ca)))
    error = await dial_error(harness.dial(listener, bad))
    assert isinstance(error, RefusedError)
    assert error.code == code
    assert any(word in str(error) for word in words.split("|")), str(error)
    assert listener.handshake_errors
    assert not harness.links
    await harness.dial(listener, harness.live("tundra"))


async def test_an_untrusted_client_ca_is_reported_as_a_trust_problem(harness: TlsHarness) -> None:
    other = authority()
    stranger = live_tls(
        harness.folder / "stranger",
        other,
        "fjord",
        trust=(other.certificate, harness.ca.certificate),
    )
    error = await dial_error(harness.dial(await harness.listen(), stranger))
    assert "trust" in str(error)


@pytest.mark.covers("EC61")
@pytest.mark.parametrize(
    ("made", "words"),
    [
        (expired, "has expired"),
        (not_yet_valid, "not yet valid"),
        (lambda ca: client_only(ca, ExtendedKeyUsageOID.CLIENT_AUTH), "purpose"),
        (without_authority_key_id, "Missing Authority Key Identifier"),
        (lambda _: pair(authority(), "mesa"), "not issued by a trusted CA"),
    ],
    ids=["expired", "not yet valid", "no server usage", "no authority key id", "other authority"],
)
async def test_an_invalid_server_certificate_is_rejected_with_the_reason(
    harness: TlsHarness, made: Callable[[Authority], Issued], words: str
) -> None:
    bad = UnvalidatedTls(harness.mesa, harness.unchecked(made(harness.ca)))
    listener = await harness.listen(tls=bad)
    error = await dial_error(harness.dial(listener, harness.live("fjord")))
    assert isinstance(error, RefusedError)
    assert error.code == "untrusted_peer"
    assert words in error.message
    assert "mesa at" in error.message
    assert not harness.links


@pytest.mark.covers("PM1")
async def test_a_client_without_a_certificate_is_rejected(harness: TlsHarness) -> None:
    listener = await harness.listen()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with pytest.raises((OSError, ssl.SSLError)):  # noqa: PT012 - either may raise
        assert not await exchange(listener, request(), context)
        raise ConnectionResetError
    await eventually(lambda: listener.handshake_errors == 1)


async def test_tls_1_2_is_rejected(harness: TlsHarness) -> None:
    listener = await harness.listen()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises((OSError, ssl.SSLError)):
        await exchange(listener, request(), context)
    await eventually(lambda: listener.handshake_errors == 1)


async def test_no_session_ticket_is_issued(harness: TlsHarness) -> None:
    listener = await harness.listen()
    host, port = listener.address
    context = client_context(harness.unchecked(pair(harness.ca, "fjord")))
    reader, writer = await asyncio.open_connection(host, port, ssl=context)
    writer.write(request(path="/nothing"))
    await reader.read()
    session = writer.get_extra_info("ssl_object").session
    writer.transport.abort()
    assert not session.has_ticket


# ---- slow and silent peers -----------------------------------------------------------------------


async def test_a_tcp_health_check_is_not_a_failed_handshake(harness: TlsHarness) -> None:
    listener = await harness.listen()
    for linger in (0, 1):  # Close with FIN, then with RST.
        with socket.create_connection(listener.address) as check:
            check.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", linger, 0))
    await harness.dial(listener, harness.live("fjord"))
    assert listener.handshake_errors == 0


async def test_a_connection_without_a_handshake_times_out(harness: TlsHarness) -> None:
    listener = await harness.listen(handshake_seconds=0.2)
    assert await exchange(listener, b"", None) == b""
    assert listener.handshake_errors == 1


@pytest.mark.parametrize("most", [(3, 64), (256, 3)], ids=["total", "per address"])
async def test_the_oldest_pending_handshake_is_evicted_at_the_limit(
    harness: TlsHarness, most: tuple[int, int]
) -> None:
    listener = await harness.listen(handshakes=most)
    with ExitStack() as stack:
        silent = [stack.enter_context(socket.create_connection(listener.address)) for _ in range(3)]
        for _ in range(5):  # established links do not count against the limit
            await harness.dial(listener, harness.live("fjord"))
        silent[0].settimeout(5.0)
        assert await asyncio.to_thread(silent[0].recv, 1) == b""
        assert (listener.turned_away, listener.handshake_errors) == (1, 0)


async def test_a_connection_without_a_complete_request_times_out(harness: TlsHarness) -> None:
    listener = await harness.listen(handshake_seconds=0.2)
    context = client_context(harness.unchecked(pair(harness.ca, "fjord")))
    for raw in (b"", request()[:-10]):
        with suppress(ConnectionError):  # OSError would also hide the TimeoutError of exchange()
            assert await exchange(listener, raw, context) == b""


@pytest.mark.linux("TCP_INFO")
async def test_a_listener_that_never_answers_is_a_transport_error(harness: TlsHarness) -> None:
    async def mute(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    server = await asyncio.start_server(mute, "127.0.0.1", 0)
    async with server:
        port = server.sockets[0].getsockname()[1]
        dialer = TlsDialer(harness.live("fjord"), now)
        error = await dial_error(dialer.dial(f"https://127.0.0.1:{port}", "mesa", 0.2))
    assert isinstance(error, TransportError)
    assert "did not answer within 0.2 s" in error.message


@pytest.mark.parametrize("after_handshake", [False, True])
async def test_a_listener_that_closes_at_once_is_a_transport_error(
    harness: TlsHarness,
    after_handshake: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    async def close_at_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        del reader
        writer.close()

    context = server_context(harness.mesa.credentials) if after_handshake else None
    server = await asyncio.start_server(close_at_once, "127.0.0.1", 0, ssl=context)
    async with server:
        port = server.sockets[0].getsockname()[1]
        dialer = TlsDialer(harness.live("fjord"), now)
        error = await dial_error(dialer.dial(f"https://127.0.0.1:{port}", "mesa", DIAL_SECONDS))
    assert isinstance(error, TransportError)
    assert ("right after the handshake" in error.message) is after_handshake


async def answering(raw: bytes, harness: TlsHarness) -> ReplicatorError:
    """Dial a TLS server that responds with ``raw``, and return the error."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(raw)
        writer.close()

    context = server_context(harness.mesa.credentials)
    server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context)
    async with server:
        port = server.sockets[0].getsockname()[1]
        dialer = TlsDialer(harness.live("fjord"), now)
        return await dial_error(dialer.dial(f"https://127.0.0.1:{port}", "mesa", DIAL_SECONDS))


@pytest.mark.parametrize(
    ("raw", "code"),
    [
        (b"HTTP/1.1 302 Found\r\nLocation: https://127.0.0.1:1/\r\n\r\n", "redirected"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", "refused"),
        (b"HTTP/1.1 500 Oops\r\nContent-Length: 2\r\n\r\n[]", "refused"),
        (b'HTTP/1.1 403 No\r\nContent-Length: 13\r\n\r\n{"error": 42}', "refused"),
        (b"HTTP/1.1 101 Yes\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n", "unreachable"),
        (b"SSH-2.0-server\r\n\r\n", "unreachable"),
    ],
)
async def test_an_unexpected_upgrade_response_raises_a_typed_error(
    harness: TlsHarness, raw: bytes, code: str
) -> None:
    assert (await answering(raw, harness)).code == code


@pytest.mark.parametrize(
    ("url", "code"),
    [
        ("https://127.0.0.1:1", "unreachable"),
        ("ftp://127.0.0.1:7443", "bad_url"),
        ("https://:7443", "bad_url"),
        ("https://127.0.0.1:port", "bad_url"),
    ],
)
async def test_an_invalid_or_unreachable_url_raises_a_typed_error(
    harness: TlsHarness, url: str, code: str
) -> None:
    dialer = TlsDialer(harness.live("fjord"), now)
    assert (await dial_error(dialer.dial(url, "mesa", DIAL_SECONDS))).code == code


async def test_an_unknown_peer_hostname_is_unreachable(harness: TlsHarness, monkeypatch) -> None:
    lookups = fail_dns_lookups(monkeypatch)
    dial = TlsDialer(harness.live("fjord"), now).dial("https://mesa.invalid", "mesa", DIAL_SECONDS)
    assert (await dial_error(dial)).code == "unreachable"
    assert lookups == ["mesa.invalid"]


async def test_a_plaintext_port_is_reported_as_not_supporting_tls(harness: TlsHarness) -> None:
    async def plain(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(10)
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(plain, "127.0.0.1", 0)
    async with server:
        port = server.sockets[0].getsockname()[1]
        dialer = TlsDialer(harness.live("fjord"), now)
        error = await dial_error(dialer.dial(f"https://127.0.0.1:{port}", "mesa", DIAL_SECONDS))
    assert "does not support TLS 1.3" in error.message


async def test_the_dialer_ignores_proxy_environment_variables(
    harness: TlsHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    listener = await harness.listen()
    proxied = []

    def record(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        proxied.append(writer)
        writer.close()

    async with await asyncio.start_server(record, "127.0.0.1", 0) as proxy:
        for name in ("HTTPS_PROXY", "https_proxy", "ALL_PROXY", "WSS_PROXY"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
        for name in ("NO_PROXY", "no_proxy"):  # these often exempt loopback
            monkeypatch.delenv(name, raising=False)
        link = await harness.dial(listener, harness.live("fjord"))
    assert link.identity == identity("mesa")
    assert proxied == []


@pytest.mark.covers("EC54")
@pytest.mark.linux("the loopback address 127.0.0.2")
async def test_a_peer_hostname_is_resolved_on_every_dial(
    harness: TlsHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer comes back at another address behind the same name."""
    port = (await harness.listen()).address[1]
    addresses = ["127.0.0.2", "127.0.0.1"]

    async def resolve(host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        assert host == "mesa.test"
        where = (addresses.pop(0), port)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", where)]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    dialer = TlsDialer(harness.live("fjord"), now)
    url = f"https://mesa.test:{port}"
    assert (await dial_error(dialer.dial(url, "mesa", DIAL_SECONDS))).code
    link = await dialer.dial(url, "mesa", DIAL_SECONDS)
    await link.close()
    assert addresses == []


# ---- frames --------------------------------------------------------------------------------------


async def hang_up(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()
    with suppress(OSError):
        await writer.wait_closed()


async def raw_session(
    harness: TlsHarness, listener: TlsListener, **changes: str
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    context = client_context(harness.unchecked(pair(harness.ca, "fjord")))
    host, port = listener.address
    reader, writer = await asyncio.open_connection(host, port, ssl=context)
    harness.stack.push_async_callback(hang_up, writer)
    writer.write(request(**changes))
    await reader.readuntil(b"\r\n\r\n")
    return reader, writer


def masked(first: int, length: int, payload: bytes) -> bytes:
    size = (
        bytes([0x80 | length])
        if length < 126
        else bytes([0x80 | 126]) + length.to_bytes(2, "big")
        if length <= 0xFFFF
        else bytes([0x80 | 127]) + length.to_bytes(8, "big")
    )
    return bytes([first]) + size + bytes(4) + payload


async def close_code(reader: asyncio.StreamReader) -> int:
    """The code of the close frame that comes next."""
    async with asyncio.timeout(DIAL_SECONDS):
        head = await reader.readexactly(2)
        assert head[0] == 0x88
        body = await reader.readexactly(head[1])
        return int.from_bytes(body[:2], "big")


@pytest.mark.parametrize(
    ("raw", "code"),
    [
        (masked(0x81, 5, b"hello"), 1003),
        (masked(0x82, 1 << 17, bytes(1 << 17)), 1009),
        (masked(0x82, 1 << 60, b""), 1009),
        (masked(0x02, 40_000, bytes(40_000)) + masked(0x80, 40_000, bytes(40_000)), 1009),
        (masked(0xC2, 5, b"abcde"), 1002),
        (masked(0x83, 0, b""), 1002),
        (masked(0x80, 0, b""), 1002),
        (masked(0x89, 126, bytes(126)), 1002),
    ],
    ids=[
        "text", "too large", "claims 2^60", "too large in parts", "compressed", "reserved",
        "continues nothing", "long ping",
    ],
)  # fmt: skip
async def test_an_invalid_or_oversized_frame_closes_the_link(
    harness: TlsHarness, raw: bytes, code: int
) -> None:
    listener = await harness.listen(max_frame=1 << 16)
    reader, writer = await raw_session(harness, listener)
    writer.write(raw)
    assert await close_code(reader) == code


def deflated(payload: bytes) -> bytes:
    """The frame of a compressed message."""
    compressor = zlib.compressobj(wbits=-15)
    data = compressor.compress(payload) + compressor.flush(zlib.Z_SYNC_FLUSH)
    return masked(0xC2, len(data) - 4, data[:-4])


@contextmanager
def memory_below(limit: int) -> Iterator[None]:
    """Assert that the block's peak allocation stays below ``limit`` bytes."""
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < limit
    finally:
        tracemalloc.stop()


@pytest.mark.covers("EC63")
@pytest.mark.parametrize("size", [(1 << 16) + 1, (1 << 16) + 200, 1 << 25])
async def test_the_frame_limit_applies_to_the_decompressed_size(
    harness: TlsHarness, size: int
) -> None:
    listener = await harness.listen(max_frame=1 << 16)
    reader, writer = await raw_session(harness, listener, Sec_WebSocket_Extensions=DEFLATE)
    bomb = deflated(bytes(size))
    with memory_below(1 << 20):
        writer.write(bomb)
        assert await close_code(reader) == 1009
    assert (await closed(harness.links[0])).close_code == 1009


@pytest.mark.covers("EC63")
async def test_the_dialer_also_limits_the_decompressed_size(harness: TlsHarness) -> None:
    listener = await harness.listen()
    dialer = TlsDialer(harness.live("fjord"), now, max_frame=1 << 16)
    ours = await dialer.dial(url_of(listener), "mesa", DIAL_SECONDS)
    harness.stack.push_async_callback(ours.close)
    await eventually(lambda: bool(harness.links))
    await harness.links[0].send(bytes(1 << 20))
    assert (await closed(ours)).close_code == 1009


@pytest.mark.extended
@pytest.mark.covers("EC63")
async def test_messages_are_decompressed_only_as_they_are_consumed(harness: TlsHarness) -> None:
    """One read of the socket can bring hundreds of small messages that inflate to the limit."""
    taken = 0

    async def count(link: Link) -> None:
        nonlocal taken
        while True:
            taken += len(await link.receive()) == 1 << 20

    listener = await harness.listen(on_link=count)
    _, writer = await raw_session(harness, listener, Sec_WebSocket_Extensions=DEFLATE)
    many = deflated(bytes(1 << 20)) * 200
    with memory_below(16 << 20):
        writer.write(many)
        await eventually(lambda: taken == 200)


async def test_invalid_compressed_data_closes_the_link(harness: TlsHarness) -> None:
    listener = await harness.listen()
    reader, writer = await raw_session(harness, listener, Sec_WebSocket_Extensions=DEFLATE)
    writer.write(masked(0xC2, 3, b"\xff\xff\xff"))
    await close_code(reader)
    assert (await closed(harness.links[0])).close_code is None


async def test_ping_and_pong_frames_are_ignored(harness: TlsHarness) -> None:
    listener = await harness.listen()
    reader, writer = await raw_session(harness, listener)
    writer.write(masked(0x89, 2, b"hi") + masked(0x8A, 0, b"") + masked(0x82, 3, b"abc"))
    assert await reader.readexactly(5) == b"\x82\x03abc"


async def test_sending_to_a_peer_that_reset_raises_link_closed(harness: TlsHarness) -> None:
    listener = await harness.listen()
    _, writer = await raw_session(harness, listener)
    await eventually(lambda: bool(harness.links))
    writer.transport.abort()
    with pytest.raises(LinkClosed) as caught:  # noqa: PT012 - some send raises
        async with asyncio.timeout(DIAL_SECONDS):
            while True:
                await harness.links[0].send(b"x" * 1000)
                await asyncio.sleep(0)
    assert caught.value.close_code is None


async def test_a_link_can_be_aborted_after_its_transport_was_closed_twice(
    harness: TlsHarness,
) -> None:
    host, port = (await harness.listen()).address
    context = client_context(harness.unchecked(pair(harness.ca, "fjord")))
    reader, writer = await asyncio.open_connection(host, port, ssl=context)
    link = WebSocketLink(
        aiohttp.web.WebSocketResponse(),
        writer.transport,
        peer=Peer(identity("mesa"), b"", now(), lambda: True),
        dialled=True,
        max_frame=1,
    )
    writer.close()
    writer.close()
    link.abort("shutting down")
    with suppress(ConnectionResetError):
        async with asyncio.timeout(DIAL_SECONDS):
            assert await reader.read() == b""


@in_virtual_time
async def test_closing_a_link_waits_at_most_two_seconds_for_the_peer(tmp_path: Path) -> None:
    loop, meeting = asyncio.get_running_loop(), LinkCollector()
    async with AsyncExitStack() as stack:
        harness = TlsHarness(tmp_path, stack)
        with loop.paused():
            await raw_session(harness, await harness.listen(on_link=meeting))
            link = await meeting.link()
        began = loop.time()
        await link.close(1008, "enough")
        assert 0 < loop.time() - began <= 2


async def test_a_failed_dial_checks_certificate_expiry_with_the_injected_clock(
    harness: TlsHarness,
) -> None:

    async def close_at_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        del reader
        writer.close()

    def later() -> datetime:
        return now() + timedelta(days=20)

    server = await asyncio.start_server(
        close_at_once, "127.0.0.1", 0, ssl=server_context(harness.mesa.credentials)
    )
    async with server:
        port = server.sockets[0].getsockname()[1]
        dialer = TlsDialer(harness.live("fjord"), later)
        error = await dial_error(dialer.dial(f"https://127.0.0.1:{port}", "mesa", DIAL_SECONDS))
    assert error.code == "certificate_refused"
    assert "expired at" in error.message
