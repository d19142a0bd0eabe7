"""The demo scenario: churn, a partition, recovery, convergence and a chart.

The churn duration is configured before the agents start, when their startup time is still unknown.
It therefore includes an allowance, and the scenario is scaled to the time that remains once all
agents are ready.
"""

from __future__ import annotations

import asyncio
import shlex
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from clusters.clock import Clock
from replicator.console.output import write_file
from replicator.errors import CheckFailedError
from replicator.lab.demo import picture
from replicator.lab.demo.screen import RECENT_SECONDS, Screen, View
from replicator.lab.harness import summary
from replicator.lab.harness.lag import Delay, Phases, Watchers, by_pair, over_the_delay
from replicator.lab.harness.processes import AGENT, AgentFailedError, Churn, World
from replicator.lab.harness.relay import PLACES, REGIONS, one_way_ms
from replicator.lab.harness.summary import Reading

SERVICES, ENDPOINTS, CHANGES_PER_SECOND = 20, 10, 10.0
"""The workload of each region."""
_READY_SECONDS = 90.0
_ALLOWANCE_SECONDS = 5.0
"""Startup time that does not shorten the scenario."""
_MIN_SECONDS = 5.0
_CHURN_SHARE = 0.85
"""The fraction of the demo that has churn."""
_CUT, _HEAL = 0.4, 0.7
"""The start and end of the partition, as fractions of the churn left after startup."""
_CATCH_UP_SECONDS = 30.0
_POLL_SECONDS = 1.0
_FAST_POLL_SECONDS = 0.1
_NO_TIME = 0.001
"""Shorter waits are skipped."""
_RECENT_NS = RECENT_SECONDS * 10**9
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of the demo command."""

    seconds: float
    regions: int
    seed: int
    wan: bool
    keep: bool
    picture: Path | None = None
    """The output path of the SVG chart."""

    def churn(self) -> Churn:
        seconds = 0.0 if self.keep else self.seconds * _CHURN_SHARE + _ALLOWANCE_SECONDS
        return Churn(SERVICES, ENDPOINTS, CHANGES_PER_SECOND, self.seed, seconds)


def no_delay(_: str, __: str) -> float:
    return 0.0


def calm_at(reading: Reading, churn_seconds: float) -> float:
    """Return the Unix time in seconds at which the first agent's churn ends."""
    started = (status["agent"]["started_at"] for status in reading.values())
    first = min(datetime.fromisoformat(text) for text in started)
    return first.timestamp() + churn_seconds


