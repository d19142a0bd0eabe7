"""Running agents whose control plane lags, restarts, is restored or gains a mutating webhook."""

import asyncio
import base64
import json
import shutil
import ssl
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from urllib.parse import urlsplit

import pytest
import pytest_asyncio
import yaml
from aiohttp import web

from testbed.kube.control_plane import ControlPlane
from testbed.objects import NAMESPACE, SERVICES, SLICES, change, readiness, service
from testbed.waiting import eventually

from .multicluster import RBAC, MulticlusterMesh, apply_crds, managed_slices_of, of_service

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(600, func_only=True),
]

WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
WAIT_SECONDS = 90
"""More than a watch lasts, and far less than the time between two periodic lists."""


class Balancer:
    """A TCP load balancer that sends new connections to the loopback port ``target``."""

    def __init__(self, target):
        self.target, self.hangs, self._writers = target, False, []

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_):
        self._server.close()
        self.close_connections()

    def close_connections(self):
        for writer in self._writers:
            writer.close()

    async def _serve(self, reader, writer):
        self._writers.append(writer)
        with suppress(OSError):
            back_reader, back_writer = await asyncio.open_connection("127.0.0.1", self.target)
            self._writers.append(back_writer)
            await asyncio.gather(self._copy(reader, back_writer), self._copy(back_reader, writer))
        writer.close()

    async def _copy(self, source, sink):
        with suppress(OSError):
            while data := await source.read(65536):
                if not self.hangs:
                    sink.write(data)
        sink.close()


class BalancedMesh(MulticlusterMesh):
    """Clients are in fjord. The agent of mesa reaches its API server through ``balancer``."""

    def __init__(self, planes, folder, balancer):
        super().__init__(planes, folder)
        self.balancer = balancer

    async def command(self, cluster, word):
        """Return the exit status and the output of a command."""
        agent = yaml.safe_load((self._folder / cluster / "agent.yaml").read_text())["operator"]
        words = "-m", "replicator", word, "--agent", agent
        process = await asyncio.create_subprocess_exec(
            sys.executable, *words, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
        )
        output, _ = await process.communicate()
        return process.returncode, output.decode()

    async def expect_synced(self, *, synced):
        def agrees(result):
            status, text = result
            return status == 0 if synced else status == 1 and "not synced" in text

        await eventually(partial(self.command, "mesa", "status"), agrees, seconds=WAIT_SECONDS)

    async def expect_only_pod(self, name, address):
        await self.planes["fjord"].admin.wait_for(
            SLICES,
            lambda found: readiness(found) == {address: True},
            what=f"clients in fjord use only {address}",
            query=managed_slices_of(name),
            seconds=WAIT_SECONDS,
        )


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def clusters(programs, crds, run_folder):
    async with AsyncExitStack() as stack:
        planes = {}
        for index, name in enumerate(("fjord", "mesa")):
            plane = ControlPlane(name, index, programs, run_folder / f"lifecycle-{name}")
            planes[name] = await stack.enter_async_context(plane)
            await plane.create_namespace(NAMESPACE)
            await plane.create_from(RBAC)
            await apply_crds(plane, crds)
            await plane.controller_manager.stop()
        balancer = await stack.enter_async_context(Balancer(urlsplit(planes["mesa"].server).port))
        planes["mesa"].server = f"https://127.0.0.1:{balancer.port}"
        mesh = BalancedMesh(planes, run_folder / "agents-lifecycle", balancer)
        yield await stack.enter_async_context(mesh)


async def test_a_lagging_api_server_is_reported_while_it_gets_connections_and_then_left(
    clusters, name
):
    mesa, healthy = clusters.planes["mesa"], clusters.balancer.target
    async with AsyncExitStack() as stack:
        stack.callback(setattr, clusters.balancer, "target", healthy)
        etcd_link = await stack.enter_async_context(Balancer(mesa.etcd_port))
        lagging = await stack.enter_async_context(mesa.second_apiserver(etcd_link.port))
        clusters.balancer.target = lagging
        await clusters.agents["mesa"].restart()
        await clusters.offer("mesa", name, {"10.7.0.1": True})
        await clusters.expect_only_pod(name, "10.7.0.1")

        etcd_link.hangs, clusters.balancer.target = True, healthy
        await change(mesa.admin, name, {"10.7.0.2": True})
        await clusters.expect_only_pod(name, "10.7.0.2")
        written = await clusters.slices("fjord", name)

        # The lagging server still has the deleted pod.
        clusters.balancer.target = lagging
        clusters.balancer.close_connections()
        log = clusters.agents["mesa"].log
        start = len(log.read_text())
        report = "endpointslices: the API server did not confirm"
        await eventually(lambda: report in log.read_text()[start:], seconds=WAIT_SECONDS)
        await clusters.expect_synced(synced=False)

        clusters.balancer.target = healthy
        await clusters.expect_synced(synced=True)
        assert await clusters.slices("fjord", name) == written


