"""Stands in for the scheduler and the kubelet of the clean-up's pods.

The real Job controller creates the pods. Each one's Python command runs as a local process with a
token of its service account, and the API server fetches its log from here.
"""

import asyncio
import os
import ssl
import sys
from contextlib import aclosing, asynccontextmanager
from urllib.parse import urlsplit

from aiohttp import web

from testbed.objects import NODE, NODES

from .chart import DEPLOY

PODS = "/api/v1/pods"
CLEANUP_PODS = {"labelSelector": "app.kubernetes.io/name=crdt-replicator-cleanup"}
# A pod has its credentials at a fixed path, which a test cannot write to.
LAUNCHER = """
import pathlib, runpy, sys
from clusters.kubernetes import kubeconfig
kubeconfig._ACCOUNT = pathlib.Path(sys.argv.pop(1))
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""


@asynccontextmanager
async def job_node(plane):
    """Register a node on loopback that runs the pods. The plane needs the ``job-controller``."""
    logs = {}

    async def serve_log(request):
        return web.Response(body=logs[request.match_info["pod"]])

    application = web.Application()
    application.router.add_get("/containerLogs/{namespace}/{pod}/{container}", serve_log)
    runner = web.AppRunner(application)
    await runner.setup()
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(plane.folder / "pki/server.crt", plane.folder / "pki/server.key")
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": runner.addresses[0][1]}},
    }
    await plane.admin.create(NODES, {"metadata": {"name": NODE}, "status": status})
    running = asyncio.create_task(_run_pods(plane, logs))
    try:
        yield
    finally:
        running.cancel()
        await asyncio.wait([running])
        await runner.cleanup()
        if not running.cancelled():
            running.result()


async def _run_pods(plane, logs):
    async with aclosing(plane.admin.states(PODS, CLEANUP_PODS)) as states:
        async for pods in states:
            for pod in pods:
                name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
                if name in logs:
                    continue
                path = f"/api/v1/namespaces/{namespace}/pods/{name}"
                binding = {"metadata": {"name": name}, "target": {"name": NODE}}
                await plane.admin.create(f"{path}/binding", binding)
                logs[name], phase = await _run(plane, namespace, pod["spec"])
                await plane.admin.patch(f"{path}/status", {"status": {"phase": phase}})


async def _run(plane, namespace, spec):
    """Return the log and the final phase of a pod."""
    tokens = f"/api/v1/namespaces/{namespace}/serviceaccounts/{spec['serviceAccountName']}/token"
    token = (await plane.admin.create(tokens, {"spec": {}}))["status"]["token"]
    account = plane.folder / "pki"  # It already has ca.crt.
    (account / "token").write_text(token)
    server = urlsplit(plane.server)
    environment = {
        "KUBERNETES_SERVICE_HOST": server.hostname,
        "KUBERNETES_SERVICE_PORT": str(server.port),
    }
    [container] = spec["containers"]
    environment |= {variable["name"]: variable["value"] for variable in container.get("env", ())}
    assert container["command"][:2] == ["python3", "-m"]
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", LAUNCHER, account, container["command"][2], *container["args"]),
        env=os.environ | environment,
        cwd=DEPLOY.parent,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    log, _ = await process.communicate()
    return log, "Failed" if process.returncode else "Succeeded"
