"""``replicator config check``, ``schema`` and ``show``."""

from collections.abc import Callable
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from replicator.gossip.transport.pem import certificates_pem, key_pem
from tests.replicator.cli.command import run
from tests.support.certificates import authority, changed, new_key, pair, soon, write
from tests.support.fake_views import FakeViews, ServedViews

Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("REPLICATOR_AGENT", raising=False)


@pytest.fixture
def file(capsys: Capture, tmp_path: Path) -> Path:
    """The configuration of a cluster as ``init`` writes it, with a duration to edit."""
    members = ["--cluster=fjord=fjord:7443", "--cluster=mesa=mesa:7443"]
    assert run(capsys, "init", tmp_path / "m", "--clusterset=prod", *members).status == 0
    path = tmp_path / "m" / "fjord" / "agent.yaml"
    path.write_text(path.read_text() + "stale: {policy: keep, after: 60s}\n")
    return path


def edit(file: Path, old: str, new: str) -> None:
    """Replace text in a configuration file."""
    text = file.read_text(encoding="utf-8")
    assert old in text
    file.write_text(text.replace(old, new), encoding="utf-8")


def test_check_accepts_the_configuration_that_init_writes(capsys: Capture, file: Path) -> None:
    done = run(capsys, "config", "check", file)
    assert (done.status, done.err) == (0, "")
    assert "fjord in clusterset prod, peers: mesa" in done.out


def test_check_output_includes_the_configuration_and_the_certificate(
    capsys: Capture, file: Path
) -> None:
    document = run(capsys, "config", "check", file, "-o", "json").document
    assert document["config"]["cluster"] == "fjord"
    assert document["certificate"]["identity"] == "spiffe://prod/cluster/fjord"
    as_yaml = run(capsys, "config", "check", file, "-o", "yaml").out
    assert yaml.safe_load(as_yaml)["config"] == document["config"]


def test_check_never_prints_the_private_key(capsys: Capture, file: Path) -> None:
    secret = file.with_name("tls.key").read_text(encoding="utf-8").splitlines()[1]
    for form in ("table", "json", "yaml"):
        done = run(capsys, "config", "check", file, "-o", form)
        assert secret not in done.out + done.err


def test_check_suggests_the_closest_key_for_a_misspelled_one(capsys: Capture, file: Path) -> None:
    edit(file, "region:", "regoin:")
    done = run(capsys, "config", "check", file)
    assert (done.status, done.out) == (2, "")
    assert f"{file}:4: regoin: unknown key; did you mean region?" in done.error


def test_check_reports_each_invalid_file_in_the_source_directory(
    capsys: Capture, file: Path
) -> None:
    folder = file.with_name("source")
    service = "apiVersion: v1\nkind: Service\nmetadata: {name: cart, namespace: shop}\n"
    (folder / "a.yaml").write_text(service, encoding="utf-8")
    assert run(capsys, "config", "check", file).status == 0
    (folder / "b.yaml").write_text(service, encoding="utf-8")
    (folder / "c.yaml").write_text("kind: Service\n  bad: [\n", encoding="utf-8")
    (folder / "d.yaml").write_text(service.replace("name:", "nam:"), encoding="utf-8")
    done = run(capsys, "config", "check", file)
    assert (done.status, done.out) == (2, "")
    broken, misspelled, duplicate = done.err.splitlines()
    assert f"{folder / 'a.yaml'} and {folder / 'b.yaml'}; the first is used" in duplicate
    assert f"{file}:14: source.path: {folder / 'c.yaml'}:2: invalid YAML" in broken
    assert f"{folder / 'd.yaml'}:1: Service: metadata.name" in misspelled


def test_check_reports_a_missing_source_directory_with_its_line(
    capsys: Capture, file: Path
) -> None:
    edit(file, "path: source", "path: sorce")
    done = run(capsys, "config", "check", file)
    assert (done.status, done.out) == (2, "")
    missing = file.with_name("sorce")
    cure = "correct the path or create the directory"
    assert f"{file}:14: source.path: {missing} does not exist; {cure}" in done.error
    missing.write_text("")
    assert f"{missing} is not a directory; {cure}" in run(capsys, "config", "check", file).error


