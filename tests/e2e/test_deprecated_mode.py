"""The deprecated ``target.mode: endpointslices``, against real API servers."""

from contextlib import AsyncExitStack

import pytest

from testbed.agent_programs import Agents
from testbed.agents import ACCOUNT, EXPECT_SECONDS
from testbed.kube.control_plane import ControlPlane
from testbed.objects import NAMESPACE, SLICES, change, imported, offer, readiness

from .multicluster import RBAC

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600, func_only=True)]


@pytest.mark.slow
async def test_endpointslices_mode_writes_slices_without_crds_or_a_local_service(
    programs, tmp_path
):
    async with AsyncExitStack() as stack:
        admins, kubeconfigs = {}, {}
        for index, name in enumerate(("east", "west")):
            plane = ControlPlane(name, index, programs, tmp_path / name)
            await stack.enter_async_context(plane)
            await plane.create_namespace(NAMESPACE)
            await plane.create_from(RBAC)
            admins[name] = plane.admin
            kubeconfigs[name] = await plane.service_account_kubeconfig(*ACCOUNT)
        target = {"mode": "endpointslices"}
        agents = Agents(kubeconfigs, tmp_path / "agents", export="all", target=target)
        await stack.enter_async_context(agents)

        async def expect(endpoints):
            await admins["west"].wait_for(
                SLICES,
                lambda found: readiness(found) == endpoints,
                what=f"west has {endpoints}",
                query=imported("multicluster.kubernetes.io/service-name", "cart", "east"),
                seconds=EXPECT_SECONDS,
            )

        await offer(admins["east"], "cart", {"10.1.1.1": True}, joins=False)
        await expect({"10.1.1.1": True})
        await change(admins["east"], "cart", {})
        await expect({})
