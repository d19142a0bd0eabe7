"""Measures the CPU, memory and responsiveness of an empty agent that joins ten clusters.

Ten scripted peers replay signed snapshots over mutual TLS on loopback. Every cluster exports the
same Services, whose endpoints have a zone, a node and a pod name. Heartbeats are due every 2 s and
probes every 0.5 s. With xDS, one stream subscribes to every Service. With EndpointSlices, every
Service is global.

CPU time covers all threads, from process start until the endpoints are verified, stored and
delivered to the output. It includes a sampling profiler. A step is the CPU time of one event loop
callback after startup.

Peak RSS is read after the prober holds every endpoint. The prober reads new endpoints at a limited
rate, so a large agent keeps growing after its join. The sizing guide's amount for probes comes from
``bench.fleet``.
"""

import asyncio
import json
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import grpc

from bench.members import cpu_seconds, status_of
from bench.scale_peers import CLUSTERS, CLUSTERSET, ReplayPeer, service_keys, snapshot_of
from replicator.dataplane.eds import EDS
from replicator.gossip.transport.certificate_authority import create_ca, issue, save_pair
from testbed import objects
from testbed.ads import AdsClient
from testbed.agent_programs import ENVIRONMENT
from testbed.agents import ACCOUNT
from testbed.kube import build
from testbed.kube.control_plane import ControlPlane
from testbed.kube.ports import free_ports

_JOINER = "joiner"
_MAX_XDS = 100_000
_TIMEOUT_SECONDS = 900
_SETTLE_SECONDS = 4
"""Time after the join in which the last cluster gets its first probes."""


@asynccontextmanager
async def _peers(directory: Path, endpoints: int) -> AsyncIterator[list[ReplayPeer]]:
    now = datetime.now(UTC)
    authority = create_ca(CLUSTERSET, now)
    for name in (_JOINER, *CLUSTERS):
        save_pair(issue(authority, name, ["127.0.0.1"], now), authority, directory / name)
    peers = [ReplayPeer(name, directory / name, snapshot_of(name, endpoints)) for name in CLUSTERS]
    async with AsyncExitStack() as stack:
        for peer in peers:
            await peer.listener.start(peer.serve)
            stack.push_async_callback(peer.listener.stop, 1)
        yield peers


def _configure(home: Path, peers: Sequence[ReplayPeer], settings: Mapping[str, object]) -> Path:
    (home / "source").mkdir()
    listen, operator = free_ports(2)
    config = {
        "clusterset": CLUSTERSET,
        "cluster": _JOINER,
        "listen": f"127.0.0.1:{listen}",
        "operator": f"127.0.0.1:{operator}",
        "health": None,
        "state": "state",
        "source": {"kind": "directory", "path": "source"},
        "probes": {"enabled": True},
        "peers": [
            {"cluster": peer.cluster, "url": f"https://127.0.0.1:{peer.listener.address[1]}"}
            for peer in peers
        ],
        **settings,
    }
    (home / "agent.yaml").write_text(json.dumps(config), encoding="utf-8")
    return home / "agent.yaml"


async def _next_report(agent: asyncio.subprocess.Process, log: Path) -> dict[str, Any]:
    if agent.stdout is None or not (line := await agent.stdout.readline()):
        message = f"the agent exited: {(await asyncio.to_thread(log.read_text))[-3000:]}"
        raise RuntimeError(message)
    return dict(json.loads(line))


def _usage(pid: int, home: Path) -> dict[str, float]:
    kibibytes = status_of(Path(f"/proc/{pid}"))
    return {
        "total_cpu_seconds": round(cpu_seconds(pid), 2),
        "peak_mebibytes": round(kibibytes["VmHWM"] / 1024, 1),
        "resident_mebibytes": round(kibibytes["VmRSS"] / 1024, 1),
        "disk_mebibytes": round(sum(one.stat().st_size for one in home.glob("state/*")) / 2**20, 1),
    }


