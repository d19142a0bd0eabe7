"""What the story and the playground share: the options, the clients, the narration and waits."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from clusters.runtime.clock import Clock, race
from replicator.errors import CheckFailedError
from replicator.lab.demo.clients import PER_SECOND, Client
from replicator.lab.demo.picture import Picture
from replicator.lab.demo.screen import Screen
from replicator.lab.demo.workload import CART, NAMESPACE, WITHOUT_CART
from replicator.lab.demo.world import DemoWorld
from replicator.lab.harness.relay import PLACES

PATIENCE_SECONDS = 90.0
"""The limit on every wait. It is far above the expected times, to allow for a busy machine."""
POLL_SECONDS = 0.25
_STARTUP_SECONDS = 300.0
_REFRESH_SECONDS = 0.5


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


class Stage:
    """The running regions and their clients."""

    def __init__(self, plan: Plan, clock: Clock, screen: Screen, world: DemoWorld) -> None:
        self.plan = plan
        self.clock = clock
        self.screen = screen
        self.world = world
        self.clients = [*map(Client, world.regions), Client(world.regions[0], local_only=True)]
        """A client for each region, then a local-only one in the first region."""
        self.began = clock.monotonic()
        """When the clients started."""

    @property
    def seconds(self) -> float:
        """The time since the clients started."""
        return self.clock.monotonic() - self.began

    def narrate(self, text: str, style: str = "") -> None:
        self.screen.narrate(self.seconds, text, style)

    def targets(self, region: str, *, local: bool = True) -> set[str]:
        """Return the regions that a region's client uses, or would use without ``local`` pods."""
        return {pod.region for pod in self.world.endpoints(region, local=local)}

    async def until(self, obstacle: Callable[[], Awaitable[str]], failure: str) -> None:
        """Wait until ``obstacle`` returns nothing, or raise :class:`CheckFailedError`."""
        deadline = self.clock.monotonic() + PATIENCE_SECONDS
        while reason := await obstacle():
            if self.clock.monotonic() > deadline:
                raise CheckFailedError(f"{failure} within {PATIENCE_SECONDS:.0f} s: {reason}")
            await self.clock.sleep(POLL_SECONDS)

    async def start(self) -> None:
        """Start the regions, and wait until each is prepared to fail over."""
        world = self.world
        screen = self.screen
        screen.say(
            f"Starting {len(world.regions)} regions, each with an agent and a client.",
            "Simulated: Kubernetes and the network. Real: agents, mTLS, probes and HTTP.",
        )
        await world.start(datetime.now(UTC))
        await world.wait_ready(self.clock.monotonic() + _STARTUP_SECONDS, screen.progress)
        await self.until(self._unprepared, "the agents were not ready")
        screen.say(f"Status page: http://{world.address(world.regions[0])}/", "")
        self.began = self.clock.monotonic()
        text = f"Each client calls {NAMESPACE}/{CART} {PER_SECOND} times a second"
        text += " and prefers local pods."
        if WITHOUT_CART in world.regions:
            text += f" {PLACES[WITHOUT_CART]} has none, so it uses {PLACES[world.regions[1]]}."
        self.narrate(text)

    async def _unprepared(self) -> str:
        for region, status in (await self.world.everyone()).items():
            paths = status["routing"]["paths"]
            if sum(path["state"] == "reachable" for path in paths) < len(self.world.regions) - 1:
                return f"the probes of {region} have not reached every other region"
            if not self.targets(region, local=False):
                return f"{region} has no remote endpoints"
            if len(self.targets(region)) > 1:
                return f"{region} still uses several regions"
        return ""

    async def play(self, script: Awaitable[None], chart: Callable[[], Picture]) -> None:
        """Run the clients and the live chart until ``script`` ends or anything fails."""

        async def refresh() -> None:
            while True:
                self.world.check_alive()
                self.screen.show(chart())
                await self.clock.sleep(_REFRESH_SECONDS)

        clients = (client.run(self.world, self.clock, self.plan.seed) for client in self.clients)
        tasks = [asyncio.ensure_future(work) for work in (script, refresh(), *clients)]
        try:
            await race(*tasks)
        finally:
            self.screen.progress("")
        for task in tasks:
            if not task.cancelled():
                task.result()


def named(regions: set[str]) -> str:
    """Name regions by their places, as ``Ireland, Oregon and Tokyo``."""
    *first, last = sorted(PLACES[region] for region in regions) or ["no region"]
    return f"{', '.join(first)} and {last}" if first else last