@asynccontextmanager
async def stopped(plane):
    await plane.apiserver.kill()
    await plane.etcd.stop()
    yield
    await plane.etcd.start()
    await plane.apiserver.start()


async def test_a_running_agent_follows_an_etcd_that_is_restored_to_a_lower_revision(
    clusters, name, tmp_path
):
    mesa = clusters.planes["mesa"]
    await clusters.offer("mesa", name, {"10.7.1.1": True})
    async with stopped(mesa):
        shutil.copytree(mesa.folder / "etcd", tmp_path / "backup")
    for number in range(300):
        labels = {"metadata": {"labels": {"revision": str(number)}}}
        await mesa.admin.patch("/api/v1/namespaces/default", labels)
    await change(mesa.admin, name, {"10.7.1.2": True})
    await clusters.expect_only_pod(name, "10.7.1.2")

    async with stopped(mesa):
        shutil.rmtree(mesa.folder / "etcd")
        shutil.move(tmp_path / "backup", mesa.folder / "etcd")
    await change(mesa.admin, name, {"10.7.1.3": True})
    await clusters.expect_only_pod(name, "10.7.1.3")
    await clusters.expect_synced(synced=True)


async def test_a_restart_of_the_api_server_rewrites_no_slice_in_any_cluster(clusters, name):
    await clusters.offer("mesa", name, {"10.7.2.1": True})
    await clusters.offer("fjord", name, {"10.8.2.1": True})
    await clusters.expect_everywhere(name, {"fjord", "mesa"})
    marks = await clusters.marks()

    await clusters.planes["mesa"].apiserver.restart()
    await clusters.expect_synced(synced=True)
    await clusters.flush()

    for cluster in clusters.planes:
        writes = await clusters.writes_since(marks, cluster)
        assert [call for call in writes if call.resource == "endpointslices"] == []


async def prefer_close(request):
    review = await request.json()
    patch = [{"op": "add", "path": "/spec/trafficDistribution", "value": "PreferClose"}]
    review["response"] = {
        "uid": review.pop("request")["uid"],
        "allowed": True,
        "patchType": "JSONPatch",
        "patch": base64.b64encode(json.dumps(patch).encode()).decode(),
    }
    return web.json_response(review)


async def add_service_webhook(stack, plane, handler):
    pki, tls = plane.folder / "pki", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pki / "server.crt", pki / "server.key")
    runner = web.ServerRunner(web.Server(handler))
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    services = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["services"]}
    hook = {
        "name": "policy.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "rules": [{**services, "operations": ["CREATE", "UPDATE"]}],
        "clientConfig": {
            "url": f"https://127.0.0.1:{runner.addresses[0][1]}",
            "caBundle": base64.b64encode((pki / "ca.crt").read_bytes()).decode(),
        },
    }
    await plane.admin.create(WEBHOOKS, {"metadata": {"name": "policy"}, "webhooks": [hook]})
    stack.push_async_callback(plane.admin.delete, f"{WEBHOOKS}/policy")


async def test_a_webhook_that_sets_traffic_distribution_causes_no_write_and_no_fault(
    clusters, name
):
    fjord = clusters.planes["fjord"]
    async with AsyncExitStack() as stack:
        await add_service_webhook(stack, fjord, prefer_close)
        dry_run = partial(fjord.admin.create, f"{SERVICES}?dryRun=All", service("trial"))
        await eventually(dry_run, lambda created: "trafficDistribution" in created["spec"])
        await clusters.offer("mesa", name, {"10.7.3.1": True})
        await clusters.expect_import("fjord", name, {"mesa"})
        marks = await clusters.marks()
        await change(clusters.planes["mesa"].admin, name, {"10.7.3.2": True})
        await clusters.expect_only_pod(name, "10.7.3.2")
        await clusters.flush()

        (derived,) = (await fjord.admin.get(SERVICES, of_service(name)))["items"]
        assert derived["spec"]["trafficDistribution"] == "PreferClose"
        writes = await clusters.writes_since(marks, "fjord")
        assert [call for call in writes if call.resource == "services"] == []
        _, report = await clusters.command("fjord", "doctor")
        assert "reverted" not in report
