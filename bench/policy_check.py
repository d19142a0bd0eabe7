"""Measures the CPU time that the NetworkPolicy check adds to ``doctor``, including kubectl's.

East has a real API server and agent. Two more agents export the same services from directories.
Probes are off, so nothing connects to the invented addresses.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from testbed.agent_programs import ENVIRONMENT, agent_of, change_config, init
from testbed.kube import build, tools
from testbed.kube.api import Api, Object
from testbed.kube.control_plane import COLLECTIONS, ControlPlane
from testbed.kube.ports import free_ports
from testbed.objects import SOURCE_LABEL
from testbed.policy_objects import block, endpoint_slice, pod, policy, service, to_namespace
from testbed.waiting import eventually

_CLUSTERS = {"east": 1, "west": 2, "north": 3}
_APPS, _REPLICAS, _RUNS, _WRITERS = 20, 2, 5, 16
_PATHS = COLLECTIONS | {
    "Pod": "/api/v1/namespaces/{namespace}/pods",
    "EndpointSlice": "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices",
}
_ALL_SLICES = "/apis/discovery.k8s.io/v1/endpointslices"
_CONTAINER = {
    "env": [{"name": f"SETTING_{n}", "value": f"a value of usual length {n}"} for n in range(12)],
    "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
    "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
    "livenessProbe": {"httpGet": {"path": "/live", "port": "http"}},
}
_DOCTOR = """
import sys
from replicator.cli import doctor, main
from replicator.console import cluster_access

cluster_access.use_agent_of = lambda *_, **__: None
if sys.argv[1] == "without":
    doctor.check_policies = lambda *_: None
sys.exit(main.main(["--context=e2e", "doctor", "--agent", sys.argv[2]]))
"""
"""There is no kubelet for a port-forward, so neither side includes that CPU time."""


def _services(teams: int, cluster: str) -> Iterator[tuple[str, list[str]]]:
    for team in range(teams):
        for app in range(_APPS):
            hosts = range(app * _REPLICAS + 1, (app + 1) * _REPLICAS + 1)
            yield f"team-{team}/app-{app}", [f"10.{_CLUSTERS[cluster]}.{team}.{n}" for n in hosts]


def _policies(team: int, teams: int) -> Iterator[Object]:
    """Yield ten policies. In every tenth namespace, all pods may call all services."""
    name, http = f"team-{team}", [{"port": 8080}]
    dns = {"to": [{"namespaceSelector": {}}], "ports": [{"port": 53, "protocol": "UDP"}]}
    database = {"to": [block(f"192.168.{team}.0/24")], "ports": [{"port": 5432}]}
    peers = [{"namespaceSelector": {}}] if team % 10 == 0 else [to_namespace("team-0")]
    yield policy(f"{name}/deny", egress=[], ingress=[])
    yield policy(f"{name}/platform", egress=[dns, database])
    yield policy(f"{name}/shared", egress=[{"to": [{"podSelector": {}}, *peers], "ports": http}])
    yield policy(f"{name}/open", ingress=[{"from": [{"namespaceSelector": {}}], "ports": http}])
    for app in range(4):
        callees = [to_namespace(f"team-{(team + n) % teams}", app=f"app-{app}") for n in (1, 2, 3)]
        yield policy(f"{name}/from-{app}", egress=[{"to": callees}], app=f"app-{app}")
    for app in range(2):
        callers = [to_namespace(f"team-{(team - 1) % teams}")]
        yield policy(f"{name}/to-{app}", ingress=[{"from": callers}], app=f"app-{app}")


def _objects(teams: int) -> Iterator[tuple[str, Object]]:
    for team in range(teams):
        yield from (("NetworkPolicy", one) for one in _policies(team, teams))
    for key, addresses in _services(teams, "east"):
        yield "Service", service(key, **{"global": "true"})
        yield "EndpointSlice", endpoint_slice(key, addresses)
        for number, address in enumerate(addresses):
            made = pod(f"{key}-{number}", address, ports={"http": 8080}, app=key.split("/")[1])
            made["spec"]["containers"][0] |= _CONTAINER
            yield "Pod", made


async def _create(api: Api, objects: Iterable[tuple[str, Object]]) -> None:
    async def write(shared: Iterator[tuple[str, Object]]) -> None:
        for kind, one in shared:
            path = _PATHS[kind].format(namespace=one["metadata"]["namespace"])
            await api.create(path, one)
            if kind == "Pod":
                status = {"status": one["status"]}
                await api.patch(f"{path}/{one['metadata']['name']}/status", status)

    shared = iter(objects)
    await asyncio.gather(*(write(shared) for _ in range(_WRITERS)))


def _source(plane: ControlPlane, cluster: str, folder: Path, teams: int) -> Object:
    if cluster == plane.name:
        return {"kind": "kubernetes", "kubeconfig": str(plane.admin_kubeconfig)}
    kind = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"}
    slices = [kind | endpoint_slice(*one) for one in _services(teams, cluster)]
    (folder / "source").mkdir(exist_ok=True)
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": slices})
    (folder / "source" / "slices.json").write_text(text, encoding="utf-8")
    return {"kind": "directory", "path": str(folder / "source"), "export": "all"}


async def _start_agents(stack: AsyncExitStack, plane: ControlPlane, teams: int) -> str:
    """Return the address of east's agent, once it has written all slices."""
    folder, addresses = plane.folder / "agents", []
    init(folder, dict(zip(_CLUSTERS, free_ports(len(_CLUSTERS)), strict=True)))
    for name in _CLUSTERS:
        operator, health = (f"127.0.0.1:{port}" for port in free_ports(2))
        settings = {"operator": operator, "health": health, "probes": {"enabled": False}}
        settings |= {"source": _source(plane, name, folder / name, teams), "target": {}}
        change_config(folder / name / "agent.yaml", settings)
        probe = await stack.enter_async_context(Api(f"http://{health}"))
        agent = agent_of(name, folder / name / "agent.yaml", probe)
        stack.push_async_callback(agent.kill)
        await agent.start(seconds=900)
        addresses.append(operator)

    async def count() -> int:
        await asyncio.sleep(10)
        return len((await plane.admin.get(_ALL_SLICES, {"labelSelector": SOURCE_LABEL}))["items"])

    await eventually(count, lambda found: found >= 2 * teams * _APPS, seconds=3600)
    return addresses[0]


