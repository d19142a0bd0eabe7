import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.admission import (
    DRAINING,
    OVERLOADED,
    body_of,
    error_from,
    headers_of,
    judge,
    malformed,
    own_headers,
)
from replicator.gossip.transport.base import PeerRefusedError, Refusal
from replicator.gossip.transport.log_limiter import QUIET_SECONDS, LogRateLimiter
from testbed.virtual.memory_transport import admit_all

MESA, FJORD = PeerIdentity("prod", "mesa"), PeerIdentity("prod", "fjord")


def test_peer_whose_headers_match_its_certificate_is_admitted() -> None:
    assert judge(FJORD, own_headers("prod", "fjord"), MESA, "prod", admit_all) is None


@pytest.mark.parametrize(
    ("peer", "claimed", "status", "code"),
    [
        (FJORD, PeerIdentity("staging", "fjord"), 409, "clusterset_mismatch"),
        (PeerIdentity("staging", "fjord"), FJORD, 403, "no_cluster_identity"),
        (PeerIdentity("staging", "a"), PeerIdentity("staging", "a"), 409, "clusterset_mismatch"),
        (FJORD, PeerIdentity("prod", "tundra"), 403, "identity_mismatch"),
    ],
)
def test_identity_mismatch_is_rejected_before_the_admission_callback(
    peer: PeerIdentity, claimed: PeerIdentity, status: int, code: str
) -> None:
    def never(_: PeerIdentity) -> Refusal | None:
        pytest.fail("the admission callback ran for a mismatched identity")

    refusal = judge(peer, own_headers(claimed.trust_domain, claimed.cluster), MESA, "prod", never)
    assert refusal is not None
    assert (refusal.status, refusal.code) == (status, code)
    assert refusal.cure


@given(st.text(), st.text(), st.text())
def test_refusal_round_trips_through_its_http_response(code: str, message: str, cure: str) -> None:
    refusal = Refusal(403, code, message, cure)
    error = error_from(403, headers_of(refusal), body_of(refusal), "mesa")
    assert (error.status, error.code, error.cure) == (403, code[:64], cure[:1000])
    assert error.message == f"mesa refused the connection: {message[:1000]}"


@given(st.binary(), st.dictionaries(st.just("Retry-After"), st.text()))
def test_arbitrary_error_response_becomes_a_peer_refused_error(
    body: bytes, headers: dict[str, str]
) -> None:
    error = error_from(500, headers, body, "mesa")
    assert isinstance(error, PeerRefusedError)
    assert error.retry_after is None or error.retry_after >= 0


@pytest.mark.parametrize(
    "body", [b"[]", b"{}", b'{"error": null}', b'{"error": {"code": "x"}}', b"[" * 100_000]
)
def test_unrecognized_error_body_is_reported_by_its_http_status(body: bytes) -> None:
    error = error_from(418, {}, body, "mesa")
    assert error.code == "refused"
    assert "HTTP status 418" in error.message


def test_refusal_json_is_sorted_and_ends_with_a_newline() -> None:
    body = body_of(malformed("no"))
    assert body.endswith(b"}\n")
    assert list(json.loads(body)["error"]) == ["code", "cure", "message"]


def test_retry_after_is_whole_seconds_and_at_least_one() -> None:
    assert headers_of(DRAINING)["Retry-After"] == "1"
    assert headers_of(OVERLOADED)["Retry-After"] == "10"
    assert headers_of(Refusal(429, "busy", "", retry_after=1.2))["Retry-After"] == "2"
    assert headers_of(malformed("no")) == {"Connection": "close"}


def test_repeated_log_message_is_allowed_once_per_quiet_period() -> None:
    limiter = LogRateLimiter()
    assert limiter.due("a", 0.0)
    assert not limiter.due("a", QUIET_SECONDS - 1)
    assert limiter.due("b", 1.0)
    assert limiter.due("a", QUIET_SECONDS)


def test_log_rate_limiter_uses_bounded_memory() -> None:
    limiter = LogRateLimiter()
    for number in range(5000):
        assert limiter.due(number, 0.0)
    assert len(limiter._logged_at) <= 1024
    assert not limiter.due(4999, 1.0)
    assert limiter.due(0, 1.0)
