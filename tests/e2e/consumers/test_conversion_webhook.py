"""Global Services keep failing over while a real API server cannot convert its ServiceExports."""

import asyncio

import pytest

from testbed.kube.api import ApiError
from testbed.objects import SERVICE_LABEL, SLICES, readiness
from testbed.waiting import eventually
from tests.e2e.multicluster import CRDS, GROUP

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]
CRD = f"{CRDS}/serviceexports.{GROUP}"
CONVERTED = f"/apis/{GROUP}/v1beta1/serviceexports"
FJORD, MESA, EXPORTED = "10.24.0.1", "10.44.0.1", "10.24.1.1"


async def store_as_v1alpha1(cluster):
    versions = (await cluster.api.get(CRD))["spec"]["versions"]
    for version in versions:
        version["storage"] = version["name"] == "v1alpha1"
    await cluster.api.patch(CRD, {"spec": {"versions": versions}})


async def break_conversion(cluster):
    """Name a webhook that refuses connections, and check what the modelled API server imitates."""
    webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1"}}
    conversion = {"strategy": "Webhook", "webhook": webhook}
    await cluster.api.patch(CRD, {"spec": {"conversion": conversion}})

    async def refusal(**query):
        try:
            await cluster.api.get(CONVERTED, query)
        except ApiError as error:
            return str(error)
        return ""

    await eventually(lambda: refusal(limit="500"), lambda text: text.startswith("500"))
    watch = await refusal(watch="1", resourceVersion="1", timeoutSeconds="1")
    assert watch.startswith("429")
    assert "storage is (re)initializing" in watch


async def follows_the_local_pod(fjord, mesa, name):
    """Make fjord's pod fail and recover, which both clusters' slices must show."""
    await fjord.set_pod(f"{name}-0", FJORD, ready=False)
    await fjord.routes(name, MESA, off=[FJORD])
    await mesa.routes(name, MESA, off=[FJORD])
    await fjord.set_pod(f"{name}-0", FJORD, ready=True)
    await mesa.routes(name, FJORD, MESA)


async def test_a_running_and_a_restarted_agent_follow_a_global_service_and_keep_an_export(
    three_mesh, clusters, name
):
    fjord, mesa, _ = clusters
    await store_as_v1alpha1(fjord)
    await fjord.deploy(name, FJORD)
    await mesa.deploy(name, MESA, affinity="none")
    await fjord.export(f"{name}-mcs", EXPORTED)
    imported = await three_mesh[0].expect_import("mesa", f"{name}-mcs", {"fjord"})
    query = {"labelSelector": f"{SERVICE_LABEL}={imported.derived['metadata']['name']}"}
    before = await mesa.api.wait_for(SLICES, readiness, what="mesa imports the pod", query=query)
    await break_conversion(fjord)
    await follows_the_local_pod(fjord, mesa, name)
    await fjord.agent.stop()
    fjord.agent.launch()
    async with asyncio.timeout(60):
        await follows_the_local_pod(fjord, mesa, name)
    assert (await mesa.api.get(SLICES, query))["items"] == before
    await eventually(lambda: fjord._cli("doctor"), lambda done: "serviceexports" in done[1])
