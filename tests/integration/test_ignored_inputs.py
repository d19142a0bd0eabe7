"""Running agents apply keys, address ranges and files, or warn that they have no effect."""

import hashlib
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from clusters.model import ServiceKey
from replicator.gossip.protocol.revocation import fingerprint
from replicator.reports.diagnosis.findings import assess, exit_status
from testbed.virtual.agent_harness import manifest
from tests.support.slow_cases import slow_after_first

PODS = ["100.64.3.1", "198.19.3.1", "240.10.3.1"]


def findings(agents, cluster):
    return "\n".join(map(str, assess(agents[cluster].views.status())))


async def test_reserved_pod_ranges_are_imported_only_where_networks_lists_them(agents):
    agents.export("mesa", *PODS, "255.255.255.255")
    await agents.start("mesa")
    await agents.start("tundra")
    agents.settings = {"networks": {"mesa": ["100.64.0.0/10", "198.19.0.0/16", "240.0.0.0/4"]}}
    await agents.start("fjord")
    await agents.until(lambda: agents.written("fjord") and agents.written("tundra"))
    assert agents.written("fjord") == {"mesa": PODS}
    assert agents.written("tundra") == {"mesa": PODS[:1]}
    assert "not imported" not in findings(agents, "fjord")
    assert "from mesa: '198.19.3.1' of shop/cart, '240.10.3.1'" in findings(agents, "tundra")
    assert "not export '255.255.255.255' of shop/cart (broadcast)" in findings(agents, "mesa")
    assert agents["mesa"].agent.replica.own.index.count(ServiceKey("shop", "cart")) == (3, 3)
    agents.export("mesa", PODS[0])
    await agents.until(lambda: "not imported" not in findings(agents, "tundra"))
    assert "not export" not in findings(agents, "mesa")


@pytest.mark.parametrize("form", slow_after_first(["key", "certificate", "short certificate"]))
async def test_a_key_can_be_revoked_by_its_key_id_or_its_certificate_fingerprint(agents, form):
    agents.export("mesa", "10.1.0.1")
    await agents.start_all()
    await agents.wait_replicated("mesa", "10.1.0.1")
    credentials, fjord = agents["mesa"].tls.credentials, agents["fjord"]
    key, legacy = (
        fingerprint(credentials.chain[0]),
        hashlib.sha256(credentials.chain_der[0]).hexdigest(),
    )
    explained = await agents.query("fjord", "explain", "shop", "cart", "10.1.0.1")
    assert f"signed with key {key}" in str(explained)
    entry = {"key": key, "certificate": legacy[:32], "short certificate": legacy[:16]}[form]
    fjord.tls._settings = lambda: replace(fjord.config.tls, refused=(entry,))
    fjord.tls.check()
    agents.export("mesa", "10.1.0.2")
    await agents.until(lambda: "the key of mesa is revoked" in findings(agents, "fjord"))
    await agents.until(lambda: agents.written("tundra") == {"mesa": ["10.1.0.2"]})
    assert "10.1.0.2" not in agents.written("fjord").get("mesa", [])
    assert "matches no known" not in findings(agents, "fjord")
    assert (f"with the key ID {key}" in findings(agents, "fjord")) == (form != "key")


async def test_unmatched_names_and_unread_files_are_warnings_in_status_and_log(agents):
    agents.settings = {"networks": {"msea": []}, "tls": {"refused": ["ab" * 16]}}
    (agents.folder / "fjord/source/cart.yaml.txt").write_text(manifest("10.1.0.1"))
    (agents.folder / "fjord/source/pay.yaml").write_text(
        "kind: Service\nmetadata: {name: pay, annotations: {replicator.dev/globl: 'true'}}"
    )
    codes = ["unmatched_setting", "unmatched_setting", "file_ignored", "annotation_ignored"]
    with capture_logs() as log:
        fjord = await agents.start("fjord")
        await agents.until(lambda: any(line["event"] == codes[-1] for line in log))
    assert [line["event"] for line in log if line["event"] in codes] == codes
    found = [one for one in assess(fjord.views.status()) if one.code in codes]
    assert (len(found), exit_status(found)) == (4, 0)
    assert str(found[3]).endswith("is unknown; rename it to replicator.dev/global")
    assert str(found[0]) == "networks: msea matches no known cluster; did you mean mesa?"
