"""Measures what the clients of a schedule's own services see, to compare two plays."""

import asyncio
from collections import Counter

from testbed.world.actions import Actions
from testbed.world.cluster import cluster_of
from tests.explorer.runner import in_world

_STEP = 0.25


def experience(schedule, seconds):
    """Return for how long each service had a dead backend, and how long it used each cluster."""

    async def observe(world):
        seen, perform, clients = Counter(), Actions(world), world.clusters[schedule.clients[0]]
        async with world.agents:
            for name in world.clusters:
                await world.agents.start(name)
            steps = [asyncio.create_task(perform(step)) for step in schedule.steps]
            world.agents.tasks += steps
            await world.clock.sleep(10.1)
            while world.clock.now < seconds:
                for service in schedule.services:
                    for state in _states(world.network, clients, service):
                        seen[service, state] += _STEP
                await world.clock.sleep(_STEP)
            for step in filter(asyncio.Task.done, steps):
                step.result()
        return seen

    return in_world(schedule, observe)


def _states(network, clients, service):
    def works(backend):
        return any(network.accepts(clients.name, pod) for pod in network.pods_behind(backend))

    backends = clients.backends(service, "IPv4")
    used = {cluster_of(address) for address, _ in backends}
    return used if backends and all(map(works, backends)) else used | {"failing"}
