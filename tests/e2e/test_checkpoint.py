"""The checkpoint on a real API server, with agent processes and the command line."""

import asyncio
import json
import shutil

import pytest

from replicator.config import load_config
from replicator.failover.checkpoint.document import KEY, MAX_BYTES
from testbed.agents import ACCOUNT, Mesh
from testbed.kube.control_plane import ControlPlane
from testbed.objects import (
    NAMESPACE,
    SERVICE_LABEL,
    SLICES,
    imported,
    offer,
    omitted_addresses,
    readiness,
    versions,
)

from .api_client import cluster_of
from .multicluster import RBAC
from .operator_commands import command

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]

ROLE = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{ACCOUNT[0]}/roles/{ACCOUNT[1]}"


@pytest.mark.filterwarnings("ignore:Sending a large body:ResourceWarning")
async def test_a_drain_survives_the_loss_of_all_agents_and_undrain_applies_without_checkpoint_rbac(
    programs, tmp_path
):
    folder = tmp_path / "agents"
    async with (
        ControlPlane("a", 0, programs, tmp_path / "a") as a,
        ControlPlane("b", 1, programs, tmp_path / "b") as b,
    ):
        for plane, address in ((a, "10.1.0.1"), (b, "10.2.0.1")):
            await plane.create_namespace(NAMESPACE)
            await plane.create_from(RBAC)
            await offer(plane.admin, "cart", {address: True})
        await check_conditional_writes(await cluster_of(a))
        async with Mesh({"a": a, "b": b}, folder) as mesh:

            async def replace_agents():
                await asyncio.gather(*(agent.kill() for agent in mesh.agents.values()))
                for name in mesh.agents:
                    shutil.rmtree(load_config(folder / name / "agent.yaml", {}).state)
                await mesh.start_all()
                await mesh.flush()

            await mesh.expect("a", "cart", {"10.2.0.1": True}, source="b")
            done = await command(folder, "drain", "b", "--service=shop/cart", "--last")
            assert (done.returncode, done.stderr) == (0, "")
            assert json.loads(done.stdout)["durable"]
            drained = await a.admin.wait_for(
                SLICES,
                lambda slices: omitted_addresses(slices) == {"10.2.0.1"} and not readiness(slices),
                what="the slices omit the drained cluster",
                query=imported(SERVICE_LABEL, "cart", "b"),
            )
            await replace_agents()
            assert versions(await mesh.slices("a", "cart", "b")) == versions(drained)
            assert "drained-last" in (await command(folder, "history")).stdout

            await a.admin.patch(ROLE, {"rules": []})
            await replace_agents()
            done = await command(folder, "undrain", "b", "--service=shop/cart")
            assert (done.returncode, json.loads(done.stdout)["durable"]) == (0, False)
            assert "upgrade the Helm chart" in done.stderr
            await mesh.expect("a", "cart", {"10.2.0.1": True}, source="b")
            assert "checkpoint_failing" in (await command(folder, "doctor")).stdout


async def check_conditional_writes(cluster):
    old, new = (cluster.config_map(ACCOUNT[0], "contended") for _ in range(2))
    assert await old.read() == {}
    assert await old.write({KEY: bytes(MAX_BYTES)})
    assert not await new.write({KEY: b"unread"})
    await new.read()
    assert await new.write({KEY: b"new"})
    assert not await old.write({KEY: b"old"})
    assert await old.read() == {KEY: b"new"}
