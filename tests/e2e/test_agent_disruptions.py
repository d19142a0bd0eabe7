"""Evictions and deletion costs of agent pods on a real API server. Tests write the pods' status."""

import random
from pathlib import Path

import pytest
import pytest_asyncio
import yaml

from clusters.runtime.clock import SystemClock
from replicator.agent.clusters import open_lease
from replicator.config import parse_config
from testbed.kube.api import ApiError
from testbed.kube.control_plane import COLLECTIONS, ControlPlane
from testbed.waiting import eventually

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300, func_only=True),
]

MANIFESTS = Path(__file__).parents[2] / "deploy" / "manifests.yaml"
CHART = {one["kind"]: one for one in yaml.safe_load_all(MANIFESTS.read_text("utf-8")) if one}
ADMISSION = "/apis/admissionregistration.k8s.io/v1"
COST = "controller.kubernetes.io/pod-deletion-cost"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def plane(programs, run_folder):
    controllers = "deployment-controller", "replicaset-controller", "disruption-controller"
    folder = run_folder / "disruptions"
    async with ControlPlane("evict", 21, programs, folder, more_controllers=controllers) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="session")
async def pods(plane, name):
    """The paths of the chart's two pods, in the namespace ``name``."""
    await plane.create_namespace(name)
    for kind in ("ServiceAccount", "Deployment", "PodDisruptionBudget"):
        manifest = CHART[kind] | {"metadata": {"name": "replicator"}}
        await plane.admin.create(COLLECTIONS[kind].format(namespace=name), manifest)
    path = f"/api/v1/namespaces/{name}/pods"
    found = await plane.admin.wait_for(path, lambda found: len(found) == 2, what="two pods exist")
    return [f"{path}/{pod['metadata']['name']}" for pod in found]


async def evict(api, pod):
    metadata = {"name": Path(pod).name}
    try:
        await api.create(
            f"{pod}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
        )
    except ApiError as error:
        if error.status != 429:
            raise
        return "refused"
    return "evicted"


@pytest.mark.parametrize(
    ("readiness", "outcomes"),
    [
        ([False, False], ["evicted", "evicted"]),
        ([True, False], ["refused", "evicted"]),
        ([True, True], ["evicted", "refused"]),
    ],
)
async def test_a_node_drain_evicts_every_agent_but_the_last_ready_one(
    plane, name, pods, readiness, outcomes
):
    for pod, is_ready in zip(pods, readiness, strict=True):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        await plane.admin.patch(f"{pod}/status", {"status": status})
    counted = {"expectedPods": 2, "currentHealthy": sum(readiness)}
    await plane.admin.wait_for(
        COLLECTIONS["PodDisruptionBudget"].format(namespace=name),
        lambda found: found[0]["status"].items() >= counted.items(),
        what="the budget counts both pods",
    )
    assert [await evict(plane.admin, pod) for pod in pods] == outcomes


async def set_role(plane, namespace, pod, role):
    """Set a role as an agent does, and return the pod's role label and deletion cost."""
    source = {"kind": "kubernetes", "kubeconfig": str(plane.admin_kubeconfig)}
    text = yaml.safe_dump({"clusterset": "prod", "cluster": "east", "source": source})
    config = parse_config(text.encode(), Path("agent.yaml"), {})
    environ = {"POD_NAMESPACE": namespace}
    _, label = await open_lease(config, SystemClock(), random.Random(1), environ)
    await label(Path(pod).name, role)
    metadata = (await plane.admin.get(pod))["metadata"]
    return metadata["labels"].get("replicator.dev/role"), int(metadata["annotations"].get(COST, 0))


@pytest.mark.parametrize("later_role", ["standby", None])
async def test_a_pod_has_a_deletion_cost_only_while_it_leads(plane, name, pods, later_role):
    assert await set_role(plane, name, pods[0], "leader") == ("leader", 1)
    assert await set_role(plane, name, pods[0], later_role) == (later_role, 0)


async def test_a_leader_gets_its_label_where_a_policy_forbids_deletion_costs(plane, name, pods):
    async def is_enforced():
        try:
            await plane.admin.patch(pods[1], {"metadata": {"annotations": {COST: "5"}}})
        except ApiError:
            return True
        return False

    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    policy = {
        "matchConstraints": {
            "resourceRules": [rule | {"operations": ["UPDATE"]}],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
        },
        "validations": [{"expression": f"!('{COST}' in object.metadata.annotations)"}],
    }
    binding = {"policyName": name, "validationActions": ["Deny"]}
    for plural, spec in (
        ("validatingadmissionpolicies", policy),
        ("validatingadmissionpolicybindings", binding),
    ):
        manifest = {"metadata": {"name": name}, "spec": spec}
        await plane.admin.create(f"{ADMISSION}/{plural}", manifest)
    await eventually(is_enforced)
    assert await set_role(plane, name, pods[0], "leader") == ("leader", 0)
