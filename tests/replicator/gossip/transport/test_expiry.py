"""Credentials whose leaf, intermediate or root is out of date, or soon will be."""

from dataclasses import replace

import pytest

from replicator.errors import PkiError, ProtocolError
from replicator.gossip.origins.decisions import DRAIN, DRAINED, Decision, Subject
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.signatures import CertificateSigner, Period, TrustStore, der
from replicator.gossip.transport.certificate_authority import (
    issue_operator,
    load_authority,
    save_authority,
)
from replicator.gossip.transport.certificate_check import check
from replicator.gossip.transport.credentials import Tls
from replicator.gossip.transport.pem import certificates_pem, key_pem
from replicator.gossip.transport.tls import LiveTls
from tests.support import certificates
from tests.support.certificates import authority, changed, changed_authority, now, pair
from tests.support.dated_chain import PARTS, VALID, dates, write_chain

EXPIRED, FUTURE = (-300, -20), (2, 300)


def started(folder):
    files = Tls(folder / "tls.crt", folder / "tls.key", folder / "ca.crt")
    return LiveTls(files, PeerIdentity("prod", "fjord"), now)


def drain_signed_under(ca):
    operator = changed(issue_operator(ca, "kim", now()), ca, **dates(VALID))
    signer = CertificateSigner(operator.key, [der(operator.certificate)])
    return Decision(DRAIN, Subject("mesa"), DRAINED, 1, "kim", 1).signed(signer).word


def trusting(roots):
    return TrustStore(roots, "prod", lambda: int(now().timestamp()) * 10**9)


@pytest.mark.parametrize("part", PARTS)
@pytest.mark.parametrize(("days", "code"), [(EXPIRED, "expired"), (FUTURE, "not_yet_valid")])
def test_bad_dates_pass_the_first_load_but_no_peer_check_or_reload(tmp_path, part, days, code):
    ca = authority()
    write_chain(tmp_path, ca, **{part: days})
    tls = started(tmp_path)
    [problem] = tls.problems()
    assert tls.is_out_of_date
    assert problem.reason.endswith(code)
    assert certificates.handshake(tmp_path, tmp_path)
    report = check(tmp_path / "tls.crt", now(), key=None, bundle=tmp_path / "ca.crt")
    assert [finding.code for finding in report.findings] == [code]

    write_chain(tmp_path, ca)
    assert (tls.check(), tls.problems()) == (True, [])
    write_chain(tmp_path, ca, **{part: days})
    assert (tls.check(), tls.is_out_of_date, tls.last_error.code) == (False, False, code)


@pytest.mark.parametrize("part", ["intermediate", "root"])
def test_a_leaf_issued_after_its_ca_expired_loads_and_blames_the_ca(tmp_path, part):
    write_chain(tmp_path, authority(), leaf=(-1, 90), **{part: EXPIRED})
    assert [problem.reason for problem in started(tmp_path).problems()] == ["ca_expired"]


@pytest.mark.parametrize("part", PARTS)
@pytest.mark.parametrize("code", ["key_mismatch", "identity_mismatch", "untrusted_chain"])
def test_an_expired_certificate_with_another_defect_stops_the_start(tmp_path, part, code):
    cluster = "mesa" if code == "identity_mismatch" else "fjord"
    write_chain(tmp_path, authority(), cluster, **{part: EXPIRED})
    if code == "key_mismatch":
        (tmp_path / "tls.key").write_bytes(key_pem(certificates.new_key()))
    if code == "untrusted_chain":
        other = changed_authority(authority(), **dates(EXPIRED))
        (tmp_path / "ca.crt").write_bytes(certificates_pem([other.certificate]))
    with pytest.raises(PkiError) as caught:
        started(tmp_path)
    assert caught.value.code == code


@pytest.mark.parametrize("part", PARTS)
@pytest.mark.parametrize(
    ("lifetime", "left", "codes"),
    [
        (365, 30.1, []),
        (365, 29.9, ["certificate_renewal_due"]),
        (365, 3.1, ["certificate_renewal_due"]),
        (365, 2.9, ["certificate_ends"]),
        (90, 9.1, []),
        (90, 8.9, ["certificate_renewal_due"]),
    ],
)
def test_notice_comes_30_days_ahead_within_a_tenth_of_the_lifetime(
    tmp_path, part, lifetime, left, codes
):
    write_chain(tmp_path, authority(), **{part: (left - lifetime, left)})
    tls = started(tmp_path)
    assert [problem.code for problem in tls.problems()] == codes
    assert tls.credentials.is_renewal_due(now()) == bool(codes)
    assert tls.ends_soon == (codes == ["certificate_ends"])


@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize(("old_end", "new_start"), [(2, -10), (2, 1), (-2, -10)])
def test_a_renewed_ca_counts_in_any_order_in_the_bundle(tmp_path, step, old_end, new_start):
    ca = authority()
    old = changed_authority(ca, **dates((-90, old_end))).certificate
    renewed = changed_authority(ca, **dates((new_start, 300))).certificate
    bundle = [old, renewed][::step]
    save_authority(ca, tmp_path)
    certificates.write(tmp_path, changed(pair(ca), ca, **dates(VALID)), bundle)
    span = trusting(bundle).verify_operator(drain_signed_under(ca))
    assert span.end == Period.of([renewed]).tolerant().end
    tls = started(tmp_path)
    assert (tls.problems(), tls.credentials.expires_at) == ([], renewed.not_valid_after_utc)
    assert load_authority(tmp_path, now()).certificate == (renewed if new_start < 0 else old)


def test_an_expired_root_ends_a_stored_decision_a_day_later_and_admits_no_new_one():
    ca = authority()
    roots, drain = [changed_authority(ca, **dates((-90, -0.1))).certificate], drain_signed_under(ca)
    stored = trusting(roots).verify_operator(replace(drain, is_stored=True))
    assert stored == Period.of(roots).tolerant()
    for signed in (drain, replace(drain_signed_under(authority()), is_stored=True)):
        with pytest.raises(ProtocolError):
            trusting(roots).verify_operator(signed)
