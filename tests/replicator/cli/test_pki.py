"""``replicator pki init``, ``issue`` and ``check``."""

import json
from datetime import datetime
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from replicator.gossip.transport.pem import certificates_pem, key_pem, load_certificates
from tests.replicator.cli.command import run
from tests.support.certificates import (
    authority,
    changed,
    changed_authority,
    handshake,
    new_key,
    now,
    pair,
    soon,
    write,
)

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def ca(capsys: Capture, tmp_path: Path) -> Path:
    """A CA directory created by ``pki init``."""
    folder = tmp_path / "ca"
    assert run(capsys, "pki", "init", folder, "--clusterset", "prod").status == 0
    return folder


def test_issued_certificates_pass_check_and_complete_a_handshake(
    capsys: Capture, tmp_path: Path, ca: Path
) -> None:
    for cluster in ("fjord", "mesa"):
        done = run(
            capsys,
            *("pki", "issue", tmp_path / cluster, "--ca", ca, "--cluster", cluster),
            *("--host", "10.0.0.1", "--host", "fjord.example", "--days", "4"),
        )
        assert (done.status, done.err) == (0, "")
    checked = run(capsys, "pki", "check", tmp_path / "fjord" / "tls.crt")
    assert (checked.status, checked.err) == (0, "")
    assert "spiffe://prod/cluster/fjord" in checked.out
    assert ", in 3 d " in checked.out
    assert handshake(tmp_path / "fjord", tmp_path / "mesa") is None


def test_an_issued_operator_certificate_passes_check(
    capsys: Capture, tmp_path: Path, ca: Path
) -> None:
    folder = tmp_path / "kim"
    done = run(capsys, "pki", "issue", folder, "--ca", ca, "--operator", "kim")
    assert (done.status, done.err) == (0, "")
    assert {path.name for path in folder.iterdir()} == {
        ".gitignore",
        "ca.crt",
        "tls.crt",
        "tls.key",
    }
    checked = run(capsys, "pki", "check", folder / "tls.crt", "--ca", ca / "ca.crt")
    assert (checked.status, checked.err) == (0, "")
    assert "spiffe://prod/operator/kim" in checked.out


def test_an_existing_key_pair_or_ca_is_never_overwritten(
    capsys: Capture, tmp_path: Path, ca: Path
) -> None:
    issue = ("pki", "issue", tmp_path / "f", "--ca", ca, "--cluster", "f", "--host", "h")
    assert run(capsys, *issue).status == 0
    before = {path: path.read_bytes() for path in tmp_path.rglob("*.*")}
    for command in (issue, ("pki", "init", ca, "--clusterset", "prod")):
        done = run(capsys, *command)
        assert done.status == 2
        assert "not be overwritten" in done.error
    assert {path: path.read_bytes() for path in tmp_path.rglob("*.*")} == before


def test_renewing_a_certificate_keeps_the_existing_trust_bundle(
    capsys: Capture, tmp_path: Path, ca: Path
) -> None:
    folder = tmp_path / "f"
    issue = ("pki", "issue", folder, "--ca", ca, "--cluster", "f", "--host", "h")
    run(capsys, *issue)
    bundle = folder / "ca.crt"
    bundle.write_bytes(certificates_pem([authority().certificate]) + bundle.read_bytes())
    before = bundle.read_bytes()
    for name in ("tls.crt", "tls.key"):
        (folder / name).rename(tmp_path / name)
    done = run(capsys, *issue)
    assert (done.status, done.err) == (0, "")
    assert (folder / "tls.crt").read_bytes() != (tmp_path / "tls.crt").read_bytes()
    assert bundle.read_bytes() == before


@pytest.mark.parametrize(
    ("options", "what"),
    [
        (["--cluster", "F", "--host", "h"], "not a DNS label"),
        (["--cluster", "f", "--host", "h:1"], "not a valid host"),
        ([], "either a cluster or an operator"),
        (["--cluster", "f"], "needs --host"),
        (["--cluster", "f", "--host", "h", "--operator", "kim"], "either a cluster or"),
        (["--operator", "Kim"], "not a DNS label"),
        (["--cluster", "f", "--host", "h", "--clusterset", "dev"], "not dev"),
        (["--cluster", "f", "--host", "h", "--ca", "nowhere"], "cannot read nowhere"),
    ],
)
def test_issue_with_invalid_options_exits_2_and_writes_nothing(
    capsys: Capture, tmp_path: Path, ca: Path, options: list[str], what: str
) -> None:
    done = run(capsys, "pki", "issue", tmp_path / "f", "--ca", ca, *options)
    assert done.status == 2
    assert what in done.error
    assert not (tmp_path / "f").exists()


