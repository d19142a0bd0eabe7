"""A real HAProxy, as the global load balancer, polls through a real Traefik in each cluster."""

import asyncio
import re
import subprocess
from contextlib import AsyncExitStack

import aiohttp
import pytest
import pytest_asyncio
import yaml
from aiohttp import web

from testbed.agent_programs import ROOT
from testbed.kube import tools
from testbed.kube.api import Api
from testbed.kube.processes import Program
from testbed.objects import NAMESPACE, SERVICES, service
from testbed.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]
INGRESSES = f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/ingresses"
HEALTH = "replicator.dev/health-service"
PODS = {"fjord": "10.21.0.1", "mesa": "10.41.0.1"}
PORTS = {"fjord": 8001, "mesa": 8002}
HTTPS = {"fjord": "127.0.1.1", "mesa": "127.0.1.2"}
GUIDE = ROOT / "docs/guides/internet-clients.md"
URL = "http://127.0.0.1:8010"
CONFIG = """
defaults
  mode http
  timeout connect 5s
  timeout client 10s
  timeout server 10s
  timeout check 5s
listen internet
  bind 127.0.0.1:8010
  monitor-uri /haproxy
  balance roundrobin
  option httpchk
  http-check send meth GET uri / ver HTTP/1.1 hdr Host health.shop.example
  http-response set-header X-Region %s
  default-server check inter 200ms fall 2 rise 2
  server fjord 127.0.0.1:8001
  server mesa 127.0.0.1:8002
"""


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def internet(shared_mesh, run_folder):
    async def answer(_):
        return web.Response(text="ok")

    async def start(name, command, port, path, environment=None):
        probe = await stack.enter_async_context(Api(f"http://127.0.0.1:{port}"))
        log = run_folder / "internet" / "logs" / f"{name}.log"
        program = Program(
            name, command, log=log, ready=lambda: probe.answers_ok(path), environment=environment
        )
        stack.push_async_callback(program.kill)
        await program.start()

    async with AsyncExitStack() as stack:
        runner = web.ServerRunner(web.Server(answer))
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        for name, plane in shared_mesh.planes.items():
            await web.TCPSite(runner, PODS[name], 8080).start()
            command = [
                str(tools.traefik()),
                f"--entrypoints.web.address=127.0.0.1:{PORTS[name]}",
                f"--entrypoints.websecure.address={HTTPS[name]}:443",
                "--ping.entrypoint=web",
                "--providers.kubernetesingress",
                "--providers.providersthrottleduration=50ms",
                "--global.checknewversion=false",
            ]
            environment = {"KUBECONFIG": str(plane.admin_kubeconfig)}
            await start(f"traefik-{name}", command, PORTS[name], "/ping", environment)
        (config := run_folder / "haproxy.cfg").write_text(CONFIG)
        await start("haproxy", [str(tools.haproxy()), "-db", "-f", str(config)], 8010, "/haproxy")
        yield


def rule(host, name):
    backend = {"service": {"name": name, "port": {"number": 80}}}
    return {
        "host": host,
        "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]},
    }


@pytest_asyncio.fixture(loop_scope="session")
async def shop(both, name):
    """Deploy a global Service with a health Service in both clusters; yield its name."""
    for cluster in both:
        await cluster.deploy(name, PODS[cluster.plane.name], annotations={HEALTH: f"{name}-health"})
        rules = [rule("shop.example", name), rule("health.shop.example", f"{name}-health")]
        await cluster.api.create(INGRESSES, {"metadata": {"name": name}, "spec": {"rules": rules}})
    await both[0].routes(name, PODS["fjord"], off=[PODS["mesa"]])
    await both[1].routes(name, PODS["mesa"], off=[PODS["fjord"]])
    await wait_for_regions("fjord", "mesa")
    yield name
    for cluster in both:
        await cluster.api.delete(f"{INGRESSES}/{name}")


async def regions():
    """Return the regions at which 10 requests enter, and the statuses of those that fail."""
    found = set()
    async with aiohttp.ClientSession(URL, headers={"Host": "shop.example"}) as session:
        for _ in range(10):
            async with session.get("/") as response:
                found.add(response.headers["X-Region"] if response.ok else response.status)
    return found


async def wait_for_regions(*wanted):
    await eventually(regions, lambda found: found == set(wanted))


async def assert_regions_stay(*wanted):
    """Observe for many check intervals."""
    for _ in range(15):
        assert await regions() == set(wanted)
        await asyncio.sleep(0.2)


async def cli_output(cluster, *arguments):
    return " ".join((await cluster._cli(*arguments))[1].split())


