"""The demo's clients, which send requests at a steady rate and record the results."""

import asyncio
import random
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import takewhile

from clusters.runtime.clock import Clock
from replicator.lab.demo.network import Pod
from replicator.lab.demo.world import DemoWorld

PER_SECOND = 10
_KEPT = 2 * 3600 * PER_SECOND
"""Requests to retain per client: twice the longest story."""
_MAX_PENDING = 2 * PER_SECOND
"""Per client. On an overloaded machine, clients slow down instead of adding to the load."""


@dataclass(slots=True)
class Request:
    """One request. Times are on the monotonic clock."""

    sent: float
    ended: float | None = None
    answered_by: str | None = None

    @property
    def failed(self) -> bool:
        return self.ended is not None and self.answered_by is None


@dataclass(slots=True)
class Client:
    """A client of the cart. One that is ``local_only`` ignores what the agent writes."""

    region: str
    local_only: bool = False
    requests: deque[Request] = field(default_factory=lambda: deque(maxlen=_KEPT))

    def since(self, moment: float) -> list[Request]:
        """Return the requests sent at or after ``moment``, in order."""
        recent = takewhile(lambda request: request.sent >= moment, reversed(self.requests))
        return list(recent)[::-1]

    async def run(self, world: DemoWorld, clock: Clock, seed: int) -> None:
        """Send requests until cancelled, each to a random endpoint and without retries."""
        rng = random.Random(f"{seed}/{self.region}")  # noqa: S311 - not used for security
        slots = asyncio.Semaphore(_MAX_PENDING)

        async def send(request: Request, pod: Pod | None) -> None:
            request.answered_by = None if pod is None else await world.get(self.region, pod)
            request.ended = clock.monotonic()
            slots.release()

        async with asyncio.TaskGroup() as group:
            while await slots.acquire():
                request = Request(clock.monotonic())
                self.requests.append(request)
                pods = world.endpoints(self.region, remote=not self.local_only)
                group.create_task(send(request, rng.choice(pods) if pods else None))
                await clock.sleep(max(0.0, request.sent + 1 / PER_SECOND - clock.monotonic()))


def moved_at(requests: Iterable[Request], away_from: str) -> float | None:
    """Return when the final run of answers from other regions began, or None if there is none."""
    moment = None
    for request in requests:
        if request.answered_by in {None, away_from}:
            moment = None
        elif moment is None:
            moment = request.ended
    return moment
