"""A peer tells a cluster from its copy, even after the peer's pods are replaced."""

import asyncio
import shutil
from contextlib import asynccontextmanager
from uuid import NAMESPACE_DNS, uuid5

import pytest

from clusters.errors import ClusterError
from replicator.daemon.surroundings import Surroundings
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.memory_config_map import MemoryConfigMap

REAL, COPY = "10.40.1.4", "10.41.1.4"


async def delete_pod(agents, name):
    if name in agents.running:
        await agents.kill(name)
    shutil.rmtree(agents.folder / name / "state", ignore_errors=True)


async def start_mesa(agents, address):
    """Replace mesa's agent with that of the real cluster or of the copy."""
    await delete_pod(agents, "mesa")
    (agents.folder / "mesa/source/.replicator-uid").write_text(f"{uuid5(NAMESPACE_DNS, address)}\n")
    agents.export("mesa", address)
    await agents.start("mesa")
    await asyncio.sleep(12)


async def readmit_mesa(agents, at):
    await agents.decide(at, "member", "mesa", "forgotten")
    await agents.decide(at, "member", "mesa", "admitted")


def refusals(agents):
    findings = agents["fjord"].views.status()["problems"]
    return [one for one in findings if one["code"] == "cluster_id_conflict"]


@asynccontextmanager
async def running(folder, *others, checkpoint=None):
    """Fjord has a checkpoint. It cannot dial mesa, as if mesa had another address."""
    checkpoint = checkpoint or MemoryConfigMap("state")

    def open_checkpoint(config, _):
        return checkpoint.client() if config.cluster == "fjord" else None

    async with AgentHarness(folder, ("fjord", "mesa", *others)) as agents:
        agents.surroundings = Surroundings(open_checkpoint=open_checkpoint)
        agents.unlisted = {"mesa"}
        for name in ("fjord", *others):
            await agents.start(name)
        await start_mesa(agents, REAL)
        assert agents.written("fjord") == {"mesa": [REAL]}
        yield agents


@pytest.mark.parametrize("readmitted", [False, pytest.param(True, marks=pytest.mark.slow)])
@in_virtual_time
async def test_a_copy_that_calls_a_new_pod_first_is_refused(tmp_path, readmitted):
    async with running(tmp_path) as agents:
        if readmitted:
            await readmit_mesa(agents, "fjord")
            await start_mesa(agents, REAL)
        await agents.kill("mesa")
        for _ in range(2):
            await delete_pod(agents, "fjord")
            await agents.start("fjord")
            await asyncio.sleep(1)
        await start_mesa(agents, COPY)
        assert agents.written("fjord") == {"mesa": [REAL]}
        await start_mesa(agents, REAL)
        assert agents["fjord"].agent.links.connected("mesa")


@in_virtual_time
async def test_a_copy_that_calls_before_the_checkpoint_is_read_gets_no_traffic(tmp_path):
    checkpoint = MemoryConfigMap("state")
    async with running(tmp_path, checkpoint=checkpoint) as agents:
        await agents.kill("mesa")
        await delete_pod(agents, "fjord")
        checkpoint.read_error = ClusterError("etcd timed out")
        await agents.start("fjord")
        await start_mesa(agents, COPY)
        checkpoint.read_error = None
        await asyncio.sleep(5)
        assert not agents["fjord"].agent.links.connected("mesa")
        assert agents.written("fjord") == {"mesa": [REAL]}
        await start_mesa(agents, REAL)
        agents.export("mesa", "10.40.1.5")
        await agents.wait_written("fjord", "mesa", "10.40.1.5")


@in_virtual_time
async def test_a_refusal_is_reported_until_the_rebuilt_cluster_is_admitted(tmp_path):
    async with running(tmp_path) as agents:
        await start_mesa(agents, COPY)
        for _ in range(20):
            await asyncio.sleep(10)
            [refusal] = refusals(agents)
        assert "`replicator forget mesa`, then `replicator admit mesa`" in refusal["cure"]
        await readmit_mesa(agents, "fjord")
        assert refusals(agents) == []
        await agents.until(lambda: agents.written("fjord") == {"mesa": [COPY]}, 120)
        assert refusals(agents) == []


@in_virtual_time
async def test_a_refusal_is_not_reported_once_the_copy_has_stopped(tmp_path):
    async with running(tmp_path) as agents:
        await start_mesa(agents, COPY)
        await agents.kill("mesa")
        assert refusals(agents)
        await asyncio.sleep(121)
        assert refusals(agents) == []


@pytest.mark.slow
@pytest.mark.parametrize("witness", ["memory", "journal", "peer"])
@in_virtual_time
async def test_an_outdated_checkpoint_does_not_bring_back_a_released_pin(tmp_path, witness):
    checkpoint = MemoryConfigMap("state")
    async with running(tmp_path, "tundra", checkpoint=checkpoint) as agents:
        outdated = checkpoint.entries
        await agents.kill("mesa")
        await readmit_mesa(agents, "fjord")
        if witness != "memory":
            await (agents.kill("fjord") if witness == "journal" else delete_pod(agents, "fjord"))
        checkpoint.entries = outdated
        await (asyncio.sleep(61) if witness == "memory" else agents.start("fjord"))
        await asyncio.sleep(5)
        await start_mesa(agents, COPY)
        assert agents["fjord"].agent.links.connected("mesa")
        assert agents.written("fjord") == {"mesa": [COPY]}
