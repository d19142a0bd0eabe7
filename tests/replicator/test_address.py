"""Parsing of API addresses, and loopback detection."""

import pytest

from replicator.address import (
    TcpAddress,
    UnixAddress,
    host_header_is_loopback,
    is_loopback,
    parse_address,
)
from replicator.errors import InputError


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:7480", TcpAddress("127.0.0.1", 7480)),
        ("[::1]:7480", TcpAddress("::1", 7480)),
        ("agent.example:0", TcpAddress("agent.example", 0)),
        ("unix:/run/replicator/op.sock", UnixAddress("/run/replicator/op.sock")),
        ("unix:relative dir/op.sock", UnixAddress("relative dir/op.sock")),
    ],
)
def test_a_parsed_address_formats_back_to_its_text(
    text: str, address: TcpAddress | UnixAddress
) -> None:
    assert parse_address(text) == address
    assert str(address) == text


@pytest.mark.parametrize(
    "text",
    [
        *("", "7480", ":7480", "127.0.0.1", "127.0.0.1:", "127.0.0.1:x", "127.0.0.1:65536"),
        *("127.0.0.1:\u0661", "127.0.0.1:-1", "::1:7480", "[]:7480", "unix:", "unix:a\0b"),
        *("http://localhost:7480", "a b:7480", "user@host:7480"),
    ],
)
def test_an_invalid_address_is_rejected_with_the_expected_format(text: str) -> None:
    with pytest.raises(InputError) as caught:
        parse_address(text)
    assert caught.value.code == "bad_address"
    assert "unix:/path" in caught.value.cure


def test_a_url_is_rejected_with_a_hint_to_omit_the_scheme() -> None:
    with pytest.raises(InputError, match="omit http:// and anything after the port"):
        parse_address("http://127.0.0.1:7480/")


@pytest.mark.parametrize("host", ["localhost", "LOCALHOST.", "127.0.0.1", "127.9.8.7", "::1"])
def test_localhost_and_loopback_ips_are_loopback(host: str) -> None:
    assert is_loopback(host)


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "10.0.0.1", "localhost.evil.example", ""])
def test_other_hosts_are_not_loopback(host: str) -> None:
    assert not is_loopback(host)


@pytest.mark.parametrize("header", ["localhost", "localhost:7480", "127.0.0.1:1", "[::1]:7480"])
def test_a_loopback_host_header_is_accepted(header: str) -> None:
    assert host_header_is_loopback(header)


@pytest.mark.parametrize(
    "header", [None, "", "evil.example", "evil.example:7480", "localhost:x", "127.0.0.1.evil:80"]
)
def test_a_missing_or_foreign_host_header_is_rejected(header: str | None) -> None:
    assert not host_header_is_loopback(header)
