"""HTTP requests through a real Traefik follow the route of a global Service."""

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web

from testbed.kube import tools
from testbed.kube.api import Api
from testbed.kube.processes import Program
from testbed.objects import NAMESPACE, SERVICES
from testbed.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
INGRESSES = f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/ingresses"
URL = "http://127.0.0.1:8000"
LOCAL, REMOTE = "10.20.0.1", {f"10.40.0.{host}" for host in range(1, 5)}


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def backends():
    async def own_address(request):
        return web.Response(text=request.transport.get_extra_info("sockname")[0])

    runner = web.ServerRunner(web.Server(own_address))
    await runner.setup()
    for address in (LOCAL, *REMOTE):
        await web.TCPSite(runner, address, 8080).start()
    yield
    await runner.cleanup()


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def traefik(shared_mesh):
    plane = shared_mesh.planes["fjord"]
    options = [
        "--entrypoints.web.address=127.0.0.1:8000",
        "--ping.entrypoint=web",
        "--providers.kubernetesingress",
        "--providers.providersthrottleduration=50ms",
        "--global.checknewversion=false",
    ]
    async with Api(URL) as probe:
        program = Program(
            "Traefik",
            [str(tools.traefik()), *options],
            log=plane.folder / "logs" / "traefik.log",
            ready=lambda: probe.answers_ok("/ping"),
            environment={"KUBECONFIG": str(plane.admin_kubeconfig)},
        )
        await program.start()
        yield
        await program.kill()


async def expose(cluster, name):
    backend = {"service": {"name": name, "port": {"number": 80}}}
    rule = {"http": {"paths": [{"path": f"/{name}", "pathType": "Exact", "backend": backend}]}}
    await cluster.api.create(INGRESSES, {"metadata": {"name": name}, "spec": {"rules": [rule]}})


async def answers(name, cookies=None):
    """Return the pods and error statuses that answer 20 requests. Traefik uses round robin."""
    found = set()
    async with aiohttp.ClientSession(URL, cookies=cookies) as session:
        for _ in range(20):
            async with session.get(f"/{name}") as response:
                found.add(await response.text() if response.ok else response.status)
    return found


async def reaches(name, *pods):
    await eventually(lambda: answers(name), lambda found: found == set(pods))


async def test_traefik_uses_remote_pods_only_while_the_local_pod_is_not_ready(fjord, mesa, name):
    await fjord.deploy(name, LOCAL)
    await fjord.routes(name, LOCAL)
    await mesa.deploy(name, *REMOTE)
    await fjord.routes(name, LOCAL, off=REMOTE)
    await expose(fjord, name)
    await reaches(name, LOCAL)
    await fjord.set_pod(f"{name}-0", LOCAL, ready=False)
    await reaches(name, *REMOTE)
    await fjord.set_pod(f"{name}-0", LOCAL, ready=True)
    await reaches(name, LOCAL)
    await fjord.event(name, "Recovered")


@pytest.mark.usefixtures("fallback")
@pytest.mark.slow
async def test_fallback_endpoints_get_no_request_until_the_agent_promotes_them(fjord, mesa, name):
    await fjord.deploy(name, LOCAL)
    await fjord.routes(name, LOCAL)
    await mesa.deploy(name, *REMOTE)
    slices = await fjord.routes(name, LOCAL, off=REMOTE)
    assert all(entry["conditions"]["serving"] for one in slices for entry in one["endpoints"])
    await expose(fjord, name)
    await reaches(name, LOCAL)
    await fjord.agent.stop()
    await fjord.set_pod(f"{name}-0", LOCAL, ready=False)
    await eventually(lambda: answers(name), lambda found: found <= {404, 503})
    await fjord.agent.start()
    await reaches(name, *REMOTE)
    await fjord.set_pod(f"{name}-0", LOCAL, ready=True)
    await reaches(name, LOCAL)


@pytest.mark.usefixtures("fallback")
@pytest.mark.slow
async def test_a_sticky_session_stays_on_a_fallback_endpoint_until_the_service_opts_out(
    fjord, mesa, name
):
    sticky = {"traefik.ingress.kubernetes.io/service.sticky.cookie": "true"}
    await fjord.deploy(name, LOCAL, annotations=sticky)
    await fjord.routes(name, LOCAL)
    await mesa.deploy(name, *REMOTE)
    await expose(fjord, name)
    await fjord.set_pod(f"{name}-0", LOCAL, ready=False)
    await reaches(name, *REMOTE)
    async with aiohttp.ClientSession(URL) as session, session.get(f"/{name}") as response:
        pod, cookies = await response.text(), {k: v.value for k, v in response.cookies.items()}
    await fjord.set_pod(f"{name}-0", LOCAL, ready=True)
    await reaches(name, LOCAL)
    assert await answers(name, cookies) == {pod}
    opt_out = {"replicator.dev/fallback": "false"}
    await fjord.api.patch(f"{SERVICES}/{name}", {"metadata": {"annotations": opt_out}})
    await eventually(lambda: answers(name, cookies), lambda found: found == {LOCAL})


@pytest.mark.slow
async def test_traefik_avoids_a_drained_cluster_and_uses_half_its_pods_at_weight_50(
    fjord, mesa, name
):
    await fjord.deploy(name, LOCAL, affinity="none")
    await mesa.deploy(name, *REMOTE)
    await expose(fjord, name)
    await reaches(name, LOCAL, *REMOTE)
    try:
        await fjord.decide("drain", "mesa")
        await reaches(name, LOCAL)
    finally:
        await fjord.decide("undrain", "mesa")
    try:
        await fjord.decide("weight", "mesa", "50")
        found = await eventually(lambda: answers(name), lambda pods: len(pods & REMOTE) == 2)
        assert found - REMOTE == {LOCAL}
    finally:
        await fjord.decide("weight", "mesa", "100")
    await reaches(name, LOCAL, *REMOTE)


async def test_an_ingress_for_a_derived_service_reaches_remote_pods(shared_mesh, fjord, mesa, name):
    await mesa.export(name, *REMOTE)
    derived = (await shared_mesh.expect_import("fjord", name, {"mesa"})).derived["metadata"]["name"]
    await expose(fjord, derived)
    await reaches(derived, *REMOTE)
