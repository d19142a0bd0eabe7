"""A real agent on a real API server with each older schema of the MCS CRDs."""

import pytest
import pytest_asyncio

from clusters.model import ServiceKey
from clusters.multicluster.merge import merge
from clusters.multicluster.service_import import import_change
from testbed.agent_programs import Agents
from testbed.agents import ACCOUNT, ACCOUNT_USER
from testbed.kube.api import ApiError
from testbed.kube.control_plane import ControlPlane
from testbed.kube.crds import multicluster_crds
from testbed.objects import NAMESPACE, change, offer, readiness, slices_in
from tests.clusters.multicluster.import_store import export

from .multicluster import (
    CRDS,
    GROUP,
    RBAC,
    VALID,
    conditions,
    export_of,
    has_conditions,
    imports_in,
    managed_slices_of,
    remove_crds,
)

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300, func_only=True),
]
EXPORTS = f"/apis/{GROUP}/v1alpha1/namespaces/{NAMESPACE}/serviceexports"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def plane(programs, run_folder):
    async with ControlPlane("older", 21, programs, run_folder / "older") as started:
        await started.create_namespace(NAMESPACE)
        await started.create_from(RBAC)
        yield started


def established(crds):
    return all(conditions(crd).get("Established", [""])[0] == "True" for crd in crds)


def finished(imports):
    return any(one["spec"].get("ips") and one.get("status") for one in imports)


@pytest.mark.parametrize(
    ("release", "version"), [("0.1.0", "v1alpha1"), ("0.4.1", "v1alpha1"), ("0.5.0", "v1beta1")]
)
async def test_imports_use_the_served_crd_version_and_are_not_rewritten_on_endpoint_changes(
    plane, name, run_folder, release, version
):
    api = plane.admin
    await remove_crds(plane)
    for path in multicluster_crds(release):
        await plane.create_from(path)
    await api.wait_for(CRDS, established, what="the CRDs are served")
    await offer(api, name, {"10.40.0.1": True}, joins=False)
    await api.create(EXPORTS, export_of(name) | {"apiVersion": f"{GROUP}/v1alpha1"})

    async def move_to(address):
        await change(api, name, {address: True})
        return await api.wait_for(
            slices_in(NAMESPACE),
            lambda found: readiness(found) == {address: True},
            what=f"{address} is imported",
            query=managed_slices_of(name),
        )

    kubeconfigs = {"older": await plane.service_account_kubeconfig(*ACCOUNT)}
    async with Agents(kubeconfigs, run_folder / f"agents-{release}", export="service-export"):
        await api.wait_for(EXPORTS, has_conditions(VALID), what="the export is ready")
        await api.wait_for(imports_in(version=version), finished, what="the import has an address")
        await move_to("10.40.0.2")
        [imported] = await move_to("10.40.0.3")
        assert imported["metadata"]["ownerReferences"][0]["apiVersion"] == f"{GROUP}/{version}"

        mark = await plane.mark()
        for host in range(4, 11):
            await move_to(f"10.40.0.{host}")
        calls = await plane.calls_since(mark, ACCOUNT_USER)
        assert [call.path for call in calls if call.is_write and GROUP in call.path] == []


async def test_a_dual_stack_import_gets_one_ip_under_the_oldest_crd(plane):
    await remove_crds(plane)
    for path in multicluster_crds("0.1.0"):
        await plane.create_from(path)
    await plane.admin.wait_for(CRDS, established, what="the CRDs are served")
    key, merged = ServiceKey(NAMESPACE, "dual"), merge({"mesa": export()})
    derived = {"spec": {"clusterIPs": ["10.96.0.7", "fd00::7"], "ipFamilies": ["IPv4", "IPv6"]}}

    async def create(refusal):
        manifest = import_change(key, merged, None, derived, refusal).manifest
        manifest["apiVersion"] = f"{GROUP}/v1alpha1"
        return await plane.admin.create(imports_in(version="v1alpha1"), manifest)

    with pytest.raises(ApiError, match=r"spec\.ips") as rejected:
        await create("")
    stored = await create(str(rejected.value))
    assert stored["spec"]["ips"] == ["10.96.0.7"]
    assert import_change(key, merged, stored, derived) is None