async def test_haproxy_leaves_a_drained_or_podless_cluster_and_uses_a_drained_one_as_last_resort(
    fjord, mesa, shop
):
    only = f"--service={NAMESPACE}/{shop}"
    assert "via health-service" in await cli_output(mesa, "drain", "fjord", only, "--dry-run")
    await mesa.decide("drain", "fjord", only, "--wait")
    written = await fjord.api.get(f"{SERVICES}/{shop}-health")
    assert len(written["spec"]["selector"]) == 2
    await wait_for_regions("mesa")
    assert "mesa can take the clients" in await cli_output(fjord, "explain", f"{NAMESPACE}/{shop}")
    await mesa.set_pod(f"{shop}-0", PODS["mesa"], ready=False)
    await wait_for_regions("fjord")
    await mesa.set_pod(f"{shop}-0", PODS["mesa"], ready=True)
    await wait_for_regions("mesa")
    await mesa.decide("undrain", "fjord", only)
    await wait_for_regions("fjord", "mesa")
    await fjord.set_pod(f"{shop}-0", PODS["fjord"], ready=False)
    await wait_for_regions("mesa")


async def test_haproxy_keeps_both_regions_when_every_cluster_is_drained(fjord, shop):
    only, operator = f"--service={NAMESPACE}/{shop}", f"--operator={fjord._operator}"
    await fjord.decide("weight", "mesa", "0", only)
    await wait_for_regions("fjord")
    await fjord.decide("weight", "mesa", "100", only)
    await fjord.decide("drain", "fjord", only)
    await wait_for_regions("mesa")
    assert "keeps passing" in await cli_output(fjord, "drain", "mesa", only, operator)
    await wait_for_regions("fjord", "mesa")
    await assert_regions_stay("fjord", "mesa")
    await cli_output(fjord, "drain", "fjord", only, "--last", operator)
    await wait_for_regions("mesa")


@pytest.mark.parametrize("wanted", [("fjord", "mesa"), ("mesa",)], ids=["normal", "drained"])
async def test_haproxy_keeps_its_regions_when_all_agents_and_an_api_server_die(
    shared_mesh, fjord, shop, wanted
):
    if "fjord" not in wanted:
        await fjord.decide("drain", "fjord", f"--service={NAMESPACE}/{shop}", "--wait")
    await wait_for_regions(*wanted)
    written = await fjord.api.get(f"{SERVICES}/{shop}-health")
    await asyncio.gather(*(agent.kill() for agent in shared_mesh.agents.values()))
    await assert_regions_stay(*wanted)
    await fjord.plane.apiserver.kill()
    try:
        await assert_regions_stay(*wanted)
    finally:
        await shared_mesh.start_all()
    await assert_regions_stay(*wanted)
    assert await fjord.api.get(f"{SERVICES}/{shop}-health") == written


async def run(*command):
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.DEVNULL)
    return await process.wait()


@pytest_asyncio.fixture(loop_scope="session")
async def guide_check(fjord, shop, tmp_path):
    """Create the guide's Ingress in fjord; yield a function that runs the guide's curl command."""
    guide = GUIDE.read_text(encoding="utf-8").replace("cart-health", f"{shop}-health")
    ingress = yaml.safe_load(re.search(r"```yaml\n(.*?)```", guide, re.DOTALL)[1])
    ingress["metadata"]["namespace"] = NAMESPACE
    (tls,) = ingress["spec"]["tls"]
    certificate, key = tmp_path / "tls.crt", tmp_path / "tls.key"
    await run(
        *("openssl", "req", "-x509", "-nodes", "-subj", "/CN=health", "-newkey", "rsa:2048"),
        *("-addext", f"subjectAltName=DNS:{tls['hosts'][0]}", "-out", certificate, "-keyout", key),
    )
    objects = {
        "/apis/networking.k8s.io/v1/ingressclasses": {
            "metadata": {"name": "traefik"},
            "spec": {"controller": "traefik.io/ingress-controller"},
        },
        f"/api/v1/namespaces/{NAMESPACE}/secrets": {
            "metadata": {"name": tls["secretName"]},
            "stringData": {file.name: file.read_text() for file in (certificate, key)},
        },
        INGRESSES: ingress,
    }
    for path, manifest in objects.items():
        await fjord.api.create(path, manifest)
    curl = re.search(r"^curl .*", guide, re.MULTILINE)[0].replace("198.51.100.10", HTTPS["fjord"])
    yield lambda: run(*curl.split(), "--silent", "--cacert", certificate)
    for path, manifest in objects.items():
        await fjord.api.delete(f"{path}/{manifest['metadata']['name']}")


async def test_the_guides_https_check_passes_and_fails_only_during_a_drain(
    fjord, shop, guide_check
):
    only, http_error = f"--service={NAMESPACE}/{shop}", 22
    await eventually(guide_check, lambda status: status == 0)
    await fjord.decide("drain", "fjord", only, "--wait")
    await eventually(guide_check, lambda status: status == http_error)
    await fjord.decide("undrain", "fjord", only)
    await eventually(guide_check, lambda status: status == 0)


async def test_invalid_or_taken_health_service_names_produce_events(fjord, name):
    foreign = await fjord.api.create(SERVICES, service(f"{name}-taken"))
    await fjord.deploy(name, annotations={HEALTH: f"{name}-taken"})
    await fjord.event(name, "CompanionNameTaken", f"{name}-taken")
    await fjord.api.patch(f"{SERVICES}/{name}", {"metadata": {"annotations": {HEALTH: "No_Name"}}})
    await fjord.event(name, "InvalidHealthService", "No_Name")
    assert await fjord.api.get(f"{SERVICES}/{name}-taken") == foreign
