"""Runs the runbook for a bad release with kubectl, on real API servers and controller managers."""

import asyncio
import os
import re
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from replicator.config import load_config
from testbed.agent_programs import Agents, change_config
from testbed.agents import ACCOUNT
from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.objects import NAMESPACE, NODE, NODES, PODS, SERVICES, SLICES, pod, running, service
from tests.install.guides import run_blocks, shell_blocks

from .multicluster import RBAC

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]

RUNBOOKS = Path(__file__).parents[2] / "docs/operations/runbooks.md"
ADDRESSES = {"east": "10.1.0.1", "west": "10.2.0.1"}
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
WORKLOADS = "deployment-controller", "replicaset-controller"


class AgentsWithoutProbes(Agents):
    """The pods' addresses are invented, so nothing may connect to them."""

    def _configured(self, name, **ports):
        config = super()._configured(name, **ports)
        change_config(config, {"probes": {"enabled": False}})
        return config


async def start_pod(api, address):
    """Do a kubelet's work for the first pod of the Deployment."""
    first, *_ = await api.wait_for(PODS, bool, what="the Deployment has a pod")
    await api.patch(f"{PODS}/{first['metadata']['name']}/status", running(address))


async def deploy(plane, address):
    await plane.admin.create(NODES, {"metadata": {"name": NODE}})
    await plane.create_namespace(NAMESPACE)
    await plane.create_from(RBAC)
    await plane.admin.create(SERVICES, service("api", affinity="local"))
    spec = {"selector": {"matchLabels": {"app": "api"}}, "template": pod("api", "api")}
    await plane.admin.create(DEPLOYMENTS, {"metadata": {"name": "api"}, "spec": spec})
    await start_pod(plane.admin, address)


async def expect_clients(plane, cluster):
    """Wait until the only ready endpoint of the Service is the pod in ``cluster``."""

    def ready(slices):
        endpoints = (endpoint for each in slices for endpoint in each.get("endpoints") or ())
        return {
            endpoint["addresses"][0] for endpoint in endpoints if endpoint["conditions"]["ready"]
        }

    await plane.admin.wait_for(
        SLICES, lambda slices: ready(slices) == {ADDRESSES[cluster]}, what=f"clients use {cluster}"
    )


async def test_each_way_out_of_a_bad_release_moves_the_regions_own_clients_and_can_be_undone(
    programs, tmp_path, monkeypatch
):
    section = RUNBOOKS.read_text().split("# A bad release in one region\n")[1].split("\n#")[0]
    check, deselect, reselect, scale_down, scale_up = shell_blocks(section)
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    async with AsyncExitStack() as stack:
        planes = {}
        for index, name in enumerate(ADDRESSES):
            plane = ControlPlane(name, index, programs, tmp_path / name, more_controllers=WORKLOADS)
            planes[name] = await stack.enter_async_context(plane)
            await deploy(plane, ADDRESSES[name])
        west = planes["west"]
        accounts = {
            name: await planes[name].service_account_kubeconfig(*ACCOUNT) for name in planes
        }
        folder = tmp_path / "agents"
        await stack.enter_async_context(AgentsWithoutProbes(accounts, folder, export="all"))
        variables = {
            "REPLICATOR_AGENT": str(load_config(folder / "west" / "agent.yaml", {}).operator),
            "REPLICATOR_OPERATOR": str(folder / "operator"),
            "KUBECACHEDIR": str(tmp_path / "cache"),
        }

        async def run(block):
            # No agent runs in a pod, so the variables stand in for the context.
            script = [block.replace(" --context west", "")]
            kubeconfig = west.admin_kubeconfig
            return await asyncio.to_thread(run_blocks, script, tmp_path, kubeconfig, **variables)

        await west.admin.wait_for(SLICES, lambda slices: len(slices) == 2, what="east is listed")
        printed = await run(check)
        assert re.search(r"east +standby", printed)
        assert "the local clients of shop/api stay on west" in printed
        await expect_clients(west, "west")

        pods = (await west.admin.get(PODS))["items"]
        await run(deselect)
        await expect_clients(west, "east")
        assert (await west.admin.get(PODS))["items"] == pods
        await run(reselect)
        await expect_clients(west, "west")

        await run(scale_down)
        await expect_clients(west, "east")
        await west.admin.wait_for(PODS, lambda pods: not pods, what="the pods are gone")
        await run(scale_up)
        await start_pod(west.admin, ADDRESSES["west"])
        await expect_clients(west, "west")
