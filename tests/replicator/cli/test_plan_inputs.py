"""``replicator plan`` with input that describes the clusterset only in part."""

import pytest

from tests.clusters.makers import entry, object_of, slice_of
from tests.replicator.cli.offline import run_both
from tests.replicator.cli.plan_inputs import DECLARED, document, item, mcs, snapshot_entries, write


def addresses(objects):
    return sorted(row["addresses"][0] for one in objects for row in one.get("endpoints", ()))


def test_opt_in_addresses_of_a_snapshot_are_planned_if_networks_lists_them(tmp_path, capsys):
    snapshot = snapshot_entries(mesa=DECLARED) | {"items": []}
    snapshot["entries"][1]["element"][4] = "198.18.0.5"
    path = write(tmp_path, "s.json", snapshot)
    settings = {"clusterset": "set", "cluster": "fjord", "networks": {"mesa": ["198.18.0.0/16"]}}
    config = write(tmp_path, "c.yaml", settings)
    assert addresses(mcs(capsys, path, "--config", config)["items"]) == ["198.18.0.5"]
    out, err = run_both(capsys, "plan", path, "--cluster", "fjord")
    assert "198.18.0.5" not in out
    assert "only where `networks` lists 198.18.0.0/15" in err


@pytest.mark.parametrize("sources", [[], [slice_of("cart-1", entry("10.40.1.5"))]])
def test_local_slices_are_deleted_only_if_the_input_describes_the_local_cluster(
    sources, tmp_path, capsys
):
    both = write(tmp_path, "both.json", document(item(4), item(5, "fjord")))
    objects = mcs(capsys, both)["items"] + sources
    existing = write(tmp_path, "have.json", {"kind": "List", "items": objects})
    remote = write(tmp_path, "mesa.json", document(item(4)))
    unchanged = {"creates": [], "updates": [], "deletes": []}
    assert mcs(capsys, remote, "--existing", existing) == unchanged
    empty = write(tmp_path, "fjord.json", {"cluster": "fjord", "items": []})
    assert addresses(mcs(capsys, remote, empty, "--existing", existing)["deletes"]) == ["10.40.1.5"]


def test_mcs_mode_plans_both_encoded_remote_endpoints_and_those_of_a_local_export(tmp_path, capsys):
    export = object_of("ServiceExport", "cart")
    export["apiVersion"] = "multicluster.x-k8s.io/v1beta1"
    service = object_of("Service", "cart", spec={"selector": {"app": "cart"}, **DECLARED})
    objects = [service, export, slice_of("cart-1", entry("10.20.1.4"))]
    objects[0]["metadata"]["creationTimestamp"] = "2025-01-01T00:00:00Z"
    existing = write(tmp_path, "have.json", {"kind": "List", "items": objects})
    writes = mcs(capsys, write(tmp_path, "e.json", document(item(4))), "--existing", existing)
    assert addresses(writes["creates"]) == ["10.20.1.4", "10.40.1.4"]


def test_a_local_endpoint_in_a_reserved_range_is_planned_without_a_networks_entry(tmp_path, capsys):
    path = write(tmp_path, "e.json", document(item(4, "fjord") | {"address": "198.18.0.5"}))
    assert addresses(mcs(capsys, path)["items"]) == ["198.18.0.5"]


def test_endpoints_from_encode_output_and_another_clusters_snapshot_are_both_planned(
    tmp_path, capsys
):
    snapshot = write(tmp_path, "s.json", snapshot_entries(mesa=DECLARED))
    encoded = write(tmp_path, "e.json", document(item(9, "tundra")) | {"cluster": "tundra"})
    alone = addresses(mcs(capsys, snapshot)["items"])
    assert addresses(mcs(capsys, snapshot, encoded)["items"]) == sorted([*alone, "10.40.1.9"])


def test_mixed_named_and_unnamed_ports_get_a_warning(tmp_path, capsys):
    unnamed = item(5, "tundra")
    unnamed["ports"][0]["name"] = ""
    path = write(tmp_path, "e.json", document(item(4), unnamed))
    _, err = run_both(capsys, "plan", path, "--cluster", "fjord", "--mode", "mcs")
    assert "shop/cart: an import cannot mix named and unnamed ports" in err
