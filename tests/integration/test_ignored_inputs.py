"""Running agents apply keys, address ranges and files, or warn that they have no effect."""

import hashlib
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from clusters.model import ServiceKey
from replicator.api.findings import assess, exit_status
from replicator.protocol.revocation import fingerprint
from tests.integration.world import HurriedClock, manifest

PODS = ["100.64.3.1", "198.19.3.1", "240.10.3.1"]


def findings(world, cluster):
    return "\n".join(map(str, assess(world[cluster].views.status())))


async def test_reserved_pod_ranges_are_imported_only_where_networks_lists_them(world):
    world.write("mesa", *PODS, "255.255.255.255")
    await world.start("mesa")
    await world.start("tundra")
    world.settings = {"networks": {"mesa": ["100.64.0.0/10", "198.19.0.0/16", "240.0.0.0/4"]}}
    await world.start("fjord")
    await world.until(lambda: world.written("fjord") and world.written("tundra"))
    assert world.written("fjord") == {"mesa": PODS}
    assert world.written("tundra") == {"mesa": PODS[:1]}
    assert "not imported" not in findings(world, "fjord")
    assert "from mesa: '198.19.3.1' of shop/cart, '240.10.3.1'" in findings(world, "tundra")
    assert "not export '255.255.255.255' of shop/cart (broadcast)" in findings(world, "mesa")
    assert world["mesa"].agent.replica.own.index.count(ServiceKey("shop", "cart")) == (3, 3)
    world.write("mesa", PODS[0])
    await world.until(lambda: "not imported" not in findings(world, "tundra"))
    assert "not export" not in findings(world, "mesa")


@pytest.mark.parametrize("form", ["key", "certificate", "short certificate"])
async def test_every_displayed_form_of_a_key_id_revokes(world, form):
    world.write("mesa", "10.1.0.1")
    await world.start_all()
    await world.everybody_sees("mesa", "10.1.0.1")
    credentials, fjord = world["mesa"].tls.credentials, world["fjord"]
    key, legacy = (
        fingerprint(credentials.chain[0]),
        hashlib.sha256(credentials.chain_der[0]).hexdigest(),
    )
    explained = await world.ask("fjord", "explain", "shop", "cart", "10.1.0.1")
    assert f"signed with key {key}" in str(explained)
    entry = {"key": key, "certificate": legacy[:32], "short certificate": legacy[:16]}[form]
    fjord.tls._settings = lambda: replace(fjord.config.tls, refused=(entry,))
    fjord.tls.check()
    world.write("mesa", "10.1.0.2")
    await world.until(lambda: "the key of mesa is revoked" in findings(world, "fjord"))
    await world.until(lambda: world.written("tundra") == {"mesa": ["10.1.0.2"]})
    assert "10.1.0.2" not in world.written("fjord").get("mesa", [])
    assert "matches no known" not in findings(world, "fjord")
    assert (f"with the key ID {key}" in findings(world, "fjord")) == (form != "key")


async def test_unmatched_names_and_unread_files_are_warnings_in_status_and_log(world):
    world.clock = HurriedClock(30)
    world.settings = {"networks": {"msea": []}, "tls": {"refused": ["ab" * 16]}}
    (world.folder / "fjord/source/cart.yaml.txt").write_text(manifest("10.1.0.1"))
    (world.folder / "fjord/source/pay.yaml").write_text(
        "kind: Service\nmetadata: {name: pay, annotations: {replicator.dev/globl: 'true'}}"
    )
    codes = ["unmatched_setting", "unmatched_setting", "file_ignored", "annotation_ignored"]
    with capture_logs() as log:
        fjord = await world.start("fjord")
        await world.until(lambda: any(line["event"] == codes[-1] for line in log))
    assert [line["event"] for line in log if line["event"] in codes] == codes
    found = [one for one in assess(fjord.views.status()) if one.code in codes]
    assert (len(found), exit_status(found)) == (4, 0)
    assert str(found[3]).endswith("is unknown; rename it to replicator.dev/global")
    assert str(found[0]) == "networks: msea matches no known cluster; did you mean mesa?"
