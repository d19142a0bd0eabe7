"""Three whole agents in virtual time, and what their clients and operators see."""

import asyncio

import orjson

from replicator.reports.api.queries import Queries
from replicator.reports.diagnosis.findings import with_findings
from testbed.world.actions import Actions
from testbed.world.loop import SocketFreeLoop
from testbed.world.schedule import CLUSTERS, Schedule
from testbed.world.world import World

SERVICES = {"web": "/ab/ab", "api": "/ab/ab", "pay": "/ab/ab", "db": "/ab/ab"}
"""East has the clients and no pods. ``db`` is a ServiceImport."""


def play(story, folder, **schedule):
    """Run ``story(scene)`` once the agents have probed all pods."""

    async def main():
        world = World(Schedule(SERVICES, **schedule), folder, lambda _: None)
        async with world.agents, asyncio.timeout(600):
            for name in CLUSTERS:
                await world.agents.start(name)
            world.agents.tasks.append(asyncio.create_task(world.nodes["east"].run()))
            scene = Scene(world)
            await scene.wait(17)
            await story(scene)

    with asyncio.Runner(loop_factory=SocketFreeLoop) as runner:
        runner.run(main())


class Scene:
    def __init__(self, world):
        self.world, self.act = world, Actions(world)
        self.east, self.west, self.north = world.clusters.values()
        self.node, self.resets = world.nodes["east"], []
        self.node.on_reset.append(self.resets.append)

    async def wait(self, seconds):
        """Let time pass, and raise the error of any agent or node agent that has ended."""
        agents = self.world.agents
        for _ in range(seconds):
            await self.world.clock.sleep(1)
            self.node.connect()
            for task in (*agents.tasks, *(one.task for one in agents.running.values())):
                if task.done():
                    task.result()

    def begin(self, action):
        self.world.agents.tasks.append(asyncio.create_task(action))

    async def replace_leaders(self):
        for cluster in self.world.clusters.values():
            await self.wait(1)
            await self.act.leader(cluster, "stop", "new-disk")
        await self.wait(6)

    def reached(self, service):
        """Return the pods that get new connections from east; None stands for a dead address."""
        backends = self.east.backends(service, "IPv4")
        return {pod for one in backends for pod in self.world.network.pods_behind(one) or [None]}

    def connected(self, service):
        """Return the clusters to which east's clients have connections, direct ones included."""
        pods = (one.pod for one in self.node.connections.values())
        return {pod.cluster for pod in pods if pod.service == service}

    def query(self, name, cluster="east", /, **parameters):
        return Queries(self.world.agents[cluster].views).answer(name, list(parameters.items()))

    async def ask_peer(self, path):
        status, body = await self.world.agents["north"].agent.remote_queries.ask("east", path)
        return status, orjson.loads(body)

    def findings(self, cluster):
        """Return the internal errors among the findings from which ``doctor`` reports."""
        found = with_findings(self.world.agents[cluster].views.status())["findings"]
        return [one for one in found if "internal error" in one["message"]]

    def series(self, cluster):
        lines = self.world.agents[cluster].views.metrics().decode().splitlines()
        return [line for line in lines if line.startswith("replicator_internal_errors{")]

    def reporting(self):
        """Return the clusters whose findings or metrics show an internal error."""
        return [name for name in CLUSTERS if self.series(name) or self.findings(name)]
