"""Two dual-stack clusters for the node port tests. ``hub`` exports, with the chart's RBAC.

Probes are off, so nothing connects to the invented addresses.
"""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

from clusters.companion_marks import node_companion_name
from testbed.agent_programs import agent_of, change_config, init
from testbed.kube.api import Api, ApiError
from testbed.kube.control_plane import COLLECTIONS, ControlPlane
from testbed.kube.ports import free_ports
from testbed.objects import NAMESPACE, NODES, PODS, SERVICES, SLICES, SOURCE_LABEL, pod

from .chart import objects, render
from .consumers.cluster import Cluster
from .multicluster import apply_crds, by_name

SYSTEM = "replicator-system"
NODE_ADDRESSES = {"n1": ("172.18.0.1", "fd18::1"), "n2": ("172.18.0.2", "fd18::2")}
_RBAC = ("ServiceAccount", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding")


def node_status(*addresses, kind="InternalIP"):
    return {"status": {"addresses": [{"type": kind, "address": one} for one in addresses]}}


def entries(slices):
    """Map each address to its conditions, as the initials of those that are true."""
    return {
        one["addresses"][0]: "".join(
            name[0] for name in ("ready", "serving", "terminating") if one["conditions"].get(name)
        )
        for each in slices
        for one in each.get("endpoints") or ()
    }


def node_ports(companion):
    return {port.get("name", ""): port["nodePort"] for port in companion["spec"]["ports"]}


class Member(Cluster):
    """A cluster whose agent can be restarted with other settings, as `helm upgrade` does."""

    def __init__(self, plane, agent, directory):
        super().__init__(plane, agent, directory)
        self.settings = None
        self._starts = 0

    async def restart(self, *, mode="mcs", **source):
        """Apply the chart's RBAC for these settings, and start an agent with empty state."""
        if self.agent.running:
            await self.agent.stop()
        name = self.plane.name
        values = [f"config.cluster={name}", f"config.target.mode={mode}"]
        values += [f"config.source.{key}={value}" for key, value in source.items()]
        for one in objects(await asyncio.to_thread(render, ",".join(values))):
            if one["kind"] in _RBAC:
                path = COLLECTIONS[one["kind"]].format(namespace=SYSTEM)
                try:
                    await self.api.replace(f"{path}/{one['metadata']['name']}", one)
                except ApiError:
                    await self.api.create(path, one)
        kubeconfig = await self.plane.service_account_kubeconfig(SYSTEM, "replicator")
        self._starts += 1
        changes = {
            "source": {"kind": "kubernetes", "kubeconfig": str(kubeconfig), **source},
            "target": {"mode": mode},
            "state": str(self.config.parent / f"state-{self._starts}"),
        }
        change_config(self.config, changes)
        await self.agent.start()
        self.settings = mode, source

    async def use(self, *, mode="mcs", **source):
        if not self.agent.running or self.settings != (mode, source):
            await self.restart(mode=mode, **source)

    async def run_pod(self, name, app, node, *addresses):
        """Start a ready pod that stays terminating after its deletion."""
        manifest = pod(name, app)
        manifest["spec"] |= {"nodeName": node, "terminationGracePeriodSeconds": 600}
        await self.api.create(PODS, manifest)
        status = {
            "phase": "Running",
            "podIP": addresses[0],
            "podIPs": [{"ip": a} for a in addresses],
        }
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        await self.api.patch(f"{PODS}/{name}/status", {"status": status | ready})

    async def companion(self, service, accept=lambda _: True):
        [found] = await self.api.wait_for(
            SERVICES,
            lambda found: bool(found) and accept(found[0]),
            what=f"{service} has a matching companion",
            query=by_name(node_companion_name(service)),
        )
        return {"apiVersion": "v1", "kind": "Service"} | found

    async def no_companion(self, service):
        query = by_name(node_companion_name(service))
        await self.api.wait_for(SERVICES, lambda found: not found, what="it is gone", query=query)

    @staticmethod
    def from_hub(name, label="kubernetes.io/service-name"):
        return {"labelSelector": f"{label}={name},{SOURCE_LABEL}=hub"}

    async def imports(self, name, wanted, ports=None, label="kubernetes.io/service-name"):
        """Wait for these endpoints of hub, and for these port numbers by name."""

        def accept(found):
            numbers = [{port["name"]: port["port"] for port in one["ports"]} for one in found]
            return entries(found) == wanted and (ports is None or all(n == ports for n in numbers))

        query = self.from_hub(name, label)
        return await self.api.wait_for(SLICES, accept, what=f"{wanted} {ports}", query=query)

    @asynccontextmanager
    async def recording(self, name):
        """Collect every state of the endpoints that are imported from hub."""
        seen, started = [], asyncio.Event()

        async def record():
            async for found in self.api.states(SLICES, self.from_hub(name)):
                seen.append(entries(found))
                started.set()

        task = asyncio.create_task(record())
        await started.wait()
        try:
            yield seen
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


@asynccontextmanager
async def hub_and_edge(programs, crds, folder):
    async def start(name, index):
        more = ("resourcequota-controller",)
        plane = ControlPlane(name, index, programs, folder / name, dual=True, more_controllers=more)
        await stack.enter_async_context(plane)
        await asyncio.gather(*map(plane.create_namespace, (NAMESPACE, SYSTEM)))
        await apply_crds(plane, crds)
        for number, (node, addresses) in enumerate(NODE_ADDRESSES.items(), 1):
            metadata = {"name": node, "labels": {"topology.kubernetes.io/zone": f"zone-{number}"}}
            spec = {"podCIDR": f"10.244.{number}.0/24"}
            await plane.admin.create(NODES, {"metadata": metadata, "spec": spec})
            await plane.admin.patch(f"{NODES}/{node}/status", node_status(*addresses))
        config, (operator, health) = agents / name / "agent.yaml", free_ports(2)
        change_config(
            config, {"operator": f"127.0.0.1:{operator}", "health": f"127.0.0.1:{health}"}
        )
        probe = await stack.enter_async_context(Api(f"http://127.0.0.1:{health}"))
        agent = agent_of(name, config, probe)
        stack.push_async_callback(agent.kill)
        return Member(plane, agent, agents)

    agents = folder / "agents-companions"
    init(agents, dict(zip(("hub", "edge"), free_ports(2), strict=True)))
    async with AsyncExitStack() as stack:
        yield await asyncio.gather(start("hub", 10), start("edge", 11))
