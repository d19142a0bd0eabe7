"""The file commands on each other's output, and on files that hold less than a snapshot."""

import json

import pytest

from replicator.gossip.origins.decisions import FORGOTTEN, MEMBER, Subject
from testbed.virtual.agent_harness import manifest
from tests.compat.agents import FIXTURES
from tests.compat.releases import RELEASES
from tests.replicator.cli.command import run
from tests.replicator.reports.api.signed_snapshots import STAMP, SignedClusterset
from tests.support.decisions import decision

FLEET = SignedClusterset()


@pytest.fixture
def save(tmp_path):
    def write(content):
        path = tmp_path / f"{len([*tmp_path.iterdir()])}.txt"
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    return write


@pytest.fixture
def verify(capsys, save):
    bundle = save(FLEET.bundle().decode())
    return lambda file: run(capsys, "snapshot", "verify", file, "--trust-bundle", bundle)


@pytest.fixture
def encode(capsys, save):
    def write(at, *addresses):
        source = save(manifest(*addresses))
        return save(run(capsys, "encode", source, "--cluster", "mesa", "--at", at).out)

    return write


def addresses_of_mesa(done):
    return [item["address"] for item in done.document["items"] if item["tag"].startswith("mesa:")]


@pytest.mark.parametrize("form", ["json", "yaml"])
@pytest.mark.parametrize("inputs", ["snapshot", "encoded", "snapshot encoded"])
def test_every_file_command_reads_the_output_of_merge(inputs, form, capsys, save, encode, verify):
    files = {"snapshot": save(FLEET.taken_now())}
    files["encoded"] = encode(STAMP + 99, "10.40.0.1")
    first = run(capsys, "snapshot", "merge", *map(files.get, inputs.split()), "-o", form)
    merged = save(first.out)
    assert run(capsys, "snapshot", "merge", merged, merged, "-o", form).out == first.out
    assert "10.40.0.1" in run(capsys, "snapshot", "show", merged, "-o", "wide").out
    assert "10.40.0.1" in run(capsys, "plan", merged, "--cluster", "visitor").out
    assert "same state" in run(capsys, "diff", merged, files[inputs.split()[0]]).out
    verified = verify(merged)
    is_signed = inputs == "snapshot"
    assert verified.status == (0 if is_signed else 2)
    assert is_signed or "snapshot show" in verified.err


@pytest.mark.parametrize("release", RELEASES)
def test_the_merge_of_an_earlier_releases_snapshot_verifies(release, capsys, save):
    merged = save(run(capsys, "snapshot", "merge", FIXTURES / release / "snapshot.json").out)
    bundle = FIXTURES / release / "ca.crt"
    assert run(capsys, "snapshot", "verify", merged, "--trust-bundle", bundle).status == 0


@pytest.mark.parametrize(("at", "kept"), [(STAMP + 2, "10.40.0.1"), (STAMP + 3, "10.40.0.2")])
def test_encoded_endpoints_replace_a_snapshots_only_if_newer(at, kept, capsys, save, encode):
    files = save(FLEET.document()), encode(at, "10.40.0.2")
    for order in (files, files[::-1]):
        done = run(capsys, "snapshot", "merge", *order)
        assert addresses_of_mesa(done) == [kept]
        assert "the endpoints of mesa in " in done.error


@pytest.mark.parametrize(("at", "kept"), [(9, []), (10, ["10.40.0.1"])])
def test_a_loose_entry_survives_only_if_newer_than_its_clusters_copy(
    at, kept, capsys, save, encode
):
    loose = save({"items": json.loads(encode(at, "10.40.0.1").read_text())["items"]})
    assert addresses_of_mesa(run(capsys, "snapshot", "merge", loose, encode(9))) == kept


def test_diff_of_a_snapshot_and_encoded_endpoints_says_that_it_is_partial(capsys, save, encode):
    files = save(FLEET.document()), encode(1, "10.40.0.1")
    done = run(capsys, "diff", *files)
    assert "same state" not in done.out
    assert done.error.startswith("only endpoints of mesa are compared")
    assert run(capsys, "diff", *files, "-o", "json").document["complete"] is False


def test_encode_of_its_own_output_names_the_commands_that_read_it(capsys, encode):
    assert "snapshot show" in run(capsys, "encode", encode(1), "--cluster", "mesa").error


def test_merge_drops_the_loose_entries_of_a_forgotten_cluster(capsys, save, encode):
    made = decision(MEMBER, Subject("mesa"), FORGOTTEN)
    entries = [(made.element("tundra"), STAMP, 0, made.value)]
    snapshot = save(SignedClusterset().restated("tundra", entries))
    loose = save({"items": json.loads(encode(STAMP + 99, "10.40.0.2").read_text())["items"]})
    done = run(capsys, "snapshot", "merge", loose, snapshot)
    assert done.status == 0
    assert "10.40.0." not in done.out


def test_merge_rejects_snapshots_of_different_clustersets(capsys, save):
    document = FLEET.document()
    done = run(capsys, "snapshot", "merge", save(document), save(document | {"clusterset": "b"}))
    assert done.status == 2
    assert "different clustersets" in done.error


@pytest.mark.parametrize("command", ["show", "verify", "merge"])
def test_kubernetes_objects_get_an_error_that_names_encode(command, capsys, save, verify):
    file = save(manifest("10.1.0.1"))
    done = verify(file) if command == "verify" else run(capsys, "snapshot", command, file)
    assert "replicator encode" in done.error


def test_a_snapshot_from_another_ca_never_verifies(capsys, save, verify):
    foreign = save(SignedClusterset().taken_now())
    assert verify(save(FLEET.taken_now())).status == 0
    assert verify(foreign).status == 1
    unchecked = run(capsys, "snapshot", "verify", foreign)
    assert (unchecked.status, unchecked.out, "--trust-bundle" in unchecked.err) == (2, "", True)


@pytest.mark.parametrize(("kept", "problem"), [((), "no signed state"), (("tundra",), "of mesa")])
def test_verify_fails_without_the_exporting_clusters_state(kept, problem, save, verify):
    document = FLEET.document() | {"entries": [], "items": []}
    document["origins"] = [row for row in document["origins"] if row["cluster"] in kept]
    done = verify(save(document))
    assert done.status == 1
    assert problem in done.err


@pytest.mark.parametrize(
    ("content", "options", "warning"),
    [
        ("", (), "no Kubernetes objects"),
        ("# nothing\n---\n", (), "no Kubernetes objects"),
        ("\n", ("--events",), "no watch events"),
    ],
)
def test_encode_warns_about_a_file_without_objects(content, options, warning, capsys, save):
    done = run(capsys, "encode", save(content), "--cluster", "mesa", *options)
    assert (done.status, done.document["items"]) == (0, [])
    assert warning in done.err