async def join(
    endpoints: int, consume: Callable[[], Awaitable[None]] | None = None, **settings: object
) -> dict[str, Any]:
    """Run one agent with extra ``settings``. Memory is read after ``consume`` has returned."""
    async with AsyncExitStack() as stack, asyncio.timeout(_TIMEOUT_SECONDS):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        home, log = directory / _JOINER, directory / "agent.log"
        peers = await stack.enter_async_context(_peers(directory, endpoints))
        agent = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "bench.scale_agent", _configure(home, peers, settings)),
            stdout=asyncio.subprocess.PIPE,
            stderr=stack.enter_context(log.open("wb")),
            env=ENVIRONMENT,
        )
        try:
            found = await _next_report(agent, log)
            if consume is not None:
                await consume()
            found |= await _next_report(agent, log)
            await asyncio.sleep(_SETTLE_SECONDS)
            found |= _usage(agent.pid, home)
            agent.terminate()
            found |= await _next_report(agent, log)
            await agent.wait()
        finally:
            if agent.returncode is None:
                agent.kill()
                await agent.wait()
    if found["elements"] != endpoints + len(CLUSTERS) * len(service_keys(endpoints)):
        message = f"the agent does not have all {endpoints} endpoints and their exports: {found}"
        raise RuntimeError(message)
    if found["targets"] != endpoints:
        message = f"memory was read before the prober held all {endpoints} endpoints: {found}"
        raise RuntimeError(message)
    gaps = (after - before for peer in peers for before, after in pairwise(peer.heartbeats))
    return found | {
        "heartbeat_gap_seconds": round(max(gaps), 2),
        "reconnects": sum(peer.transfers - 1 for peer in peers),
    }


async def with_xds(endpoints: int) -> dict[str, Any]:
    """Join, then serve the endpoints of every Service to one xDS stream."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    names = [f"{key.name}.{key.namespace}:http" for key in service_keys(endpoints)]
    async with AsyncExitStack() as stack:

        async def subscribe() -> None:
            channel = grpc.aio.insecure_channel(address, [("grpc.max_receive_message_length", -1)])
            client = AdsClient(await stack.enter_async_context(channel))
            stack.callback(client.call.cancel)
            await client.subscribe(EDS, names)
            received: set[bytes] = set()
            while len(received) < len(names):
                received.update(one.value for one in (await client.receive()).resources)

        return await join(endpoints, subscribe, xds={"listen": address})


async def with_slices(endpoints: int) -> dict[str, Any]:
    """Join, and write the EndpointSlices of every Service to a real API server."""
    keys = service_keys(endpoints)
    with tempfile.TemporaryDirectory() as directory:
        async with ControlPlane(_JOINER, 0, build.ensure(), Path(directory)) as plane:
            for namespace in sorted({key.namespace for key in keys}):
                await plane.create_namespace(namespace)
            await plane.create_from(Path(build.__file__).with_name("rbac.yaml"))
            await plane.controller_manager.stop()
            for key in keys:
                await objects.join(plane.admin, key.name, key.namespace)
            kubeconfig = await plane.service_account_kubeconfig(*ACCOUNT)

            async def written() -> None:
                await plane.admin.wait_for(
                    "/apis/discovery.k8s.io/v1/endpointslices",
                    lambda slices: len(objects.readiness(slices)) == endpoints,
                    what="all imported endpoints",
                    query={"labelSelector": objects.SOURCE_LABEL},
                )

            source = {"kind": "kubernetes", "kubeconfig": str(kubeconfig)}
            return await join(endpoints, written, source=source)


def measure(sizes: Sequence[int]) -> dict[str, Any]:
    """Return the results by output and number of endpoints."""
    return {
        "plain": {str(size): asyncio.run(join(size)) for size in sizes},
        "xds": {str(size): asyncio.run(with_xds(size)) for size in sizes if size <= _MAX_XDS},
    }


def measure_slices(sizes: Sequence[int]) -> dict[str, Any]:
    """Return the results of :func:`with_slices` by number of endpoints."""
    return {str(size): asyncio.run(with_slices(size)) for size in sizes}
