"""A peer tells a cluster from its copy, even after the peer's pods are replaced."""

import asyncio
import shutil
from contextlib import asynccontextmanager
from uuid import NAMESPACE_DNS, uuid5

import pytest

from clusters.errors import ClusterError
from replicator.agent.surroundings import Surroundings
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.memory_config_map import MemoryConfigMap

REAL, COPY = "10.40.1.4", "10.41.1.4"


class Clusterset(AgentHarness):
    """Fjord has a checkpoint. It cannot dial mesa, as if mesa had another address."""

    def __init__(self, folder, names):
        super().__init__(folder, names)
        self.checkpoint = MemoryConfigMap("state")
        self.surroundings = Surroundings(open_checkpoint=self._open_checkpoint)

    def _open_checkpoint(self, config, _):
        return self.checkpoint.client() if config.cluster == "fjord" else None

    def config(self, name):
        config = super().config(name)
        return config | {"peers": [one for one in config["peers"] if one["cluster"] != "mesa"]}

    async def delete_pod(self, name):
        if name in self.running:
            await self.kill(name)
        shutil.rmtree(self.folder / name / "state", ignore_errors=True)

    async def start_mesa(self, address):
        """Replace mesa's agent with that of the real cluster or of the copy."""
        await self.delete_pod("mesa")
        (self.folder / "mesa/source/.replicator-uid").write_text(
            f"{uuid5(NAMESPACE_DNS, address)}\n"
        )
        self.export("mesa", address)
        await self.start("mesa")
        await asyncio.sleep(12)

    async def readmit_mesa(self, at):
        await self.decide(at, "member", "mesa", "forgotten")
        await self.decide(at, "member", "mesa", "admitted")

    def refusals(self):
        findings = self["fjord"].views.status()["problems"]
        return [one for one in findings if one["code"] == "cluster_id_conflict"]


@asynccontextmanager
async def running(folder, *others):
    async with Clusterset(folder, ("fjord", "mesa", *others)) as agents:
        for name in ("fjord", *others):
            await agents.start(name)
        await agents.start_mesa(REAL)
        assert agents.written("fjord") == {"mesa": [REAL]}
        yield agents


@pytest.mark.parametrize("readmitted", [False, pytest.param(True, marks=pytest.mark.slow)])
@in_virtual_time
async def test_a_copy_that_calls_a_new_pod_first_is_refused(tmp_path, readmitted):
    async with running(tmp_path) as agents:
        if readmitted:
            await agents.readmit_mesa("fjord")
            await agents.start_mesa(REAL)
        await agents.kill("mesa")
        for _ in range(2):
            await agents.delete_pod("fjord")
            await agents.start("fjord")
            await asyncio.sleep(1)
        await agents.start_mesa(COPY)
        assert agents.written("fjord") == {"mesa": [REAL]}
        await agents.start_mesa(REAL)
        assert agents["fjord"].agent.links.connected("mesa")


@in_virtual_time
async def test_a_copy_that_calls_before_the_checkpoint_is_read_gets_no_traffic(tmp_path):
    async with running(tmp_path) as agents:
        await agents.kill("mesa")
        await agents.delete_pod("fjord")
        agents.checkpoint.read_error = ClusterError("etcd timed out")
        await agents.start("fjord")
        await agents.start_mesa(COPY)
        agents.checkpoint.read_error = None
        await asyncio.sleep(5)
        assert not agents["fjord"].agent.links.connected("mesa")
        assert agents.written("fjord") == {"mesa": [REAL]}
        await agents.start_mesa(REAL)
        agents.export("mesa", "10.40.1.5")
        await agents.wait_written("fjord", "mesa", "10.40.1.5")


@in_virtual_time
async def test_a_refusal_is_reported_until_the_rebuilt_cluster_is_admitted(tmp_path):
    async with running(tmp_path) as agents:
        await agents.start_mesa(COPY)
        for _ in range(20):
            await asyncio.sleep(10)
            [refusal] = agents.refusals()
        assert "`replicator forget mesa`, then `replicator admit mesa`" in refusal["cure"]
        await agents.readmit_mesa("fjord")
        assert agents.refusals() == []
        await agents.until(lambda: agents.written("fjord") == {"mesa": [COPY]}, 120)
        assert agents.refusals() == []


@in_virtual_time
async def test_a_refusal_is_not_reported_once_the_copy_has_stopped(tmp_path):
    async with running(tmp_path) as agents:
        await agents.start_mesa(COPY)
        await agents.kill("mesa")
        assert agents.refusals()
        await asyncio.sleep(121)
        assert agents.refusals() == []


@pytest.mark.parametrize("witness", ["memory", "journal", "peer"])
@in_virtual_time
async def test_an_outdated_checkpoint_does_not_bring_back_a_released_pin(tmp_path, witness):
    async with running(tmp_path, "tundra") as agents:
        outdated = agents.checkpoint.entries
        await agents.kill("mesa")
        await agents.readmit_mesa("fjord")
        if witness != "memory":
            await (agents.kill if witness == "journal" else agents.delete_pod)("fjord")
        agents.checkpoint.entries = outdated
        await (asyncio.sleep(61) if witness == "memory" else agents.start("fjord"))
        await asyncio.sleep(5)
        await agents.start_mesa(COPY)
        assert agents["fjord"].agent.links.connected("mesa")
        assert agents.written("fjord") == {"mesa": [COPY]}
