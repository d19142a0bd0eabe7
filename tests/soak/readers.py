"""The programs that read from a production leader: Prometheus, xDS clients and ``doctor``.

None of them dials an endpoint, because those addresses are invented.
"""

import asyncio
import contextlib
import json
import random
import subprocess
from collections import Counter
from itertools import cycle

import aiohttp
import grpc

from replicator.dataplane.eds import EDS
from replicator.dataplane.xds.resources import CDS
from replicator.lab.chaos.folders import NAMESPACE
from replicator.lab.chaos.ledger import SERVICES
from replicator.lab.harness.child_process import ChildProcess
from testbed.ads import AdsClient
from testbed.agent_programs import COMMAND, ENVIRONMENT
from testbed.kube.ports import free_ports
from tests.soak import failovers

READS = (
    "metrics scrapes",
    "samples of the unready service",
    "discovered targets",
    "xDS streams",
    "xDS updates",
    "doctor reports",
)
"""What :attr:`Readers.counts` counts."""
_UNREADY = f'replicator_service_state{{state="not_ready",name="{NAMESPACE}/{failovers.UNREADY}"}}'
_QUERIES = {
    "metrics scrapes": "sum(sum_over_time(up[1y]))",
    "samples of the unready service": f"sum(sum_over_time({_UNREADY}[1y]))",
}
_STREAMS = 3
"""Concurrent xDS streams to each agent. A new client replaces each one that leaves."""
_DOCTOR_SECONDS = 20.0
_NAMES = [
    f"{service}.{NAMESPACE}:http"
    for service in (*(f"shop-{number}" for number in range(SERVICES)), *failovers.SERVICES)
]
_OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]


class Readers:
    def __init__(self, world, prometheus, seed):
        """``prometheus`` is the path of that program."""
        self._world, self._prometheus, self._rng = world, prometheus, random.Random(seed)
        self._prometheus_address = f"127.0.0.1:{free_ports(1)[0]}"
        self.counts = Counter[str]()

    @contextlib.asynccontextmanager
    async def running(self, directory):
        """Read from every agent during the block. Afterwards, ``counts`` says how much."""
        prometheus = self._start_prometheus(directory)
        streams = [self._subscribe(one) for one in self._world.regions for _ in range(_STREAMS)]
        try:
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(work) for work in (*streams, self._run_doctor())]
                yield
                for task in tasks:
                    task.cancel()
            await self._count_polls()
        finally:
            await prometheus.stop()

    def _start_prometheus(self, directory):
        listeners = self._world.listeners.values()
        urls = [f"http://{one['discovery']}/prometheus" for one in listeners]
        discovery = {
            "job_name": "pods",
            "http_sd_configs": [{"url": url, "refresh_interval": "15s"} for url in urls],
            "relabel_configs": [{"source_labels": ["__address__"], "action": "drop"}],
        }
        targets = [one["health"] for one in listeners]
        metrics = {"job_name": "agents", "static_configs": [{"targets": targets}]}
        config = {"global": {"scrape_interval": "15s"}, "scrape_configs": [discovery, metrics]}
        (directory / "prometheus.yaml").write_text(json.dumps(config))
        options = {
            "config.file": directory / "prometheus.yaml",
            "storage.tsdb.path": directory / "prometheus",
            "web.listen-address": self._prometheus_address,
        }
        command = [str(self._prometheus), *(f"--{key}={value}" for key, value in options.items())]
        return ChildProcess(command, directory / "prometheus.log")

    async def _count_polls(self):
        api = f"http://{self._prometheus_address}/api/v1"
        async with aiohttp.ClientSession(raise_for_status=True) as session:
            for name, query in _QUERIES.items():
                response = await session.get(f"{api}/query", params={"query": query})
                rows = (await response.json())["data"]["result"]
                self.counts[name] = sum(int(row["value"][1]) for row in rows)
            targets = await (await session.get(f"{api}/targets")).json()
            self.counts["discovered targets"] = len(targets["data"]["droppedTargets"])

    async def _subscribe(self, region):
        address = self._world.listeners[region]["xds"]["listen"]
        while True:
            lifetime = self._rng.uniform(5, 60)
            try:
                async with grpc.aio.insecure_channel(address, _OWN_CONNECTION) as channel:
                    await asyncio.wait_for(self._follow(AdsClient(channel)), lifetime)
            except TimeoutError:
                self.counts["xDS streams"] += 1
            except grpc.RpcError, asyncio.InvalidStateError:  # The agent is not running.
                await asyncio.sleep(1)

    async def _follow(self, client):
        if self._rng.random() < 0.5:
            await client.subscribe(CDS)
        await client.subscribe(EDS, self._rng.sample(_NAMES, self._rng.randint(1, len(_NAMES))))
        while (response := await client.call.read()) is not grpc.aio.EOF:
            await client.reply(response)
            self.counts["xDS updates"] += 1
            await asyncio.sleep(0.2)

    async def _run_doctor(self):
        for region in cycle(self._world.regions):
            await asyncio.sleep(_DOCTOR_SECONDS)
            command = *COMMAND, "doctor", "--output=json", f"--agent={self._world.address(region)}"
            done = await asyncio.to_thread(
                subprocess.run, command, env=ENVIRONMENT, capture_output=True, check=False
            )
            self.counts["doctor reports"] += b'"causes"' in done.stdout
