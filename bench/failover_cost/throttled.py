"""Measures region failovers on a real API server while the leader has a CPU limit.

The remote agents read directories. As in :mod:`bench.fleet.sockets`, everything runs in a network
namespace of its own, where one listener answers the probes. A firewall rule there takes west away.
"""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any

import grpc
import yaml

from bench.fleet.cluster import _service
from bench.fleet.layout import FLEETS
from bench.fleet.meters import CLIENTS
from bench.fleet.sockets import _listening, _slices
from bench.kubernetes import concurrently
from bench.members import cpu_seconds
from bench.usage import Usage
from replicator.api.eds import EDS
from testbed.ads import AdsClient
from testbed.agent_programs import ENVIRONMENT, agent_of, change_config, init
from testbed.agents import ACCOUNT, ACCOUNT_USER
from testbed.kube import build
from testbed.kube.api import Api
from testbed.kube.control_plane import ControlPlane
from testbed.kube.ports import free_ports
from testbed.kube.processes import Program

from .cpu_limit import cpu_limit

_FLEET = FLEETS["200-full"]
_SLICES = "/apis/discovery.k8s.io/v1/endpointslices"
_CONFIG_MAPS = f"/api/v1/namespaces/{ACCOUNT[0]}/configmaps"
_SETTLE_SECONDS = 16
"""The agent closes its idle connections to the API server within this time."""
_LIMIT_SECONDS = 180
_XDS = "127.0.0.1:18000"
_LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{ACCOUNT[0]}/leases/replicator-one"
_DROP = """table ip fault {
    chain in { type filter hook input priority 0; ip daddr 10.1.0.0/16 drop; }
}"""


@contextmanager
def _west_is_dark() -> Iterator[None]:
    subprocess.run(["nft", _DROP], check=True)  # noqa: S603, S607 - a fixed rule
    try:
        yield
    finally:
        subprocess.run(["nft", "delete table ip fault"], check=True)  # noqa: S607 - as above


@asynccontextmanager
async def _subscribed_to_all_services() -> AsyncIterator[None]:
    names = [f"{shape.name}.{shape.namespace}:main" for shape in _FLEET.shapes()]

    async def acknowledge(client: AdsClient) -> None:
        with suppress(grpc.aio.AioRpcError):  # A deposed leader ends the stream.
            while True:
                await client.receive()

    async with grpc.aio.insecure_channel(_XDS) as channel, asyncio.TaskGroup() as group:
        client, received = AdsClient(channel), 0
        await client.subscribe(EDS, names)
        async with asyncio.timeout(_LIMIT_SECONDS):
            while received < len(names):
                received += sum(
                    b"10.1." in item.value for item in (await client.receive()).resources
                )
        acknowledging = group.create_task(acknowledge(client))
        yield
        acknowledging.cancel()


async def _until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(_LIMIT_SECONDS):
        while not condition():  # noqa: ASYNC110 - the watch records the exact times
            await asyncio.sleep(0.05)


def fenced_seconds(log: str, since: float, until: float) -> float:
    """Return for how much of a period at least one write waited for the Lease."""
    waits = re.findall(r"^lease-wait (\S+) (\S+)$", log, re.MULTILINE)
    total = 0.0
    for began, ended in sorted((float(began), min(float(ended), until)) for began, ended in waits):
        total += max(0, ended - max(began, since))
        since = max(since, ended)
    return total