def _doctor(plane: ControlPlane, agent: str, side: str) -> tuple[float, str]:
    """Run ``doctor``, and return the CPU seconds of all its processes, and its output."""
    path = f"{tools.kubectl().parent}{os.pathsep}{os.environ['PATH']}"
    environment = ENVIRONMENT | {"PATH": path, "KUBECONFIG": str(plane.admin_kubeconfig)}
    environment["KUBECACHEDIR"] = str(plane.folder / "cache")
    command, before = (sys.executable, "-c", _DOCTOR, side, agent), os.times()
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)  # noqa: S603 - our script
    if done.stderr or "NetworkPolicies of east were not" in done.stdout:
        raise build.BuildError(f"doctor failed: {done.stderr}{done.stdout}")
    return sum(os.times()[2:4]) - sum(before[2:4]), done.stdout


def _compare(plane: ControlPlane, agent: str, *, blocked: bool) -> None:
    """Alternate between both sides, after a run that fills kubectl's cache."""
    if ("NetworkPolicy team-" in _doctor(plane, agent, "with")[1]) != blocked:
        raise build.BuildError("doctor does not report the policies that it should")
    runs = [[_doctor(plane, agent, side)[0] for side in ("without", "with")] for _ in range(_RUNS)]
    without, with_check = zip(*runs, strict=True)
    shown = (
        f"{median(one):.2f} s ({min(one):.2f} to {max(one):.2f})" for one in (without, with_check)
    )
    ratio, state = median(with_check) / median(without), "blocked" if blocked else "admitted"
    sys.stdout.write(f"{state}: {' without the check, '.join(shown)} with it: {ratio:.2f} x\n")


async def measure(teams: int, folder: Path) -> None:
    """Print the CPU times while the policies block remote endpoints, and once they admit them."""
    async with AsyncExitStack() as stack:
        plane = await stack.enter_async_context(ControlPlane("east", 0, build.ensure(), folder))
        await asyncio.gather(*(plane.create_namespace(f"team-{n}") for n in range(teams)))
        await plane.create_namespace("replicator-system")
        await plane.controller_manager.kill()  # The local slices are written directly.
        await _create(plane.admin, _objects(teams))
        agent = await _start_agents(stack, plane, teams)
        _compare(plane, agent, blocked=True)
        for team in range(teams):
            path = _PATHS["NetworkPolicy"].format(namespace=f"team-{team}")
            rule = {"to": [block("10.2.0.0/16"), block("10.3.0.0/16")], "ports": [{"port": 8080}]}
            await plane.admin.patch(f"{path}/deny", {"spec": {"egress": [rule]}})
        _compare(plane, agent, blocked=False)


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    about = "each has 10 policies, 20 services and 40 pods"
    parser.add_argument(
        "--namespaces", type=int, choices=range(1, 251), metavar="N", default=100, help=about
    )
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(options.namespaces, Path(folder)))


if __name__ == "__main__":
    main()
