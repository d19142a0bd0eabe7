"""A real API server behind a silent proxy or a hanging webhook, and the chart's FlowSchemas."""

import asyncio
import base64
import ssl
import sys
import time
from contextlib import AsyncExitStack, suppress
from random import Random
from urllib.parse import urlsplit

import aiohttp
import pytest
import pytest_asyncio
import yaml

from bench.kube_pair import SOURCE, TARGET, Pair
from clusters.kubernetes import KubernetesSettings, WatchSettings
from clusters.kubernetes.cluster import KubernetesCluster
from clusters.model import ServiceKey
from clusters.runtime.clock import SystemClock
from clusters.settings import ExportMode, NamespaceFilter
from testbed.agents import ACCOUNT
from testbed.objects import SERVICES, SLICES, SOURCE_LABEL, change, offer, readiness, service
from testbed.waiting import eventually

from .chart import objects, render

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(600, func_only=True),
]

FLOW_CONTROL = "/apis/flowcontrol.apiserver.k8s.io/v1"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def pair(run_folder):
    async with Pair(run_folder / "api-faults") as pair:
        yield pair


class Relay:
    """A TCP relay that can discard the data of its connections and keep them open."""

    def __init__(self, target):
        self.target = target
        self.accepted = self.silent_up_to = 0
        self.writers = []

    async def start(self, stack):
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        stack.callback(server.close)
        stack.callback(lambda: [writer.close() for writer in self.writers])
        return f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def _serve(self, reader, writer):
        self.accepted = number = self.accepted + 1
        self.writers.append(writer)
        back_reader, back_writer = await asyncio.open_connection("127.0.0.1", self.target)
        self.writers.append(back_writer)

        async def copy(source, sink):
            with suppress(OSError):
                while data := await source.read(65536):
                    if number > self.silent_up_to:
                        sink.write(data)

        await asyncio.gather(copy(reader, back_writer), copy(back_reader, writer))


async def test_watches_behind_a_silent_proxy_are_reported_and_resume_without_a_list(pair, tmp_path):
    plane, key = pair.planes[SOURCE], ServiceKey("shop", "relayed")
    await offer(plane.admin, key.name, {"10.4.0.1": True}, joins=False)
    async with AsyncExitStack() as stack:
        relay, kubeconfig = Relay(urlsplit(plane.server).port), tmp_path / "kubeconfig"
        text = plane.admin_kubeconfig.read_text()
        kubeconfig.write_text(text.replace(plane.server, await relay.start(stack)))
        cluster = await KubernetesCluster.from_kubeconfig(
            str(kubeconfig),
            None,
            cluster=SOURCE,
            export=ExportMode.ALL,
            namespaces=NamespaceFilter(),
            clock=SystemClock(),
            rng=Random(1),
            settings=KubernetesSettings(
                watch=WatchSettings(watch_seconds=12, response_timeout=5, back_off_max=1)
            ),
            environ={},
        )
        task = asyncio.create_task(cluster.run(lambda _: None, lambda _: None))
        stack.push_async_callback(asyncio.wait, [task])
        stack.callback(task.cancel)
        await cluster.wait_synced()

        async def is_outdated():
            return all(one.outdated_seconds for one in cluster.health().resources)

        async def is_current():
            outdated = any(one.outdated_seconds for one in cluster.health().resources)
            return not outdated and cluster.local(key).endpoints[0].address == "10.4.0.2"

        relay.silent_up_to = float("inf")
        await change(plane.admin, key.name, {"10.4.0.2": True})
        await eventually(is_outdated, seconds=120)
        relay.silent_up_to = relay.accepted
        await eventually(is_current, seconds=120)

        relists = {name for name in cluster.health().counters if "relists" in name}
        assert relists == {'watch_relists_total{reason="start"}'}


