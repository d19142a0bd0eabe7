"""Runs the files in examples/xds with real agents, in a network namespace with no route out."""

import asyncio
import contextlib
import functools
import os
import shutil
import socket
import subprocess
import sys
from collections import Counter

import aiohttp
import grpc
import yaml

from testbed.agent_programs import COMMAND, ENVIRONMENT, ROOT, change_config, init
from testbed.agents import ACCOUNT
from testbed.kube.control_plane import ControlPlane
from testbed.kube.processes import Program
from testbed.objects import SERVICES, SLICES, service
from testbed.waiting import eventually

from .multicluster import RBAC

EXAMPLES = ROOT / "examples" / "xds"
PODS = {"east": "10.1.0.1", "west": "10.2.0.1"}
EAST, WEST, SUCCESSOR = 7480, 7482, 7484
"""The ports of the agents' operator APIs."""
_INSIDE = "XDS_TEST_NAMESPACE"


def isolated(test):
    """Rerun a test in new network and mount namespaces.

    Its fixtures run outside first, so they can download.
    """

    @functools.wraps(test)
    def run(**fixtures):
        if os.environ.get(_INSIDE):
            asyncio.run(test(**fixtures))
            return
        addresses = [f"ip address add {address}/32 dev lo" for address in PODS.values()]
        script = " && ".join(["ip link set lo up", *addresses, 'exec "$@"'])
        user = ["--map-root-user"] if os.geteuid() else []
        node = f"{test.__code__.co_filename}::{test.__name__}"
        inner = [sys.executable, "-m", "pytest", "-qs", f"--basetemp={fixtures['tmp_path']}", node]
        environment = {k: v for k, v in os.environ.items() if not k.lower().endswith("_proxy")}
        environment |= {_INSIDE: "1", "GRPC_XDS_BOOTSTRAP": str(EXAMPLES / "grpc-bootstrap.json")}
        command = ["unshare", *user, "--net", "--mount", "sh", "-c", script, "sh", *inner]
        assert subprocess.run(command, env=environment, cwd=ROOT, check=False).returncode == 0

    return run


async def output(*command):
    process = await asyncio.create_subprocess_exec(
        *command, env=ENVIRONMENT, stdout=subprocess.PIPE
    )
    text, _ = await process.communicate()
    assert process.returncode == 0, text
    return text.decode()


class Traffic:
    """Calls continuously without retries, and records every answer and failure."""

    def __init__(self, call):
        self.call, self.answers, self.failures = call, [], []

    async def run(self):
        while True:
            await self.once()
            await asyncio.sleep(0.02)

    async def once(self):
        try:
            self.answers.append((await self.call()).decode())
        except (grpc.RpcError, aiohttp.ClientError) as error:
            self.failures.append(error)

    async def sample(self, calls):
        first = len(self.answers)
        for _ in range(calls):
            await self.once()
        assert not self.failures, self.failures[:3]
        return Counter(self.answers[first:][:calls])

    async def reaches(self, *clusters):
        async def settled():
            return set(await self.sample(60)) == set(clusters)

        await eventually(settled)


class XdsTestbed(contextlib.AsyncExitStack):
    """The clusters east and west. East serves xDS and REST discovery."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        init(directory, {"east": 7443, "west": 7444})
        for name in PODS:
            (directory / name / "source").mkdir(exist_ok=True)
            shutil.copy(EXAMPLES / f"cart-{name}.yaml", directory / name / "source")
        listeners = {"xds": {"listen": "127.0.0.1:18000"}, "discovery": "127.0.0.1:18001"}
        change_config(directory / "east" / "agent.yaml", listeners)

    async def agent(self, cluster, port, **settings):
        """Start an agent with empty state, whose operator API is on ``port``."""
        config = self.directory / cluster / f"{port}.yaml"
        shutil.copy(config.with_name("agent.yaml"), config)
        own = {"operator": f"127.0.0.1:{port}", "health": f"127.0.0.1:{port + 1}"}
        change_config(config, {**own, "state": f"state-{port}", **settings})
        return await self.program("127.0.0.1", port + 1, *COMMAND, "agent", "--config", config)

    async def program(self, host, port, *command):
        log = self.directory / f"{host}-{port}.log"
        program = Program(
            log.stem,
            map(str, command),
            log=log,
            ready=lambda: _listens(host, port),
            environment=ENVIRONMENT,
        )
        self.push_async_callback(program.kill)
        await program.start()
        return program

    async def backends(self):
        script = sys.executable, EXAMPLES / "backend.py"
        await asyncio.gather(*(self.program(ip, 8080, *script, n, ip) for n, ip in PODS.items()))

    async def start_envoy(self, binary, config, port):
        options = "--disable-hot-restart", "--concurrency", "1", "-c", config
        await self.program("127.0.0.1", port, binary, *options)

    async def envoy(self, binary, config, port):
        await self.start_envoy(binary, config, port)
        session = await self.enter_async_context(aiohttp.ClientSession(raise_for_status=True))

        async def call():
            async with session.get(f"http://127.0.0.1:{port}/") as response:
                return await response.read()

        return self.keep_calling(Traffic(call))

    async def grpc(self, target):
        channel = grpc.aio.insecure_channel(target, [("grpc.enable_retries", 0)])
        where = (await self.enter_async_context(channel)).unary_unary("/shop.Cart/Where")
        await asyncio.wait_for(channel.channel_ready(), 90)
        return self.keep_calling(Traffic(lambda: where(b"", timeout=30)))

    def keep_calling(self, traffic):
        task = asyncio.create_task(traffic.run())
        self.callback(task.cancel)
        return traffic

    async def decide(self, port, *arguments):
        where = f"--agent=127.0.0.1:{port}", f"--operator={self.directory / 'operator'}"
        await output(*COMMAND, *arguments, *where)


async def get(port, path):
    async with aiohttp.request("GET", f"http://127.0.0.1:{port}{path}") as response:
        return response.status, await response.json() if response.ok else None


async def xds_connections():
    """Return the client address of each established connection to the xDS port."""
    lines = await output("ss", "-Htn", "state", "established", "dport = 18000")
    return {line.split()[2] for line in lines.splitlines()}


async def east_on_kubernetes(env, programs):
    """Start an API server with the global Service cart; return the settings of its agents."""
    plane = await env.enter_async_context(ControlPlane("east", 0, programs, env.directory / "kube"))
    await plane.create_namespace("shop")
    rbac = env.directory / "rbac.yaml"
    rbac.write_text(RBAC.read_text().replace("replicator-one", "replicator-east"))
    await plane.create_from(rbac)
    cart = service("cart", affinity="none")
    cart["spec"]["ports"].append({"name": "grpc", "port": 50051})
    await plane.admin.create(SERVICES, cart)
    await plane.admin.create(SLICES, yaml.safe_load((EXAMPLES / "cart-east.yaml").read_text()))
    kubeconfig = str(await plane.service_account_kubeconfig(*ACCOUNT))
    return {
        "source": {"kind": "kubernetes", "kubeconfig": kubeconfig},
        "target": {},
        "lease": {"enabled": True},
        "discovery": None,
    }


async def _listens(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0
