"""Clusters that are copied, rebuilt and added. The third control plane plays the new one."""

import asyncio
import shutil
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio
import yaml

from replicator.cli.main import main
from testbed.agent_programs import change_config
from testbed.kube.ports import free_ports
from testbed.objects import SERVICE_LABEL, SLICES, imported, readiness

from .cluster import Cluster, start_mesh

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(600),
]
LOCAL, REAL, COPY = "10.20.0.1", "10.40.0.1", "10.60.0.1"


@pytest_asyncio.fixture(loop_scope="session")
async def own_clusters(programs, crds, tmp_path):
    async with AsyncExitStack() as stack:
        mesh = await start_mesh(stack, programs, crds, tmp_path, "fjord", "mesa", "tundra")
        yield [
            Cluster(mesh.planes[one], mesh.agents[one], tmp_path / "agents") for one in mesh.planes
        ]


def settings(cluster):
    return yaml.safe_load(cluster.config.read_text())


async def delete_pod(cluster):
    await cluster.agent.kill()
    shutil.rmtree(cluster.config.parent / settings(cluster)["state"])


@pytest.mark.covers("PM36")
async def test_a_restored_copy_stays_refused_by_a_new_pod_until_it_is_admitted(own_clusters):
    fjord, mesa, copy = own_clusters
    await delete_pod(copy)
    await fjord.decide("forget", "tundra", "--yes")
    for cluster, address in (fjord, LOCAL), (mesa, REAL), (copy, COPY):
        await cluster.deploy("cart", address, affinity="none")
    await fjord.routes("cart", LOCAL, REAL)
    for file in ("tls.crt", "tls.key"):
        shutil.copy(mesa.config.with_name(file), copy.config.parent)
    elsewhere = f"127.0.0.1:{free_ports(1)[0]}"
    peers = [one for one in settings(mesa)["peers"] if one["cluster"] == "fjord"]
    change_config(copy.config, {"cluster": "mesa", "peers": peers, "listen": elsewhere})

    await mesa.agent.stop()
    await delete_pod(fjord)
    fjord.agent.launch()
    copy.agent.launch()
    advice = "replicator forget mesa", "replicator admit mesa"
    assert await fjord.doctor("refuses a cluster that calls itself mesa", *advice) != 0
    await fjord.routes("cart", LOCAL, REAL)

    await mesa.agent.start()
    await mesa.start_pod("cart", 1, "10.40.0.2")
    await fjord.routes("cart", LOCAL, REAL, "10.40.0.2")
    assert await fjord.doctor("refuses a cluster that calls itself mesa", *advice) == 1

    await mesa.agent.stop()
    await fjord.agent.wait_ready()
    await fjord.decide("forget", "mesa", "--yes")
    await fjord.decide("admit", "mesa")
    await fjord.routes("cart", LOCAL, COPY)
    await fjord.doctor("fjord", without=["refuses"])


async def test_an_admitted_cluster_joins_at_weight_zero_and_is_never_ready(own_clusters):
    fjord, _, green = own_clusters
    await delete_pod(green)
    await fjord.decide("forget", "tundra", "--yes")
    await fjord.deploy("cart", LOCAL, affinity="none")
    await green.deploy("cart", COPY, affinity="none")
    assert "replicator admit green" in await fjord.decide("weight", "green", "0", exits=2)
    assert "it is new here" in await fjord.decide("admit", "green")
    assert "did you mean green?" in await fjord.decide("weight", "gren", "0", exits=2)
    assert "could not check" not in await fjord.decide("weight", "green", "0")

    mesh = green.config.parents[1]
    issue = ["pki", "issue", str(mesh / "green"), f"--ca={mesh / 'ca'}", "--cluster=green"]
    assert await asyncio.to_thread(main, [*issue, "--host=127.0.0.1"]) == 0
    shutil.copytree(mesh / "green", green.config.parent, dirs_exist_ok=True)
    change_config(green.config, {"cluster": "green"})
    green.agent.launch()
    query = imported(SERVICE_LABEL, "cart", "green")
    first = await fjord.api.wait_for(SLICES, bool, what="green has a slice", query=query)
    assert (readiness(first), first[0]["metadata"]["generation"]) == ({COPY: False}, 1)
    await fjord.decide("weight", "green", "100")
    await fjord.routes("cart", LOCAL, COPY)
