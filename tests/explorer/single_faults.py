"""Draws and plays schedules with one fault, for the oracle of ``doctor``."""

import asyncio
import tempfile
from pathlib import Path
from random import Random

from structlog.testing import capture_logs

from testbed.world.actions import Actions
from testbed.world.loop import SocketFreeLoop
from testbed.world.schedule import CLUSTERS, Schedule, Step
from testbed.world.world import World
from tests.explorer.oracle.blame import Blame

FAULTS = (
    *(f"drop {{}} {place} 20" for place in ("all", "zone=a", "pool=1", "node=a1")),
    *(f"drop {{}} {place} 20" for place in ("service=web", "pod=web")),
    "refuse {} all 20",
    "blind {} all 20",
    "lose {} all 50 30",
    "slow {} 2 20",
    "cut {} 20",
    "silence {} 20",
    "leader {} kill new-disk",
    "api {} reads 500 20",
    "api {} writes 500 20",
)
_FAULT_AT, _AFTERMATH_SECONDS = 14, 6
_FIRST_OBSERVATION, _INTERVAL = 10.37, 2


def draw(fault, seed):
    """Place services at random, with at least two zones for each, and add the fault."""
    rng = Random(f"{fault}/{seed}")
    services = ["web", rng.choice(["pay", "api", "db"]), *rng.sample(["sql", "vault"], seed % 2)]
    clients = rng.choice([("east",), CLUSTERS, CLUSTERS])
    faulty = rng.choice(CLUSTERS if clients == CLUSTERS else CLUSTERS[1:])
    zones = ("aab", "aabb", "aabc", "aabbcc")
    steps = [f"1 annotate {name} web affinity=none" for name in clients]
    steps.append(f"{_FAULT_AT} {fault.format(faulty)}")
    return Schedule(
        services={name: "/".join(rng.choices(zones, k=len(CLUSTERS))) for name in services},
        steps=tuple(map(Step.parse, steps)),
        seed=seed,
        clients=clients,
    )


def play(schedule):
    """Return the first violation of each rule, and the scopes that first entries named."""
    with (
        tempfile.TemporaryDirectory() as folder,
        capture_logs(),
        asyncio.Runner(loop_factory=SocketFreeLoop) as runner,
    ):
        return runner.run(_play(schedule, Path(folder)))


async def _play(schedule, folder):
    world, violations = World(schedule, folder, lambda _: None), {}
    oracle, perform = Blame(world, violations.setdefault), Actions(world)

    async def run_steps():
        await asyncio.gather(*map(perform, schedule.steps))
        await world.clock.sleep(_AFTERMATH_SECONDS)

    async with world.agents:
        for name in CLUSTERS:
            await world.agents.start(name)
        steps = asyncio.create_task(run_steps())
        await world.clock.sleep(_FIRST_OBSERVATION)
        while not steps.done():
            oracle.tick()
            await world.clock.sleep(_INTERVAL)
        await steps
    return violations, oracle.named
