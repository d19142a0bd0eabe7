"""The agent's account can label its own pods, but cannot change a node agent's."""

import asyncio

import pytest

from testbed.kube.api import ApiError
from testbed.waiting import eventually

from .chart import CHART, EXAMPLE, objects, render, run

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900, func_only=True)]
AGENT, NODE_AGENT = "replicator", "replicator-node-agent"
LABEL = {"metadata": {"labels": {"replicator.dev/role": "leader"}}}


@pytest.mark.parametrize(
    ("values", "count"),
    [
        ("nodeAgent.enabled=true", 1),
        ("nodeAgent.enabled=true,nodeAgent.admissionPolicy=null", 1),  # As after --reuse-values.
        ("nodeAgent.enabled=true,nodeAgent.admissionPolicy=false", 0),
        ("nodeAgent.enabled=true,config.lease.enabled=false", 0),
        ("nodeAgent.enabled=false", 0),
        ("nodeAgent.enabled=true,config.target.mode=none", 0),
    ],
)
def test_policy_is_rendered_only_when_enabled_and_needed(values, count):
    kinds = [one["kind"] for one in objects(render(values))]
    assert kinds.count("ValidatingAdmissionPolicy") == count
    assert kinds.count("ValidatingAdmissionPolicyBinding") == count


async def may_patch(api, path, body):
    try:
        await api.patch(f"{path}?dryRun=All", body)
    except ApiError as error:
        if "may update only pods that run as its own service account" not in str(error):
            raise
        return False
    return True


@pytest.mark.slow
@pytest.mark.asyncio(loop_scope="session")
async def test_turning_the_policy_on_stops_the_agent_from_changing_other_pods(planes, name):
    plane, pods = planes["a"], f"/api/v1/namespaces/{name}/pods"
    await plane.create_namespace(name)

    async def helm(*words):
        where = "--kubeconfig", plane.admin_kubeconfig, "--namespace", name
        done = await asyncio.to_thread(run, *words, *where)
        assert done.returncode == 0, done.stderr

    async def install(chart, values=""):
        values = f"nodeAgent.enabled=true,crds.install=false,{values}"
        await helm("upgrade", "--install", AGENT, chart, "--values", EXAMPLE, "--set", values)

    await install(CHART, "nodeAgent.admissionPolicy=false")
    for account in (AGENT, NODE_AGENT):
        spec = {"serviceAccountName": account, "containers": [{"name": "main", "image": "ours"}]}
        pod = await plane.admin.create(pods, {"metadata": {"name": account}, "spec": spec})
    image = {"spec": {"containers": [pod["spec"]["containers"][0] | {"image": "other"}]}}
    async with await plane.service_account_api(name, AGENT) as agent:

        def may_replace_the_image():
            return may_patch(agent, f"{pods}/{NODE_AGENT}", image)

        assert await may_replace_the_image()
        await install(CHART)
        await eventually(may_replace_the_image, lambda allowed: not allowed)
        assert not await may_patch(agent, f"{pods}/{NODE_AGENT}", LABEL)
        assert await may_patch(agent, f"{pods}/{AGENT}", LABEL)
        assert await may_patch(plane.admin, f"{pods}/{NODE_AGENT}", image)
        await install(CHART, "nodeAgent.admissionPolicy=false")
        await eventually(may_replace_the_image)
    await helm("uninstall", AGENT, "--no-hooks")  # No kubelet would run the clean-up's pod.
