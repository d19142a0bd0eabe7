"""The manual's upgrade command with real Helm and controllers, while one of two nodes is down."""

import asyncio
import json
import os
import re
import shutil

import pytest

from testbed.agent_programs import ROOT
from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.kube.credentials import merge_kubeconfigs
from testbed.objects import NODES

from .chart import EXAMPLE

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(400)]
PODS = "/api/v1/namespaces/replicator-system/pods"
WORKLOADS = "daemonset-controller", "deployment-controller", "replicaset-controller"
RUNNING = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


async def act_as_kubelet(api):
    """Report every pod as ready, except the one that is meant for the node ``down``."""
    async for pods in api.states(PODS):
        for pod in pods:
            is_stranded = '"down"' in json.dumps(pod["spec"].get("affinity"))
            if pod["status"]["phase"] != "Running" and not is_stranded:
                await api.patch(f"{PODS}/{pod['metadata']['name']}/status", {"status": RUNNING})


@pytest.mark.parametrize("major", [3, 4])
async def test_the_upgrade_succeeds_while_a_node_with_a_node_agent_is_down(
    programs, tmp_path, major
):
    page = (ROOT / "docs/operations/upgrade.md").read_text()
    upgrade = re.search(r"```sh\n(helm upgrade.*?)```", page, re.DOTALL)[1]
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    (tmp_path / "mesh/east").mkdir(parents=True)
    shutil.copy(EXAMPLE, tmp_path / "mesh/east/values.yaml")
    programs_path = [str(tools.helm(major).parent), str(tools.kubectl().parent), os.environ["PATH"]]
    plane = ControlPlane("east", 32, programs, tmp_path / "east", more_controllers=WORKLOADS)

    async def shell(script, tag):
        values = {"image": {"tag": tag}, "nodeAgent": {"enabled": True}}
        (tmp_path / "mesh/common.yaml").write_text(json.dumps(values))
        kubeconfig = merge_kubeconfigs({"east": plane.admin_kubeconfig}, tmp_path / "kubeconfig")
        environment = {
            "PATH": os.pathsep.join(programs_path),
            "HOME": str(tmp_path),
            "KUBECONFIG": str(kubeconfig),
        }
        process = await asyncio.create_subprocess_exec(
            "timeout", "90", "bash", "-e", "-c", script, cwd=tmp_path, env=environment
        )
        return await process.wait()

    async with plane, asyncio.TaskGroup() as tasks:
        await plane.create_namespace("replicator-system")
        for node in ("up", "down"):
            metadata = {"name": node, "labels": {"kubernetes.io/os": "linux"}}
            await plane.admin.create(NODES, {"metadata": metadata})
        kubelet = tasks.create_task(act_as_kubelet(plane.admin))
        assert await shell(upgrade.replace("helm upgrade", "helm install"), "old") == 0
        assert await shell(upgrade, "new") == 0
        kubelet.cancel()
        pods = (await plane.admin.get(PODS))["items"]
    running = [pod for pod in pods if pod["status"]["phase"] == "Running"]
    assert len(pods) == len(running) + 1, "the node agent of the dead node is not ready"
    agents = [pod for pod in running if pod["metadata"]["labels"].get("replicator.dev/agent")]
    assert {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in agents} == {"new"}
