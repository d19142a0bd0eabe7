"""Case EC57: a certificate identifies a cluster by exactly one URI in exactly one form."""

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from hypothesis import given
from hypothesis import strategies as st

from crdt.stamp import MAX_LABEL, is_label
from replicator.errors import ProtocolError
from replicator.gossip.protocol.identity import (
    OperatorIdentity,
    PeerIdentity,
    identity_of,
    parse_identity,
    speaker_of,
)
from replicator.gossip.transport.certificate_authority import issue_operator
from tests.support.certificates import authority, changed, names, now, pair, uri

LABELS = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", fullmatch=True)
GOOD = "spiffe://prod/cluster/mesa"


@given(LABELS, LABELS)
def test_identity_round_trips_through_its_uri(clusterset: str, cluster: str) -> None:
    identity = PeerIdentity(clusterset, cluster)
    assert parse_identity(str(identity)) == identity


@given(st.text(max_size=80))
def test_arbitrary_uri_parses_exactly_or_raises_no_cluster_identity(text: str) -> None:
    try:
        identity = parse_identity(text)
    except ProtocolError as error:
        assert error.code == "no_cluster_identity"  # noqa: PT017
        return
    assert str(identity) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "spiffe://",
        "spiffe://prod",
        "spiffe://prod/",
        "spiffe://prod/cluster",
        "spiffe://prod/cluster/",
        "spiffe://prod/cluster/mesa/",
        "spiffe://prod/cluster/mesa/agent",
        "spiffe://prod//cluster/mesa",
        "spiffe://prod/node/mesa",
        "spiffe:///cluster/mesa",
        "spiffe://prod:443/cluster/mesa",
        "spiffe://me@prod/cluster/mesa",
        "spiffe://prod/cluster/mesa?x=1",
        "spiffe://prod/cluster/mesa#x",
        "spiffe://prod/cluster/me%73a",
        "spiffe://prod/cluster/../mesa",
        "spiffe://Prod/cluster/mesa",
        "spiffe://prod/cluster/MESA",
        "SPIFFE://prod/cluster/mesa",
        "https://prod/cluster/mesa",
        "spiffe://prod/cluster/-mesa",
        "spiffe://prod/cluster/mesa-",
        "spiffe://prod/cluster/me.sa",
        "spiffe://prod/cluster/*",
        "spiffe://prod/cluster/mesa\n",
        "spiffe://prod/cluster/m\u00e9sa",
        f"spiffe://prod/cluster/{'a' * (MAX_LABEL + 1)}",
        f"spiffe://{'a' * (MAX_LABEL + 1)}/cluster/mesa",
    ],
)
def test_malformed_identity_uri_is_rejected_with_a_fix(text: str) -> None:
    with pytest.raises(ProtocolError) as caught:
        parse_identity(text)
    assert caught.value.code == "no_cluster_identity"
    assert caught.value.cure


def test_empty_or_overlong_dns_label_is_invalid() -> None:
    assert is_label("a" * MAX_LABEL)
    assert not is_label("a" * (MAX_LABEL + 1))
    assert not is_label("")


@pytest.mark.covers("EC57")
def test_certificate_identity_comes_from_its_uri_san() -> None:
    issuer = authority()
    issued = changed(pair(issuer), issuer, instead=[names(uri(GOOD), x509.DNSName("other"))])
    assert identity_of(issued.certificate) == PeerIdentity("prod", "mesa")


@pytest.mark.covers("EC57")
@pytest.mark.parametrize(
    "values",
    [
        [x509.DNSName("mesa")],
        [x509.DNSName("*.prod")],
        [uri(GOOD), uri("spiffe://prod/cluster/fjord")],
        [uri(GOOD), uri(GOOD)],
        [uri(GOOD), uri("https://mesa.example")],
        [uri("spiffe://prod")],
        [uri("")],
    ],
)
def test_certificate_without_exactly_one_identity_uri_is_rejected(
    values: list[x509.GeneralName],
) -> None:
    issuer = authority()
    issued = changed(pair(issuer), issuer, instead=[names(*values)])
    with pytest.raises(ProtocolError) as caught:
        identity_of(issued.certificate)
    assert caught.value.code == "no_cluster_identity"


@pytest.mark.covers("EC57")
def test_common_name_is_not_used_as_an_identity() -> None:
    issuer = authority()
    issued = changed(pair(issuer, "mesa"), issuer, without=[x509.SubjectAlternativeName])
    assert issued.certificate.subject.rfc4514_string() == "CN=mesa"
    with pytest.raises(ProtocolError) as caught:
        identity_of(issued.certificate)
    assert caught.value.code == "no_cluster_identity"


def test_certificate_with_an_unparsable_san_is_rejected() -> None:
    issuer = authority()
    san = x509.SubjectAlternativeName.oid
    broken = x509.UnrecognizedExtension(san, b"\x30\x03\x86\x01\xff")
    issued = changed(
        pair(issuer), issuer, without=[x509.SubjectAlternativeName], instead=[(broken, False)]
    )
    assert issued.certificate.signature_hash_algorithm is not None
    assert isinstance(issued.certificate.signature_hash_algorithm, SHA256)
    with pytest.raises(ProtocolError) as caught:
        identity_of(issued.certificate)
    assert caught.value.code == "no_cluster_identity"


def test_operator_certificate_is_not_a_cluster_identity() -> None:
    issued = issue_operator(authority(), "kim", now())
    assert speaker_of(issued.certificate) == OperatorIdentity("prod", "kim")
    with pytest.raises(ProtocolError, match="identifies operator kim") as caught:
        identity_of(issued.certificate)
    assert caught.value.code == "no_cluster_identity"
