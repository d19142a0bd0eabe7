"""The CLI's HTTP client turns every failure into a typed error."""

import socket
import threading
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from replicator.address import TcpAddress, UnixAddress, parse_address
from replicator.errors import (
    CheckFailedError,
    InputError,
    LaggedError,
    RefusedError,
    ReplicatorError,
    UnreachableError,
)
from replicator.reports.api.client import LONGEST_ANSWER, AgentClient
from replicator.reports.api.views import Selection
from replicator.reports.diagnosis.findings import with_findings
from tests.replicator.reports.api.canned_server import answering, response
from tests.support.fake_views import FakeViews, ServedViews, change, item
from tests.support.transports import fail_dns_lookups


def test_the_client_returns_the_agents_documents_unchanged() -> None:
    with ServedViews(FakeViews()) as served:
        served.views.items = [item()]
        served.views.snapshot_document = {"format": "x"}
        host, _, port = served.address.rpartition(":")
        client = AgentClient(TcpAddress(host, int(port)))
        assert str(client.address) == served.address
        assert client.status() == with_findings(served.views.status())
        assert client.items("peers") == served.views.peers()
        assert list(client.endpoints(Selection(namespace="shop"))) == [item()]
        assert served.views.asked == [Selection("shop")]
        assert client.snapshot() == {"format": "x"}


def test_an_oversized_response_is_rejected() -> None:
    payload = b"HTTP/1.1 200 OK\r\n\r\n" + b" " * LONGEST_ANSWER
    with answering(payload) as client, pytest.raises(UnreachableError, match="too large"):
        client.status()


def test_an_open_watch_receives_every_published_change() -> None:
    with ServedViews(FakeViews()) as served:
        host, _, port = served.address.rpartition(":")
        served.publish_when_watched(change(), change("remove"))
        changes = AgentClient(TcpAddress(host, int(port))).watch(Selection())
        assert [next(changes), next(changes)] == [change(), change("remove")]
        changes.close()


def test_the_client_ignores_proxy_environment_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    with answering(response("200 OK", b'{"a": 1}')) as client:
        assert client.status() == {"a": 1}


@pytest.mark.parametrize(
    ("status", "kind"),
    [
        ("400 Bad Request", InputError),
        ("404 Not Found", InputError),
        ("405 Method Not Allowed", InputError),
        ("401 Unauthorized", RefusedError),
        ("409 Conflict", CheckFailedError),
        ("403 Forbidden", RefusedError),
        ("500 Internal Server Error", UnreachableError),
        ("503 Service Unavailable", UnreachableError),
    ],
)
def test_an_http_error_maps_to_its_type_and_keeps_code_message_and_fix(
    status: str, kind: type[ReplicatorError]
) -> None:
    body = b'{"error": {"code": "a_code", "message": "what", "cure": "do this"}}'
    with answering(response(status, body)) as client, pytest.raises(kind) as caught:
        client.status()
    assert type(caught.value) is kind
    assert caught.value.code == "a_code"
    assert "what" in caught.value.message
    assert caught.value.cure == "do this"


@pytest.mark.parametrize("status", ["200 OK", "500 Internal Server Error"])
def test_the_client_closes_its_socket_after_an_invalid_response(status: str) -> None:
    gone = []
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.settimeout(20)
                connection.recv(4096)
                connection.sendall(f"HTTP/1.1 {status}\r\nConnection: close\r\n\r\nnone".encode())
                connection.shutdown(socket.SHUT_WR)
                gone.append(connection.recv(1))

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        client = AgentClient(TcpAddress(*listener.getsockname()))
        with pytest.raises(UnreachableError, match="is not a replicator agent") as caught:
            client.status()
        thread.join(20)
    assert gone == [b""]
    assert caught.value.code == "agent_unreachable"


@pytest.mark.parametrize(
    "answer",
    [
        response("404 Not Found", b"<html>"),
        response("500 Oh", b'{"error": "text"}'),
        response("500 Oh", b"[]"),
        response("200 OK", b"not json"),
        response("200 OK", b"[1, 2]"),
        b"220 mail.example ESMTP\r\n",
        b"",
        b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{",
    ],
)
def test_a_response_from_a_non_agent_raises_unreachable(answer: bytes) -> None:
    with answering(answer) as client, pytest.raises(UnreachableError):
        client.status()


@pytest.mark.parametrize("body", [b"{}", b'{"items": 5}', b'{"items": [5]}'])
def test_a_malformed_item_list_is_reported_as_not_an_agent(body: bytes) -> None:
    with answering(response("200 OK", body)) as client, pytest.raises(UnreachableError) as caught:
        client.items("peers")
    assert "not a replicator agent" in caught.value.message


def test_a_request_to_a_hanging_agent_times_out() -> None:
    with (
        answering(b"", then_wait=True) as client,
        pytest.raises(UnreachableError, match="timed out"),
    ):
        client.status()


def test_a_watch_without_heartbeats_times_out() -> None:
    stream = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nretry: 1000\n\n"
    with (
        answering(stream, then_wait=True) as client,
        pytest.raises(UnreachableError, match="timed out"),
    ):
        next(client.watch(Selection()))


def test_a_watch_closed_by_the_agent_raises_unreachable() -> None:
    stream = b'HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n: beat\n\ndata: {"op": "add"}\n\n'
    with answering(stream) as client:
        changes = client.watch(Selection())
        assert next(changes) == {"op": "add"}
        with pytest.raises(UnreachableError, match="ended the stream"):
            next(changes)


def test_a_watch_that_receives_a_dropped_event_raises_lagged_error() -> None:
    payload = (
        b'event: dropped\ndata: {"code": "lagged", "message": "too slow", "cure": "again"}\n\n'
    )
    stream = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + payload
    with answering(stream) as client, pytest.raises(LaggedError, match="too slow"):
        next(client.watch(Selection()))


def test_an_address_without_a_listener_raises_unreachable(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    gone = tmp_path / "gone.sock"
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(gone))
    for address in (
        TcpAddress("127.0.0.1", port),
        UnixAddress(str(gone)),
        UnixAddress(str(tmp_path / "missing.sock")),
        UnixAddress("x" * 300),
    ):
        with pytest.raises(UnreachableError, match="cannot reach an agent on"):
            AgentClient(address).status()


def test_an_unknown_host_name_raises_unreachable(monkeypatch) -> None:
    lookups = fail_dns_lookups(monkeypatch)
    with pytest.raises(UnreachableError, match="cannot reach an agent on"):
        AgentClient(TcpAddress("no-such-host.invalid", 7480)).status()
    assert lookups == ["no-such-host.invalid"]


def test_the_endpoint_list_is_streamed() -> None:
    made = count()
    views = FakeViews()
    views.endpoints = lambda _: (item(f"10.0.0.{next(made) % 250}") for _ in range(10**9))  # type: ignore[method-assign]
    with ServedViews(views) as served:
        rows = AgentClient(parse_address(served.address)).endpoints(Selection())
        assert [next(rows)["address"] for _ in range(3)] == ["10.0.0.0", "10.0.0.1", "10.0.0.2"]
        rows.close()  # type: ignore[attr-defined]  # it is a generator
    assert next(made) < 10**6


def test_a_truncated_endpoint_list_raises_unreachable() -> None:
    def failing(_: Selection) -> Iterator[dict[str, Any]]:
        yield from (item() for _ in range(2000))
        raise RuntimeError

    views = FakeViews()
    views.endpoints = failing  # type: ignore[method-assign]
    with ServedViews(views) as served, pytest.raises(UnreachableError):
        list(AgentClient(parse_address(served.address)).endpoints(Selection()))
