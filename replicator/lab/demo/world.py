"""The demo's regions: each has an agent and pods, which are HTTP servers in this process."""

import asyncio
import json
import sys
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import aiohttp
from aiohttp import web

from clusters.runtime.clock import Clock
from replicator.cli.console.output import Format
from replicator.cli.signing import Options, submit
from replicator.gossip.origins.decisions import DRAIN, DRAINED
from replicator.lab.chaos.folders import Target, replace
from replicator.lab.demo import workload
from replicator.lab.demo.network import FILE, LOOPBACK, Network, Pod
from replicator.lab.demo.workload import CART, SERVICES
from replicator.lab.harness.processes import Churn, World
from replicator.lab.harness.summary import Reading

READINESS_SECONDS = 1.0
"""How long the simulated kubelet takes to notice that a pod has stopped or started."""
CONNECT_SECONDS = 1.0
"""A client gives up after this long if the network drops its packets."""
_RESPONSE_SECONDS = 60.0
"""The limit on a real request. It is long, so that a busy machine fails no request."""
_AGENT = (sys.executable, "-m", "replicator.lab.demo.agent")


class DemoWorld(World):
    """The agents, pods and network, with the faults that the story and the playground inject."""

    def __init__(self, folder: Path, regions: Sequence[str], clock: Clock, *, wan: bool) -> None:
        self.network = Network(wan)
        churn = Churn(1, 0, 0.0, 0, 0.0)
        super().__init__(folder, regions, churn, self.network.one_way_ms, clock, _AGENT)
        self._targets = {region: Target(self.home(region) / "target") for region in regions}
        self._in_sync = False
        self._servers: dict[str, web.ServerRunner] = {}
        self._http = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            timeout=aiohttp.ClientTimeout(_RESPONSE_SECONDS),
        )

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        """Use directories as the source and the target, with probes and fallback endpoints."""
        return super().config(region, ports) | {
            "source": {"kind": "directory", "path": "source", "export": "all"},
            "target": {"mode": "mcs", "path": "target", "fallback": True},
            "probes": {"enabled": True},
        }

    async def start(self, now: datetime) -> None:
        """Start the pods, then the agents."""
        await self.add_pods(workload.placement(self.regions))
        await super().start(now)

    async def wait_ready(self, deadline: float, progress: Callable[[str], None]) -> Reading:
        """Wait for the agents, then create the Services that have no local pods.

        Created earlier, they would use whichever region connects first, for the failback delay.
        """
        reading = await super().wait_ready(deadline, progress)
        self._in_sync = True
        self._write_manifests()
        return reading

    async def stop(self) -> dict[str, int]:
        """Stop the agents, then the pods."""
        statuses = await super().stop()
        await self._http.close()
        for server in self._servers.values():
            await server.cleanup()
        return statuses

    # ---- pods ----------------------------------------------------------------------------------

    async def add_pods(self, places: Iterable[tuple[str, str, str]]) -> None:
        """Start a pod for each service, region and zone."""
        pods = self.network.pods
        for place in places:
            pod = Pod(*place, address=f"192.0.2.{len(pods) + 1}")
            await self._serve(pod)
            pods[pod.address] = pod
        self._save_network()
        self._write_manifests()

    async def _serve(self, pod: Pod) -> None:
        async def answer(_: web.BaseRequest) -> web.Response:
            return web.Response(text=pod.region)

        server = self._servers[pod.address] = web.ServerRunner(web.Server(answer, access_log=None))
        await server.setup()
        await web.TCPSite(server, LOOPBACK, 0).start()
        pod.port = server.addresses[0][1]

    def _pods(self, service: str, region: str) -> list[Pod]:
        pods = self.network.pods.values()
        return [pod for pod in pods if (pod.service, pod.region) == (service, region)]

    def _save_network(self) -> None:
        self.network.save(self._folder / FILE)

    def _write_manifests(self) -> None:
        for region in self.regions:
            items = []
            for name in SERVICES:
                pods = self._pods(name, region)
                if pods or self._in_sync:
                    items.append(workload.service_of(name, self.regions, has_pods=bool(pods)))
                if pods:
                    items.append(workload.slice_of(name, pods))
            text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
            replace(self.home(region) / "source" / "shop.yaml", text)

    # ---- faults --------------------------------------------------------------------------------

    async def set_stopped(self, places: list[str]) -> None:
        """Stop the cart's pods in these regions and zones and start the rest.

        Returns once the EndpointSlices show the change.
        """
        pods = [pod for pod in self.network.pods.values() if pod.service == CART]
        changed = [pod for pod in pods if pod.is_in(places) == pod.ready]
        if not changed:
            return
        for pod in changed:
            if pod.ready:
                pod.port = None
            else:
                await self._serve(pod)
        self._save_network()
        await self._clock.sleep(READINESS_SECONDS)
        for pod in changed:
            pod.ready = not pod.ready
        self._write_manifests()
        # Another program may take a released port, so probes must have stopped dialing it.
        for pod in changed:
            if not pod.ready:
                await self._servers.pop(pod.address).cleanup()

    def set_cut(self, places: list[str]) -> None:
        """Cut these regions and zones off and reconnect the rest. A region includes its agent."""
        before = self.network.cut
        self.network.cut = places
        self._save_network()
        for region in self.regions:
            if region in places and region not in before:
                self.relays.cut(region)
            elif region in before and region not in places:
                self.relays.heal(region)

    async def drain(self, region: str) -> None:
        """Sign a drain and submit it to the first region's agent, as ``replicator drain`` does."""
        agent = self.address(self.regions[0])
        options = Options(agent, str(self.operator), "maintenance", None, Format.JSON)
        await asyncio.to_thread(submit, DRAIN, region, None, DRAINED, options)

    # ---- what clients see ----------------------------------------------------------------------

    def endpoints(self, region: str, *, local: bool = True, remote: bool = True) -> list[Pod]:
        """Return the cart's pods that kube-proxy would use, given local and imported slices."""
        slices = [workload.slice_of(CART, self._pods(CART, region))] if local else []
        if remote:
            # The agent may write between two files, so read until nothing has changed.
            imported = self._targets[region].slices()
            while (again := self._targets[region].slices()) != imported:
                imported = again
            slices += imported
        return [self.network.pods[address] for address in workload.proxied(slices, CART)]

    async def get(self, region: str, pod: Pod) -> str | None:
        """Send a request from a region. Return the region that answered, or None on failure."""
        delay = self.network.round_trip(region, pod)
        await self._clock.sleep(CONNECT_SECONDS if delay is None else delay)
        if delay is None or pod.port is None:
            return None
        try:
            async with self._http.get(f"http://{LOOPBACK}:{pod.port}/") as response:
                return await response.text() if response.ok else None
        except aiohttp.ClientError, TimeoutError:
            return None