def test_check_validates_environment_variables(
    capsys: Capture, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REPLICATOR_STALE_AFTER", "soon")
    done = run(capsys, "config", "check", file)
    assert done.status == 2
    assert done.error.startswith("REPLICATOR_STALE_AFTER: stale.after: ")


@pytest.mark.parametrize(
    ("old", "new"), [('cluster: "fjord"', "cluster: reef"), ('"prod"', '"dev"')]
)
def test_check_rejects_a_certificate_of_another_cluster_or_clusterset(
    capsys: Capture, file: Path, old: str, new: str
) -> None:
    edit(file, old, new)
    done = run(capsys, "config", "check", file)
    assert (done.status, done.out) == (2, "")
    assert "identifies spiffe://prod/cluster/fjord" in done.error


def no_extension(folder: Path) -> None:
    """Write a certificate without an Authority Key Identifier."""
    issuer = authority()
    bad = changed(pair(issuer), issuer, without=[x509.AuthorityKeyIdentifier])
    write(folder, bad, [issuer.certificate])


def leaf_in_bundle(folder: Path) -> None:
    """Replace the trust bundle with the cluster's own certificate."""
    (folder / "ca.crt").write_bytes((folder / "tls.crt").read_bytes())


def expired_leaf_in_bundle(folder: Path) -> None:
    """Append an expired leaf certificate to the trust bundle."""
    old = changed(pair(authority()), authority(), end=soon(-1)).certificate
    bundle = folder / "ca.crt"
    bundle.write_bytes(bundle.read_bytes() + certificates_pem([old]))


def ca_as_certificate(folder: Path) -> None:
    (folder / "tls.crt").write_bytes((folder / "ca.crt").read_bytes())


def reversed_chain(folder: Path) -> None:
    """Put the CA certificate before the cluster's."""
    certificate = folder / "tls.crt"
    certificate.write_bytes((folder / "ca.crt").read_bytes() + certificate.read_bytes())


@pytest.mark.parametrize(
    ("damage", "what"),
    [
        (no_extension, "lacks the extension"),
        (leaf_in_bundle, "is not a CA"),
        (expired_leaf_in_bundle, "is not a CA"),
        (ca_as_certificate, "begins with a CA certificate"),
        (reversed_chain, "put the cluster's certificate first"),
        (lambda folder: (folder / "tls.key").write_bytes(key_pem(new_key())), "key does not match"),
        (lambda folder: (folder / "tls.key").unlink(), "cannot read"),
        (lambda folder: (folder / "tls.crt").unlink(), "cannot read"),
        (lambda folder: (folder / "ca.crt").write_bytes(b""), "no certificate"),
    ],
)
def test_check_exits_2_for_unusable_tls_files(
    capsys: Capture, file: Path, damage: Callable[[Path], object], what: str
) -> None:
    damage(file.parent)
    done = run(capsys, "config", "check", file)
    assert (done.status, done.out) == (2, "")
    assert what in done.error


def test_check_warns_about_a_certificate_that_expires_soon(capsys: Capture, file: Path) -> None:
    issuer = authority()
    lasting = changed(pair(issuer), issuer, start=soon(-200), end=soon(10))
    write(file.parent, lasting, [issuer.certificate])
    done = run(capsys, "config", "check", file)
    assert done.status == 0
    assert done.err.startswith("warning: ")
    assert "in 9 h " in done.err


def test_check_exits_2_for_a_missing_configuration_file(capsys: Capture, tmp_path: Path) -> None:
    done = run(capsys, "config", "check", tmp_path / "agent.yaml")
    assert (done.status, done.out) == (2, "")
    assert "cannot read" in done.error


def test_check_reports_every_error_on_its_own_line(capsys: Capture, file: Path) -> None:
    edit(file, "region:", "regoin:")
    edit(file, "60s", "60")
    done = run(capsys, "config", "check", file)
    assert (done.status, done.out, done.err.count("\n")) == (2, "", 2)


def test_check_warns_about_an_unknown_environment_variable(
    capsys: Capture, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REPLICATOR_REGOIN", "north")
    done = run(capsys, "config", "check", file)
    assert done.status == 0
    assert "REPLICATOR_REGOIN matches no setting; did you mean REPLICATOR_REGION?" in done.err


def test_schema_prints_a_strict_json_schema_with_the_main_sections(capsys: Capture) -> None:
    schema = run(capsys, "config", "schema").document
    assert schema["required"] == ["clusterset", "cluster"]
    assert schema["additionalProperties"] is False
    assert {"tls", "source", "target", "peers"} <= schema["properties"].keys()


def test_show_prints_the_configuration_of_the_running_agent(capsys: Capture) -> None:
    with ServedViews(FakeViews()) as agent:
        shown = run(capsys, "config", "show", "--agent", agent.address, "-o", "json").document
    assert shown == FakeViews().effective_config()
