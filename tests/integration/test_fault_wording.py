"""``explain`` does not repeat a probe fault, and words it as ``doctor`` does."""

import re

import pytest

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time

FAILED_PROBES = re.compile(r"fails? probes|probes fail")


async def outputs_after_dropping(nodes, folder, capsys, services="ledger"):
    """Return the failing addresses, and what ``explain shop/ledger`` and ``doctor`` print."""
    async with AgentHarness(folder, ("east", "west"), capsys, probes=True) as agents:
        agents.deploy_everywhere("cart", "pay")
        agents.deploy("west", "ledger")
        await agents.settle()
        place = {"cluster": "west", "service": services, "node": nodes}
        agents.faults.drop_pods(**place)
        await agents.clock.sleep(60)
        explain = await agents.command("explain", "shop/ledger", at="east")
        doctor = await agents.command("doctor", at="east")
        addresses = [pod.address for pod in agents.clusters.pods.values() if pod.is_in(place)]
        return addresses, explain.out, doctor.out


@pytest.mark.slow
@pytest.mark.parametrize("nodes", ["b1", "a1 b1"])
@in_virtual_time
async def test_dead_pods_are_a_routes_reason_and_one_warning(nodes, tmp_path_factory, capsys):
    folder = tmp_path_factory.mktemp("w")  # Short enough for Unix sockets.
    addresses, explain, doctor = await outputs_after_dropping(nodes, folder, capsys)

    assert len(FAILED_PROBES.findall(explain)) == 2, explain
    assert "New connections go to west because west has endpoints that fail probes" in explain
    assert explain.count("written here as not ready") == 1
    assert f"Addresses: {', '.join(addresses)}." in explain

    fault = f"some endpoints of shop/ledger fail probes ({', '.join(addresses)})"
    cure = next(line.strip() for line in doctor.splitlines() if "check that" in line)
    assert f"cluster west: {fault}" in doctor
    assert f"Warning: cluster west: {fault}" in explain
    assert cure in explain


@pytest.mark.parametrize(
    ("nodes", "fault"),
    [("a1 b1", "nodes a1, b1 of west are unreachable"), ("b1 b2", "zone b of west is unreachable")],
    ids=["nodes", "zone"],
)
@in_virtual_time
async def test_dead_nodes_and_zones_are_stated_as_often_as_dead_pods(
    nodes, fault, tmp_path_factory, capsys
):
    folder = tmp_path_factory.mktemp("w")
    _, explain, _ = await outputs_after_dropping(nodes, folder, capsys, "cart pay ledger")

    assert explain.count("unreachable") == explain.count(fault) == 2, explain
    assert f"New connections go to west because {fault}" in explain
    assert explain.count("written here as not ready") == 1
    assert re.search(r"not ready .*: see the route\. Addresses: [\d.]+, [\d.]+\.\n", explain)
