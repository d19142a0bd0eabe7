"""Plays a schedule, and records what its clients see and which alerts fire.

Whole agents run in virtual time, as ``init`` and the chart install them. Prometheus is modelled by
a scrape of each leader, and promtool evaluates the chart's rules.
"""

import asyncio
from typing import NamedTuple

from testbed.world.actions import Actions
from testbed.world.schedule import Schedule, Step
from tests.explorer.installations import DEFAULT
from tests.explorer.runner import in_world

from .promtool import Scrapes

FAULT = 61
"""The time of each story's fault, which just misses a scrape."""
OTHER_PROGRAM = b"process_resident_memory_bytes 1\nprocess_cpu_seconds_total 1\n"
DUAL_STACK = {"families": ("IPv4", "IPv6")}


class Story(NamedTuple):
    scrapes: Scrapes
    alerts: list
    failing: dict
    """By service: the seconds in which east's clients had no working endpoint."""

    @property
    def pages(self):
        return [one for one in self.alerts if one.pages]

    def named(self, name):
        return [one for one in self.alerts if one.name == name]


def is_served(world, service):
    def works(backend):
        pods = world.network.pods_behind(backend)
        return any(world.network.accepts("east", pod) for pod in pods)

    east, families = world.clusters["east"], world.schedule.families
    return all(any(map(works, east.backends(service, family))) for family in families)


async def record(world, minutes, scrapes, failing, scripts):
    perform, pods = Actions(world), {}
    async with world.agents as agents:
        for name in world.clusters:
            await agents.start(name)
        agents.tasks += [asyncio.create_task(perform(step)) for step in world.schedule.steps]
        agents.tasks += [asyncio.create_task(script(world)) for script in scripts]
        for second in range(60 * minutes + 1):
            for name in world.schedule.clients if second % scrapes.interval == 0 else ():
                if agents.leads(name):
                    pod = pods.setdefault(agents.running[name], f"replicator-{len(pods)}")
                    target = {"namespace": "replicator-system", "instance": pod, "pod": pod}
                    target |= {"clusterset": "prod", "local_cluster": name}
                    scrapes.add(await agents[name].views.scrape(), **target)
            if second % scrapes.interval == 0:
                scrapes.add(OTHER_PROGRAM, instance="other")
                scrapes.next_round()
            for service in failing if second > 10 else ():
                failing[service] += [] if is_served(world, service) else [second]
            await world.clock.sleep(1)


def play_story(promtool, directory, services, *steps, minutes, interval=30, **options):
    """Each step is a line of a schedule, or a coroutine function that takes the world."""
    lines = [step for step in steps if isinstance(step, str)]
    scripts = [step for step in steps if callable(step)]
    schedule = Schedule(services, tuple(map(Step.parse, lines)), **DEFAULT | options)
    scrapes = Scrapes(interval)
    failing = {service: [] for service in services}
    in_world(schedule, lambda world: record(world, minutes, scrapes, failing, scripts))
    return Story(scrapes, scrapes.alerts(promtool, directory), failing)
