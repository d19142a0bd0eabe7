"""Simulated TCP connections between agents. The world schedules their events.

Frames arrive in order or not at all, so a lost frame means a broken link. Each direction has its
own delay and rate, and can stall or fail silently. The listener's end opens one delay before the
dialer's, so hello messages cross as they do on a real network.
"""

import random
from collections import deque
from collections.abc import Callable
from typing import Protocol

from replicator.lab.simulation.plan import Plan
from replicator.lab.simulation.process import Process

WINDOW_BYTES = 64 * 1024
"""Bytes in flight per direction before the writer blocks."""
DIAL_TIMEOUT_SECONDS = 5.0
REDIAL_SECONDS = 1.0


class Timer(Protocol):
    """The scheduler of virtual time."""

    now: float

    def at(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule ``action`` to run after ``seconds``."""
        ...


class Pipe:
    """One direction of a link, towards ``process``."""

    __slots__ = (
        "bytes",
        "dead",
        "free_at",
        "link",
        "missed",
        "number",
        "process",
        "queue",
        "rng",
        "route",
    )

    def __init__(self, link: Link, process: Process, sender: str, rng: random.Random) -> None:
        self.link = link
        self.process = process
        self.number: int | None = None
        """The receiver's session number; None while its end is not open."""
        self.route = (sender, process.cluster)
        self.rng = rng
        self.queue: deque[tuple[float, bytes | None]] = deque()
        """Frames in flight with their arrival times. None marks the end of the stream."""
        self.bytes = 0
        self.free_at = 0.0
        self.missed = 0
        """The number of queued frames that are overdue because the pipe is stalled."""
        self.dead = False
        """Whether frames are silently discarded."""


class Link:
    """One connection."""

    __slots__ = ("dialler", "listener", "opened_at", "task")

    def __init__(self, dialler: Process, listener: Process, rng: random.Random, now: float) -> None:
        self.dialler = Pipe(self, dialler, listener.cluster, rng)
        self.listener = Pipe(self, listener, dialler.cluster, rng)
        self.opened_at = now
        self.task = False
        """Whether the dialer's reconnect task owns this link."""

    def across(self, pipe: Pipe) -> Pipe:
        """Return the opposite direction."""
        return self.listener if pipe is self.dialler else self.dialler


class Network:
    """All links, and the current conditions between clusters."""

    def __init__(self, plan: Plan, timer: Timer) -> None:
        self._plan = plan
        self._timer = timer
        self.delays: dict[tuple[str, str], float] = {}
        """The delay of each route, drawn on its first use unless it was set before."""
        self._links: dict[tuple[str, str], int] = {}
        """The number of links ever opened between each pair of processes."""
        self._blocked: dict[tuple[str, str], int] = {}
        self._rates: dict[tuple[str, str], list[int]] = {}
        self._pipes: dict[tuple[str, int], Pipe] = {}
        """The incoming pipe of each (process name, session number)."""
        self.frames = 0
        self.bytes = 0

    def delay(self, sender: str, receiver: str) -> float:
        """Return the one-way delay in seconds. The two directions differ."""
        route = (sender, receiver)
        known = self.delays.get(route)
        if known is None:
            rng = random.Random(f"{self._plan.seed}/route/{sender}/{receiver}")  # noqa: S311 - seeded, not secret
            known = self.delays[route] = rng.uniform(0.0005, self._plan.delay)
        return known

    def block(self, route: tuple[str, str], *, dead: bool) -> None:
        """Block a route. With ``dead``, its current links and their frames are lost."""
        self._blocked[route] = self._blocked.get(route, 0) + 1
        if dead:
            for pipe in self._on(route):
                pipe.dead = True

    def unblock(self, route: tuple[str, str]) -> list[Pipe]:
        """Remove one block, and return the stalled pipes that can resume."""
        left = self._blocked[route] = self._blocked[route] - 1
        return [] if left else [pipe for pipe in self._on(route) if pipe.missed]

    def _on(self, route: tuple[str, str]) -> list[Pipe]:
        return [pipe for pipe in self._pipes.values() if pipe.route == route]

    def blocked(self, route: tuple[str, str]) -> bool:
        return self._blocked.get(route, 0) > 0

    def limit(self, route: tuple[str, str], rate: int) -> None:
        """Limit a route to ``rate`` bytes per second until :meth:`unlimit`."""
        self._rates.setdefault(route, []).append(rate)

    def unlimit(self, route: tuple[str, str], rate: int) -> list[Pipe]:
        """Remove one limit. Return the pipes whose frames now arrive within one delay."""
        self._rates[route].remove(rate)
        now = self._timer.now
        hastened = [pipe for pipe in self._on(route) if pipe.free_at > now]
        arrival = now + self.delay(*route)
        for pipe in hastened:
            pipe.free_at = now
            pipe.queue = deque((min(at, arrival), frame) for at, frame in pipe.queue)
        return hastened

    def link(self, dialler: Process, listener: Process) -> Link:
        """Create a link whose ends are not open yet."""
        pair = (dialler.name, listener.name)
        number = self._links[pair] = self._links.get(pair, 0) + 1
        seed = f"{self._plan.seed}/link/{pair[0]}/{pair[1]}/{number}"
        jitter = self._plan.jitter
        rng = random.Random(seed if jitter else 0)  # noqa: S311 - a simulation
        return Link(dialler, listener, rng, self._timer.now)

    def opened(self, pipe: Pipe, number: int) -> None:
        """Record that the receiver opened session ``number``."""
        pipe.number = number
        self._pipes[pipe.process.name, number] = pipe

    def closed(self, pipe: Pipe) -> None:
        """Record that the receiver closed its session."""
        if pipe.number is not None:
            del self._pipes[pipe.process.name, pipe.number]
            pipe.number = None
        pipe.queue.clear()
        pipe.bytes = pipe.missed = 0
        pipe.dead = True

    def pipe_of(self, process: Process, number: int) -> Pipe | None:
        """Return a session's incoming pipe."""
        return self._pipes.get((process.name, number))

    def pipes(self, process: Process | None = None) -> list[Pipe]:
        """Return the incoming pipes of all open sessions, optionally of one process."""
        all_pipes = self._pipes.values()
        return [pipe for pipe in all_pipes if process is None or pipe.process is process]

    def between(self, cluster: str, other: str) -> list[Link]:
        """Return the links between two clusters with at least one open end."""
        links = (pipe.link for pipe in self._pipes.values() if {*pipe.route} == {cluster, other})
        return list(dict.fromkeys(links))

    def post(self, pipe: Pipe, frame: bytes | None) -> float | None:
        """Send a frame, or None to end the stream. Return its delay, or None if it is lost."""
        if pipe.dead:
            return None
        now = self._timer.now
        size = 0 if frame is None else len(frame)
        self.frames += 1
        self.bytes += size
        begin = max(now, pipe.free_at)
        rates = self._rates.get(pipe.route)
        if rates:
            begin += size / min(rates)
            pipe.free_at = begin
        arrival = begin + self.delay(*pipe.route)
        if self._plan.jitter:
            arrival += self._plan.jitter * pipe.rng.random()
        if pipe.queue:
            arrival = max(arrival, pipe.queue[-1][0])
        pipe.queue.append((arrival, frame))
        pipe.bytes += size
        return arrival - now

    def take(self, pipe: Pipe) -> bytes | None:
        """Dequeue the next frame. None marks the end of the stream."""
        _, frame = pipe.queue.popleft()
        pipe.bytes -= 0 if frame is None else len(frame)
        return frame
