"""``init --advertise``, and the address checks of ``join`` and ``doctor``."""

import json
from ipaddress import ip_network

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from replicator.cli import join
from replicator.cli.console import address_ranges
from replicator.cli.console.cluster_checks import check_addresses
from replicator.errors import UnreachableError
from tests.replicator.cli.command import run


def node(*cidrs, address="172.18.0.2", kind="InternalIP", override=None):
    return {
        "metadata": {"annotations": {"replicator.dev/address": override} if override else None},
        "spec": {"podCIDRs": list(cidrs)},
        "status": {"addresses": [{"type": kind, "address": address}]},
    }


def pod(address, **spec):
    return {"spec": spec, "status": {"podIPs": [{"ip": address}]}}


@pytest.fixture
def clusters(monkeypatch):
    """Maps a context to its Nodes and pods. None stands for a list that is forbidden."""
    found = {}

    def kubectl(context, _get, _raw, path, _timeout):
        items = found[context]["pods" in path]
        if items is None:
            raise UnreachableError("Forbidden")
        return json.dumps({"items": items})

    monkeypatch.setattr(address_ranges, "kubectl", kubectl)
    monkeypatch.setattr(join, "kubectl", lambda *_, **__: "")
    return found


@pytest.fixture
def init(capsys, tmp_path):
    def call(names, *options):
        members = [f"--cluster={name}={name}.example:7443" for name in names.split()]
        return run(capsys, "init", tmp_path, "--clusterset=prod", *members, *options)

    return call


@pytest.fixture
def run_join(clusters, capsys, tmp_path):
    def call(**objects):
        clusters.update({f"kind-{name}": objects[name] for name in objects})
        return run(capsys, "join", tmp_path, *(f"--context={name}=kind-{name}" for name in objects))

    return call


def source_of(folder):
    return yaml.safe_load((folder / "values.yaml").read_text())["config"].get("source")


def test_init_writes_the_advertise_mode_and_clusters_added_later_inherit_it(init, tmp_path):
    first = init("east west", "--advertise=nodes")
    assert "public_nodes" in first.out
    assert "replicator agent" not in first.out
    assert init("north").status == 0
    for name in ("east", "west", "north"):
        assert source_of(tmp_path / name) == {"advertise": "nodes"}


def test_init_keeps_an_existing_clusters_advertise_mode_and_says_how_to_switch(init, tmp_path):
    init("east")
    done = init("east west", "--advertise=nodes-external")
    assert "east still advertises pods; to switch, set config.source.advertise" in done.out
    assert source_of(tmp_path / "east") is None
    assert source_of(tmp_path / "west") == {"advertise": "nodes-external"}
    assert init("east west").status == 0
    mixed = init("north")
    assert (mixed.status, "--advertise" in mixed.error) == (2, True)
    assert not (tmp_path / "north").exists()


@pytest.mark.parametrize(
    ("mode", "probes"), [("nodes", None), ("nodes-external", {"interval": "4s"})]
)
def test_init_slows_the_probes_only_for_external_addresses(init, tmp_path, mode, probes):
    init("east", f"--advertise={mode}")
    init("west")
    for name in ("east", "west"):
        config = yaml.safe_load((tmp_path / name / "values.yaml").read_text())["config"]
        assert config.get("probes") == probes


def test_init_rejects_an_unknown_mode_before_writing(init, tmp_path):
    done = init("east", "--advertise=node")
    assert (done.status, "nodes-external" in done.err, list(tmp_path.iterdir())) == (2, True, [])


KIND = [node("10.244.0.0/24")], [pod("10.244.0.5")]
OTHER_NODE = [node("10.244.0.0/24", address="172.18.0.3")], []
HOST_POD = pod("172.18.0.2", hostNetwork=True)
EXTERNAL = [node(address="203.0.113.1", kind="ExternalIP")], []


