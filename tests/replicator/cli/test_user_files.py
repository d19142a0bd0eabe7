"""Commands read files as users save them, and report input that has no effect."""

import pytest

from tests.clusters.folder.watched_directory import text_of
from tests.replicator.cli.command import run


@pytest.fixture
def home(capsys, tmp_path):
    members = [f"--cluster={name}={name}:7443" for name in ("east", "west")]
    assert run(capsys, "init", tmp_path / "m", "--clusterset=prod", *members).status == 0
    return tmp_path / "m" / "west"


def check(capsys, home):
    return run(capsys, "config", "check", home / "agent.yaml")


@pytest.mark.parametrize(
    ("setting", "value", "warning"),
    [
        ("NETWORKS", "{esat: [10.1.0.0/16]}", "esat matches no known cluster; did you mean east?"),
        ("ACCEPT", "{shop: [esat]}", "accept.shop: esat matches no known cluster"),
        ("PROBES_EXCLUDE", "[esat]", "probes.exclude: esat matches no known cluster"),
        ("TLS_REFUSED", "[esat]", "tls.refused: esat matches no known cluster"),
        ("TLS_REFUSED", "[11a5f9b486217b09]", "matches no known key"),
        ("TLS_REFUSED", "[operator/kim]", "matches no known operator"),
        ("NETWORKS", "{east: [], '*': []}", ""),
    ],
)
def test_config_check_warns_about_unknown_names_in_settings_and_exits_0(
    capsys, monkeypatch, home, setting, value, warning
):
    monkeypatch.setenv(f"REPLICATOR_{setting}", value)
    done = check(capsys, home)
    assert (done.status, bool(done.err)) == (0, bool(warning))
    assert warning in done.err


def test_a_malformed_key_id_is_rejected(capsys, monkeypatch, home):
    monkeypatch.setenv("REPLICATOR_TLS_REFUSED", "['11:a5']")
    assert "expected a key ID" in check(capsys, home).error


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_pem_files_with_a_byte_order_mark_are_read(capsys, home, encoding):
    for name in ("ca.crt", "tls.crt", "tls.key"):
        (home / name).write_text((home / name).read_text(), encoding, newline="\r\n")
    assert check(capsys, home).status == 0


def test_config_check_rejects_a_ca_bundle_with_a_truncated_or_utf_16_certificate(capsys, home):
    bundle = home / "ca.crt"
    pem = bundle.read_bytes()
    bundle.write_bytes(pem + pem.decode().encode("utf-16"))
    assert "UTF-16" in check(capsys, home).error
    bundle.write_bytes(pem + pem[:200])
    assert "no END CERTIFICATE" in check(capsys, home).error


@pytest.mark.parametrize("name", ["CART.YAML", "cart.Yml", "cart.JSON"])
def test_upper_case_extensions_are_read(capsys, home, name):
    (home / "source" / name).write_text(
        '{"kind": "Endpoints", "metadata": {"name": "cart"},\n'
        '"subsets": [{"notReadyAddresses": [{"ip": "10.1.0,2"}]}]}'
    )
    assert f"{name}:2: subsets[0].notReadyAddresses[0].ip: '10.1.0,2'" in check(capsys, home).error


def test_config_check_warns_only_about_ignored_source_paths_that_resemble_manifests(capsys, home):
    for name in ("a.ymal", "b.yaml.txt", "README.md", "c.yaml.bak", "d.yaml~"):
        (home / "source" / name).touch()
    (home / "source" / "link").symlink_to(home.parent / "east")
    lines = check(capsys, home).err.splitlines()
    assert [line.split("'")[1].rpartition("/")[2] for line in lines] == [
        "a.ymal",
        "b.yaml.txt",
        "link",
    ]


def test_encode_names_the_line_of_an_invalid_field(capsys, tmp_path):
    file = tmp_path / "cart.yaml"
    file.write_text(text_of("10.1.0.1").replace("8080", '"8080"'))
    done = run(capsys, "encode", file, "--cluster=east")
    assert (done.status, done.document["items"]) == (0, [])
    assert done.err.startswith(f"warning: {file}:8: ports[0].port")
