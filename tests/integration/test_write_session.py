"""The writer's connections: reuse, expiry, and servers or load balancers that misbehave."""

import asyncio
import re
from contextlib import suppress

import pytest

from clusters.kubernetes.client import ApiRefusedError, ApiUnreachableError, WarningLog
from clusters.kubernetes.keep_alive import IDLE_SECONDS, is_supported
from clusters.kubernetes.route import Route
from clusters.kubernetes.write_session import WriteSession
from tests.integration.scripted_api import eventually
from tests.support.clock import FakeClock


def ok(body=b"1", headers=b""):
    return b"HTTP/1.1 200 OK\r\n%bContent-Length: %d\r\n\r\n%b" % (headers, len(body), body)


class Server:
    """Lets a test answer each request with raw bytes. It also supplies the session's route."""

    def __init__(self):
        self.clock, self.requests, self.connections = FakeClock(), asyncio.Queue(), []

    async def serve(self, reader, writer):
        self.connections.append(writer)
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                body = await reader.readexactly(int(re.search(rb"Length: (\d+)", head)[1]))
                self.requests.put_nowait((head + body, writer))
        writer.close()

    @property
    def open(self):
        return sum(not one.is_closing() for one in self.connections)

    async def route(self):
        return self.current

    async def renew(self, refused):
        self.current = Route(refused.server, {"Authorization": "Bearer second"})
        return self.current

    async def begin(self, method="PUT"):
        call = asyncio.create_task(self.session.call(method, "/a", body={"x": "é"}, limit=100))
        self.last, writer = await self.requests.get()
        return call, writer

    async def exchange(self, response):
        call, writer = await self.begin()
        writer.write(response)
        return await call


@pytest.fixture
async def server():
    server = Server()
    async with await asyncio.start_server(server.serve, "127.0.0.1", 0) as listening:
        url = f"http://127.0.0.1:{listening.sockets[0].getsockname()[1]}/prefix"
        server.current = Route(url, {"Authorization": "Bearer first"})
        session = WriteSession(server, server.clock, response_timeout=30, warnings=WarningLog())
        async with session as server.session:
            yield server
        await eventually(lambda: server.open == 0)


async def test_a_request_has_the_path_prefix_credentials_and_body(server):
    assert await server.exchange(ok()) == 1
    lines = server.last.decode().split("\r\n")
    assert (lines[0], lines[-1]) == ("PUT /prefix/a HTTP/1.1", '{"x":"é"}')
    host = server.current.server.split("/")[2]
    expected = {f"Host: {host}", "Authorization: Bearer first", "Content-Type: application/json"}
    assert expected < set(lines)


async def test_a_connection_is_reused_until_it_has_been_idle(server):
    for _ in range(3):
        assert await server.exchange(ok()) == 1
        server.clock.advance(IDLE_SECONDS - 1)
    assert (len(server.connections), server.open) == (1, 1)
    await asyncio.sleep(0)
    server.clock.advance(IDLE_SECONDS)
    await eventually(lambda: server.open == 0)
    assert await server.exchange(ok()) == 1


async def test_concurrent_requests_get_their_own_responses(server):
    started = [await server.begin() for _ in range(5)]
    for number, (_, writer) in reversed(list(enumerate(started))):
        writer.write(ok(b"%d" % number))
    assert [await call for call, _ in started] == [0, 1, 2, 3, 4]


@pytest.mark.parametrize(
    "response",
    [
        ok(b"12"),
        b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + ok(b"12"),
        b"HTTP/1.1 201 Created\r\ntransfer-encoding: chunked\r\n\r\n1\r\n1\r\n1\r\n2\r\n0\r\n\r\n",
        b"HTTP/1.0 200 OK\r\n\r\n12",
    ],
)
async def test_every_framing_is_read_in_any_pieces(server, response):
    call, writer = await server.begin()
    for byte in response:
        writer.write(bytes([byte]))
        await asyncio.sleep(0)
    writer.close()
    assert await call == 12


@pytest.mark.parametrize("first", [ok(headers=b"Connection: close\r\n"), ok() + ok(b"408")])
async def test_a_connection_is_not_reused_after_close_or_an_unrequested_response(server, first):
    assert await server.exchange(first) == 1
    assert await server.exchange(ok(b"2")) == 2
    assert len(server.connections) == 2


async def test_a_late_response_never_answers_the_next_request(server):
    call, _ = await server.begin()
    server.clock.advance(31)
    with pytest.raises(ApiUnreachableError, match="no response within 30 s"):
        await call
    await eventually(lambda: server.open == 0)
    assert await server.exchange(ok(b"2")) == 2


async def test_an_update_is_resent_once_if_a_reused_connection_closes(server):
    await server.exchange(ok())
    call, writer = await server.begin("PUT")
    writer.close()
    request, writer = await server.requests.get()
    assert request == server.last
    writer.close()
    with pytest.raises(ApiUnreachableError, match="closed the connection"):
        await call


async def test_a_create_is_never_resent(server):
    await server.exchange(ok())
    call, writer = await server.begin("POST")
    writer.close()
    with pytest.raises(ApiUnreachableError):
        await call
    assert len(server.connections) == 1


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"SSH-2.0-OpenSSH\r\n", "not valid HTTP"),
        (b"HTTP/1.1 200 OK\r\n" + b"X: y\r\n" * 200_000, "headers are too large"),
        (b"HTTP/1.1 100 Continue\r\n\r\n" * 50_000, "headers are too large"),
    ],
    ids=["another protocol", "endless headers", "endless interim responses"],
)
async def test_an_invalid_response_fails_the_request(server, response, message):
    with pytest.raises(ApiUnreachableError, match=message):
        await server.exchange(response)


@pytest.mark.parametrize("second", [200, 401])
async def test_a_401_is_retried_once_with_new_credentials(server, second):
    call, writer = await server.begin()
    writer.write(ok().replace(b"200", b"401"))
    request, writer = await server.requests.get()
    assert b"Bearer second" in request
    writer.write(ok().replace(b"200", b"%d" % second))
    (result,) = await asyncio.gather(call, return_exceptions=True)
    assert result == 1 if second == 200 else result.status.code == 401


async def test_retry_after_is_read_from_the_header(server):
    with pytest.raises(ApiRefusedError) as raised:
        await server.exchange(ok(b"busy", b"RETRY-AFTER: 7\r\n").replace(b"200", b"429"))
    assert (raised.value.status.code, raised.value.status.retry_after) == (429, 7)


@pytest.mark.parametrize(
    ("route", "supported"),
    [
        (Route("https://10.96.0.1:443", {"Authorization": "Bearer a.b-c_d"}), True),
        (Route("https://[fd00::1]:6443"), True),
        (Route("https://rancher.example/k8s/clusters/c-1"), True),
        (Route("https://api.example", proxy="http://proxy.example"), False),
        (Route("https://user:password@api.example"), False),
        (Route("https://bücher.example/a b"), False),
        (Route("https://api.example", {"Authorization": "Bearer a\r\nX: y"}), False),
    ],
)
def test_routes_that_need_a_proxy_or_escaping_are_left_to_aiohttp(route, supported):
    assert is_supported(route) == supported
