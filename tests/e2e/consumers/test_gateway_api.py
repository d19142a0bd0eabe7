"""The manual's HTTPRoutes follow failovers and drains in Traefik's Gateway API provider."""

from contextlib import AsyncExitStack

import pytest
import pytest_asyncio
import yaml

from testbed.agent_programs import ROOT
from testbed.kube import tools
from testbed.kube.api import Api
from testbed.kube.control_plane import COLLECTIONS
from testbed.kube.crds import gateway_crds
from testbed.kube.processes import Program
from testbed.objects import NAMESPACE, SLICES, endpoint, endpoint_slice, readiness
from testbed.waiting import eventually

from .gateway_pods import FJORD, MESA, REQUESTS, answering_pods, answers

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
EXAMPLES = ROOT / "examples" / "ingress"
GROUP = "/apis/gateway.networking.k8s.io/v1"
ROUTES = f"{GROUP}/namespaces/{NAMESPACE}/httproutes"
PORT = 8020
URL = f"http://127.0.0.1:{PORT}"


async def install_gateway(plane):
    for path in gateway_crds():
        crd = yaml.safe_load(path.read_text())
        if crd["spec"]["names"]["kind"] == "TLSRoute":
            # Its validation rules need Kubernetes 1.31, and no test creates a TLSRoute.
            for version in crd["spec"]["versions"]:
                version["schema"] = {"openAPIV3Schema": {"type": "object"}}
        await plane.admin.create(COLLECTIONS[crd["kind"]], crd)
        resources = f"{GROUP}/{crd['spec']['names']['plural']}"
        await plane.admin.wait_for(resources, lambda _: True, what=f"{resources} are listed")
    gateway_class = {
        "kind": "GatewayClass",
        "metadata": {"name": "traefik"},
        "spec": {"controllerName": "traefik.io/gateway-controller"},
    }
    listener = {"name": "web", "protocol": "HTTP", "port": PORT}
    gateway = {
        "kind": "Gateway",
        "metadata": {"name": "public"},
        "spec": {"gatewayClassName": "traefik", "listeners": [listener]},
    }
    version = {"apiVersion": GROUP.removeprefix("/apis/")}
    await plane.admin.create(f"{GROUP}/gatewayclasses", version | gateway_class)
    await plane.admin.create(f"{GROUP}/namespaces/{NAMESPACE}/gateways", version | gateway)


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def traefik(shared_mesh):
    plane = shared_mesh.planes["fjord"]
    await install_gateway(plane)
    options = [
        f"--entrypoints.web.address=127.0.0.1:{PORT}",
        "--ping.entrypoint=web",
        "--providers.kubernetesgateway",
        "--providers.providersthrottleduration=50ms",
        "--global.checknewversion=false",
    ]
    async with answering_pods(), Api(URL) as probe:
        program = Program(
            "Traefik",
            [str(tools.traefik()), *options],
            log=plane.folder / "logs" / "traefik-gateway.log",
            ready=lambda: probe.answers_ok("/ping"),
            environment={"KUBECONFIG": str(plane.admin_kubeconfig)},
        )
        await program.start()
        yield
        await program.kill()


@pytest_asyncio.fixture(loop_scope="session")
async def apply_example(fjord, name):
    """Yield a function that creates an example's route, for the test's Service in place of cart."""

    async def apply(file):
        text = (EXAMPLES / file).read_text().replace("name: cart", f"name: {name}")
        route = await fjord.api.create(ROUTES, yaml.safe_load(text))
        cleanup.push_async_callback(fjord.api.delete, f"{ROUTES}/{route['metadata']['name']}")

    async with AsyncExitStack() as cleanup:
        yield apply


async def reaches(*clusters):
    await eventually(lambda: answers(URL), lambda counts: counts.keys() == set(clusters))


async def health_check(*, passes):
    def is_settled(counts):
        if passes:
            return counts.keys() == {"fjord"}
        return all(isinstance(answer, int) for answer in counts)

    await eventually(lambda: answers(f"{URL}/ready", "health.shop.example"), is_settled)


@pytest.mark.slow
async def test_the_examples_routes_follow_a_failover_and_a_drain(fjord, mesa, name, apply_example):
    health = {"replicator.dev/health-service": f"{name}-health"}
    only = f"--service={NAMESPACE}/{name}"
    await fjord.deploy(name, FJORD[0], annotations=health)
    await mesa.deploy(name, *MESA, annotations=health)
    await fjord.routes(name, FJORD[0], off=MESA)
    await apply_example("httproute.yaml")
    await apply_example("health-route.yaml")
    await reaches("fjord")
    await health_check(passes=True)

    await fjord.set_pod(f"{name}-0", FJORD[0], ready=False)
    await reaches("mesa")
    await health_check(passes=False)

    await fjord.set_pod(f"{name}-0", FJORD[0], ready=True)
    await fjord.decide("drain", "mesa", only, "--wait")
    await reaches("fjord")
    await health_check(passes=True)

    await fjord.decide("undrain", "mesa", only)
    await fjord.decide("drain", "fjord", only, "--wait")
    await health_check(passes=False)


@pytest.mark.slow
async def test_an_ipv4_service_loses_no_request_to_the_unrouted_ipv6_addresses_of_a_peer(
    fjord, mesa, name, apply_example
):
    addresses = ["fd10:42::1", "fd10:42::2"]
    ipv6 = endpoint_slice(f"{name}-ipv6", name, [endpoint(address) for address in addresses])
    await fjord.deploy(name, *FJORD, affinity="none")
    await mesa.deploy(name, *MESA)
    await mesa.api.create(SLICES, ipv6 | {"addressType": "IPv6"})
    await fjord.api.wait_for(
        SLICES,
        lambda slices: readiness(slices).keys() == {*FJORD, *MESA, *addresses},
        what="fjord has both of mesa's families",
        query={"labelSelector": f"kubernetes.io/service-name={name}"},
    )
    await apply_example("httproute.yaml")
    await eventually(lambda: answers(URL), lambda counts: {"fjord", "mesa"} <= counts.keys())
    counts = await answers(URL)
    assert counts["fjord"] + counts["mesa"] == REQUESTS, counts
