"""Two agents that elect a leader on a real API server, and the cluster that they probe."""

import asyncio
import contextlib
import os
import signal
import socket
import sys
import time

from testbed.agent_programs import ENVIRONMENT
from testbed.agents import ACCOUNT
from testbed.kube.control_plane import ControlPlane
from testbed.objects import SERVICES, SLICES, endpoint, pod, readiness, service
from testbed.waiting import eventually

from .multicluster import RBAC
from .xds_testbed import PODS, XdsTestbed, get, output

FIRST, WEST, SECOND = 7480, 7482, 7484
AGENT_PODS = f"/api/v1/namespaces/{ACCOUNT[0]}/pods"
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{ACCOUNT[0]}/leases/replicator-east"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
_PORTS = [{"name": "http", "port": 8080}, {"name": "grpc", "port": 50051}]


class LeaderTestbed(XdsTestbed):
    """East has an API server, two agents and the global Service cart. West has one agent."""

    async def begin(self, programs, affinity="none"):
        plane = ControlPlane("east", 0, programs, self.directory / "kube")
        self.plane = await self.enter_async_context(plane)
        self.api, self.agents = plane.admin, {}
        await plane.create_namespace("shop")
        rbac = self.directory / "rbac.yaml"
        rbac.write_text(RBAC.read_text().replace("replicator-one", "replicator-east"))
        await plane.create_from(rbac)
        cart = service("cart", affinity=affinity)
        cart["spec"]["ports"].append({"name": "grpc", "port": 50051})
        await self.api.create(SERVICES, cart)
        metadata = {"name": "cart", "labels": {"kubernetes.io/service-name": "cart"}}
        local = {"addressType": "IPv4", "ports": _PORTS, "endpoints": [endpoint(PODS["east"])]}
        await self.api.create(SLICES, {"metadata": metadata, **local})
        for port in (FIRST, SECOND):
            manifest = pod(f"agent-{port}", "agent")
            del manifest["spec"]["nodeName"]
            manifest["spec"]["serviceAccountName"] = ACCOUNT[1]
            await self.api.create(AGENT_PODS, manifest)
        self.kubeconfig = str(await plane.service_account_kubeconfig(*ACCOUNT))
        self.west, _ = await asyncio.gather(self.agent("west", WEST), self.backends())

    async def start(self, port, **settings):
        ENVIRONMENT.update(POD_NAME=f"agent-{port}", POD_NAMESPACE=ACCOUNT[0])
        self.agents[port] = await self.agent(
            "east",
            port,
            listen=f"127.0.0.1:{7443 if port == FIRST else 7445}",
            source={"kind": "kubernetes", "kubeconfig": self.kubeconfig},
            target={},
            lease={"enabled": True},
            probes={"enabled": True},
            discovery=None,
            **{"xds": {}, **settings},
        )

    async def start_pair(self, **settings):
        await self.start(FIRST, **settings)
        await eventually(self.knows_west)
        await self.start(SECOND, **settings)
        await eventually(lambda: self.labelled({FIRST: "leader", SECOND: "standby"}))
        await asyncio.sleep(3)  # The standby gets its first answer.

    async def knows_west(self):
        with contextlib.suppress(OSError):
            _, status = await get(FIRST, "/v1/status")
            paths = (status["routing"] or {}).get("paths", [])
            return [path["state"] for path in paths] == ["reachable"]
        return False

    async def labelled(self, roles):
        pods = {port: await self.api.get(f"{AGENT_PODS}/agent-{port}") for port in roles}
        labels = {port: one["metadata"]["labels"] for port, one in pods.items()}
        return {port: one.get("replicator.dev/role") for port, one in labels.items()} == roles

    async def holder(self):
        return (await self.api.get(LEASE))["spec"]["holderIdentity"]

    async def uses_west(self):
        return readiness((await self.api.get(SLICES))["items"]).get(PODS["west"])

    async def avoids_west(self):
        return await self.uses_west() is False

    async def black_hole_west(self):
        os.kill(self.west.pid, signal.SIGSTOP)
        rule = f"ip daddr {PODS['west']} drop"
        await output(
            "nft", f"table ip t {{ chain c {{ type filter hook input priority 0; {rule}; }}; }}"
        )

    async def delay_writes(self, seconds):
        """Add a fail-open webhook that accepts connections and never responds."""
        self.enter_context(socket.create_server(("127.0.0.1", 8443), backlog=1024))
        everything = {key: ["*"] for key in ("apiGroups", "apiVersions", "resources")}
        webhook = {
            "name": "policy.example.com",
            "failurePolicy": "Ignore",
            "timeoutSeconds": seconds,
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": "https://127.0.0.1:8443/"},
            "rules": [{**everything, "operations": ["CREATE", "UPDATE"]}],
        }
        await self.api.create(WEBHOOKS, {"metadata": {"name": "slow"}, "webhooks": [webhook]})

    async def reports(self, port, code):
        _, status = await get(port, "/v1/status")
        return code in {one["code"] for one in status["findings"] if one["exit_status"]}

    async def measure(self, **checks):
        """Wait for the checks in turn, and print when each one held."""
        began = time.monotonic()
        for name, check in checks.items():
            await eventually(check)
            sys.stdout.write(f"{name} after {time.monotonic() - began:.1f} s\n")

    async def measure_takeover(self, former, failed_over):
        async def taken_over():
            return await self.holder() != former

        await self.measure(takeover=taken_over, failover=failed_over)
        await eventually(lambda: self.labelled({FIRST: None, SECOND: "leader"}))
