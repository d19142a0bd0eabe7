"""Probes still move traffic among thousands of Services or dead pods."""

import asyncio
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from testbed.objects import SERVICES, join, offer, service
from testbed.waiting import eventually
from tests.e2e.multicluster import export_of, exports_in

from .cluster import Cluster, start_mesh
from .probed_pods import crashed, cut_off, probing

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.asyncio(loop_scope="session"),
]
LOCAL, FIRST, SECOND = "10.20.0.1", "10.40.0.1", "10.40.0.2"


@pytest_asyncio.fixture(loop_scope="session")
async def both(programs, crds, run_folder, name):
    """New clusters for each test, which start faster than its objects could be deleted."""
    async with AsyncExitStack() as stack:
        folder = run_folder / name
        mesh = await start_mesh(stack, programs, crds, folder, "fjord", "mesa")
        await mesh.start_all()
        yield [Cluster(mesh.planes[n], mesh.agents[n], folder / "agents") for n in mesh.planes]


async def deploy_cart(fjord, mesa, probed):
    await fjord.deploy("cart", LOCAL, affinity="none")
    await mesa.deploy("cart", FIRST, SECOND, affinity="none")
    await fjord.routes("cart", LOCAL, FIRST, SECOND)
    await eventually(lambda: probed >= {FIRST, SECOND})


async def test_a_dead_pod_is_turned_off_beside_mistyped_exports_among_4000_services(fjord, mesa):
    names = [f"payments-gateway-{number:05}-internal" for number in range(4000)]
    headless = {"spec": {"clusterIP": "None"}}  # The API server takes long to allocate IPs.
    for first in range(0, len(names), 20):
        batch = [service(one) | headless for one in names[first : first + 20]]
        await asyncio.gather(*(fjord.api.create(SERVICES, one) for one in batch))
    async with probing(fjord) as probed:
        await deploy_cart(fjord, mesa, probed)
        for one in names[:5]:
            await fjord.api.create(exports_in(), export_of(one.replace("gate", "gaet")))
        await fjord.doctor(f"did you mean shop/{names[0]}?")
        with crashed(FIRST):
            await fjord.routes("cart", LOCAL, SECOND, off=[FIRST])


async def test_two_healthy_pods_among_2000_dead_ones_return_after_a_cut(fjord, mesa):
    async with probing(fjord) as probed:
        await deploy_cart(fjord, mesa, probed)
        others = {f"api-{n}": [f"10.41.{n}.{host}" for host in range(1, 11)] for n in range(200)}
        for other, pods in others.items():
            await offer(mesa.api, other, dict.fromkeys(pods, True))
            await join(fjord.api, other)
        await eventually(lambda: all(map(probed.issuperset, others.values())), seconds=300)
        with crashed("10.41.0.0/16"):
            await fjord.doctor("200 services")
            await fjord.routes("cart", LOCAL, FIRST, SECOND)
            with cut_off("10.40.0.0/15"):
                await fjord.routes("cart", LOCAL, off=[FIRST, SECOND])
                await fjord.doctor("cluster mesa: pods unreachable")
            await fjord.routes("cart", LOCAL, FIRST, SECOND)