class Demo:
    """One run of the demo."""

    def __init__(self, plan: Plan, clock: Clock, screen: Screen, world: World) -> None:
        self._plan = plan
        self._clock = clock
        self._screen = screen
        self._world = world
        self._watchers = Watchers(world.clients)
        self._began = 0.0
        self._polled_at = 0.0
        self._cut: str | None = None

    async def run(self) -> None:
        """Run the scenario. Raise :class:`CheckFailedError` unless all regions converge."""
        ready = await self._start()
        if self._plan.keep:
            await self._keep()
        else:
            self._summarize(await self._story(ready))

    def _announce(self, text: str) -> None:
        """Print a line of narration with the time since all agents became ready."""
        self._screen.say(f"{self._seconds():3.0f} s  {text}")

    async def _start(self) -> Reading:
        plan, screen, world = self._plan, self._screen, self._world
        links = "WAN latency" if plan.wan else "no added latency"
        screen.say(f"Starting {plan.regions} regions, one agent each, with {links} between them.")
        await world.start(datetime.now(UTC))
        deadline = self._clock.monotonic() + _READY_SECONDS
        ready = await world.wait_ready(deadline, screen.progress)
        self._watchers.start()
        self._began = self._clock.monotonic()
        screen.say(f"Status page: http://{world.address(world.regions[0])}/")
        self._announce(
            f"All regions are in sync. Each changes {CHANGES_PER_SECOND:g} endpoints per second."
        )
        return ready

    async def _keep(self) -> None:
        """Print commands that can be pasted into another terminal, and run until cancelled."""
        first, second = self._world.regions[:2]
        agent, operator = self._world.address(first), shlex.quote(str(self._world.operator))
        for line in (
            "The agents run until Ctrl-C. In another terminal:",
            f"  export PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH",
            f"  export REPLICATOR_AGENT={agent} REPLICATOR_OPERATOR={operator}",
            "  replicator status",
            "  replicator explain shop/cart",
            f"  replicator drain {second} --for 10m",
            "Then check that clients no longer use the drained region's endpoints:",
            "  replicator export envoy shop/cart",
        ):
            self._screen.say(line)
        await self._watch(float("inf"))

    async def _story(self, ready: Reading) -> Phases:
        world, wall_ns = self._world, self._clock.wall_ns
        calm = calm_at(ready, self._plan.churn().seconds) - wall_ns() / 1e9
        if calm < _MIN_SECONDS:
            message = "the agents took too long to start, leaving too little time for the demo"
            raise CheckFailedError(
                message, cure="increase --seconds or reduce the load on this machine"
            )
        began = wall_ns()
        await self._watch(calm * _CUT)
        victim = self._cut = world.regions[-1]
        cut = wall_ns()
        world.relays.cut(victim)
        self._announce(f"{PLACES[victim]} ({victim}) is cut off; the others keep replicating.")
        await self._watch(calm * _HEAL)
        wanted = summary.own_versions(await world.everyone())
        heal = wall_ns()
        world.relays.heal(victim)
        self._cut = None
        self._announce(f"{PLACES[victim]} is back. Remote changes received during the partition:")
        phases = Phases(victim, began, cut, heal)
        samples = self._watchers.samples()
        self._screen.say(f"       {summary.meanwhile(world.regions, samples, phases)}.")
        await self._until_reached(wanted)
        self._announce("All regions have caught up.")
        await self._watch(calm)
        self._announce("Endpoint changes have stopped.")
        final = await self._converge()
        held = summary.elements(final, victim)
        self._announce(f"All digests are equal: each region holds the same {held} elements.")
        return phases

    def _seconds(self) -> float:
        return self._clock.monotonic() - self._began

    async def _observe(self) -> Reading:
        """Read every agent's status, and refresh the screen about once a second."""
        reading = await self._world.everyone()
        self._watchers.check()
        now = self._clock.monotonic()
        if now - self._polled_at >= _POLL_SECONDS - _FAST_POLL_SECONDS:
            self._polled_at = now
            recent = self._watchers.since(self._clock.wall_ns() - _RECENT_NS)
            over = over_the_delay(recent, self._delay)
            self._screen.show(View(self._seconds(), reading, by_pair(recent), over, self._cut))
        return reading

    @property
    def _delay(self) -> Delay:
        return delay_of(self._plan)

    async def _watch(self, until: float) -> None:
        """Keep refreshing the screen until ``until`` seconds into the demo."""
        while (left := until - self._seconds()) > _NO_TIME:
            before = self._clock.monotonic()
            await self._observe()
            spent = self._clock.monotonic() - before
            await self._clock.sleep(min(max(0.0, _POLL_SECONDS - spent), left))

    async def _until_reached(self, wanted: summary.Versions) -> None:
        deadline = self._clock.monotonic() + _CATCH_UP_SECONDS
        while not summary.reached(await self._observe(), wanted):
            if self._clock.monotonic() > deadline:
                message = f"not caught up {_CATCH_UP_SECONDS:.0f} s after the partition ended"
                raise CheckFailedError(message)
            await self._clock.sleep(_FAST_POLL_SECONDS)

    async def _converge(self) -> Reading:
        """Wait for equal, unchanged digests in two polls one second apart."""
        deadline = self._clock.monotonic() + _CATCH_UP_SECONDS
        before: tuple[int, list[str]] = (-1, [])
        while True:
            reading = await self._observe()
            now = (summary.changes(reading), summary.digests(reading))
            if now == before and len(now[1]) == 1:
                return reading
            if self._clock.monotonic() > deadline:
                message = f"not converged: {len(now[1])} different digests"
                raise CheckFailedError(f"{message} {_CATCH_UP_SECONDS:.0f} s after the last change")
            before = now
            await self._clock.sleep(_POLL_SECONDS)

    def _summarize(self, phases: Phases) -> None:
        """Print the convergence chart and the latency summary."""
        samples, end = self._watchers.samples(), self._clock.wall_ns()
        shown = picture.picture(self._world.regions, samples, phases, end, self._delay)
        for line in ("", *picture.lines(shown, self._screen.encoding), ""):
            self._screen.say(line)
        self._screen.say(summary.beyond(phases.before(samples), self._delay))
        if self._plan.picture is not None:
            write_file(self._plan.picture, picture.svg(shown))


def delay_of(plan: Plan) -> Delay:
    return one_way_ms if plan.wan else no_delay


class Interruption:
    """The first signal cancels the current task. A second one kills the agents."""

    def __init__(self) -> None:
        self.number: int | None = None

    def taken(self) -> bool:
        """Return whether a signal caused the cancellation, and if so, clear it."""
        task = asyncio.current_task()
        if self.number is None or task is None:
            return False
        task.uncancel()
        return True

    @contextmanager
    def watching(self, kill: Callable[[], None]) -> Iterator[None]:
        """Handle termination signals within the context. Ignored signals stay ignored."""
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None  # noqa: S101 - called within a task

        def received(number: int) -> None:
            if self.number is not None:
                kill()
                return
            self.number = number
            task.cancel()

        caught = [n for n in _SIGNALS if signal.getsignal(n) is not signal.SIG_IGN]
        for number in caught:
            loop.add_signal_handler(number, received, number)
        try:
            yield
        finally:
            for number in caught:
                loop.remove_signal_handler(number)


async def run(plan: Plan, clock: Clock) -> int | None:
    """Run the demo and return the signal that interrupted it, if any.

    Raises :class:`CheckFailedError` on failure. Always removes its processes and temporary files.
    """
    interruption = Interruption()
    with tempfile.TemporaryDirectory(prefix="replicator-demo-") as folder:
        regions = REGIONS[: plan.regions]
        world = World(Path(folder), regions, plan.churn(), delay_of(plan), clock, AGENT)
        with interruption.watching(world.kill):
            statuses: dict[str, int] = {}
            try:
                with Screen(delay_of(plan)) as screen:
                    await Demo(plan, clock, screen, world).run()
            except asyncio.CancelledError:
                if not interruption.taken():
                    raise
            finally:
                statuses = await world.stop()
        bad = {region: status for region, status in statuses.items() if status != 0}
        if bad and interruption.number is None:
            region, status = next(iter(bad.items()))
            message = f"the agent of {region} exited with status {status} during shutdown"
            raise AgentFailedError(message, world.tail(region))
    return interruption.number