class _Clusterset:
    """The clients' control plane, and the agents of two remote clusters that are both in use."""

    def __init__(self, folder: Path, port: int) -> None:
        self._folder, self._port = folder / "agents", port
        self._plane = ControlPlane(CLIENTS, 0, build.ensure(), folder / "plane")
        self._health: dict[str, Api] = {}
        self._addresses: dict[str, list[str]] = {}
        self._used = Usage(monotonic)

    async def start(self, stack: AsyncExitStack) -> None:
        await stack.enter_async_context(self._plane)
        await self._plane.controller_manager.kill()
        await self._create_objects()
        stack.callback(asyncio.create_task(self._watch()).cancel)
        names = CLIENTS, *_FLEET.remotes
        ports = free_ports(3 * len(names))
        init(self._folder, {name: ports.pop() for name in names})
        for number, name in enumerate(names):
            config, health = self._folder / name / "agent.yaml", f"127.0.0.1:{ports.pop()}"
            self._health[name] = await stack.enter_async_context(Api(f"http://{health}"))
            role = self._exporter(name, number) if number else await self._importer()
            change_config(config, role | {"health": health, "operator": f"127.0.0.1:{ports.pop()}"})
            if number:
                agent = agent_of(name, config, self._health[name])
                stack.push_async_callback(agent.kill)
                agent.launch()
        await self._configure_standby(stack)

    async def _create_objects(self) -> None:
        create, shapes = self._plane.admin.create, _FLEET.shapes()
        await self._plane.create_from(Path(build.__file__).with_name("rbac.yaml"))
        await create(_CONFIG_MAPS, {"metadata": {"name": "orders"}})
        for namespace in {shape.namespace for shape in shapes}:
            await create("/api/v1/namespaces", {"metadata": {"name": namespace}})
        await concurrently(
            partial(create, f"/api/v1/namespaces/{shape.namespace}/services", _service(shape))
            for shape in shapes
        )

    async def _watch(self) -> None:
        while True:  # A busy API server ends watches. A new one first lists every slice.
            async for event in self._plane.admin.events(_SLICES, {"resourceVersion": "0"}):
                self._used.note(event["type"], event["object"])

    async def _importer(self) -> dict[str, Any]:
        kubeconfig = await self._plane.service_account_kubeconfig(*ACCOUNT)
        return {
            "source": {"kind": "kubernetes", "kubeconfig": str(kubeconfig)},
            "target": {"mode": "mcs", "node_agents": "orders"},
            "lease": {"enabled": True, "name": "replicator-one"},
            "probes": {"enabled": True},
            "xds": {"listen": _XDS},
        }

    def _exporter(self, name: str, number: int) -> dict[str, Any]:
        source, addresses = self._folder / name / "slices", self._addresses.setdefault(name, [])
        source.mkdir()
        for index, manifest in enumerate(_slices(_FLEET, number, self._port)):
            (source / f"{index}.json").write_text(json.dumps(manifest), encoding="utf-8")
            addresses += [entry["addresses"][0] for entry in manifest["endpoints"]]
        return {
            "source": {"kind": "directory", "path": str(source), "export": "all"},
            "target": {"mode": "none"},
            "probes": {"enabled": False},
        }

    async def _configure_standby(self, stack: AsyncExitStack) -> None:
        """Give the standby the leader's ports on another address, as in a second pod."""
        config = self._folder / CLIENTS / "standby.yaml"
        shutil.copy(config.with_name("agent.yaml"), config)
        settings = yaml.safe_load(config.read_text(encoding="utf-8"))
        addresses = {
            key: settings[key].replace("127.0.0.1", "127.0.0.2")
            for key in ("listen", "health", "operator")
        }
        change_config(config, addresses | {"state": str(config.with_name("standby")), "xds": {}})
        health = Api(f"http://{addresses['health']}")
        self._health["standby"] = await stack.enter_async_context(health)

    def _replica(self, checkout: str, name: str, health: Api) -> Program:
        home, script = self._folder / CLIENTS, Path(__file__).with_name("agent.py")
        return Program(
            name,
            [sys.executable, "-P", str(script), "agent", f"--config={home / name}.yaml"],
            log=home / f"{name}.log",
            ready=lambda: health.answers_ok("/readyz"),
            environment=ENVIRONMENT | {"PYTHONPATH": checkout},
        )

    async def trial(self, checkout: str, millicores: int) -> dict[str, Any]:
        """Start a leader without earlier verdicts, and measure one failover."""
        leader = self._replica(checkout, "agent", self._health[CLIENTS])
        standby = self._replica(checkout, "standby", self._health["standby"])
        async with AsyncExitStack() as stack:
            stack.push_async_callback(leader.stop)
            await leader.start()
            everything = [address for some in self._addresses.values() for address in some]
            await _until(lambda: self._used.count(everything) == len(everything))
            await stack.enter_async_context(_subscribed_to_all_services())
            stack.push_async_callback(standby.stop)
            await standby.start()
            await asyncio.sleep(_SETTLE_SECONDS)
            figures = await self._fail_over(leader, millicores)
        for config_map in (await self._plane.admin.get(_CONFIG_MAPS))["items"]:
            if (name := config_map["metadata"]["name"]).endswith("-state"):
                await self._plane.admin.delete(f"{_CONFIG_MAPS}/{name}")
        log = leader.log.read_text(encoding="utf-8")
        leader.log.unlink()
        return {"millicores": millicores, "figures": figures, "log": log}

    async def _fail_over(self, leader: Program, millicores: int) -> dict[str, float]:
        dead, mark = self._addresses["west"], await self._plane.mark()
        terms = await self._terms()
        with cpu_limit(leader.pid, millicores), _west_is_dark():
            began, cpu_before = monotonic(), cpu_seconds(leader.pid)
            await _until(lambda: not self._used.count(dead))
            spent = cpu_seconds(leader.pid) - cpu_before
        seconds = self._used.last_change(dead, began)
        calls = await self._plane.calls_since(mark, ACCOUNT_USER)
        log = leader.log.read_text(encoding="utf-8")
        return {
            "last_slice": seconds,
            "cpu_seconds": spent,
            "fenced": fenced_seconds(log, began, began + seconds),
            "lease_requests": sum(call.resource == "leases" for call in calls),
            "takeovers": await self._terms() - terms,
        }

    async def _terms(self) -> int:
        return int((await self._plane.admin.get(_LEASE))["spec"]["leaseTransitions"])


async def _run(trials: Sequence[tuple[str, int]]) -> None:
    with tempfile.TemporaryDirectory() as folder, _listening() as port:
        async with AsyncExitStack() as stack:
            clusterset = _Clusterset(Path(folder), port)
            await clusterset.start(stack)
            for checkout, millicores in trials:
                print(json.dumps(await clusterset.trial(checkout, millicores)), flush=True)


if __name__ == "__main__":
    asyncio.run(_run(json.loads(sys.argv[1])))
