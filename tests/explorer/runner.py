"""Plays a schedule, and returns the violated rules."""

import asyncio
import tempfile
import traceback
from collections import Counter
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import structlog

from testbed.virtual.virtual_loop import PROCESS
from testbed.world.actions import Actions
from testbed.world.loop import SocketFreeLoop
from testbed.world.world import World
from tests.explorer.oracle.alarms import Alarms
from tests.explorer.oracle.clients import ClientOracle
from tests.explorer.oracle.names import Names
from tests.explorer.oracle.recomputed import Recomputed
from tests.explorer.oracle.recovered import Recovered
from tests.explorer.oracle.writers import Writers

HISTORIES = {path.stem: path for path in sorted(Path(__file__).parent.glob("histories/*.yaml"))}
_MEMORY_DISK = Path("/dev/shm")
_FIRST_OBSERVATION = 2.37
"""The agents have started, and no observation coincides with a step."""


class Violation(NamedTuple):
    at: float
    detail: str


class _FoundError(Exception):
    """The wanted violation has occurred."""


def play(schedule, *, until=None, trace=lambda _: None, excused=None, prepare=lambda _: None):
    """Return the first violation of each rule. Stop at a rule that starts with ``until``.

    ``excused`` is a ``Counter``, to which each failing service-second adds its excuse, and each
    one whose goodput is judged adds its outcome. ``prepare`` first receives the world.
    """
    excused = Counter() if excused is None else excused

    def judge(world):
        prepare(world)
        return _Run(world, until, excused).play()

    return in_world(schedule, judge, trace)


def in_world(schedule, work, trace=lambda _: None):
    """Build a schedule's world in virtual time, and return the result of ``await work(world)``."""

    async def main(folder):
        return await work(World(schedule, folder, trace))

    with (
        tempfile.TemporaryDirectory(dir=_MEMORY_DISK if _MEMORY_DISK.is_dir() else None) as folder,
        asyncio.Runner(loop_factory=SocketFreeLoop) as runner,
    ):
        return runner.run(main(Path(folder)))


class _Run:
    def __init__(self, world, until, excused):
        self._world, self._until, self._violations = world, until, {}
        self._oracles = [ClientOracle(world, name, self._report, excused) for name in world.nodes]
        self._names = [Names(world, name, self._report) for name in world.nodes]
        self._names += [Writers(world, name, self._report) for name in world.nodes]
        self._recomputed = [Recomputed(world, name, self._report) for name in world.nodes]
        world.on_edit.append(self._stop_judging_clients)
        self._alarms = [Alarms(world, self._report)]
        self._recovered = Recovered(world, self._report)

    def _report(self, rule, detail):
        if rule not in self._violations:
            self._violations[rule] = Violation(self._world.clock.now, str(detail))
            self._world.say("!!!", rule, detail)

    def _stop_judging_clients(self):
        for oracle in self._oracles:
            oracle.stop()
        self._oracles, self._names, self._alarms = [], [], []

    async def play(self):
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: self._report("exception", context))
        with _logging_to(self._logged):
            async with self._world.agents:
                try:
                    with suppress(_FoundError):
                        await self._play()
                except Exception:  # noqa: BLE001 - a crash is minimized like any other violation
                    self._report("exception", traceback.format_exc())
                return dict(self._violations)

    async def _play(self):
        world, perform = self._world, Actions(self._world)
        for name, cluster in world.clusters.items():
            world.say("ready:", *cluster.pods)
            await world.agents.start(name)
        steps = [asyncio.create_task(perform(step)) for step in world.schedule.steps]
        nodes = world.nodes.values() if world.schedule.node_agents else ()
        node_agents = [asyncio.create_task(node.run()) for node in nodes]
        world.agents.tasks += steps + node_agents
        await world.clock.sleep(_FIRST_OBSERVATION)
        while not all(step.done() for step in steps):
            await self._observe()
        await self._recovered.settle(self._observe)
        self._stop_judging_clients()
        for task in node_agents:
            task.cancel()
        await self._recovered.compare_with_fresh_agents()

    async def _observe(self):
        """Check the guarantees, and let a second pass."""
        agents = self._world.agents
        for task in (*agents.tasks, *(one.task for one in agents.running.values())):
            if task.done():
                task.result()
        self._world.traffic.tick()
        for name, node in self._world.nodes.items():
            self._world.network.expose_impairments(name)
            if self._world.schedule.node_agents:
                node.connect()
        for oracle in (*self._oracles, *self._names, *self._recomputed, *self._alarms):
            oracle.tick()
        if self._until and any(rule.startswith(self._until) for rule in self._violations):
            raise _FoundError
        await self._world.clock.sleep(1)

    def _logged(self, _, level, event):
        if level == "exception" or event.get("exc_info"):
            self._report("exception", f"{event}: {traceback.format_exc()}")
        self._world.say(PROCESS.get() or "a node agent", "logs", event.pop("event"), event)
        raise structlog.DropEvent


@contextmanager
def _logging_to(processor):
    """Loggers keep a reference to the list of processors, so it is changed in place."""
    processors = structlog.get_config()["processors"]
    original, processors[:] = list(processors), [processor]
    try:
        yield
    finally:
        processors[:] = original
