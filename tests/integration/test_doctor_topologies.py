"""``doctor`` with relayed clusters, and with paths that are dark in one direction."""

import pytest

from replicator.gossip.replication import topology
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import healthy_clusterset
from tests.integration.diagnoses import blamed, causes_at


@pytest.mark.parametrize("lost", ["hub", "west"])
@in_virtual_time
async def test_a_cluster_behind_a_hub_is_unchecked_until_it_is_lost(folder, capsys, lost):
    async with AgentHarness(folder, ("hub", "east", "west"), capsys, probes=True) as agents:
        agents.unlisted = {"east", "west"}  # They dial only the hub, which dials nobody.
        await agents.settle()
        done = await agents.command("doctor", at="east")
        assert done.status == 0, done.out
        assert "only relays connect them to this cluster: west" in done.out
        assert "healthy in east, hub." in done.out
        await agents.kill(lost)
        await agents.clock.sleep(6)
        for name in agents.running:
            assert (await agents.command("doctor", at=name)).status == 1


@pytest.mark.slow
@in_virtual_time
async def test_a_healthy_overlay_exits_0_and_names_what_is_unchecked(folder, capsys, monkeypatch):
    for name, value in {"MESH_CLUSTERS": 2, "NEAR": 0, "FAR": 0}.items():
        monkeypatch.setattr(topology, name, value)
    async with healthy_clusterset(folder, capsys, [f"c{number}" for number in range(6)]) as agents:
        results = [await agents.command("doctor", at=name) for name in agents.names]
    assert all(done.status == 0 for done in results)
    assert any("not checked" in done.out for done in results)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "in_oslo", "dies"),
    [
        ("oslo lima", "ledger web", True),
        ("oslo lima rome", "ledger", True),
        ("oslo lima", "ledger", False),
    ],
    ids=["another-service-answers", "another-cluster-agrees", "both-directions-are-dark"],
)
@in_virtual_time
async def test_a_dark_path_explains_a_service_at_its_source_only_without_other_evidence(
    folder, capsys, names, in_oslo, dies
):
    async with AgentHarness(folder, names.split(), capsys, probes=True) as agents:
        for service in in_oslo.split():
            agents.deploy("oslo", service)
        agents.deploy("oslo", "sql", port=3306)  # It prevents a verdict on all of oslo.
        for service in ("web", "pay"):
            agents.deploy("lima", service)
        await agents.settle()
        agents.faults.drop(lambda source, pod: pod.service == "ledger" and source != "oslo")
        await agents.clock.sleep(15)
        agents.faults.drop(lambda source, pod: (source, pod.cluster) == ("oslo", "lima"))
        await agents.clock.sleep(15)
        causes = await causes_at(agents, "lima")
    at_oslo = [cause for cause in causes if cause["clusters"] == ["oslo"]]
    assert ["lima" in cause["seen_in"] for cause in at_oslo] == [True] * dies, blamed(causes)
    assert ("cluster_unreachable", "path", "lima", "oslo") in blamed(causes)
