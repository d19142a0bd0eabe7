"""``replicator init`` creates a runnable clusterset; later runs only add to it."""

import os
import shutil
import stat
import subprocess
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from replicator.address import TcpAddress
from replicator.agent.failover import ProbeSettings
from replicator.config import Config, Peer, load_config
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.certificate_check import check
from tests.clusters.folder.watched_directory import unprivileged
from tests.replicator.cli.command import CommandResult, run
from tests.support.certificates import handshake

FILES = {"agent.yaml", "ca.crt", "tls.crt", "tls.key", "values.yaml"}
Capture = pytest.CaptureFixture[str]


def init(capsys: Capture, folder: Path, *members: str, clusterset: str = "prod") -> CommandResult:
    """Run ``init`` for the given members."""
    options = [f"--cluster={member}" for member in members]
    return run(capsys, "init", folder, "--clusterset", clusterset, *options)


def config_of(folder: Path, cluster: str) -> Config:
    """The configuration that was written for a cluster."""
    return load_config(folder / cluster / "agent.yaml", {})


def content(folder: Path) -> dict[str, bytes]:
    """Every file below ``folder``."""
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A directory that does not exist yet and has a space in its name."""
    return tmp_path / "my mesh"


@pytest.mark.skipif(shutil.which("git") is None, reason="needs Git")
def test_the_checkout_ignores_everything_in_mesh_except_the_helm_values(capsys, tmp_path):
    init(capsys, tmp_path / "mesh", "east=east.example:7443")
    (tmp_path / "mesh" / "common.yaml").touch()
    shutil.copy(Path(__file__).parents[3] / ".gitignore", tmp_path)
    script = "git init --quiet && git ls-files --others --exclude-standard mesh"
    listed = subprocess.check_output(["/bin/sh", "-c", script], cwd=tmp_path, text=True)
    assert listed.split() == ["mesh/common.yaml", "mesh/east/values.yaml"]


@pytest.mark.covers("T12")
def test_init_creates_ca_operator_and_cluster_directories_with_private_keys(
    capsys: Capture, folder: Path
) -> None:
    done = init(capsys, folder, "fjord=fjord.example:7443", "mesa=mesa.example:7443")
    assert (done.status, done.err) == (0, "")
    assert {path.name for path in folder.iterdir()} == {"ca", "fjord", "mesa", "operator"}
    assert {path.name for path in (folder / "operator").iterdir()} == {
        ".gitignore",
        "tls.crt",
        "tls.key",
        "ca.crt",
    }
    for cluster in ("fjord", "mesa"):
        inner = folder / cluster
        assert {path.name for path in inner.iterdir() if path.is_file()} == {*FILES, ".gitignore"}
        assert {path.name for path in inner.iterdir() if path.is_dir()} == {"source", "target"}
        assert (inner / "ca.crt").read_bytes() == (folder / "ca" / "ca.crt").read_bytes()
        assert stat.S_IMODE((inner / "tls.key").stat().st_mode) == 0o600
    assert stat.S_IMODE((folder / "ca" / "ca.key").stat().st_mode) == 0o600


@pytest.mark.covers("P62")
def test_directories_are_writable_only_by_their_owner_whatever_the_umask(
    capsys: Capture, folder: Path
) -> None:
    """Anyone who can write to a parent directory could replace the CA."""
    former = os.umask(0)
    try:
        init(capsys, folder / "mesh", "fjord=fjord.example:7443")
    finally:
        os.umask(former)
    for path in (folder, *(path for path in folder.rglob("*") if path.is_dir())):
        assert not path.stat().st_mode & 0o022, path


def test_the_trust_domain_can_differ_from_the_clusterset_name(
    capsys: Capture, folder: Path
) -> None:
    options = ["--clusterset=prod", "--cluster=fjord=fjord.example:7443"]
    assert run(capsys, "init", folder, *options, "--trust-domain=corp.example").status == 0
    fjord = config_of(folder, "fjord")
    assert (fjord.clusterset, fjord.domain) == ("prod", "corp.example")
    assert run(capsys, "config", "check", folder / "fjord" / "agent.yaml").status == 0


def test_generated_configurations_list_their_peers_and_need_no_editing(
    capsys: Capture, folder: Path
) -> None:
    init(capsys, folder, "fjord=fjord.example:7443", "mesa=10.0.0.2:7000", "dune=[fd00::3]:7443")
    fjord = config_of(folder, "fjord")
    assert (fjord.clusterset, fjord.cluster, fjord.region) == ("prod", "fjord", "fjord")
    assert fjord.peers == (
        Peer("dune", "https://[fd00::3]:7443"),
        Peer("mesa", "https://10.0.0.2:7000"),
    )
    assert fjord.listen == TcpAddress("0.0.0.0", 7443)
    assert config_of(folder, "dune").listen == TcpAddress("::", 7443)
    assert str(fjord.operator) == "127.0.0.1:7480"
    assert fjord.health == TcpAddress("127.0.0.1", 7481)
    inner = folder / "fjord"
    assert fjord.source.kind == fjord.target.mode == "directory"
    assert (fjord.source.path, fjord.target.path) == (inner / "source", inner / "target")
    assert fjord.source.export == "all"
    assert fjord.state == inner / "state"


def test_generated_certificates_pass_check_and_complete_a_handshake(
    capsys: Capture, folder: Path
) -> None:
    init(capsys, folder, "fjord=fjord.example:7443", "mesa=[::1]:7443")
    for cluster in ("fjord", "mesa"):
        tls = config_of(folder, cluster).tls
        report = check(tls.certificate, datetime.now(UTC), key=tls.key, bundle=tls.trust_bundle)
        assert report.good
        assert report.identity == PeerIdentity("prod", cluster)
    assert handshake(folder / "fjord", folder / "mesa") is None


def test_clusters_on_one_machine_share_no_port(capsys: Capture, folder: Path) -> None:
    hosts = ["127.0.0.1:7482", "localhost:7443", "[::1]:7444", "127.0.0.9:7485", "127.0.0.1:7445"]
    names = ["a", "b", "c", "d", "e"]
    init(capsys, folder, *(f"{name}={host}" for name, host in zip(names, hosts, strict=True)))
    ports: list[int] = []
    for name in names:
        config = config_of(folder, name)
        assert config.health is not None
        assert config.health.host == "127.0.0.1"
        ports += [
            config.listen.port,
            config.health.port,
            int(str(config.operator).rpartition(":")[2]),
        ]
    assert len(set(ports)) == len(ports)
    assert str(config_of(folder, "a").operator) == "127.0.0.1:7480"


def test_api_ports_start_at_the_default_on_each_host_and_skip_used_ones(
    capsys: Capture, folder: Path
) -> None:
    init(capsys, folder, "a=one:7443", "b=two:7443", "c=two:7480")
    operators = [str(config_of(folder, name).operator) for name in ("a", "b", "c")]
    assert operators == ["127.0.0.1:7480", "127.0.0.1:7482", "127.0.0.1:7484"]


def test_names_that_look_like_yaml_scalars_stay_strings(capsys: Capture, folder: Path) -> None:
    init(capsys, folder, "no=n:1", "1=one:1", "0x1f=x:1", "null=nil:1", clusterset="on")
    for name in ("no", "1", "0x1f", "null"):
        text = (folder / name / "agent.yaml").read_text(encoding="utf-8")
        assert yaml.safe_load(text)["cluster"] == name
        assert config_of(folder, name).clusterset == "on"


def test_init_prints_the_commands_to_start_query_and_join_each_agent(
    capsys: Capture, folder: Path
) -> None:
    done = init(capsys, folder, "fjord=127.0.0.1:7443", "mesa=127.0.0.1:7444")
    assert f"replicator agent --config '{folder / 'fjord' / 'agent.yaml'}'" in done.out
    assert "replicator status --agent 127.0.0.1:7482" in done.out
    assert f"replicator join '{folder}' --context fjord --context mesa" in done.out


def test_a_second_run_with_the_same_clusters_changes_no_file(capsys: Capture, folder: Path) -> None:
    members = ["fjord=127.0.0.1:7443", "mesa=127.0.0.1:7444"]
    init(capsys, folder, *members)
    before = content(folder)
    done = init(capsys, folder, *members)
    assert done.status == 0
    assert content(folder) == before
    assert "kept" in done.out
    assert "add it to the peers" not in done.out


def test_a_second_run_adds_a_cluster_and_prints_the_missing_peer_entry(
    capsys: Capture, folder: Path
) -> None:
    init(capsys, folder, "fjord=127.0.0.1:7443", "mesa=127.0.0.1:7444")
    before = content(folder)
    done = init(capsys, folder, "reef=127.0.0.1:7445")
    after = content(folder)
    kept = {name for name in before if not name.startswith("ca/clusters")}
    assert {name: after[name] for name in kept} == {name: before[name] for name in kept}
    assert {peer.cluster for peer in config_of(folder, "reef").peers} == {"fjord", "mesa"}
    assert handshake(folder / "reef", folder / "mesa") is None
    line = '  - {cluster: "reef", url: "https://127.0.0.1:7445"}\n'
    assert (
        f"reef can already connect; when convenient, add it to the peers of fjord, mesa:\n{line}"
    ) in done.out
    ports = {config_of(folder, name).operator for name in ("fjord", "mesa", "reef")}
    assert len(ports) == 3


def test_the_printed_peer_entry_is_valid_configuration(capsys: Capture, folder: Path) -> None:
    init(capsys, folder, "fjord=127.0.0.1:7443")
    done = init(capsys, folder, "reef=127.0.0.1:7445")
    line = next(line for line in done.out.splitlines() if line.startswith("  - "))
    path = folder / "fjord" / "agent.yaml"
    text = path.read_text(encoding="utf-8")
    path.write_text(text.replace("peers: []\n", f"peers:\n{line}\n"), encoding="utf-8")
    assert config_of(folder, "fjord").peers == (Peer("reef", "https://127.0.0.1:7445"),)
    again = init(capsys, folder, "fjord=127.0.0.1:7443")
    assert "add it to the peers" not in again.out


def test_a_missing_peer_entry_is_reported_again_on_the_next_run(
    capsys: Capture, folder: Path
) -> None:
    init(capsys, folder, "fjord=127.0.0.1:7443")
    init(capsys, folder, "reef=127.0.0.1:7445")
    done = init(capsys, folder, "fjord=127.0.0.1:7443")
    assert "add it to the peers of fjord:" in done.out


def test_a_cluster_whose_directory_was_moved_away_remains_a_peer(
    capsys: Capture, folder: Path, tmp_path: Path
) -> None:
    init(capsys, folder, "fjord=fjord:7443", "mesa=mesa:7443")
    (folder / "fjord").rename(tmp_path / "away")
    done = init(capsys, folder, "reef=reef:7443")
    assert "add it to the peers of fjord, mesa:" in done.out
    assert {peer.cluster for peer in config_of(folder, "reef").peers} == {"fjord", "mesa"}
    assert not (folder / "fjord").exists()


@pytest.mark.parametrize("name", sorted(FILES - {"values.yaml"}))  # init recreates that one
def test_an_incomplete_cluster_directory_exits_2_and_changes_nothing(
    capsys: Capture, folder: Path, name: str
) -> None:
    init(capsys, folder, "fjord=fjord:7443")
    (folder / "fjord" / name).unlink()
    before = content(folder)
    done = init(capsys, folder, "fjord=fjord:7443", "mesa=mesa:7443")
    assert done.status == 2
    assert f"lacks {name}" in done.error
    assert content(folder) == before


@pytest.mark.parametrize("names", [["ca.key"], ["ca.crt"], ["ca.key", "ca.crt"]])
def test_a_missing_ca_file_exits_2_and_changes_nothing(
    capsys: Capture, folder: Path, names: list[str]
) -> None:
    init(capsys, folder, "fjord=fjord:7443")
    for name in names:
        (folder / "ca" / name).unlink()
    before = content(folder)
    done = init(capsys, folder, "mesa=mesa:7443")
    assert done.status == 2
    assert "restore" in done.error or "specify a readable PEM file" in done.error
    assert content(folder) == before


def test_an_existing_ca_is_reused(capsys: Capture, folder: Path) -> None:
    run(capsys, "pki", "init", folder / "ca", "--clusterset", "prod")
    before = (folder / "ca" / "ca.crt").read_bytes()
    assert init(capsys, folder, "fjord=fjord:7443").status == 0
    assert (folder / "fjord" / "ca.crt").read_bytes() == before


def test_a_directory_of_another_clusterset_is_rejected(capsys: Capture, folder: Path) -> None:
    init(capsys, folder, "fjord=fjord:7443")
    done = init(capsys, folder, "mesa=mesa:7443", clusterset="dev")
    assert done.status == 2
    assert "prod" in done.error
    assert not (folder / "mesa").exists()


@pytest.mark.parametrize(
    ("members", "what"),
    [
        (["fjord"], "has no address"),
        (["=a:1"], "not a DNS label"),
        (["Fjord=a:1"], "not a DNS label"),
        (["../x=a:1"], "not a DNS label"),
        (["ca=a:1"], "the CA directory"),
        ([f"{'a' * 64}=a:1"], "not a DNS label"),
        (["fjord=a"], "no host and port"),
        (["fjord=:1"], "no host and port"),
        (["fjord=a:0"], "port from 1 to"),
        (["fjord=a:65536"], "port"),
        (["fjord=a:x"], "port"),
        (["fjord=::1:7443"], "brackets"),
        (["fjord=unix:/x"], "port from 1 to"),
        (["fjord=a_b:1"], "not a valid host"),
        (["fjord=1.2.3:1"], "not a valid host"),
        (["fjord=[fe80::1%eth0]:1"], "zone"),
        (["fjord=a:1", "fjord=b:1"], "given twice"),
        (["fjord=a:1", "mesa=a:1"], "the same address"),
    ],
)
def test_invalid_cluster_options_are_rejected_before_anything_is_written(
    capsys: Capture, folder: Path, members: list[str], what: str
) -> None:
    done = init(capsys, folder, "good=good:1", *members)
    assert done.status == 2
    assert what in done.error
    assert not folder.exists()


@pytest.mark.parametrize("name", ["", "Prod", "a.b", "a" * 64])
def test_an_invalid_clusterset_name_is_rejected(capsys: Capture, folder: Path, name: str) -> None:
    done = init(capsys, folder, "fjord=a:1", clusterset=name)
    assert done.status == 2
    assert "not a DNS label" in done.error
    assert not folder.exists()


@pytest.mark.parametrize(
    ("member", "what"),
    [
        ("fjord=other:7443", "already exists with address fjord:7443"),
        ("mesa=fjord:7443", "the same address"),
    ],
)
def test_a_second_run_with_a_conflicting_address_is_rejected(
    capsys: Capture, folder: Path, member: str, what: str
) -> None:
    init(capsys, folder, "fjord=fjord:7443")
    before = content(folder)
    done = init(capsys, folder, member)
    assert done.status == 2
    assert what in done.error
    assert content(folder) == before


@pytest.mark.parametrize(
    "text",
    [
        "- a\n",
        "a: b\n",
        "{",
        "fjord: {}\n",
        "fjord: {address: 'x', operator_port: 1, health_port: 2}\n",
        "fjord: {address: 'x:1', operator_port: a, health_port: 2}\n",
        "fjord: {address: 'x:1', operator_port: 1, health_port: null}\n",
    ],
)
def test_a_corrupt_clusters_yaml_exits_2(capsys: Capture, folder: Path, text: str) -> None:
    init(capsys, folder, "fjord=fjord:7443")
    (folder / "ca" / "clusters.yaml").write_text(text, encoding="utf-8")
    done = init(capsys, folder, "mesa=mesa:7443")
    assert done.status == 2
    assert "clusters.yaml" in done.error


def test_a_directory_that_cannot_be_created_exits_2(capsys: Capture, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("", encoding="utf-8")
    done = init(capsys, tmp_path / "file" / "mesh", "fjord=fjord:7443")
    assert done.status == 2
    assert "cannot create the directory" in done.error


def test_an_unwritable_clusters_yaml_exits_2(capsys: Capture, folder: Path) -> None:
    run(capsys, "pki", "init", folder / "ca", "--clusterset", "prod")
    (folder / "ca" / "clusters.new").mkdir()
    done = init(capsys, folder, "fjord=fjord:7443")
    assert done.status == 2
    assert "cannot write" in done.error


@pytest.mark.parametrize("rules", [None, "*.log", "*.key\n!tls.key\n"])
def test_git_stages_the_values_but_no_key(capsys, tmp_path, rules):
    git = "git", "-C", tmp_path
    subprocess.run([*git, "init", "--quiet"], check=True)
    if rules is not None:
        (tmp_path / "prod/ca").mkdir(parents=True)
        (tmp_path / "prod/ca/.gitignore").write_text(rules)
    assert init(capsys, tmp_path / "prod", "east=east.example:7443").status == 0
    subprocess.run([*git, "add", "-A"], check=True)
    staged = subprocess.check_output([*git, "ls-files"], text=True).split()
    assert "prod/east/values.yaml" in staged
    assert not [name for name in staged if b"PRIVATE KEY" in (tmp_path / name).read_bytes()]


def test_a_machine_serves_metrics_only_on_loopback_and_has_the_default_stale_policy(capsys, folder):
    init(capsys, folder, "east=192.0.2.1:7443", "west=[2001:db8::1]:7443")
    for cluster in ("east", "west"):
        config = config_of(folder, cluster)
        assert (config.health.host, config.stale.policy) == ("127.0.0.1", "avoid")


@pytest.mark.parametrize(("host", "probes"), [("192.0.2.1", True), ("127.0.0.1", False)])
def test_a_machine_probes_unless_it_listens_only_on_loopback(capsys, folder, host, probes):
    init(capsys, folder, f"east={host}:7443")
    scope = ProbeSettings(config_of(folder, "east"), {}, None).scope()
    assert (not scope.disabled) == probes


@pytest.mark.parametrize("unreadable", ["ca", "fjord"])
def test_an_unreadable_directory_is_not_reported_as_lost(capsys, unreadable):
    """This happens after a first run with sudo."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        init(capsys, folder, "fjord=fjord.example:7443")
        for path in (folder, *folder.rglob("*")):
            path.chmod(0o777)
        (folder / unreadable).chmod(0)
        with unprivileged():
            done = init(capsys, folder, "fjord=fjord.example:7443", "mesa=mesa.example:7443")
        assert not (folder / "mesa").exists()
    assert done.status == 2
    assert f"{folder / unreadable}/" in done.err
    assert "Permission denied" in done.err


@pytest.mark.parametrize(("options", "values"), [((), True), (("--no-node-agents",), None)])
def test_new_values_enable_node_agents_unless_they_are_declined(capsys, folder, options, values):
    run(capsys, "init", folder, "--clusterset=prod", "--cluster=east=east.example:7443", *options)
    written = yaml.safe_load((folder / "east" / "values.yaml").read_text())
    assert written.get("nodeAgent", {}).get("enabled") is values
