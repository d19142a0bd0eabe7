"""One cluster as its users see it: Services, pods, Events and the CLI."""

import asyncio
import os
import subprocess

import yaml

from testbed.agent_programs import COMMAND, ENVIRONMENT
from testbed.kube.control_plane import ControlPlane
from testbed.objects import (
    NAMESPACE,
    NODE,
    NODES,
    PODS,
    SERVICE_LABEL,
    SERVICES,
    SLICES,
    omitted_addresses,
    pod,
    readiness,
    running,
    service,
)
from testbed.waiting import eventually
from tests.e2e.multicluster import GROUP, RBAC, MulticlusterMesh, apply_crds, export_of

from . import INSIDE

EVENTS = f"/api/v1/namespaces/{NAMESPACE}/events"
EXPORTS = f"/apis/{GROUP}/v1alpha1/namespaces/{NAMESPACE}/serviceexports"


async def start_mesh(stack, programs, crds, folder, *names):
    """Start a control plane and an agent for each name. ``stack`` stops them."""
    assert os.environ.get(INSIDE), "run these tests through tests/e2e/test_consumers.py"

    async def start(index, name):
        plane = ControlPlane(name, index, programs, folder / name)
        await stack.enter_async_context(plane)
        await plane.admin.create(NODES, {"metadata": {"name": NODE}})
        await plane.create_namespace(NAMESPACE)
        await plane.create_from(RBAC)
        await apply_crds(plane, crds)
        return name, plane

    planes = dict(await asyncio.gather(*(start(*one) for one in enumerate(names))))
    return await stack.enter_async_context(MulticlusterMesh(planes, folder / "agents"))


class Cluster:
    """The tests write pod statuses; Kubernetes' own controllers make the EndpointSlices."""

    def __init__(self, plane, agent, directory):
        self.plane, self.api, self.agent = plane, plane.admin, agent
        self.config = directory / plane.name / "agent.yaml"
        self._operator = directory / "operator"
        self._services = []

    async def deploy(self, name, *addresses, affinity="local", annotations=(), **spec):
        """Create a Service and the pods NAME-0, NAME-1 and so on. No affinity means not global."""
        manifest = service(name, selects_pods=True, affinity=affinity)
        manifest["metadata"]["annotations"].update(annotations)
        manifest["spec"].update(spec)
        await self.api.create(SERVICES, manifest)
        self._services.append(name)
        for index, address in enumerate(addresses):
            await self.start_pod(name, index, address)

    async def start_pod(self, name, index, address, hostname=None):
        member = pod(f"{name}-{index}", name)
        member["spec"] |= {"hostname": hostname or f"member-{index}", "subdomain": name}
        await self.api.create(PODS, member)
        await self.set_pod(f"{name}-{index}", address, ready=True)

    async def export(self, name, *addresses, **spec):
        await self.deploy(name, *addresses, affinity="", **spec)
        await self.api.create(EXPORTS, export_of(name) | {"apiVersion": f"{GROUP}/v1alpha1"})

    async def set_pod(self, name, address, *, ready):
        await self.api.patch(f"{PODS}/{name}/status", running(address, ready=ready))

    async def clear(self):
        for path in (EXPORTS, *(f"{SERVICES}/{name}" for name in self._services), PODS):
            await self.api.delete(path)

    async def routes(self, name, *ready, off=(), unlisted=()):
        """Wait until a Service has exactly these endpoints, and return its slices.

        The ``unlisted`` addresses must be known, but only to the slices' annotations.
        """
        wanted = dict.fromkeys(ready, True) | dict.fromkeys(off, False)
        return await self.api.wait_for(
            SLICES,
            lambda found: readiness(found) == wanted and omitted_addresses(found) >= set(unlisted),
            what=f"{name} has {wanted} and omits {unlisted}",
            query={"labelSelector": f"{SERVICE_LABEL}={name}"},
        )

    async def event(self, name, reason, *words):
        await self.api.wait_for(
            EVENTS,
            lambda found: any(all(word in one["message"] for word in words) for one in found),
            what=f"{name} has an Event {reason} with {words}",
            query={"fieldSelector": f"involvedObject.name={name},reason={reason}"},
        )

    async def doctor(self, *words, without=()):
        def accept(result):
            text = " ".join(result[1].split())
            return all(w in text for w in words) and not any(w in text for w in without)

        status, _ = await eventually(lambda: self._cli("doctor", "--output=wide"), accept)
        return status

    async def decide(self, *arguments, exits=0):
        status, text = await self._cli(*arguments, f"--operator={self._operator}")
        assert status == exits, text
        return " ".join(text.split())

    async def _cli(self, *arguments):
        address = yaml.safe_load(self.config.read_text())["operator"]
        process = await asyncio.create_subprocess_exec(
            *(*COMMAND, *arguments, f"--agent={address}"),
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        text, _ = await process.communicate()
        return process.returncode, text.decode()