@pytest.mark.parametrize(
    ("mode", "east", "west", "expected"),
    [
        ("pods", KIND, KIND, "pod CIDRs of east and west overlap (10.244.0.0/24)"),
        ("pods", KIND, ([node("10.245.0.0/24")], [pod("10.245.0.5")]), ""),
        ("pods", ([node("fd00::/56")], []), ([node("fd00:0:0:1::/64")], []), "fd00:0:0:1::/64"),
        ("pods", ([node()], [pod("10.0.0.5")]), ([node()], [pod("10.0.0.9")]), "appear to overlap"),
        ("pods", ([node()], [pod("fd00::5")]), ([node()], [pod("fd00::9")]), "appear to overlap"),
        ("pods", ([node()], [HOST_POD]), ([node()], [HOST_POD]), ""),
        ("pods", KIND, ([node("10.244.0.0/24")], [pod("10.9.0.1")]), ""),
        ("pods", KIND, (None, [pod("10.244.0.9")]), "appear to overlap"),
        ("pods", KIND, (None, None), "west were not fully checked"),
        ("nodes", KIND, OTHER_NODE, ""),
        ("nodes", KIND, KIND, "node addresses of east and west collide"),
        ("nodes", KIND, ([node(address="10.244.0.7")], []), "10.244.0.7"),
        ("nodes", ([node(override="100.64.0.1")], []), ([node(override="100.64.0.2")], []), ""),
        ("nodes-external", KIND, KIND, ""),
        ("nodes-external", EXTERNAL, EXTERNAL, "203.0.113.1"),
    ],
)
def test_join_warns_if_the_advertised_addresses_of_two_clusters_overlap(
    init, run_join, mode, east, west, expected
):
    init("east west", f"--advertise={mode}")
    done = run_join(east=east, west=west)
    assert (done.status, bool(done.err)) == (0, bool(expected))
    assert expected in done.err
    if "overlap " in done.err or "collide" in done.err:
        assert "config.source.advertise" in done.err


def test_join_warns_if_a_clusters_addresses_overlap_those_of_one_joined_earlier(init, run_join):
    init("east west")
    assert run_join(east=KIND).err == ""
    assert "east and west overlap" in run_join(west=KIND).err


@pytest.mark.parametrize(
    ("east", "expected"),
    [
        (KIND, [("addresses_overlap", 1, "west")]),
        (([node("10.244.0.0/24")], [pod("10.9.0.1")]), []),
        ((None, None), [("setup_unchecked", 0, None)]),
    ],
)
def test_doctor_fails_on_remote_addresses_inside_a_pod_cidr_in_use(clusters, east, expected):
    clusters["east"] = east
    published = {"east": "10.244.0.5", "west": "10.244.0.77", "north": "172.18.0.4"}
    items = [{"tag": f"{name}:1", "address": address} for name, address in published.items()]
    found = list(check_addresses("east", "east", items))
    assert [(one.code, one.exit_status, one.about) for one in found] == expected
    assert all("source.advertise" in one.cure for one in found if one.exit_status)


CIDRS = st.lists(st.builds("10.0.0.{}/{}".format, st.integers(0, 255), st.integers(25, 32)))


@given(CIDRS, CIDRS)
def test_overlaps_equal_the_intersection_of_the_address_sets(ours, theirs):
    def addresses(texts):
        return {address for text in texts for address in ip_network(text, strict=False)}

    assert addresses(address_ranges.overlaps(ours, theirs)) == addresses(ours) & addresses(theirs)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig"])
def test_the_mode_is_inherited_from_files_that_were_saved_on_windows(init, tmp_path, encoding):
    init("east", "--advertise=nodes")
    for path in (tmp_path / "east" / "values.yaml", *tmp_path.glob("*.yaml")):
        path.write_text(path.read_text(), encoding=encoding, newline="\r\n")
    assert init("west").status == 0
    assert source_of(tmp_path / "west") == {"advertise": "nodes"}