def test_check_exits_1_with_a_fix_for_a_missing_extension(capsys: Capture, tmp_path: Path) -> None:
    issuer = authority()
    bad = changed(pair(issuer), issuer, without=[x509.AuthorityKeyIdentifier])
    done = run(capsys, "pki", "check", write(tmp_path, bad, [issuer.certificate]))
    assert done.status == 1
    assert "lacks the extension Authority Key Identifier" in done.out
    assert "; issue a new certificate" in done.out
    assert done.error.endswith("1 problem found")


def test_check_exits_1_for_a_certificate_that_expires_within_72_hours(
    capsys: Capture, tmp_path: Path
) -> None:
    issuer, end = authority(), soon(71)
    path = write(
        tmp_path, changed(pair(issuer), issuer, start=soon(-90 * 24), end=end), [issuer.certificate]
    )
    done = run(capsys, "pki", "check", path, "-o", "json")
    assert done.status == 1
    document = done.document
    assert document["days_left"] == 2
    assert document["expires_at"].endswith("Z")
    assert datetime.fromisoformat(document["expires_at"]) == end
    assert [finding["code"] for finding in document["findings"]] == ["expires_soon"]
    assert not document["good"]


def test_check_reports_the_same_identity_in_json_and_yaml(capsys: Capture, tmp_path: Path) -> None:
    issuer = authority()
    path = write(tmp_path, pair(issuer), [issuer.certificate])
    as_json = run(capsys, "pki", "check", path, "-o", "json")
    as_yaml = run(capsys, "pki", "check", path, "-o", "yaml")
    assert as_json.status == as_yaml.status == 0
    assert yaml.safe_load(as_yaml.out)["identity"] == as_json.document["identity"]
    assert as_json.out == json.dumps(as_json.document, indent=2, sort_keys=True) + "\n"


def test_check_verifies_the_key_and_bundle_beside_the_certificate(
    capsys: Capture, tmp_path: Path
) -> None:
    issuer = authority()
    path = write(tmp_path, pair(issuer), [authority().certificate])
    path.with_suffix(".key").write_bytes(key_pem(new_key()))
    done = run(capsys, "pki", "check", path)
    assert done.status == 1
    assert "the private key does not match the certificate" in done.out
    assert "does not lead to a trusted CA" in done.out


def test_check_uses_the_files_given_by_ca_and_key_options(capsys: Capture, tmp_path: Path) -> None:
    issuer = authority()
    path = write(tmp_path / "a", pair(issuer), [authority().certificate])
    other = write(tmp_path / "b", pair(issuer), [issuer.certificate])
    done = run(capsys, "pki", "check", path, "--ca", other.with_name("ca.crt"))
    assert done.status == 0
    done = run(capsys, "pki", "check", path, "--key", other.with_suffix(".key"))
    assert done.status == 1


def test_check_warns_if_the_key_or_chain_could_not_be_checked(
    capsys: Capture, tmp_path: Path
) -> None:
    issuer = authority()
    path = write(tmp_path, pair(issuer), [issuer.certificate])
    path.with_suffix(".key").unlink()
    path.with_name("ca.crt").unlink()
    done = run(capsys, "pki", "check", path)
    assert done.status == 0
    assert done.err.splitlines() == [
        "the key was not checked; pass --key FILE",
        "the chain was not checked; pass --ca FILE",
    ]


def test_check_of_a_bundle_examines_its_last_ca(capsys: Capture, tmp_path: Path) -> None:
    old, new = changed_authority(authority(), end=soon(-0.1)), authority()
    path = write(tmp_path, pair(new), [old.certificate]).with_name("ca.crt")
    done = run(capsys, "pki", "check", path)
    assert done.status == 1
    assert "expired at" in done.out
    path.write_bytes(path.read_bytes() + certificates_pem([new.certificate]))
    done = run(capsys, "pki", "check", path)
    assert (done.status, done.err) == (0, "")
    assert "trust bundle" in done.out


@pytest.mark.parametrize("data", [None, b"", b"not a certificate"])
def test_check_exits_2_for_a_file_without_a_certificate(
    capsys: Capture, tmp_path: Path, data: bytes | None
) -> None:
    path = tmp_path / "tls.crt"
    if data is not None:
        path.write_bytes(data)
    done = run(capsys, "pki", "check", path)
    assert (done.status, done.out) == (2, "")
    assert "tls.crt" in done.error


def test_init_days_sets_the_ca_lifetime_and_rejects_zero(capsys: Capture, tmp_path: Path) -> None:
    run(capsys, "pki", "init", tmp_path, "--clusterset", "prod", "--days", "7")
    end = load_certificates(tmp_path / "ca.crt")[0].not_valid_after_utc
    assert (end - now()).days in {6, 7}
    done = run(capsys, "pki", "init", tmp_path / "x", "--clusterset", "prod", "--days", "0")
    assert done.status == 2
