"""The agent expects node agents on the nodes for which the real DaemonSet controller makes pods."""

import asyncio
import json
from random import Random

import pytest

from clusters.kubernetes.cluster import KubernetesCluster
from clusters.kubernetes.objects import KubernetesSettings
from clusters.runtime.clock import SystemClock
from clusters.settings import ExportMode, NamespaceFilter
from replicator.dataplane.connections.nodes import EXCLUDED, NodeAgents
from testbed.kube.control_plane import ControlPlane
from tests.replicator.dataplane.connections.placement_cases import CASES, NODES, node

from .chart import CHART, EXAMPLE, objects, only, render, run

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600, func_only=True)]

NAMESPACE = "replicator-system"
UNSUPPORTED = {
    "windows": {"kubernetes.io/os": "windows", "cores": "4"},
    "fargate": {"eks.amazonaws.com/compute-type": "fargate", "cores": "4"},
    "virtual": {"type": "virtual-kubelet"},
}
ALL = {one["metadata"]["name"] for one in NODES} | UNSUPPORTED.keys()


@pytest.fixture
async def plane(programs, tmp_path):
    more = ["daemonset-controller"]
    async with ControlPlane("placed", 0, programs, tmp_path, more_controllers=more) as made:
        await made.create_namespace(NAMESPACE)
        for one in (*NODES, *(node(*pair) for pair in UNSUPPORTED.items())):
            await made.admin.create("/api/v1/nodes", one)
            # Admission taints a new node as not ready.
            await made.admin.patch(f"/api/v1/nodes/{one['metadata']['name']}", one)
        yield made


async def upgrade(plane, chart, *options):
    where = "--kubeconfig", plane.admin_kubeconfig, "--namespace", NAMESPACE
    done = await asyncio.to_thread(run, "upgrade", "-i", "replicator", chart, *where, *options)
    assert done.returncode == 0, done.stderr


def node_of(pod):
    affinity = pod["spec"]["affinity"]["nodeAffinity"]
    [term] = affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
    return term["matchFields"][0]["values"][0]


async def wait_for_pods(plane, nodes):
    def is_observed(sets):
        return sets[0]["status"].get("observedGeneration") == sets[0]["metadata"]["generation"]

    path = f"/apis/apps/v1/namespaces/{NAMESPACE}/daemonsets"
    await plane.admin.wait_for(path, is_observed, what="the controller sees the DaemonSet")
    await plane.admin.wait_for(
        f"/api/v1/namespaces/{NAMESPACE}/pods",
        lambda pods: set(map(node_of, pods)) == nodes,
        what=f"node agents exist for {nodes}",
    )


async def excluded_by_agent(plane):
    """Ask with the chart's RBAC. No pod runs, so no node agent is contacted."""
    cluster = await KubernetesCluster.from_kubeconfig(
        str(await plane.service_account_kubeconfig(NAMESPACE, "replicator")),
        None,
        cluster="east",
        export=ExportMode.ALL,
        namespaces=NamespaceFilter(),
        clock=SystemClock(),
        rng=Random(0),
        settings=KubernetesSettings(),
        environ={},
    )
    agents = NodeAgents(cluster, NAMESPACE, "replicator-connections", SystemClock())
    reasons = await agents.ask(b"token", lambda *_: None, count=False)
    assert reasons.keys() == ALL
    return {name for name, why in reasons.items() if why == EXCLUDED}


@pytest.mark.slow
async def test_the_agent_and_kubernetes_exclude_the_same_nodes_for_each_placement(plane):
    for values, excluded in CASES:
        setting = "nodeAgent=" + json.dumps({"enabled": True, **values})
        await upgrade(plane, CHART, "--values", EXAMPLE, "--set-json", setting)
        await wait_for_pods(plane, ALL - excluded - UNSUPPORTED.keys())
        assert await excluded_by_agent(plane) == excluded | UNSUPPORTED.keys(), values


def pod_spec(*settings):
    values = ",".join(f"nodeAgent.{one}" for one in ("enabled=true", *settings))
    return only("DaemonSet", objects(render(values)))["spec"]["template"]["spec"]


def test_values_set_to_null_render_as_their_defaults():
    names = "nodeSelector", "affinity", "tolerations", "resources"
    assert pod_spec(*(f"{name}=null" for name in names)) == pod_spec()


def test_the_resources_of_a_node_agent_come_from_the_values():
    [container] = pod_spec("resources.limits.memory=200Mi")["containers"]
    assert container["resources"]["limits"] == {"memory": "200Mi"}