async def hanging_webhook(stack, plane, seconds):
    """Delay every create and update by ``seconds`` with a fail-open webhook that never answers."""
    relay = Relay(urlsplit(plane.server).port)
    relay.silent_up_to = float("inf")
    ca = base64.b64encode((plane.folder / "pki" / "ca.crt").read_bytes()).decode()
    everything = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}
    hook = {
        "name": "hanging.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Ignore",
        "timeoutSeconds": seconds,
        "rules": [{**everything, "operations": ["CREATE", "UPDATE"]}],
        "clientConfig": {"url": await relay.start(stack), "caBundle": ca},
    }
    await plane.admin.create(WEBHOOKS, {"metadata": {"name": "hanging"}, "webhooks": [hook]})
    stack.push_async_callback(plane.admin.delete, f"{WEBHOOKS}/hanging")
    while not relay.accepted:
        await plane.admin.patch("/api/v1/namespaces/shop?dryRun=All", {})


@pytest.mark.parametrize("seconds", [3, 10])
async def test_a_drain_is_written_and_checkpointed_behind_a_hanging_webhook(pair, seconds):
    plane = pair.planes[TARGET]
    remote = {f"hook{seconds}-{n}": f"10.5.{seconds}.{n + 1}" for n in range(10)}
    for name, address in remote.items():
        await plane.admin.create(SERVICES, service(name, affinity="none"))
        await offer(plane.admin, name, {"10.6.0.1": True})
        await offer(pair.planes[SOURCE].admin, name, {address: True}, joins=False)

    async def imported(*, ready):
        await plane.admin.wait_for(
            SLICES,
            lambda found: all(readiness(found).get(one) == ready for one in remote.values()),
            what=f"the readiness of the remote endpoints is {ready}",
            query={"labelSelector": SOURCE_LABEL},
            seconds=120,
        )

    operator = pair.folder / "agents" / "operator"

    async def replicator(*arguments):
        command = (
            "-m",
            "replicator",
            *arguments,
            "--agent",
            pair.operators[TARGET],
            "--operator",
            operator,
        )
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            *command,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await process.communicate()
        assert process.returncode == 0, output
        return output.decode()

    await imported(ready=True)
    async with AsyncExitStack() as stack:
        await hanging_webhook(stack, plane, seconds)
        began = time.monotonic()
        drain = asyncio.create_task(replicator("drain", SOURCE))
        await imported(ready=False)
        print(f"drained after {time.monotonic() - began:.1f} s")  # noqa: T201
        assert "ConfigMap" not in await drain
        metrics = await pair.metrics(TARGET)
    await replicator("undrain", SOURCE)

    assert metrics["replicator_checkpoint_failing"] == 0
    assert metrics['replicator_materialize_errors_total{reason="timeout"}'] == 0


async def test_the_chart_raises_the_priority_of_the_agents_requests(pair):
    plane = pair.planes[TARGET]
    for one in objects(render(f"fullnameOverride={ACCOUNT[1]}")):
        if one["kind"] == "FlowSchema":
            await plane.admin.create(f"{FLOW_CONTROL}/flowschemas", one)
    levels = (await plane.admin.get(f"{FLOW_CONTROL}/prioritylevelconfigurations"))["items"]
    names = {one["metadata"]["uid"]: one["metadata"]["name"] for one in levels}
    kubeconfig = yaml.safe_load((await plane.service_account_kubeconfig(*ACCOUNT)).read_text())
    headers = {"Authorization": f"Bearer {kubeconfig['users'][0]['user']['token']}"}
    tls = ssl.create_default_context(cafile=plane.folder / "pki" / "ca.crt")
    lease = f"/apis/coordination.k8s.io/v1/namespaces/{ACCOUNT[0]}/leases/replicator-{TARGET}"
    expected = {
        ("GET", lease): "leader-election",
        ("PUT", lease): "leader-election",
        ("GET", "/apis/discovery.k8s.io/v1/endpointslices"): "workload-high",
        ("GET", "/api/v1/namespaces/kube-system"): "workload-high",
        ("PUT", f"{SLICES}/absent"): "workload-high",
    }

    async with aiohttp.ClientSession(plane.server, headers=headers) as session:

        async def level(method, path):
            async with session.request(method, path, ssl=tls) as response:
                return names[response.headers["X-Kubernetes-PF-PriorityLevel-UID"]]

        async def is_classified():
            return {request: await level(*request) for request in expected} == expected

        await eventually(is_classified, seconds=120)
